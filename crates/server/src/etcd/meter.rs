//! How many calls there were, by method and outcome, and how long they took: what people's alerts for etcd rest on.

use super::metrics::Page;
use crate::clock;
use parking_lot::Mutex;
use std::array;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use stdx::Mono;
use telemetry::Histogram;
use tonic::{Code, Status};

/// Codes of gRPC, by their numbers.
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
    labels: String,
    codes: [AtomicU64; CODES.len()],
    times: Histogram,
}

/// A call that is under way. It is counted when this is dropped: as given up by its client, unless it has ended.
pub struct Handling {
    counted: Arc<Counted>,
    began: Mono,
    code: Code,
}

impl Handling {
    /// One that begins now.
    pub fn begin(counted: &Arc<Counted>) -> Handling {
        Handling { counted: counted.clone(), began: clock::now(), code: Code::Cancelled }
    }

    /// It ends, well or with an error.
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
        let labels = format!("grpc_method=\"{method}\",grpc_service=\"{service}\",grpc_type=\"{kind}\"");
        let codes = array::from_fn(|_| AtomicU64::new(0));
        let counted = Arc::new(Counted { labels, codes, times: Histogram::default() });
        self.0.lock().push(counted.clone());
        counted
    }

    /// All that happened at least once.
    pub fn write(&self, page: &mut Page) {
        let methods = self.0.lock();
        let mut handled = page.metric("grpc_server_handled_total", "counter", "Calls, by method and outcome.");
        for method in methods.iter() {
            for (code, count) in CODES.iter().zip(&method.codes).filter(|(_, count)| count.load(Relaxed) > 0) {
                handled.value(&format!("grpc_code=\"{code}\",{}", method.labels), count.load(Relaxed));
            }
        }
        let mut handling = page.metric("grpc_server_handling_seconds", "histogram", "From a request to its end.");
        for method in methods.iter().filter(|method| method.times.count() > 0) {
            handling.times(&method.labels, &method.times);
        }
    }
}
