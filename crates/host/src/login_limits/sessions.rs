//! The browser sessions of this node. They live in its memory only, so they need no majority and end with the process.

use access::{Identity, Proof, User, Users};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use std::collections::HashMap;
use std::sync::Arc;
use stdx::WallMs;

/// A further login ends the user's session that would expire first.
const PER_USER_MAX: usize = 32;
/// A further login ends the session that would expire first.
const SESSIONS_MAX: usize = 4096;

/// A browser's login.
#[derive(Clone)]
pub struct BrowserSession {
    /// Its expiry is the session's.
    pub identity: Identity,
    /// The user as it was at the login.
    pub user: Arc<User>,
}

impl BrowserSession {
    fn is_valid(&self, users: &Users, now: WallMs) -> bool {
        let by_password = self.identity.proof == Proof::Password;
        users.resolve(&self.identity, now).is_some_and(|user| !by_password || self.user.is_proven_like(&user))
    }
}

/// The hash of a session's two secrets. Looking it up reveals nothing about them through timing.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct SessionId([u8; 32]);

impl SessionId {
    /// Derives the ID from a session's two secrets.
    pub fn new(cookie: &str, key: &str) -> SessionId {
        SessionId(Sha256::new().chain_update(cookie).chain_update(";").chain_update(key).finalize().into())
    }
}

/// The browser sessions of this node. They are neither stored nor replicated.
#[derive(Default)]
pub struct BrowserSessions(Mutex<HashMap<SessionId, BrowserSession>>);

impl BrowserSessions {
    /// Adds a session. At a limit, it replaces the one that expires first.
    pub fn insert(&self, id: SessionId, session: BrowserSession, now: WallMs) {
        let mut all = self.0.lock();
        all.retain(|_, other| other.identity.expires.is_some_and(|at| now < at));
        let is_own = |other: &BrowserSession| other.identity.name == session.identity.name;
        let has_too_many = all.values().filter(|other| is_own(other)).count() >= PER_USER_MAX;
        if has_too_many || all.len() >= SESSIONS_MAX {
            let candidates = all.iter().filter(|(_, other)| !has_too_many || is_own(other));
            if let Some(first) = candidates.min_by_key(|(_, other)| other.identity.expires).map(|(id, _)| *id) {
                all.remove(&first);
            }
        }
        all.insert(id, session);
    }

    /// The caller checks that its identity is still valid.
    pub fn get(&self, id: SessionId) -> Option<BrowserSession> {
        self.0.lock().get(&id).cloned()
    }

    /// Ends the sessions that `users` do not admit, so that undoing the change does not revive them.
    pub(crate) fn retain_valid(&self, users: &Users, now: WallMs) {
        self.0.lock().retain(|_, session| session.is_valid(users, now));
    }

    /// Ends a session.
    pub fn remove(&self, id: SessionId) {
        self.0.lock().remove(&id);
    }
}
