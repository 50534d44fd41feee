//! OAuth's authorization code flow with PKCE (RFC 7636), by which a browser gets a JWT from the OIDC provider.
//!
//! The node redeems the code itself, so no token reaches the browser. The JWT is then checked like any other.

use super::LoginError;
use crate::{Node, clock, tasks};
use axum::http::{Request, header, request::Builder};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use config::{OidcClient, OidcSettings};
use oidc::Endpoints;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use remote::http::Http;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use std::net::SocketAddr;
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: u64 = 4 << 20;
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// Whether the node is a client of the provider.
pub fn is_enabled(node: &Node) -> bool {
    settings(node).is_ok()
}

fn settings(node: &Node) -> Result<(&OidcSettings, &OidcClient), LoginError> {
    let both = node.config.oidc.iter().find_map(|settings| Some((settings, settings.client.as_ref()?)));
    both.ok_or_else(|| LoginError::Refused("no OIDC client is configured".to_owned()))
}

/// The parameter `state` of the login with this verifier.
pub fn state(verifier: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(format!("state {verifier}")))
}

/// Where the browser logs in.
pub async fn authorization_url(node: &Node, verifier: &str, redirect_uri: &str) -> Result<String, LoginError> {
    let (settings, client) = settings(node)?;
    let endpoint = endpoints(node, settings).await?.authorization;
    let query = form(&[
        ("response_type", "code"),
        ("client_id", &client.id),
        ("redirect_uri", redirect_uri),
        ("scope", &client.scopes),
        ("state", &state(verifier)),
        ("code_challenge", &URL_SAFE_NO_PAD.encode(Sha256::digest(verifier))),
        ("code_challenge_method", "S256"),
    ]);
    Ok(format!("{endpoint}{}{query}", if endpoint.contains('?') { '&' } else { '?' }))
}

/// Exchanges a code for the JWT that is meant for `oidc.audience`. A refused code counts as a failed login of `source`.
pub async fn redeem(
    node: &Node,
    code: &str,
    verifier: &str,
    redirect_uri: &str,
    source: SocketAddr,
) -> Result<String, LoginError> {
    let (settings, client) = settings(node)?;
    let endpoints = endpoints(node, settings).await?;
    let mut request = Request::post(&endpoints.token).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
    let mut fields = vec![
        ("grant_type", "authorization_code"),
        ("redirect_uri", redirect_uri),
        ("code", code),
        ("code_verifier", verifier),
    ];
    // A client identifies itself in one way only (RFC 6749, 2.3).
    match &client.secret {
        Some(secret) if endpoints.wants_secret_in_form => {
            fields.extend([("client_id", &*client.id), ("client_secret", &*secret.0)])
        }
        Some(secret) => {
            let pair = format!("{}:{}", encode(&client.id), encode(&secret.0));
            request = request.header(header::AUTHORIZATION, format!("Basic {}", STANDARD.encode(pair)));
        }
        None => fields.push(("client_id", &client.id)),
    }
    let body = form(&fields);
    let answer: Value = serde_json::from_str(&send(node, settings, request, body).await?).unwrap_or_default();
    // An ID token's audience is the client.
    let field = if client.id == settings.policy.audience { "id_token" } else { "access_token" };
    if let Some(jwt) = answer[field].as_str().filter(|token| access::looks_like_jwt(token.as_bytes())) {
        return Ok(jwt.to_owned());
    }
    let reason = match answer["error"].as_str() {
        Some(error) => {
            format!("the provider refused the code: {}", stdx::escape(stdx::escape::prefix(error.as_bytes(), 64)))
        }
        None => format!("the provider's `{field}` is not a JWT"),
    };
    if let Some(suppressed) = node.admission.login_limits.log.admit(clock::now()) {
        tracing::warn!(%source, port = "http", method = "oidc", reason, suppressed, "login refused");
    }
    tokio::time::sleep(node.admission.login_limits.throttle.lane(source.ip(), None).fail()).await;
    Err(LoginError::Refused(reason))
}

async fn endpoints(node: &Node, settings: &OidcSettings) -> Result<Endpoints, LoginError> {
    let (provider, issuer) = (&node.admission.login_limits.provider_calls, &settings.policy.issuer);
    if let Some(known) = provider.endpoints() {
        return Ok(known);
    }
    let document = send(node, settings, Request::get(oidc::discovery_url(issuer)), String::new()).await?;
    let endpoints = oidc::endpoints(issuer, &document).map_err(|why| unavailable(node, &why.to_string()))?;
    provider.remember(endpoints.clone());
    Ok(endpoints)
}

/// The body of the provider's response, whatever its status.
async fn send(node: &Node, settings: &OidcSettings, request: Builder, body: String) -> Result<String, LoginError> {
    let busy = || LoginError::Unavailable("too many logins are waiting for the OIDC provider".to_owned());
    let (permit, ca) = (node.admission.login_limits.provider_calls.permit().ok_or_else(busy)?, settings.ca.clone());
    let work = move || -> Result<String, String> {
        let _permit = permit;
        let request = request.body(Bytes::from(body)).map_err(|error| error.to_string())?;
        let http = Http::new(ca.as_deref(), REQUEST_TIMEOUT)?.with_response_limit(RESPONSE_BYTES_MAX);
        let response = http.send(request).map_err(|error| error.to_string())?;
        Ok(String::from_utf8_lossy(response.body()).into_owned())
    };
    let sent: Result<String, String> = tasks::blocking(work).await;
    sent.map_err(|why| unavailable(node, &why))
}

fn unavailable(node: &Node, error: &str) -> LoginError {
    if let Some(suppressed) = node.admission.login_limits.log.admit(clock::now()) {
        tracing::warn!(error, suppressed, "the OIDC provider cannot be used for a browser's login");
    }
    LoginError::Unavailable("the OIDC provider cannot be used now; the node's log has the reason".to_owned())
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

fn form(fields: &[(&str, &str)]) -> String {
    fields.iter().map(|(name, value)| format!("{name}={}", encode(value))).collect::<Vec<_>>().join("&")
}
