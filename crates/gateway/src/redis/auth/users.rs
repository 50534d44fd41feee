//! Installing a changed user list, and ending what a change or the clock revokes.
//!
//! The thread that installs a list closes connections whose identity has ended. It wakes blocked and monitoring connections,
//! which check themselves in `review_access`, as every connection does before it waits.

use super::login::Login;
use crate::redis::clients::Client;
use crate::redis::pubsub::{Kind, Subscriptions};
use crate::redis::requester::Requester;
use crate::{Context, Gateway};
use access::{DEFAULT_USER, Identity, Proof, User, Users};
use bytes::Bytes;
use command::Command;
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::{Mono, WallMs};

/// What a change of the users means for a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Review {
    /// The connection goes on.
    Keep,
    /// The blocked command is no longer allowed: end it with `Unblock::Error`.
    Unblock,
    /// The connection has to be closed.
    Close,
}

/// Whether an identity is of a kind that Redis has.
fn has_password(identity: &Identity) -> bool {
    matches!(identity.proof, Proof::Anonymous | Proof::Password)
}

/// A subscriber's rules in its namespace, its user, and its connection.
type AffectedSubscriber = (Arc<User>, Arc<User>, Arc<Client>);

impl Gateway {
    /// Installs a newer user list. Returns false if the current list is at least as new.
    ///
    /// Closes the connections whose user, token or certificate is gone or has lost its namespace, of subscribers that lost a
    /// subscribed channel, and of clients that were admitted by outdated credentials while this node's list may have been stale.
    pub fn adopt_users(&self, users: &Arc<Users>) -> bool {
        self.users.replace(users, |before, in_doubt| self.revoke(before, users, in_doubt))
    }

    /// Whether a client is served without credentials.
    #[must_use]
    pub fn admits_anonymous(&self) -> bool {
        !self.process.auth_required && self.users.are_open()
    }

    pub(super) fn is_open(&self, user: &User) -> bool {
        !self.process.auth_required && user.is_open()
    }

    /// As `Users::resolve`, except for what Redis does differently: its clients stay logged in when their user is switched
    /// off or gets a password. That holds for users without roles, unless authentication is required or the password is confined.
    pub(super) fn current_user(&self, users: &Users, identity: &Identity, now: WallMs) -> Option<Arc<User>> {
        let stored = users.get(&identity.name);
        match identity.proof {
            // Connections that have not logged in are the default user's, even while it is off.
            Proof::Anonymous => stored
                .filter(|user| user.is_enabled() || !user.has_roles() || user.name == access::DEFAULT_USER)
                .cloned(),
            Proof::Password if identity.tenant.is_none() && stored.is_some_and(|user| self.follows_redis(user)) => {
                stored.cloned()
            }
            _ => users.resolve(identity, now),
        }
    }

    fn follows_redis(&self, user: &User) -> bool {
        !self.process.auth_required && !user.has_roles()
    }

    /// Whether a user may keep a subscription. `rules` are the user's in the namespace. Redis looks at the channel alone.
    fn may_keep(&self, user: &User, rules: &User, name: &[u8], is_pattern: bool) -> bool {
        if self.follows_redis(user) { rules.may_hear(name, is_pattern) } else { rules.may_subscribe(name, is_pattern) }
    }

    /// Closes the connections whose token or certificate has expired.
    pub fn close_expired(&self, now: WallMs) {
        let clients = self.clients.all();
        clients.iter().filter(|c| c.expires().is_some_and(|at| at <= now)).for_each(|c| c.close_after_replies());
    }

    fn revoke(&self, before: &Users, users: &Users, in_doubt: Option<Mono>) {
        let mut subscribers = BTreeMap::new();
        for client in self.clients.all() {
            // Every connection starts as the default user.
            let first = || Some((Arc::new(Identity::anonymous()), before.get(DEFAULT_USER)?.clone()));
            let Some((identity, user)) = client.login().or_else(first) else { continue };
            let namespace = self.namespaces.get(client.namespace());
            let name = namespace.as_ref().map_or("", |state| &state.name);
            let came_in_doubt = has_password(&identity) && in_doubt.is_some_and(|since| client.since >= since);
            // Expiry is left to `close_expired`.
            let now = self.current_user(users, &identity, WallMs(0)).filter(|now| {
                now.created == user.created
                    && (namespace.is_none() || now.may_use(name) || !user.may_use(name))
                    && (!came_in_doubt || now.is_proven_like(&user))
                    && client.certificate().is_none_or(|certificate| !users.is_revoked(&certificate.serial))
            });
            match now {
                None => client.close_after_replies(),
                Some(now) if now == user => {}
                Some(now) => {
                    client.wake_for_review();
                    if client.is_subscribed() {
                        subscribers.insert(client.id, (now.within(name), now, client));
                    }
                }
            }
        }
        self.revoke_subscriptions(&subscribers);
    }

    /// One pass over all subscriptions checks all affected clients: there may be many of both.
    fn revoke_subscriptions(&self, subscribers: &BTreeMap<u64, AffectedSubscriber>) {
        if subscribers.is_empty() {
            return;
        }
        let may = |id: u64, name: &[u8], is_pattern: bool| {
            subscribers.get(&id).is_none_or(|(rules, user, _)| self.may_keep(user, rules, name, is_pattern))
        };
        let gone = self.hub.forbidden_subscribers(may);
        gone.iter().filter_map(|id| subscribers.get(id)).for_each(|(.., client)| client.close_after_replies());
    }
}

impl Requester {
    pub(crate) fn monitors_without_permission(&self, cx: Context<'_>) -> bool {
        let is_monitoring = cx.gateway.clients.get(self.id.client).is_some_and(|me| me.is_monitoring());
        let monitor = || Command::parse([Bytes::from_static(b"monitor")].into_iter().collect());
        is_monitoring && !monitor().is_ok_and(|monitor| self.permit(&monitor, false, cx).is_ok())
    }

    /// Whether a new login has left the connection with a subscription or `MONITOR` that only the previous one allowed.
    /// Revoking that one would no longer end it. Redis tolerates this, and so does Polder for the users that follow Redis.
    pub(crate) fn inherits_pushes(&self, before: &Login, subscriptions: &Subscriptions, cx: Context<'_>) -> bool {
        if has_password(&before.identity) && cx.gateway.follows_redis(&before.user) {
            return false;
        }
        let is_forbidden = |kind| {
            let names = subscriptions.names(kind);
            !names.is_empty() && !self.may_keep_subscriptions(kind, &names, cx)
        };
        self.monitors_without_permission(cx)
            || [Kind::Channel, Kind::Pattern, Kind::Shard].into_iter().any(is_forbidden)
    }

    /// Whether the newest users still allow these subscriptions.
    pub(crate) fn may_keep_subscriptions(&self, kind: Kind, names: &[Bytes], cx: Context<'_>) -> bool {
        let namespace = &self.namespace.state.name;
        let identity = self.login.as_ref().map(|login| &login.identity);
        let user = identity.and_then(|identity| cx.gateway.current_user(&cx.gateway.users.get(), identity, cx.wall));
        user.filter(|user| user.may_use(namespace)).is_some_and(|user| {
            let rules = user.within(namespace);
            names.iter().all(|name| cx.gateway.may_keep(&user, &rules, name, kind == Kind::Pattern))
        })
    }
}
