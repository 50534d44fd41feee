//! Scales, repairs and upgrades a cluster on Kubernetes.
//!
//! ```text
//!   Helm's values ─▶ Desired ─────────────────┐
//!   StatefulSet, pods, claims ─▶ Observed ────┼─▶ decide ─▶ at most one Action ─▶ Kubernetes or the admin API
//!   the nodes ─▶ Advisor ─▶ Membership ───────┘          └▶ a Report ─▶ the status, and an Event
//! ```
//!
//! Invariants: `decide` is a pure function of what can be read again, but for timers and retries, so the process may die at any point.
//! A write to the StatefulSet or a deletion names the version or UID on which it was decided. A claim is deleted only if the cluster does not
//! need its data.
//!
//! Not here: when a node may restart, and how many nodes a load needs. An [`Advisor`] brings the rules that plain machines use.

mod decide;
mod desired;
mod kubernetes;
mod lease;
mod observed;
mod records;
mod release;
mod run;
mod secrets;
mod size;
mod topology;
mod translate;

pub use observed::{Member, Membership, Recommendation};
pub use release::Release;
pub use run::{Advisor, Options, run};
pub use topology::{Topology, TopologyLabels};

/// Why a round of the controller, or a lookup, failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is neither a service account nor a kubeconfig.
    #[error("cannot connect to Kubernetes: {0}")]
    Setup(String),
    /// The API server gave no answer, or is not ready.
    #[error("the API server does not answer: {0}")]
    Unreachable(String),
    /// An object has changed since it was read.
    #[error("{0} has changed meanwhile")]
    Conflict(String),
    /// The API server or a node refused a request, or an object cannot be used.
    #[error("{0}")]
    Failed(String),
}

type Result<T> = std::result::Result<T, Error>;
