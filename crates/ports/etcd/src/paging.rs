//! Paged lists in linear time.
//!
//! Every page of a range says how many keys are left, and counting them reads them all. But the keys of a revision never change. So a
//! page's count is that of an earlier page, minus the keys between the two.

use super::call::Call;
use super::kv::read;
use super::large;
use bytes::Bytes;
use cluster::Consistency;
use etcd::etcdserverpb::{RangeRequest, RangeResponse};
use host::clock;
use parking_lot::Mutex;
use state::coordination::is_plain_range;
use std::collections::VecDeque;
use std::time::Duration;
use stdx::Mono;

/// The lists that are remembered for one namespace.
const LISTS_MAX: usize = 64;
/// A list with longer bounds is not remembered.
const BOUNDS_BYTES_MAX: usize = 4096;
/// How long a count is used. A forced recovery can use a revision again.
const COUNT_LIFETIME: Duration = Duration::from_secs(30);

/// The counts of the latest pages.
#[derive(Debug, Default)]
pub struct Counts(Mutex<VecDeque<Counted>>);

/// The number of keys from `start` to before `end`.
#[derive(Clone, Debug)]
struct Counted {
    revision: i64,
    start: Bytes,
    end: Bytes,
    keys: i64,
    at: Mono,
}

/// Whether a request asks for one page of a list.
pub fn is_page(request: &RangeRequest) -> bool {
    request.limit > 0 && !request.count_only && !request.range_end.is_empty() && is_plain_range(request)
}

impl Counts {
    /// Remembers the count of a page that is not the last.
    pub fn note(&self, request: &RangeRequest, response: &RangeResponse) {
        if !response.more || request.key.len() + request.range_end.len() > BOUNDS_BYTES_MAX {
            return;
        }
        let present = response.header.as_ref().map_or(0, |header| header.revision);
        let revision = if request.revision > 0 { request.revision } else { present };
        // Copies, since the request's fields are slices of its buffer.
        let [start, end] = [&request.key, &request.range_end].map(|bound| Bytes::copy_from_slice(bound));
        let mut lists = self.0.lock();
        lists.truncate(LISTS_MAX - 1);
        lists.push_front(Counted { revision, start, end, keys: response.count, at: clock::now() });
    }

    /// Takes the count of the nearest earlier page.
    fn take(&self, request: &RangeRequest) -> Option<Counted> {
        let (mut lists, now) = (self.0.lock(), clock::now());
        lists.retain(|counted| now.since(counted.at) < COUNT_LIFETIME);
        let is_earlier = |counted: &Counted| {
            (counted.revision, &counted.end) == (request.revision, &request.range_end) && counted.start < request.key
        };
        let earlier = lists.iter().enumerate().filter(|(_, counted)| is_earlier(counted));
        let (at, _) = earlier.max_by_key(|(_, counted)| &counted.start)?;
        lists.remove(at)
    }
}

/// A later page of a list. `None` if it must be read in the usual way, which also reports any error.
pub async fn next_page(call: &Call, request: &RangeRequest, level: Consistency) -> Option<RangeResponse> {
    let earlier = call.api.counts.take(request)?;
    let page = read(call, request.clone(), large::inline_bytes(&call.api), level).await.ok()?;
    if !page.more {
        return Some(page);
    }
    if page.kvs.len() as i64 != request.limit {
        return None;
    }
    let between = RangeRequest {
        key: earlier.start,
        range_end: request.key.clone(),
        count_only: true,
        limit: 0,
        ..request.clone()
    };
    Some(RangeResponse { count: earlier.keys - read(call, between, 0, level).await.ok()?.count, ..page })
}
