//! Authentication on the Consul port. As on the etcd port, credentials count only with `auth.required`.

use super::admission::of_refusal;
use ::consul::{Error, Query};
use ::registry::Permissions;
use access::{ClientCertificate, Identity, Proof, User};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use host::admission::{self, Caller, ClusterUser, Refusal};
use host::login::{self, Credentials, LoginError};
use host::net::Stream;
use host::{Node, clock, layers};
use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;
use parking_lot::Mutex;
use std::sync::Arc;

/// Consul's text for a token that is wrong, expired or revoked. Clients match it.
const UNKNOWN_TOKEN: &str = "ACL not found";
/// The user's name of a request that has the anonymous role.
const ANONYMOUS: &[u8] = b"anonymous";

/// The other end of a connection.
pub struct Client {
    pub connection: Arc<admission::Client>,
    certificate: Option<Arc<ClientCertificate>>,
    /// Its last login, so that a password is hashed and a login is recorded once for each connection.
    login: Mutex<Option<Arc<Login>>>,
}

/// Credentials that were accepted.
pub struct Login {
    /// `None` for the connection's certificate.
    secret: Option<Secret>,
    identity: Identity,
    /// The user as it was then.
    user: Arc<User>,
}

#[derive(Clone, PartialEq, Eq)]
enum Secret {
    Token(Bytes),
    Password(Bytes, Bytes),
}

impl Client {
    pub fn new(stream: &Stream) -> Client {
        Client {
            connection: admission::Client::new(stream.remote_addr(), audit::Port::Consul),
            certificate: stream.client_certificate().cloned(),
            login: Mutex::default(),
        }
    }

    /// The common name of its verified certificate.
    pub fn common_name(&self) -> Option<&str> {
        Some(&self.certificate.as_ref()?.common_name)
    }

    /// A login's user as it is now. `None` once its credentials or the connection's certificate are no longer valid.
    fn user(&self, node: &Node, login: &Login) -> Option<Arc<User>> {
        let users = node.gateway.users.get();
        let user = users.resolve(&login.identity, clock::wall())?;
        let is_revoked = self.certificate.as_ref().is_some_and(|certificate| users.is_revoked(&certificate.serial));
        let has_same_password = login.identity.proof != Proof::Password || login.user.is_proven_like(&user);
        (!is_revoked && has_same_password && user.created == login.user.created).then_some(user)
    }

    /// The caller of a login, with its current grants in a namespace.
    pub fn caller(&self, node: &Node, login: Option<&Login>, namespace: &str) -> Result<Caller, Error> {
        let Some(login) = login else {
            let Some(user) = anonymous(node) else { return Ok(Caller::Anonymous) };
            let identity = Identity::new(user.name.clone(), Proof::Anonymous);
            return Ok(Caller::Cluster(Arc::new(ClusterUser::new(identity, &user, namespace))));
        };
        let user = self.user(node, login).ok_or_else(|| Error::denied(UNKNOWN_TOKEN))?;
        Ok(Caller::Cluster(Arc::new(ClusterUser::new(login.identity.clone(), &user, namespace))))
    }

    /// What an admitted login may do in a namespace now. Fails if that is nothing.
    pub fn permissions(&self, node: &Node, login: Option<&Login>, namespace: &str) -> Result<Permissions, Error> {
        let user = login.map(|login| self.user(node, login).ok_or_else(|| Error::denied(UNKNOWN_TOKEN))).transpose()?;
        let permissions = layers::permissions(node, user.or_else(|| anonymous(node)).as_deref(), namespace);
        if permissions.is_empty() { Err(of_refusal(Refusal::Denied(namespace))) } else { Ok(permissions) }
    }
}

/// The user of requests without credentials, if `registry.anonymous_role` applies.
fn anonymous(node: &Node) -> Option<Arc<User>> {
    let role = node.config.registry.anonymous_role.clone().filter(|_| node.config.auth.required)?;
    // Like a user of an identity provider, it is not stored and has only roles.
    let identity = Identity::new(Bytes::from_static(ANONYMOUS), Proof::Oidc { roles: vec![role] });
    node.gateway.users.get().resolve(&identity, clock::wall())
}

/// Checks a request's credentials. `None` if it has none, or none are required.
pub async fn log_in(
    node: &Node,
    client: &Client,
    headers: &HeaderMap,
    query: &Query,
) -> Result<Option<Arc<Login>>, Error> {
    if !node.config.auth.required {
        return Ok(None);
    }
    let secret = secret(headers, query)?;
    let known = client.login.lock().clone();
    if let Some(login) = known.filter(|login| login.secret == secret && client.user(node, login).is_some()) {
        return Ok(Some(login));
    }
    let credentials = match (secret.clone(), &client.certificate) {
        (Some(Secret::Token(token)), _) => Credentials::Bearer(token),
        (Some(Secret::Password(user, secret)), _) => Credentials::Password { user, secret },
        (None, Some(certificate)) => Credentials::Certificate(certificate.clone()),
        (None, None) => return Ok(None),
    };
    if !node.users.are_known() {
        return Err(Error::unavailable("This node does not know the cluster's users yet"));
    }
    // Taken first: a password that changes during the check must not stay valid.
    let users = node.gateway.users.get();
    let checked =
        Box::pin(login::authenticate(node, credentials, client.connection.address, login::Port::Consul)).await;
    let identity = checked.map_err(|error| match error {
        LoginError::Refused(_) => Error::denied(UNKNOWN_TOKEN),
        LoginError::Throttled => Error::new(429, error.to_string()),
        LoginError::Unavailable(why) => Error::unavailable(why),
    })?;
    let user = users.resolve(&identity, clock::wall()).ok_or_else(|| Error::denied(UNKNOWN_TOKEN))?;
    let login = Arc::new(Login { secret, identity, user });
    *client.login.lock() = Some(login.clone());
    Ok(Some(login))
}

/// The first of `?token=`, `X-Consul-Token` and `Authorization`.
fn secret(headers: &HeaderMap, query: &Query) -> Result<Option<Secret>, Error> {
    let in_header = headers.get("x-consul-token").map(|value| value.as_bytes());
    let mut tokens = query.get("token").map(str::as_bytes).into_iter().chain(in_header).map(<[u8]>::trim_ascii);
    if let Some(token) = tokens.find(|token| !token.is_empty()) {
        return Ok(Some(Secret::Token(Bytes::copy_from_slice(token))));
    }
    let Some(value) = headers.get(AUTHORIZATION) else { return Ok(None) };
    let parse = || {
        let (scheme, rest) = value.to_str().ok()?.trim().split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Secret::Token(Bytes::copy_from_slice(rest.trim().as_bytes())));
        }
        let pair = Bytes::from(STANDARD.decode(rest.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?);
        let colon = pair.iter().position(|byte| *byte == b':')?;
        Some(Secret::Password(pair.slice(..colon), pair.slice(colon + 1..)))
    };
    let malformed = "Permission denied: Authorization must be `Bearer TOKEN`, or `Basic` and USER:PASSWORD in base64";
    parse().map(Some).ok_or_else(|| Error::denied(malformed))
}
