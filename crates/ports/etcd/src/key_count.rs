//! The number of keys in a namespace, for its metrics. The store has no such counter, so they are counted in the background.

use super::call::Api;
use cluster::Consistency;
use command::Coordinate;
use etcd::etcdserverpb::{RangeRequest, RangeResponse};
use host::{clock, tasks};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use stdx::Mono;

/// The pause after a count is this many times as long as the count took.
const PAUSE_FACTOR: u32 = 200;
/// How long a scrape waits for a count that it has started.
const COUNT_WAIT: Duration = Duration::from_millis(50);

/// The last count.
#[derive(Debug, Default)]
pub struct KeyCount(Mutex<Counted>);

#[derive(Debug, Default)]
struct Counted {
    keys: Option<u64>,
    revision: i64,
    is_running: bool,
    not_before: Mono,
}

/// The number of keys at `revision` or a little earlier; `None` before the first count has ended.
pub async fn recent(api: &Arc<Api>, revision: i64) -> Option<u64> {
    let is_due = {
        let mut last = api.key_count.0.lock();
        let is_due = !last.is_running && last.revision != revision && clock::now() >= last.not_before;
        last.is_running |= is_due;
        is_due
    };
    if is_due {
        let _ = tokio::time::timeout(COUNT_WAIT, tasks::spawn("key-count", count(api.clone()))).await;
    }
    api.key_count.0.lock().keys
}

async fn count(api: Arc<Api>) {
    let request = RangeRequest { key: "\0".into(), range_end: "\0".into(), count_only: true, ..Default::default() };
    let (work, began) = (api.as_node(Coordinate::Range { request, page_bytes: 0 }), clock::now());
    let counted = api.ask::<RangeResponse>(work, Consistency::Eventual).await;
    let (mut last, now) = (api.key_count.0.lock(), clock::now());
    (last.is_running, last.not_before) = (false, now + now.since(began) * PAUSE_FACTOR);
    if let Ok(RangeResponse { header, count, .. }) = counted {
        (last.keys, last.revision) = (Some(count.unsigned_abs()), header.map_or(0, |header| header.revision));
    }
}
