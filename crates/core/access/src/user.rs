//! One user.

use crate::api_token::ApiToken;
use crate::password::Digest;
use crate::role::Role;
use crate::scope::Scope;
use crate::selector::Selector;
use crate::slow_hash::SlowHash;
use crate::tenant::Tenant;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Who one can be: how to prove it, and what one may do then.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct User {
    /// The name.
    pub name: Bytes,
    /// The version of all users with which this one came to be: a user of the same name that was deleted meanwhile is another.
    pub created: u64,
    pub(crate) enabled: bool,
    /// Every password is right, and none is needed.
    pub(crate) no_password: bool,
    pub(crate) passwords: Vec<Digest>,
    pub(crate) slow_hashes: Vec<SlowHash>,
    /// Those of `slow_hashes` that a tenant's admin has set, in the same order.
    pub(crate) confined_passwords: Vec<(SlowHash, Tenant)>,
    /// API tokens by identifier.
    pub(crate) tokens: BTreeMap<String, ApiToken>,
    pub(crate) role_names: BTreeSet<String>,
    /// The definitions of `role_names`, filled in by `Users`.
    pub(crate) roles: Vec<Arc<Role>>,
    /// RESTORE checks payloads of this user. Here it does so always: the flag is only kept.
    pub(crate) sanitize: bool,
    pub(crate) root: Selector,
    pub(crate) selectors: Vec<Selector>,
    /// Whether a selector allows everything, so that no command has to be looked at.
    pub(crate) unrestricted: bool,
    pub(crate) scope: Scope,
}

impl User {
    /// A user that is off and may nothing.
    #[must_use]
    pub fn new(name: Bytes, created: u64) -> User {
        User {
            name,
            created,
            enabled: false,
            no_password: false,
            passwords: Vec::new(),
            slow_hashes: Vec::new(),
            confined_passwords: Vec::new(),
            tokens: BTreeMap::new(),
            role_names: BTreeSet::new(),
            roles: Vec::new(),
            sanitize: true,
            root: Selector::none(),
            selectors: Vec::new(),
            unrestricted: false,
            scope: Scope::default(),
        }
    }

    /// A user that may everything without a password.
    #[must_use]
    pub fn unrestricted(name: Bytes) -> User {
        let nobody = User::new(name, 0);
        User { enabled: true, no_password: true, root: Selector::all(), unrestricted: true, ..nobody }
    }

    /// Whether it may log in.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// The Argon2id hashes of its passwords.
    #[must_use]
    pub fn slow_hashes(&self) -> &[SlowHash] {
        &self.slow_hashes
    }

    /// Whether it has a password that is stored as SHA-256.
    #[must_use]
    pub fn has_fast_hashes(&self) -> bool {
        !self.passwords.is_empty()
    }

    /// Its API tokens.
    pub fn tokens(&self) -> impl Iterator<Item = &ApiToken> {
        self.tokens.values()
    }

    /// Whether its own rules allow everything.
    #[must_use]
    pub fn is_unrestricted(&self) -> bool {
        self.unrestricted
    }

    /// Whether one is this user without having said so: it is on and needs no password.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.enabled && self.no_password
    }

    /// Whether any password is right.
    #[must_use]
    pub fn needs_no_password(&self) -> bool {
        self.no_password
    }

    /// Whether somebody who knows `password` may be this user, without looking at its slow hashes.
    #[must_use]
    pub fn admits(&self, password: &[u8]) -> bool {
        if !self.enabled || self.no_password {
            return self.enabled;
        }
        let given = Digest::of(password);
        // All are compared, so that the time does not tell which one it is.
        self.passwords.iter().fold(false, |found, known| found | known.matches(&given))
    }

    /// Whether one becomes this user just as one becomes `other`: with the same passwords, or without any.
    #[must_use]
    pub fn is_proven_like(&self, other: &User) -> bool {
        let proof = |user: &User| (user.enabled, user.no_password);
        proof(self) == proof(other) && self.passwords == other.passwords && self.slow_hashes == other.slow_hashes
    }

    /// All of its selectors, the root first.
    pub(crate) fn all_selectors(&self) -> impl Iterator<Item = &Selector> {
        std::iter::once(&self.root).chain(&self.selectors)
    }
}
