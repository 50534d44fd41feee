//! The provider's discovery document and public keys.

use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use serde_json::Value;
use std::net::IpAddr;

/// A token without a key ID is tried against every key, so their number is bounded.
const KEYS_MAX: usize = 64;

/// Why a document of the provider cannot be used.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidDocument {
    /// It is not JSON, or lacks a field.
    #[error("it is not JSON with the field `{0}`")]
    Missing(&'static str),
    /// The discovery document is that of another issuer.
    #[error("it names the issuer {0:?}; `oidc.issuer` must be exactly that")]
    OtherIssuer(String),
    /// Keys or tokens would travel without TLS.
    #[error("its URL {0:?} is not an https URL")]
    InsecureUrl(String),
    /// No key can verify signatures.
    #[error("it has no RSA, P-256, P-384 or Ed25519 key for signatures")]
    NoKeys,
}

/// The URL of an issuer's discovery document.
#[must_use]
pub fn discovery_url(issuer: &str) -> String {
    format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'))
}

/// Whether keys may be fetched from a URL: by https, or by http from this machine.
#[must_use]
pub fn is_trusted_url(url: &str) -> bool {
    let Some((scheme, rest)) = url.split_once("://") else { return false };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => host,
        _ => authority,
    };
    let is_loopback =
        host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    !host.is_empty() && !authority.contains('@') && (scheme == "https" || (scheme == "http" && is_loopback))
}

/// The URL of the key set, from the discovery document of `issuer`.
///
/// # Errors
/// The document is malformed or of another issuer, or the URL is not trusted.
pub fn keys_url(issuer: &str, discovery: &str) -> Result<String, InvalidDocument> {
    url_in(issuer, discovery, "jwks_uri")
}

/// The provider's URLs for the authorization code flow.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Endpoints {
    /// Where a browser logs in.
    pub authorization: String,
    /// Where a code is exchanged for tokens.
    pub token: String,
    /// Whether it takes a client's secret only in the form, and not as Basic credentials.
    pub wants_secret_in_form: bool,
}

/// The endpoints in the discovery document of `issuer`.
///
/// # Errors
/// As [`keys_url`].
pub fn endpoints(issuer: &str, discovery: &str) -> Result<Endpoints, InvalidDocument> {
    let url = |name| url_in(issuer, discovery, name);
    let methods = crate::claims::values(
        &serde_json::from_str(discovery).unwrap_or_default(),
        "token_endpoint_auth_methods_supported",
    );
    let has = |method: &str| methods.iter().any(|listed| listed == method);
    let wants_secret_in_form = has("client_secret_post") && !has("client_secret_basic");
    Ok(Endpoints { authorization: url("authorization_endpoint")?, token: url("token_endpoint")?, wants_secret_in_form })
}

fn url_in(issuer: &str, discovery: &str, name: &'static str) -> Result<String, InvalidDocument> {
    let document: Value = serde_json::from_str(discovery).unwrap_or_default();
    let field = |name| document[name].as_str().ok_or(InvalidDocument::Missing(name));
    match (field("issuer")?, field(name)?) {
        (named, _) if named != issuer => Err(InvalidDocument::OtherIssuer(named.to_owned())),
        (_, url) if !is_trusted_url(url) => Err(InvalidDocument::InsecureUrl(url.to_owned())),
        (_, url) => Ok(url.to_owned()),
    }
}

#[derive(Clone, Debug)]
struct Key {
    id: Option<String>,
    /// The only algorithm of the key, if the provider names one.
    algorithm: Option<Algorithm>,
    public: DecodingKey,
}

impl Key {
    fn parse(jwk: &Value) -> Option<Key> {
        let text = |name: &str| jwk[name].as_str();
        if text("use").is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let algorithm = text("alg").map(str::parse).transpose().ok()?;
        let public = DecodingKey::from_jwk(&serde_json::from_value::<Jwk>(jwk.clone()).ok()?).ok()?;
        (public.family() != AlgorithmFamily::Hmac).then(|| Key {
            id: text("kid").map(str::to_owned),
            algorithm,
            public,
        })
    }
}

/// The provider's public keys.
#[derive(Clone, Debug, Default)]
pub struct KeySet(Vec<Key>);

impl KeySet {
    /// Reads a JWK set. Keys of other types or purposes are skipped.
    ///
    /// # Errors
    /// It is malformed, or has no usable key.
    pub fn parse(json: &str) -> Result<KeySet, InvalidDocument> {
        let document: Value = serde_json::from_str(json).unwrap_or_default();
        let listed = document["keys"].as_array().ok_or(InvalidDocument::Missing("keys"))?;
        let keys: Vec<_> = listed.iter().filter_map(Key::parse).take(KEYS_MAX).collect();
        if keys.is_empty() { Err(InvalidDocument::NoKeys) } else { Ok(KeySet(keys)) }
    }

    /// The keys that may have signed a token with this header.
    pub(crate) fn candidates(&self, id: Option<&str>, algorithm: Algorithm) -> impl Iterator<Item = &DecodingKey> {
        let matches = move |key: &&Key| {
            (id.is_none() || key.id.as_deref() == id)
                && key.public.family() == algorithm.family()
                && key.algorithm.is_none_or(|only| only == algorithm)
        };
        self.0.iter().filter(matches).map(|key| &key.public)
    }
}
