//! The watchers of one etcd namespace on one node.
//!
//! ```text
//!   events of the namespace ─▶ Hub ── index by key ──▶ synced watchers ────▶ their stream's queue ──▶ client
//!        (one tail)             │                                               │ full: the watcher falls behind
//!                               └──────── bounded reads of the history ◀────────┘ or began in the past
//! ```
//!
//! A *stream* is one client's watch connection, with any number of *watchers*. As in etcd, a watcher is *synced* or *behind* (unsynced).
//! A synced watcher is found by the key of each event. A watcher that is behind is served from the history when its stream's queue is
//! empty. A client that does not read therefore costs other clients nothing, and holds a bounded queue.
//!
//! Invariants:
//! - A watcher gets every event of its range from its start revision on, once, in revision order.
//! - The events of one revision are in one answer, unless the client allowed fragments.
//! - No answer claims a revision whose events are still to come, and the hub's revision never decreases.
//! - A watcher is either in the index or in its stream's `behind` set, never both.
//! - A stream's `queued_bytes` is the size of its queued answers.
//!
//! Not here: where events come from, and whether the client may watch them.

mod answer;
mod history;
mod index;
mod range;
mod shared;
mod stream;
#[cfg(test)]
mod tests;

pub use answer::{Answer, Omitted};
pub use history::NextRead;
pub use range::KeyRange;
pub use stream::Next;

use etcd::etcdserverpb::watch_request::RequestUnion;
use etcd::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse};
use index::{Index, WatcherId};
use shared::Shared;
use std::collections::{BTreeMap, BTreeSet};
use stream::{Stream, Watcher};

/// Number of a stream, never used twice.
pub type StreamId = u64;

/// All watchers of one etcd namespace on one node. `W` identifies a stream's task; the shell chooses the type.
#[derive(Debug)]
pub struct Hub<W> {
    /// Synced watchers have received, or have queued, every event up to this revision.
    revision: i64,
    streams: BTreeMap<StreamId, Stream<W>>,
    index: Index,
    /// Streams with an unanswered progress request.
    awaiting_progress: BTreeSet<StreamId>,
    /// Streams that wait for a read of the history.
    awaiting_history: BTreeSet<StreamId>,
    reads: history::Reads,
    next_stream: StreamId,
}

impl<W: Clone> Hub<W> {
    /// A hub that will receive every event after `revision`.
    #[must_use]
    pub fn new(revision: i64) -> Hub<W> {
        Hub {
            revision,
            streams: BTreeMap::new(),
            index: Index::default(),
            awaiting_progress: BTreeSet::new(),
            awaiting_history: BTreeSet::new(),
            reads: history::Reads::default(),
            next_stream: 1,
        }
    }

    /// The revision up to which the hub has received events.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The number of watchers in all streams, and how many of them are behind.
    #[must_use]
    pub fn count(&self) -> (usize, usize) {
        let of = |stream: &Stream<W>| (stream.watchers.len(), stream.behind.len());
        self.streams.values().map(of).fold((0, 0), |(all, behind), (a, b)| (all + a, behind + b))
    }

    /// Whether there is any watcher.
    #[must_use]
    pub fn is_watched(&self) -> bool {
        self.streams.values().any(|stream| !stream.watchers.is_empty())
    }

    /// Skips events that no watcher needs, up to `present`, a revision that the namespace has reached. For a hub that had no watchers.
    /// `wake` gets the streams that have something to send.
    pub fn skip(&mut self, present: i64, wake: &mut Vec<W>) {
        let wanted = self.streams.values().flat_map(|s| s.watchers.values()).map(|w| w.next).min();
        let upto = wanted.map_or(present, |next| present.min(next - 1));
        self.reach(self.revision.max(upto), BTreeSet::new(), wake);
    }

    /// Whether a stream's queue is below its limit, so that it may take further requests.
    #[must_use]
    pub fn has_capacity(&self, id: StreamId) -> bool {
        self.streams.get(&id).is_none_or(|s| s.queued_bytes < stream::QUEUE_BYTES_MAX)
    }

    /// The bytes of answers that wait for a stream's client.
    #[must_use]
    pub fn queued_bytes(&self, id: StreamId) -> usize {
        self.streams.get(&id).map_or(0, |stream| stream.queued_bytes)
    }

    /// Adds every stream to `wake`.
    pub fn everybody(&self, wake: &mut Vec<W>) {
        wake.extend(self.streams.values().map(|s| s.wake.clone()));
    }

    /// Opens a stream. `wake` is handed back when the stream has something to send.
    pub fn open(&mut self, wake: W) -> StreamId {
        let id = self.next_stream;
        self.next_stream += 1;
        self.streams.insert(id, Stream::new(wake));
        id
    }

    /// Closes a stream and drops its watchers.
    pub fn close(&mut self, id: StreamId) {
        self.awaiting_progress.remove(&id);
        self.awaiting_history.remove(&id);
        let Some(stream) = self.streams.remove(&id) else { return };
        for (watch_id, watcher) in &stream.watchers {
            self.index.remove(&watcher.range, (id, *watch_id));
        }
    }

    /// Handles a client's request. `present` is the namespace's revision on this node. A watcher without a start revision starts after
    /// both `present` and the hub's revision.
    pub fn request(&mut self, id: StreamId, request: WatchRequest, present: i64) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(id, create, present),
            Some(RequestUnion::CancelRequest(cancel)) => self.cancel(id, cancel.watch_id, None),
            Some(RequestUnion::ProgressRequest(_)) => {
                if let Some(stream) = self.streams.get_mut(&id) {
                    stream.progress_asked = true;
                    stream.answer_progress(self.revision);
                    self.awaiting_progress.insert(id);
                }
            }
            None => {}
        }
    }

    /// Refuses a client's request to create a watcher.
    pub fn refuse(&mut self, id: StreamId, why: &str) {
        let header = Some(ResponseHeader { revision: self.revision, ..Default::default() });
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.push(WatchResponse {
                header,
                watch_id: -1,
                created: true,
                canceled: true,
                cancel_reason: why.to_owned(),
                ..Default::default()
            });
        }
    }

    fn create(&mut self, id: StreamId, create: WatchCreateRequest, present: i64) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let present = present.max(self.revision);
        let header = Some(ResponseHeader { revision: present, ..Default::default() });
        let asked = create.watch_id;
        let made = Watcher::new(create, present).and_then(|watcher| Ok((stream.choose_id(asked)?, watcher)));
        let (watch_id, watcher) = match made {
            Ok(made) => made,
            Err(why) => return self.refuse(id, why),
        };
        stream.push(WatchResponse { header, watch_id, created: true, ..Default::default() });
        if watcher.next > self.revision {
            self.index.insert(watcher.range.clone(), (id, watch_id));
        } else {
            stream.behind.insert((watcher.next, watch_id));
        }
        stream.watchers.insert(watch_id, watcher);
    }

    /// Cancels a watcher, at its client's request or, with a reason, the server's.
    pub fn cancel(&mut self, id: StreamId, watch_id: i64, reason: Option<&str>) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let Some(watcher) = stream.watchers.remove(&watch_id) else { return };
        let was_behind = stream.behind.remove(&(watcher.next, watch_id));
        let was_synced = self.index.remove(&watcher.range, (id, watch_id));
        debug_assert_ne!(was_behind, was_synced, "a watcher is either behind or synced");
        stream.push(WatchResponse {
            header: Some(ResponseHeader { revision: self.revision, ..Default::default() }),
            watch_id,
            canceled: true,
            cancel_reason: reason.unwrap_or_default().to_owned(),
            ..Default::default()
        });
        stream.answer_progress(self.revision);
    }

    /// Delivers the events after `revision()`: complete revisions up to the header's, or a notice that they are compacted. `wake` gets
    /// the streams that have something to send.
    pub fn advance(&mut self, response: &WatchResponse, wake: &mut Vec<W>) {
        if response.canceled {
            return self.unsync_all(response.compact_revision, wake);
        }
        let upto = response.header.as_ref().map_or(0, |h| h.revision);
        if upto <= self.revision {
            return;
        }
        let events = Shared::all(response);
        let mut touched: Vec<(WatcherId, &Shared<'_>)> = Vec::new();
        for shared in &events {
            let Some(kv) = &shared.event.kv else { continue };
            self.index.watchers_of(&kv.key, |watcher| touched.push((watcher, shared)));
        }
        // The events of each watcher stay in their order.
        touched.sort_by_key(|(watcher, _)| *watcher);
        let mut streams = BTreeSet::new();
        for own in touched.chunk_by(|(one, _), (other, _)| one == other) {
            let Some(((id, watch_id), _)) = own.first().copied() else { continue };
            let Some(stream) = self.streams.get_mut(&id) else { continue };
            let Some(watcher) = stream.watchers.get_mut(&watch_id) else { continue };
            if stream.queued_bytes >= stream::QUEUE_BYTES_MAX {
                // Its first unsent event is in this round.
                watcher.next = watcher.next.max(self.revision + 1);
                stream.behind.insert((watcher.next, watch_id));
                self.index.remove(&watcher.range, (id, watch_id));
                continue;
            }
            let chosen = own.iter().filter_map(|(_, event)| watcher.choose(event)).collect();
            if stream.deliver(watch_id, chosen, upto) {
                streams.insert(id);
            }
        }
        self.reach(upto, streams, wake);
    }

    /// Advances to `revision`, whose events are all queued. Answers progress requests, and wakes their streams and `streams`.
    fn reach(&mut self, revision: i64, mut streams: BTreeSet<StreamId>, wake: &mut Vec<W>) {
        assert!(revision >= self.revision, "the revision of a hub never decreases");
        self.revision = revision;
        self.awaiting_progress.retain(|id| {
            let Some(stream) = self.streams.get_mut(id) else { return false };
            if stream.answer_progress(revision) {
                streams.insert(*id);
            }
            stream.progress_asked
        });
        wake.extend(streams.iter().filter_map(|id| self.streams.get(id)).map(|s| s.wake.clone()));
    }

    /// Handles a compaction of events after `revision()`: every watcher falls behind, and finds what it missed in the history.
    fn unsync_all(&mut self, compact_revision: i64, wake: &mut Vec<W>) {
        for (id, stream) in &mut self.streams {
            for (watch_id, watcher) in &mut stream.watchers {
                if self.index.remove(&watcher.range, (*id, *watch_id)) {
                    watcher.next = watcher.next.max(self.revision + 1);
                    stream.behind.insert((watcher.next, *watch_id));
                }
            }
            wake.push(stream.wake.clone());
        }
        self.revision = self.revision.max(compact_revision - 1);
    }

    /// The next step of a stream's task.
    pub fn next(&mut self, id: StreamId) -> Next {
        let Some(stream) = self.streams.get_mut(&id) else { return Next::Wait };
        if let Some(answer) = stream.pop() {
            return Next::Send(answer);
        }
        if stream.behind.is_empty() { Next::Wait } else { Next::Read }
    }

    /// Sends a progress notification to the watchers that want it and had no event since the last call.
    pub fn progress(&mut self, wake: &mut Vec<W>) {
        for stream in self.streams.values_mut() {
            if stream.notify_progress(self.revision) {
                wake.push(stream.wake.clone());
            }
        }
    }
}
