//! Buffers one thread's journal records for a round, so that it takes each ring's lock once.

use super::hop::Milestones;
use super::journal::{AnswerRun, EntryRange, EntryRecord, EntryStep, Evaluation, Journal};
use consensus::Entry;
use node::{StateEvent, StateInput};
use stdx::{Mono, NodeId, ShardId};
use storage::log::{Record, WriteSet};

/// The step that a thread is in. It ends with the thread's next reading of the clock.
#[derive(Clone, Copy, Default)]
enum Step {
    #[default]
    Other,
    Evaluating(Mono),
    Applying(EntryRange, Mono),
    Reading(AnswerRun),
}

/// The records of one round.
#[derive(Default)]
pub struct Recorder {
    step: Step,
    entries: Vec<EntryRecord>,
    evaluations: Vec<Evaluation>,
    answers: Vec<AnswerRun>,
}

impl Recorder {
    /// The state side is about to handle an input.
    #[inline]
    pub(crate) fn begin_input<R>(&mut self, input: &StateInput<R>, now: Mono) {
        self.end_step(now);
        match input {
            StateInput::Tasks(_) | StateInput::Returned(_) => self.step = Step::Evaluating(now),
            StateInput::Event(StateEvent::Committed(shard, entries)) => {
                if let Some(range) = range_of(*shard, entries) {
                    self.step = Step::Applying(range, now);
                }
            }
            _ => {}
        }
    }

    /// Requests may be evaluated from `now` on.
    #[inline]
    pub(crate) fn begin_evaluation(&mut self, now: Mono) {
        self.end_step(now);
        self.step = Step::Evaluating(now);
    }

    /// A peer's read, begun at `start`, was answered without a worker. Consecutive ones are one step.
    pub(crate) fn read_directly(&mut self, peer: NodeId, id: u64, shard: ShardId, start: Mono) {
        if let Step::Reading(run) = &mut self.step {
            return run.include(id);
        }
        let milestones = Milestones { evaluating: start, ..Milestones::new(shard, start) };
        self.step = Step::Reading(AnswerRun { peer, first_id: id, last_id: id, milestones, is_direct: true });
    }

    /// Whether a step has begun, and not ended.
    #[inline]
    pub(crate) fn is_in_step(&self) -> bool {
        !matches!(self.step, Step::Other)
    }

    /// Ends the current step, if there is one.
    #[inline(always)]
    pub(crate) fn end_step(&mut self, end: Mono) {
        match self.step {
            Step::Other => return,
            Step::Evaluating(start) => self.evaluations.push(Evaluation { start, end }),
            Step::Applying(range, start) => {
                self.entries.push(EntryRecord { step: EntryStep::Applied, range, start, end })
            }
            Step::Reading(ref run) => {
                self.answers.push(AnswerRun { milestones: Milestones { answered: end, ..run.milestones }, ..*run })
            }
        }
        self.step = Step::Other;
    }

    /// The consensus side has emitted an event.
    #[inline]
    pub(crate) fn consensus_event(&mut self, event: &StateEvent, now: Mono) {
        let (step, range) = match *event {
            StateEvent::Proposed { shard, index, count: count @ 1.., .. } => {
                (EntryStep::Proposed, Some(EntryRange { shard, first: index, last: index + count - 1 }))
            }
            StateEvent::Committed(shard, ref entries) => (EntryStep::Committed, range_of(shard, entries)),
            _ => return,
        };
        if let Some(range) = range {
            self.entries.push(EntryRecord { step, range, start: now, end: now });
        }
    }

    /// The log has written and synced a set.
    #[inline]
    pub fn synced(&mut self, set: &WriteSet, start: Mono, end: Mono) {
        for record in &set.records {
            if let Record::Entries { shard, entries } = record
                && let Some((first, last)) = entries.first().zip(entries.last())
            {
                let range = EntryRange { shard: *shard, first: first.index, last: last.index };
                self.entries.push(EntryRecord { step: EntryStep::Synced, range, start, end });
            }
        }
    }

    /// A peer's request was answered by a worker or a long read.
    pub fn answered(&mut self, peer: NodeId, id: u64, milestones: Milestones) {
        match self.answers.last_mut() {
            Some(run) if run.peer == peer && run.milestones == milestones => run.include(id),
            _ => self.answers.push(AnswerRun { peer, first_id: id, last_id: id, milestones, is_direct: false }),
        }
    }

    /// Whether there is nothing to flush.
    #[inline]
    pub fn is_empty(&self) -> bool {
        !self.is_in_step() && self.entries.is_empty() && self.evaluations.is_empty() && self.answers.is_empty()
    }

    /// Ends the current step, and moves all records into a worker's rings. Call it before the round's replies are sent.
    #[inline(always)]
    pub fn flush(&mut self, journal: &Journal, worker: usize, now: Mono) {
        if !self.is_empty() {
            self.flush_records(journal, worker, now);
        }
    }

    fn flush_records(&mut self, journal: &Journal, worker: usize, now: Mono) {
        self.end_step(now);
        let rings = journal.rings(worker);
        rings.entries.take(&mut self.entries, now);
        rings.evaluations.take(&mut self.evaluations, now);
        rings.answers.take(&mut self.answers, now);
    }
}

impl AnswerRun {
    fn include(&mut self, id: u64) {
        (self.first_id, self.last_id) = (self.first_id.min(id), self.last_id.max(id));
    }
}

fn range_of(shard: ShardId, entries: &[Entry]) -> Option<EntryRange> {
    Some(EntryRange { shard, first: entries.first()?.index, last: entries.last()?.index })
}
