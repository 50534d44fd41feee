//! The state that bounds what logins cost a node: throttling by source, slow hashes, log lines, requests to the OIDC provider, and browser sessions.

mod hasher;
mod log_budget;
mod provider_calls;
mod provider_keys;
mod sessions;
mod throttle;

pub use hasher::Hasher;
pub use log_budget::LogBudget;
pub use provider_calls::ProviderCalls;
pub use provider_keys::ProviderKeys;
pub use sessions::{BrowserSession, BrowserSessions, SessionId};
pub use throttle::Throttle;

use std::sync::atomic::AtomicU64;

/// One node's limits on logins.
#[derive(Default)]
pub struct LoginLimits {
    /// Delays sources after failed logins.
    pub throttle: Throttle,
    /// Runs slow password hashes.
    pub hasher: Hasher,
    /// Limits the log lines about refused logins.
    pub log: LogBudget,
    /// For certificates that name no user. Some clients present one on every connection, and must not crowd out real refusals.
    pub certificate_log: LogBudget,
    /// Refused logins since the process started.
    pub refused: AtomicU64,
    /// The signing keys of each OIDC provider, in the order of the configuration.
    pub provider_keys: [ProviderKeys; config::OIDC_ISSUERS_MAX],
    /// Bounds the requests to the OIDC provider.
    pub provider_calls: ProviderCalls,
    /// The console's logins.
    pub sessions: BrowserSessions,
}
