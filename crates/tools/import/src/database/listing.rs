//! Lists all keys of a server at one revision, page by page.

use super::client::Client;
use crate::Error;
use bytes::Bytes;
use etcd::etcdserverpb::{RangeRequest, RangeResponse};
use etcd::mvccpb::KeyValue;
use prost::Message as _;

/// A page has as many keys as would have taken this size in the page before, within these bounds.
const PAGE_BYTES: usize = 8 << 20;
const FIRST_PAGE_KEYS: i64 = 50;
const PAGE_KEYS_MAX: i64 = 10_000;

pub struct Listing {
    /// The request for the next page, unless the last one has come.
    next: Option<RangeRequest>,
    page: std::vec::IntoIter<KeyValue>,
}

impl Listing {
    pub fn at(revision: i64) -> Listing {
        let all = Bytes::from_static(b"\0");
        let first =
            RangeRequest { key: all.clone(), range_end: all, revision, limit: FIRST_PAGE_KEYS, ..Default::default() };
        Listing { next: Some(first), page: Vec::new().into_iter() }
    }

    pub fn next(&mut self, server: &mut Client<'_>) -> Result<Option<KeyValue>, Error> {
        if let Some(request) = self.next.take_if(|_| self.page.as_slice().is_empty()) {
            let page: RangeResponse = server.ask("kv/range", &request)?;
            let limit = (page.kvs.len() * PAGE_BYTES / page.encoded_len().max(1)) as i64;
            let limit = limit.clamp(1, PAGE_KEYS_MAX.min(4 * request.limit));
            let after = page.kvs.last().filter(|_| page.more).map(|last| [&last.key[..], b"\0"].concat().into());
            (self.next, self.page) = (after.map(|key| RangeRequest { key, limit, ..request }), page.kvs.into_iter());
        }
        Ok(self.page.next())
    }
}
