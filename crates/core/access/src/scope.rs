//! The ACL rules that only Polder has: which namespaces a user may use, and the defaults of its connections.
//!
//! | rule | meaning |
//! |---|---|
//! | `namespaces=a,b` | exactly these namespaces |
//! | `allnamespaces` | every namespace |
//! | `home=a` | the namespace of a login that names none, which it also grants |
//! | `landing=a,b` | written by Polder: where logins landed before more roles were granted (`landing.rs`) |
//! | `resetnamespaces` | removes the four above |
//! | `resethome` | removes the home; if that alone confined the user, it stays granted |
//! | `consistency=LEVEL` | the default level of reads; `consistency=default` removes it |
//! | `order=key` | its pipelines keep their order only for each key; `order=connection` removes it |
//!
//! Without a namespace rule, the user `default` has every namespace and other users have `default` and `cluster`.
//! A user that has roles and no commands of its own has none.

use crate::rules::InvalidRule;
use crate::tenant::Tenant;
use crate::user::User;
use crate::users::DEFAULT_USER;
use command::Consistency;
use std::collections::BTreeSet;

const NAME_BYTES_MAX: usize = 63;

/// What the rules say. The default value is a user without any.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Scope {
    grant: Grant,
    home: Option<String>,
    /// The oldest first.
    pub(crate) landings: Vec<BTreeSet<String>>,
    consistency: Option<Consistency>,
    orders_by_key: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) enum Grant {
    #[default]
    Unset,
    All,
    These(BTreeSet<String>),
}

impl Grant {
    /// Reads a list of names with commas between them.
    pub(crate) fn parse(names: &str) -> Result<Grant, InvalidRule> {
        names.split(',').map(|name| namespace(name.trim())).collect::<Result<_, _>>().map(Grant::These)
    }

    pub(crate) fn rule(&self) -> Option<String> {
        match self {
            Grant::Unset => None,
            Grant::All => Some("allnamespaces".to_owned()),
            Grant::These(names) => {
                Some(format!("namespaces={}", Vec::from_iter(names.iter().map(String::as_str)).join(",")))
            }
        }
    }
}

pub(crate) fn namespace(name: &str) -> Result<String, InvalidRule> {
    let is_name = (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_'));
    if is_name { Ok(name.to_owned()) } else { Err(InvalidRule::Namespace) }
}

/// Whether a word of `ACL SETUSER` is one of these rules, valid or not. Earlier releases cannot decode a user that has one.
#[must_use]
pub fn is_scope_rule(rule: &[u8]) -> bool {
    Scope::default().apply(rule) != Ok(false)
}

/// Whether the word is an `order=` rule, which a cluster version below 26 cannot decode.
#[must_use]
pub fn is_order_rule(rule: &[u8]) -> bool {
    rule.get(..6).is_some_and(|word| word.eq_ignore_ascii_case(b"order="))
}

impl Scope {
    pub(crate) fn grant_nothing(&mut self) {
        self.grant = Grant::These(BTreeSet::new());
    }

    /// Applies a rule. Returns `false` if it is none of these.
    pub(crate) fn apply(&mut self, rule: &[u8]) -> Result<bool, InvalidRule> {
        let rule = String::from_utf8_lossy(rule);
        let (word, value) = rule.split_once('=').map_or((&*rule, None), |(word, value)| (word, Some(value)));
        match (word.to_ascii_lowercase().as_str(), value) {
            ("allnamespaces", None) => self.grant = Grant::All,
            ("resetnamespaces", None) => (self.grant, self.home, self.landings) = Default::default(),
            ("landing", Some(names)) => {
                let names = names.split(',').map(namespace).collect::<Result<_, _>>()?;
                self.landings.extend(Some(names).filter(|names| !self.landings.contains(names)));
            }
            ("namespaces" | "namespace", Some(names)) => self.grant = Grant::parse(names)?,
            ("home", Some(name)) => self.home = Some(namespace(name)?),
            ("consistency", Some(level)) if level.eq_ignore_ascii_case("default") => self.consistency = None,
            ("consistency", Some(level)) => self.consistency = Some(level.parse().map_err(InvalidRule::Consistency)?),
            ("order", Some(order)) => {
                self.orders_by_key = match order.to_ascii_lowercase().as_str() {
                    "key" => true,
                    "connection" | "default" => false,
                    _ => return Err(InvalidRule::Order),
                }
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}

impl User {
    /// Whether the user's own rules hold in a namespace.
    pub(crate) fn own_rules_cover(&self, namespace: &str) -> bool {
        self.home() == Some(namespace)
            || match &self.scope.grant {
                Grant::All => true,
                Grant::These(names) => names.contains(namespace),
                Grant::Unset => {
                    self.own_rules_span_namespaces()
                        && (self.name == DEFAULT_USER || matches!(namespace, "default" | "cluster"))
                }
            }
    }

    /// Whether the user has rules of its own that no rule limits to some namespaces.
    pub(crate) fn own_rules_span_namespaces(&self) -> bool {
        match self.scope.grant {
            Grant::All => true,
            Grant::These(_) => false,
            Grant::Unset => {
                let has_only_roles = self.has_roles() && self.all_selectors().all(|s| s.commands.is_empty());
                self.scope.home.is_none() && !has_only_roles
            }
        }
    }

    /// Its scope without the namespaces that a tenant lacks.
    pub(crate) fn scope_within(&self, tenant: &Tenant) -> Scope {
        let granted = tenant.namespaces.iter().filter(|name| self.own_rules_cover(name)).cloned().collect();
        let home = self.scope.home.clone().filter(|name| tenant.has(name));
        Scope { grant: Grant::These(granted), home, ..self.scope.clone() }
    }

    /// The namespace of a login that names none.
    #[must_use]
    pub fn home(&self) -> Option<&str> {
        self.scope.home.as_deref()
    }

    /// Removes the home. It never opens the shared ports' namespaces to a user that the home had confined.
    pub(crate) fn reset_home(&mut self) {
        if let Some(home) = self.scope.home.take()
            && self.scope.grant == Grant::Unset
            && self.own_rules_span_namespaces()
        {
            self.scope.grant = Grant::These(BTreeSet::from([home]));
        }
    }

    /// The default level of its reads.
    #[must_use]
    pub fn consistency(&self) -> Option<Consistency> {
        self.scope.consistency
    }

    /// Whether its pipelines keep their order only for each key, by default.
    #[must_use]
    pub fn orders_by_key(&self) -> bool {
        self.scope.orders_by_key
    }

    /// Its namespace, consistency, order and role rules.
    #[must_use]
    pub fn scope_rules(&self) -> Vec<String> {
        let home = self.home().map(|name| format!("home={name}"));
        let consistency = self.consistency().map(|level| format!("consistency={level}"));
        let roles = self.has_roles().then(|| format!("roles={}", Vec::from_iter(self.role_names()).join(",")));
        let landing = |names: &BTreeSet<String>| format!("landing={}", Vec::from_iter(names.iter().cloned()).join(","));
        let order = self.orders_by_key().then(|| "order=key".to_owned());
        let own = [self.scope.grant.rule(), home, consistency, order, roles].into_iter().flatten();
        own.chain(self.scope.landings.iter().map(landing)).collect()
    }

    /// The namespaces that its own rules name; `None` if those rules are not limited to some.
    pub fn own_namespaces(&self) -> Option<impl Iterator<Item = &str>> {
        let granted = if let Grant::These(names) = &self.scope.grant { Some(names) } else { None };
        (!self.own_rules_span_namespaces())
            .then(|| granted.into_iter().flatten().map(String::as_str).chain(self.home()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Users;
    use bytes::Bytes;

    fn user(name: &'static str, rules: &'static str) -> Result<User, String> {
        let mut users = Users::default();
        let rules: Vec<Bytes> = rules.split_whitespace().map(Bytes::from).collect();
        users.set(&Bytes::from(name), &rules).map_err(|refused| refused.to_string())?;
        Ok((**Users::decode(&users.encode()).unwrap().get(name.as_bytes()).unwrap()).clone())
    }

    #[test]
    fn rules_grant_namespaces() {
        for (name, rules, granted, is_tenant) in [
            ("u", "", "default cluster", false),
            ("default", "", "default cluster a b", false),
            ("default", "namespaces=default", "default", true),
            ("u", "NAMESPACES=a,b", "a b", true),
            ("u", "home=a", "a", true),
            ("u", "home=a namespaces=b", "a b", true),
            ("u", "home=a allnamespaces", "default cluster a b", false),
            ("u", "home=a namespaces=b resetnamespaces", "default cluster", false),
            ("u", "home=a resethome", "a", true),
            ("u", "home=a namespaces=b resethome", "b", true),
            ("u", "home=a reset", "default cluster", false),
        ] {
            let user = user(name, rules).unwrap();
            let found: Vec<_> =
                ["default", "cluster", "a", "b"].into_iter().filter(|namespace| user.may_use(namespace)).collect();
            assert_eq!((found.join(" ").as_str(), user.is_tenant()), (granted, is_tenant), "{name} {rules}");
        }
        assert_eq!(user("u", "consistency=bounded:2s").unwrap().consistency(), Some(Consistency::Bounded(2000)));
    }

    #[test]
    fn bad_rules_name_the_cause() {
        for rules in ["namespaces=", "namespaces=a,,b", "home=a/b", "home=App"] {
            assert!(user("u", rules).unwrap_err().contains("name of a namespace"), "{rules}");
        }
        assert_eq!(user("u", "ORDER=Key resetnamespaces").unwrap().scope_rules(), ["order=key"]);
        assert!(!user("u", "order=key order=connection").unwrap().orders_by_key());
        assert!(user("u", "order=shard").unwrap_err().contains("key or connection"));
        assert!(user("u", "consistency=strong").unwrap_err().contains("a consistency level is"));
        assert!(!is_scope_rule(b">home=a") && !is_scope_rule(b"~namespaces=a") && is_scope_rule(b"home=/"));
    }
}
