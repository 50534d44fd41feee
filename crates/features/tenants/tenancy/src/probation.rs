//! Cuts short the scripts of a tenant after one of them has run into the time limit while other users waited.
//!
//! The shard's leader decides, because pacing at a gateway comes too late for the scripts that are queued already.

use crate::usage::Tenant;
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::Mono;

/// The time limit of scripts during a probation. Ordinary scripts take a small part of it.
pub const PROBATION_SCRIPT_TIME: Duration = Duration::from_millis(2);
/// The length of a first probation.
const FIRST: Duration = Duration::from_secs(20);
/// The length of one that begins this soon after another. With the default limit, endless scripts hold a shard under 1 % of the time.
const REPEATED: Duration = Duration::from_secs(120);

/// When each tenant's latest probation ends.
#[derive(Debug, Default)]
pub(crate) struct Probations(BTreeMap<Tenant, Mono>);

impl Probations {
    pub fn begin(&mut self, tenant: Tenant, now: Mono) {
        if self.left(&tenant, now).is_none() {
            let length = if self.0.contains_key(&tenant) { REPEATED } else { FIRST };
            self.0.insert(tenant, now + length);
        }
    }

    pub fn left(&self, tenant: &Tenant, now: Mono) -> Option<Duration> {
        self.0.get(tenant).filter(|end| now < **end).map(|end| end.since(now))
    }

    pub fn prune(&mut self, now: Mono) {
        self.0.retain(|_, end| now < *end + REPEATED);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
