//! The `[oidc]` table.

use super::error::Report;
use super::typed::Typed;
use oidc::Policy;
use std::path::PathBuf;

/// The OpenID Connect provider whose tokens log clients in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OidcSettings {
    /// Which tokens are accepted, and their roles.
    pub policy: Policy,
    /// The CAs of the provider's certificate. Without a file, those of the system.
    pub ca: Option<PathBuf>,
    /// The client through which browsers log in.
    pub client: Option<OidcClient>,
}

/// The console's registration at the provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OidcClient {
    /// The client ID.
    pub id: String,
    /// The secret of a confidential client.
    pub secret: Option<api::Secret>,
    /// The scopes, separated by spaces.
    pub scopes: String,
}

/// Splits an entry of `oidc.roles` into its group and its role. A group's name may contain `=`.
pub(super) fn parse_mapping(entry: &str) -> Option<(&str, &str)> {
    let (group, role) = entry.rsplit_once('=').map(|(group, role)| (group.trim(), role.trim()))?;
    (!group.is_empty() && !role.is_empty() && !role.contains(char::is_whitespace)).then_some((group, role))
}

pub(super) fn read(typed: &Typed<'_>, report: &mut Report) -> Option<OidcSettings> {
    let (issuer, audience, ca) = (typed.text("oidc.issuer"), typed.text("oidc.audience"), typed.file("oidc.ca"));
    let mappings = typed.list("oidc.roles");
    let roles: Vec<_> = mappings.iter().filter_map(|entry| parse_mapping(entry)).collect();
    let mut error = |key: &str, what: &str, remedy: &str| {
        if typed.usable(&[key]) {
            let origin = typed.culprit(&[key, "oidc.issuer", "oidc.audience", "oidc.roles"]);
            report.error(&origin, format!("`{key}` {what}"), remedy);
        }
    };
    if issuer.is_empty() {
        if !audience.is_empty() || !roles.is_empty() || !typed.text("oidc.client_id").is_empty() {
            error("oidc.issuer", "is missing", "set it to the claim `iss` of the provider's tokens");
        }
        return None;
    }
    if !oidc::is_trusted_url(&issuer) {
        error("oidc.issuer", "is not an https URL", "write the claim `iss` of the tokens; http works only on loopback");
    } else if issuer.contains("/.well-known/") {
        error("oidc.issuer", "is the URL of the discovery document", "leave out /.well-known/openid-configuration");
    }
    if audience.is_empty() {
        error("oidc.audience", "is missing", "set it to the claim `aud` of the tokens that are meant for Polder");
    }
    if roles.is_empty() {
        error("oidc.roles", "is missing, so no token would be accepted", "write a list such as [\"platform=admin\"]");
    }
    if let Some(Err(why)) = ca.as_deref().map(tls::Authorities::load) {
        error("oidc.ca", &format!("cannot be used: {} {}", why.path.display(), why.problem), why.problem.remedy());
    }
    let secret = typed.file("oidc.client_secret_file").and_then(|path| {
        let remedy = "name a file with the client's secret on one line";
        let report = |why: &String| error("oidc.client_secret_file", &format!("names {path:?}, which {why}"), remedy);
        super::auth::read_password_file(&path).inspect_err(report).ok().map(api::Secret)
    });
    let (id, scopes) = (typed.text("oidc.client_id"), typed.text("oidc.scopes"));
    let client = (!id.is_empty()).then_some(OidcClient { id, secret, scopes });
    let roles = roles.into_iter().map(|(group, role)| (group.to_owned(), role.to_owned())).collect();
    let policy = Policy { issuer, audience, groups_claim: typed.text("oidc.groups_claim"), roles };
    Some(OidcSettings { policy, ca, client })
}
