//! Applies committed entries and snapshots, and answers the tasks that waited for them.

use super::check::step_of;
use super::notifications::announce;
use super::{ReplicaMachine, Round, Step};
use crate::io::StateOutput;
use crate::worker::entry::Header;
use bytes::Bytes;
use consensus::Entry;
use storage::{counting_waits, without_waiting};

impl<R: Clone> ReplicaMachine<R> {
    /// A membership is in force from `index` on.
    pub fn membership(&mut self, index: u64, encoded: Bytes) {
        self.state.add_membership(index, encoded);
    }

    /// Like `commit`, but defers the entries from the first one whose range deletion would wait for the disk.
    ///
    /// # Errors
    /// As `commit`.
    pub fn commit_or_defer(&mut self, mut entries: Vec<Entry>, round: &mut Round<'_, R>) -> Step {
        assert!(self.deferred_entries.is_empty(), "no committed entry overtakes a deferred one");
        without_waiting(|| self.commit(&entries, round)).unwrap_or_else(|_| {
            self.conditions.misses.note(false, round.now);
            entries.retain(|entry| entry.index > self.state.applied.index);
            self.deferred_entries = entries;
            Ok(())
        })
    }

    /// Applies committed entries and answers their waiters.
    ///
    /// # Errors
    /// When the engine fails or an entry does not decode: the replica must stop serving.
    pub fn commit(&mut self, mut entries: &[Entry], round: &mut Round<'_, R>) -> Step {
        while let Some((at, step)) = entries.iter().enumerate().find_map(|(at, entry)| Some((at, step_of(entry)?))) {
            // Replicas are compared in their state right after this entry.
            let (first, rest) = entries.split_at(at + 1);
            let index = first[at].index;
            self.apply(first, round)?;
            if self.state.applied.index == index {
                let cx = &mut round.on(&self.state, &self.conditions);
                let (compared, _) = counting_waits(|| self.check.apply_step(step, cx));
                compared.map_err(|diverged| self.state.diverged(diverged.0))?;
            }
            entries = rest;
        }
        self.apply(entries, round)
    }

    fn apply(&mut self, entries: &[Entry], round: &mut Round<'_, R>) -> Step {
        let entries = self.state.unapplied(entries);
        if entries.is_empty() {
            return Ok(());
        }
        let changes = self.state.apply(entries, self.conditions.is_offloaded)?;
        if let Some(leader) = self.role.leader_mut() {
            leader.resharding.note(&changes);
        }
        if self.role.leader().is_some() || !self.role.pending().is_empty() {
            entries.iter().for_each(|entry| self.resolve_proposals(entry, round));
        }
        if self.tails.is_empty() {
            return Ok(());
        }
        counting_waits(|| self.tails.serve(&mut round.on(&self.state, &self.conditions))).0
    }

    /// Answers the tasks whose outcome an applied entry decides, and sends its notifications.
    #[inline(never)]
    fn resolve_proposals(&mut self, entry: &Entry, round: &mut Round<'_, R>) {
        let (index, term, header) = (entry.index, entry.term, Header::of(entry));
        let (header, cx) = (header.as_ref(), &mut round.on(&self.state, &self.conditions));
        let begins_term = self.role.leader_mut().is_some_and(|leader| leader.applied(term, header, cx));
        let pending = self.role.pending_mut();
        let notifications = pending.take_notifications(cx.state.node, index, term, header);
        let changes = announce(notifications, begins_term, cx);
        pending.applied(cx.state.node, index, term, header, |task, outcome| cx.reply(task, outcome));
        // After the replies: a client that writes a key that it caches gets the invalidation after its reply.
        if let Some(changes) = changes {
            cx.out.push(StateOutput::Changed(changes));
        }
    }

    /// A snapshot has replaced the replica's state and directory. A quarantine lasts until Raft has accepted the
    /// snapshot, or the log is replayed.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn installed(&mut self, round: &mut Round<'_, R>) -> Step {
        self.check.give_up();
        self.state.installed(round.out);
        let index = self.state.applied.index;
        let cx = &mut round.on(&self.state, &self.conditions);
        self.role.pending_mut().skipped(index, |task, outcome| cx.reply(task, outcome));
        self.tails.serve(cx)
    }
}
