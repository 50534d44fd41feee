//! What happens next: events by virtual time, those of one moment in the order in which they were put down.
//!
//! Most of what is put down happens within a millisecond. What comes much later, such as the end of each client's patience,
//! lies apart: it would only be in the way.

use super::Event;
use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::time::Duration;
use stdx::Mono;

/// What is farther away lies apart.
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
    /// Puts an event down.
    pub fn add(&mut self, at: Mono, event: Event) {
        self.count += 1;
        let entry = Entry { at, number: self.count, event };
        if at > self.now + SOON { self.later.push(entry) } else { self.soon.push(entry) }
    }

    /// The next event, if it happens by `end`.
    pub fn next(&mut self, end: Mono) -> Option<(Mono, Event)> {
        // The greatest is the next one, and nothing is less than anything.
        let heap = if self.soon.peek() >= self.later.peek() { &mut self.soon } else { &mut self.later };
        heap.peek().filter(|entry| entry.at <= end)?;
        let entry = heap.pop()?;
        self.now = entry.at;
        Some((entry.at, entry.event))
    }

    /// These do not happen.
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
