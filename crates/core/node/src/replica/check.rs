//! Consistency checks between the replicas of a shard. The leader periodically logs the next span of keys. Every
//! replica takes a snapshot right after that entry, checksums the span in small steps, and has the leader log the
//! checksum. So every replica learns all checksums, even if leadership moves, and a replica that differs from the
//! majority concludes by itself that it is damaged.
//!
//! ```text
//!   leader ─ Span ─▶ log ─▶ replicas: snapshot, checksum ─ Sum ─▶ leader ─▶ log ─▶ replicas: compare
//! ```
//!
//! Checks need the cluster version of `cluster::Feature::Comparing`: a node that computes checksums differently would
//! appear damaged. A check's entry deletes the record that it writes, so it changes no state.
//!
//! Invariant: a replica concludes that it is damaged only if a majority of voters has logged one other checksum for the same entry.

use super::proposer::Waiter;
use super::{AppliedState, Context, Proposer};
use crate::io::{StateOutput, Task};
use crate::requested_check::{CheckResult, RequestedCheck};
use crate::shared::ShardHandle;
use crate::worker::entry::Payload;
use bytes::Bytes;
use cluster::{Check as CheckStep, Control};
use command::Reply;
use consensus::{Entry, EntryKind, Membership};
use state::records::Kind;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId};
use storage::{Batch, Checksum, Op, SpanChecksum, View};

/// How replicas are compared.
#[derive(Clone, Copy, Debug)]
pub struct CheckConfig {
    /// How often each shard is checked; zero means only on request.
    pub interval: Duration,
    /// How long a replica that has its checksum waits for the others. Also the pause between two spans of a shard.
    pub timeout: Duration,
    /// Keys and values of one span, in bytes. While a replica checksums them, its snapshot retains overwritten data.
    pub span_bytes: u64,
}

impl Default for CheckConfig {
    fn default() -> Self {
        CheckConfig { interval: Duration::from_hours(24), timeout: Duration::from_secs(30), span_bytes: 64 << 20 }
    }
}

/// Bytes that are checksummed per tick: about a millisecond of the worker's time.
const STEP_BYTES: u64 = 128 << 10;

/// The key of the record that carries a step in the log. It is never stored.
const KEY: &[u8] = &[Kind::Check as u8, b'c', b'h', b'e', b'c', b'k'];

/// The effects of a log entry that carries a step: none.
fn batch_of(step: &CheckStep) -> Batch {
    let key = Bytes::from_static(KEY);
    Batch { ops: vec![Op::Put(key.clone(), Control::Check(step.clone()).encode()), Op::Delete(key)] }
}

/// The step that a log entry carries. Other entries are told apart by their last bytes, without being decoded.
#[inline]
pub(super) fn step_of(entry: &Entry) -> Option<CheckStep> {
    if entry.kind == EntryKind::Normal && entry.data.ends_with(KEY) { decode_step(entry) } else { None }
}

#[cold]
fn decode_step(entry: &Entry) -> Option<CheckStep> {
    let payload = Payload::decode(entry.data.clone()).ok()?;
    let [Op::Put(key, step), Op::Delete(_)] = payload.batch.ops.as_slice() else { return None };
    match Control::decode(step) {
        Ok(Control::Check(step)) if key == KEY => Some(step),
        _ => None,
    }
}

/// This replica's view of the progress of its shard's check.
#[derive(Default)]
pub struct Check {
    /// The next span begins after this key; if empty, at the first key.
    after: Bytes,
    /// When the leader begins it.
    due_at: Option<Mono>,
    span: Option<Span>,
    /// Whether this replica knows that all were equal in every span since the first one.
    all_equal: bool,
    /// Until a requested check has a result: the entry with the request, and where the result goes.
    requested: Option<(u64, Arc<ShardHandle>)>,
    /// Set while a step of the checksum waits for the replica to be offloaded.
    pub deferred: Option<CheckConfig>,
}

/// How this replica's data differs from the majority's.
#[derive(Debug)]
pub struct Diverged(pub String);

/// A span that is being compared.
struct Span {
    /// The entry that began it.
    index: u64,
    /// The checksum in progress, until this replica has its own.
    making: Option<Checksum>,
    sums: BTreeMap<NodeId, u64>,
    /// Once it has, the deadline for the other checksums.
    until: Mono,
    /// The last difference that was reported.
    found: Option<String>,
}

impl Check {
    /// Abandons the current span, because the state was replaced or cannot be read.
    pub fn give_up(&mut self) {
        (self.span, self.all_equal) = (None, false);
        self.conclude(CheckResult::Incomplete);
    }

    /// Publishes the result of a requested check. The first one counts.
    fn conclude(&mut self, result: CheckResult) {
        if let Some((index, handle)) = self.requested.take() {
            *handle.requested_check.lock() = Some(RequestedCheck { index, result: Some(result) });
        }
    }

    /// Begins the next span if it is time, and this replica may propose. Returns whether it did.
    pub fn begin_span<R: Clone>(
        &mut self,
        config: &CheckConfig,
        proposer: Option<&mut Proposer<R>>,
        cx: &mut Context<'_, R>,
    ) -> bool {
        if self.due_at.is_none() && !config.interval.is_zero() {
            // Shards are spread over the time, also when all replicas have just been opened.
            let spread_ms = u64::try_from(config.interval.as_millis()).unwrap_or(u64::MAX);
            self.due_at = Some(cx.now + Duration::from_millis(cx.rng.below(spread_ms)));
        }
        let Some(proposer) = proposer.filter(|_| self.due_at.is_some_and(|at| cx.now >= at)) else { return false };
        // Retry after the timeout, unless the span completes.
        self.due_at = Some(cx.now + config.timeout);
        // A sole voter has no peer to rebuild from, so there is no use in looking for latent damage.
        if members(cx.state).voters.len() < 2 {
            self.conclude(CheckResult::SingleReplica);
            return false;
        }
        let step = CheckStep::Span { bytes: config.span_bytes, after: self.span_start(cx.state) };
        proposer.propose_alone(batch_of(&step), Vec::new(), cx);
        true
    }

    /// The last key that the previous span reached and that still exists. The name of an erased key must not enter the log again.
    fn span_start(&self, state: &AppliedState) -> Bytes {
        let (after, mut found) = (&self.after, Bytes::new());
        if after.is_empty() {
            return found;
        }
        // If the replica cannot be read, the comparison starts again from the first key.
        let _ = state.store.read().scan_reverse(&[], &[&after[..], &[0]].concat(), &mut |key, _| {
            found = Bytes::copy_from_slice(key);
            ControlFlow::Break(())
        });
        found
    }

    /// Handles the step in the last applied entry.
    ///
    /// # Errors
    /// As `compare`.
    pub fn apply_step<R>(&mut self, step: CheckStep, cx: &mut Context<'_, R>) -> Result<(), Diverged> {
        let at = cx.state.applied.index;
        match step {
            // Every replica notes the request, because leadership may move before the first span begins.
            CheckStep::Begin => {
                *self = Check { due_at: Some(Mono(0)), deferred: self.deferred, ..Check::default() };
                self.requested = Some((at, cx.state.handle.clone()));
                *cx.handle().requested_check.lock() = Some(RequestedCheck { index: at, result: None });
                Ok(())
            }
            CheckStep::Span { bytes, after } => {
                self.compare(true, cx)?;
                // A read error fails the check, not the replica: see `step_checksum`.
                let snapshot = cx.state.store.snapshot().ok();
                if snapshot.is_none() {
                    self.give_up();
                }
                self.all_equal = snapshot.is_some() && (self.all_equal || after.is_empty());
                self.span = snapshot.map(|snapshot| Span {
                    index: at,
                    making: Some(Checksum::new(snapshot, after, bytes)),
                    sums: BTreeMap::new(),
                    until: Mono(0),
                    found: None,
                });
                Ok(())
            }
            CheckStep::Sum { node, index, checksum } => {
                // A logged checksum of this node may be from an earlier incarnation, so only the local one counts.
                if let Some(span) = &mut self.span
                    && span.index == index
                    && node != cx.state.node
                {
                    span.sums.insert(node, checksum);
                }
                self.compare(false, cx)
            }
        }
    }

    /// At a tick: continues the checksum if `may_step`, and ends a span that has timed out. Returns whether the
    /// checksum is still incomplete.
    ///
    /// # Errors
    /// As `compare`.
    pub fn step_checksum<R>(
        &mut self,
        config: &CheckConfig,
        may_step: bool,
        cx: &mut Context<'_, R>,
    ) -> Result<bool, Diverged> {
        let (now, is_deferred) = (cx.now, cx.conditions.defers_background());
        let Some(span) = &mut self.span else { return Ok(false) };
        let Some(making) = &mut span.making else {
            if now >= span.until {
                self.compare(true, cx)?;
                self.span = None;
            }
            return Ok(false);
        };
        if !may_step || is_deferred {
            self.deferred = self.deferred.or(may_step.then_some(*config));
            return Ok(true);
        }
        // The engine records any damage that is found here, and the store determines the affected replicas.
        let Ok(step) = making.step(STEP_BYTES) else {
            self.give_up();
            return Ok(false);
        };
        let Some(SpanChecksum { checksum, last }) = step else { return Ok(true) };
        (span.making, span.until) = (None, now + config.timeout);
        span.sums.insert(cx.state.node, checksum);
        let step = CheckStep::Sum { node: cx.state.node, index: span.index, checksum };
        cx.send(cx.handle().id, Control::Check(step));
        let pause = if last.is_some() { config.timeout } else { config.interval };
        self.due_at = (!pause.is_zero()).then(|| now + pause);
        self.after = last.unwrap_or_default();
        self.compare(false, cx).map(|()| false)
    }

    /// Compares the known checksums; `at_last` means that no more will come.
    ///
    /// # Errors
    /// When this replica differs from the majority.
    fn compare<R>(&mut self, at_last: bool, cx: &mut Context<'_, R>) -> Result<(), Diverged> {
        let members = members(cx.state);
        let Some(span) = &mut self.span else { return Ok(()) };
        let (index, ours) = (span.index, span.sums.get(&cx.state.node).copied());
        let right = majority(&members, &span.sums);
        let first = right.or_else(|| span.sums.values().next().copied());
        let odd = span.sums.iter().filter(|(_, sum)| Some(**sum) != first).map(|(node, _)| node.to_string());
        let odd: Vec<String> = odd.collect();
        let is_complete = members.voters.iter().chain([&cx.state.node]).all(|node| span.sums.contains_key(node));
        let found = match right {
            _ if odd.is_empty() => None,
            Some(_) => Some(format!("{} differed from the majority behind entry {index}", odd.join(" "))),
            None if at_last => {
                Some(format!("replicas differed behind entry {index}, and no majority agreed: none is repaired"))
            }
            None => None,
        };
        if found.is_some() && found != span.found {
            span.found.clone_from(&found);
            cx.out.push(StateOutput::Compared(cx.handle().id, found));
            self.conclude(CheckResult::Differed);
        }
        let is_last_span = ours.is_some() && self.after.is_empty();
        if is_last_span && odd.is_empty() && (is_complete || at_last) {
            let is_equal = is_complete && self.all_equal;
            self.conclude(if is_equal { CheckResult::Equal } else { CheckResult::Incomplete });
        }
        if right.is_some() && ours.is_some() && ours != right {
            return Err(Diverged(format!("it differs from the majority behind entry {index}")));
        }
        if at_last {
            self.all_equal &= is_complete && odd.is_empty();
            if self.after.is_empty() && self.all_equal {
                cx.out.push(StateOutput::Compared(cx.handle().id, None));
            }
        }
        Ok(())
    }
}

/// As leader, logs the step that a task carries, in an entry of its own.
pub fn log_step_for<R: Clone>(step: &CheckStep, task: Task<R>, proposer: &mut Proposer<R>, cx: &mut Context<'_, R>) {
    let waiter = Waiter { order: proposer.next_order(), task, reply: Reply::OK, wrote: true };
    proposer.propose_alone(batch_of(step), vec![waiter], cx);
}

fn members(state: &AppliedState) -> Membership {
    Membership::decode(state.applied.membership.clone()).unwrap_or_default()
}

/// The checksum of a majority of voters; in a joint consensus, of both majorities.
fn majority(members: &Membership, sums: &BTreeMap<NodeId, u64>) -> Option<u64> {
    let most = |voters: &[NodeId], sum: u64| {
        let agree = voters.iter().filter(|voter| sums.get(*voter) == Some(&sum)).count();
        2 * agree > voters.len()
    };
    let outgoing = &members.voters_outgoing;
    sums.values().copied().find(|sum| most(&members.voters, *sum) && (outgoing.is_empty() || most(outgoing, *sum)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::testing::{Bench, SHARD};
    use stdx::WallMs;

    #[test]
    fn a_replica_has_diverged_only_once_a_majority_has_another_checksum() {
        let (mut bench, mut check) = (Bench::new(SHARD), Check::default());
        bench.execute("SET k v");
        let index = bench.state.applied.index;
        bench.run(|_, cx| check.apply_step(CheckStep::Span { bytes: 1 << 20, after: Bytes::new() }, cx)).unwrap();
        assert!(!bench.run(|_, cx| check.step_checksum(&CheckConfig::default(), true, cx)).unwrap());
        let sent = bench.sent();
        let [(SHARD, Control::Check(CheckStep::Sum { checksum, .. }))] = sent[..] else { panic!("{sent:?}") };
        let other = |node| CheckStep::Sum { node: NodeId(node), index, checksum: !checksum };
        assert!(bench.run(|_, cx| check.apply_step(other(2), cx)).is_ok());
        assert!(bench.run(|_, cx| check.apply_step(other(3), cx)).is_err());
    }

    #[test]
    fn a_step_is_found_in_its_entry_and_in_no_other() {
        let span = CheckStep::Span { bytes: 300, after: Bytes::from_static(b"k") };
        let payload = Payload {
            proposer: NodeId(1),
            sequence: 1,
            stamp: crate::worker::entry::Stamp::Advance(WallMs(1)),
            batch: batch_of(&span),
        };
        let mut entry = Entry { term: 1, index: 1, kind: EntryKind::Normal, data: payload.encode() };
        assert_eq!(step_of(&entry), Some(span));
        entry.data = Payload { batch: Batch { ops: vec![Op::Delete(Bytes::from_static(KEY))] }, ..payload }.encode();
        assert_eq!(step_of(&entry), None);
    }

    #[test]
    fn a_majority_is_one_of_all_voters() {
        let mut members = Membership::of_voters([1, 2, 3].map(NodeId));
        let sums = |sums: &[(u64, u64)]| -> BTreeMap<NodeId, u64> {
            sums.iter().map(|(node, sum)| (NodeId(*node), *sum)).collect()
        };
        assert_eq!(majority(&members, &sums(&[(1, 7)])), None);
        assert_eq!(majority(&members, &sums(&[(1, 7), (2, 8), (4, 7)])), None, "4 does not vote");
        assert_eq!(majority(&members, &sums(&[(1, 7), (2, 8), (3, 8)])), Some(8));
        members.voters_outgoing = [3, 4, 5].map(NodeId).to_vec();
        assert_eq!(majority(&members, &sums(&[(1, 7), (2, 8), (3, 8)])), None);
        assert_eq!(majority(&members, &sums(&[(2, 8), (3, 8), (5, 8)])), Some(8));
    }
}
