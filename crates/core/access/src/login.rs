//! Checking credentials against the users, and finding the current permissions of an identity.

use crate::api_token::ApiToken;
use crate::identity::{ClientCertificate, Identity, Proof};
use crate::role::{ADMIN_ROLE, Role};
use crate::slow_hash::SlowHash;
use crate::user::User;
use crate::users::Users;
use bytes::Bytes;
use std::sync::{Arc, LazyLock};
use stdx::WallMs;

/// The built-in superuser. It is not stored.
pub const ROOT_USER: &[u8] = b"root";
/// The start of the name of every OIDC user.
pub const OIDC_PREFIX: &[u8] = b"oidc:";

static ROOT: LazyLock<Arc<User>> = LazyLock::new(|| {
    let admin = Role::built_in().iter().filter(|role| role.name == ADMIN_ROLE).cloned().collect();
    Arc::new(User::with_roles(Bytes::from_static(ROOT_USER), admin))
});

/// Why credentials are refused. The reason is for logs: a client is not told which it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Rejection {
    /// No user has the name.
    #[error("unknown user")]
    UnknownUser,
    /// The user is off.
    #[error("the user is disabled")]
    Disabled,
    /// The password is not one of the user's.
    #[error("wrong password")]
    WrongPassword,
    /// No user has the API token.
    #[error("unknown or revoked API token")]
    UnknownToken,
    /// The token or certificate has expired.
    #[error("the credential has expired")]
    Expired,
    /// The certificate's serial number is on the cluster's list.
    #[error("the certificate is revoked")]
    Revoked,
}

/// Whether a secret has the form of a JWT: three parts, of which the first begins a JSON object.
#[must_use]
pub fn looks_like_jwt(secret: &[u8]) -> bool {
    secret.starts_with(b"ey") && secret.iter().filter(|b| **b == b'.').count() == 2
}

/// Whether a secret has the form of an API token or a JWT, which name their user themselves.
#[must_use]
pub fn looks_like_token(secret: &[u8]) -> bool {
    ApiToken::id_in(secret).is_some() || looks_like_jwt(secret)
}

/// The serial number in the form of [`ClientCertificate::serial`]; `None` if the text is not hexadecimal. Colons and `0x` are accepted.
#[must_use]
pub fn normalize_serial(text: &str) -> Option<String> {
    /// RFC 5280 allows 20 bytes; some CAs use more.
    const DIGITS_MAX: usize = 128;
    let text = text.trim().to_ascii_lowercase();
    let digits = text.strip_prefix("serial=").or(text.strip_prefix("0x")).unwrap_or(&text).replace(':', "");
    if !(1..=DIGITS_MAX).contains(&digits.len()) || !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
        return None;
    }
    Some(Some(digits.trim_start_matches('0')).filter(|rest| !rest.is_empty()).unwrap_or("0").to_owned())
}

impl User {
    /// The identity of a client whose password matches one of [`User::slow_hashes`].
    #[must_use]
    pub fn identity_by_password(&self, hash: &SlowHash) -> Identity {
        Identity { tenant: self.tenant_of_password(hash).cloned(), ..Identity::new(self.name.clone(), Proof::Password) }
    }
}

impl Users {
    /// The user that an identity is now, with its roles. `None` if the user is deleted or disabled, or the proof is revoked
    /// or has expired. A change of password does not end an identity.
    #[must_use]
    pub fn resolve(&self, identity: &Identity, now: WallMs) -> Option<Arc<User>> {
        if identity.expires.is_some_and(|at| at <= now) {
            return None;
        }
        let stored = self.get(&identity.name);
        let enabled = stored.filter(|user| user.enabled);
        let user = match &identity.proof {
            Proof::Anonymous => enabled.filter(|user| user.no_password).cloned(),
            Proof::Password => enabled.cloned(),
            Proof::RootPassword => Some(ROOT.clone()),
            Proof::Token { id } => enabled.filter(|user| user.tokens.contains_key(id)).cloned(),
            Proof::Certificate { serial } if self.is_revoked(serial) => None,
            Proof::Certificate { .. } if stored.is_none() && identity.name == ROOT_USER => Some(ROOT.clone()),
            Proof::Certificate { .. } => enabled.cloned(),
            Proof::Oidc { roles } => {
                let roles = roles.iter().filter_map(|name| self.role(name)).cloned().collect();
                Some(Arc::new(User::with_roles(identity.name.clone(), roles)))
            }
        };
        match &identity.tenant {
            Some(tenant) => user.map(|user| user.confined_to(tenant)),
            None => user,
        }
    }

    /// Checks a password against a user's SHA-256 hashes and `nopass`. After [`Rejection::WrongPassword`], the caller still
    /// has to try [`User::slow_hashes`].
    ///
    /// # Errors
    /// Why it is refused.
    pub fn check_password(&self, name: &[u8], password: &[u8]) -> Result<Identity, Rejection> {
        let user = self.get(name).ok_or(Rejection::UnknownUser)?;
        if !user.admits(password) {
            return Err(if user.enabled { Rejection::WrongPassword } else { Rejection::Disabled });
        }
        let proof = if user.no_password { Proof::Anonymous } else { Proof::Password };
        Ok(Identity::new(user.name.clone(), proof))
    }

    /// Checks an API token.
    ///
    /// # Errors
    /// Why it is refused.
    pub fn check_token(&self, secret: &[u8], now: WallMs) -> Result<Identity, Rejection> {
        let found = ApiToken::id_in(secret).and_then(|id| self.token(id));
        let (user, token) = found.filter(|(_, token)| token.matches(secret)).ok_or(Rejection::UnknownToken)?;
        let proof = Proof::Token { id: token.id.clone() };
        self.confirm(
            Identity {
                expires: token.expires,
                tenant: token.tenant.clone(),
                ..Identity::new(user.name.clone(), proof)
            },
            now,
        )
    }

    /// Checks a verified client certificate.
    ///
    /// # Errors
    /// Why it logs nobody in.
    pub fn check_certificate(&self, certificate: &ClientCertificate, now: WallMs) -> Result<Identity, Rejection> {
        if self.is_revoked(&certificate.serial) {
            return Err(Rejection::Revoked);
        }
        if certificate.common_name.is_empty() {
            return Err(Rejection::UnknownUser);
        }
        let name = Bytes::from(certificate.common_name.clone());
        let proof = Proof::Certificate { serial: certificate.serial.clone() };
        self.confirm(Identity { expires: Some(certificate.expires), ..Identity::new(name, proof) }, now)
    }

    fn confirm(&self, identity: Identity, now: WallMs) -> Result<Identity, Rejection> {
        match self.resolve(&identity, now) {
            Some(_) => Ok(identity),
            None if identity.expires.is_some_and(|at| at <= now) => Err(Rejection::Expired),
            None if self.get(&identity.name).is_some() => Err(Rejection::Disabled),
            None => Err(Rejection::UnknownUser),
        }
    }
}
