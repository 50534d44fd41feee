//! Logins with a JWT from an OIDC provider.

use super::LoginError;
use crate::node::Node;
use access::Identity;

/// Whether a provider is configured. If none is, a secret that looks like a JWT is taken for a password.
pub fn is_enabled(_node: &Node) -> bool {
    false
}

/// Verifies a JWT.
pub async fn verify(_node: &Node, _jwt: &str) -> Result<Identity, LoginError> {
    Err(LoginError::Refused("no OIDC provider is configured".to_owned()))
}
