//! Watches: one task per node and namespace tails the events, and wakes the clients' streams.

use super::call::{Api, Call};
use super::codec::Encode;
use super::header::Headed;
use super::large;
use super::rpc::{Answers, Requests};
use super::status::{is_refusal, no_keyspace, of, of_reason, reason};
use bytes::Bytes;
use cluster::Consistency;
use command::{Coordinate, Right};
use etcd::Error;
use etcd::etcdserverpb::watch_create_request::FilterType;
use etcd::etcdserverpb::watch_request::RequestUnion;
use etcd::etcdserverpb::{ResponseHeader, StatusResponse, WatchCreateRequest, WatchRequest, WatchResponse};
use etcd::mvccpb::Event;
use futures_util::future::Either;
use futures_util::stream;
use host::backlog::{Queue, SWEEP_INTERVAL};
use host::{clock, tasks};
use node::watch::{Answer, Hub, Next, NextRead, Omitted, StreamId};
use parking_lot::Mutex;

use serde::{Serialize, Serializer};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, OnceCell};
use tokio_stream::{Stream, StreamExt as _};
use tonic::Status;

/// Bytes of events that are read at once.
const READ_BYTES: u32 = 1 << 20;
/// Answers that a stream takes from its queue at once, as when many of its watchers have one key.
const TOGETHER_MAX: usize = 64;
/// A batch ends after a response larger than this, because responses that have left the queue do not count against its limit.
const SMALL_BYTES: usize = 1024;
/// A stream with no more than this in its queue never waits for memory.
const FREE_BYTES: usize = 16 << 10;
/// How long the tail waits for events before it asks again.
const TAIL_WAIT_MS: u32 = 5_000;
/// Pause after a read that failed, or gave nothing: the replica may be about to be rebuilt, or just have been.
const RETRY: Duration = Duration::from_millis(100);
/// How often the conditions that end streams are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

type SharedHub = Arc<Mutex<Hub<Arc<Notify>>>>;

/// The watchers of this node.
#[derive(Debug, Default)]
pub struct Watching {
    /// Created once the namespace's revision is known.
    hub: OnceCell<SharedHub>,
    /// Wakes the idle tail after a watch request.
    wanted: Notify,
    /// Wakes the reader of the history.
    is_behind: Notify,
}

impl Watching {
    async fn hub(&self, api: &Api) -> Result<SharedHub, Status> {
        let begin = || async { current_revision(api).await.map(|revision| Arc::new(Mutex::new(Hub::new(revision)))) };
        self.hub.get_or_try_init(begin).await.cloned()
    }

    /// Watchers, and those of them that are behind.
    pub fn count(&self) -> (usize, usize) {
        self.hub.get().map_or((0, 0), |hub| hub.lock().count())
    }
}

/// The revision that the local replica has reached.
async fn current_revision(api: &Api) -> Result<i64, Status> {
    let status: StatusResponse = api.ask(Coordinate::Status, Consistency::Eventual).await?;
    Ok(status.header.map_or(0, |h| h.revision))
}

/// The request for the next events. Previous values that it leaves out are read for the watchers that want them.
fn events_after(api: &Api, after: i64, wait_ms: u32) -> Coordinate {
    let inline_bytes = large::is_enabled(api).then(|| large::inline_bytes(api));
    Coordinate::Events { after, max_bytes: READ_BYTES, wait_ms, inline_bytes }
}

fn wake(all: &[Arc<Notify>]) {
    all.iter().for_each(|stream| stream.notify_one());
}

/// Serves the watchers of a namespace for as long as it exists and the node runs.
pub async fn serve(api: Arc<Api>) {
    let _tail = tasks::spawn_job("watch-events", &api, tail).owned();
    let _history = tasks::spawn_job("watch-history", &api, read_history).owned();
    supervise(&api).await;
}

/// Reads the history for the watchers that are behind. It queues their events itself, because a stalled client's stream is not polled.
async fn read_history(api: Arc<Api>) {
    loop {
        let (now, is_behind) = (clock::now(), &api.watching.is_behind);
        let (hub, after) = match api.watching.hub.get().map(|hub| (hub, hub.lock().next_read(now))) {
            Some((hub, NextRead::After(after))) => (hub, after),
            Some((_, NextRead::At(at))) => {
                let _ = tokio::time::timeout(at.since(now), is_behind.notified()).await;
                continue;
            }
            Some((_, NextRead::Idle)) | None => {
                is_behind.notified().await;
                continue;
            }
        };
        // For the events as they are read, and as they are queued.
        let memory = api.node.memory.backlogs.streams.reserve(2 * READ_BYTES as usize);
        let batch = api.ask::<WatchResponse>(events_after(&api, after, 0), Consistency::Eventual).await;
        let mut woken = Vec::new();
        batch.iter().for_each(|batch| hub.lock().caught_up(after, batch, &mut woken));
        drop(memory);
        wake(&woken);
        if batch.is_ok_and(|batch| goes_beyond(&batch, after)) {
            tokio::task::yield_now().await;
        } else {
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// Delivers the namespace's events to the watchers for as long as the node serves. Without watchers nothing is read.
async fn tail(api: Arc<Api>) {
    while !api.node.lifecycle.is_refusing() {
        if let Err(status) = follow(&api).await {
            tracing::debug!(%status, "events of an etcd namespace could not be read");
            tokio::time::sleep(RETRY).await;
        }
    }
}

async fn follow(api: &Api) -> Result<(), Status> {
    let hub = api.watching.hub(api).await?;
    if !hub.lock().is_watched() {
        api.watching.wanted.notified().await;
        let current_revision = current_revision(api).await?;
        let mut woken = Vec::new();
        hub.lock().skip(current_revision, &mut woken);
        wake(&woken);
    }
    let after = hub.lock().revision();
    let batch: WatchResponse = api.ask(events_after(api, after, TAIL_WAIT_MS), Consistency::Eventual).await?;
    let mut woken = Vec::new();
    hub.lock().advance(&batch, &mut woken);
    wake(&woken);
    Ok(())
}

/// Wakes streams that must end, and sends the periodic progress notifications.
async fn supervise(api: &Api) {
    let interval = api.node.config.etcd.watch_progress_interval;
    let mut progress_at = clock::now() + interval;
    let (mut had_leader, mut exists) = (true, true);
    while exists && !api.node.lifecycle.is_stopping() {
        tokio::time::sleep(POLL_INTERVAL.min(progress_at.since(clock::now()))).await;
        exists = api.exists();
        let (has_leader, is_progress_due) = (api.has_leader(), clock::now() >= progress_at);
        if is_progress_due {
            progress_at = clock::now() + interval;
        }
        if !has_leader {
            api.leaderless.notify_waiters();
        }
        let Some(hub) = api.watching.hub.get() else { continue };
        let mut woken = Vec::new();
        if !exists || api.node.lifecycle.is_refusing() || (had_leader && !has_leader) {
            hub.lock().everybody(&mut woken);
        }
        had_leader = has_leader;
        if is_progress_due {
            hub.lock().progress(&mut woken);
        }
        wake(&woken);
    }
}

/// An answer on its way to a client.
pub struct Notification(Answer);

impl Headed for Notification {
    fn header(&mut self) -> Option<&mut Option<ResponseHeader>> {
        Some(&mut self.0.head.header)
    }
}

impl Encode for Notification {
    fn length(&self) -> usize {
        self.0.encoded_len()
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.0.encode(out).expect("a vector grows");
    }
}

impl Serialize for Notification {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.whole().serialize(serializer)
    }
}

/// One client's stream.
struct WatchStream {
    call: Call,
    hub: SharedHub,
    id: StreamId,
    wake: Arc<Notify>,
    /// Notified when responses have left the stream's queue.
    dequeued: Notify,
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.hub.lock().close(self.id);
    }
}

impl Queue for WatchStream {
    fn bytes(&self) -> usize {
        self.hub.lock().queued_bytes(self.id)
    }
}

/// Reads a client's requests for as long as its stream lasts.
type Listening = Pin<Box<dyn Future<Output = Status> + Send>>;

/// A stream has no task of its own, and costs nothing while it has no events. It ends as soon as its client disconnects, in any
/// state.
pub async fn watch(
    call: Call,
    requests: Requests<WatchRequest>,
) -> Result<Answers<large::Answer<Notification>>, Status> {
    let api = call.api.clone();
    let hub = call.api.watching.hub(&call.api).await?;
    let wake = Arc::new(Notify::new());
    let id = hub.lock().open(wake.clone());
    let watch_stream = Arc::new(WatchStream { call, hub, id, wake, dequeued: Notify::new() });
    watch_stream.call.client.backlog.iter().for_each(|backlog| backlog.add_queue(&watch_stream));
    let listening: Listening = Box::pin(watch_stream.clone().listen(requests));
    let answers = stream::unfold(Some((watch_stream, listening)), |open| async move {
        let (watch_stream, mut listening) = open?;
        let answers = tokio::select! {
            // Answers that are there go first, and together.
            biased;
            answers = watch_stream.next_answers() => answers,
            status = &mut listening => Err(status),
        };
        let (answers, end) = answers.map_or_else(|status| (Vec::new(), Some(status)), |answers| (answers, None));
        let open = end.is_none().then_some((watch_stream, listening));
        Some((stream::iter(answers.into_iter().map(Ok).chain(end.map(Err))), open))
    });
    let answers = futures_util::StreamExt::flatten(answers);
    Ok(Box::pin(futures_util::StreamExt::flat_map(answers, move |answer| completed(&api, answer))))
}

/// A response with the previous values that the shard left out of it, if any.
fn completed(
    api: &Arc<Api>,
    answer: Result<Answer, Status>,
) -> impl Stream<Item = Result<large::Answer<Notification>, Status>> + use<> {
    let parts = match &answer {
        Ok(answer @ Answer { omitted: Some(Omitted::Whole), .. }) if large::is_enabled(api) => vec![answer.whole()],
        Ok(answer @ Answer { omitted: Some(Omitted::Fragments), .. }) if large::is_enabled(api) => {
            fragments(answer.whole())
        }
        _ => return Either::Left(tokio_stream::once(answer.map(|answer| large::Answer::Inline(Notification(answer))))),
    };
    let api = api.clone();
    let complete = move |part| {
        let api = api.clone();
        async move { Ok(large::Answer::Large(Box::new(large::with_previous_values(&api, part).await?))) }
    };
    Either::Right(Box::pin(stream::iter(parts).then(complete)))
}

/// Cuts an answer after each event that lacks its previous value, since that value may fill a fragment.
fn fragments(mut answer: WatchResponse) -> Vec<WatchResponse> {
    let events = std::mem::take(&mut answer.events);
    let fragment = |events: &[Event]| WatchResponse { events: events.to_vec(), fragment: true, ..answer.clone() };
    let mut parts: Vec<_> = events.split_inclusive(large::lacks_prev).map(fragment).collect();
    if let Some(last) = parts.last_mut() {
        last.fragment = answer.fragment;
    }
    parts
}

impl WatchStream {
    /// Handles the client's requests, until a permission check cannot be completed. No request is read while the stream's queue
    /// is full.
    async fn listen(self: Arc<Self>, mut requests: Requests<WatchRequest>) -> Status {
        while let Some(Ok(request)) = requests.next().await {
            while !self.hub.lock().has_capacity(self.id) {
                self.dequeued.notified().await;
            }
            let admitted = match &request.request_union {
                // Boxed, so that it does not enlarge the futures of idle streams.
                Some(RequestUnion::CreateRequest(create)) => Box::pin(self.admit(create)).await,
                _ => Ok(0),
            };
            match admitted {
                Ok(current_revision) => self.hub.lock().request(self.id, request, current_revision),
                Err(status) if is_refusal(&status) => self.hub.lock().refuse(self.id, &reason(&status)),
                Err(status) => return status,
            }
            self.wake.notify_one();
            self.call.api.watching.wanted.notify_one();
        }
        // A client that has ended its requests still receives events. The request stream can be freed.
        drop(requests);
        std::future::pending().await
    }

    /// Whether the client may watch this, and the revision at this moment.
    async fn admit(&self, create: &WatchCreateRequest) -> Result<i64, Status> {
        let key = if create.key.is_empty() { Bytes::from_static(b"\0") } else { create.key.clone() };
        self.call.check(Right::Watch { key, range_end: create.range_end.clone() }).await
    }

    /// Waits for the client's next responses, or for the error that ends the stream.
    async fn next_answers(&self) -> Result<Vec<Answer>, Status> {
        // What was read from the history has taken its memory already.
        let mut has_read = false;
        loop {
            if let Some(status) = self.end() {
                return Err(status);
            }
            let may_grow = self.call.client.backlog.as_ref().is_none_or(|backlog| backlog.may_grow());
            if !std::mem::take(&mut has_read) && !may_grow && self.bytes() > FREE_BYTES {
                wait_for_memory().await;
                continue;
            }
            let next = self.hub.lock().next(self.id);
            match next {
                Next::Send(answer) => {
                    let answers = self.with_more(answer);
                    self.dequeued.notify_one();
                    return Ok(answers);
                }
                Next::Read if !may_grow => wait_for_memory().await,
                Next::Read => {
                    self.hub.lock().await_history(self.id);
                    self.call.api.watching.is_behind.notify_one();
                    self.wake.notified().await;
                    has_read = true;
                }
                Next::Wait => self.wake.notified().await,
            }
        }
    }

    /// An answer, and small ones that stand behind it.
    fn with_more(&self, first: Answer) -> Vec<Answer> {
        let is_small = |answer: &Answer| answer.encoded_len() <= SMALL_BYTES;
        let (mut answers, mut hub) = (vec![first], self.hub.lock());
        while answers.len() < TOGETHER_MAX
            && answers.last().is_some_and(is_small)
            && let Next::Send(answer) = hub.next(self.id)
        {
            answers.push(answer);
        }
        answers
    }

    /// Why the stream ends, if it does.
    fn end(&self) -> Option<Status> {
        if self.call.api.node.lifecycle.is_refusing() {
            return Some(of(Error::Stopped));
        }
        if !self.call.api.exists() {
            return Some(no_keyspace(&self.call.api.name));
        }
        (self.call.needs_leader && !self.call.api.has_leader()).then(|| of(Error::NoLeader))
    }
}

/// Waits until slow clients may have been closed. Watchers fall behind meanwhile, and lose nothing. Boxed like a request.
fn wait_for_memory() -> Pin<Box<tokio::time::Sleep>> {
    Box::pin(tokio::time::sleep(SWEEP_INTERVAL))
}

/// Whether a read of the history made progress. A replica that was just rebuilt may still be behind the events that this node
/// has delivered.
fn goes_beyond(batch: &WatchResponse, after: i64) -> bool {
    batch.canceled || batch.header.as_ref().is_some_and(|header| header.revision > after)
}

/// Watches a range for a lock or an election: events after `after`, without those of a filter.
pub async fn events(
    call: &Call,
    key: &[u8],
    range_end: &[u8],
    after: i64,
    without: Option<FilterType>,
) -> Result<Events, Status> {
    let create = WatchCreateRequest {
        key: key.to_vec().into(),
        range_end: range_end.to_vec().into(),
        start_revision: after + 1,
        filters: without.into_iter().map(|f| f as i32).collect(),
        ..Default::default()
    };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let answers = watch(call.clone(), Box::pin(tokio_stream::once(Ok(request)))).await?;
    Ok(Events { answers, ready: Vec::new().into_iter() })
}

/// The events of an internal watch.
pub struct Events {
    answers: Answers<large::Answer<Notification>>,
    ready: std::vec::IntoIter<Event>,
}

impl Events {
    /// The next one.
    pub async fn next(&mut self) -> Result<Event, Status> {
        loop {
            if let Some(event) = self.ready.next() {
                return Ok(event);
            }
            let answer = self.answers.next().await.unwrap_or_else(|| Err(of(Error::WatchCanceled)))?;
            let large::Answer::Inline(Notification(answer)) = answer else {
                unreachable!("only previous values make an answer large")
            };
            let answer = answer.whole();
            if answer.canceled {
                let why = &answer.cancel_reason;
                return Err(if why.is_empty() { of(Error::Compacted) } else { of_reason(why) });
            }
            self.ready = answer.events.into_iter();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_lags_has_to_be_asked_again() {
        let batch = |revision, canceled| {
            let header = Some(ResponseHeader { revision, ..Default::default() });
            WatchResponse { header, canceled, ..Default::default() }
        };
        assert!(goes_beyond(&batch(8, false), 7) && goes_beyond(&batch(3, true), 7));
        assert!(!goes_beyond(&batch(7, false), 7) && !goes_beyond(&batch(3, false), 7));
    }
}
