//! Clients that watch: each has a few watchers on one stream, and resumes them elsewhere from the last revision that they were told of.

use bytes::Bytes;
use command::Reply;
use etcd::etcdserverpb::watch_create_request::FilterType;
use etcd::etcdserverpb::{WatchCreateRequest, WatchResponse};
use prost::Message;
use stdx::Rng;

/// Watchers of one client, at most.
const WATCHERS_MAX: u64 = 3;
/// A client waits for up to so long for the next answer, in milliseconds.
const WAIT_MS_MAX: u64 = 300;
/// In one turn of so many a client gives its stream up for another one.
const ANEW_ONE_IN: u64 = 40;
/// In one turn of so many it asks how far its stream is.
const PROGRESS_ONE_IN: u64 = 3;
/// A watcher that begins in the past goes back by up to so many revisions.
const BACK_MAX: u64 = 200;
/// The number in an answer that is for all watchers of a stream.
pub(super) const EVERY_WATCHER: i64 = -1;

/// A client's turn to read from its stream. The stream belongs to the connection and outlasts the turn.
///
/// A turn ends when there are answers, or none within `wait_ms`. One that opens a stream lasts until all its watchers are created.
#[derive(Clone, PartialEq, Message)]
pub struct Listen {
    /// What is watched if this turn opens a stream: it does where the connection has none.
    #[prost(message, repeated, tag = "1")]
    pub watchers: Vec<WatchCreateRequest>,
    /// A stream that the connection has is closed first.
    #[prost(bool, tag = "2")]
    pub anew: bool,
    /// The client asks how far the stream is.
    #[prost(bool, tag = "3")]
    pub progress: bool,
    /// How long it waits for the first answer, in milliseconds.
    #[prost(uint32, tag = "4")]
    pub wait_ms: u32,
}

impl Listen {
    /// The reply to a turn in which these answers were read.
    #[must_use]
    pub fn reply(answers: &[WatchResponse]) -> Reply {
        Reply::Array(answers.iter().map(|answer| Reply::Bulk(answer.encode_to_vec().into())).collect())
    }
}

/// The answers in the reply to a turn; `None` for a refusal.
pub(super) fn answers(reply: &Reply) -> Option<Vec<WatchResponse>> {
    let Reply::Array(all) = reply else { return None };
    let decode = |one: &Reply| if let Reply::Bulk(b) = one { WatchResponse::decode(b.clone()).ok() } else { None };
    all.iter().map(decode).collect()
}

/// The watchers of one client, each as it would be created next.
#[derive(Debug)]
pub(super) struct Watchers(Vec<WatchCreateRequest>);

impl Watchers {
    /// A few, each of a span that `span` draws.
    pub(super) fn draw(rng: &mut Rng, span: impl Fn(&mut Rng) -> (Bytes, Bytes)) -> Watchers {
        let count = rng.range(1, WATCHERS_MAX + 1) as i64;
        let watcher = |watch_id| {
            let (key, range_end) = span(rng);
            let filter = [FilterType::Noput, FilterType::Nodelete].get(rng.below(6) as usize).map(|f| *f as i32);
            WatchCreateRequest {
                watch_id,
                key,
                range_end,
                // From now, or from the beginning.
                start_revision: i64::from(rng.one_in(2)),
                filters: filter.into_iter().collect(),
                prev_kv: rng.one_in(2),
                progress_notify: rng.one_in(2),
                ..WatchCreateRequest::default()
            }
        };
        Watchers((1..=count).map(watcher).collect())
    }

    /// The next turn. On a stream of their own choice watchers resume, go back, or begin with the present.
    pub(super) fn listen(&mut self, rng: &mut Rng) -> Listen {
        let anew = rng.one_in(ANEW_ONE_IN);
        for watcher in self.0.iter_mut().filter(|_| anew) {
            watcher.start_revision = match rng.below(3) {
                0 => watcher.start_revision,
                1 => (watcher.start_revision - rng.below(BACK_MAX) as i64).max(1),
                _ => 0,
            };
        }
        let (progress, wait_ms) = (rng.one_in(PROGRESS_ONE_IN), rng.below(WAIT_MS_MAX) as u32);
        Listen { watchers: self.0.clone(), anew, progress, wait_ms }
    }

    /// Notes how far they are.
    pub(super) fn told(&mut self, answer: &WatchResponse) {
        let next = answer.header.as_ref().map_or(0, |header| header.revision) + 1;
        for watcher in self.0.iter_mut().filter(|w| [w.watch_id, EVERY_WATCHER].contains(&answer.watch_id)) {
            // That a watcher is created says where it begins only if it did not say so itself.
            if !answer.created || watcher.start_revision == 0 {
                watcher.start_revision = watcher.start_revision.max(next);
            }
        }
    }
}
