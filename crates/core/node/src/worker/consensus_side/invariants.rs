//! Checks the invariants of the consensus side.

use super::{ConsensusSide, Slot, Write};
use stdx::ShardId;
use storage::Disk;

impl<D: Disk + Clone> ConsensusSide<D> {
    /// Checks the invariants of this side and of its groups, for the simulator. It visits every group and pending write.
    ///
    /// # Panics
    /// When an invariant is violated.
    pub fn check_invariants(&self) {
        assert!(self.in_flight.iter().is_sorted_by_key(|write| write.ticket), "the tickets of write sets rise");
        for Write { ticket, shard, .. } in &self.in_flight {
            assert!(*ticket < self.next_ticket, "{shard}: a write in flight belongs to a write set that was emitted");
            assert!(self.slots.contains_key(shard), "{shard}: a write in flight belongs to a running group");
        }
        assert!(self.merged_logs.keys().all(|shard| !self.slots.contains_key(shard)), "a merged shard has no group");
        for (shard, slot) in &self.slots {
            slot.check_invariants(*shard);
            for (number, ..) in slot.persisting.iter().filter(|(_, is_durable, _)| !is_durable) {
                let is_in_flight = self.in_flight.iter().any(|write| (write.shard, write.number) == (*shard, *number));
                assert!(is_in_flight, "{shard}: write {number} is not durable, so it must be in flight");
            }
        }
    }
}

impl<D: Disk + Clone> Slot<D> {
    fn check_invariants(&self, shard: ShardId) {
        self.group.check_invariants();
        let Slot { start, applied, handed_out, .. } = self;
        assert!(start <= applied, "{shard}: the log begins after {start}, but only {applied} is applied");
        assert!(applied <= handed_out, "{shard}: {applied} is applied, but only {handed_out} was handed out");
        let numbers = self.persisting.iter().map(|(number, ..)| number);
        assert!(numbers.is_sorted_by(|a, b| a < b), "{shard}: persist numbers rise");
        let is_reported = self.persisting.front().is_none_or(|(_, is_durable, _)| !is_durable);
        assert!(is_reported, "{shard}: the durable prefix of the writes is reported to the group");
        let bytes: u64 = self.persisting.iter().map(|(.., bytes)| bytes).sum();
        assert_eq!(self.unwritten, bytes, "{shard}: `unwritten` is the size of the pending writes");
    }
}
