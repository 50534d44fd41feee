//! The event queue: events by virtual time, and those of one moment in the order in which they were added.
//!
//! Most events are due within a millisecond. Much later ones, such as the clients' timeouts, have a heap of their own,
//! which keeps the busy heap small.

use super::Event;
use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::time::Duration;
use stdx::Mono;

/// Later events go to the second heap.
const SOON: Duration = Duration::from_millis(50);

/// Events to come.
#[derive(Default)]
pub struct Agenda {
    soon: BinaryHeap<Entry>,
    later: BinaryHeap<Entry>,
    count: u64,
    /// When the latest event happened.
    now: Mono,
}

struct Entry {
    at: Mono,
    number: u64,
    event: Event,
}

impl Agenda {
    /// Schedules an event.
    pub fn add(&mut self, at: Mono, event: Event) {
        self.count += 1;
        let entry = Entry { at, number: self.count, event };
        if at > self.now + SOON { self.later.push(entry) } else { self.soon.push(entry) }
    }

    /// The next event, if it happens by `end`.
    pub fn next(&mut self, end: Mono) -> Option<(Mono, Event)> {
        // The greatest entry is the next one, and `None` is less than any entry.
        let heap = if self.soon.peek() >= self.later.peek() { &mut self.soon } else { &mut self.later };
        heap.peek().filter(|entry| entry.at <= end)?;
        let entry = heap.pop()?;
        self.now = entry.at;
        Some((entry.at, entry.event))
    }

    /// Removes the events that `which` selects.
    pub fn cancel(&mut self, which: impl Fn(&Event) -> bool) {
        self.soon.retain(|entry| !which(&entry.event));
        self.later.retain(|entry| !which(&entry.event));
    }
}

impl Ord for Entry {
    /// The heap gives out its greatest first.
    fn cmp(&self, other: &Entry) -> Ordering {
        (other.at, other.number).cmp(&(self.at, self.number))
    }
}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Entry) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Entry) -> bool {
        self.number == other.number
    }
}

impl Eq for Entry {}
