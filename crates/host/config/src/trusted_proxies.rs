//! The `[trusted_proxies]` table: who may say on whose behalf it connects.

use super::AddressRange;
use super::typed::Typed;

/// The settings of `[trusted_proxies]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrustedProxies {
    /// The sources that may begin a connection with a header of the PROXY protocol.
    pub proxy_protocol: Vec<AddressRange>,
    /// The sources whose `X-Forwarded-For` counts.
    pub forwarded_for: Vec<AddressRange>,
}

pub(super) fn read(typed: &Typed<'_>) -> TrustedProxies {
    let ranges = |key| typed.list(key).iter().filter_map(|entry| AddressRange::parse(entry)).collect();
    TrustedProxies {
        proxy_protocol: ranges("trusted_proxies.proxy_protocol"),
        forwarded_for: ranges("trusted_proxies.forwarded_for"),
    }
}
