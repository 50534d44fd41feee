//! What is metered, and for whom.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::ops::AddAssign;

/// Stands for the users that exceed a bound on their number.
const OTHER_USERS: &str = "(other users)";
/// A longer name of a user is cut, which bounds the size of transactions.
const USER_BYTES_MAX: usize = 256;

/// Whom usage is charged to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Account {
    /// The namespace's name.
    pub namespace: String,
    /// The user. Empty for storage, which belongs to the namespace as a whole.
    pub user: String,
}

impl Account {
    /// The account of a user in a namespace.
    #[must_use]
    pub fn new(namespace: &str, user: &str) -> Account {
        let end = user.floor_char_boundary(USER_BYTES_MAX);
        Account { namespace: namespace.to_owned(), user: user[..end].to_owned() }
    }

    /// The account of the same namespace that the users beyond a bound share. Storage keeps its own.
    pub(crate) fn pooled(self) -> Account {
        if self.user.is_empty() { self } else { Account { user: OTHER_USERS.to_owned(), ..self } }
    }
}

/// Metered quantities.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "MeteredUsage")]
pub struct Usage {
    /// Requests, including refused ones.
    pub requests: u64,
    /// Requests that a quota or overload refused.
    pub refused: u64,
    /// CPU time on all nodes in nanoseconds, partly timed and partly estimated.
    pub cpu_ns: u64,
    /// Bytes from clients.
    pub bytes_in: u64,
    /// Bytes to clients.
    pub bytes_out: u64,
    /// Bytes between nodes in different zones.
    pub bytes_between_zones: u64,
    /// The size of all replicas in KiB, times the seconds for which they had it.
    pub storage_kib_seconds: u64,
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Usage) {
        *self = Usage {
            requests: self.requests.saturating_add(other.requests),
            refused: self.refused.saturating_add(other.refused),
            cpu_ns: self.cpu_ns.saturating_add(other.cpu_ns),
            bytes_in: self.bytes_in.saturating_add(other.bytes_in),
            bytes_out: self.bytes_out.saturating_add(other.bytes_out),
            bytes_between_zones: self.bytes_between_zones.saturating_add(other.bytes_between_zones),
            storage_kib_seconds: self.storage_kib_seconds.saturating_add(other.storage_kib_seconds),
        };
    }
}

/// One account's usage in one period.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UsageRecord {
    /// The start of the period, in milliseconds since 1970.
    pub start_ms: u64,
    /// Whose it is.
    #[serde(flatten)]
    pub account: Account,
    /// What was used.
    pub usage: Usage,
}
