//! Sends traces to the collector, from a bounded queue and a thread that nothing waits for.

use super::otlp;
use super::stages::Trace;
use super::tracer::Tracer;
use crate::tasks;
use axum::http::{Method, Request, StatusCode, header};
use bytes::Bytes;
use config::Collector;
use parking_lot::{Condvar, Mutex};
use remote::http::Http;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant, SystemTime};

/// Traces that may wait, about 1 KiB each. Further ones are dropped.
const QUEUE_TRACES_MAX: usize = 4_096;
/// Traces in one export. Its body stays below the 4 MiB that some collectors accept.
const EXPORT_TRACES_MAX: usize = 512;
/// How long traces wait for others to share their export.
const LINGER: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The pauses before the second and third attempt of an export. Then its traces are dropped.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(3)];
/// The longest pause that a collector can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);
/// The shortest time between two log lines about failures.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The outcomes of traces, for metrics.
#[derive(Default)]
pub(super) struct ExportCounts {
    pub queued: AtomicU64,
    pub exported: AtomicU64,
    pub queue_full: AtomicU64,
    pub failed: AtomicU64,
}

struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
    counts: Arc<ExportCounts>,
}

#[derive(Default)]
struct Queue {
    traces: VecDeque<Trace>,
    is_closed: bool,
}

/// The sending end of the queue. Dropping it ends the thread after its current export.
pub struct Exporter(Arc<Shared>);

impl Exporter {
    /// Starts the thread. Fails if the CAs cannot be read, or there is no thread.
    pub fn start(collector: &Collector, cluster: &str, tracer: &Tracer) -> Result<Exporter, String> {
        let shared =
            Arc::new(Shared { queue: Mutex::default(), changed: Condvar::new(), counts: tracer.exports.clone() });
        let mut sender = Sender {
            http: Http::new(collector.ca.as_deref(), REQUEST_TIMEOUT)?,
            collector: collector.clone(),
            cluster: cluster.to_owned(),
            shared: shared.clone(),
            logged_at: None,
            has_logged_failure: false,
        };
        // A panic loses one batch.
        let run = move || while tasks::catching("otlp", || sender.run()).is_none() {};
        tasks::spawn_thread("otlp", run).map(drop).map_err(|error| error.to_string())?;
        Ok(Exporter(shared))
    }

    /// Queues as many traces as fit.
    pub fn send(&self, traces: Vec<Trace>) {
        let Shared { queue, changed, counts } = &*self.0;
        let mut queue = queue.lock();
        let free = QUEUE_TRACES_MAX - queue.traces.len();
        counts.queue_full.fetch_add(traces.len().saturating_sub(free) as u64, Relaxed);
        queue.traces.extend(traces.into_iter().take(free));
        counts.queued.store(queue.traces.len() as u64, Relaxed);
        changed.notify_one();
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        self.0.queue.lock().is_closed = true;
        self.0.changed.notify_one();
    }
}

/// Why an attempt failed.
struct Failure {
    cause: String,
    is_retryable: bool,
    /// How long the collector wants no request.
    retry_after: Duration,
}

struct Sender {
    http: Http,
    collector: Collector,
    cluster: String,
    shared: Arc<Shared>,
    logged_at: Option<Instant>,
    /// The latest log line is about a failure.
    has_logged_failure: bool,
}

impl Sender {
    fn run(&mut self) {
        while let Some(traces) = self.next_export() {
            let (count, body) = (traces.len() as u64, Bytes::from(otlp::encode(&self.cluster, &traces)));
            drop(traces);
            let is_accepted = self.export(&body);
            let counts = &self.shared.counts;
            (if is_accepted { &counts.exported } else { &counts.failed }).fetch_add(count, Relaxed);
        }
    }

    /// Waits for the traces of one export. `None` when the node stops.
    fn next_export(&self) -> Option<Vec<Trace>> {
        let Shared { queue, changed, counts } = &*self.shared;
        let mut queue = queue.lock();
        changed.wait_while(&mut queue, |queue| queue.traces.is_empty() && !queue.is_closed);
        changed.wait_while_for(&mut queue, |queue| queue.traces.len() < EXPORT_TRACES_MAX && !queue.is_closed, LINGER);
        let count = queue.traces.len().min(EXPORT_TRACES_MAX);
        let traces = queue.traces.drain(..count).collect();
        counts.queued.store(queue.traces.len() as u64, Relaxed);
        (!queue.is_closed).then_some(traces)
    }

    /// Returns whether the collector accepted the body.
    fn export(&mut self, body: &Bytes) -> bool {
        let mut delays = RETRY_DELAYS.into_iter();
        while let Err(Failure { cause, is_retryable, retry_after }) = self.attempt(body.clone()) {
            self.log_failure(&cause);
            let delay = delays.next().filter(|_| is_retryable);
            // After the last attempt, the collector's pause holds for the next export.
            if !self.pause(retry_after.max(delay.unwrap_or_default())) || delay.is_none() {
                return false;
            }
        }
        if std::mem::take(&mut self.has_logged_failure) {
            tracing::info!(endpoint = %self.collector.url, "trace export works again");
        }
        true
    }

    /// Returns false if the node stops meanwhile.
    fn pause(&self, duration: Duration) -> bool {
        let mut queue = self.shared.queue.lock();
        self.shared.changed.wait_while_for(&mut queue, |queue| !queue.is_closed, duration);
        !queue.is_closed
    }

    fn attempt(&self, body: Bytes) -> Result<(), Failure> {
        let mut request = Request::new(body);
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.collector.url.clone();
        *request.headers_mut() = self.collector.headers.clone();
        request.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/x-protobuf"));
        let response = self.http.send(request).map_err(|error| Failure {
            cause: error.to_string(),
            is_retryable: true,
            retry_after: Duration::ZERO,
        })?;
        // The body of a refusal is not logged, because it may repeat a header.
        let status = response.status();
        let hint = match status {
            _ if status.is_success() => return Ok(()),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => "; check telemetry.otlp_headers_file",
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => "; check the path of telemetry.otlp_endpoint",
            _ => "",
        };
        // The statuses for which the OTLP specification asks for a retry.
        let is_retryable = matches!(status.as_u16(), 429 | 502 | 503 | 504);
        let asked = response.headers().get(header::RETRY_AFTER).filter(|_| is_retryable);
        let retry_after = asked.and_then(|value| parse_retry_after(value.to_str().ok()?)).unwrap_or_default();
        Err(Failure { cause: format!("the collector answered {status}{hint}"), is_retryable, retry_after })
    }

    fn log_failure(&mut self, cause: &str) {
        if self.logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            (self.logged_at, self.has_logged_failure) = (Some(Instant::now()), true);
            let hint = self.collector.grpc_hint();
            tracing::warn!(endpoint = %self.collector.url, error = cause, hint, "trace export failed");
        }
    }
}

/// Reads seconds or an HTTP date (RFC 9110, 10.2.3).
fn parse_retry_after(text: &str) -> Option<Duration> {
    let until_date = || httpdate::parse_http_date(text).ok()?.duration_since(SystemTime::now()).ok();
    Some(text.parse().ok().map(Duration::from_secs).or_else(until_date)?.min(RETRY_AFTER_MAX))
}
