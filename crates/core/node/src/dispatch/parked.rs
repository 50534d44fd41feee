//! Parked requests: they wait for a leader, a link or a retry delay, and follow their slots meanwhile.

use super::forwarded::Forwarded;
use super::{DispatchOutput, Dispatcher, FORWARDED_MAX, Flight, PARKED_MAX, Parked, Stream, differ_in_slot};
use cluster::Work;
use command::Fault;
use std::collections::{BTreeMap, BTreeSet};
use stdx::Mono;

impl<R> Dispatcher<R> {
    /// Parks a request, in order of arrival.
    pub(super) fn park(&mut self, mut parked: Parked<R>, out: &mut Vec<DispatchOutput<R>>) {
        let flight = &mut parked.flight;
        if let Some(how) = flight.task.ended() {
            return self.end_wait(parked.flight, how, out);
        }
        let former = flight.stream();
        if let Err(fault) = self.shared.table().follow_slots(&mut flight.task.request) {
            return self.fail(parked.flight, fault, out);
        }
        if flight.task.request.shard != former.0
            && (self.has_related_in_flight(former, flight) || self.is_preceded(former, flight))
        {
            // It stays at the former shard until the outcome of those requests is known. The next `unpark` checks again.
            flight.task.request.shard = former.0;
            self.map_version = 0;
        }
        // Requests that were forwarded before are bounded by `FORWARDED_MAX`.
        if self.parked_count >= PARKED_MAX + flight.sequence.map_or(0, |_| FORWARDED_MAX) {
            return self.fail(parked.flight, Fault::Overloaded, out);
        }
        self.parked_count += 1;
        let queue = self.parked.entry(flight.task.request.shard).or_default();
        let at = queue.iter().rposition(|p| p.flight.order < flight.order).map_or(0, |at| at + 1);
        queue.insert(at, parked);
    }

    /// Whether `stream` has forwarded requests that must stay in order with `flight`, whichever shard has its slot.
    fn has_related_in_flight(&self, stream: Stream, flight: &Flight<R>) -> bool {
        let matters = |f: &Forwarded<R>| f.flight.stream() == stream && !self.is_unordered(stream, &f.flight, flight);
        self.streams.contains_key(&stream) && self.forwarded.values().any(matters)
    }

    /// Whether an earlier request of `stream` is parked and has yet to follow the current map. By the time that it does, a merge may keep
    /// it at its shard, so `later` must not leave first.
    fn is_preceded(&self, stream: Stream, later: &Flight<R>) -> bool {
        let precedes = |p: &Parked<R>| p.flight.precedes(later, stream) && !self.is_unordered(stream, &p.flight, later);
        self.map_version != self.shared.table().map.version
            && self.parked.get(&stream.0).is_some_and(|queue| queue.iter().any(precedes))
    }

    fn is_unordered(&self, (shard, _): Stream, one: &Flight<R>, other: &Flight<R>) -> bool {
        differ_in_slot(one, other) && self.shared.table().is_sharded(shard)
    }

    /// The order of each stream's latest forwarded request.
    fn latest_forwarded(&self) -> BTreeMap<Stream, u64> {
        let mut latest = BTreeMap::new();
        for f in self.forwarded.values() {
            let order: &mut u64 = latest.entry(f.flight.stream()).or_default();
            *order = f.flight.order.max(*order);
        }
        latest
    }

    /// Routes the parked requests whose leader is reachable, in order, and fails requests that have waited too long.
    pub(super) fn unpark(&mut self, now: Mono, out: &mut Vec<DispatchOutput<R>>) {
        if self.parked_count == 0 {
            return;
        }
        let table = self.shared.table();
        if std::mem::replace(&mut self.map_version, table.map.version) != table.map.version && table.map.next_shard > 0
        {
            self.parked_count = 0;
            for parked in std::mem::take(&mut self.parked).into_values().flatten() {
                self.park(parked, out);
            }
        }
        let latest = self.latest_forwarded();
        for (shard, mut queue) in std::mem::take(&mut self.parked) {
            let reachable = table.shards.get(&shard).and_then(|h| h.leader()).is_some_and(|l| self.reaches(l));
            // A request blocks its queue until its retry delay has passed and its successors have returned.
            let is_due = |Parked { flight, not_before, .. }: &&Parked<R>| {
                reachable
                    && now >= *not_before
                    && latest.get(&flight.stream()).is_none_or(|order| *order <= flight.order)
            };
            let staying = queue.split_off(queue.iter().take_while(is_due).count());
            let mut streams: Option<BTreeSet<Stream>> = None;
            for mut parked in queue {
                self.parked_count -= 1;
                let streams = streams.get_or_insert_with(|| staying.iter().map(|p| p.flight.stream()).collect());
                let has_successors = streams.contains(&parked.flight.stream())
                    && !matches!(parked.flight.task.request.work, Work::Control(_));
                parked.flight.has_parked_successors = has_successors;
                let outputs = out.len();
                self.route(parked, now, out);
                let is_untracked = matches!(out.get(outputs), Some(DispatchOutput::Local { .. }));
                assert!(!(has_successors && is_untracked), "a request stays tracked while its successors are parked");
            }
            for parked in staying {
                let flight = &parked.flight;
                // A resend waits until its deadline, because giving up leaves an outcome unknown.
                if now >= flight.task.deadline || (!flight.is_resend && now.since(parked.since) >= self.leader_wait) {
                    self.parked_count -= 1;
                    self.fail(parked.flight, Fault::NoLeader, out);
                } else {
                    self.parked.entry(shard).or_default().push_back(parked);
                }
            }
        }
    }
}
