//! Keys of a coordination keyspace: put, deleted, compared and swapped, read in ranges and followed by watchers.
//!
//! Every answer names a revision, so the checker needs no search. At the end the whole history of changes is read; each answer
//! must be the one that this history gives at its revision, and revisions must follow real time.

mod judge;
mod watchers;
mod words;

pub use watchers::Listen;
pub use words::{request, words};

use crate::key_pool::key_prefix;
use crate::options::Pace;
use crate::{ClientId, Namespace, Operation, Options, Outcome, Request, Step, Violation, Workload};
use bytes::Bytes;
use command::{Coordinate, Reply};
use etcd::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd::etcdserverpb::request_op::Request as Op;
use etcd::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest};
use prost::Message;
use std::collections::BTreeMap;
use stdx::{Mono, Rng};
use watchers::Watchers;

pub(crate) const NAME: &str = "coordination";

/// Of so many clients the last but one does nothing but watch: no refusal makes it leave its node, whatever happens to that.
const ONLY_WATCHES_ONE_IN: u64 = 4;
/// So long every replica has to catch up before the history is read, in milliseconds.
const SETTLE_MS: u32 = 2_000;

/// See the module.
#[derive(Debug)]
pub struct Coordination {
    prefix: String,
    pace: Pace,
    keys: u64,
    values: u64,
    watchers: BTreeMap<ClientId, Watchers>,
    /// The revisions in which keys were last seen to be written: what a swap compares.
    seen: BTreeMap<Bytes, i64>,
    /// Of 12 requests, how many are reads of keys, and how many follow events.
    reads: u64,
    follows: u64,
}

impl Coordination {
    /// A workload whose mix is drawn from `seed`.
    #[must_use]
    pub fn new(options: &Options, seed: u64) -> Coordination {
        let mut mix = Rng::new(seed);
        Coordination {
            prefix: key_prefix(options, NAME),
            pace: Pace::new(options),
            keys: options.key_count(),
            values: 0,
            watchers: BTreeMap::new(),
            seen: BTreeMap::new(),
            reads: mix.range(1, 4),
            follows: mix.range(1, 4),
        }
    }

    fn key(&self, rng: &mut Rng) -> Bytes {
        format!("{}{}", self.prefix, rng.below(self.keys)).into()
    }

    /// One key, those from one on, or all of them.
    fn span(&self, rng: &mut Rng) -> (Bytes, Bytes) {
        if rng.one_in(2) {
            return (self.key(rng), Bytes::new());
        }
        let first = if rng.one_in(3) { self.key(rng) } else { self.prefix.clone().into() };
        (first, format!("{}~", self.prefix).into())
    }

    fn put(&mut self, key: Bytes) -> PutRequest {
        self.values += 1;
        PutRequest { key, value: format!("v{}", self.values).into(), ..PutRequest::default() }
    }

    /// Writes a key, and sometimes its neighbour, if the key was not written since it was last seen; else reads it.
    fn swap(&mut self, rng: &mut Rng) -> TxnRequest {
        let key = self.key(rng);
        let seen = self.seen.get(&key).copied().unwrap_or(0);
        let op = |op| RequestOp { request: Some(op) };
        let mut success = vec![op(Op::RequestPut(self.put(key.clone())))];
        let other = self.key(rng);
        if other != key {
            success.push(op(Op::RequestPut(self.put(other))));
        }
        TxnRequest {
            compare: vec![Compare {
                result: CompareResult::Equal as i32,
                target: CompareTarget::Mod as i32,
                key: key.clone(),
                range_end: Bytes::new(),
                target_union: Some(TargetUnion::ModRevision(seen)),
            }],
            success,
            failure: vec![op(Op::RequestRange(RangeRequest { key, ..RangeRequest::default() }))],
        }
    }

    fn listen(&mut self, client: ClientId, rng: &mut Rng) -> Listen {
        let known = self.watchers.remove(&client);
        let watchers = known.unwrap_or_else(|| Watchers::draw(rng, |rng| self.span(rng)));
        self.watchers.entry(client).or_insert(watchers).listen(rng)
    }

    fn draw(&mut self, client: ClientId, rng: &mut Rng) -> Vec<Bytes> {
        let n = rng.below(12);
        if n < self.follows || client.0 % ONLY_WATCHES_ONE_IN == ONLY_WATCHES_ONE_IN - 2 {
            return self.listen(client, rng).words();
        }
        let (key, range_end) = self.span(rng);
        words(&match n {
            n if n < self.follows + self.reads => {
                Coordinate::Range { request: RangeRequest { key, range_end, ..RangeRequest::default() }, page_bytes: 0 }
            }
            11 => Coordinate::DeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false }),
            n if n % 2 == 0 => {
                let key = self.key(rng);
                Coordinate::Put(self.put(key))
            }
            _ => Coordinate::Txn(self.swap(rng)),
        })
    }
}

fn one(words: Vec<Bytes>) -> Request {
    Request { namespace: Namespace::Plain, commands: vec![words] }
}

impl Workload for Coordination {
    fn name(&self) -> &'static str {
        NAME
    }

    fn next(&mut self, client: ClientId, _now: Mono, rng: &mut Rng) -> Step {
        if let Some(step) = self.pace.idle(client, rng) {
            return step;
        }
        Step::Send(one(self.draw(client, rng)))
    }

    fn ended(&mut self, operation: &Operation) {
        let Outcome::Answered(replies) = &operation.outcome else { return };
        let Some(reply) = replies.first() else { return };
        if let (Some(answers), Some(watchers)) = (watchers::answers(reply), self.watchers.get_mut(&operation.client)) {
            answers.iter().for_each(|answer| watchers.told(answer));
        }
        if let (Reply::Bulk(answer), Some(Coordinate::Range { .. })) = (reply, request(&operation.request.commands[0]))
        {
            let kvs = RangeResponse::decode(answer.clone()).map(|answer| answer.kvs).unwrap_or_default();
            self.seen.extend(kvs.into_iter().map(|kv| (kv.key, kv.mod_revision)));
        }
    }

    fn conclusion(&mut self) -> Vec<Request> {
        // Nothing comes after the last revision there can be, so the first one only waits.
        let settle = Coordinate::Events { after: i64::MAX, max_bytes: 0, wait_ms: SETTLE_MS, inline_bytes: None };
        let history = Coordinate::Events { after: 0, max_bytes: u32::MAX, wait_ms: 0, inline_bytes: None };
        vec![one(words(&settle)), one(words(&history))]
    }

    fn check(&self, history: &[Operation]) -> Result<(), Violation> {
        judge::judge(history)
    }
}
