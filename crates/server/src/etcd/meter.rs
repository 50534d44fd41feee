//! Counts and durations of calls, by method and outcome.

use super::call::{Api, Call};
use crate::clock;
use crate::login::LoginError;
use gateway::ErrorKind;
use parking_lot::Mutex;
use std::array;
use std::error::Error as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use stdx::Mono;
use telemetry::{Histogram, Registry};
use tonic::{Code, Status};

/// The number of methods that may be registered.
pub const METHODS_MAX: usize = 64;

/// A unary call that is cancelled after this long has failed: its client's deadline has passed.
const CANCELLED_AS_FAILURE: Duration = Duration::from_secs(1);

/// gRPC status codes, by number.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// One method's counters.
#[derive(Debug)]
pub struct Counted {
    labels: [(&'static str, &'static str); 3],
    /// Its place among the methods.
    number: usize,
    /// Whether its calls last as long as the client wants. Their duration says nothing about the node.
    waits: bool,
    started: AtomicU64,
    codes: [AtomicU64; CODES.len()],
    times: Histogram,
}

/// A call in progress. It is counted when dropped, as `Canceled` unless it has ended.
pub struct Handling {
    counted: Arc<Counted>,
    /// The keyspace, unless the call names none that exists.
    api: Option<Arc<Api>>,
    began: Mono,
    code: Code,
    /// Whether the client was throttled for its failed logins or by a quota.
    is_throttled: bool,
}

impl Handling {
    /// Starts timing a call.
    pub fn begin(counted: &Arc<Counted>, call: &Result<Call, Status>) -> Handling {
        counted.started.fetch_add(1, Relaxed);
        let api = call.as_ref().ok().map(|call| call.api.clone());
        Handling { counted: counted.clone(), api, began: clock::now(), code: Code::Cancelled, is_throttled: false }
    }

    /// Ends the call, with an error or without.
    pub fn end(mut self, error: Option<&Status>) {
        self.code = error.map_or(Code::Ok, Status::code);
        self.is_throttled = error
            .and_then(Status::source)
            .is_some_and(|source| source.is::<LoginError>() || source.is::<tenancy::Refusal>());
    }

    fn error_kind(&self, took: Duration) -> Option<ErrorKind> {
        match self.code {
            Code::Cancelled if !self.counted.waits && took >= CANCELLED_AS_FAILURE => Some(ErrorKind::Server),
            // A client ends a stream by cancelling it.
            Code::Ok | Code::Cancelled => None,
            _ if self.is_throttled => Some(ErrorKind::Client),
            Code::Unavailable | Code::DeadlineExceeded | Code::ResourceExhausted | Code::Internal | Code::DataLoss => {
                Some(ErrorKind::Server)
            }
            _ => Some(ErrorKind::Client),
        }
    }
}

impl Drop for Handling {
    fn drop(&mut self) {
        if let Some(counter) = self.counted.codes.get(self.code as usize) {
            counter.fetch_add(1, Relaxed);
        }
        let took = clock::now().since(self.began);
        self.counted.times.add(took);
        let Some(scope) = self.api.as_ref().and_then(|api| api.requests.as_ref()) else { return };
        let command = (self.counted.number, || self.counted.command());
        scope.record(command, if self.counted.waits { 0 } else { took.as_nanos() as u64 }, 1);
        if let Some(kind) = self.error_kind(took) {
            scope.record_error(command, kind);
        }
    }
}

impl Counted {
    /// The label `command`, such as `KV/Range`.
    fn command(&self) -> String {
        let [(_, method), (_, service), _] = self.labels;
        format!("{}/{method}", service.rsplit('.').next().unwrap_or(service))
    }
}

/// The counters of all methods.
#[derive(Debug, Default)]
pub struct Meter(Mutex<Vec<Arc<Counted>>>);

impl Meter {
    /// The counters of a new method, `package.Service/Method`.
    pub fn method(&self, name: &'static str, kind: &'static str) -> Arc<Counted> {
        let (service, method) = name.split_once('/').unwrap_or((name, ""));
        let labels = [("grpc_method", method), ("grpc_service", service), ("grpc_type", kind)];
        let codes = array::from_fn(|_| AtomicU64::new(0));
        let waits = kind != "unary" || matches!(method, "Lock" | "Campaign");
        let mut methods = self.0.lock();
        let (number, started) = (methods.len(), AtomicU64::new(0));
        assert!(number < METHODS_MAX, "every method has a place in a keyspace's request metrics");
        let counted = Arc::new(Counted { labels, number, waits, started, codes, times: Histogram::default() });
        methods.push(counted.clone());
        counted
    }

    /// Finished calls of all methods.
    pub fn calls(&self) -> u64 {
        self.0.lock().iter().flat_map(|method| &method.codes).map(|count| count.load(Relaxed)).sum()
    }

    /// Adds the series of the methods and outcomes that have occurred.
    pub fn collect(&self, metrics: &mut Registry) {
        let methods = self.0.lock();
        let mut started = metrics.counters("grpc_server_started_total", "Calls that have begun, by method.");
        methods.iter().for_each(|method| started.set(&method.labels, method.started.load(Relaxed)));
        let mut handled = metrics.counters("grpc_server_handled_total", "Finished calls, by method and outcome.");
        for method in methods.iter() {
            // `OK` is always there, so that etcd's dashboard can subtract finished streams from started ones.
            let has_series = |(code, count): &(&&str, &AtomicU64)| **code == "OK" || count.load(Relaxed) > 0;
            for (code, count) in CODES.iter().zip(&method.codes).filter(has_series) {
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
