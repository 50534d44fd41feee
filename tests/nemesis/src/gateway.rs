//! Requests to the coordination keyspace, over the JSON form of etcd's API.

use crate::cluster::ETCD;
use crate::connection::CONNECT_LIMIT;
use crate::net::address;
use crate::stream::Stream;
use bytes::Bytes;
use command::{Coordinate, Fault, Reply};
use etcd::Error;
use etcd::etcdserverpb::{
    DeleteRangeResponse, PutResponse, RangeRequest, RangeResponse, TxnResponse, WatchCreateRequest, WatchResponse,
};
use prost::Message;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};
use ureq::Agent;
use workload::coordination::Listen;

/// Every key.
const ALL: Bytes = Bytes::from_static(b"\0");

/// Answers that a client reads from its stream in one turn, at most.
const TURN_ANSWERS_MAX: usize = 256;

/// Why there is no answer.
#[derive(PartialEq, Eq, Debug)]
pub enum Failure {
    /// The node promises that nothing was written.
    Refused(Fault),
    /// Whether the request was carried out is unknown.
    Unknown,
}

impl<E: std::error::Error> From<E> for Failure {
    fn from(_: E) -> Failure {
        Failure::Unknown
    }
}

/// The body of an error.
#[derive(Deserialize)]
struct Refusal {
    message: String,
}

impl Failure {
    /// What an error of etcd's says. A time-out promises nothing.
    fn of(message: &str) -> Failure {
        Failure::Refused(match Error::from_text(message) {
            Some(Error::NoLeader) => Fault::NoLeader,
            Some(Error::LeaderChanged) => Fault::Overwritten,
            Some(Error::TooManyRequests) => Fault::Overloaded,
            Some(Error::NoSpace) => Fault::DiskFull,
            Some(Error::Unhealthy) => Fault::Fenced,
            Some(Error::Stopped) => Fault::ShuttingDown,
            _ => return Failure::Unknown,
        })
    }
}

/// One node, as a client reaches it.
pub struct Gateway {
    agent: Agent,
    node: usize,
    stream: Option<Stream>,
}

impl Gateway {
    /// The node with this index.
    pub fn new(node: usize) -> Gateway {
        let config = Agent::config_builder().timeout_connect(Some(CONNECT_LIMIT)).http_status_as_error(false);
        Gateway { agent: config.build().into(), node, stream: None }
    }

    /// The answer's message, as the keyspace gives it.
    ///
    /// # Errors
    /// There is none until the deadline, or it is a refusal.
    pub fn ask(&self, work: &Coordinate, deadline: Instant) -> Result<Reply, Failure> {
        Ok(match work {
            Coordinate::Range { request, .. } => encode(&self.call::<RangeResponse>("kv/range", request, deadline)?),
            Coordinate::Put(request) => encode(&self.call::<PutResponse>("kv/put", request, deadline)?),
            Coordinate::DeleteRange(request) => {
                encode(&self.call::<DeleteRangeResponse>("kv/deleterange", request, deadline)?)
            }
            Coordinate::Txn(request) => encode(&self.call::<TxnResponse>("kv/txn", request, deadline)?),
            Coordinate::Events { after: 0, .. } => encode(&self.history(deadline)?),
            // It waits for replicas to catch up, which reading the history here does by itself.
            Coordinate::Events { .. } => encode(&WatchResponse::default()),
            other => unreachable!("no workload asks for {other:?}"),
        })
    }

    /// What the client reads from its stream in one turn.
    ///
    /// # Errors
    /// The stream has ended, or its watchers are not created by the deadline.
    pub fn listen(&mut self, listen: &Listen, deadline: Instant) -> Result<Reply, Failure> {
        let mut answers = Vec::new();
        let mut stream = match self.stream.take().filter(|_| !listen.anew) {
            Some(stream) => stream,
            None => {
                let mut stream = Stream::open(self.node, &listen.watchers)?;
                while answers.iter().filter(|answer: &&WatchResponse| answer.created).count() < listen.watchers.len() {
                    answers.push(stream.next(deadline)?.ok_or(Failure::Unknown)?);
                }
                stream
            }
        };
        let until = deadline.min(Instant::now() + Duration::from_millis(u64::from(listen.wait_ms)));
        while answers.len() < TURN_ANSWERS_MAX
            && let Some(answer) = stream.next(if answers.is_empty() { until } else { Instant::now() })?
        {
            answers.push(answer);
        }
        self.stream = Some(stream);
        Ok(Listen::reply(&answers))
    }

    fn call<A: DeserializeOwned>(&self, path: &str, request: &impl Serialize, deadline: Instant) -> Result<A, Failure> {
        let left = deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
        let post = self.agent.post(format!("http://{}:{ETCD}/v3/{path}", address(self.node)));
        let mut answer = post.config().timeout_global(Some(left)).build().send(serde_json::to_vec(request)?)?;
        let body = answer.body_mut().read_to_vec()?;
        if !answer.status().is_success() {
            return Err(Failure::of(&serde_json::from_slice::<Refusal>(&body)?.message));
        }
        Ok(serde_json::from_slice(&body)?)
    }

    /// Everything that happened up to now.
    fn history(&self, deadline: Instant) -> Result<WatchResponse, Failure> {
        let request = RangeRequest { key: ALL, count_only: true, ..RangeRequest::default() };
        let now: RangeResponse = self.call("kv/range", &request, deadline)?;
        let present = now.header.as_ref().map_or(0, |header| header.revision);
        let all = WatchCreateRequest { key: ALL, range_end: ALL, start_revision: 1, ..WatchCreateRequest::default() };
        let mut stream = Stream::open(self.node, &[all])?;
        let mut history = WatchResponse { header: now.header, ..WatchResponse::default() };
        // The first revision is that of a keyspace in which nothing happened yet.
        while history.events.last().and_then(|event| event.kv.as_ref()).map_or(1, |kv| kv.mod_revision) < present {
            let answer = stream.next(deadline)?.filter(|answer| !answer.canceled).ok_or(Failure::Unknown)?;
            history.events.extend(answer.events);
        }
        Ok(history)
    }
}

fn encode(answer: &impl Message) -> Reply {
    Reply::Bulk(answer.encode_to_vec().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use workload::{Fate, fate};

    #[test]
    fn only_some_errors_promise_that_nothing_was_written() {
        let is_refusal = |error: Error| match Failure::of(error.text()) {
            Failure::Refused(fault) => fate(&fault.into()) == Fate::Refused,
            Failure::Unknown => false,
        };
        assert!([Error::NoLeader, Error::LeaderChanged, Error::NoSpace, Error::Stopped].into_iter().all(is_refusal));
        assert!(!is_refusal(Error::Timeout) && Failure::of("anything else") == Failure::Unknown);
    }
}
