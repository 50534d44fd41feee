//! Authentication and authorization on the admin port.
//!
//! Invariant: every request passes [`Gate::admit`] before a handler sees it. An operation of the API needs the access in its
//! row of the table. Any other path needs that of the operation it stands for, and the right `admin` if it stands for none.
//! The right `manage` opens the operations that are marked for tenants, within a [`Scope`].

use super::{Scope, cookies};
use crate::admission::Client;
use crate::login::{self, Credentials, LoginError, Port};
use crate::{Node, clock};
use access::{ClientCertificate, DEFAULT_USER, Identity, Proof, ROOT_USER, User};
use api::{Access, Error, ErrorCode, Operation, Right};
use axum::http::{HeaderMap, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use cluster::AdminCommand;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::time::timeout;

/// The other end of a connection. Every request has it as an extension.
#[derive(Clone)]
pub struct Remote {
    /// The connection's account with admission.
    pub client: Arc<Client>,
    /// The certificate that the client showed in the TLS handshake.
    pub certificate: Option<Arc<ClientCertificate>>,
}

/// The sender of a request. Handlers outside the API find it in the request's extensions.
#[derive(Clone, Debug)]
pub struct Caller {
    /// `None` for a client without valid credentials.
    pub identity: Option<Identity>,
    /// The address of its connection.
    pub address: SocketAddr,
    /// The identity's user. Without credentials, the default user while that needs no password.
    pub user: Option<Arc<User>>,
    /// Without `auth.required`, everybody has every right that concerns neither users nor the audit log.
    is_open: bool,
}

/// Authorizes requests.
#[derive(Clone)]
pub enum Gate {
    /// The node's users decide.
    Running(Arc<Node>),
    /// The node is waiting for its peers and knows no users.
    Waiting {
        /// The setting `auth.required`.
        auth_required: bool,
    },
}

/// The operation that a path outside the API stands for.
pub fn operation_of(path: &str) -> Option<Operation> {
    Some(match path {
        "/livez" => Operation::Live,
        "/readyz" => Operation::Ready,
        "/metrics" => Operation::GetMetrics,
        "/status" => Operation::GetStatus,
        "/cluster/map" => Operation::GetMap,
        "/cluster/plan" => Operation::GetPlan,
        "/cluster/orders" => Operation::RunCommand,
        "/cluster/tokens" => Operation::CreateToken,
        "/cluster/check" => Operation::StartCheck,
        "/recovery/logs" => Operation::GetLogs,
        "/recovery/heir" => Operation::ForceLeaders,
        "/recovery/led" => Operation::ProbeLeader,
        _ => return None,
    })
}

/// What an admin command needs. Those that admit nodes or destroy data, and any that is not listed, are for admins.
pub fn access_of(command: &AdminCommand) -> Access {
    use AdminCommand::*;
    match command {
        Place { .. }
        | Drain { .. }
        | Undrain { .. }
        | RemoveNode { .. }
        | Replicate { .. }
        | ConstrainRegions { .. } => {}
        Pause | Resume | Split { .. } | Merge { .. } | Scale { .. } | Raise { .. } => {}
        CreateKeyspace { .. } | LimitKeyspace { .. } | CreateNamespace { .. } | SetNamespace { .. } => {}
        Sites { change: cluster::SiteChange::Add { .. } } => {}
        Audit { .. } => return Access::Guarded(Right::Admin),
        _ => return Access::Cluster(Right::Admin),
    }
    Access::Cluster(Right::Operate)
}

/// The same right in the terms of crate `access`.
pub fn to_model(right: Right) -> access::Right {
    match right {
        Right::View => access::Right::View,
        Right::Operate => access::Right::Operate,
        Right::Audit => access::Right::Audit,
        Right::Admin => access::Right::Admin,
        Right::Manage => access::Right::Manage,
    }
}

impl Caller {
    /// Whether the caller has this access.
    pub fn may(&self, access: Access) -> bool {
        // Without `auth.required`, the unrestricted default user is the admin, as it is on the Redis ports.
        let is_default = |user: &User| self.is_open && user.name == DEFAULT_USER && user.is_unrestricted_everywhere();
        let has = |right| self.user.as_ref().is_some_and(|user| user.has_right(to_model(right)) || is_default(user));
        match access {
            Access::Public => true,
            Access::Login => self.user.is_some(),
            Access::Cluster(right) => self.is_open || has(right),
            Access::Guarded(right) => has(right),
        }
    }

    /// Fails with status 401 or 403 unless the caller has this access.
    pub fn require(&self, access: Access) -> Result<(), Error> {
        if self.may(access) {
            return Ok(());
        }
        let Some((identity, right)) = self.identity.as_ref().zip(access.right()) else {
            let why = "credentials are required: a client certificate, an API token, or a user and password";
            return Err(Error::new(ErrorCode::Unauthenticated, why));
        };
        let how = if identity.tenant.is_some() { " with this credential, which a tenant's admin issued" } else { "" };
        let why = format!("user '{}' lacks the right '{}'{how}", stdx::escape(&identity.name), to_model(right).name());
        Err(Error::new(ErrorCode::PermissionDenied, why))
    }

    /// As [`Caller::require`], but a tenant's admin passes if the operation is open to tenants.
    pub fn authorize(&self, access: Access, operation: Option<Operation>) -> Result<(), Error> {
        let is_tenant = || self.user.as_ref().is_some_and(|user| user.tenant().is_some());
        if operation.is_some_and(Operation::is_for_tenants) && is_tenant() { Ok(()) } else { self.require(access) }
    }

    /// The namespaces that the caller may see and change by an operation.
    pub fn scope(&self, operation: Operation) -> Scope {
        let tenant = || self.user.as_ref().and_then(|user| user.tenant()).unwrap_or_default();
        Scope((!self.may(operation.access())).then(tenant))
    }

    /// The same caller under the node's current users. It loses its identity if its password has changed, or its name
    /// is another user's.
    pub fn refreshed(&self, node: &Node) -> Caller {
        let now = Caller::new(node, self.identity.clone(), self.address);
        let by_password = self.identity.as_ref().is_some_and(|identity| identity.proof == Proof::Password);
        let is_same =
            self.user.as_ref().zip(now.user.as_ref()).is_none_or(|(before, now)| {
                before.created == now.created && (!by_password || before.is_proven_like(now))
            });
        if is_same { now } else { Caller { identity: None, user: None, ..now } }
    }

    fn new(node: &Node, identity: Option<Identity>, address: SocketAddr) -> Caller {
        let is_open = !node.config.auth.required;
        // Read first: the users are installed before this is set.
        let anonymous = (is_open && node.users.are_known()).then(Identity::anonymous);
        let acting = identity.as_ref().or(anonymous.as_ref());
        let user = acting.and_then(|identity| node.gateway.users.get().resolve(identity, clock::wall()));
        Caller { identity: identity.filter(|_| user.is_some()), address, user, is_open }
    }
}

impl Gate {
    /// Checks an admitted caller again. A body can take long to arrive, and must not extend a revoked credential.
    pub fn confirm(&self, caller: Caller, access: Access, operation: Option<Operation>) -> Result<Caller, Error> {
        let Gate::Running(node) = self else { return Ok(caller) };
        let caller = caller.refreshed(node);
        caller.authorize(access, operation).map(|()| caller)
    }

    /// Identifies the caller, and checks that it has `access`. A refusal of `operation` is recorded in the audit log.
    pub async fn admit(
        &self,
        remote: &Remote,
        headers: &HeaderMap,
        access: Access,
        operation: Option<Operation>,
    ) -> Result<Caller, Error> {
        match self {
            Gate::Running(node) => admit(node, remote, headers, access, operation).await,
            Gate::Waiting { auth_required } => admit_while_waiting(*auth_required, remote, headers, access),
        }
    }
}

async fn admit(
    node: &Node,
    remote: &Remote,
    headers: &HeaderMap,
    access: Access,
    operation: Option<Operation>,
) -> Result<Caller, Error> {
    let needs_users = match access {
        Access::Public | Access::Cluster(Right::View) => false,
        Access::Cluster(_) => node.config.auth.required,
        Access::Login | Access::Guarded(_) => true,
    };
    if needs_users {
        let _ = timeout(node.config.timeouts.leader_wait, node.users.wait_until_known()).await;
    }
    let knows_users = node.users.are_known();
    if let Some(caller) = resume_session(node, remote, headers)? {
        return caller
            .authorize(access, operation)
            .inspect_err(|error| log_denial(node, &caller, operation, error))
            .map(|()| caller);
    }
    let anonymous = Caller::new(node, None, remote.client.address);
    // Where none are needed, credentials may be meant for a proxy in front of this port, and wrong ones do no harm.
    let is_optional = access == Access::Public || (anonymous.is_open && matches!(access, Access::Cluster(_)));
    let identity = match identify(node, remote, headers, is_optional).await {
        Err(_) if is_optional => None,
        identified => identified?,
    };
    // A node without users cannot tell whether root's certificate is revoked, or whether the default user has a password.
    let is_unverified = identity.as_ref().map_or(anonymous.is_open, |identity| identity.proof != Proof::RootPassword);
    if !knows_users && is_unverified && needs_users {
        return Err(Error::new(ErrorCode::Unavailable, "this node does not know the cluster's users yet"));
    }
    let caller = identity.map_or(anonymous, |identity| Caller::new(node, Some(identity), remote.client.address));
    caller
        .authorize(access, operation)
        .inspect_err(|error| log_denial(node, &caller, operation, error))
        .map(|()| caller)
}

/// The caller of a valid browser session. A revoked certificate fails with a session too.
fn resume_session(node: &Node, remote: &Remote, headers: &HeaderMap) -> Result<Option<Caller>, Error> {
    let sessions = &node.admission.login_limits.sessions;
    let Some((id, session)) = cookies::session_id(node, headers).and_then(|id| Some((id, sessions.get(id)?))) else {
        return Ok(None);
    };
    cookies::require_same_origin(headers)?;
    let is_revoked = remote.certificate.as_ref().is_some_and(|own| node.gateway.users.get().is_revoked(&own.serial));
    let (identity, user, is_open) = (Some(session.identity), Some(session.user), !node.config.auth.required);
    let caller = Caller { identity, address: remote.client.address, user, is_open }.refreshed(node);
    if caller.identity.is_none() || is_revoked {
        sessions.remove(id);
        return Ok(None);
    }
    Ok(Some(caller))
}

/// The `Authorization` header takes precedence over the certificate. A revoked certificate fails with any header.
async fn identify(
    node: &Node,
    remote: &Remote,
    headers: &HeaderMap,
    is_optional: bool,
) -> Result<Option<Identity>, Error> {
    let users = node.gateway.users.get();
    let is_ours = |credentials: &Credentials| match credentials {
        Credentials::Password { user, secret } => {
            user == ROOT_USER || users.get(user).is_some() || login::has_token_form(node, secret)
        }
        Credentials::Bearer(token) => login::has_token_form(node, token),
        Credentials::Certificate(_) => true,
    };
    let certificate = remote.certificate.clone();
    let is_revoked = certificate.as_ref().is_some_and(|certificate| users.is_revoked(&certificate.serial));
    let in_header = parse_authorization(headers)?.filter(|given| !is_revoked && (!is_optional || is_ours(given)));
    let Some(credentials) = in_header.or(certificate.map(Credentials::Certificate)) else { return Ok(None) };
    let is_certificate = matches!(credentials, Credentials::Certificate(_));
    match login::authenticate(node, credentials, remote.client.address, Port::Http).await {
        Ok(identity) => Ok(Some(identity)),
        // As on the Redis ports, a certificate that names no user is only a certificate.
        Err(LoginError::Refused(_)) if is_certificate && !is_revoked && !node.config.auth.required => Ok(None),
        Err(LoginError::Refused(why)) if is_certificate => Err(Error::new(
            ErrorCode::Unauthenticated,
            format!("the client certificate is not accepted as a login: {why}"),
        )),
        Err(error) => Err(login_error(error)),
    }
}

/// The client's error for a failed login.
pub fn login_error(error: LoginError) -> Error {
    match error {
        LoginError::Refused(_) => {
            Error::new(ErrorCode::Unauthenticated, "the credentials are wrong, expired or revoked")
        }
        LoginError::Throttled => Error::new(ErrorCode::TooManyLogins, error.to_string()),
        LoginError::Unavailable(_) => Error::new(ErrorCode::Unavailable, error.to_string()),
    }
}

fn parse_authorization(headers: &HeaderMap) -> Result<Option<Credentials>, Error> {
    let Some(value) = headers.get(header::AUTHORIZATION) else { return Ok(None) };
    let parse = || {
        let (scheme, rest) = value.to_str().ok()?.trim().split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Credentials::Bearer(Bytes::copy_from_slice(rest.trim().as_bytes())));
        }
        let pair = Bytes::from(STANDARD.decode(rest.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?);
        let colon = pair.iter().position(|byte| *byte == b':')?;
        Some(Credentials::Password { user: pair.slice(..colon), secret: pair.slice(colon + 1..) })
    };
    let malformed = "the Authorization header must be `Bearer TOKEN`, or `Basic` and USER:PASSWORD in base64";
    parse().map(Some).ok_or_else(|| Error::new(ErrorCode::Unauthenticated, malformed))
}

/// All that a waiting node can reveal is what it waits for. Root's certificate is the only credential that it can check.
fn admit_while_waiting(required: bool, remote: &Remote, headers: &HeaderMap, access: Access) -> Result<Caller, Error> {
    let is_root =
        remote.certificate.as_ref().is_some_and(|certificate| certificate.common_name.as_bytes() == ROOT_USER);
    let caller = Caller { identity: None, address: remote.client.address, user: None, is_open: !required || is_root };
    if caller.is_open || access == Access::Public {
        return Ok(caller);
    }
    if remote.certificate.is_none() && !headers.contains_key(header::AUTHORIZATION) {
        caller.require(access)?;
    }
    let why = "the node is waiting for its peers and cannot check these credentials yet; its log says why it waits";
    Err(Error::new(ErrorCode::WaitingForPeers, why))
}

fn log_denial(node: &Node, caller: &Caller, operation: Option<Operation>, error: &Error) {
    super::recording::denied(node, caller, operation);
    if let Some(suppressed) = node.admission.login_limits.log.admit(clock::now()) {
        tracing::warn!(source = %caller.address, reason = %error, suppressed, "admin request refused");
    }
}
