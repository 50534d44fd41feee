//! Reads whose reply came from another node while this one had no memory for it. The reply is dropped, and the read is sent again
//! once memory is reserved for it.
//!
//! Invariant: a postponed read is the only request of its stream in flight. It fails before a later one is sent.

use super::{DispatchOutput, Dispatcher, Parked};
use crate::memory::Reservation;
use cluster::Work;
use command::Fault;
use stdx::Mono;

impl<R> Dispatcher<R> {
    /// Keeps a Redis read in flight without a deadline, if it can be repeated. The caller then drops its reply, and must call
    /// [`Dispatcher::resume`].
    pub fn postpone(&mut self, id: u64) -> bool {
        let Some(forwarded) = self.forwarded.get_mut(&id) else { return false };
        let (flight, work) = (&forwarded.flight, &forwarded.flight.task.request.work);
        let is_repeatable = matches!(work, Work::Single(_)) && work.is_read() && flight.reply_memory.is_none();
        let Some(place) = self.places.get_mut(&flight.stream()).filter(|place| is_repeatable && place.count == 1)
        else {
            return false;
        };
        (place.postponed, forwarded.waits) = (Some(id), true);
        true
    }

    /// Sends a postponed read again with memory for its reply, or refuses it if there is none.
    pub fn resume(&mut self, id: u64, memory: Option<Reservation>, now: Mono, out: &mut Vec<DispatchOutput<R>>) {
        let Some(mut flight) = self.take(id).map(|forwarded| forwarded.flight) else { return };
        assert!(!self.places.contains_key(&flight.stream()), "a postponed read is alone in its stream");
        let Some(memory) = memory else { return self.fail(flight, Fault::Overloaded, out) };
        flight.reply_memory = Some(Box::new(memory));
        flight.task.renew(now);
        self.route(Parked { flight, since: now, not_before: now }, now, out);
    }
}
