//! Collects a group's output.
//!
//! raft-rs's own `Ready` copies every entry twice, and is also due when only the commit index has changed. So this module reads
//! the same fields of its log directly, and reports back through the same calls.

use super::{Group, Role};
use crate::convert::snapshot_from_raft;
use crate::log::OlderEntries;
use crate::message::{Entry, EntryKind, HardState, MessageKind};
use crate::ready::{Messages, Persist, Position, Ready, Urgency};
use crate::steady;
use crate::writes::Extent;
use std::time::Duration;
use stdx::{Mono, NodeId};

/// Limit on the payload bytes of committed entries in one `Ready`; the rest comes with the next.
const COMMITTED_BYTES_MAX: u64 = 8 << 20;

impl<L: OlderEntries> Group<L> {
    /// Puts the next batch of output into `out`, and returns whether there was one. Call it until it returns false or clears
    /// `may_continue`, and process the batches in order. The caller empties `out` each time, and may keep its allocations.
    #[inline]
    pub fn ready(&mut self, now: Mono, out: &mut Ready) -> bool {
        debug_assert!(out.is_drained(), "all earlier output has been acted on");
        self.clock.observe(now);
        if self.has_log_fault() {
            return false;
        }
        if self.is_leader() && self.last_index() != self.broadcast {
            self.send_appends();
        }
        if !self.eager.is_empty() {
            self.notify_eager();
        }
        let has_reports = self.has_requests() && self.serve_requests(out);
        let (raft, reported) = (&self.raw.raft, (self.role(), self.term(), self.leader()));
        let log = &raft.raft_log;
        let must_persist = !log.store.is_written(log.store.last().index)
            || !steady::is_stored(log)
            || (raft.term, NodeId(raft.vote)) != (self.saved.term, self.saved.vote);
        let is_deferred =
            self.urgency == Urgency::Deferred && reported.0 == Role::Follower && log.committed < log.store.last().index;
        let applicable = if is_deferred { self.emitted } else { log.committed.min(log.persisted) };
        let has_output = must_persist
            || applicable > self.emitted
            || !self.outbox.is_empty()
            || reported != self.reported
            || has_reports;
        if !has_output {
            return false;
        }
        if must_persist && !self.has_log_fault() {
            out.persist = Some(self.take_persist());
        }
        if applicable > self.emitted && !self.has_log_fault() {
            out.committed = self.take_committed(applicable);
        }
        if self.has_log_fault() {
            *out = Ready::default();
            return false;
        }
        out.role_changed = std::mem::replace(&mut self.reported, reported) != reported;
        if has_reports {
            self.take_reports(out);
        }
        if !self.outbox.is_empty() {
            self.take_messages(&mut out.messages);
        }
        out.may_continue = applicable > self.emitted || self.has_requests();
        self.assert_indexes();
        true
    }

    /// Whether read barriers, rejoining members or snapshots need attention.
    #[inline]
    fn has_requests(&self) -> bool {
        self.barriers.is_pending()
            || !self.raw.raft.read_states.is_empty()
            || !self.rejoined.is_empty()
            || !self.rejoined_unreported.is_empty()
            || self.raw.store().has_wanted()
    }

    /// Advances those requests, and returns whether there is something to report.
    #[inline(never)]
    fn serve_requests(&mut self, out: &mut Ready) -> bool {
        if self.barriers.is_pending() {
            self.begin_round();
        }
        self.ask_for_rejoined();
        out.snapshot_wanted = self.snapshots_to_ask();
        !self.raw.raft.read_states.is_empty()
            || self.barriers.has_results()
            || !out.snapshot_wanted.is_empty()
            || !self.rejoined_unreported.is_empty()
    }

    #[inline(never)]
    fn take_reports(&mut self, out: &mut Ready) {
        std::mem::swap(&mut out.rejoined, &mut self.rejoined_unreported);
        for state in self.raw.raft.read_states.drain(..) {
            self.barriers.complete(&state.request_ctx, state.index);
        }
        (out.barriers, out.barriers_lost) = self.barriers.take_results();
        self.answer_leaving(&mut out.barriers, &mut out.barriers_lost);
    }

    /// Takes the messages that may be sent, and stamps those of a leader.
    #[inline]
    fn take_messages(&mut self, messages: &mut Messages) {
        self.outbox.take(messages);
        for message in messages {
            let is_leaders =
                matches!(message.kind, MessageKind::Append | MessageKind::Heartbeat | MessageKind::Snapshot);
            if is_leaders && message.sent_at == 0 {
                let now = self.clock.now;
                (message.sent_at, message.priority) = (now.0, whole_millis(self.lease.vote_guard(now)));
            }
            if message.kind == MessageKind::Heartbeat {
                self.report_replicated(message);
            }
        }
    }

    /// The state to make durable. A change of the commit index alone needs no write, because it is learned again.
    #[inline]
    fn take_persist(&mut self) -> Persist {
        let raft = &mut self.raw.raft;
        let state = HardState { term: raft.term, vote: NodeId(raft.vote), commit: raft.raft_log.committed };
        assert!(
            state.term > self.saved.term || self.saved.vote == NodeId(0) || state.vote == self.saved.vote,
            "a replica votes once per term, but {state:?} follows {:?}",
            self.saved
        );
        assert!(
            state.commit >= self.saved.commit,
            "the commit index never decreases, but {state:?} follows {:?}",
            self.saved
        );
        let log = &mut raft.raft_log;
        let install = log.unstable_snapshot().as_ref().map(|snapshot| Box::new(snapshot_from_raft(snapshot)));
        if let Some(meta) = &install {
            assert!(self.emitted <= meta.index, "snapshot {} precedes the emitted entry {}", meta.index, self.emitted);
            log.store.reset(meta.index, meta.term);
            log.stable_snap(meta.index);
            self.emitted = meta.index;
        }
        steady::store_unstable(log);
        let entries = log.store.take_unwritten();
        let last = entries.last().map(|entry| Position { term: entry.term, index: entry.index });
        let snapshot = install.as_ref().map(|meta| meta.index);
        let number = self.writes.begin(Extent { snapshot, last });
        if let Some(index) = snapshot {
            self.installs.push_back((number, index));
        }
        self.outbox.handed_out(number, (state.term, state.vote) != (self.saved.term, self.saved.vote));
        let hard_state = (state != self.saved).then_some(state);
        self.saved = state;
        Persist { number, entries, hard_state, install }
    }

    /// The next entries to apply. All up to `last` are committed and durable.
    #[inline]
    fn take_committed(&mut self, last: u64) -> Vec<Entry> {
        let entries = self.raw.store().read(self.emitted + 1, last + 1, COMMITTED_BYTES_MAX);
        for entry in &entries {
            self.emitted = entry.index;
            if entry.index >= self.own_first && entry.kind == EntryKind::Normal {
                self.uncommitted_bytes -= entry.data.len() as u64;
            }
        }
        entries
    }
}

/// Converts to milliseconds, rounding up.
#[inline]
fn whole_millis(time: Duration) -> i64 {
    let millis = time.as_secs().saturating_mul(1000).saturating_add(time.subsec_nanos().div_ceil(1_000_000).into());
    i64::try_from(millis).unwrap_or(i64::MAX)
}
