//! Large answers of a coordination keyspace.
//!
//! A list of keys that is too large for one reply is left out of it. The reply carries a [`Listing`] instead, and the node that
//! serves the client reads the list from the keyspace's history, one [`Page`] at a time, from any replica.

use bytes::Bytes;
use etcd::etcdserverpb::RangeRequest;
use etcd::mvccpb::KeyValue;
use prost::Message;

/// The lists that an answer leaves out. It is appended to the encoded answer, under a tag that etcd's messages do not use, so the
/// same bytes decode as either.
#[derive(Clone, PartialEq, Message)]
pub struct Listings {
    /// In the order of their operations.
    #[prost(message, repeated, tag = "1000")]
    pub listings: Vec<Listing>,
}

/// Describes the `kvs`, `prev_kvs` or `prev_kv` of one operation.
#[derive(Clone, PartialEq, Message)]
pub struct Listing {
    /// The operation's position among the ranges, puts and deletions that the request ran.
    #[prost(uint32, tag = "1")]
    pub operation: u32,
    /// The number of keys in the list, at least 1.
    #[prost(uint64, tag = "2")]
    pub keys: u64,
    /// The keys, their order and filters, at a fixed revision.
    #[prost(message, required, tag = "3")]
    pub range: RangeRequest,
    /// What earlier operations of the same transaction changed. The history does not count for these keys.
    #[prost(message, repeated, tag = "4")]
    pub changed: Vec<KeyRange>,
    /// The changed keys that existed when the operation ran, in key order.
    #[prost(message, repeated, tag = "5")]
    pub written: Vec<KeyValue>,
}

/// One key or a range, as in etcd's requests.
#[derive(Clone, PartialEq, Message)]
pub struct KeyRange {
    /// The first key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// Empty for one key, and a zero byte for no end.
    #[prost(bytes = "bytes", tag = "2")]
    pub range_end: Bytes,
}

/// Asks for the next keys of a list.
#[derive(Clone, PartialEq, Message)]
pub struct PageRequest {
    /// The list. Its `keys` counts those that are still to come.
    #[prost(message, required, tag = "1")]
    pub listing: Listing,
    /// The `last` of the previous page.
    #[prost(message, optional, tag = "2")]
    pub after: Option<KeyValue>,
    /// The page ends with the key that reaches this size.
    #[prost(uint32, tag = "3")]
    pub bytes: u32,
}

/// Consecutive keys of a list.
#[derive(Clone, PartialEq, Message)]
pub struct Page {
    /// In the list's order.
    #[prost(message, repeated, tag = "1")]
    pub kvs: Vec<KeyValue>,
    /// The position of the last key. It has a value only if the list is sorted by value.
    #[prost(message, optional, tag = "2")]
    pub last: Option<KeyValue>,
}

impl PageRequest {
    /// Moves on past `page`.
    pub fn advance(&mut self, page: &Page) {
        self.listing.keys = self.listing.keys.saturating_sub(page.kvs.len() as u64);
        self.after.clone_from(&page.last);
    }
}
