//! Serves the watchers that are behind. One read of the history serves every stream that waits for those revisions.

use super::shared::Shared;
use super::stream::{QUEUE_BYTES_MAX, Stream};
use super::{Hub, Index, KeyRange, StreamId};
use bytes::Bytes;
use etcd::etcdserverpb::{ResponseHeader, WatchResponse};
use std::time::Duration;
use stdx::Mono;

/// A stream that has just missed a long read waits at most this long, so that those which arrive meanwhile share the next one.
const GATHER: Duration = Duration::from_millis(100);

/// What the reader of the history does next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NextRead {
    /// It reads the events after this revision.
    After(i64),
    /// It asks again at this time, or when another stream waits.
    At(Mono),
    /// No stream waits.
    Idle,
}

/// The order of the reads.
#[derive(Debug, Default)]
pub(super) struct Reads {
    /// Whether the last one was for the stream that was closest to the present.
    is_closest: bool,
    /// Until `gathers_until`, no read begins before this revision for a stream that has had none.
    passed: i64,
    gathers_until: Mono,
}

/// The events of one read.
struct Batch<'a> {
    events: Vec<Shared<'a>>,
    /// Each event's key and position, sorted.
    keys: Vec<(&'a Bytes, usize)>,
}

impl<'a> Batch<'a> {
    fn of(response: &'a WatchResponse) -> Batch<'a> {
        let keys = response.events.iter().zip(0..).filter_map(|(event, at)| Some((&event.kv.as_ref()?.key, at)));
        let mut keys = Vec::from_iter(keys);
        keys.sort_unstable();
        Batch { events: Shared::all(response), keys }
    }

    /// The events of a range, in their order.
    fn within(&self, range: &KeyRange) -> impl Iterator<Item = &Shared<'a>> + use<'_, 'a> {
        let from = &self.keys[self.keys.partition_point(|(key, _)| *key < range.start())..];
        let mut positions = Vec::from_iter(from.iter().take_while(|(key, _)| range.contains(key)).map(|(_, at)| *at));
        positions.sort_unstable();
        positions.into_iter().map(|at| &self.events[at])
    }
}

impl<W: Clone> Hub<W> {
    /// The answer to [`Next::Read`](super::Next::Read). The stream is woken when it has something to send, or has caught up.
    pub fn await_history(&mut self, id: StreamId) {
        self.awaiting_history.insert(id);
    }

    /// The stream that is furthest behind takes turns with the one that is closest, so that streams come together, and a short way is
    /// not held up by a long one.
    pub fn next_read(&mut self, now: Mono) -> NextRead {
        let reads = &mut self.reads;
        if now >= reads.gathers_until {
            (reads.passed, reads.gathers_until) = (0, now + GATHER);
            for id in &self.awaiting_history {
                self.streams.get_mut(id).into_iter().for_each(|stream| stream.is_catching_up = true);
            }
        }
        reads.is_closest = !reads.is_closest;
        let streams = self.awaiting_history.iter().filter_map(|id| self.streams.get(id));
        let waiting = streams.filter_map(|stream| Some((stream.behind.first()?.0 - 1, stream.is_catching_up)));
        let wanted = waiting.clone().filter(|(after, is_catching_up)| *is_catching_up || *after >= reads.passed);
        match if reads.is_closest { wanted.max() } else { wanted.min() } {
            Some((after, _)) => NextRead::After(after),
            None if waiting.count() > 0 => NextRead::At(reads.gathers_until),
            None => NextRead::Idle,
        }
    }

    /// Takes the events after `after`, as in `advance`. `wake` gets the streams that wait no longer.
    pub fn caught_up(&mut self, after: i64, response: &WatchResponse, wake: &mut Vec<W>) {
        let Hub { streams, index, awaiting_history, revision, reads, .. } = self;
        let (batch, upto) = (Batch::of(response), response.header.as_ref().map_or(0, |header| header.revision));
        if after < upto && upto < *revision {
            reads.passed = reads.passed.max(upto);
        }
        awaiting_history.retain(|id| {
            let Some(stream) = streams.get_mut(id) else { return false };
            if response.canceled {
                cancel_compacted(stream, response.compact_revision, *revision);
            } else if after < upto {
                serve((*id, stream), index, &batch, (after, upto), *revision);
            }
            stream.is_catching_up &= !stream.behind.is_empty();
            stream.answer_progress(*revision);
            let waits = stream.queued_bytes == 0 && !stream.behind.is_empty();
            wake.extend((!waits).then(|| stream.wake.clone()));
            waits
        });
    }
}

fn cancel_compacted<W>(stream: &mut Stream<W>, compact_revision: i64, revision: i64) {
    while let Some(&(next, watch_id)) = stream.behind.first()
        && next < compact_revision
        && stream.queued_bytes < QUEUE_BYTES_MAX
    {
        stream.behind.pop_first();
        stream.watchers.remove(&watch_id);
        let header = Some(ResponseHeader { revision, ..Default::default() });
        stream.push(WatchResponse { header, watch_id, canceled: true, compact_revision, ..Default::default() });
    }
}

/// Queues a batch for the stream's watchers that go on within it. Those that pass the hub's `revision` are synced.
fn serve<W>(
    (id, stream): (StreamId, &mut Stream<W>),
    index: &mut Index,
    batch: &Batch<'_>,
    (after, upto): (i64, i64),
    revision: i64,
) {
    let served = Vec::from_iter(stream.behind.range((after + 1, i64::MIN)..=(upto, i64::MAX)).copied());
    stream.is_catching_up |= !served.is_empty();
    for (next, watch_id) in served {
        // The rest is read again when the client has read this.
        if stream.queued_bytes >= QUEUE_BYTES_MAX {
            break;
        }
        let Some(watcher) = stream.watchers.get_mut(&watch_id) else { continue };
        stream.behind.remove(&(next, watch_id));
        let chosen = batch.within(&watcher.range).filter_map(|event| watcher.choose(event)).collect();
        watcher.next = upto + 1;
        if watcher.next > revision {
            index.insert(watcher.range.clone(), (id, watch_id));
        } else {
            stream.behind.insert((watcher.next, watch_id));
        }
        stream.deliver(watch_id, chosen, upto);
    }
}
