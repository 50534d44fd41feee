//! Handles the messages of splits and merges, and takes the parts of a copy into a new shard.

use super::merge::DecodedPayload;
use super::{Others, Resharding, size};
use crate::replica::{Context, Proposer, Step};
use bytes::Bytes;
use cluster::Handoff;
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

impl Resharding {
    /// Handles a message about a split or a merge.
    ///
    /// # Errors
    /// As `step`.
    pub fn receive<R: Clone>(
        &mut self,
        handoff: &Handoff,
        others: &mut Others<'_>,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Result<Reply, EngineError> {
        match handoff.clone() {
            Handoff::Middle => {
                let middle = size::middle(cx.state)?.map(|slot| Reply::Integer(slot.into()));
                return Ok(middle.unwrap_or_else(|| Reply::error("ERR the shard holds a single slot")));
            }
            Handoff::Ready { number } => self.merge.neighbour_ready(number, others, cx)?,
            Handoff::Merge(payload) => {
                let Some(records) = decode_records(payload.records) else { return Ok(MALFORMED) };
                let payload = DecodedPayload { number: payload.number, stamp_ms: payload.stamp_ms, records };
                self.merge.neighbour_retired(payload, cx.state)?;
            }
            Handoff::Restart(mark) => self.merge.restart_copy(mark, self.giving.as_mut(), cx.state)?,
            Handoff::Part { from, mark, records, .. } if !cx.handle().awaits_slots() => {
                let Some(part) = decode_records(records) else { return Ok(MALFORMED) };
                if let Some(answer) = self.merge.receive_part(from, mark, part, proposer, cx)? {
                    self.answer = Some((proposer.next_sequence(), from, answer));
                    proposer.seal(cx);
                }
            }
            // The outcome of pending proposals is unknown, so ignore the message: its sender repeats it.
            _ if !proposer.proposals.pending.is_empty() || !cx.handle().awaits_slots() => {}
            Handoff::Part { from, mark, is_last, records } => {
                let Some(batch) = decode_records(records) else { return Ok(MALFORMED) };
                self.take(from, Taken { mark, is_last }, batch, proposer, cx)?;
            }
            Handoff::Open { last, slots, stamp_ms } => {
                let taken = split::taken(&cx.state.store.read())?;
                // The copy must be complete, unless it was lost with a majority and an operator has accepted the loss.
                if taken != Some(Taken { mark: last, is_last: true }) && cx.handle().extent().recovered.is_none() {
                    return Ok(Reply::OK);
                }
                let batch = split::open(&cx.state.store.read(), slots)?;
                // Keys that expired in the old shard stay expired.
                cx.handle().time.advance_ms(cx.wall, stamp_ms);
                proposer.propose_alone(batch, Vec::new(), cx);
            }
            Handoff::Ack(_) => {}
        }
        Ok(Reply::OK)
    }

    /// Takes a part of a copy, if it is the next one.
    fn take<R: Clone>(
        &mut self,
        from: ShardId,
        taken: Taken,
        part: Batch,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Step {
        let mark = taken.mark;
        let before = split::taken(&cx.state.store.read())?.map(|taken| taken.mark);
        let (batch, mark) = match before {
            Some(before) if before == mark => {
                cx.send(from, Handoff::Ack(mark));
                return Ok(());
            }
            Some(before) if before.is_of(mark) && before.part + 1 == mark.part => (split::take(part, taken), mark),
            Some(before) if before > mark => return Ok(()),
            _ if mark.part != 1 => return Ok(()),
            // A new copy: delete the records of the previous one first.
            _ => match split::clear(&cx.state.store.read())? {
                Some(step) => (step, Mark { part: 0, ..mark }),
                None => (split::take(part, taken), mark),
            },
        };
        let sequence = proposer.propose_alone(batch, Vec::new(), cx);
        self.answer = Some((sequence, from, Handoff::Ack(mark)));
        Ok(())
    }
}
