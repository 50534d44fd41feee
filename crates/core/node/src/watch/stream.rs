//! One client's stream: its watchers, and the answers it has not read yet.

use super::KeyRange;
use super::answer::{Answer, Events, Omitted};
use super::shared::Shared;
use bytes::Bytes;
use etcd::Error;
use etcd::etcdserverpb::watch_create_request::FilterType;
use etcd::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchResponse};
use etcd::mvccpb::event::EventType;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Bytes of answers that may wait for one client; then its watchers fall behind and are served from the history when it reads again.
pub(super) const QUEUE_BYTES_MAX: usize = 1 << 20;
/// An answer of more bytes is cut where the client allows it.
const FRAGMENT_BYTES: usize = 1 << 20;
/// The approximate memory of an answer, and of each event in it, besides its encoding.
const OVERHEAD_BYTES: usize = 200;

/// The next step of a stream's task.
#[derive(Debug, PartialEq)]
pub enum Next {
    /// Send this.
    Send(Answer),
    /// Some watchers are behind: call `Hub::await_history` once there is memory for their events.
    Read,
    /// Nothing until it is woken.
    Wait,
}

#[derive(Debug)]
pub(super) struct Watcher {
    pub range: KeyRange,
    /// The first revision that it wants.
    pub next: i64,
    filters: Vec<i32>,
    prev_kv: bool,
    fragment: bool,
    progress_notify: bool,
    /// It had an event since the last progress notification.
    had_event: bool,
    /// An event chosen since the last delivery lacks its previous value.
    lacks_prev: Cell<bool>,
}

impl Watcher {
    pub fn new(create: WatchCreateRequest, present: i64) -> Result<Watcher, &'static str> {
        let range = KeyRange::new(create.key, create.range_end).ok_or("mvcc: watcher range is empty")?;
        let next = match create.start_revision {
            0 => present + 1,
            start if start < 0 => return Err(Error::Compacted.text()),
            start => start,
        };
        Ok(Watcher {
            range,
            next,
            filters: create.filters,
            prev_kv: create.prev_kv,
            fragment: create.fragment,
            progress_notify: create.progress_notify,
            had_event: false,
            lacks_prev: Cell::new(false),
        })
    }

    /// The event as this watcher gets it, if it does.
    pub fn choose(&self, shared: &Shared<'_>) -> Option<Bytes> {
        let event = shared.event;
        let unwanted = if event.r#type == EventType::Put as i32 { FilterType::Noput } else { FilterType::Nodelete };
        let old = event.kv.as_ref().is_none_or(|kv| kv.mod_revision < self.next);
        if old || self.filters.contains(&(unwanted as i32)) {
            return None;
        }
        if self.prev_kv && shared.lacks_prev() {
            self.lacks_prev.set(true);
        }
        Some(shared.encoded(self.prev_kv))
    }
}

#[derive(Debug)]
pub(super) struct Stream<W> {
    pub wake: W,
    pub watchers: BTreeMap<i64, Watcher>,
    /// Watchers that are served from the history, by the revision they need next.
    pub behind: BTreeSet<(i64, i64)>,
    /// They have had a read of the history, or have waited for one long enough.
    pub is_catching_up: bool,
    /// The client sent a progress request, which is answered once all watchers are synced.
    pub progress_asked: bool,
    pub queued_bytes: usize,
    queue: VecDeque<Answer>,
    next_id: i64,
}

fn size_bytes(event: &Bytes) -> usize {
    event.len() + OVERHEAD_BYTES
}

fn answer_bytes(answer: &Answer) -> usize {
    OVERHEAD_BYTES + answer.events.iter().map(size_bytes).sum::<usize>()
}

impl<W> Stream<W> {
    pub fn new(wake: W) -> Stream<W> {
        Stream {
            wake,
            watchers: BTreeMap::new(),
            behind: BTreeSet::new(),
            is_catching_up: false,
            progress_asked: false,
            queued_bytes: 0,
            queue: VecDeque::new(),
            next_id: 0,
        }
    }

    /// The number of a new watcher: the one asked for, or the next free one for 0.
    pub fn choose_id(&mut self, asked: i64) -> Result<i64, &'static str> {
        if asked != 0 {
            let taken = self.watchers.contains_key(&asked);
            return if taken { Err("mvcc: duplicate watch ID provided on the WatchStream") } else { Ok(asked) };
        }
        while self.watchers.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        Ok(self.next_id - 1)
    }

    pub fn push(&mut self, answer: impl Into<Answer>) {
        let answer = answer.into();
        self.queued_bytes += answer_bytes(&answer);
        self.queue.push_back(answer);
    }

    pub fn pop(&mut self) -> Option<Answer> {
        let answer = self.queue.pop_front()?;
        self.queued_bytes -= answer_bytes(&answer);
        if self.queue.is_empty() {
            debug_assert_eq!(self.queued_bytes, 0, "an empty queue holds no bytes");
            // Frees the capacity: most streams get occasional events, and some get large bursts.
            self.queue = VecDeque::new();
        }
        Some(answer)
    }

    /// Queues a watcher's events, which are complete up to `upto`. Returns whether there were any.
    pub fn deliver(&mut self, watch_id: i64, events: Events, upto: i64) -> bool {
        let Some(watcher) = self.watchers.get_mut(&watch_id).filter(|_| !events.is_empty()) else { return false };
        watcher.had_event = true;
        let omitted =
            watcher.lacks_prev.take().then_some(if watcher.fragment { Omitted::Fragments } else { Omitted::Whole });
        let header = Some(ResponseHeader { revision: upto, ..Default::default() });
        let head = WatchResponse { header, watch_id, ..Default::default() };
        if !watcher.fragment {
            self.push(Answer { head, events, omitted });
            return true;
        }
        let (mut part, mut bytes) = (Events::new(), 0);
        for event in events {
            bytes += size_bytes(&event);
            if bytes > FRAGMENT_BYTES && !part.is_empty() {
                bytes = size_bytes(&event);
                let head = WatchResponse { fragment: true, ..head.clone() };
                self.push(Answer { head, events: std::mem::take(&mut part), omitted });
            }
            part.push(event);
        }
        self.push(Answer { head, events: part, omitted });
        true
    }

    /// Whether nothing up to `revision` is still to come for any watcher, and none waits for a revision after the next.
    fn is_synced(&self, revision: i64) -> bool {
        self.behind.is_empty() && self.watchers.values().all(|w| w.next <= revision + 1)
    }

    /// Answers a pending progress request, if all watchers are synced. Returns whether it did.
    pub fn answer_progress(&mut self, revision: i64) -> bool {
        if !self.progress_asked || !self.is_synced(revision) {
            return false;
        }
        self.progress_asked = false;
        self.push(progress(-1, revision));
        true
    }

    /// Notifies the synced watchers that want progress notifications and had no event since the last call.
    pub fn notify_progress(&mut self, revision: i64) -> bool {
        let behind: BTreeSet<i64> = self.behind.iter().map(|(_, id)| *id).collect();
        let mut due = Vec::new();
        for (id, watcher) in &mut self.watchers {
            let had_event = std::mem::take(&mut watcher.had_event);
            if watcher.progress_notify && !had_event && !behind.contains(id) && watcher.next <= revision + 1 {
                due.push(*id);
            }
        }
        let any = !due.is_empty();
        due.into_iter().for_each(|id| self.push(progress(id, revision)));
        any
    }
}

fn progress(watch_id: i64, revision: i64) -> WatchResponse {
    let header = Some(ResponseHeader { revision, ..Default::default() });
    WatchResponse { header, watch_id, ..Default::default() }
}
