//! Logging a browser in and out. `login` checks, throttles and audits the credentials as for any other client.

use super::users;
use access::{Identity, Proof};
use api::{BeginOidcLogin, CreateSession, Error, ErrorCode, NewSession, OidcCallback, OidcRedirect, Secret};
use axum::Json;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use host::admin::access::{Caller, login_error};
use host::admin::cookies::{Cookie, require_same_origin, session_id};
use host::admin::handlers::invalid;
use host::login::{self, Credentials, Port, code_flow};
use host::login_limits::{BrowserSession, SessionId};
use host::{Node, clock};
use std::time::Duration;
use stdx::WallMs;

/// A working day. A session also ends when its token expires.
const SESSION_LIFETIME: Duration = Duration::from_hours(12);
/// How long a user may take at the OIDC provider.
const OIDC_LOGIN_LIFETIME: Duration = Duration::from_secs(600);

pub fn describe(node: &Node, caller: &Caller) -> api::LoginStatus {
    let login_required = node.config.auth.required;
    api::LoginStatus {
        login_required,
        oidc: code_flow::is_enabled(node),
        user: (caller.identity.is_some() || !login_required).then(|| users::whoami(caller)),
    }
}

pub async fn create(
    node: &Node,
    caller: &Caller,
    headers: &HeaderMap,
    login: CreateSession,
) -> Result<Response, Error> {
    require_same_origin(headers)?;
    let credentials = match (login.password, login.oidc) {
        (Some(Secret(secret)), None) => Credentials::Password { user: login.user.into(), secret: secret.into() },
        (None, Some(callback)) => Credentials::Bearer(redeem(node, caller, headers, callback).await?.into()),
        _ => return Err(invalid("send either `password` or `oidc`")),
    };
    // Read before the check, so that a password that is replaced meanwhile ends the session.
    let before = node.gateway.users.get();
    let identity = login::authenticate(node, credentials, caller.address, Port::Http).await.map_err(login_error)?;
    let users = if identity.proof == Proof::Password { before } else { node.gateway.users.get() };
    let now = clock::wall();
    let user = users.resolve(&identity, now);
    let user = user.ok_or_else(|| Error::new(ErrorCode::Unavailable, "the user has just changed; try again"))?;
    let latest = WallMs(now.0 + SESSION_LIFETIME.as_millis() as u64);
    let expires = identity.expires.map_or(latest, |own| own.min(latest));
    let (cookie, key) = (random_text()?, random_text()?);
    let session = BrowserSession { identity: Identity { expires: Some(expires), ..identity }, user };
    session_id(node, headers).into_iter().for_each(|replaced| node.admission.login_limits.sessions.remove(replaced));
    node.admission.login_limits.sessions.insert(SessionId::new(&cookie, &key), session, now);
    let cookie = Cookie::Session.set(node, headers, &cookie, SESSION_LIFETIME);
    Ok((cookie, Json(NewSession { key: Secret(key), expires_ms: expires.0 })).into_response())
}

pub fn delete(node: &Node, headers: &HeaderMap) -> Response {
    let Some(id) = session_id(node, headers) else { return Response::default() };
    node.admission.login_limits.sessions.remove(id);
    Cookie::Session.set(node, headers, "", Duration::ZERO).into_response()
}

/// The node keeps no state: the verifier waits in a cookie, which also ties the provider's answer to this browser.
pub async fn begin_oidc(node: &Node, headers: &HeaderMap, request: BeginOidcLogin) -> Result<Response, Error> {
    require_same_origin(headers)?;
    require_oidc(node)?;
    let verifier = random_text()?;
    let url = code_flow::authorization_url(node, &verifier, &request.redirect_uri).await.map_err(login_error)?;
    Ok((Cookie::Verifier.set(node, headers, &verifier, OIDC_LOGIN_LIFETIME), Json(OidcRedirect { url }))
        .into_response())
}

async fn redeem(node: &Node, caller: &Caller, headers: &HeaderMap, callback: OidcCallback) -> Result<String, Error> {
    require_oidc(node)?;
    let OidcCallback { code: Secret(code), state, redirect_uri } = callback;
    let Some(verifier) = Cookie::Verifier.get(node, headers).filter(|verifier| code_flow::state(verifier) == state)
    else {
        let why = "this login was not begun in this browser, or took too long; try again";
        return Err(Error::new(ErrorCode::Unauthenticated, why));
    };
    code_flow::redeem(node, &code, verifier, &redirect_uri, caller.address).await.map_err(login_error)
}

fn require_oidc(node: &Node) -> Result<(), Error> {
    let disabled =
        || Error::new(ErrorCode::Conflict, "browsers cannot log in through OIDC: `oidc.client_id` is not set");
    code_flow::is_enabled(node).then_some(()).ok_or_else(disabled)
}

/// 256 random bits.
fn random_text() -> Result<String, Error> {
    let failed = |_| Error::new(ErrorCode::Internal, "the system provides no random bytes");
    Ok(URL_SAFE_NO_PAD.encode(host::keys::random::<32>().map_err(failed)?))
}
