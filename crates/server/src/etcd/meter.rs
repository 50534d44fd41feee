//! Counts and durations of calls, by method and outcome.

use crate::clock;
use parking_lot::Mutex;
use std::array;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use stdx::Mono;
use telemetry::{Histogram, Registry};
use tonic::{Code, Status};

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
    codes: [AtomicU64; CODES.len()],
    times: Histogram,
}

/// A call in progress. It is counted when dropped, as `Canceled` unless it has ended.
pub struct Handling {
    counted: Arc<Counted>,
    began: Mono,
    code: Code,
}

impl Handling {
    /// Starts timing a call.
    pub fn begin(counted: &Arc<Counted>) -> Handling {
        Handling { counted: counted.clone(), began: clock::now(), code: Code::Cancelled }
    }

    /// Ends the call, with an error or without.
    pub fn end(mut self, error: Option<&Status>) {
        self.code = error.map_or(Code::Ok, Status::code);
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

/// The counters of all methods.
#[derive(Debug, Default)]
pub struct Meter(Mutex<Vec<Arc<Counted>>>);

impl Meter {
    /// The counters of a new method, `package.Service/Method`.
    pub fn method(&self, name: &'static str, kind: &'static str) -> Arc<Counted> {
        let (service, method) = name.split_once('/').unwrap_or((name, ""));
        let labels = [("grpc_method", method), ("grpc_service", service), ("grpc_type", kind)];
        let codes = array::from_fn(|_| AtomicU64::new(0));
        let counted = Arc::new(Counted { labels, codes, times: Histogram::default() });
        self.0.lock().push(counted.clone());
        counted
    }

    /// Finished calls of all methods.
    pub fn calls(&self) -> u64 {
        self.0.lock().iter().flat_map(|method| &method.codes).map(|count| count.load(Relaxed)).sum()
    }

    /// Adds the series of the methods and outcomes that have occurred.
    pub fn collect(&self, metrics: &mut Registry) {
        let methods = self.0.lock();
        let mut handled = metrics.counters("grpc_server_handled_total", "Finished calls, by method and outcome.");
        for method in methods.iter() {
            for (code, count) in CODES.iter().zip(&method.codes).filter(|(_, count)| count.load(Relaxed) > 0) {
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
