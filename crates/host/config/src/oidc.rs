//! The tables `[oidc]`, `[oidc.2]` and `[oidc.3]`, one for each issuer.

use super::error::Report;
use super::typed::Typed;
use oidc::Policy;
use std::path::PathBuf;

/// The number of tables.
pub const OIDC_ISSUERS_MAX: usize = TABLES.len();
const TABLES: [&str; 3] = ["oidc", "oidc.2", "oidc.3"];

/// An OpenID Connect provider whose tokens log clients in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OidcSettings {
    /// The number of its table; 1 for `[oidc]`.
    pub number: usize,
    /// The URL of its keys, if that is not to be discovered.
    pub keys_url: Option<String>,
    /// A file with the bearer token that it demands for its documents.
    pub token_file: Option<PathBuf>,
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

/// Splits an entry of `oidc.required_claims` into its claim and its value, which may contain `=`.
pub(super) fn parse_claim(entry: &str) -> Option<(&str, &str)> {
    let (claim, value) = entry.split_once('=').map(|(claim, value)| (claim.trim(), value.trim()))?;
    (!claim.is_empty() && !value.is_empty()).then_some((claim, value))
}

pub(super) fn read(typed: &Typed<'_>, report: &mut Report) -> Vec<OidcSettings> {
    let mut providers = Vec::new();
    for (index, name) in TABLES.into_iter().enumerate() {
        let provider = Table { typed, report, name }.provider(index + 1, &providers);
        providers.extend(provider);
    }
    providers
}

/// One issuer's table.
struct Table<'a> {
    typed: &'a Typed<'a>,
    report: &'a mut Report,
    name: &'static str,
}

impl Table<'_> {
    fn key(&self, field: &str) -> String {
        format!("{}.{field}", self.name)
    }

    /// Empty for a field that this table does not have.
    fn text(&self, field: &str) -> String {
        self.typed.text(&self.key(field))
    }

    fn pairs(&self, field: &str, parse: fn(&str) -> Option<(&str, &str)>) -> Vec<(String, String)> {
        let entries = self.typed.list(&self.key(field));
        entries.iter().filter_map(|entry| parse(entry)).map(|(left, right)| (left.into(), right.into())).collect()
    }

    fn error(&mut self, field: &str, what: &str, remedy: &str) {
        let keys = [field, "issuer", "audience", "roles"].map(|field| self.key(field));
        if self.typed.usable(&[&keys[0]]) {
            let origin = self.typed.culprit(&keys.each_ref().map(String::as_str));
            self.report.error(&origin, format!("`{}` {what}", keys[0]), remedy);
        }
    }

    fn provider(&mut self, number: usize, earlier: &[OidcSettings]) -> Option<OidcSettings> {
        let policy = Policy {
            issuer: self.text("issuer"),
            audience: self.text("audience"),
            groups_claim: self.text("groups_claim"),
            name_claim: self.text("name_claim"),
            roles: self.pairs("roles", parse_mapping),
            required: self.pairs("required_claims", parse_claim),
        };
        if policy.issuer.is_empty() {
            if !policy.audience.is_empty() || !policy.roles.is_empty() || !self.text("client_id").is_empty() {
                self.error("issuer", "is missing", "set it to the claim `iss` of the provider's tokens");
            }
            return None;
        }
        self.check(&policy);
        if earlier.iter().any(|other| other.policy.issuer == policy.issuer) {
            self.error("issuer", "is also that of another table", "give each issuer one table");
        }
        let keys_url = Some(self.text("keys_url")).filter(|url| !url.is_empty());
        if keys_url.as_ref().is_some_and(|url| !oidc::is_trusted_url(url)) {
            self.error("keys_url", "is not an https URL", "write the URL of the key set; http works only on loopback");
        }
        let (ca, token_file) =
            (self.typed.ca_file(&self.key("ca"), self.report), self.typed.file(&self.key("token_file")));
        self.secret("token_file", "name a file with a token on one line");
        let secret = self.secret("client_secret_file", "name a file with the client's secret on one line");
        let (id, scopes) = (self.text("client_id"), self.text("scopes"));
        let client = (!id.is_empty()).then_some(OidcClient { id, secret, scopes });
        Some(OidcSettings { number, keys_url, token_file, policy, ca, client })
    }

    fn check(&mut self, policy: &Policy) {
        if !oidc::is_trusted_url(&policy.issuer) {
            self.error(
                "issuer",
                "is not an https URL",
                "write the claim `iss` of the tokens; http works only on loopback",
            );
        } else if policy.issuer.contains("/.well-known/") {
            self.error("issuer", "is the URL of the discovery document", "leave out /.well-known/openid-configuration");
        }
        if policy.audience.is_empty() {
            self.error("audience", "is missing", "set it to the claim `aud` of the tokens that are meant for Polder");
        }
        if policy.roles.is_empty() {
            self.error(
                "roles",
                "is missing, so no token would be accepted",
                "write a list such as [\"platform=admin\"]",
            );
        }
        if policy.name_claim.is_empty() {
            self.error("name_claim", "is empty", "name a claim, such as sub or email");
        }
    }

    /// The content of the file that a field names.
    fn secret(&mut self, field: &str, remedy: &str) -> Option<api::Secret> {
        let path = self.typed.file(&self.key(field))?;
        let report = |why: &String| self.error(field, &format!("names {path:?}, which {why}"), remedy);
        super::auth::read_password_file(&path).inspect_err(report).ok().map(api::Secret)
    }
}
