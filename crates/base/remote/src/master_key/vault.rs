//! A key of the transit engine of Vault or OpenBao.

use super::retry::{Failure, REQUEST_TIMEOUT, quote, retry, secret};
use super::{decode_text, read_small, shown};
use crate::http::Http;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use encryption::{KeyError, MasterKey, SECRET_BYTES};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;
use stdx::escape;
use ureq::http::{Method, Request, Response};

const FORM: &str = "write vault:https://HOST:8200/MOUNT/KEY, such as vault:https://vault.example:8200/transit/polder";
/// A token is reported in this last part of its TTL. Vault Agent replaces its tokens before that.
const EXPIRING_PART: u32 = 10;

/// Where the key is, and how to log in.
#[derive(Debug)]
pub(super) struct Address {
    origin: String,
    mount: String,
    key: String,
    token_file: Option<PathBuf>,
    ca: Option<PathBuf>,
    namespace: Option<String>,
}

impl Address {
    /// Also accepts the key's URL in Vault's API, `/v1/MOUNT/keys/KEY`.
    pub fn parse(text: &str) -> Result<Address, String> {
        let url = url::Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.ok_or_else(|| format!("Vault's address is malformed; {FORM}"))?;
        let has_secret = "a URL must not hold credentials; use token_file=FILE or the variable VAULT_TOKEN";
        if url.password().is_some() || !url.username().is_empty() {
            return Err(has_secret.into());
        }
        let segments: Vec<_> = url.path().split('/').filter(|segment| !segment.is_empty()).collect();
        let (mount, key) = match segments.strip_prefix(&["v1"]).unwrap_or(&segments) {
            [mount @ .., "keys", key] | [mount @ .., key] if !mount.is_empty() => (mount.join("/"), (*key).to_owned()),
            _ => return Err(format!("the URL names no mount and key; {FORM}")),
        };
        let origin = url.origin().ascii_serialization();
        let mut address = Address { origin, mount, key, token_file: None, ca: None, namespace: None };
        for (name, value) in url.query_pairs() {
            match &*name {
                "token_file" => address.token_file = Some(PathBuf::from(&*value)),
                "ca" => address.ca = Some(PathBuf::from(&*value)),
                "namespace" => address.namespace = Some(value.into()),
                "token" => return Err(has_secret.into()),
                other => {
                    return Err(format!(
                        "unknown option {}; the options are token_file, ca and namespace",
                        escape(other)
                    ));
                }
            }
        }
        Ok(address)
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.trim().is_empty())
}

/// How long a Vault token lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TokenLease {
    /// The time until it expires.
    pub left: Duration,
    /// The TTL that it was created with.
    pub ttl: Duration,
}

impl TokenLease {
    /// A warning, if the token is about to expire although it was to be renewed.
    #[must_use]
    pub fn expiry_warning(self) -> Option<String> {
        let minutes = self.left.as_secs().div_ceil(60).max(1);
        (self.left <= self.ttl / EXPIRING_PART)
            .then(|| format!("the Vault token cannot be renewed, and expires within {minutes} min"))
    }
}

#[derive(Debug)]
pub(super) struct VaultKey {
    address: Address,
    http: Http,
}

impl VaultKey {
    pub fn new(address: Address) -> Result<VaultKey, String> {
        let ca = address.ca.clone().or_else(|| variable("VAULT_CACERT").map(PathBuf::from));
        Ok(VaultKey { http: Http::new(ca.as_deref(), REQUEST_TIMEOUT)?, address })
    }

    /// Read for each request, because Vault Agent replaces the file.
    fn token(&self) -> Result<String, String> {
        let (text, source) = match &self.address.token_file {
            Some(path) => {
                let source = format!("the token file {}", shown(path));
                let bytes = read_small(path).map_err(|error| format!("cannot read {source}: {error}"))?;
                (decode_text(&bytes).unwrap_or_default(), source)
            }
            None => {
                let text =
                    variable("VAULT_TOKEN").ok_or("no token: add token_file=FILE to the URL, or set VAULT_TOKEN");
                (text?, "VAULT_TOKEN".to_owned())
            }
        };
        let token = text.trim().trim_matches(['"', '\'']);
        let is_token = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
        if is_token { Ok(token.to_owned()) } else { Err(format!("{source} must hold one token and nothing else")) }
    }

    /// Renews the token once a third of its TTL has passed.
    pub fn renew_token(&self) -> Result<Option<TokenLease>, KeyError> {
        let seconds = |field: &Value| Duration::from_secs(field.as_u64().unwrap_or(0));
        let found = self.request("auth/token/lookup-self", None)?;
        let token = &found["data"];
        let mut lease = TokenLease { left: seconds(&token["ttl"]), ttl: seconds(&token["creation_ttl"]) };
        // After a failed renewal the lease runs down, which the caller reports.
        if token["renewable"] == true
            && lease.left <= lease.ttl / 3 * 2
            && let Ok(renewed) = self.request("auth/token/renew-self", Some(&json!({})))
        {
            lease.left = seconds(&renewed["auth"]["lease_duration"]);
        }
        Ok((!lease.ttl.is_zero()).then_some(lease))
    }

    fn call(&self, action: &str, body: &Value) -> Result<Value, KeyError> {
        self.request(&format!("{}/{action}/{}", self.address.mount, self.address.key), Some(body))
    }

    /// A POST with a body, or a GET without.
    fn request(&self, path: &str, body: Option<&Value>) -> Result<Value, KeyError> {
        let (method, body) = body.map_or((Method::GET, Bytes::new()), |body| (Method::POST, body.to_string().into()));
        let Address { origin, namespace, .. } = &self.address;
        let unusable = |why: String| Failure::Final(KeyError::Unavailable(format!("{}: {why}", self.name())));
        retry(|| {
            let mut request = Request::builder()
                .method(method.clone())
                .uri(format!("{origin}/v1/{path}"))
                .header("content-type", "application/json")
                .header("x-vault-request", "true")
                .header("x-vault-token", self.token().map_err(unusable)?);
            if let Some(namespace) = namespace.clone().or_else(|| variable("VAULT_NAMESPACE")) {
                request = request.header("x-vault-namespace", namespace.as_bytes());
            }
            let request = request.body(body.clone()).map_err(|error| unusable(error.to_string()))?;
            let response = self.http.send(request).map_err(|error| {
                Failure::Transient(format!("{}: no answer from {origin}: {}", self.name(), quote(&error.to_string())))
            })?;
            self.answer(&response)
        })
    }

    fn answer(&self, response: &Response<Bytes>) -> Result<Value, Failure> {
        let (status, body) = (response.status(), serde_json::from_slice(response.body()).unwrap_or(Value::Null));
        if status.is_success() {
            return Ok(body);
        }
        let message = quote(body["errors"][0].as_str().unwrap_or_default());
        let what = format!("{}: Vault answered {} {message}", self.name(), status.as_u16());
        Err(match status.as_u16() {
            400 if message.contains("authentication failed") || message.contains("invalid ciphertext") => {
                Failure::Final(self.wrong())
            }
            400 if message.contains("too old") => Failure::Final(KeyError::Wrong(format!(
                "Vault has retired the needed version of {}; lower its min_decryption_version",
                self.name()
            ))),
            // A sealed Vault answers 503, and a replica that lags 412.
            412 | 429 | 500.. => Failure::Transient(what),
            300..400 => Failure::Final(KeyError::Unavailable(format!("{what}(a redirect); name the active server"))),
            _ => Failure::Final(KeyError::Unavailable(what)),
        })
    }

    fn wrong(&self) -> KeyError {
        KeyError::Wrong(format!("the master key {} is not the one that was used", self.name()))
    }
}

impl MasterKey for VaultKey {
    fn name(&self) -> String {
        format!("vault:{}/{}", self.address.mount, self.address.key)
    }

    fn wrap(&self, secret: &[u8; SECRET_BYTES]) -> Result<Vec<u8>, KeyError> {
        let answer = self.call("encrypt", &json!({ "plaintext": STANDARD.encode(secret) }))?;
        let wrapped = answer["data"]["ciphertext"].as_str().map(Vec::from);
        wrapped.ok_or_else(|| KeyError::Unavailable(format!("{}: the answer holds no ciphertext", self.name())))
    }

    fn unwrap(&self, wrapped: &[u8]) -> Result<[u8; SECRET_BYTES], KeyError> {
        let text = std::str::from_utf8(wrapped).ok().filter(|text| text.starts_with("vault:"));
        let answer = self.call("decrypt", &json!({ "ciphertext": text.ok_or_else(|| self.wrong())? }))?;
        secret(&answer["data"]["plaintext"], &self.name())
    }
}
