//! Handles the messages of splits and merges, and takes the parts of a copy into a new shard.

use super::merge::DecodedPayload;
use crate::io::{StateOutput, Task};
use crate::worker::state_side::context::Context;
use crate::worker::state_side::shard::{Shard, Step};
use bytes::Bytes;
use cluster::{Control, Handoff, Work};
use command::Reply;
use state::split::{self, Mark, Taken};
use stdx::ShardId;
use stdx::codec::Reader;
use storage::{Batch, EngineError};

const MALFORMED: Reply = Reply::error("ERR the records of a split or merge do not decode");

fn decode_records(records: Bytes) -> Option<Batch> {
    let mut r = Reader::new(records);
    Batch::decode(&mut r).ok().filter(|_| r.finish().is_ok())
}

impl<R: Clone> Shard<R> {
    /// As leader, handles a message about a split or a merge. Returns `None` for any other task.
    ///
    /// # Errors
    /// As `pursue_split`.
    pub fn handle_handoff(&mut self, task: &Task<R>, cx: &mut Context<'_, R>) -> Result<Option<Reply>, EngineError> {
        let Work::Control(Control::Handoff(handoff)) = &task.request.work else { return Ok(None) };
        match handoff.clone() {
            Handoff::Middle => {
                let middle = self.middle()?.map(|slot| Reply::Integer(slot.into()));
                return Ok(Some(middle.unwrap_or_else(|| Reply::error("ERR the shard holds a single slot"))));
            }
            Handoff::Ready { number } => self.handle_merge_ready(number, cx.now, cx.out)?,
            Handoff::Merge(payload) => {
                let Some(records) = decode_records(payload.records) else { return Ok(Some(MALFORMED)) };
                self.handle_merge_payload(DecodedPayload {
                    number: payload.number,
                    stamp_ms: payload.stamp_ms,
                    records,
                })?;
            }
            Handoff::Restart(mark) => self.restart_copy(mark)?,
            Handoff::Part { from, mark, records, .. } if !self.handle.awaits_slots() => {
                let Some(part) = decode_records(records) else { return Ok(Some(MALFORMED)) };
                self.receive_part(from, mark, part, cx)?;
            }
            // The outcome of pending proposals is unknown, so ignore the message: its sender repeats it.
            _ if !self.pending.is_empty() || !self.handle.awaits_slots() => {}
            Handoff::Part { from, mark, is_last, records } => {
                let Some(batch) = decode_records(records) else { return Ok(Some(MALFORMED)) };
                self.take(from, Taken { mark, is_last }, batch, cx)?;
            }
            Handoff::Open { last, slots, stamp_ms } => {
                let taken = split::taken(&self.replica.read())?;
                // The copy must be complete, unless it was lost with a majority and an operator has accepted the loss.
                if taken != Some(Taken { mark: last, is_last: true }) && self.handle.extent().recovered.is_none() {
                    return Ok(Some(Reply::OK));
                }
                let batch = split::open(&self.replica.read(), slots)?;
                // Keys that expired in the old shard stay expired.
                self.handle.time.advance_ms(cx.wall, stamp_ms);
                self.log_alone(batch, Vec::new(), cx);
            }
            Handoff::Ack(_) => {}
        }
        Ok(Some(Reply::OK))
    }

    /// Takes a part of a copy, if it is the next one.
    fn take(&mut self, from: ShardId, taken: Taken, part: Batch, cx: &mut Context<'_, R>) -> Step {
        let mark = taken.mark;
        let before = split::taken(&self.replica.read())?.map(|taken| taken.mark);
        let (batch, mark) = match before {
            Some(before) if before == mark => {
                cx.out.push(StateOutput::SendControl(from, Handoff::Ack(mark).into()));
                return Ok(());
            }
            Some(before) if before.is_of(mark) && before.part + 1 == mark.part => (split::take(part, taken), mark),
            Some(before) if before > mark => return Ok(()),
            _ if mark.part != 1 => return Ok(()),
            // A new copy: delete the records of the previous one first.
            _ => match split::clear(&self.replica.read())? {
                Some(step) => (step, Mark { part: 0, ..mark }),
                None => (split::take(part, taken), mark),
            },
        };
        let sequence = self.log_alone(batch, Vec::new(), cx);
        self.split.owed = sequence.map(|sequence| (sequence, from, Handoff::Ack(mark)));
        Ok(())
    }
}
