//! The state that bounds what logins cost a node: throttling by source, slow hashes, and log lines. `login` uses it.

mod hasher;
mod log_budget;
mod throttle;

pub use hasher::Hasher;
pub use log_budget::LogBudget;
pub use throttle::Throttle;

/// One node's limits on logins.
#[derive(Default)]
pub struct LoginLimits {
    pub throttle: Throttle,
    pub hasher: Hasher,
    pub log: LogBudget,
}
