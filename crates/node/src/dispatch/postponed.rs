//! Reads whose reply came from another node while this one had no memory for it. The reply is dropped, and the read is repeated once
//! memory is reserved for it.
//!
//! The later requests of its stream are *held* meanwhile. Reads among them that were in flight are repeated too, one at a time.
//! A read cannot be repeated once a later write was sent. So while slow clients use up the memory, writes are held behind reads.
//!
//! Invariant: a held request is later than every request of its stream that is in flight or parked.

use super::{DispatchOutput, Dispatcher, Flight, Stream};
use crate::memory::Reservation;
use cluster::Work;
use command::Fault;
use std::collections::VecDeque;
use stdx::Mono;

/// A read that waits for [`Dispatcher::resume`].
#[derive(Debug)]
pub struct Postponed {
    /// The `Forward` ID of the attempt whose reply was dropped.
    id: u64,
    stream: Stream,
}

/// The requests of one stream that may not be sent yet, in order. The connection bounds their number. They have no deadline.
#[derive(Debug)]
pub(super) struct Held<R> {
    pub flights: VecDeque<Flight<R>>,
    /// How many of the first are reads that are repeated.
    repeats: usize,
    /// The ID of the first, while it waits for memory.
    postponed: Option<u64>,
}

impl<R> Default for Held<R> {
    fn default() -> Held<R> {
        Held { flights: VecDeque::new(), repeats: 0, postponed: None }
    }
}

/// Whether it is a Redis read that leaves nothing changed at the leader. `EXEC` ends its watches.
pub(super) fn is_repeatable(work: &Work) -> bool {
    matches!(work, Work::Single(_) | Work::Everywhere { .. } | Work::Transaction { watched: false, .. })
        && work.is_read()
}

impl<R> Dispatcher<R> {
    /// Reports whether unread replies take much of the node's memory.
    pub fn set_slow_readers(&mut self, has_slow_readers: bool) {
        self.has_slow_readers = has_slow_readers;
    }

    /// Whether memory is reserved for the reply to this `Forward` ID.
    #[must_use]
    pub fn has_reply_memory(&self, id: u64) -> bool {
        self.forwarded.get(&id).is_some_and(|forwarded| forwarded.flight.reply_memory.is_some())
            || self.replica_reads.get(&id).is_some_and(|read| read.reply_memory.is_some())
    }

    /// Postpones a read, if it can be repeated. The caller then drops its reply, and must call [`Dispatcher::resume`].
    pub fn postpone(&mut self, id: u64) -> Option<Postponed> {
        if let Some(read) = self.replica_reads.get_mut(&id) {
            let request = &read.task.request;
            let postponed = Postponed { id, stream: (request.shard, request.session) };
            let can_repeat = is_repeatable(&request.work);
            read.waits |= can_repeat;
            return can_repeat.then_some(postponed);
        }
        let flight = &self.forwarded.get(&id)?.flight;
        let (stream, order) = (flight.stream(), flight.order);
        let repeatable_after = self.places.get(&stream)?.repeatable_after;
        let mut parked = self.parked.get(&stream.0).into_iter().flatten();
        if order <= repeatable_after || parked.any(|parked| parked.flight.stream() == stream) {
            return None;
        }
        let repeated = self.forwarded.iter().filter(|(_, f)| f.flight.order >= order && f.flight.stream() == stream);
        let mut attempts: Vec<(u64, u64)> = repeated.map(|(id, f)| (f.flight.order, *id)).collect();
        attempts.sort_unstable();
        let mut held = self.held.remove(&stream).unwrap_or_default();
        for (_, attempt) in attempts.into_iter().rev() {
            let Some(forwarded) = self.take(attempt) else { continue };
            // It becomes a new request.
            self.close(&forwarded.flight);
            held.flights.push_front(Flight {
                sequence: None,
                is_resend: false,
                reply_memory: None,
                ..forwarded.flight
            });
            held.repeats += 1;
        }
        held.postponed = Some(id);
        self.held.insert(stream, held);
        if let Some(place) = self.places.get_mut(&stream) {
            place.repeatable_after = repeatable_after;
        }
        Some(Postponed { id, stream })
    }

    /// Repeats a postponed read with memory for its reply. Without memory it is refused, with the reads that were to be repeated after it.
    pub fn resume(
        &mut self,
        Postponed { id, stream }: Postponed,
        memory: Option<Reservation>,
        now: Mono,
        out: &mut Vec<DispatchOutput<R>>,
    ) {
        if let Some(read) = self.replica_reads.remove(&id) {
            return self.resume_at_replica(read, memory, now, out);
        }
        // An earlier read of the stream may have been postponed since.
        let Some(held) = self.held.get_mut(&stream).filter(|held| held.postponed == Some(id)) else { return };
        held.postponed = None;
        if let (Some(memory), Some(first)) = (memory, held.flights.front_mut()) {
            first.reply_memory = Some(Box::new(memory));
        } else {
            let refused: Vec<_> = held.flights.drain(..std::mem::take(&mut held.repeats)).collect();
            refused.into_iter().for_each(|flight| self.fail(flight, Fault::Overloaded, out));
        }
        self.release(stream, now, out);
    }

    /// Whether a new request has to wait behind others of its stream.
    pub(super) fn must_hold(&self, flight: &Flight<R>) -> bool {
        let work = &flight.task.request.work;
        let would_pin_reads = || !is_repeatable(work) && self.has_reads_in_flight(flight.stream());
        (self.held.contains_key(&flight.stream()) || (self.has_slow_readers && would_pin_reads()))
            && !matches!(work, Work::Coordinate(_) | Work::Control(_))
    }

    fn has_reads_in_flight(&self, stream: Stream) -> bool {
        self.places.get(&stream).is_some_and(|place| place.count > place.writes)
    }

    /// Sends the held requests of a stream that need not wait any longer.
    pub(super) fn release(&mut self, stream: Stream, now: Mono, out: &mut Vec<DispatchOutput<R>>) {
        let Some(mut held) = self.held.remove(&stream) else { return };
        while held.postponed.is_none() {
            let waits = match held.repeats {
                0 => self.has_slow_readers && self.has_reads_in_flight(stream),
                _ => self.places.contains_key(&stream),
            };
            let Some(mut flight) = (!waits).then(|| held.flights.pop_front()).flatten() else { break };
            held.repeats = held.repeats.saturating_sub(1);
            flight.task.renew(now);
            self.send_in_order(flight, now, out);
        }
        if !held.flights.is_empty() {
            self.held.insert(stream, held);
        }
    }

    /// The same for all streams, whose requests may have left in other ways than by an answer.
    pub(super) fn release_all(&mut self, now: Mono, out: &mut Vec<DispatchOutput<R>>) {
        let streams: Vec<Stream> = self.held.keys().copied().collect();
        streams.into_iter().for_each(|stream| self.release(stream, now, out));
    }
}
