//! A leader's replies to the steps of a backup's cut.

use super::Shard;
use cluster::{CutStep, Marked, SlotRange};
use command::Reply;

/// Cuts that are remembered between their release and its answer.
const HELD_CUTS_MAX: usize = 4;

impl<R: Clone> Shard<R> {
    /// The shard's position; `None` unless this replica leads.
    pub fn mark(&self, measure: bool) -> Option<Marked> {
        let by_map = (!self.handle.awaits_slots()).then(|| self.handle.extent().slots);
        let slots = self.split.held().or(by_map).filter(|slots| *slots != SlotRange::NONE);
        (self.leads() && !self.quarantined).then(|| Marked {
            index: self.applied.index,
            term: self.applied.term,
            slots: slots.map(|slots| (slots.start, slots.end)),
            requests: self.handle.uses().count(),
            bytes: measure.then(|| self.replica.approximate_bytes()),
        })
    }

    /// The shard applied nothing from a mark in `term` until its release.
    pub fn note_held(&mut self, cut: u64, term: u64) {
        self.held_cuts.truncate(HELD_CUTS_MAX - 1);
        self.held_cuts.push_front((cut, term));
    }

    /// The answer to a step that is evaluated. It leaves with proof of leadership, so no other leader has acknowledged a write since a
    /// mark of this term.
    pub(super) fn confirm_cut(&self, step: CutStep) -> Reply {
        match step {
            // It waited in the queue for this term to begin, and holds nothing.
            CutStep::Mark { measure, .. } => self.mark(measure).map_or(Reply::Null, |marked| marked.to_reply()),
            CutStep::Release { cut, .. } => Reply::Integer(
                self.leader_state.is_some_and(|leader_state| self.held_cuts.contains(&(cut, leader_state.term))).into(),
            ),
        }
    }
}
