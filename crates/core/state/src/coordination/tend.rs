//! What the leader does by itself: it ends leases whose time is over, draws the line of compaction as the settings say, and deletes
//! what lies behind it.

use super::keyspace::Keyspace;
use super::{Limits, compaction, lease};
use crate::ctx::Ctx;
use crate::env::Env;
use crate::proposal::{Leading, ProposalBuilder};
use crate::records::coordination::{Head, NOTES_KEY, Note};
use crate::reply::{Outcome, Stop};
use crate::txn::Txn;
use bytes::Bytes;
use command::Reply;
use etcd::etcdserverpb::CompactionRequest;
use std::time::Duration;
use storage::EngineError;

/// Records that one step of compaction deletes, about, while nobody writes.
const COLLECTED_MIN: usize = 2_000;
/// And at most, however much is written: some tens of milliseconds of the shard's time.
const COLLECTED_MAX: usize = 50_000;
/// Leases that one step ends.
const ENDED_MAX: usize = 200;
/// Parts of the time that history is kept, after each of which the revision is noted.
const NOTES: u64 = 10;
/// The longest time between two steps that counts as time in which the holders of leases were served: after a longer one this process
/// was stopped, or evaluated nothing, and nobody could renew.
pub(crate) const STEP_MAX: Duration = Duration::from_millis(500);

/// Since when the leader may count time, and what it knows of itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Watched {
    /// Time since the last step.
    pub elapsed: Duration,
    /// Whether it is certain to lead at this moment: else no lease ends.
    pub leads: bool,
    /// Records that were written since the last step.
    pub written: usize,
}

/// What a step left.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Tended {
    /// There is more to delete.
    pub more: bool,
    /// A lease is over, and the leader has to prove that it leads before it may end it.
    pub doubt: bool,
}

/// Which revision the keyspace had when, the oldest first. It is kept with the keyspace and told by the shard's time, which both go on
/// whoever leads: however short each reign is, history grows old.
struct History(Vec<Note>);

impl History {
    /// Notes the revision of the moment, unless one was noted a moment ago, and forgets what is at least `keep` old. The newest revision of
    /// that. Time since the last note counts as two parts of `keep` at most: a leader whose clock is far ahead ends no history.
    fn go_on(&mut self, present: Note, keep: Duration) -> Option<i64> {
        let keep_ms = u64::try_from(keep.as_millis()).unwrap_or(u64::MAX);
        let part_ms = keep_ms / NOTES;
        let unseen = self.0.last().map_or(0, |last| present.time_ms.saturating_sub(last.time_ms));
        let jumped = unseen.saturating_sub(part_ms.saturating_mul(2));
        self.0.iter_mut().for_each(|note| note.time_ms = (note.time_ms + jumped).min(present.time_ms));
        let is_past = |note: &Note, ms: u64| present.time_ms >= note.time_ms.saturating_add(ms);
        if self.0.last().is_none_or(|last| is_past(last, part_ms)) {
            self.0.push(present);
        }
        let old = self.0.partition_point(|note| is_past(note, keep_ms));
        self.0.drain(..old).next_back().map(|note| note.revision)
    }
}

impl ProposalBuilder {
    /// Takes one step of the keyspace's own work.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn tend(
        &mut self,
        on: &mut Leading<'_>,
        env: Env,
        limits: &Limits,
        watched: Watched,
    ) -> Result<Tended, EngineError> {
        let mut tended = Tended::default();
        self.run(on, env, |ctx| {
            tended.doubt = end_leases(ctx, watched)?;
            draw_line(ctx, limits)?;
            // Twice what was written, so that history which is compacted is gone sooner than more comes.
            let budget = (COLLECTED_MIN + 2 * watched.written).min(COLLECTED_MAX);
            tended.more = compaction::collect(ctx.txn()?, budget)?;
            Ok(Reply::Null)
        })?;
        Ok(tended)
    }
}

/// Ends leases whose time is over; whether it had to leave them because leadership is in doubt. What does not fit one entry is left to
/// the next step.
fn end_leases(ctx: &mut Ctx<'_>, watched: Watched) -> Outcome<bool> {
    lease::leases(ctx)?.advance(watched.elapsed.min(STEP_MAX).as_millis() as u64);
    for _ in 0..ENDED_MAX {
        let Some(id) = lease::leases(ctx)?.expired() else { return Ok(false) };
        if !watched.leads {
            return Ok(true);
        }
        if ctx.effects_bytes() >= lease::REVOKED_BYTES_MAX {
            return Ok(false);
        }
        match lease::revoke(ctx, id) {
            Ok(_) => {}
            // It is gone already.
            Err(Stop::Reply(_)) => lease::leases(ctx)?.remove(id),
            Err(stop) => return Err(stop),
        }
    }
    Ok(false)
}

fn draw_line(ctx: &mut Ctx<'_>, limits: &Limits) -> Outcome<()> {
    let time_ms = ctx.env.now_ms;
    let txn = ctx.txn()?;
    let head = Keyspace::open(txn)?.head;
    let by_count = limits.keep_revisions.map(|keep| head.revision.saturating_sub_unsigned(keep));
    let by_age = match limits.keep_history {
        Some(keep) => outdated(txn, &head, time_ms, keep)?,
        None => None,
    };
    let Some(revision) = by_count.max(by_age).filter(|revision| *revision > head.compacted.max(1)) else {
        return Ok(());
    };
    // Many small steps would each cost an entry.
    let enough = by_age.is_some() || revision - head.compacted >= COMPACTED_MIN;
    if enough {
        compaction::compact(txn, &CompactionRequest { revision, physical: false })?;
    }
    Ok(())
}

/// Revisions that automatic compaction by count forgets at once, at least.
const COMPACTED_MIN: i64 = 1_000;

/// The newest revision that is as old as history may become. It is told once.
fn outdated(txn: &mut Txn<'_>, head: &Head, time_ms: u64, keep: Duration) -> Outcome<Option<i64>> {
    let stored = txn.get(&NOTES_KEY)?.unwrap_or_else(|| Note::encode_all(&[]));
    let mut history = History(Note::decode_all(&stored)?);
    // Without any history that could grow old, an idle keyspace writes nothing.
    let found = if head.revision > head.compacted.max(1) {
        history.go_on(Note { time_ms, revision: head.revision }, keep)
    } else {
        history.0.clear();
        None
    };
    let noted = Note::encode_all(&history.0);
    if noted != stored {
        txn.put(Bytes::from_static(&NOTES_KEY), noted);
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::{History, Note};
    use std::time::Duration;

    #[test]
    fn history_is_as_old_as_asked_for() {
        let mut history = History(Vec::new());
        let mut found = Vec::new();
        for second in 0..250 {
            let present = Note { time_ms: second * 1000, revision: second as i64 };
            found.extend(history.go_on(present, Duration::from_secs(100)).map(|revision| (second, revision)));
            assert!(history.0.len() <= 11);
        }
        assert_eq!(found[..3], [(100, 0), (110, 10), (120, 20)]);
    }

    #[test]
    fn a_clock_that_jumps_ahead_ends_no_history() {
        let (mut history, keep) = (History(Vec::new()), Duration::from_secs(100));
        let mut at = |second: u64| history.go_on(Note { time_ms: second * 1000, revision: second as i64 }, keep);
        assert_eq!([0, 10, 20].map(&mut at), [None; 3]);
        let day = 86_400;
        let found = (0..=8).map(|n| at(day + 10 * n)).collect::<Vec<_>>();
        assert_eq!(found[..6], [None; 6]);
        assert_eq!(found[6..], [Some(0), Some(10), Some(20)], "the jump counts as 20 seconds");
    }
}
