//! Roles: named sets of admin rights and data permissions.
//!
//! | rule | meaning |
//! |---|---|
//! | `rights=view,operate` | exactly these admin rights |
//! | `namespaces=a,b`, `allnamespaces`, `resetnamespaces` | where the data permissions hold |
//! | key, channel and command rules, and selectors | as in `ACL SETUSER` |
//! | `resetrules` | removes all key, channel and command rules and selectors |

use crate::rules::InvalidRule;
use crate::scope::Grant;
use crate::selector::Selector;
use crate::tenant::Tenant;
use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

/// The role with every right and every permission.
pub const ADMIN_ROLE: &str = "admin";

const NAME_BYTES_MAX: usize = 63;

/// The command rules of the built-in role `reader`.
const READ_COMMANDS: &str =
    "+@all -@write -@admin -@dangerous -@scripting -publish -spublish +info +eval_ro +evalsha_ro +fcall_ro";
/// The command rules of the built-in role `writer`.
const WRITE_COMMANDS: &str = "+@all -@admin -@dangerous +info";

static BUILT_IN: LazyLock<Vec<Arc<Role>>> = LazyLock::new(|| {
    let definitions = [
        (ADMIN_ROLE, "rights=admin allnamespaces ~* &* +@all".to_owned()),
        ("auditor", "rights=view,audit".to_owned()),
        ("operator", "rights=view,operate".to_owned()),
        ("reader", format!("allnamespaces %R~* &* {READ_COMMANDS}")),
        ("viewer", "rights=view".to_owned()),
        ("writer", format!("allnamespaces ~* &* {WRITE_COMMANDS}")),
    ];
    let build = |(name, rules): (&str, String)| {
        let mut role = Role::new(name.to_owned());
        rules.split(' ').try_for_each(|rule| role.apply(rule.as_bytes(), false)).expect("the rules above are valid");
        Arc::new(role)
    };
    definitions.into_iter().map(build).collect()
});

/// The permissions that the right `manage` includes.
static EVERYTHING: LazyLock<Selector> = LazyLock::new(Selector::all);

/// An admin right. All but `Manage` hold for the whole cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Right {
    /// To read the cluster's status, metrics and layout.
    View,
    /// To change placement and namespaces, but not to destroy data or admit anybody.
    Operate,
    /// To read the audit log.
    Audit,
    /// Everything, including the other rights and the management of users.
    Admin,
    /// To administer the role's namespaces as their tenant. It includes all permissions on their data.
    Manage,
}

impl Right {
    /// Every right.
    pub const ALL: [Right; 5] = [Right::View, Right::Operate, Right::Audit, Right::Admin, Right::Manage];

    /// Its name in rules.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Right::View => "view",
            Right::Operate => "operate",
            Right::Audit => "audit",
            Right::Admin => "admin",
            Right::Manage => "manage",
        }
    }
}

/// A role.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Role {
    /// The name.
    pub name: String,
    rights: BTreeSet<Right>,
    namespaces: Grant,
    root: Selector,
    selectors: Vec<Selector>,
}

/// Validates the name of a role.
pub(crate) fn role_name(name: &[u8]) -> Result<String, InvalidRule> {
    let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len())
        && name[0].is_ascii_alphanumeric()
        && name.iter().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'));
    if is_valid { Ok(String::from_utf8_lossy(name).into_owned()) } else { Err(InvalidRule::RoleName) }
}

impl Role {
    pub(crate) fn new(name: String) -> Role {
        Role { name, rights: BTreeSet::new(), namespaces: Grant::Unset, root: Selector::none(), selectors: Vec::new() }
    }

    /// The roles that every cluster has, by name. They cannot be changed.
    #[must_use]
    pub fn built_in() -> &'static [Arc<Role>] {
        &BUILT_IN
    }

    /// Whether this is one of [`Role::built_in`].
    #[must_use]
    pub fn is_built_in(&self) -> bool {
        BUILT_IN.iter().any(|role| role.name == self.name)
    }

    /// Applies a rule. With `lenient`, commands of a later release are kept and mean nothing.
    pub(crate) fn apply(&mut self, rule: &[u8], lenient: bool) -> Result<(), InvalidRule> {
        if let Some(names) = rule.strip_prefix(b"rights=") {
            let named = |name: &[u8]| Right::ALL.into_iter().find(|right| right.name().as_bytes() == name);
            let names = names.split(|b| *b == b',').filter(|name| !name.is_empty());
            self.rights = names.map(named).collect::<Option<_>>().ok_or(InvalidRule::Syntax)?;
            return Ok(());
        }
        if let Some(names) = rule.strip_prefix(b"namespaces=") {
            self.namespaces = Grant::parse(&String::from_utf8_lossy(names))?;
            return Ok(());
        }
        match rule {
            b"allnamespaces" => self.namespaces = Grant::All,
            b"resetnamespaces" => self.namespaces = Grant::Unset,
            b"resetrules" => (self.root, self.selectors) = (Selector::none(), Vec::new()),
            [b'(', rules @ .., b')'] => self.selectors.push(Selector::parse(rules, lenient)?),
            _ => self.root.apply(rule, lenient)?,
        }
        Ok(())
    }

    /// The admin rights that it names.
    pub fn rights(&self) -> impl Iterator<Item = Right> {
        self.rights.iter().copied()
    }

    /// Whether it gives a right. [`Right::Admin`] includes the others.
    #[must_use]
    pub fn has_right(&self, right: Right) -> bool {
        self.rights.contains(&right) || self.rights.contains(&Right::Admin)
    }

    /// Whether it names the right `manage`.
    #[must_use]
    pub fn manages(&self) -> bool {
        self.rights.contains(&Right::Manage)
    }

    /// The namespaces in which its permissions hold; `None` for all.
    #[must_use]
    pub fn namespaces(&self) -> Option<Vec<&str>> {
        match &self.namespaces {
            Grant::All => None,
            Grant::Unset => Some(Vec::new()),
            Grant::These(names) => Some(names.iter().map(String::as_str).collect()),
        }
    }

    /// What it gives in a tenant's namespaces, without rights for the cluster; `None` if it covers none of them.
    pub(crate) fn confined_to(&self, tenant: &Tenant) -> Option<Role> {
        let names: BTreeSet<String> = tenant.namespaces.iter().filter(|name| self.covers(name)).cloned().collect();
        let rights = self.rights().filter(|right| *right == Right::Manage).collect();
        (!names.is_empty()).then(|| Role { rights, namespaces: Grant::These(names), ..self.clone() })
    }

    pub(crate) fn covers(&self, namespace: &str) -> bool {
        self.covers_all() || matches!(&self.namespaces, Grant::These(names) if names.contains(namespace))
    }

    pub(crate) fn covers_all(&self) -> bool {
        self.namespaces == Grant::All
    }

    pub(crate) fn all_selectors(&self) -> impl Iterator<Item = &Selector> {
        std::iter::once(&self.root).chain(&self.selectors).chain(self.manages().then(|| &*EVERYTHING))
    }

    /// Its key, channel and command rules, and its selectors.
    #[must_use]
    pub fn data_rules(&self) -> Vec<Vec<u8>> {
        let mut rules = self.root.rules();
        rules.retain(|rule| rule != b"resetchannels" && rule != b"-@all");
        rules.extend(self.selectors.iter().map(Selector::in_parentheses));
        rules
    }

    /// The rules that make this role from a new one.
    pub(crate) fn rules(&self) -> Vec<Vec<u8>> {
        let rights = format!("rights={}", Vec::from_iter(self.rights().map(Right::name)).join(","));
        let own = [Some(rights), self.namespaces.rule()].into_iter().flatten().map(String::into_bytes);
        own.chain(self.data_rules()).collect()
    }
}
