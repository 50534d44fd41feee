//! Logins with a JWT from an OIDC provider.

use super::LoginError;
use crate::{Node, clock};
use access::{Identity, OIDC_PREFIX, Proof};
use config::OidcSettings;
use oidc::{Refusal, Verified};

/// Whether a provider is configured. If none is, a secret that looks like a JWT is taken for a password.
pub fn is_enabled(node: &Node) -> bool {
    !node.config.oidc.is_empty()
}

/// Verifies a JWT with the keys and the policy of the issuer that it names.
pub async fn verify(node: &Node, jwt: &str) -> Result<Identity, LoginError> {
    if !is_enabled(node) {
        return Err(LoginError::Refused("no OIDC provider is configured".to_owned()));
    }
    let refused = |refusal: Refusal| LoginError::Refused(refusal.to_string());
    let issuer = oidc::claimed_issuer(jwt).map_err(refused)?;
    let mut providers = node.config.oidc.iter().zip(&node.admission.login_limits.provider_keys);
    let (settings, keys) =
        providers.find(|(settings, _)| settings.policy.issuer == issuer).ok_or_else(|| refused(Refusal::Issuer))?;
    let mut verified = settings.policy.verify(jwt, &*keys.get(settings).await, clock::wall());
    if verified == Err(Refusal::UnknownKey) {
        let unavailable = || LoginError::Unavailable("the OIDC provider's keys cannot be fetched".to_owned());
        verified = settings.policy.verify(jwt, &*keys.refresh(settings).await.ok_or_else(unavailable)?, clock::wall());
    }
    let Verified { name, roles, expires } = verified.map_err(|refusal| match settings.number {
        1 => refused(refusal),
        number => LoginError::Refused(format!("[oidc.{number}]: {refusal}")),
    })?;
    let name = [OIDC_PREFIX, qualified_name(&node.config.oidc, settings, &name)?.as_bytes()].concat().into();
    Ok(Identity { expires: Some(expires), ..Identity::new(name, Proof::Oidc { roles }) })
}

/// A name that no user of another issuer can have.
fn qualified_name(all: &[OidcSettings], own: &OidcSettings, name: &str) -> Result<String, LoginError> {
    // The name appears in the lines of CLIENT LIST, whose fields end at a blank.
    let name = stdx::escape(name).to_string().replace(' ', r"\x20");
    let prefix = |settings: &OidcSettings| (settings.number > 1).then(|| format!("{}:", settings.number));
    match prefix(own) {
        Some(prefix) => Ok(prefix + &name),
        None if all.iter().filter_map(prefix).any(|prefix| name.starts_with(&prefix)) => {
            Err(LoginError::Refused("the token's name is that of another issuer's user".to_owned()))
        }
        None => Ok(name),
    }
}
