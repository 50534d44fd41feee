//! Requests to the coordination keyspace, over the JSON form of etcd's API.

use crate::cluster::ETCD;
use crate::connection::CONNECT_LIMIT;
use crate::net::address;
use bytes::Bytes;
use command::Coordinate;
use etcd::etcdserverpb::watch_request::RequestUnion;
use etcd::etcdserverpb::{
    DeleteRangeResponse, PutResponse, RangeRequest, RangeResponse, ResponseHeader, TxnResponse, WatchCreateRequest,
    WatchRequest, WatchResponse,
};
use prost::Message;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{BufRead, BufReader};
use std::time::{Duration, Instant};
use ureq::Agent;

/// Every key.
const ALL: Bytes = Bytes::from_static(b"\0");

/// Why there is no answer. Whether the request was carried out is unknown.
pub type Failure = Box<dyn std::error::Error>;

/// A line of a stream.
#[derive(Deserialize)]
struct Line<A> {
    result: A,
}

/// One node, as its clients reach it.
pub struct Gateway {
    agent: Agent,
    node: usize,
}

impl Gateway {
    /// The node with this index.
    pub fn new(node: usize) -> Gateway {
        Gateway { agent: Agent::config_builder().timeout_connect(Some(CONNECT_LIMIT)).build().into(), node }
    }

    /// The answer's message, as the keyspace gives it.
    ///
    /// # Errors
    /// There is none until the deadline, or it is a refusal.
    pub fn ask(&self, work: &Coordinate, deadline: Instant) -> Result<Bytes, Failure> {
        Ok(match work {
            Coordinate::Range { request, .. } => encode(&self.call::<RangeResponse>("kv/range", request, deadline)?),
            Coordinate::Put(request) => encode(&self.call::<PutResponse>("kv/put", request, deadline)?),
            Coordinate::DeleteRange(request) => {
                encode(&self.call::<DeleteRangeResponse>("kv/deleterange", request, deadline)?)
            }
            Coordinate::Txn(request) => encode(&self.call::<TxnResponse>("kv/txn", request, deadline)?),
            Coordinate::Events { after, max_bytes, wait_ms } => {
                let wait = Duration::from_millis(u64::from(*wait_ms));
                encode(&match (*after, *max_bytes) {
                    // Nothing comes after the last revision there can be.
                    (i64::MAX, _) => {
                        std::thread::sleep(wait);
                        told(*after, Vec::new())
                    }
                    (0, u32::MAX) => self.history(deadline)?,
                    (after, _) => self.watch(after, after + 1, deadline.min(Instant::now() + wait))?,
                })
            }
            other => return Err(format!("no workload asks for {other:?}").into()),
        })
    }

    fn call<A: DeserializeOwned>(&self, path: &str, request: &impl Serialize, deadline: Instant) -> Result<A, Failure> {
        let body = self.post(path, request, deadline)?.read_to_vec()?;
        Ok(serde_json::from_slice(&body)?)
    }

    fn post(&self, path: &str, request: &impl Serialize, deadline: Instant) -> Result<ureq::Body, Failure> {
        let left = deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
        let post = self.agent.post(format!("http://{}:{ETCD}/v3/{path}", address(self.node)));
        let post = post.config().timeout_global(Some(left)).build();
        Ok(post.send(serde_json::to_vec(request)?)?.into_body())
    }

    /// Everything that happened up to now.
    fn history(&self, deadline: Instant) -> Result<WatchResponse, Failure> {
        let request = RangeRequest { key: ALL, count_only: true, ..RangeRequest::default() };
        let now: RangeResponse = self.call("kv/range", &request, deadline)?;
        let present = now.header.map_or(0, |header| header.revision);
        // The first revision is that of a keyspace in which nothing happened yet.
        let told = self.watch(0, if present > 1 { present } else { 0 }, deadline)?;
        match told.header.as_ref().map_or(0, |header| header.revision) {
            reached if present > 1 && reached < present => {
                Err(format!("{reached} of {present} revisions were told").into())
            }
            _ => Ok(told),
        }
    }

    /// What watchers are told of the revisions after one, until they are told of another one or time is up.
    fn watch(&self, after: i64, wanted: i64, deadline: Instant) -> Result<WatchResponse, Failure> {
        let create =
            WatchCreateRequest { key: ALL, range_end: ALL, start_revision: after + 1, ..WatchCreateRequest::default() };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let mut lines = BufReader::new(self.post("watch", &request, deadline)?.into_reader()).lines();
        let (mut reached, mut events) = (after, Vec::new());
        while reached < wanted {
            // A watcher without news ends with the time it has.
            let Some(Ok(line)) = lines.next() else { break };
            let answer = serde_json::from_str::<Line<WatchResponse>>(&line)?.result;
            if answer.canceled {
                return Err(format!("a watcher was canceled: {}", answer.cancel_reason).into());
            }
            events.extend(answer.events);
            reached = events.last().and_then(|event| event.kv.as_ref()).map_or(after, |kv| kv.mod_revision);
        }
        Ok(told(reached, events))
    }
}

fn told(revision: i64, events: Vec<etcd::mvccpb::Event>) -> WatchResponse {
    let header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
    WatchResponse { header, events, ..WatchResponse::default() }
}

fn encode(answer: &impl Message) -> Bytes {
    answer.encode_to_vec().into()
}
