//! Credentials that a tenant's admin issued. They stay within its namespaces, whatever their user is granted later.
//!
//! ```text
//!   password:  $argon2id$…@shop,shop-old
//!   API token: token=<id>@shop,shop-old:…
//! ```
//!
//! Invariant: a confined credential has its user's permissions in the listed namespaces, and no right but `manage`.

use crate::role::Role;
use crate::scope::namespace;
use crate::slow_hash::SlowHash;
use crate::tenant::Tenant;
use crate::user::User;
use crate::users::Users;
use bytes::Bytes;
use std::sync::Arc;

const SEPARATOR: char = '@';

/// A password hash or a token's identifier as a rule has it. With a tenant, it needs cluster version 26.
#[must_use]
pub fn confined_credential(credential: &str, tenant: Option<&Tenant>) -> String {
    tenant.map_or_else(|| credential.to_owned(), |tenant| format!("{credential}{SEPARATOR}{}", tenant.list()))
}

/// Reads what [`confined_credential`] wrote; `None` if a namespace's name is invalid.
pub(crate) fn split(text: &str) -> Option<(&str, Option<Tenant>)> {
    let Some((credential, names)) = text.split_once(SEPARATOR) else { return Some((text, None)) };
    let namespaces = names.split(',').map(namespace).collect::<Result<_, _>>().ok()?;
    Some((credential, Some(Tenant { namespaces })))
}

/// Whether a word of `ACL SETUSER` adds a confined credential, which a cluster version below 26 cannot decode.
#[must_use]
pub fn is_confined_rule(rule: &[u8]) -> bool {
    let mut user = User::new(Bytes::new(), 0);
    user.apply(rule).is_ok() && user.has_confined_credentials()
}

impl User {
    /// The tenant to which one of its passwords is confined.
    #[must_use]
    pub fn tenant_of_password(&self, hash: &SlowHash) -> Option<&Tenant> {
        self.confined_passwords().find(|(known, _)| *known == hash).map(|(_, tenant)| tenant)
    }

    /// Its passwords that are confined to a tenant.
    pub fn confined_passwords(&self) -> impl Iterator<Item = (&SlowHash, &Tenant)> {
        self.confined_passwords.iter().map(|(hash, tenant)| (hash, tenant))
    }

    fn has_confined_credentials(&self) -> bool {
        !self.confined_passwords.is_empty() || self.tokens().any(|token| token.tenant.is_some())
    }

    /// The user as a credential of this tenant gives it.
    pub(crate) fn confined_to(self: &Arc<User>, tenant: &Tenant) -> Arc<User> {
        if tenant.owns_user(self) {
            return self.clone();
        }
        let roles: Vec<Arc<Role>> =
            self.roles.iter().filter_map(|role| role.confined_to(tenant)).map(Arc::new).collect();
        let role_names = roles.iter().map(|role| role.name.clone()).collect();
        Arc::new(User { roles, role_names, scope: self.scope_within(tenant), ..User::clone(self) })
    }
}

impl Users {
    /// Whether they have a rule that releases before cluster version 26 cannot decode.
    #[must_use]
    pub fn have_confined_credentials(&self) -> bool {
        self.iter().any(|user| user.has_confined_credentials())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ApiToken, Identity, Right};
    use std::time::Duration;
    use stdx::WallMs;

    const NOW: WallMs = WallMs(1_000);

    /// Each line is an action, a colon, and its words. The users pass through their stored form.
    fn after(users: &Users, lines: &[&str]) -> Users {
        let mut users = users.clone();
        for (action, words) in lines.iter().map(|line| line.split_once(": ").unwrap()) {
            let words = Vec::from_iter(words.split(' ').map(|word| Bytes::from(word.to_owned())));
            users.execute(&Bytes::from(action.to_owned()), &words).unwrap();
        }
        Users::decode(&users.encode()).unwrap()
    }

    fn hash(number: u8) -> SlowHash {
        let text =
            format!("$argon2id$v=19$m=64,t=1,p=1$c2FsdHNhbHQ{}$aGFzaGhhc2hoYXNoaGFzaA", char::from(b'0' + number));
        SlowHash::parse(text.as_bytes()).unwrap()
    }

    /// The user `ann`, and its identities by password, API token and etcd auth token: the tenant's, then the cluster's.
    fn cluster() -> (Users, [[Identity; 3]; 2]) {
        let tenants = [Some(Tenant { namespaces: ["shop".to_owned()].into() }), None];
        let roles = ["create role: shop rights=manage namespaces=shop", "create role: zebra namespaces=zebra ~* +@all"];
        let mut users = after(&Users::default(), &roles);
        users = after(&users, &["create user: ann on roles=shop", &format!("create token key: {}", "a".repeat(64))]);
        let secrets = [0, 1].map(|at: u8| {
            let tenant = tenants[usize::from(at)].clone();
            let password = confined_credential(&hash(at).to_string(), tenant.as_ref());
            let (mut token, secret) = ApiToken::issue(&[at; crate::API_TOKEN_RANDOM_BYTES], "a@b", NOW, None).unwrap();
            token.tenant = tenant;
            assert_eq!([&password, &token.rule()].map(|rule| is_confined_rule(rule.as_bytes())), [at == 0; 2]);
            users = after(&users, &[&format!("update user: ann {password} {}", token.rule())]);
            (at, secret)
        });
        let identities = secrets.map(|(at, secret)| {
            let by_password = users.get(b"ann").unwrap().identity_by_password(&hash(at));
            let auth_token = users.issue_auth_token(&by_password, None, NOW).unwrap();
            let by_auth_token = users.open_auth_token(auth_token.as_bytes(), None, Duration::from_secs(60)).unwrap();
            [by_password, users.check_token(secret.as_bytes(), NOW).unwrap(), by_auth_token]
        });
        (users, identities)
    }

    #[test]
    fn only_the_clusters_credentials_follow_a_grant() {
        let (users, [confined, free]) = cluster();
        for grant in [
            "update user: ann +role=zebra",
            "update user: ann +role=admin",
            "update user: ann +role=writer +role=auditor",
            "update user: ann home=zebra ~* +@all",
            "update user: ann allnamespaces ~* &* +@all",
            "update role: shop namespaces=shop,zebra",
            "update role: shop rights=manage,operate namespaces=shop,zebra",
        ] {
            let users = after(&users, &[grant]);
            for identity in &free {
                assert!(users.resolve(identity, NOW).unwrap().has_commands_in("zebra"), "{grant}");
            }
            for identity in &confined {
                let user = users.resolve(identity, NOW).unwrap();
                assert!(
                    user.within("shop").is_unrestricted() && user.landing("default", |_| true) == "shop",
                    "{grant}"
                );
                assert!(["zebra", "default"].iter().all(|name| !user.may_use(name)), "{grant}");
                assert!(user.is_tenant() && !user.is_unrestricted_everywhere(), "{grant}");
                assert_eq!(Vec::from_iter(Right::ALL.into_iter().filter(|it| user.has_right(*it))), [Right::Manage]);
                assert_eq!(user.tenant().unwrap().list(), "shop", "{grant}");
            }
        }
    }

    #[test]
    fn a_user_that_leaves_the_tenant_has_nothing_by_its_credentials() {
        let (users, [confined, _]) = cluster();
        for change in ["update user: ann roles=zebra", "update user: ann resetroles ~* &* +@all"] {
            for identity in &confined {
                let user = after(&users, &[change]).resolve(identity, NOW).unwrap();
                assert!(["shop", "zebra", "default"].iter().all(|name| !user.may_use(name)), "{change}");
                assert!(user.is_tenant() && user.tenant().is_none() && !user.is_unrestricted_everywhere(), "{change}");
            }
        }
    }

    #[test]
    fn a_confinement_ends_with_its_credential() {
        let (users, _) = cluster();
        assert!(users.have_confined_credentials());
        for removal in ["resetpass".to_owned(), format!("!{}", hash(0))] {
            assert!(!after(&users, &[&format!("update user: ann resettokens {removal}")]).have_confined_credentials());
        }
        let repeated = after(&users, &[&format!("update user: ann resettokens {}", hash(0))]);
        assert!(repeated.have_confined_credentials());
        for names in ["", "a,,b", "Shop"] {
            assert!(User::new("u".into(), 0).apply(format!("{}@{names}", hash(0)).as_bytes()).is_err(), "{names}");
        }
    }
}
