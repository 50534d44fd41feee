//! What a user may do with its own rules and its roles together.
//!
//! Invariant: permissions of different sources never combine. The user's own rules hold in the user's own namespaces, a
//! role's rules hold in that role's, and one selector must allow a whole command.

use crate::check::Denied;
use crate::role::{ADMIN_ROLE, Right, Role};
use crate::selector::{Patterns, Selector};
use crate::user::User;
use bytes::Bytes;
use command::{Spec, lookup};
use std::sync::Arc;

impl User {
    /// An enabled user that is not stored and has nothing but roles.
    pub(crate) fn with_roles(name: Bytes, roles: Vec<Arc<Role>>) -> User {
        let role_names = roles.iter().map(|role| role.name.clone()).collect();
        let mut user = User { enabled: true, role_names, roles, ..User::new(name, 0) };
        user.scope.grant_nothing();
        user
    }

    /// The names of its roles.
    pub fn role_names(&self) -> impl Iterator<Item = &str> {
        self.role_names.iter().map(String::as_str)
    }

    /// Whether it holds any role.
    #[must_use]
    pub fn has_roles(&self) -> bool {
        !self.role_names.is_empty()
    }

    /// Whether one of its roles gives an admin right.
    #[must_use]
    pub fn has_right(&self, right: Right) -> bool {
        self.roles.iter().any(|role| role.has_right(right))
    }

    /// Whether it has the right `admin`.
    #[must_use]
    pub fn is_admin(&self) -> bool {
        self.has_right(Right::Admin)
    }

    /// Whether its own rules or one of its roles grant a namespace.
    #[must_use]
    pub fn may_use(&self, namespace: &str) -> bool {
        self.own_rules_cover(namespace) || self.roles.iter().any(|role| role.covers(namespace))
    }

    /// The namespaces that its roles list by name. A name may repeat.
    pub fn role_namespaces(&self) -> impl Iterator<Item = &str> {
        self.roles.iter().filter_map(|role| role.namespaces()).flatten()
    }

    /// The same user without what `*` in a role, or an own rule for all namespaces, gives it. Admins keep everything.
    #[must_use]
    pub fn without_wildcards(&self) -> User {
        let mut user = self.clone();
        if !self.is_admin() {
            user.roles.retain(|role| !role.covers_all());
            if self.own_rules_span_namespaces() {
                user.scope.grant_nothing();
            }
        }
        user
    }

    /// Whether the user is a tenant: limited to some namespaces, and so shown nothing that concerns the whole node.
    #[must_use]
    pub fn is_tenant(&self) -> bool {
        let sees_node = |role: &Arc<Role>| role.covers_all() && role.all_selectors().any(|s| s.allows_command("info"));
        !self.own_rules_span_namespaces() && !self.roles.iter().any(sees_node)
    }

    /// The user whose own rules are all that this one may do in a namespace. [`User::check`] and [`User::may_hear`] look at
    /// own rules only, so call them on the result.
    #[must_use]
    pub fn within(self: &Arc<User>, namespace: &str) -> Arc<User> {
        if !self.has_roles() {
            return self.clone();
        }
        let selectors: Vec<_> = self.selectors_in(namespace).cloned().collect();
        let unrestricted = selectors.iter().any(Selector::allows_everything);
        Arc::new(User { selectors, unrestricted, ..User::new(self.name.clone(), self.created) })
    }

    /// Whether its own rules or a role allow any command in a namespace.
    #[must_use]
    pub fn has_commands_in(&self, namespace: &str) -> bool {
        self.selectors_in(namespace).any(|selector| !selector.commands.is_empty())
    }

    fn selectors_in(&self, namespace: &str) -> impl Iterator<Item = &Selector> {
        let own = self.own_rules_cover(namespace).then(|| self.all_selectors()).into_iter().flatten();
        own.chain(self.roles.iter().filter(move |role| role.covers(namespace)).flat_map(|role| role.all_selectors()))
    }

    /// The glob patterns of the keys that the user may read, or write, with a command in a namespace. `*` stands for all keys.
    #[must_use]
    pub fn key_patterns(&self, namespace: &str, command: &str, write: bool) -> Vec<Bytes> {
        let mut patterns = Vec::new();
        for selector in self.selectors_in(namespace).filter(|selector| selector.allows_command(command)) {
            let Patterns::These(these) = &selector.keys else { return vec![Bytes::from_static(b"*")] };
            let usable = these.iter().filter(|key| if write { key.may.write } else { key.may.read });
            patterns.extend(usable.map(|key| key.pattern.clone()));
        }
        patterns
    }

    /// Checks a command that affects all namespaces. Only own rules and roles that are not limited to some namespaces count.
    ///
    /// # Errors
    /// None of those allows the command.
    pub fn check_cluster_wide(&self, spec: &Spec, words: &[Bytes]) -> Result<(), Denied> {
        let mut by_role = self.roles.iter().filter(|role| role.covers_all()).flat_map(|role| role.all_selectors());
        if by_role.any(|selector| selector.commands.allow(spec, words)) {
            return Ok(());
        }
        self.check_own_cluster_wide(spec, words)
    }

    /// As [`User::check_cluster_wide`], without roles.
    ///
    /// # Errors
    /// The user's own rules do not allow the command.
    pub fn check_own_cluster_wide(&self, spec: &Spec, words: &[Bytes]) -> Result<(), Denied> {
        if self.own_rules_span_namespaces() { self.check(spec, words) } else { Err(Denied::Command) }
    }

    /// Whether it has the role `admin`, or its own rules allow every command and are not limited to some namespaces.
    #[must_use]
    pub fn is_unrestricted_everywhere(&self) -> bool {
        let has_all = |role: &Arc<Role>| role.name == ADMIN_ROLE && role.covers_all();
        (self.unrestricted && self.own_rules_span_namespaces()) || self.roles.iter().any(has_all)
    }

    /// As [`User::may_hear`], but the selector with the channel must also allow a command that subscribes to it.
    #[must_use]
    pub fn may_subscribe(&self, name: &[u8], is_pattern: bool) -> bool {
        let commands: &[&str] = if is_pattern { &["psubscribe"] } else { &["subscribe", "ssubscribe"] };
        self.all_selectors().any(|selector| {
            selector.allows_channel(name, is_pattern) && commands.iter().any(|name| selector.allows_command(name))
        })
    }
}

impl Selector {
    /// Whether a command is allowed with any arguments.
    fn allows_command(&self, name: &str) -> bool {
        lookup(name.as_bytes()).is_some_and(|spec| self.commands.allow::<Bytes>(spec, &[]))
    }
}
