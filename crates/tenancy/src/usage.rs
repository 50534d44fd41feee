//! What a tenant has used, and the cost model for work that the gateway cannot time.

use cluster::NamespaceId;
use std::ops::AddAssign;
use std::sync::Arc;
use std::time::Duration;

/// The CPU time of a read that a shard's worker or another node serves.
const READ_NS: u64 = 3_000;
/// The CPU time of evaluating, logging, applying and flushing a small write on three replicas.
const WRITE_NS: u64 = 10_000;
/// The same for each byte of a write.
const WRITE_BYTE_NS: u64 = 5;

/// A larger request or reply is slow by its own size, so its latency says nothing about other tenants.
pub const WAIT_SAMPLE_BYTES_MAX: usize = 16 << 10;

/// The estimated CPU time that a request of `bytes` takes on its shard, apart from scripts and long reads, which are timed.
#[must_use]
pub fn shard_cost_ns(is_write: bool, bytes: usize) -> u64 {
    if is_write { WRITE_NS + WRITE_BYTE_NS * bytes as u64 } else { READ_NS }
}

/// A user in a namespace.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Tenant {
    /// The namespace.
    pub namespace: NamespaceId,
    /// The user's name. Bytes that are not UTF-8 are replaced.
    pub user: Arc<str>,
}

/// What a tenant has used.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Usage {
    /// Requests, including refused ones.
    pub requests: u64,
    /// CPU time on all nodes, partly timed and partly estimated.
    pub cpu_ns: u64,
    /// Bytes received from clients.
    pub bytes_in: u64,
    /// Bytes sent to clients.
    pub bytes_out: u64,
    /// Bytes of requests, replies and replication that crossed between zones.
    pub bytes_between_zones: u64,
    /// Requests that a quota or overload refused.
    pub refused: u64,
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Usage) {
        self.requests += other.requests;
        self.cpu_ns += other.cpu_ns;
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.bytes_between_zones += other.bytes_between_zones;
        self.refused += other.refused;
    }
}

/// What a connection collects between two calls of `Account::record`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Tally {
    /// Its usage.
    pub usage: Usage,
    pub(crate) waits: Waits,
}

impl Tally {
    /// A tally without latencies.
    #[must_use]
    pub fn of(usage: Usage) -> Tally {
        Tally { usage, waits: Waits::default() }
    }

    /// Adds the latency of a small request. `expected` is `Tenants::expected_latency`.
    #[inline]
    pub fn sample_latency(&mut self, latency: Duration, expected: Duration) {
        let excess = latency.saturating_sub(expected);
        self.waits += Waits { samples: 1, excess, worst: excess };
    }
}

/// How much longer small requests took than disks and network explain.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Waits {
    pub samples: u32,
    /// The sum over all samples.
    pub excess: Duration,
    pub worst: Duration,
}

impl AddAssign for Waits {
    fn add_assign(&mut self, other: Waits) {
        self.samples = self.samples.saturating_add(other.samples);
        self.excess += other.excess;
        self.worst = self.worst.max(other.worst);
    }
}
