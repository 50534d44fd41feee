//! The auth tokens that cluster users get for a password on the etcd port.
//!
//! A token is a [`Token`] behind a prefix. Its key is derived from the cluster's token key and the user's password hashes, so
//! every node can verify it, and a change of password ends it. The key of a confined login also depends on its namespaces.

use crate::identity::{Identity, Proof};
use crate::login::ROOT_USER;
use crate::password::Digest;
use crate::tenant::Tenant;
use crate::token::{Token, signature};
use crate::users::Users;
use std::time::Duration;
use stdx::WallMs;

/// No token of a keyspace's user contains a dot.
const PREFIX: &str = "cluster.";
/// The revision in the token of the built-in root. A stored user's is the version that created it.
const BUILT_IN: u64 = u64::MAX;

/// Whether a text has the form of a cluster user's auth token.
#[must_use]
pub fn is_auth_token(text: &[u8]) -> bool {
    text.starts_with(PREFIX.as_bytes())
}

impl Users {
    /// Whether the cluster has a key for auth tokens.
    #[must_use]
    pub fn has_token_key(&self) -> bool {
        self.token_key.is_some()
    }

    /// The auth token for a login by password; `None` for any other, or without a token key. `root_password` is the node's.
    #[must_use]
    pub fn issue_auth_token(&self, identity: &Identity, root_password: Option<Digest>, now: WallMs) -> Option<String> {
        let revision = match identity.proof {
            Proof::Password => self.get(&identity.name)?.created,
            Proof::RootPassword => BUILT_IN,
            _ => return None,
        };
        let token = Token { name: str::from_utf8(&identity.name).ok()?.to_owned(), revision, issued_s: now.0 / 1000 };
        let key = self.signing_key(&token, root_password, identity.tenant.as_ref())?;
        Some(format!("{PREFIX}{}", token.sign(&key)))
    }

    /// The identity in a valid auth token. It expires `life` after it was issued.
    #[must_use]
    pub fn open_auth_token(&self, text: &[u8], root_password: Option<Digest>, life: Duration) -> Option<Identity> {
        let text = text.strip_prefix(PREFIX.as_bytes())?;
        let claims = Token::claims(text)?;
        let confined = self.get(claims.name.as_bytes()).into_iter().flat_map(|user| user.confined_passwords());
        let mut tenants = std::iter::once(None).chain(confined.map(|(_, tenant)| Some(tenant)));
        let (token, tenant) = tenants.find_map(|tenant| {
            Some((Token::open(text, &self.signing_key(&claims, root_password, tenant)?)?, tenant.cloned()))
        })?;
        let proof = if token.revision == BUILT_IN { Proof::RootPassword } else { Proof::Password };
        let expires = WallMs(token.issued_s.saturating_add(life.as_secs()).saturating_mul(1000));
        Some(Identity { name: token.name.into(), proof, expires: Some(expires), tenant })
    }

    fn signing_key(&self, token: &Token, root_password: Option<Digest>, tenant: Option<&Tenant>) -> Option<[u8; 32]> {
        let mut parts: Vec<String> = if token.revision == BUILT_IN {
            vec![root_password.filter(|_| token.name.as_bytes() == ROOT_USER)?.to_string()]
        } else {
            let user = self.get(token.name.as_bytes()).filter(|user| user.created == token.revision)?;
            let slow = user.slow_hashes.iter().map(ToString::to_string);
            user.passwords.iter().map(ToString::to_string).chain(slow).collect()
        };
        parts.extend(tenant.map(Tenant::confining_rule));
        Some(signature(self.token_key?.to_string().as_bytes(), parts.join(" ").as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Change;
    use bytes::Bytes;

    const LIFE: Duration = Duration::from_secs(60);

    fn users(key: &str) -> Users {
        let mut users = Users::default();
        users.set(&"ann".into(), &["on".into(), ">one".into()]).unwrap();
        users.change(Change::CreateTokenKey, &key.repeat(64).into(), &[]).unwrap();
        Users::decode(&users.encode()).unwrap()
    }

    #[test]
    fn a_token_ends_with_the_password_or_the_user() {
        let users = users("a");
        let identity = users.check_password(b"ann", b"one").unwrap();
        let token = users.issue_auth_token(&identity, None, WallMs(5000)).unwrap();
        let open = |users: &Users| users.open_auth_token(token.as_bytes(), None, LIFE);
        assert_eq!(open(&users), Some(Identity { expires: Some(WallMs(65_000)), ..identity }));
        let after = |change, subject: &str, rules: &[&'static str]| {
            let (mut users, rules) = (users.clone(), Vec::from_iter(rules.iter().copied().map(Bytes::from)));
            users.change(change, &subject.to_owned().into(), &rules).unwrap();
            users
        };
        assert!(open(&after(Change::UpdateUser, "ann", &["~*"])).is_some());
        assert!(open(&after(Change::CreateTokenKey, &"b".repeat(64), &[])).is_some());
        assert_eq!(open(&after(Change::UpdateUser, "ann", &["resetpass", ">two"])), None);
        let mut again = after(Change::DeleteUser, "ann", &[]);
        again.set(&"ann".into(), &["on".into(), ">one".into()]).unwrap();
        assert_eq!(open(&again), None);
        assert_eq!(open(&self::users("b")), None);
    }

    #[test]
    fn roots_token_needs_the_same_root_password() {
        let (users, password) = (users("a"), Some(Digest::of(b"secret")));
        let root = Identity::new("root".into(), Proof::RootPassword);
        let token = users.issue_auth_token(&root, password, WallMs(0)).unwrap();
        let open = |password| users.open_auth_token(token.as_bytes(), password, LIFE).map(|identity| identity.proof);
        assert_eq!([password, None, Some(Digest::of(b"other"))].map(open), [Some(Proof::RootPassword), None, None]);
        assert_eq!(users.issue_auth_token(&Identity::anonymous(), password, WallMs(0)), None);
    }
}
