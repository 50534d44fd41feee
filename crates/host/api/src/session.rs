//! Browser sessions.

use crate::{Secret, WhoAmI};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The header with the key of a session. A 401 to a request that has it does not offer Basic, so the browser shows no dialog.
pub const SESSION_HEADER: &str = "polder-session";

/// Who the caller is, and how it can log in.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Session")]
pub struct LoginStatus {
    /// Whether `auth.required` is set.
    pub login_required: bool,
    /// Whether a browser can log in through the OIDC provider.
    pub oidc: bool,
    /// The caller. Null if it has to log in first.
    pub user: Option<WhoAmI>,
}

/// A login: either `password` or `oidc`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateSession {
    /// The user of the password.
    #[serde(default)]
    pub user: String,
    /// A password, an API token or a JWT.
    pub password: Option<Secret>,
    /// The provider's answer to a login that this browser has begun.
    pub oidc: Option<OidcCallback>,
}

/// What the OIDC provider passed to the redirect URI.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OidcCallback {
    /// The authorization code.
    pub code: Secret,
    /// The parameter `state`.
    pub state: String,
    /// The redirect URI with which the login began.
    pub redirect_uri: String,
}

/// A new session. A request needs both the cookie of this response and the key.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NewSession {
    /// The value of the header `Polder-Session`.
    pub key: Secret,
    /// When the session ends at the latest, in milliseconds since the epoch.
    pub expires_ms: u64,
}

/// Begins a login through the OIDC provider.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BeginOidcLogin {
    /// Where the provider sends the browser afterwards. It must be registered there.
    pub redirect_uri: String,
}

/// Where the browser logs in.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct OidcRedirect {
    /// The provider's authorization endpoint, with all parameters.
    pub url: String,
}
