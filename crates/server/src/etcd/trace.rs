//! Traces of unary calls.

use super::call::Api;
use crate::clock;
use crate::trace::{CANCELLED, Details, Operation, Sampling, Scope, TraceContext, note_key};
use command::Coordinate;
use etcd::etcdserverpb::request_op::Request;
use std::pin::Pin;
use stdx::Mono;
use tonic::{Code, Status};

/// The methods that wait at their client's wish.
const WAITING_METHODS: [&str; 2] = ["v3lockpb.Lock/Lock", "v3electionpb.Election/Campaign"];

/// gRPC's status codes as OpenTelemetry spells them, by number.
const CODES: [&str; 17] = [
    "OK",
    CANCELLED,
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

/// A call in progress. It is reported when dropped, so a call whose client gave up is among the slow ones.
struct Traced<'a> {
    api: &'a Api,
    method: &'static str,
    sampling: Sampling,
    start: Mono,
    code: Code,
}

impl Traced<'_> {
    fn end(mut self, error: Option<&Status>) {
        self.code = error.map_or(Code::Ok, Status::code);
    }
}

impl Drop for Traced<'_> {
    fn drop(&mut self) {
        let (tracer, end) = (&self.api.node.tracer, clock::now());
        if !self.sampling.is_sampled && !tracer.is_slow(self.start, end) {
            return;
        }
        tracer.finish(self.sampling, self.start, end, WAITING_METHODS.contains(&self.method), || {
            let (Scope { legs, key }, operation) = (Scope::take(), Operation::Etcd(self.method));
            Details {
                operation,
                namespace: self.api.namespace(),
                error: CODES.get(self.code as usize).copied().filter(|_| self.code != Code::Ok),
                query_text: key.map(|key| format!("{} {key}", operation.name())),
                legs,
            }
        });
    }
}

/// Runs a call, and reports it if it is sampled or slow. `work` is pinned by the caller, so that its state is not held twice.
pub fn traced<'a, T: 'a>(
    api: &'a Api,
    method: &'static str,
    parent: Option<TraceContext>,
    work: Pin<&'a mut impl Future<Output = Result<T, Status>>>,
) -> impl Future<Output = Result<T, Status>> {
    Scope::run(async move {
        let (tracer, start) = (&api.node.tracer, clock::now());
        let sampling = tracer.decide(parent, tracer.draw(), start);
        let call = Traced { api, method, sampling, start, code: Code::Cancelled };
        let answer = work.await;
        call.end(answer.as_ref().err());
        answer
    })
}

/// Notes the first key of a request, for `telemetry.record_keys`.
pub fn record_key(work: &Coordinate) {
    let key = match work.asked().1 {
        Coordinate::Range { request, .. } => Some(&request.key),
        Coordinate::Put(request) => Some(&request.key),
        Coordinate::DeleteRange(request) => Some(&request.key),
        Coordinate::Txn(txn) => {
            txn.compare.first().map(|compare| &compare.key).or_else(|| match txn.success.first()?.request.as_ref()? {
                Request::RequestRange(request) => Some(&request.key),
                Request::RequestPut(request) => Some(&request.key),
                Request::RequestDeleteRange(request) => Some(&request.key),
                Request::RequestTxn(_) => None,
            })
        }
        _ => None,
    };
    if let Some(key) = key {
        note_key(key);
    }
}
