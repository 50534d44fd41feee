//! The user behind a request, once its port has checked the credentials.

use super::Need;
use access::{Identity, Right, User};
use command::Grants;
use etcd::authpb::permission::Type;
use std::sync::Arc;

/// Who sends a request.
#[derive(Clone, Default)]
pub enum Caller {
    /// A client without credentials, or with an auth token that the shard will check.
    #[default]
    Anonymous,
    /// A user from etcd's auth API, as of a revision of the namespace's users. The shard checks its permissions.
    NamespaceUser {
        /// The user's name.
        name: String,
        /// The revision of the namespace's users at the login.
        revision: u64,
    },
    /// A user of the cluster.
    Cluster(Arc<ClusterUser>),
}

/// A cluster user's access to one coordination namespace.
pub struct ClusterUser {
    /// The user's name, and how it was proven.
    pub identity: Identity,
    /// Its permissions on the namespace's keys.
    pub grants: Arc<Grants>,
    /// It has the right `view`.
    pub may_view: bool,
    /// It is granted the namespace.
    pub may_use: bool,
}

impl ClusterUser {
    /// Resolves a user's roles for a namespace.
    pub fn new(identity: Identity, user: &User, namespace: &str) -> ClusterUser {
        let grants = Arc::new(gateway::etcd::grants(user, namespace));
        ClusterUser {
            identity,
            grants,
            may_view: user.has_right(Right::View),
            may_use: gateway::etcd::may_use(user, namespace),
        }
    }

    /// Whether it has the access that an operation needs.
    pub fn has(&self, need: Need) -> bool {
        let Grants { is_root, permissions } = &*self.grants;
        match need {
            Need::Login => self.may_use || self.may_view,
            Need::Data => *is_root || !permissions.is_empty(),
            Need::Write => *is_root || permissions.iter().any(|permission| permission.perm_type != Type::Read as i32),
            Need::Root => *is_root,
        }
    }
}

impl Caller {
    /// The cluster user, if it is one.
    pub fn cluster_user(&self) -> Option<&ClusterUser> {
        if let Caller::Cluster(user) = self { Some(user) } else { None }
    }
}
