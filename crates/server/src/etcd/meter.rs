//! How many calls there were, by method and outcome: the counters that people's alerts for etcd rest on.

use parking_lot::Mutex;
use std::array;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tonic::Code;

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
    name: &'static str,
    kind: &'static str,
    codes: [AtomicU64; CODES.len()],
}

impl Counted {
    /// A call ended, or a stream began, with this code.
    pub fn count(&self, code: Code) {
        if let Some(counter) = self.codes.get(code as usize) {
            counter.fetch_add(1, Relaxed);
        }
    }
}

/// The counters of all methods.
#[derive(Debug, Default)]
pub struct Meter(Mutex<Vec<Arc<Counted>>>);

impl Meter {
    /// The counters of a new method, `package.Service/Method`.
    pub fn method(&self, name: &'static str, kind: &'static str) -> Arc<Counted> {
        let counted = Arc::new(Counted { name, kind, codes: array::from_fn(|_| AtomicU64::new(0)) });
        self.0.lock().push(counted.clone());
        counted
    }

    /// All that happened at least once, in the text format of Prometheus.
    pub fn write(&self, out: &mut String) {
        out.push_str("# HELP grpc_server_handled_total Calls, by method and outcome.\n# TYPE grpc_server_handled_total counter\n");
        for Counted { name, kind, codes } in self.0.lock().iter().map(|m| &**m) {
            let (service, method) = name.split_once('/').unwrap_or((*name, ""));
            for (code, count) in CODES.iter().zip(codes).filter(|(_, count)| count.load(Relaxed) > 0) {
                // Writing to a String cannot fail.
                let _ = writeln!(
                    out,
                    "grpc_server_handled_total{{grpc_code=\"{code}\",grpc_method=\"{method}\",grpc_service=\"{service}\",\
                     grpc_type=\"{kind}\"}} {}",
                    count.load(Relaxed)
                );
            }
        }
    }
}
