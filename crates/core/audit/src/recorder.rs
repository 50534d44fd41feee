//! One node's events on their way to the log: rate limits, a bounded queue, and batches that are resent until they commit.

use crate::event::{Actor, Category, Event, KEYS_MAX, Outcome, Port};
use crate::limiter::Limiter;
use crate::message::Batch;
use bytes::Bytes;
use std::collections::VecDeque;
use stdx::codec::Put;
use stdx::{NodeId, WallMs};

/// A batch ends with the event that takes it to this size.
const BATCH_BYTES: usize = 1 << 20;
/// With this much queued, events of reads and writes are dropped and counted.
const QUEUE_BYTES_MAX: usize = 16 << 20;
/// Further space for all other events, so that audited load cannot displace them.
const RESERVE_BYTES: usize = 4 << 20;

/// Refusals: the window, and the events per window of one client and of all.
const REFUSAL_WINDOW_MS: u64 = 10_000;
const REFUSALS_PER_CLIENT: u32 = 10;
const REFUSALS_MAX: usize = 200;
/// The keys of a refusal, and the bytes of each name in it. Anybody can cause refusals, and large ones would push other records out.
const REFUSAL_KEYS_MAX: usize = 4;
const REFUSAL_NAME_BYTES_MAX: usize = 128;
/// Successful logins, likewise. On the HTTP and etcd ports each request logs in, so only a client's first one is recorded singly.
const LOGIN_WINDOW_MS: u64 = 60_000;
const REDIS_LOGINS_PER_CLIENT: u32 = 20;
const LOGINS_MAX: usize = 2_000;

/// An event's place in the queue, to ask whether it was written.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Ticket(u64);

/// What became of this process's events.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counts {
    /// Committed to the log.
    pub written: u64,
    /// Waiting to be written.
    pub queued: u64,
    /// The size of those that wait.
    pub queued_bytes: u64,
    /// Lost because the queue was full.
    pub dropped: u64,
    /// Counted instead of recorded, because of a rate limit.
    pub rate_limited: u64,
}

/// The queue of one process.
#[derive(Debug)]
pub struct Recorder {
    node: NodeId,
    /// Full batches and the one in flight, each with the ticket of its last event.
    sealed: VecDeque<(Bytes, Ticket)>,
    open: Vec<u8>,
    /// The number of batches that were committed.
    committed: u64,
    counts: Counts,
    /// Dropped events that no gap record reports yet.
    gap: u64,
    refusals: Limiter,
    logins: Limiter,
}

impl Recorder {
    /// An empty queue.
    #[must_use]
    pub fn new(node: NodeId) -> Recorder {
        Recorder {
            node,
            sealed: VecDeque::new(),
            open: Vec::new(),
            committed: 0,
            counts: Counts::default(),
            gap: 0,
            refusals: Limiter::new(REFUSAL_WINDOW_MS, REFUSALS_MAX),
            logins: Limiter::new(LOGIN_WINDOW_MS, LOGINS_MAX),
        }
    }

    /// Queues an event. Refusals and logins are subject to their rate limits. Returns `None` if it was left out or dropped.
    pub fn record(&mut self, event: Event) -> Option<Ticket> {
        let admitted = match (event.category, event.outcome) {
            (Category::Login, Outcome::Success) if event.actor.port == Port::Redis => {
                self.logins.admit(event, REDIS_LOGINS_PER_CLIENT)
            }
            (Category::Login, Outcome::Success) => self.logins.admit(event, 1),
            (Category::Login, _) | (_, Outcome::Denied) => self.refusals.admit(shortened(event), REFUSALS_PER_CLIENT),
            _ => Some(event),
        };
        self.push_admitted(admitted)
    }

    /// Queues an event that its client repeats often, at the rate of logins over HTTP.
    pub fn record_repeated(&mut self, event: Event) {
        let admitted = self.logins.admit(event, 1);
        self.push_admitted(admitted);
    }

    fn push_admitted(&mut self, event: Option<Event>) -> Option<Ticket> {
        self.counts.rate_limited += u64::from(event.is_none());
        self.push_event(&event?)
    }

    fn push_event(&mut self, event: &Event) -> Option<Ticket> {
        let is_data = matches!(event.category, Category::Read | Category::Write) && event.outcome != Outcome::Denied;
        if event.keys.len() <= KEYS_MAX {
            return self.push(&event.encode(), is_data);
        }
        let tickets: Vec<_> =
            event.keys.chunks(KEYS_MAX).map(|keys| self.push(&event.summary().encode(keys), is_data)).collect();
        tickets.last().copied().flatten()
    }

    /// Queues an encoded event. `is_data` says that it is of a read or a write. Returns `None` if the queue is full.
    pub fn push(&mut self, encoded: &[u8], is_data: bool) -> Option<Ticket> {
        if self.counts.queued_bytes as usize >= QUEUE_BYTES_MAX + if is_data { 0 } else { RESERVE_BYTES } {
            self.counts.dropped += 1;
            self.gap += 1;
            return None;
        }
        let before = self.open.len();
        self.open.put_bytes(encoded);
        self.counts.queued += 1;
        self.counts.queued_bytes += (self.open.len() - before) as u64;
        if self.open.len() >= BATCH_BYTES {
            self.seal();
        }
        Some(self.latest())
    }

    fn seal(&mut self) {
        let mut events = std::mem::take(&mut self.open);
        events.shrink_to_fit();
        self.sealed.push_back((events.into(), self.latest()));
    }

    /// The ticket of the latest event.
    #[must_use]
    pub fn latest(&self) -> Ticket {
        Ticket(self.counts.written + self.counts.queued)
    }

    /// Whether the event with this ticket is committed.
    #[must_use]
    pub fn is_written(&self, ticket: Ticket) -> bool {
        ticket.0 <= self.counts.written
    }

    /// Whether half of the queue is taken. The other half is for the requests that are in flight then.
    #[must_use]
    pub fn is_backlogged(&self) -> bool {
        self.counts.queued_bytes as usize >= QUEUE_BYTES_MAX / 2
    }

    /// Whether a full batch is waiting.
    #[must_use]
    pub fn has_full_batch(&self) -> bool {
        !self.sealed.is_empty()
    }

    /// Queues the counts of what the rate limits left out, without waiting for the end of their windows.
    pub fn close_windows(&mut self) {
        for event in [self.refusals.close(), self.logins.close()].concat() {
            self.push_event(&event);
        }
    }

    /// The batch to send: the same one until `committed` is called for it. Also queues the counts and the gap record that are due.
    pub fn next_batch(&mut self, writer: u64, now: WallMs) -> Option<Batch> {
        let due = [&mut self.refusals, &mut self.logins].into_iter().filter(|limiter| limiter.is_due(now));
        for event in due.flat_map(Limiter::close).collect::<Vec<_>>() {
            self.push_event(&event);
        }
        if self.gap > 0 && (self.counts.queued_bytes as usize) < QUEUE_BYTES_MAX {
            let gap = Event::new(Actor::NODE, Category::System, "gap").with_outcome(Outcome::Failure);
            let count = std::mem::take(&mut self.gap);
            self.push_event(&Event { time: now, node: self.node, count, ..gap });
        }
        if self.sealed.is_empty() && !self.open.is_empty() {
            self.seal();
        }
        let (events, _) = self.sealed.front()?;
        Some(Batch { writer, number: self.committed + 1, events: events.clone() })
    }

    /// The log has committed the batch with this number.
    pub fn committed(&mut self, number: u64) {
        if number == self.committed + 1
            && let Some((events, last)) = self.sealed.pop_front()
        {
            self.committed = number;
            self.counts.queued -= last.0 - self.counts.written;
            self.counts.queued_bytes -= events.len() as u64;
            self.counts.written = last.0;
        }
    }

    /// What became of the events so far.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.counts
    }
}

fn shortened(mut refusal: Event) -> Event {
    refusal.keys.truncate(REFUSAL_KEYS_MAX);
    // A login's namespaces are not the client's text, and decide which tenant sees the record.
    let namespace = (refusal.category != Category::Login).then_some(&mut refusal.namespace);
    let names = refusal.keys.iter_mut().chain([&mut refusal.action]).chain(namespace);
    names.for_each(|name| name.truncate(REFUSAL_NAME_BYTES_MAX));
    refusal.detail.truncate(2 * REFUSAL_NAME_BYTES_MAX);
    refusal
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::tests::write;
    use crate::{Block, Position};

    fn drain(recorder: &mut Recorder, now_ms: u64) -> Vec<Event> {
        let mut events = Vec::new();
        while let Some(batch) = recorder.next_batch(1, WallMs(now_ms)) {
            let block = Block { previous: Position::default(), newest: WallMs(0), events: batch.events };
            events.extend(block.records().unwrap().into_iter().map(|record| record.event));
            recorder.committed(batch.number);
        }
        events
    }

    fn refusal(source: &str) -> Event {
        Event::login(Actor::anonymous(&source, Port::Redis), Outcome::Denied)
    }

    #[test]
    fn a_batch_stays_the_same_until_it_is_committed() {
        let mut recorder = Recorder::new(NodeId(1));
        let first = recorder.record(write(b"a", 1)).unwrap();
        let batch = recorder.next_batch(1, WallMs(1));
        let second = recorder.record(write(b"b", 1)).unwrap();
        assert_eq!(recorder.next_batch(1, WallMs(2)), batch);
        recorder.committed(1);
        assert!(recorder.is_written(first) && !recorder.is_written(second));
        assert_eq!(drain(&mut recorder, 3), [write(b"b", 1)]);
        assert_eq!(recorder.counts(), Counts { written: 2, ..Counts::default() });
    }

    #[test]
    fn a_flood_of_refusals_is_counted_and_hides_no_other_host() {
        let mut recorder = Recorder::new(NodeId(1));
        (0..1000).for_each(|port| _ = recorder.record(refusal(&format!("flood:{port}"))));
        assert!(recorder.record(refusal("other:1")).is_some());
        assert_eq!(drain(&mut recorder, 1).len(), 11);
        assert_eq!(drain(&mut recorder, REFUSAL_WINDOW_MS).iter().map(|event| event.count).collect::<Vec<_>>(), [990]);
    }

    #[test]
    fn a_refusal_is_one_small_record() {
        let mut recorder = Recorder::new(NodeId(1));
        let keys = vec![Bytes::from(vec![b'k'; 5000]); 200];
        recorder.record(Event { keys, ..write(b"", 1).with_detail([b'd'; 5000]).with_outcome(Outcome::Denied) });
        assert!(recorder.counts().queued == 1 && recorder.counts().queued_bytes < 1000);
    }

    #[test]
    fn refusals_from_many_hosts_are_bounded_and_all_counted() {
        let mut recorder = Recorder::new(NodeId(1));
        (0..5000).for_each(|host| _ = recorder.record(refusal(&format!("{}:1", host % 1000))));
        let events = drain(&mut recorder, REFUSAL_WINDOW_MS);
        assert_eq!(events.len(), 2 * REFUSALS_MAX + 1);
        assert_eq!(events.iter().map(|event| event.count).sum::<u64>(), 5000);
    }

    #[test]
    fn a_full_queue_drops_data_events_first_and_reports_the_gap() {
        let mut recorder = Recorder::new(NodeId(1));
        let large = write(b"k", 1).with_detail([0; 8000]).encode();
        while recorder.push(&large, true).is_some() {}
        assert!(recorder.record(write(b"k", 1)).is_none() && recorder.is_backlogged());
        assert!(recorder.record(Event::new(Actor::NODE, Category::Admin, "check")).is_some());
        let gap = drain(&mut recorder, 1).pop().unwrap();
        assert_eq!((&gap.action[..], gap.count, recorder.counts().dropped), (&b"gap"[..], 2, 2));
    }

    #[test]
    fn no_key_is_lost_to_the_limit_per_event() {
        let mut recorder = Recorder::new(NodeId(1));
        let keys: Vec<Bytes> = (0..200).map(|n| n.to_string().into()).collect();
        recorder.record(Event { keys: keys.clone(), ..write(b"", 1) });
        assert_eq!(drain(&mut recorder, 1).into_iter().flat_map(|event| event.keys).collect::<Vec<_>>(), keys);
    }
}
