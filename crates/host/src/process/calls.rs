//! Typed calls and notices between nodes. They travel on the peer links and bypass Raft, so they work without a majority.
//!
//! A feature declares a [`Call`] or a [`Notice`] with its wire form, and registers a handler. Asking and answering then share the types.
//!
//! Invariants: wire forms are part of the peer protocol, and never change their meaning. A call that has no handler, or cannot be
//! decoded, gets no answer; such a notice is ignored. The asking node has authorised its client.

use super::queries::Calls;
use crate::tasks;
use bytes::Bytes;
use cluster::{Feature, PeerMessage, Query};
use command::Reply;
use futures_util::future::{BoxFuture, join};
use parking_lot::RwLock;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;
use stdx::NodeId;

/// A request with an answer, and their wire forms.
pub trait Call: Send + Sync + 'static {
    /// What the calling node sends.
    type Request: Send + Sync;
    /// What the called node returns.
    type Answer: Send;

    /// The request's form between nodes.
    fn encode(&self, request: &Self::Request) -> Query;
    /// `None` if the query is of another call.
    fn decode(&self, query: &Query) -> Option<Self::Request>;
    /// The answer's form between nodes.
    fn encode_answer(&self, answer: Self::Answer) -> Reply;
    /// `None` if the reply is malformed.
    fn decode_answer(&self, reply: Reply) -> Option<Self::Answer>;
}

/// A message without an answer, and its wire form. Notices from one node arrive in order, unless the link breaks.
pub trait Notice: Sized + 'static {
    /// Its form between nodes.
    fn to_peer_message(&self) -> PeerMessage;
    /// `None` if the message is another notice.
    fn from_peer_message(message: &PeerMessage) -> Option<Self>;
}

/// A call whose request and answer are JSON, named by its topic.
pub struct Json<Q, A>(pub &'static str, PhantomData<fn(Q) -> A>);

impl<Q, A> Json<Q, A> {
    /// A call with this name. Other releases know it by the name, so that must not change.
    pub const fn new(topic: &'static str) -> Json<Q, A> {
        Json(topic, PhantomData)
    }
}

fn to_json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("numbers, strings and lists have a JSON form").into()
}

impl<Q, A> Call for Json<Q, A>
where
    Q: Serialize + DeserializeOwned + Send + Sync + 'static,
    A: Serialize + DeserializeOwned + Send + 'static,
{
    type Request = Q;
    type Answer = A;

    fn encode(&self, request: &Q) -> Query {
        Query::Report { topic: self.0.to_owned(), request: to_json(request) }
    }

    fn decode(&self, query: &Query) -> Option<Q> {
        match query {
            Query::Report { topic, request } if topic == self.0 => serde_json::from_slice(request).ok(),
            _ => None,
        }
    }

    fn encode_answer(&self, answer: A) -> Reply {
        Reply::Bulk(to_json(&answer))
    }

    fn decode_answer(&self, reply: Reply) -> Option<A> {
        if let Reply::Bulk(json) = reply { serde_json::from_slice(&json).ok() } else { None }
    }
}

type CallHandler = Box<dyn Fn(NodeId, &Query) -> Option<BoxFuture<'static, Reply>> + Send + Sync>;
type NoticeHandler = Box<dyn Fn(NodeId, &PeerMessage) -> Option<()> + Send + Sync>;

/// This node's handlers. They hold their services weakly, because the services hold the node.
#[derive(Default)]
pub struct Handlers {
    calls: RwLock<Vec<CallHandler>>,
    notices: RwLock<Vec<NoticeHandler>>,
}

/// The answers of all nodes to one call.
#[derive(Debug)]
pub struct Gathered<T> {
    /// The answers that arrived, including this node's.
    pub reports: BTreeMap<NodeId, T>,
    /// The nodes that are unreachable, too slow, or on an earlier release.
    pub missing: Vec<u64>,
}

impl Calls {
    /// Answers a call for as long as `service` exists. The handler gets the asking node, and runs in a task of its own.
    pub fn serve_call<S, C, F>(
        &self,
        service: &Arc<S>,
        call: &'static C,
        handler: impl Fn(Arc<S>, NodeId, C::Request) -> F + Copy + Send + Sync + 'static,
    ) where
        S: Send + Sync + 'static,
        C: Call,
        F: Future<Output = C::Answer> + Send + 'static,
    {
        let service = Arc::downgrade(service);
        self.handlers.calls.write().push(Box::new(move |from, query| {
            let (request, service) = (call.decode(query)?, service.upgrade()?);
            Some(Box::pin(async move { call.encode_answer(handler(service, from, request).await) }))
        }));
    }

    /// Takes a notice for as long as `service` exists. The handler runs on the link's task, so it must not wait.
    pub fn serve_notice<S: Send + Sync + 'static, N: Notice>(&self, service: &Arc<S>, handler: fn(&Arc<S>, NodeId, N)) {
        let service = Arc::downgrade(service);
        self.handlers.notices.write().push(Box::new(move |from, message| {
            let notice = N::from_peer_message(message)?;
            service.upgrade().map(|service| handler(&service, from, notice))
        }));
    }

    /// Calls one node, which may be this one. `None` if it has no link, becomes unreachable, or does not answer within `limit`.
    pub async fn call_node<C: Call>(
        &self,
        to: NodeId,
        call: &C,
        request: &C::Request,
        limit: Duration,
    ) -> Option<C::Answer> {
        let query = call.encode(request);
        let reply = if to == self.shared.node {
            self.handle(to, &query)?.await
        } else {
            self.ask_peer(to, query, limit).await?
        };
        call.decode_answer(reply)
    }

    /// Calls this node and all reachable others. It waits at most two election timeouts for the others.
    pub async fn gather<C: Call>(&self, call: &C, request: &C::Request) -> Gathered<C::Answer> {
        let (query, asks_peers) =
            (call.encode(request), self.shared.table().map.cluster_version.allows(Feature::NodeCalls));
        let own = self.handle(self.shared.node, &query);
        let own = async { Some((self.shared.node, own?.await)) };
        let (own, others) = join(
            own,
            self.ask(query, false, if asks_peers { self.neighbours(None) } else { Default::default() }, None),
        )
        .await;
        let answers =
            others.into_iter().chain(own).filter_map(|(node, reply)| Some((node, call.decode_answer(reply)?)));
        let reports = BTreeMap::from_iter(answers);
        let mut missing = self.neighbours(None);
        missing.insert(self.shared.node);
        missing.retain(|node| !reports.contains_key(node));
        Gathered { reports, missing: missing.into_iter().map(|node| node.0).collect() }
    }

    fn handle(&self, from: NodeId, query: &Query) -> Option<BoxFuture<'static, Reply>> {
        self.handlers.calls.read().iter().find_map(|handler| handler(from, query))
    }

    /// Starts answering a peer's query, if it is a call with a handler.
    pub(super) fn take_call(self: &Arc<Self>, from: NodeId, id: u64, query: &Query) -> bool {
        let Some(answer) = self.handle(from, query) else { return false };
        let calls = self.clone();
        tasks::spawn("peer-call", async move { calls.send_answer(from, id, answer.await) });
        true
    }

    /// Gives a peer's notice to its handler.
    pub(crate) fn take_notice(&self, from: NodeId, message: &PeerMessage) {
        self.handlers.notices.read().iter().find_map(|handler| handler(from, message));
    }
}
