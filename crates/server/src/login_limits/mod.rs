//! The state that bounds what logins cost a node: throttling by source, slow hashes, log lines and requests to the OIDC provider. `login` uses it.

mod hasher;
mod log_budget;
mod provider_keys;
mod throttle;

pub use hasher::Hasher;
pub use log_budget::LogBudget;
pub use provider_keys::ProviderKeys;
pub use throttle::Throttle;

/// One node's limits on logins.
#[derive(Default)]
pub struct LoginLimits {
    pub throttle: Throttle,
    pub hasher: Hasher,
    pub log: LogBudget,
    pub provider_keys: ProviderKeys,
}
