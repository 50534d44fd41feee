//! Admin rights, and what an operation demands of its caller.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An admin right. All but `manage` hold for the whole cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Right {
    /// To read the cluster's status, metrics and layout.
    View,
    /// To change placement and namespaces, but not to destroy data or admit anybody.
    Operate,
    /// To read the audit log.
    Audit,
    /// Everything, including the other rights and the management of users.
    Admin,
    /// To administer the role's namespaces as their tenant. It includes all permissions on their data.
    Manage,
}

/// Who may call an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// Anybody.
    Public,
    /// Any user.
    Login,
    /// Users with this right; without `auth.required`, anybody.
    Cluster(Right),
    /// Users with this right; without `auth.required`, also the unrestricted default user, by its password if it has one.
    Guarded(Right),
}

impl Access {
    /// The right that it names.
    #[must_use]
    pub fn right(self) -> Option<Right> {
        match self {
            Access::Public | Access::Login => None,
            Access::Cluster(right) | Access::Guarded(right) => Some(right),
        }
    }
}
