//! Spans of keys, and a builder of transactions.

use bytes::Bytes;
use etcd::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd::etcdserverpb::request_op::Request;
use etcd::etcdserverpb::response_op::Response;
use etcd::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse};
use etcd::mvccpb::KeyValue;

/// One key, or a half-open range of keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Span {
    /// The first key.
    pub start: Bytes,
    /// The key after the last; empty for a single key.
    pub end: Bytes,
}

impl Span {
    /// One key.
    pub fn key(key: impl Into<Bytes>) -> Span {
        Span { start: key.into(), end: Bytes::new() }
    }

    /// The keys that begin with a text, which must not be empty.
    #[must_use]
    pub fn prefix(prefix: &str) -> Span {
        let mut end = prefix.as_bytes().to_vec();
        // UTF-8 has no byte 0xff.
        *end.last_mut().expect("a layer's keys have a prefix") += 1;
        Span { start: Bytes::copy_from_slice(prefix.as_bytes()), end: end.into() }
    }

    /// The keys from `start` up to, but without, `end`.
    pub fn between(start: impl Into<Bytes>, end: impl Into<Bytes>) -> Span {
        Span { start: start.into(), end: end.into() }
    }

    /// The first key after this one.
    #[must_use]
    pub fn after(key: &[u8]) -> Bytes {
        [key, &[0]].concat().into()
    }

    /// The request that reads these keys.
    #[must_use]
    pub fn request(self) -> RangeRequest {
        RangeRequest { key: self.start, range_end: self.end, ..RangeRequest::default() }
    }
}

/// Conditions, and operations that run atomically if all of them hold.
///
/// A key may be put only once, and not within a deleted span. The conditions of nested transactions see the state before any write.
#[derive(Clone, Debug, Default)]
pub struct Txn(TxnRequest);

impl Txn {
    fn compare(&mut self, span: Span, target: CompareTarget, result: CompareResult, value: TargetUnion) -> &mut Txn {
        let Span { start: key, end: range_end } = span;
        let (target, result) = (target as i32, result as i32);
        self.0.compare.push(Compare { result, target, key, range_end, target_union: Some(value) });
        self
    }

    /// Requires that a key was last written at this revision; 0 means that it does not exist.
    pub fn if_revision(&mut self, key: impl Into<Bytes>, revision: i64) -> &mut Txn {
        self.compare(Span::key(key), CompareTarget::Mod, CompareResult::Equal, TargetUnion::ModRevision(revision))
    }

    /// Requires that a key exists.
    pub fn if_present(&mut self, key: impl Into<Bytes>) -> &mut Txn {
        self.compare(Span::key(key), CompareTarget::Mod, CompareResult::Greater, TargetUnion::ModRevision(0))
    }

    /// Requires that no key of a span was written after this revision. Deletions pass unnoticed. With 0, the span must be empty.
    pub fn if_not_after(&mut self, span: Span, revision: i64) -> &mut Txn {
        self.compare(span, CompareTarget::Mod, CompareResult::Less, TargetUnion::ModRevision(revision + 1))
    }

    /// Requires that no key of a span was created after this revision. Changes and deletions pass unnoticed.
    pub fn if_none_created_after(&mut self, span: Span, revision: i64) -> &mut Txn {
        self.compare(span, CompareTarget::Create, CompareResult::Less, TargetUnion::CreateRevision(revision + 1))
    }

    /// Requires that a key has this value.
    pub fn if_value(&mut self, key: impl Into<Bytes>, value: Bytes) -> &mut Txn {
        self.compare(Span::key(key), CompareTarget::Value, CompareResult::Equal, TargetUnion::Value(value))
    }

    /// Requires that a key exists, and that its value sorts after this one.
    pub fn if_value_above(&mut self, key: impl Into<Bytes>, value: Bytes) -> &mut Txn {
        self.compare(Span::key(key), CompareTarget::Value, CompareResult::Greater, TargetUnion::Value(value))
    }

    fn push(&mut self, request: Request) -> &mut Txn {
        self.0.success.push(RequestOp { request: Some(request) });
        self
    }

    /// Reads keys, after the operations before it.
    pub fn read(&mut self, span: Span) -> &mut Txn {
        self.push(Request::RequestRange(span.request()))
    }

    /// Writes a key.
    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> &mut Txn {
        self.put_leased(key, value, 0)
    }

    /// Writes a key that is deleted when its lease ends; 0 means no lease.
    pub fn put_leased(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>, lease: i64) -> &mut Txn {
        self.push(Request::RequestPut(PutRequest { key: key.into(), value: value.into(), lease, ..Default::default() }))
    }

    /// Deletes keys.
    pub fn delete(&mut self, span: Span) -> &mut Txn {
        self.push(Request::RequestDeleteRange(DeleteRangeRequest {
            key: span.start,
            range_end: span.end,
            prev_kv: false,
        }))
    }

    /// Runs another transaction as one operation.
    pub fn nest(&mut self, inner: Txn) -> &mut Txn {
        self.push(Request::RequestTxn(inner.0))
    }

    /// Runs another transaction if a condition does not hold.
    pub fn or_else(&mut self, other: Txn) -> &mut Txn {
        self.0.failure.push(RequestOp { request: Some(Request::RequestTxn(other.0)) });
        self
    }

    /// Nests the operations in groups. The keyspace limits the operations of each level, not their sum.
    pub fn group(&mut self, operations: usize) -> &mut Txn {
        let group = |ops: &[RequestOp]| {
            let inner = TxnRequest { success: ops.to_vec(), ..TxnRequest::default() };
            RequestOp { request: Some(Request::RequestTxn(inner)) }
        };
        if self.0.success.len() > operations {
            self.0.success = self.0.success.chunks(operations).map(group).collect();
        }
        self
    }

    /// Whether it has no operation.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.success.is_empty() && self.0.failure.is_empty()
    }
}

impl From<Txn> for TxnRequest {
    fn from(txn: Txn) -> TxnRequest {
        txn.0
    }
}

/// The result of a [`Txn`].
#[derive(Clone, Debug, Default)]
pub struct Committed {
    /// Whether the outermost conditions held.
    pub succeeded: bool,
    /// The revision after it.
    pub revision: i64,
    /// The keys of each read that ran, in order, also those of nested transactions.
    pub reads: Vec<Vec<KeyValue>>,
    /// The number of keys that its deletions removed.
    pub deleted: u64,
}

impl From<TxnResponse> for Committed {
    fn from(answer: TxnResponse) -> Committed {
        fn collect(answer: TxnResponse, into: &mut Committed) {
            for response in answer.responses.into_iter().filter_map(|op| op.response) {
                match response {
                    Response::ResponseRange(range) => into.reads.push(range.kvs),
                    Response::ResponseTxn(inner) => collect(inner, into),
                    Response::ResponseDeleteRange(delete) => into.deleted += delete.deleted.unsigned_abs(),
                    Response::ResponsePut(_) => {}
                }
            }
        }
        let revision = answer.header.as_ref().map_or(0, |header| header.revision);
        let mut committed = Committed { succeeded: answer.succeeded, revision, ..Committed::default() };
        collect(answer, &mut committed);
        committed
    }
}
