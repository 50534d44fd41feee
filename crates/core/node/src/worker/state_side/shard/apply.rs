//! Applies committed log entries, memberships and snapshots.

use super::check::step_of;
use super::{Shard, Step};
use crate::io::{ConsensusInput, StateOutput};
use crate::worker::entry::{Payload, Stamp};
use bytes::Bytes;
use consensus::{Entry, EntryKind};
use std::ops::ControlFlow;
use stdx::Mono;
use storage::{Batch, Op, View, counting_waits, without_waiting};

impl<R: Clone> Shard<R> {
    /// Raft has accepted the installed snapshot, which ends an earlier quarantine.
    pub fn accepted(&mut self, index: u64, out: &mut Vec<StateOutput<R>>) {
        assert!(self.applied.index >= index, "Raft accepts a snapshot only after its data is installed");
        if self.quarantined && std::mem::take(&mut self.rebuilt) {
            self.quarantined = false;
            self.trusts_log = true;
            self.handle.set_quarantined(false);
            out.push(StateOutput::Restored(self.handle.id));
        }
    }

    /// A membership in force from `index` on, to be stored with the state there.
    pub fn membership(&mut self, index: u64, encoded: Bytes) {
        self.membership.push_back((index, encoded));
    }

    /// Like `commit`, but defers the entries from the first one whose range deletion would wait for the disk.
    ///
    /// # Errors
    /// As `commit`.
    pub fn commit_or_defer(&mut self, mut entries: Vec<Entry>, now: Mono, out: &mut Vec<StateOutput<R>>) -> Step {
        assert!(self.deferred.entries.is_empty(), "no committed entry overtakes a deferred one");
        without_waiting(|| self.commit(&entries, out)).unwrap_or_else(|_| {
            self.note_miss(false, now);
            entries.retain(|entry| entry.index > self.applied.index);
            self.deferred.entries = entries;
            Ok(())
        })
    }

    /// Applies committed entries and answers their waiters.
    ///
    /// # Errors
    /// When the engine fails or an entry does not decode: the replica must stop serving.
    pub fn commit(&mut self, mut entries: &[Entry], out: &mut Vec<StateOutput<R>>) -> Step {
        while let Some((at, message)) = entries.iter().enumerate().find_map(|(at, entry)| Some((at, step_of(entry)?))) {
            // Replicas are compared in their state right after this entry.
            let (first, rest) = entries.split_at(at + 1);
            let index = first[at].index;
            self.apply(first, out)?;
            if self.applied.index == index {
                counting_waits(|| self.apply_step(index, message, out)).0?;
            }
            entries = rest;
        }
        self.apply(entries, out)
    }

    /// After a miss nothing has changed.
    fn apply(&mut self, entries: &[Entry], out: &mut Vec<StateOutput<R>>) -> Step {
        let mut batches = Vec::with_capacity(entries.len());
        let mut done = Vec::with_capacity(entries.len());
        let mut applied = self.applied.clone();
        // Drop the memberships that a snapshot has superseded with its own.
        while self.membership.front().is_some_and(|(at, _)| *at <= applied.index) {
            self.membership.pop_front();
        }
        for entry in entries {
            // A snapshot may have brought the replica past entries that the log delivers later.
            if entry.index <= applied.index {
                continue;
            }
            assert_eq!(
                entry.index,
                applied.index + 1,
                "entries are applied one after another, none twice and none left out"
            );
            (applied.index, applied.term) = (entry.index, entry.term);
            let mut payload = None;
            if entry.kind == EntryKind::Normal && !entry.data.is_empty() {
                let mut p = Payload::decode(entry.data.clone())
                    .map_err(|e| self.diverged(format!("entry {}: {e}", entry.index)))?;
                applied.stamp_ms = applied.stamp_ms.max(p.stamp.ms());
                if let Stamp::Rewind(time) = p.stamp {
                    // Readers of the earlier state still go by its stamp.
                    self.handle.time.reset();
                    applied.stamp_ms = time.0;
                }
                batches.push(std::mem::take(&mut p.batch));
                payload = Some(p);
            }
            done.push((entry.index, entry.term, payload));
        }
        if done.is_empty() {
            return Ok(());
        }
        let memberships = self.membership.iter().take_while(|(at, _)| *at <= applied.index).count();
        if let Some((_, encoded)) = self.membership.range(..memberships).next_back() {
            applied.membership = encoded.clone();
        }
        if self.is_offloaded {
            self.read_deleted_ranges(&batches)?;
        }
        match &self.handle.local {
            Some(local) => {
                let observe = || batches.iter().for_each(|b| local.directory.observe(b));
                self.replica.apply_with(&batches, applied.clone(), observe)?;
                local.streams.note(&batches);
            }
            None => self.replica.apply(&batches, applied.clone())?,
        }
        self.membership.drain(..memberships);
        self.applied = applied;
        self.handle.set_applied(self.applied.index);
        self.split.note(&batches, self.handle.held());
        for (index, term, payload) in done {
            let mut begins = false;
            if let Some(leader_state) = &mut self.leader_state
                && leader_state.term == term
            {
                begins = !std::mem::replace(&mut leader_state.begun, true);
                if let Some(p) = &payload
                    && p.proposer == self.node
                {
                    self.overlay.retire(p.sequence);
                    self.proven(p.sequence, out);
                    self.send_owed(p.sequence);
                    self.send_site_report(p.sequence, out);
                    out.extend(
                        self.split.applied(p.sequence).map(|(to, message)| StateOutput::SendControl(to, message)),
                    );
                }
            }
            let changes = self.announce((index, term), payload.as_ref(), begins, out);
            self.pending.applied(self.node, index, term, payload.as_ref(), |to, outcome| {
                out.push(StateOutput::Reply(to, outcome))
            });
            // After the replies: a client that writes a key that it caches gets the invalidation after its reply.
            out.extend(changes.map(StateOutput::Changed));
        }
        counting_waits(|| self.serve_tails(out)).0
    }

    /// Brings the keys of range deletions into memory, because applying reads them under the replica's lock.
    fn read_deleted_ranges(&self, batches: &[Batch]) -> Step {
        batches.iter().flat_map(|batch| &batch.ops).try_for_each(|op| match op {
            Op::DeleteRange(start, end) => {
                self.replica.long_read_view().scan(start, end, &mut |_, _| ControlFlow::Continue(()))
            }
            Op::Put(..) | Op::Delete(_) => Ok(()),
        })
    }

    /// A snapshot has replaced the replica's state and directory. A quarantine lasts until Raft has accepted the
    /// snapshot, or the log is replayed.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn installed(&mut self, out: &mut Vec<StateOutput<R>>) -> Step {
        self.check.give_up();
        self.applied = self.replica.applied();
        // The snapshot may have been taken after a rewind.
        self.handle.time.reset();
        self.rebuilt = self.quarantined;
        if self.quarantined && self.trusts_log {
            out.push(StateOutput::Consensus(ConsensusInput::Repaired(self.handle.id, self.applied.index)));
        }
        self.handle.set_applied(self.applied.index);
        self.split.note(&[], self.handle.held());
        self.pending.skipped(self.applied.index, |to, outcome| out.push(StateOutput::Reply(to, outcome)));
        self.serve_tails(out)
    }
}
