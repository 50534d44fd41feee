//! Logins with a JWT from an OIDC provider.

use super::LoginError;
use crate::{Node, clock};
use access::{Identity, OIDC_PREFIX, Proof};
use oidc::{Refusal, Verified};

/// Whether a provider is configured. If none is, a secret that looks like a JWT is taken for a password.
pub fn is_enabled(node: &Node) -> bool {
    node.config.oidc.is_some()
}

/// Verifies a JWT.
pub async fn verify(node: &Node, jwt: &str) -> Result<Identity, LoginError> {
    let Some(settings) = &node.config.oidc else {
        return Err(LoginError::Refused("no OIDC provider is configured".to_owned()));
    };
    let provider = &node.admission.login_limits.provider_keys;
    let mut verified = settings.policy.verify(jwt, &*provider.get(settings).await, clock::wall());
    if verified == Err(Refusal::UnknownKey) {
        let unavailable = || LoginError::Unavailable("the OIDC provider's keys cannot be fetched".to_owned());
        verified =
            settings.policy.verify(jwt, &*provider.refresh(settings).await.ok_or_else(unavailable)?, clock::wall());
    }
    let Verified { subject, roles, expires } = verified.map_err(|refusal| LoginError::Refused(refusal.to_string()))?;
    // The name appears in the lines of CLIENT LIST, whose fields end at a blank.
    let subject = stdx::escape(&subject).to_string().replace(' ', r"\x20");
    let name = [OIDC_PREFIX, subject.as_bytes()].concat().into();
    Ok(Identity { name, proof: Proof::Oidc { roles }, expires: Some(expires) })
}
