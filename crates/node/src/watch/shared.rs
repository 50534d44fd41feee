//! An event on its way to any number of watchers.

use bytes::Bytes;
use etcd::etcdserverpb::WatchResponse;
use etcd::mvccpb::{Event, KeyValue};
use std::cell::OnceCell;

/// An event of an answer, copied out of it for the first watcher that gets it; the others share the copy.
///
/// Decoded keys and values are slices of the whole answer: one of them in a queue would keep all of it in memory.
pub(super) struct Shared<'a> {
    /// As it is in the answer.
    pub event: &'a Event,
    kv: OnceCell<Option<KeyValue>>,
    prev_kv: OnceCell<Option<KeyValue>>,
}

impl Shared<'_> {
    pub fn all(answer: &WatchResponse) -> Vec<Shared<'_>> {
        let shared = |event| Shared { event, kv: OnceCell::new(), prev_kv: OnceCell::new() };
        answer.events.iter().map(shared).collect()
    }

    /// The event for a queue, with or without what the key held before.
    pub fn copy(&self, with_prev: bool) -> Event {
        let Event { r#type, kv, prev_kv } = self.event;
        let prev_kv = with_prev.then(|| self.prev_kv.get_or_init(|| prev_kv.as_ref().map(own)).clone()).flatten();
        Event { r#type: *r#type, kv: self.kv.get_or_init(|| kv.as_ref().map(own)).clone(), prev_kv }
    }
}

fn own(kv: &KeyValue) -> KeyValue {
    KeyValue { key: Bytes::copy_from_slice(&kv.key), value: Bytes::copy_from_slice(&kv.value), ..*kv }
}
