//! Watchers of the etcd namespace, served by a `Hub` as in crates/ports/etcd/src/watch.rs: one tail of events for the
//! node, and reads of the history for streams that are behind. Each `await` of the server is a `Wake` event here.

use super::etcd_client::etcd_shard;
use super::{NodeEffect, SimNode, Waiter};
use cluster::Freshness;
use command::{Coordinate, Fault, Reply};
use etcd::etcdserverpb::watch_request::RequestUnion;
use etcd::etcdserverpb::{ResponseHeader, StatusResponse, WatchProgressRequest, WatchRequest, WatchResponse};
use node::watch::{Hub, Next, NextRead, StreamId};
use prost::Message;
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::{Mono, WallMs};
use workload::coordination::Listen;

/// Bytes of events that are read at once: few, so that catching up takes many reads, between which the tail goes on.
const READ_BYTES: u32 = 4_000;
/// As in the server.
const TAIL_WAIT_MS: u32 = 5_000;
const RETRY: Duration = Duration::from_millis(100);

/// A request to the etcd namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ask {
    /// Its revision, before the stream of this connection is opened.
    Admit(u64),
    /// Its revision, before a tail begins that had no watchers.
    Skip,
    /// The next events, for all watchers that are in step.
    Tail,
    /// Events after a revision, for the watchers that are behind.
    History(i64),
}

/// An event that resumes the watchers.
#[derive(Debug)]
pub enum Wake {
    /// The etcd namespace has answered.
    Answer(Ask, Result<Reply, Fault>),
    /// The tail tries again.
    Follow,
    /// The history may be read again.
    Read,
    /// A connection's poll with this number times out.
    PollEnds(u64, u64),
}

/// The watchers of a node.
#[derive(Default)]
pub struct Watching {
    /// Created once the namespace's revision is known. It names streams by their connections.
    hub: Option<Hub<u64>>,
    /// The tail runs.
    follows: bool,
    /// The history is being read.
    reads: bool,
    /// The requests of connections whose streams are not open yet.
    opening: BTreeMap<u64, Vec<RequestUnion>>,
    watchers: BTreeMap<u64, WatchStream>,
    /// The number of polls so far.
    polls: u64,
}

/// The stream of a connection.
struct WatchStream {
    stream: StreamId,
    /// The number of its client's latest poll; 0 for the one that opened the stream.
    poll: u64,
    /// Its client is reading.
    listens: bool,
}

impl Watching {
    /// Closes a connection's stream.
    pub fn close(&mut self, connection: u64) {
        self.opening.remove(&connection);
        if let (Some(watcher), Some(hub)) = (self.watchers.remove(&connection), &mut self.hub) {
            hub.close(watcher.stream);
        }
    }
}

impl SimNode {
    /// A client polls for events.
    pub(super) fn listen(&mut self, connection: u64, listen: Listen, now: Mono, out: &mut Vec<NodeEffect>) {
        if listen.anew {
            self.watching.close(connection);
        }
        let progress = listen.progress.then_some(RequestUnion::ProgressRequest(WatchProgressRequest {}));
        let Watching { hub, watchers, opening, polls, .. } = &mut self.watching;
        let (Some(hub), Some(watcher)) = (hub, watchers.get_mut(&connection)) else {
            let creates = listen.watchers.into_iter().map(RequestUnion::CreateRequest);
            opening.insert(connection, creates.chain(progress).collect());
            return self.ask(Ask::Admit(connection), now, out);
        };
        hub.request(watcher.stream, WatchRequest { request_union: progress }, 0);
        *polls += 1;
        (watcher.poll, watcher.listens) = (*polls, true);
        let wait = Duration::from_millis(u64::from(listen.wait_ms));
        out.push(NodeEffect::wake(wait, Wake::PollEnds(connection, watcher.poll)));
        self.tell(connection, now, out);
    }

    /// Handles a wake-up.
    pub fn wake(&mut self, wake: Wake, now: Mono, out: &mut Vec<NodeEffect>) {
        match wake {
            Wake::Answer(Ask::Admit(connection), answer) => self.open(connection, answer, now, out),
            Wake::Answer(Ask::Skip, answer) => match decode::<StatusResponse>(answer) {
                Ok(status) => {
                    self.with_hub(now, out, |hub, woken| hub.skip(revision(status.header), woken));
                    self.ask(Ask::Tail, now, out);
                }
                Err(_) => out.push(NodeEffect::wake(RETRY, Wake::Follow)),
            },
            Wake::Answer(Ask::Tail, answer) => match decode(answer) {
                Ok(news) => {
                    self.with_hub(now, out, |hub, woken| hub.advance(&news, woken));
                    self.follow(now, out);
                }
                Err(_) => out.push(NodeEffect::wake(RETRY, Wake::Follow)),
            },
            Wake::Answer(Ask::History(after), answer) => {
                let news = decode::<WatchResponse>(answer).ok();
                news.iter().for_each(|news| self.with_hub(now, out, |hub, woken| hub.caught_up(after, news, woken)));
                let goes_beyond = news.is_some_and(|news| news.canceled || revision(news.header) > after);
                out.push(NodeEffect::wake(if goes_beyond { Duration::ZERO } else { RETRY }, Wake::Read));
            }
            Wake::Follow => self.follow(now, out),
            Wake::Read => self.read_history(now, out),
            Wake::PollEnds(connection, poll) => {
                if let Some(watcher) = self.watching.watchers.get_mut(&connection).filter(|s| s.poll == poll)
                    && std::mem::take(&mut watcher.listens)
                {
                    out.push(NodeEffect::Replies(connection, vec![Listen::reply(&[])]));
                }
            }
        }
    }

    /// Sends progress notifications to the watchers that asked for them.
    pub(super) fn notify_progress(&mut self, now: Mono, out: &mut Vec<NodeEffect>) {
        self.with_hub(now, out, Hub::progress);
    }

    /// Up to which revision events have reached the watchers here, if there are any.
    pub fn watched_revision(&self) -> Option<i64> {
        self.watching.hub.as_ref().filter(|hub| hub.is_watched()).map(Hub::revision)
    }

    /// The revision of the etcd namespace's local replica, if there is a readable one.
    pub fn etcd_revision(&self) -> Option<i64> {
        let table = self.table();
        let view = etcd_shard(&table).filter(|shard| !shard.is_quarantined())?.local.as_ref()?.replica.read();
        let status: StatusResponse = decode(Ok(state::coordination::read(&view, &Coordinate::Status).ok()??)).ok()?;
        Some(revision(status.header))
    }

    fn open(&mut self, connection: u64, answer: Result<Reply, Fault>, now: Mono, out: &mut Vec<NodeEffect>) {
        let Some(requests) = self.watching.opening.remove(&connection) else { return };
        let present = match decode::<StatusResponse>(answer) {
            Ok(status) => revision(status.header),
            Err(refusal) => return out.push(NodeEffect::Replies(connection, vec![refusal])),
        };
        let hub = self.watching.hub.get_or_insert_with(|| Hub::new(present));
        let stream = hub.open(connection);
        for request in requests {
            hub.request(stream, WatchRequest { request_union: Some(request) }, present);
        }
        self.watching.watchers.insert(connection, WatchStream { stream, poll: 0, listens: true });
        self.tell(connection, now, out);
        if !std::mem::replace(&mut self.watching.follows, true) {
            self.ask(Ask::Skip, now, out);
        }
    }

    /// Without watchers nothing is read.
    fn follow(&mut self, now: Mono, out: &mut Vec<NodeEffect>) {
        self.watching.follows = self.watched_revision().is_some();
        if self.watching.follows {
            self.ask(Ask::Tail, now, out);
        }
    }

    /// Calls the hub, and serves the streams that it wakes.
    fn with_hub(&mut self, now: Mono, out: &mut Vec<NodeEffect>, call: impl FnOnce(&mut Hub<u64>, &mut Vec<u64>)) {
        let Some(hub) = &mut self.watching.hub else { return };
        let mut woken = Vec::new();
        call(hub, &mut woken);
        woken.into_iter().for_each(|connection| self.tell(connection, now, out));
    }

    /// Sends the pending responses to a client that is polling. Those of other clients pile up in the hub.
    fn tell(&mut self, connection: u64, now: Mono, out: &mut Vec<NodeEffect>) {
        let Watching { hub: Some(hub), watchers, .. } = &mut self.watching else { return };
        let Some(watcher) = watchers.get_mut(&connection).filter(|s| s.listens) else { return };
        let stream = watcher.stream;
        let mut answers = Vec::new();
        let behind = loop {
            match hub.next(stream) {
                Next::Send(answer) => answers.push(answer.whole()),
                next => break next == Next::Read,
            }
        };
        watcher.listens = answers.is_empty();
        if !answers.is_empty() {
            out.push(NodeEffect::Replies(connection, vec![Listen::reply(&answers)]));
        }
        if behind {
            hub.await_history(stream);
            if !self.watching.reads {
                self.read_history(now, out);
            }
        }
    }

    fn read_history(&mut self, now: Mono, out: &mut Vec<NodeEffect>) {
        let next = self.watching.hub.as_mut().map_or(NextRead::Idle, |hub| hub.next_read(now));
        self.watching.reads = next != NextRead::Idle;
        match next {
            NextRead::After(after) => self.ask(Ask::History(after), now, out),
            NextRead::At(at) => out.push(NodeEffect::wake(at.since(now), Wake::Read)),
            NextRead::Idle => {}
        }
    }

    /// Asks the replica here, or the leader where there is none.
    fn ask(&mut self, ask: Ask, now: Mono, out: &mut Vec<NodeEffect>) {
        let events = |after, wait_ms| Coordinate::Events { after, max_bytes: READ_BYTES, wait_ms, inline_bytes: None };
        let work = match ask {
            Ask::Admit(_) | Ask::Skip => Coordinate::Status,
            Ask::Tail => events(self.watching.hub.as_ref().map_or(0, Hub::revision), TAIL_WAIT_MS),
            Ask::History(after) => events(after, 0),
        };
        // These reads do not look at the wall clock.
        self.coordinate(Waiter::Watching(ask), work, Freshness::Any, now, WallMs(0), out);
    }
}

/// The message in an answer, or its error reply.
fn decode<T: Message + Default>(answer: Result<Reply, Fault>) -> Result<T, Reply> {
    match answer? {
        Reply::Bulk(bytes) => Ok(T::decode(bytes).expect("the keyspace answers with the message that was asked for")),
        refusal => Err(refusal),
    }
}

fn revision(header: Option<ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}
