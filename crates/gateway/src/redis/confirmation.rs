//! Linearizable reads from a follower, after one confirmation by the leader.
//!
//! ```text
//!   run of reads ─ first read ─▶ leader ─ reply, commit index i ─▶ the others run here, on a state that has applied i
//! ```
//!
//! All commands of a run have arrived before its first read leaves, so `i` covers every write that was acknowledged before any of them.
//! No later read sees an older state, because a leader serves none before it has applied what it has announced (`node::read`).
//! A follower that has not applied `i` forwards the reads, so no read waits for it.
//!
//! Invariant: a confirmation serves only commands of its own run, and only until the connection sends another request.

use crate::context::Context;
use crate::redis::route::Router;
use cluster::{Feature, Layout, Request};
use command::{Command, Group, Parsed};
use node::ShardHandle;
use std::time::Duration;
use stdx::ShardId;

/// With fewer reads, a second round trip after a failed confirmation costs more than a successful one saves.
pub(super) const READS_MIN: usize = 3;
/// How long a follower asks to learn each commit at once after a run of reads.
pub(super) const EAGER_TIME: Duration = Duration::from_secs(1);

/// How far the current run's confirmation has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Confirmation {
    #[default]
    None,
    /// The run begins with enough reads, and none was sent.
    Possible,
    /// Its first read is in flight to the leader of this shard. The others wait.
    Asked(ShardId),
    /// The leader has answered with this commit index.
    Given(ShardId, u64),
}

impl Confirmation {
    /// The state at the start of a run.
    pub fn of_run(run: &[Parsed]) -> Confirmation {
        let is_read = |parsed: &Parsed| parsed.as_ref().is_ok_and(is_local_read);
        let has_reads = run.get(..READS_MIN).is_some_and(|first| first.iter().all(is_read));
        if has_reads { Confirmation::Possible } else { Confirmation::None }
    }

    #[inline]
    pub fn is_asked(self) -> bool {
        matches!(self, Confirmation::Asked(_))
    }

    /// The connection sends a request. Later reads must see what that does or sees.
    #[inline]
    pub fn sent(&mut self) {
        if !self.is_asked() {
            *self = Confirmation::None;
        }
    }

    /// A request to `shard` was answered. `index` is 0 if it has failed.
    #[inline]
    pub fn answered(&mut self, shard: ShardId, index: u64) {
        if *self == Confirmation::Asked(shard) {
            *self = if index > 0 { Confirmation::Given(shard, index) } else { Confirmation::None };
        }
    }
}

/// Whether any replica can evaluate the command.
#[inline]
pub(super) fn is_local_read(command: &Command) -> bool {
    let spec = command.spec;
    spec.is_readonly() && spec.has_keys() && spec.group != Group::Scripting && !command.may_wait()
}

impl Router<'_> {
    /// The index that the local replica must have applied to serve a linearizable read, if the leader has confirmed one.
    #[inline]
    pub(crate) fn confirmed_index(&self, shard: &ShardHandle, command: &Command) -> Option<u64> {
        let Confirmation::Given(confirmed, index) = self.in_flight.confirmation else { return None };
        // The session's position loses an index that a split, a merge or a restore has made meaningless.
        let is_valid = confirmed == shard.id && self.reads.position.floor(shard.id) >= Some(index);
        (is_valid && self.may_read_at_follower(shard) && is_local_read(command)).then_some(index)
    }

    /// Whether a linearizable read that goes to the leader should confirm the rest of its run. Reads of cold data are forwarded
    /// together instead, so that their disk reads overlap. So are those of a cache, whose leader must see which keys are used.
    pub(crate) fn should_confirm(&self, shard: &ShardHandle, request: &Request, cx: Context<'_>) -> bool {
        let follows = shard.local.is_some() && shard.leader().is_some_and(|leader| leader != cx.gateway.node);
        if self.in_flight.confirmation != Confirmation::Possible
            || !follows
            || !self.may_read_at_follower(shard)
            || !cx.table.map.cluster_version.allows(Feature::FollowerReads)
            || !request.work.commands().iter().all(|command| node::is_in_memory(shard, request.db, command))
            || shard.budget().is_none_or(|budget| budget.policy.ranks_by_use())
        {
            return false;
        }
        shard.be_eager_until(cx.now + EAGER_TIME);
        // With a write in flight, the leader's commit index is likely to be ahead when its reply arrives.
        shard.applied() >= shard.log_end().index
    }

    /// The leader orders invalidations and `WATCH`, so it serves the reads that they guard.
    #[inline]
    fn may_read_at_follower(&self, shard: &ShardHandle) -> bool {
        let namespace = &self.who.namespace;
        let has_one_shard = namespace.layout == Layout::Colocated && !namespace.is_grown;
        has_one_shard && !self.is_tracking && self.multi.watching.is_none() && shard.time.is_checked()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    const SHARD: ShardId = ShardId(1);

    fn of(lines: &[&'static str]) -> Confirmation {
        let parse = |line: &&'static str| Command::checked(line.split(' ').map(Bytes::from).collect());
        Confirmation::of_run(&Vec::from_iter(lines.iter().map(parse)))
    }

    #[test]
    fn a_run_must_begin_with_three_reads() {
        assert_eq!(of(&["GET a", "HGET b f", "TTL c", "SET d 1"]), Confirmation::Possible);
        for second in ["SET b 1", "PING", "GET", "XREAD BLOCK 0 STREAMS b $", "EVAL_RO x 1 b"] {
            assert_eq!(of(&["GET a", second, "GET c", "GET d"]), Confirmation::None, "{second}");
        }
        assert_eq!(of(&["GET a", "GET b"]), Confirmation::None);
    }

    #[test]
    fn a_confirmation_ends_with_the_next_request_or_a_fault() {
        let mut confirmation = Confirmation::Asked(SHARD);
        confirmation.sent();
        confirmation.answered(ShardId::SYSTEM, 9);
        confirmation.answered(SHARD, 7);
        assert_eq!(confirmation, Confirmation::Given(SHARD, 7));
        confirmation.sent();
        confirmation.answered(SHARD, 8);
        assert_eq!(confirmation, Confirmation::None);

        let mut failed = Confirmation::Asked(SHARD);
        failed.answered(SHARD, 0);
        assert_eq!(failed, Confirmation::None);
    }
}
