//! Bounds the rate of events that clients can cause at will, and counts those that it leaves out.

use crate::event::{Actor, Category, Event, Method, Outcome, Port};
use bytes::Bytes;
use std::collections::BTreeMap;
use stdx::WallMs;

/// Events with the same key are repetitions of each other.
type Key = (Category, Outcome, Port, Method, [Bytes; 3]);

/// Admits some events of each user and host per time window.
#[derive(Debug)]
pub struct Limiter {
    window_ms: u64,
    /// The events admitted per window, of all keys together.
    total_max: usize,
    opened: WallMs,
    admitted: usize,
    keys: BTreeMap<Key, Repetitions>,
    /// The events of further keys, after `total_max` was reached.
    others: Option<Event>,
}

#[derive(Debug, Default)]
struct Repetitions {
    admitted: u32,
    /// The first event that was left out, with the count of all.
    left_out: Option<Event>,
}

impl Limiter {
    pub fn new(window_ms: u64, total_max: usize) -> Limiter {
        Limiter { window_ms, total_max, opened: WallMs(0), admitted: 0, keys: BTreeMap::new(), others: None }
    }

    /// Returns the event if it is among the first `per_key` of its key in this window, and otherwise counts it.
    pub fn admit(&mut self, event: Event, per_key: u32) -> Option<Event> {
        if self.keys.is_empty() {
            self.opened = event.time;
        }
        let Actor { user, credential, port, method, .. } = &event.actor;
        // Copies, because a slice would keep a connection's read buffer alive.
        let names = [user, credential, &event.actor.host()].map(|name| Bytes::copy_from_slice(name));
        let key = (event.category, event.outcome, *port, *method, names);
        let has_capacity = self.admitted < self.total_max;
        if !has_capacity && !self.keys.contains_key(&key) {
            let anonymous = || Event::new(Actor::NODE, event.category, "various").with_outcome(event.outcome);
            count(&mut self.others, || Event { time: event.time, node: event.node, ..anonymous() });
            return None;
        }
        let seen = self.keys.entry(key).or_default();
        if has_capacity && seen.admitted < per_key {
            seen.admitted += 1;
            self.admitted += 1;
            return Some(event);
        }
        count(&mut seen.left_out, || Event { keys: Vec::new(), ..event });
        None
    }

    /// Whether the window is over. A clock that went back also ends it.
    pub fn is_due(&self, now: WallMs) -> bool {
        !self.keys.is_empty() && now.0.abs_diff(self.opened.0) >= self.window_ms
    }

    /// Ends the window. Returns one event with a count for each key of which some were left out.
    pub fn close(&mut self) -> Vec<Event> {
        self.admitted = 0;
        let left_out = std::mem::take(&mut self.keys).into_values().filter_map(|seen| seen.left_out);
        left_out.chain(self.others.take()).map(|event| event.with_detail("rate limited")).collect()
    }
}

fn count(left_out: &mut Option<Event>, first: impl FnOnce() -> Event) {
    left_out.get_or_insert_with(|| Event { count: 0, ..first() }).count += 1;
}
