//! The users that this node knows: all of them, replaced as a whole.

use crate::gateway::Gateway;
use access::{DEFAULT_USER, Users};
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{
    AtomicU64,
    Ordering::{Acquire, Release},
};
use stdx::Mono;

/// See the module.
#[derive(Debug)]
pub struct KnownUsers {
    version: AtomicU64,
    users: RwLock<Arc<Users>>,
    /// Since when the cluster may have changed them without this node having heard; `None` while it hears. Held while newer ones
    /// are put in force: whoever comes second with the same finds it done.
    in_doubt: Mutex<Option<Mono>>,
}

impl KnownUsers {
    /// Begins with `users`.
    #[must_use]
    pub fn new(users: Users) -> KnownUsers {
        KnownUsers {
            version: AtomicU64::new(users.version()),
            users: RwLock::new(Arc::new(users)),
            in_doubt: Mutex::default(),
        }
    }

    /// The version of those that are in force.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version.load(Acquire)
    }

    /// Those that are in force.
    #[must_use]
    pub fn get(&self) -> Arc<Users> {
        self.users.read().clone()
    }

    /// The cluster may have changed them since then. Whoever came meanwhile is let go if it turns out that one becomes its user
    /// otherwise.
    pub fn doubt(&self, since: Mono) {
        self.in_doubt.lock().get_or_insert(since);
    }

    /// They are the cluster's: whoever is here stays, whatever changes from here on.
    pub fn trust(&self) {
        *self.in_doubt.lock() = None;
    }

    /// Whether one may do something without having said who one is.
    #[must_use]
    pub fn are_open(&self) -> bool {
        self.users.read().get(DEFAULT_USER).is_some_and(|user| user.is_open())
    }
}

impl Gateway {
    /// Puts newer users in force, and ends the connections of those that are gone, of subscribers that may no longer hear what
    /// they hear, and of whoever came by a password, or without one, that did not count any more. False when as new ones were in
    /// force.
    pub fn adopt_users(&self, users: &Arc<Users>) -> bool {
        let in_doubt = self.users.in_doubt.lock();
        let before = self.users.get();
        if users.version() <= before.version() {
            return false;
        }
        *self.users.users.write() = users.clone();
        self.users.version.store(users.version(), Release);
        let same = |name: &[u8]| users.get(name).is_some_and(|user| before.get(name) == Some(user));
        let mut subscribers = BTreeMap::new();
        for client in self.clients.all() {
            // Every connection begins as the default user.
            let user = client.user().or_else(|| before.get(DEFAULT_USER).cloned());
            let Some(user) = user.filter(|user| !same(&user.name)) else { continue };
            let came_in_doubt = in_doubt.is_some_and(|since| client.since >= since);
            let now = users.get(&user.name).filter(|now| now.created == user.created);
            match now.filter(|now| !came_in_doubt || now.is_proven_like(&user)) {
                Some(now) if client.is_subscribed() => drop(subscribers.insert(client.id, (client, now))),
                Some(_) => {}
                None => client.expel(),
            }
        }
        if !subscribers.is_empty() {
            // All of them with one look at all subscriptions: there may be many of both.
            let may = |id: u64, name: &[u8], is_pattern: bool| {
                subscribers.get(&id).is_none_or(|(_, user)| user.may_hear(name, is_pattern))
            };
            let gone = self.hub.overhearing(may);
            gone.iter().filter_map(|id| subscribers.get(id)).for_each(|(client, _)| client.expel());
        }
        true
    }
}
