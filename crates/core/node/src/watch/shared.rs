//! An event on its way to any number of watchers.

use bytes::Bytes;
use etcd::etcdserverpb::WatchResponse;
use etcd::mvccpb::Event;
use prost::Message as _;
use std::cell::OnceCell;

/// An event of an answer, encoded for the first watcher that gets it; the others share those bytes.
///
/// Decoded keys and values are slices of the whole answer: one of them in a queue would keep all of it in memory.
pub(super) struct Shared<'a> {
    /// As it is in the answer.
    pub event: &'a Event,
    /// Without and with the previous value.
    encoded: [OnceCell<Bytes>; 2],
}

impl Shared<'_> {
    pub fn all(answer: &WatchResponse) -> Vec<Shared<'_>> {
        answer.events.iter().map(|event| Shared { event, encoded: Default::default() }).collect()
    }

    /// Whether the key had a previous value that the event omits.
    pub fn lacks_prev(&self) -> bool {
        // A deletion has version 0, and a key's first put version 1.
        self.event.prev_kv.is_none() && self.event.kv.as_ref().is_some_and(|kv| kv.version != 1)
    }

    /// The event for an [`Answer`](super::Answer), with or without the previous value.
    pub fn encoded(&self, with_prev: bool) -> Bytes {
        let prev_kv = self.event.prev_kv.as_ref().filter(|_| with_prev);
        let encode = || {
            let event = Event { r#type: self.event.r#type, kv: self.event.kv.clone(), prev_kv: prev_kv.cloned() };
            WatchResponse { events: vec![event], ..Default::default() }.encode_to_vec().into()
        };
        self.encoded[usize::from(prev_kv.is_some())].get_or_init(encode).clone()
    }
}
