//! Reads and checks everything in a timeline.

use crate::catalog::Round;
use crate::{Archive, Error, StoreError, Timeline, body};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use stdx::WallMs;
use stdx::codec::DecodeError;

/// Checking stops after this many problems.
const PROBLEMS_MAX: usize = 100;

/// What was read, and what is wrong with it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Verified {
    /// Rounds and data objects.
    pub objects: u64,
    /// The size of the data objects in the store.
    pub stored_bytes: u64,
    /// Records of full backups.
    pub records: u64,
    /// Log entries.
    pub entries: u64,
    /// Missing, damaged and archived objects.
    pub problems: Vec<Error>,
}

impl Verified {
    /// Keeps an error that is about the backup. Any other one ends the check.
    fn note<T>(&mut self, result: Result<T, Error>) -> Result<Option<T>, Error> {
        match result {
            Err(
                error @ (Error::Damaged { .. }
                | Error::NotRestorable(_)
                | Error::Store(StoreError::NotFound(_) | StoreError::Archived(_))),
            ) => {
                if !self.problems.contains(&error) {
                    self.problems.push(error);
                }
                Ok(None)
            }
            other => other.map(Some),
        }
    }

    fn count_records(&mut self, bytes: Bytes) -> Result<(), DecodeError> {
        body::records(bytes).try_for_each(|batch| batch.map(|batch| self.records += batch.ops.len() as u64))
    }

    fn count_entries(&mut self, bytes: Bytes, mut spans: BTreeMap<u32, (u64, u64)>) -> Result<(), DecodeError> {
        for entry in body::entries(bytes) {
            let entry = entry?;
            let span = spans.get_mut(&entry.shard).filter(|(after, last)| *after < entry.index && entry.index <= *last);
            span.ok_or(DecodeError::Malformed("an entry outside the listed ones"))?.0 = entry.index;
            self.entries += 1;
        }
        Ok(())
    }
}

impl Archive {
    /// Decrypts and decodes every object that a timeline lists, and plans a restore at both ends of each full backup's span.
    ///
    /// # Errors
    /// The check could not be completed: the store failed, or the key is wrong.
    pub fn verify(&self, timeline: &Timeline, progress: &mut dyn FnMut(&Verified)) -> Result<Verified, Error> {
        let mut verified = Verified { problems: timeline.damage.iter().cloned().collect(), ..Verified::default() };
        let first = timeline.summary.fulls.first().map_or(timeline.head, |full| full.first_round);
        self.rounds(timeline, first..=timeline.head, |_, round| {
            verified.objects += 1;
            if let Some(round) = verified.note(round)? {
                self.verify_objects(timeline, &round, &mut verified, progress)?;
            }
            Ok(if verified.problems.len() < PROBLEMS_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        let starts: Vec<u64> = timeline.summary.fulls.iter().filter_map(|full| full.from_ms).collect();
        let ends = starts.iter().skip(1).map(|next| next.saturating_sub(1)).chain([timeline.summary.until_ms]);
        for (start, end) in starts.iter().zip(ends) {
            for time in [*start, end] {
                verified.note(self.plan_in(timeline, Some(WallMs(time)), &[]))?;
            }
        }
        Ok(verified)
    }

    fn verify_objects(
        &self,
        timeline: &Timeline,
        round: &Round,
        verified: &mut Verified,
        progress: &mut dyn FnMut(&Verified),
    ) -> Result<(), Error> {
        let chunks = round.chunks.iter().map(|chunk| (&chunk.object, None));
        let (objects, spans): (Vec<_>, Vec<_>) =
            chunks.chain(round.logs.iter().map(|log| (&log.object, Some(&log.spans)))).unzip();
        for ((object, spans), (name, bytes)) in objects.iter().zip(spans).zip(self.bodies(timeline, &objects)) {
            let checked = bytes.and_then(|bytes| {
                let counted = match spans {
                    Some(spans) => verified.count_entries(bytes, spans.clone()),
                    None => verified.count_records(bytes),
                };
                counted.map_err(|why| Error::damaged(&name, why))
            });
            verified.note(checked)?;
            verified.objects += 1;
            verified.stored_bytes = verified.stored_bytes.saturating_add(object.stored_bytes);
            progress(verified);
        }
        Ok(())
    }
}
