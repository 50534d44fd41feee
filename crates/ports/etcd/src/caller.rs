//! Authentication on the etcd port.
//!
//! | a call presents | it runs as |
//! |---|---|
//! | An API token, a JWT, or the auth token of a cluster user | That cluster user |
//! | Another auth token | A user of the namespace, from etcd's auth API |
//! | Only a client certificate | The cluster user of its common name |
//! | Nothing | Nobody: it is refused |
//!
//! That holds with `auth.required`. Without it there are only the namespace's users, because any client with the Redis password
//! can create cluster users.

use super::call::{Call, Head};
use super::status::{ERRORS, is_refusal, of};
use access::{Identity, Users};
use bytes::Bytes;
use cluster::{Consistency, Feature};
use command::{Auth, Coordinate, Grants, Right};
use etcd::Error;
use etcd::authpb::{Permission, permission::Type};
use etcd::etcdserverpb::AuthStatusResponse;
use host::admission::exemptions::Check;
use host::admission::{Caller, ClusterUser, Cost, Need, Request};
use host::login::{self, Credentials, LoginError, Port};
use host::{Node, clock};
use std::sync::Arc;
use std::time::Duration;
use stdx::ShardId;
use tonic::Status;

/// How often the credentials of a stream or a waiting call are checked again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A cluster user's access to one namespace under one version of the users. A connection caches the latest.
#[derive(Clone)]
pub struct CachedUser {
    user: Arc<ClusterUser>,
    /// `None` for a certificate.
    token: Option<Bytes>,
    shard: ShardId,
    users_version: u64,
}

/// The status for a failed login. `refusal` is that for wrong credentials.
pub fn login_status(error: LoginError, refusal: Error) -> Status {
    match error {
        LoginError::Refused(_) => of(refusal),
        LoginError::Throttled => {
            // The source keeps it out of the server's error rate.
            let mut status = of(Error::TooManyRequests);
            status.set_source(std::sync::Arc::new(LoginError::Throttled));
            status
        }
        LoginError::Unavailable(why) => Status::unavailable(format!("Polder: {why}")),
    }
}

/// Checks that this node can serve cluster users.
pub fn check_cluster_users(node: &Node) -> Result<(), Status> {
    if !node.users.are_known() {
        return Err(Status::unavailable("Polder: this node does not know the cluster's users yet"));
    }
    let too_early = "Polder: cluster users need cluster version 17 on the etcd port; see `polder cluster upgrade`";
    let is_allowed = node.shared.table().map.cluster_version.allows(Feature::Identity);
    if is_allowed { Ok(()) } else { Err(Status::failed_precondition(too_early)) }
}

impl Head {
    /// Identifies the caller, and has the call admitted.
    pub async fn admit(self, request: &Request) -> Result<Call, Status> {
        let (node, client) = (&*self.api.node, &self.client.connection);
        request.enter_id(node.shared.table().map.namespace_of(self.api.shard));
        if self.needs_leader && !self.api.has_leader() {
            return Err(of(Error::NoLeader));
        }
        let caller = if !request.operation().has(Check::Rights) {
            Caller::Anonymous
        } else if !node.config.auth.required {
            // Audit records must not name a user that the token only claims.
            let is_recorded = self.token.is_some() && node.gateway.audit.is_enabled();
            if is_recorded { Box::pin(self.keyspace_user()).await.unwrap_or_default() } else { Caller::Anonymous }
        } else if let Some(user) = self.cached_user() {
            Caller::Cluster(user)
        } else {
            // Boxed, so that it does not enlarge the futures of other calls.
            let identified = Box::pin(self.identify()).await;
            identified.map_err(|status| request.refuse(client, Caller::Anonymous, status, &ERRORS))?
        };
        let permit = request.admit(client, caller, Cost::Itemized, &ERRORS).await?;
        Ok(Call { head: self, permit })
    }

    async fn identify(&self) -> Result<Caller, Status> {
        let node = &*self.api.node;
        self.check_certificate()?;
        let (credentials, refusal) = match (&self.token, &self.client.certificate) {
            (Some(token), _) if access::is_auth_token(token) => return self.cluster_user(None),
            (Some(token), _) if login::has_token_form(node, token) => {
                (Credentials::Bearer(token.clone()), Error::InvalidAuthToken)
            }
            (Some(_), _) => return self.keyspace_user().await,
            (None, Some(certificate)) => (Credentials::Certificate(certificate.clone()), Error::AuthFailed),
            (None, None) if self.client.identity.is_some() => return self.cluster_user(self.client.identity.as_ref()),
            (None, None) => return Ok(Caller::Anonymous),
        };
        let known = self.client.user.lock().clone().filter(|known| known.token == self.token);
        if let Some(user) = known.and_then(|known| self.cluster_user(Some(&known.user.identity)).ok()) {
            return Ok(user);
        }
        let identity = login::authenticate(node, credentials, self.client.connection.address, Port::Etcd).await;
        self.cluster_user(Some(&identity.map_err(|error| login_status(error, refusal))?))
    }

    /// Refuses a revoked certificate, whatever else the call presents.
    pub fn check_certificate(&self) -> Result<(), Status> {
        let users = self.api.node.gateway.users.get();
        let is_revoked =
            self.client.certificate.as_ref().is_some_and(|certificate| users.is_revoked(&certificate.serial));
        if is_revoked { Err(of(Error::InvalidAuthToken)) } else { Ok(()) }
    }

    fn cached_user(&self) -> Option<Arc<ClusterUser>> {
        let is_current = |known: &&CachedUser| {
            known.token == self.token
                && known.shard == self.api.shard
                && known.users_version == self.api.node.gateway.users.get().version()
                && known.user.identity.expires.is_none_or(|at| clock::wall() < at)
        };
        self.client.user.lock().as_ref().filter(is_current).map(|known| known.user.clone())
    }

    /// Resolves an identity under the current users; without one, that of the call's auth token.
    fn cluster_user(&self, identity: Option<&Identity>) -> Result<Caller, Status> {
        let node = &*self.api.node;
        check_cluster_users(node)?;
        let users = node.gateway.users.get();
        let opened = || {
            users.open_auth_token(self.token.as_deref()?, node.config.auth.root_password, node.config.timeouts.token)
        };
        // Checked after the users were read, so that the cached result is no newer than the check.
        self.check_certificate()?;
        let user = identity.cloned().or_else(opened).and_then(|identity| self.resolve(&users, identity));
        let user = Arc::new(user.ok_or_else(|| of(Error::InvalidAuthToken))?);
        let (token, shard, users_version) = (self.token.clone(), self.api.shard, users.version());
        *self.client.user.lock() = Some(CachedUser { user: user.clone(), token, shard, users_version });
        Ok(Caller::Cluster(user))
    }

    fn resolve(&self, users: &Users, identity: Identity) -> Option<ClusterUser> {
        let user = users.resolve(&identity, clock::wall())?;
        let resolved = ClusterUser::new(identity, &user, &self.api.namespace());
        if self.api.shard != ShardId::SYSTEM {
            return Some(resolved);
        }
        // `Call::check_system_read` narrows this to the cluster map.
        let everything = Permission { perm_type: Type::Read as i32, key: "\0".into(), range_end: "\0".into() };
        let permissions = resolved.may_view.then_some(everything).into_iter().collect();
        Some(ClusterUser { grants: Arc::new(Grants { is_root: false, permissions }), may_use: false, ..resolved })
    }

    /// Has the shard verify the call's auth token. No token is valid in a namespace whose authentication is disabled.
    async fn keyspace_user(&self) -> Result<Caller, Status> {
        let home = self.home()?;
        let check = || self.with_token(Coordinate::Auth(Auth::Check(Right::User)));
        let status = match home.ask::<AuthStatusResponse>(check(), Consistency::Eventual).await {
            Ok(status) if status.enabled => status,
            Err(status) if !is_refusal(&status) => return Err(status),
            // The replica may lag behind a login.
            _ => home.ask(check(), Consistency::Linearizable).await?,
        };
        match self.token.as_deref().and_then(access::Token::claims) {
            Some(token) if status.enabled => {
                Ok(Caller::NamespaceUser { name: token.name, revision: status.auth_revision })
            }
            _ => Err(of(Error::InvalidAuthToken)),
        }
    }

    async fn is_unchanged(&mut self, before: &Caller, is_stream: bool) -> Result<bool, Status> {
        self.check_certificate()?;
        let now = match before {
            Caller::Cluster(_) if self.token.as_deref().is_some_and(access::is_auth_token) => {
                self.cluster_user(None)?
            }
            Caller::Cluster(user) => self.cluster_user(Some(&user.identity))?,
            Caller::NamespaceUser { .. } | Caller::Anonymous => {
                let lifetime = self.api.node.config.timeouts.token;
                self.token = self.token.take().map(|token| super::auth::unexpired(&token, lifetime));
                self.keyspace_user().await?
            }
        };
        Ok(match (before, now) {
            (Caller::Cluster(before), Caller::Cluster(now)) => before.grants == now.grants && now.has(Need::Login),
            // The shard itself checks each step of a waiting call.
            (Caller::NamespaceUser { revision: before, .. }, Caller::NamespaceUser { revision, .. }) => {
                !is_stream || revision <= *before
            }
            _ => false,
        })
    }
}

impl Call {
    /// A future that completes when the call's credentials or permissions have changed, if that ends it. Clients open a stream
    /// again after `Unavailable`, and its watchers are then checked again.
    pub fn revocation(&self, is_stream: bool) -> Option<impl Future<Output = Status> + Send + use<>> {
        // Without `auth.required`, streams go on as in etcd.
        let applies = self.api.node.config.auth.required && self.permit.operation().has(Check::Rights);
        let Call { mut head, permit } = applies.then(|| self.clone())?;
        Some(async move {
            loop {
                tokio::time::sleep(RECHECK_INTERVAL).await;
                match head.is_unchanged(permit.caller(), is_stream).await {
                    Ok(false) => return Status::unavailable("Polder: the user's permissions have changed"),
                    Err(status) if is_refusal(&status) => return status,
                    Ok(true) | Err(_) => {}
                }
            }
        })
    }
}
