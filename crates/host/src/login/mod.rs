//! Checks the credentials of a client of any port.
//!
//! ```text
//!   certificate ─────────────────────────────────────────────────▶ its common name
//!   secret ─┬─ API token ────────────────────────────────────────▶ its SHA-256
//!           ├─ JWT ──────────────────────────────────────────────▶ oidc::verify
//!           └─ password ─▶ the source's lane ─▶ root's, SHA-256, ─▶ Argon2id, off the runtime
//! ```
//!
//! The result is an [`Identity`]; `Users::resolve` gives its permissions. A failure is delayed by source and logged at a bounded
//! rate. No log line or error contains a secret, or a name that is not a user's, since people mistype passwords as names.

pub mod code_flow;
pub mod oidc;

pub use audit::Port;

use crate::{Node, clock};
use access::{
    ApiToken, ClientCertificate, Digest, Identity, Proof, ROOT_USER, Rejection, SlowHash, User, Users, looks_like_jwt,
};
use audit::{Actor, Event, Method, Outcome};
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// What a client presents.
#[derive(Clone)]
pub enum Credentials {
    /// A password. The secret may also be an API token or a JWT, and then the name is ignored.
    Password {
        /// The user's name.
        user: Bytes,
        /// The password, or a token in its place.
        secret: Bytes,
    },
    /// An API token or a JWT.
    Bearer(Bytes),
    /// A certificate that the TLS handshake has verified.
    Certificate(Arc<ClientCertificate>),
}

/// Why a login failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LoginError {
    /// The credentials are wrong. The reason is for logs, not for the client.
    #[error("{0}")]
    Refused(String),
    /// Too many logins from the client's address are waiting.
    #[error("too many failed logins from this address; try again later")]
    Throttled,
    /// The credentials cannot be checked now. The client may be told why.
    #[error("{0}")]
    Unavailable(String),
}

impl From<Rejection> for LoginError {
    fn from(rejection: Rejection) -> LoginError {
        LoginError::Refused(rejection.to_string())
    }
}

/// A failed check, and how long to wait before telling the client.
struct Failure(LoginError, Duration);

/// A login that is being checked. If its client leaves before the result, it is recorded as refused.
struct Attempt<'a> {
    node: &'a Node,
    credentials: &'a Credentials,
    source: SocketAddr,
    port: Port,
    is_settled: bool,
}

impl Attempt<'_> {
    fn record(&self, error: &LoginError) {
        audit_failure(self.node, self.credentials, self.source, self.port, error);
        log_failure(self.node, self.credentials, self.source, self.port, error);
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if !self.is_settled {
            self.record(&LoginError::Refused("the client left during the check".to_owned()));
        }
    }
}

/// Checks credentials. A failure may take some seconds. With `auth.required`, the result is never [`Proof::Anonymous`].
pub async fn authenticate(
    node: &Node,
    credentials: Credentials,
    source: SocketAddr,
    port: Port,
) -> Result<Identity, LoginError> {
    let mut attempt = Attempt { node, credentials: &credentials, source, port, is_settled: false };
    let checked = match &credentials {
        // It cannot be guessed, and a client may use a password next to a certificate that names no user.
        Credentials::Certificate(certificate) => {
            let checked = node.gateway.users.get().check_certificate(certificate, clock::wall());
            checked.map_err(|rejection| Failure(rejection.into(), Duration::ZERO))
        }
        Credentials::Bearer(token) => check_token(node, token, source).await,
        Credentials::Password { user, secret } if is_token(node, user, secret) => {
            check_token(node, secret, source).await
        }
        Credentials::Password { user, secret } => check_password(node, user, secret, source).await,
    };
    attempt.is_settled = true;
    match checked {
        Ok(identity) => {
            if node.gateway.audit.is_enabled() {
                let user = node.gateway.users.get().resolve(&identity, clock::wall());
                let actor = gateway::audit::actor(&identity, &source, port);
                node.audit.record(login_event(actor, user.as_ref(), Outcome::Success));
            }
            Ok(identity)
        }
        Err(Failure(error, delay)) => {
            attempt.record(&error);
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            Err(error)
        }
    }
}

/// Whether a secret has the form of a token that this node can check.
pub fn has_token_form(node: &Node, secret: &[u8]) -> bool {
    ApiToken::id_in(secret).is_some() || (looks_like_jwt(secret) && oidc::is_enabled(node))
}

/// A password that happens to have the form of a token stays a password.
fn is_token(node: &Node, user: &[u8], secret: &[u8]) -> bool {
    let is_password = |identity: Identity| identity.proof == Proof::Password;
    has_token_form(node, secret) && !node.gateway.users.get().check_password(user, secret).is_ok_and(is_password)
}

/// Tokens cannot be guessed, so they do not wait for the lane.
async fn check_token(node: &Node, token: &[u8], source: SocketAddr) -> Result<Identity, Failure> {
    let checked = match str::from_utf8(token) {
        Ok(jwt) if looks_like_jwt(token) => oidc::verify(node, jwt).await,
        _ => node.gateway.users.get().check_token(token, clock::wall()).map_err(|why| refusal(node, why)),
    };
    checked.map_err(|error| match error {
        LoginError::Refused(_) => Failure(error, node.admission.login_limits.throttle.lane(source.ip(), None).fail()),
        _ => Failure(error, Duration::ZERO),
    })
}

async fn check_password(node: &Node, user: &[u8], password: &Bytes, source: SocketAddr) -> Result<Identity, Failure> {
    let throttle = &node.admission.login_limits.throttle;
    let lane = throttle.lane(source.ip(), Some(user));
    let turn = lane.turn().await.ok_or(Failure(LoginError::Throttled, Duration::ZERO))?;
    match verify_password(node, user, password).await {
        Ok(identity) => {
            turn.pass();
            throttle.succeeded(source.ip(), user);
            Ok(identity)
        }
        Err(rejection) => Err(Failure(refusal(node, rejection), turn.fail())),
    }
}

async fn verify_password(node: &Node, name: &[u8], password: &Bytes) -> Result<Identity, Rejection> {
    let auth = &node.config.auth;
    let root_password = auth.root_password.filter(|_| name == ROOT_USER);
    if root_password.is_some_and(|digest| digest.matches(&Digest::of(password))) {
        return Ok(Identity::new(Bytes::from_static(ROOT_USER), Proof::RootPassword));
    }
    let users = node.gateway.users.get();
    let rejection = match users.check_password(name, password) {
        // `nopass` accepts anything, which is no proof. Nor is the default user of a node that has no users yet.
        Ok(identity) if identity.proof == Proof::Anonymous && (auth.required || !node.users.are_known()) => {
            Rejection::WrongPassword
        }
        Ok(identity) => return Ok(identity),
        Err(Rejection::UnknownUser) if root_password.is_some() => Rejection::WrongPassword,
        Err(rejection) => rejection,
    };
    verify_slow_hashes(node, &users, name, password).await.ok_or(rejection)
}

async fn verify_slow_hashes(node: &Node, users: &Users, name: &[u8], password: &Bytes) -> Option<Identity> {
    let hasher = &node.admission.login_limits.hasher;
    let Some(user) = users.get(name).filter(|user| user.is_enabled() && !user.slow_hashes().is_empty()) else {
        if users.has_slow_hashes() {
            // Takes the time of a real check, which would otherwise tell which users exist.
            hasher.find(&[SlowHash::decoy()], password).await;
        }
        return None;
    };
    let hash = hasher.find(user.slow_hashes(), password).await?;
    // The password may have been changed meanwhile.
    let is_current = node.gateway.users.get().get(name).is_some_and(|now| now.slow_hashes().contains(hash));
    is_current.then(|| user.identity_by_password(hash))
}

/// A node that has no user list yet cannot tell that credentials are wrong.
fn refusal(node: &Node, rejection: Rejection) -> LoginError {
    if node.users.are_known() {
        rejection.into()
    } else {
        LoginError::Unavailable("this node does not know the cluster's users yet".to_owned())
    }
}

impl Credentials {
    /// The method, and whom the credentials claim to be as far as that is safe to record.
    pub fn claim(&self, users: &Users) -> (&'static str, String) {
        let shown = |name: &[u8]| stdx::escape(stdx::escape::prefix(name, 128)).to_string();
        match self {
            Credentials::Certificate(certificate) => ("certificate", shown(certificate.common_name.as_bytes())),
            Credentials::Password { user, secret } if !access::looks_like_token(secret) => {
                let is_known = user == ROOT_USER || users.get(user).is_some();
                ("password", if is_known { shown(user) } else { String::new() })
            }
            Credentials::Password { secret, .. } | Credentials::Bearer(secret) if looks_like_jwt(secret) => {
                ("oidc", String::new())
            }
            Credentials::Password { secret, .. } | Credentials::Bearer(secret) => {
                let owner = ApiToken::id_in(secret).and_then(|id| users.token(id));
                ("token", owner.map_or_else(String::new, |(user, _)| shown(&user.name)))
            }
        }
    }
}

fn audit_failure(node: &Node, credentials: &Credentials, source: SocketAddr, port: Port, error: &LoginError) {
    if !node.gateway.audit.is_enabled() {
        return;
    }
    let (method, user) = credentials.claim(&node.gateway.users.get());
    let (method, user) = (Method::named(method).unwrap_or(Method::None), audit::unescape(&user));
    let credential = match credentials {
        Credentials::Certificate(certificate) => certificate.serial.clone().into(),
        Credentials::Password { .. } | Credentials::Bearer(_) => Bytes::new(),
    };
    let outcome = if matches!(error, LoginError::Unavailable(_)) { Outcome::Failure } else { Outcome::Denied };
    let claimed = node.gateway.users.get().get(&user).cloned();
    let actor = Actor { user, method, credential, ..Actor::anonymous(&source, port) };
    node.audit.record(login_event(actor, claimed.as_ref(), outcome).with_detail(error.to_string()));
}

/// The record names the namespaces of the user's tenant, because the user's name may pass to another tenant later.
fn login_event(actor: Actor, user: Option<&Arc<User>>, outcome: Outcome) -> Event {
    Event::login(actor, outcome).in_namespace(&user.and_then(|user| user.owner()).unwrap_or_default().list())
}

fn log_failure(node: &Node, credentials: &Credentials, source: SocketAddr, port: Port, error: &LoginError) {
    let (limits, port) = (&node.admission.login_limits, port.name());
    let (method, user) = credentials.claim(&node.gateway.users.get());
    if matches!(credentials, Credentials::Certificate(_)) && *error == Rejection::UnknownUser.into() {
        if let Some(suppressed) = limits.certificate_log.admit(clock::now()) {
            tracing::info!(%source, port, user, suppressed, "a client certificate names no user, so it is not a login");
        }
        return;
    }
    limits.refused.fetch_add(1, Relaxed);
    if let Some(suppressed) = limits.log.admit(clock::now()) {
        tracing::warn!(%source, port, method, user, reason = %error, suppressed, "login refused");
    }
}
