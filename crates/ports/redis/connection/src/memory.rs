//! A connection's share of the memory budget.
//!
//! A request is admitted when its first `LARGE_BYTES` have arrived, so a length that is only claimed takes nothing. Without memory the
//! socket is not read until the request leaves the wait queue. If that takes longer than `timeouts.busy`, the request is
//! answered with `BUSY` and dropped as it arrives, and the connection goes on.
//!
//! A slow sender loses its reservation, and its request is parked. If that grows while memory is short, it waits in the queue again.

use super::{Connection, Delivery, Demand, Effect, ReplyOptions, Shell};
use command::{Fault, Reply};
use node::{LARGE_BYTES, WRITE_COPIES};
use std::time::Duration;
use stdx::Mono;

/// How long memory stays reserved for the rest of an admitted word. After that only the bytes received count, so a slow sender
/// delays no other client.
const RESERVATION_TIME: Duration = Duration::from_secs(2);
/// The reservation ends sooner if less than `LARGE_BYTES` arrive in this time.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// How far the request that is being received has come.
#[derive(Clone, Copy)]
pub(super) enum Admission {
    /// It is not large so far.
    Small,
    /// It is in the wait queue for memory, perhaps after an earlier admission.
    Waiting { was_admitted: bool },
    /// It is being read, at first with memory reserved for the rest of its current word.
    Admitted(Option<Reserved>),
}

/// The terms on which memory stays reserved.
#[derive(Clone, Copy)]
pub(super) struct Reserved {
    until: Mono,
    review_at: Mono,
    /// The bytes of the request that had arrived at the last review.
    received: usize,
}

impl Admission {
    /// Whether memory is reserved for all of the current word.
    #[inline]
    pub(super) fn is_reserved(&self) -> bool {
        matches!(self, Admission::Admitted(Some(_)))
    }

    #[inline]
    pub(super) fn is_waiting(&self) -> bool {
        matches!(self, Admission::Waiting { .. })
    }

    /// When that reservation is reviewed next.
    #[inline]
    pub(super) fn deadline(&self) -> Option<Mono> {
        if let Admission::Admitted(Some(reserved)) = self { Some(reserved.review_at) } else { None }
    }

    /// Ends the reservation if its time is over or the sender has stalled. `received` bytes of the request have arrived.
    pub(super) fn review(&mut self, received: usize, now: Mono) {
        if let Admission::Admitted(reserved) = self {
            let lasts = |before: &Reserved| now < before.until && received >= before.received + LARGE_BYTES;
            let renew = |before| Reserved { review_at: now + PROGRESS_INTERVAL, received, ..before };
            *reserved = reserved.filter(lasts).map(renew);
        }
    }
}

/// The memory that a connection holds because its client does not read.
pub struct Unread {
    /// Bytes of replies.
    pub reply_bytes: usize,
    /// Bytes of pushes.
    pub push_bytes: usize,
    /// Bytes that show progress in this wake. Working off the input counts too, even if its replies are small.
    pub progress_bytes: u64,
}

impl<S: Shell> Connection<S> {
    /// Decides about the request that is being received. Returns whether it was refused.
    pub(super) fn admit(&mut self) -> bool {
        let own = self.memory.bytes();
        match self.admission {
            _ if self.decoder.bytes_held(&self.input) < LARGE_BYTES => {
                if std::mem::replace(&mut self.admission, Admission::Small).is_waiting() {
                    self.effects.push(Effect::AwaitMemory(None));
                }
            }
            Admission::Small if !self.shell.lacks_memory(Demand::NewRequest, own) => self.reserve_request(),
            // Transactions that hold memory would wait for each other.
            Admission::Small if self.state.queued_bytes() >= LARGE_BYTES => {
                if self.memory.budget().refuses_without(own) {
                    self.refuse_request();
                    return true;
                }
                self.reserve_request();
            }
            Admission::Small => self.await_memory(false),
            Admission::Admitted(None) if self.must_wait_again() => self.await_memory(true),
            // A request of many words grows beyond its reservation.
            Admission::Admitted(_) if self.has_grown() && self.shell.lacks_memory(Demand::GrownRequest, own) => {
                self.refuse_request();
                return true;
            }
            Admission::Waiting { .. } | Admission::Admitted(_) => {}
        }
        false
    }

    /// Whether the request has outgrown what was reserved for it.
    fn has_grown(&self) -> bool {
        self.held_bytes() > self.memory.bytes() + LARGE_BYTES
    }

    /// Whether a parked request goes on while memory is short. One of a large transaction does not wait, as at its admission.
    fn must_wait_again(&self) -> bool {
        self.has_grown()
            && self.state.queued_bytes() < LARGE_BYTES
            && self.memory.budget().is_crowded_without(self.memory.bytes())
    }

    fn await_memory(&mut self, was_admitted: bool) {
        self.admission = Admission::Waiting { was_admitted };
        self.account();
        self.effects.push(Effect::AwaitMemory(Some(self.memory.blocking_bytes())));
    }

    pub(super) fn end_memory_wait(&mut self, is_granted: bool) {
        if is_granted {
            self.reserve_request();
        } else {
            self.refuse_request();
        }
    }

    /// Admits the request, and reserves at once for its current word, which would otherwise count as unforeseen growth.
    fn reserve_request(&mut self) {
        let (now, received) = (self.shell.now(), self.input.len());
        let reserved = Reserved { until: now + RESERVATION_TIME, review_at: now + PROGRESS_INTERVAL, received };
        self.admission = Admission::Admitted(Some(reserved));
        self.account();
    }

    /// Answers the request that is being received with `BUSY`.
    fn refuse_request(&mut self) {
        self.admission = Admission::Small;
        if self.decoder.abandon(&mut self.input) {
            let reply = Reply::from(Fault::Overloaded);
            self.state.refuse_request(self.shell.gateway(), &reply);
            self.reply(reply, None, ReplyOptions::plain(self.version()));
        }
    }

    /// Brings the reservation up to date.
    pub(super) fn account(&mut self) {
        let is_parked = matches!(self.admission, Admission::Waiting { .. } | Admission::Admitted(None));
        self.memory.resize_with_parked(self.held_bytes(), if is_parked { self.input_bytes() } else { 0 });
    }

    /// The memory of the request that is being received. From its admission on, that includes the copies that it will need.
    fn input_bytes(&self) -> usize {
        match self.admission {
            Admission::Small | Admission::Waiting { was_admitted: false } => self.input.len(),
            Admission::Waiting { was_admitted: true } | Admission::Admitted(None) => self.input.len() * WRITE_COPIES,
            Admission::Admitted(Some(_)) => (self.input.len() + self.decoder.bytes_wanted(&self.input)) * WRITE_COPIES,
        }
    }

    fn held_bytes(&self) -> usize {
        let requests = self.input_bytes()
            + self.run.bytes()
            + self.in_flight.bytes * WRITE_COPIES
            + self.state.queued_bytes() * WRITE_COPIES;
        requests + self.output.reply_bytes() + self.pipeline.ready_bytes()
    }

    /// Bytes of replies that the client has not read.
    pub(super) fn unread_bytes(&self) -> usize {
        self.output.unwritten() + self.pipeline.ready_bytes()
    }

    /// Whether some output is not written yet.
    pub fn has_output(&self) -> bool {
        !self.output.is_empty()
    }

    /// What the backlog of a stalled connection is charged with.
    pub fn unread(&self) -> Unread {
        Unread {
            reply_bytes: self.output.reply_bytes() + self.pipeline.ready_bytes(),
            push_bytes: self.output.push_bytes(),
            progress_bytes: self.activity.sent + if self.output.is_empty() { self.activity.received } else { 0 },
        }
    }

    /// Whether a large reply has to give way to `BUSY`. Only that of a read can.
    pub(super) fn cannot_hold(&self, delivery: &Delivery<S::Hop>) -> bool {
        let (Some(memory), Ok(reply)) = (&delivery.memory, &delivery.answer) else { return false };
        let (unread, own) = (self.unread_bytes(), self.memory.bytes() + memory.bytes());
        let has_backlog = unread >= LARGE_BYTES;
        let exceeds_limit = has_backlog && unread + reply.size_bytes() > self.shell.gateway().settings.output_limit();
        let lacks_memory =
            || self.shell.lacks_memory(Demand::Reply, own) || (has_backlog && memory.budget().is_exhausted());
        self.pipeline.is_read(delivery.slot) && (exceeds_limit || (!delivery.is_admitted && lacks_memory()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of reviews that a reservation survives, if so many bytes arrive between two.
    fn reviews_survived(bytes: usize) -> u32 {
        let reserved = Reserved { until: Mono(0) + RESERVATION_TIME, review_at: Mono(0), received: LARGE_BYTES };
        let mut admission = Admission::Admitted(Some(reserved));
        let survives = |review: &u32| {
            admission.review(LARGE_BYTES + bytes * *review as usize, Mono(0) + PROGRESS_INTERVAL * *review);
            admission.is_reserved()
        };
        (1..).take_while(survives).last().unwrap_or(0)
    }

    #[test]
    fn a_reservation_lasts_while_its_sender_makes_progress_and_for_a_limited_time() {
        assert_eq!([0, LARGE_BYTES - 1, LARGE_BYTES].map(reviews_survived), [0, 0, 7]);
    }
}
