//! Tenants' admins: which users and roles are theirs, and changes that are confined to those.
//!
//! Invariant: every user and role that a confined change touches is the tenant's, both before and after it. The system shard checks
//! that on the users that it commits, so no concurrent grant slips in between.

use crate::change::Refused;
use crate::role::{Right, Role};
use crate::user::User;
use crate::users::{DEFAULT_USER, Users};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The last rule of a confined change begins with this, and lists the tenant's namespaces.
const CONFINED: &str = "confined-to=";
/// The encoded size of one tenant's users and roles: some 500 users with a password each.
const TENANT_BYTES_MAX: usize = 128 << 10;
/// Tenants leave the rest of the record of users to the cluster's admins.
const ALL_BYTES_MAX: usize = 896 << 10;

/// The namespaces that a user manages.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Tenant {
    /// Their names. They need not exist.
    pub namespaces: BTreeSet<String>,
}

impl Tenant {
    /// Whether it has this namespace.
    #[must_use]
    pub fn has(&self, namespace: &str) -> bool {
        self.namespaces.contains(namespace)
    }

    /// Whether a role gives something, and nothing outside the tenant's namespaces.
    #[must_use]
    pub fn owns_role(&self, role: &Role) -> bool {
        let is_within = |names: Vec<&str>| !names.is_empty() && names.iter().all(|name| self.has(name));
        role.rights().all(|right| right == Right::Manage) && role.namespaces().is_some_and(is_within)
    }

    /// Whether a user has one of the tenant's namespaces, and nothing outside them.
    #[must_use]
    pub fn owns_user(&self, user: &User) -> bool {
        let Some(own) = user.own_namespaces().map(Vec::from_iter) else { return false };
        user.name != DEFAULT_USER
            && (user.has_roles() || !own.is_empty())
            && own.iter().all(|name| self.has(name))
            && user.roles.iter().all(|role| self.owns_role(role))
    }

    /// The rule that confines a [`Change`](crate::Change) to this tenant, as its last one. Needs cluster version 25.
    #[must_use]
    pub fn confining_rule(&self) -> String {
        format!("{CONFINED}{}", self.list())
    }

    /// Its namespaces, separated by commas.
    #[must_use]
    pub fn list(&self) -> String {
        Vec::from_iter(self.namespaces.iter().map(String::as_str)).join(",")
    }

    pub(crate) fn of_rule(rule: &[u8]) -> Option<Tenant> {
        let names = str::from_utf8(rule).ok()?.strip_prefix(CONFINED)?;
        Some(Tenant { namespaces: names.split(',').map(str::to_owned).collect() })
    }

    /// Refuses a change that reaches beyond the tenant.
    pub(crate) fn check_change(&self, before: &Users, after: &Users) -> Result<(), Refused> {
        let [old, new] = [before, after].map(|users| self.entries(users));
        for (own, other) in [(&old, &new), (&new, &old)] {
            let is_changed = |name, encoded| other.get(name).is_none_or(|(theirs, _)| theirs != encoded);
            if own.iter().any(|(name, (encoded, is_owned))| !is_owned && is_changed(name, encoded)) {
                return Err(Refused::BeyondTenant);
            }
        }
        let size = |entries: &Entries, owned_only: bool| {
            entries.values().filter(|(_, is_owned)| *is_owned || !owned_only).map(|(encoded, _)| encoded.len()).sum()
        };
        let (was, is): (usize, usize) = (size(&old, true), size(&new, true));
        if is > was && (is > TENANT_BYTES_MAX || size(&new, false) > ALL_BYTES_MAX) {
            return Err(Refused::TenantFull);
        }
        Ok(())
    }

    fn entries(&self, users: &Users) -> Entries {
        let owned_users = users.iter().filter(|user| self.owns_user(user)).map(|user| user.name.clone());
        let owned_roles =
            users.roles.values().filter(|role| self.owns_role(role)).map(|role| Users::entry_of_role(role));
        let owned: BTreeSet<Bytes> = owned_users.chain(owned_roles).collect();
        users.parts().map(|(name, encoded)| (name.clone(), (encoded, owned.contains(&name)))).collect()
    }
}

/// By name: each encoded entry of the users, and whether it is the tenant's.
type Entries = BTreeMap<Bytes, (Bytes, bool)>;

impl User {
    /// The smallest tenant that owns it; `None` if no tenant can.
    #[must_use]
    pub fn owner(&self) -> Option<Tenant> {
        let of_roles = self.roles.iter().filter_map(|role| role.namespaces()).flatten();
        let tenant = Tenant { namespaces: self.own_namespaces()?.chain(of_roles).map(str::to_owned).collect() };
        tenant.owns_user(self).then_some(tenant)
    }

    /// The namespaces in which it has the right `manage`; `None` if there are none.
    #[must_use]
    pub fn tenant(&self) -> Option<Tenant> {
        let names = self.roles.iter().filter(|role| role.manages()).filter_map(|role| role.namespaces()).flatten();
        Some(Tenant { namespaces: names.map(str::to_owned).collect() }).filter(|tenant| !tenant.namespaces.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(users: &mut Users, action: &str, words: &str) -> Result<(), Refused> {
        let words = Vec::from_iter(words.split(' ').map(|word| Bytes::from(word.to_owned())));
        users.execute(&Bytes::from(action.to_owned()), &words)
    }

    fn cluster() -> Users {
        let mut users = Users::default();
        for role in [
            "boss rights=manage namespaces=acme",
            "app namespaces=acme",
            "shared namespaces=acme",
            "globex namespaces=globex",
        ] {
            run(&mut users, "create role", role).unwrap();
        }
        for user in ["boss roles=boss", "app roles=app", "gil roles=globex", "ops roles=shared,operator", "old +get"] {
            run(&mut users, "create user", user).unwrap();
        }
        users
    }

    #[test]
    fn a_confined_change_reaches_only_the_tenant() {
        let tenant = cluster().get(b"boss").unwrap().tenant().unwrap();
        let confined = |action, words| run(&mut cluster(), action, &format!("{words} {}", tenant.confining_rule()));
        for (action, words) in [
            ("create user", "new roles=app"),
            ("create user", "new namespaces=acme"),
            ("update user", "app +role=boss"),
            ("delete user", "app"),
            ("create role", "deputy rights=manage namespaces=acme"),
            ("update role", "shared ~* +@all"),
        ] {
            assert_eq!(confined(action, words), Ok(()), "{action} {words}");
        }
        for (action, words) in [
            ("create user", "new on"),
            ("create user", "new roles=reader"),
            ("create user", "new roles=app home=globex"),
            ("update user", "app +role=globex"),
            ("update user", "app +role=admin"),
            ("update user", "app +get"),
            ("update user", "gil roles=app"),
            ("update user", "ops >password"),
            ("update user", "old namespaces=acme"),
            ("update user", "default resetpass"),
            ("delete user", "gil"),
            ("create role", "wide namespaces=acme,globex"),
            ("create role", "wide allnamespaces"),
            ("update role", "app rights=view"),
            ("update role", "globex namespaces=acme"),
            ("delete role", "shared"),
            ("revoke certificate", "0a"),
        ] {
            assert_eq!(confined(action, words), Err(Refused::BeyondTenant), "{action} {words}");
        }
    }

    #[test]
    fn only_users_within_named_namespaces_have_an_owner() {
        let mut users = cluster();
        run(&mut users, "create user", "both roles=app home=globex").unwrap();
        let owner = |name: &str| users.get(name.as_bytes()).unwrap().owner().unwrap_or_default().list();
        assert_eq!(["boss", "both", "ops", "old", "default"].map(owner), ["acme", "acme,globex", "", "", ""]);
    }

    #[test]
    fn a_tenant_cannot_fill_the_record_of_users() {
        let large = format!("app ~{} confined-to=acme", "k".repeat(TENANT_BYTES_MAX));
        assert_eq!(run(&mut cluster(), "update role", &large), Err(Refused::TenantFull));
    }

    #[test]
    fn manage_needs_named_namespaces_and_includes_their_data() {
        assert_eq!(
            run(&mut cluster(), "create role", "all rights=manage allnamespaces"),
            Err(Refused::ManageNeedsNames)
        );
        let boss = cluster().get(b"boss").unwrap().clone();
        assert!(
            boss.within("acme").is_unrestricted() && !boss.may_use("globex") && boss.is_tenant() && !boss.is_admin()
        );
    }
}
