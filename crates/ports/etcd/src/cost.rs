//! What a call's requests to the shard cost its tenant.

use super::call::Call;
use command::{Coordinate, Reply};
use host::clock;
use stdx::Mono;
use tenancy::{Tally, WAIT_SAMPLE_BYTES_MAX};

/// A request to the shard whose cost is not charged yet.
pub struct Pending {
    began: Mono,
    bytes: usize,
    is_write: bool,
    is_quick: bool,
}

impl Pending {
    pub fn of(work: &Coordinate) -> Pending {
        let (bytes, is_write) = (work.size_bytes(), !work.is_read());
        let is_quick = is_write && bytes <= WAIT_SAMPLE_BYTES_MAX && !work.walks();
        Pending { began: clock::now(), bytes, is_write, is_quick }
    }
}

impl Call {
    /// Charges a request that the shard has answered.
    pub(super) fn charge(&self, Pending { began, bytes, is_write, is_quick }: Pending, reply: &Reply) {
        let (Some(account), node) = (self.permit.account(), &self.api.node) else { return };
        let (tenants, now, mut tally) = (&node.gateway.tenants, clock::now(), Tally::default());
        tally.add_shard_request(is_write, bytes);
        if is_quick && reply.size_bytes() <= WAIT_SAMPLE_BYTES_MAX {
            account.sample_latency(&mut tally, began, now);
        }
        if tenants.has_zones() {
            let crossings = |is_write| gateway::zone_crossings(&node.shared.table(), node.id, self.api.shard, is_write);
            tally.usage.bytes_between_zones =
                bytes as u64 * crossings(is_write) + reply.size_bytes() as u64 * crossings(false);
        }
        account.record(&tally, now);
    }
}
