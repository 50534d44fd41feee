//! What a tenant has used, and the cost model for work that the gateway cannot time.

use cluster::NamespaceId;
use std::ops::AddAssign;
use std::sync::Arc;

/// The CPU time of a read that a shard's worker or another node serves.
const READ_NS: u64 = 3_000;
/// The CPU time of evaluating, logging, applying and flushing a small write on three replicas.
const WRITE_NS: u64 = 10_000;
/// The same for each byte of a write.
const WRITE_BYTE_NS: u64 = 5;

/// A larger request or reply is slow by its own size, so its latency says nothing about other tenants.
pub const WAIT_SAMPLE_BYTES_MAX: usize = 16 << 10;

/// The estimated CPU time that a request of `bytes` takes on its shard, apart from scripts and long reads, which are timed.
#[inline]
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

impl Tenant {
    pub(crate) fn new(namespace: NamespaceId, user: &[u8]) -> Tenant {
        Tenant { namespace, user: String::from_utf8_lossy(user).into() }
    }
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
    #[inline]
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
    /// The requests that ran without `Account::admit`, because of `Account::has_credit`.
    pub requests_on_credit: u64,
    /// The most requests that it had in flight.
    pub pipeline_depth: usize,
    /// The part of the CPU time that is spent on shards.
    pub(crate) shard_ns: u64,
    pub(crate) waits: Waits,
}

impl Tally {
    /// A tally without latencies.
    #[must_use]
    pub fn of(usage: Usage) -> Tally {
        Tally { usage, ..Tally::default() }
    }

    /// Adds the estimated cost of a request to a shard.
    #[inline]
    pub fn add_shard_request(&mut self, is_write: bool, bytes: usize) {
        let cost_ns = shard_cost_ns(is_write, bytes);
        self.usage.cpu_ns += cost_ns;
        self.shard_ns += cost_ns;
    }
}

/// How much longer small requests took than is tolerated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Waits {
    pub samples: u32,
    /// The sums over all samples.
    pub latency_ns: u64,
    pub excess_ns: u64,
}

impl AddAssign for Waits {
    #[inline]
    fn add_assign(&mut self, other: Waits) {
        self.samples = self.samples.saturating_add(other.samples);
        self.latency_ns = self.latency_ns.saturating_add(other.latency_ns);
        self.excess_ns = self.excess_ns.saturating_add(other.excess_ns);
    }
}
