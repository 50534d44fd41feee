//! Bounds the rate of each logging statement, so that a thousand shards that elect at once do not drown the rest.

use super::journal::Fields;
use crate::clock;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::LazyLock;
use std::time::Duration;
use stdx::Mono;
use tracing::callsite::Identifier;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// A statement may log so many lines at once, and then one per `REFILL`.
const BURST: u32 = 50;
const REFILL: Duration = Duration::from_secs(1);
/// How long suppressed lines are counted before the count is logged.
const REPORT_AFTER: Duration = Duration::from_secs(5);
/// Lines with one of these fields are never suppressed: audit checkpoints, and those that already stand for suppressed ones.
const EXEMPT_FIELDS: [&str; 2] = ["checkpoint", "suppressed"];

static BUCKETS: LazyLock<Mutex<HashMap<Identifier, Bucket>>> = LazyLock::new(Mutex::default);

#[derive(Default)]
struct Bucket {
    /// When it will be full again.
    full_at: Mono,
    suppressed: Option<Suppressed>,
}

struct Suppressed {
    /// The event's name, or else the first line's message.
    what: String,
    since: Mono,
    lines: u64,
}

impl Bucket {
    fn admit(&mut self, now: Mono, describe: impl FnOnce() -> String) -> bool {
        let is_admitted = self.full_at.since(now) <= REFILL * (BURST - 1);
        if is_admitted {
            self.full_at = self.full_at.max(now) + REFILL;
        } else {
            self.suppressed.get_or_insert_with(|| Suppressed { what: describe(), since: now, lines: 0 }).lines += 1;
        }
        is_admitted
    }
}

/// Drops lines of level info and above that exceed the rate. Debug lines are never dropped.
pub(super) struct RateLimit;

impl<S: Subscriber> Layer<S> for RateLimit {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if *metadata.level() > Level::INFO || EXEMPT_FIELDS.iter().any(|name| metadata.fields().field(name).is_some()) {
            return true;
        }
        let describe = || {
            let Fields { kind, message, .. } = Fields::of(event);
            if kind.is_empty() { message } else { kind }
        };
        BUCKETS.lock().entry(metadata.callsite()).or_default().admit(clock::now(), describe)
    }
}

/// Logs how many lines were suppressed. Call it about once a second.
pub fn report_suppressed() {
    let now = clock::now();
    let take =
        |bucket: &mut Bucket| bucket.suppressed.take_if(|suppressed| now.since(suppressed.since) >= REPORT_AFTER);
    let due: Vec<Suppressed> = BUCKETS.lock().values_mut().filter_map(take).collect();
    for Suppressed { what, lines, .. } in due {
        tracing::info!(event = "lines-suppressed", of = what, suppressed = lines, "similar lines were not logged");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_passes_and_the_rest_is_counted() {
        let mut bucket = Bucket::default();
        let mut admitted = |at: Mono| (0..1_000).filter(|_| bucket.admit(at, String::new)).count();
        let start = Mono(1);
        assert_eq!([admitted(start), admitted(start + REFILL * 3), admitted(start + REFILL * 600)], [50, 3, 50]);
        assert_eq!(bucket.suppressed.unwrap().lines, 3_000 - 103);
    }
}
