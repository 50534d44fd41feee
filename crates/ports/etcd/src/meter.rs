//! The metrics of calls that etcd's dashboards use, and how a call ends for admission.

use super::call::Head;
use gateway::{ErrorKind, Protocol};
use host::admission::exemptions::Check;
use host::admission::{Completion, Form, Need, Operation, Request};
use host::login::LoginError;
use host::trace::CANCELLED;
use host::{Node, clock};
use parking_lot::Mutex;
use std::array;
use std::error::Error as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use stdx::Mono;
use telemetry::{Histogram, Registry};
use tonic::{Code, Status};

/// gRPC's status codes by number, as metrics and as traces spell them.
const CODES: [(&str, &str); 17] = [
    ("OK", "OK"),
    ("Canceled", CANCELLED),
    ("Unknown", "UNKNOWN"),
    ("InvalidArgument", "INVALID_ARGUMENT"),
    ("DeadlineExceeded", "DEADLINE_EXCEEDED"),
    ("NotFound", "NOT_FOUND"),
    ("AlreadyExists", "ALREADY_EXISTS"),
    ("PermissionDenied", "PERMISSION_DENIED"),
    ("ResourceExhausted", "RESOURCE_EXHAUSTED"),
    ("FailedPrecondition", "FAILED_PRECONDITION"),
    ("Aborted", "ABORTED"),
    ("OutOfRange", "OUT_OF_RANGE"),
    ("Unimplemented", "UNIMPLEMENTED"),
    ("Internal", "INTERNAL"),
    ("Unavailable", "UNAVAILABLE"),
    ("DataLoss", "DATA_LOSS"),
    ("Unauthenticated", "UNAUTHENTICATED"),
];

/// One method, with its counters.
#[derive(Debug)]
pub struct Counted {
    pub operation: Operation,
    labels: [(&'static str, &'static str); 3],
    /// Whether its calls last as long as the client wants.
    waits: bool,
    started: AtomicU64,
    codes: [AtomicU64; CODES.len()],
    times: Histogram,
}

/// A call in progress. It is counted when dropped, as `Canceled` unless it has ended.
pub struct Handling {
    pub request: Request,
    counted: Arc<Counted>,
    began: Mono,
    code: Code,
}

impl Handling {
    /// Starts a call. Its head is an error if it names no namespace that exists.
    pub fn begin(node: &Arc<Node>, counted: &Arc<Counted>, head: &Result<Head, Status>) -> Handling {
        counted.started.fetch_add(1, Relaxed);
        let request = Request::begin(node, counted.operation, head.as_ref().ok().and_then(|head| head.trace_parent));
        if counted.waits {
            request.allow_waiting();
        }
        Handling { request, counted: counted.clone(), began: clock::now(), code: Code::Cancelled }
    }

    /// Ends the call, with an error or without.
    pub fn end(mut self, error: Option<&Status>) {
        self.code = error.map_or(Code::Ok, Status::code);
        self.request.finish(completion(error));
    }
}

impl Drop for Handling {
    fn drop(&mut self) {
        if let Some(counter) = self.counted.codes.get(self.code as usize) {
            counter.fetch_add(1, Relaxed);
        }
        self.counted.times.add(clock::now().since(self.began));
    }
}

/// How a call has ended.
pub fn completion(error: Option<&Status>) -> Completion {
    let Some(status) = error else { return Completion::default() };
    let is_throttled =
        status.source().is_some_and(|source| source.is::<LoginError>() || source.is::<tenancy::Refusal>());
    let error = match status.code() {
        // A client ends a stream by cancelling it.
        Code::Ok | Code::Cancelled => None,
        _ if is_throttled => Some(ErrorKind::Client),
        Code::Unavailable | Code::DeadlineExceeded | Code::ResourceExhausted | Code::Internal | Code::DataLoss => {
            Some(ErrorKind::Server)
        }
        _ => Some(ErrorKind::Client),
    };
    Completion { error, code: CODES.get(status.code() as usize).map(|(_, traced)| *traced), ..Completion::default() }
}

/// The counters of all methods.
#[derive(Debug, Default)]
pub struct Meter(Mutex<Vec<Arc<Counted>>>);

impl Meter {
    /// Adds a method, `package.Service/Method`.
    pub fn add(&self, path: &'static str, need: Need, kind: &'static str) -> Arc<Counted> {
        let (service, method) = path.split_once('/').unwrap_or((path, ""));
        let labels = [("grpc_method", method), ("grpc_service", service), ("grpc_type", kind)];
        let (name, mut methods) = (path.rsplit('.').next().unwrap_or(path), self.0.lock());
        let operation = Operation::new(Protocol::Etcd, methods.len(), name, Form::Grpc(path));
        let operation = operation.needing(need).writing(need == Need::Write);
        assert!(kind == "unary" || !operation.has(Check::Trace), "a stream has no scope in which to trace it");
        let waits = kind != "unary" || matches!(method, "Lock" | "Campaign");
        let (started, codes) = (AtomicU64::new(0), array::from_fn(|_| AtomicU64::new(0)));
        let counted = Arc::new(Counted { operation, labels, waits, started, codes, times: Histogram::default() });
        methods.push(counted.clone());
        counted
    }

    /// The operation of a method that was added, such as `KV/Range`.
    pub fn operation(&self, name: &str) -> Operation {
        let found = self.0.lock().iter().map(|method| method.operation).find(|operation| operation.name == name);
        found.expect("the port adds all its methods before it serves")
    }

    /// Adds the series of the methods and outcomes that have occurred.
    pub fn collect(&self, metrics: &mut Registry) {
        let methods = self.0.lock();
        let mut started = metrics.counters("grpc_server_started_total", "Calls that have begun, by method.");
        methods.iter().for_each(|method| started.set(&method.labels, method.started.load(Relaxed)));
        let mut handled = metrics.counters("grpc_server_handled_total", "Finished calls, by method and outcome.");
        for method in methods.iter() {
            // `OK` is always there, so that etcd's dashboard can subtract finished streams from started ones.
            let has_series = |(code, count): &(&str, &AtomicU64)| *code == "OK" || count.load(Relaxed) > 0;
            for (code, count) in CODES.iter().map(|(code, _)| *code).zip(&method.codes).filter(has_series) {
                let [name, service, kind] = method.labels;
                handled.set(&[("grpc_code", code), name, service, kind], count.load(Relaxed));
            }
        }
        let mut handling = metrics.histograms("grpc_server_handling_seconds", "Durations of finished calls.");
        for method in methods.iter().filter(|method| method.times.count() > 0) {
            handling.set(&method.labels, &method.times);
        }
    }
}
