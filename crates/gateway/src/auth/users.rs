//! Installing a changed user list, and closing the connections that the change revokes.

use crate::Gateway;
use access::{DEFAULT_USER, User, Users};
use std::collections::BTreeMap;
use std::sync::Arc;

impl Gateway {
    /// Installs a newer user list. Returns false if the current list is at least as new.
    ///
    /// Closes the connections of users that were deleted or lost their namespace, of subscribers that lost a subscribed
    /// channel, and of clients that were admitted by outdated credentials while this node's list may have been stale.
    pub fn adopt_users(&self, users: &Arc<Users>) -> bool {
        self.users.replace(users, |before, in_doubt| self.revoke(before, users, in_doubt))
    }

    fn revoke(&self, before: &Users, users: &Users, in_doubt: Option<stdx::Mono>) {
        let same = |name: &[u8]| users.get(name).is_some_and(|user| before.get(name) == Some(user));
        let mut subscribers = BTreeMap::new();
        for client in self.clients.all() {
            // Every connection starts as the default user.
            let user = client.user().or_else(|| before.get(DEFAULT_USER).cloned());
            let Some(user) = user.filter(|user| !same(&user.name)) else { continue };
            let came_in_doubt = in_doubt.is_some_and(|since| client.since >= since);
            let namespace = self.namespaces.get(client.namespace());
            let keeps_namespace = |now: &User| {
                namespace.as_ref().is_none_or(|state| now.may_use(&state.name) || !user.may_use(&state.name))
            };
            let now = users.get(&user.name).filter(|now| now.created == user.created && keeps_namespace(now));
            match now.filter(|now| !came_in_doubt || now.is_proven_like(&user)) {
                Some(now) if client.is_subscribed() => drop(subscribers.insert(client.id, (client, now))),
                Some(_) => {}
                None => client.close_after_replies(),
            }
        }
        if !subscribers.is_empty() {
            // One pass over all subscriptions checks all affected clients: there may be many of both.
            let may = |id: u64, name: &[u8], is_pattern: bool| {
                subscribers.get(&id).is_none_or(|(_, user)| user.may_hear(name, is_pattern))
            };
            let gone = self.hub.forbidden_subscribers(may);
            gone.iter().filter_map(|id| subscribers.get(id)).for_each(|(client, _)| client.close_after_replies());
        }
    }
}
