//! The Redis users as this node knows them, replaced as a whole.
//!
//! Invariant: the version only rises.

use access::{DEFAULT_USER, Users};
use parking_lot::{Mutex, RwLock};
use std::sync::Arc;
use std::sync::atomic::{
    AtomicU64,
    Ordering::{Acquire, Release},
};
use stdx::Mono;

/// The users in force on this node.
#[derive(Debug)]
pub struct KnownUsers {
    version: AtomicU64,
    users: RwLock<Arc<Users>>,
    /// Since when this node may have missed changes. The lock also serialises replacements.
    stale_since: Mutex<Option<Mono>>,
}

impl KnownUsers {
    /// Starts with `users`.
    #[must_use]
    pub fn new(users: Users) -> KnownUsers {
        KnownUsers {
            version: AtomicU64::new(users.version()),
            users: RwLock::new(Arc::new(users)),
            stale_since: Mutex::default(),
        }
    }

    /// The version of the users in force.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version.load(Acquire)
    }

    /// The users in force.
    #[must_use]
    pub fn get(&self) -> Arc<Users> {
        self.users.read().clone()
    }

    /// Installs `users` if they are newer, then calls `then` with the previous users and the time since which they may have been stale.
    /// Returns whether `users` were newer.
    pub fn replace(&self, users: &Arc<Users>, then: impl FnOnce(&Users, Option<Mono>)) -> bool {
        let stale_since = self.stale_since.lock();
        let before = self.get();
        if users.version() <= before.version() {
            return false;
        }
        *self.users.write() = users.clone();
        self.version.store(users.version(), Release);
        then(&before, *stale_since);
        true
    }

    /// Notes that changes since `since` may have been missed. Clients that logged in after it are disconnected if their password
    /// turns out to have changed.
    pub fn doubt(&self, since: Mono) {
        self.stale_since.lock().get_or_insert(since);
    }

    /// Notes that the users are up to date.
    pub fn trust(&self) {
        *self.stale_since.lock() = None;
    }

    /// Whether the default user is enabled and needs no password.
    #[must_use]
    pub fn are_open(&self) -> bool {
        self.users.read().get(DEFAULT_USER).is_some_and(|user| user.is_open())
    }
}
