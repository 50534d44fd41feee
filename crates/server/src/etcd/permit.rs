//! Who calls the etcd port, and whether they may call a method.
//!
//! | a call presents | it runs as |
//! |---|---|
//! | An API token, a JWT, or the auth token of a cluster user | That cluster user |
//! | Another auth token | A user of the keyspace, from etcd's auth API |
//! | Only a client certificate | The cluster user of its common name |
//! | Nothing | Nobody: it is refused |
//!
//! That holds with `auth.required`. Without it there are only the keyspace's users, because whoever has the Redis password
//! can create cluster users.
//!
//! Invariant: a method is registered with its [`Need`], and every call passes [`Call::admit`] before the method runs. Key
//! ranges are checked later, by the keyspace.

use super::call::Call;
use super::status::{is_refusal, of};
use crate::clock;
use crate::login::{self, Credentials, LoginError, Port};
use crate::node::Node;
use access::{Identity, Users};
use bytes::Bytes;
use cluster::{Consistency, Feature};
use command::{Auth, Coordinate, Grants, Right};
use etcd::Error;
use etcd::authpb::{Permission, permission::Type};
use etcd::etcdserverpb::AuthStatusResponse;
use std::sync::Arc;
use std::time::Duration;
use stdx::ShardId;
use tonic::Status;

/// How often the credentials of a stream or a waiting call are checked again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What a cluster user needs to call a method. A user of the keyspace is checked by the keyspace.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Need {
    /// The method is public.
    Nothing,
    /// The namespace, or the right `view`.
    Login,
    /// A permission on some key.
    Data,
    /// The permission to write some key.
    Write,
    /// The right `admin`, which stands for etcd's role `root`.
    Root,
}

/// The user of an admitted call.
#[derive(Clone, Default)]
pub enum User {
    /// There is none, or the keyspace will check its auth token.
    #[default]
    Unverified,
    /// A user of the keyspace, as of this revision of the keyspace's users.
    Keyspace {
        name: String,
        revision: u64,
    },
    Cluster(Arc<ClusterUser>),
}

/// A cluster user's access to one keyspace under one version of the users. A connection caches the latest.
pub struct ClusterUser {
    pub identity: Identity,
    pub grants: Arc<Grants>,
    /// It has the right `view`.
    may_view: bool,
    may_use: bool,
    /// `None` for a certificate.
    token: Option<Bytes>,
    shard: ShardId,
    users_version: u64,
}

impl ClusterUser {
    fn has(&self, need: Need) -> bool {
        let Grants { is_root, permissions } = &*self.grants;
        match need {
            Need::Nothing => true,
            Need::Login => self.may_use || self.may_view,
            Need::Data => *is_root || !permissions.is_empty(),
            Need::Write => *is_root || permissions.iter().any(|permission| permission.perm_type != Type::Read as i32),
            Need::Root => *is_root,
        }
    }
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
    if !*node.knows_users.borrow() {
        return Err(Status::unavailable("Polder: this node does not know the cluster's users yet"));
    }
    let too_early = "Polder: cluster users need cluster version 17 on the etcd port; see `polder cluster upgrade`";
    let is_allowed = node.shared.table().map.level.allows(Feature::Identity);
    if is_allowed { Ok(()) } else { Err(Status::failed_precondition(too_early)) }
}

impl Call {
    /// Whether the caller has the right `view`.
    pub fn may_view(&self) -> bool {
        matches!(&self.user, User::Cluster(user) if user.may_view)
    }

    /// Identifies the caller, checks that it may call the method, and waits for its quotas and its fair share.
    pub async fn admit(mut self, method: &'static str, need: Need) -> Result<Call, Status> {
        (self.method, self.need) = (method, need);
        self.authorize().await?;
        self.admit_tenant().await?;
        Ok(self)
    }

    async fn authorize(&mut self) -> Result<(), Status> {
        let (node, need) = (&*self.api.node, self.need);
        if need == Need::Nothing {
            return Ok(());
        }
        if !node.config.auth.required {
            // Audit records must not name a user that the token only claims.
            if self.token.is_some() && node.gateway.audit.is_enabled() {
                self.user = Box::pin(self.keyspace_user()).await.unwrap_or_default();
            }
            return Ok(());
        }
        let admitted = match self.cached_user() {
            Some(user) => Ok(User::Cluster(user)),
            // Boxed, so that it takes no room in the other calls.
            None => Box::pin(self.identify()).await,
        };
        let refusal = match admitted.map(|user| self.user = user) {
            Ok(()) if matches!(&self.user, User::Cluster(user) if !user.has(need)) => of(Error::PermissionDenied),
            Ok(()) => return Ok(()),
            Err(status) => status,
        };
        self.audit_refusal(&refusal, None);
        Err(refusal)
    }

    async fn identify(&self) -> Result<User, Status> {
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
            (None, None) => return Err(of(Error::UserEmpty)),
        };
        let known = self.client.user.lock().clone().filter(|user| user.token == self.token);
        if let Some(user) = known.and_then(|user| self.cluster_user(Some(&user.identity)).ok()) {
            return Ok(user);
        }
        let identity = login::authenticate(node, credentials, self.client.address, Port::Etcd).await;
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
        let is_current = |user: &Arc<ClusterUser>| {
            user.token == self.token
                && user.shard == self.api.shard
                && user.users_version == self.api.node.gateway.users.get().version()
                && user.identity.expires.is_none_or(|at| clock::wall() < at)
        };
        self.client.user.lock().clone().filter(is_current)
    }

    /// Resolves an identity under the current users; without one, that of the call's auth token.
    fn cluster_user(&self, identity: Option<&Identity>) -> Result<User, Status> {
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
        *self.client.user.lock() = Some(user.clone());
        Ok(User::Cluster(user))
    }

    fn resolve(&self, users: &Users, identity: Identity) -> Option<ClusterUser> {
        let user = users.resolve(&identity, clock::wall())?;
        let (may_view, is_system) = (user.has_right(access::Right::View), self.api.shard == ShardId::SYSTEM);
        let grants = if is_system {
            // `Call::look_on` narrows this to the cluster map.
            let everything = Permission { perm_type: Type::Read as i32, key: "\0".into(), range_end: "\0".into() };
            Grants { is_root: false, permissions: may_view.then_some(everything).into_iter().collect() }
        } else {
            gateway::etcd::grants(&user, &self.api.namespace())
        };
        Some(ClusterUser {
            identity,
            grants: Arc::new(grants),
            may_view,
            may_use: !is_system && user.may_use(&self.api.namespace()),
            token: self.token.clone(),
            shard: self.api.shard,
            users_version: users.version(),
        })
    }

    /// Has the keyspace verify the call's auth token. One whose authentication is disabled has no valid token.
    async fn keyspace_user(&self) -> Result<User, Status> {
        let home = self.at_home()?;
        let check = || home.on_behalf(Coordinate::Auth(Auth::Check(Right::User)));
        let status = match home.api.ask::<AuthStatusResponse>(check(), Consistency::Eventual).await {
            Ok(status) if status.enabled => status,
            Err(status) if !is_refusal(&status) => return Err(status),
            // The replica may lag behind a login.
            _ => home.api.ask(check(), Consistency::Linearizable).await?,
        };
        match self.token.as_deref().and_then(access::Token::claims) {
            Some(token) if status.enabled => Ok(User::Keyspace { name: token.name, revision: status.auth_revision }),
            _ => Err(of(Error::InvalidAuthToken)),
        }
    }

    /// A future that completes when the call's credentials or permissions have changed, if that ends it. Clients open a stream
    /// again after `Unavailable`, and its watchers are then checked again.
    pub fn revocation(&self, is_stream: bool) -> Option<impl Future<Output = Status> + Send + use<>> {
        // Without `auth.required`, streams go on as in etcd.
        let applies = self.api.node.config.auth.required && self.need != Need::Nothing;
        let mut call = applies.then(|| self.clone())?;
        Some(async move {
            loop {
                tokio::time::sleep(RECHECK_INTERVAL).await;
                match call.is_unchanged(is_stream).await {
                    Ok(false) => return Status::unavailable("Polder: the user's permissions have changed"),
                    Err(status) if is_refusal(&status) => return status,
                    Ok(true) | Err(_) => {}
                }
            }
        })
    }

    async fn is_unchanged(&mut self, is_stream: bool) -> Result<bool, Status> {
        self.check_certificate()?;
        let now = match &self.user {
            User::Cluster(_) if self.token.as_deref().is_some_and(access::is_auth_token) => self.cluster_user(None)?,
            User::Cluster(user) => self.cluster_user(Some(&user.identity))?,
            User::Keyspace { .. } | User::Unverified => {
                let life = self.api.node.config.timeouts.token;
                self.token = self.token.take().map(|token| super::auth::unexpired(&token, life));
                self.keyspace_user().await?
            }
        };
        Ok(match (&self.user, now) {
            (User::Cluster(before), User::Cluster(now)) => before.grants == now.grants && now.has(Need::Login),
            // The keyspace itself checks each step of a waiting call.
            (User::Keyspace { revision: before, .. }, User::Keyspace { revision, .. }) => {
                !is_stream || revision <= *before
            }
            _ => false,
        })
    }
}
