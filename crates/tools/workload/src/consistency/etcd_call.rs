//! An etcd call with its consistency metadata, as the words of a request.

use crate::options::words;
use bytes::Bytes;
use command::{Consistency, Coordinate, Reply};
use etcd::etcdserverpb::{PutRequest, RangeRequest};

/// The first word. No command has this name.
const FIRST: &[u8] = b"ETCD";
/// Stands for a missing value or token.
const NONE: &[u8] = b"-";

/// A put or a read of one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EtcdCall {
    /// The key.
    pub key: Bytes,
    /// The value to put; `None` for a read.
    pub value: Option<Bytes>,
    /// The consistency level. That of a put is linearizable.
    pub level: Consistency,
    /// The token of a session to continue.
    pub token: Option<Bytes>,
}

impl EtcdCall {
    /// Its words.
    #[must_use]
    pub fn words(&self) -> Vec<Bytes> {
        let (value, token) = (self.value.as_deref().unwrap_or(NONE), self.token.as_deref().unwrap_or(NONE));
        words(&[FIRST, &self.key, value, self.level.to_string().as_bytes(), token])
    }

    /// The call that has these words; `None` for any others.
    #[must_use]
    pub fn parse(words: &[Bytes]) -> Option<EtcdCall> {
        let [first, key, value, level, token] = words else { return None };
        (first == FIRST).then_some(())?;
        let given = |word: &Bytes| (word != NONE).then(|| word.clone());
        let level = std::str::from_utf8(level).ok()?.parse().ok()?;
        Some(EtcdCall { key: key.clone(), value: given(value), level, token: given(token) })
    }

    /// The request to the keyspace.
    #[must_use]
    pub fn work(&self) -> Coordinate {
        let key = self.key.clone();
        match self.value.clone() {
            Some(value) => Coordinate::Put(PutRequest { key, value, ..PutRequest::default() }),
            None => Coordinate::Range { request: RangeRequest { key, ..RangeRequest::default() }, page_bytes: 0 },
        }
    }

    /// The reply that the workload expects: the keyspace's response with the session's token, or an error alone.
    #[must_use]
    pub fn reply(response: Reply, token: &str) -> Reply {
        if response.is_error() { response } else { Reply::Array(vec![response, Reply::bulk(token.as_bytes())]) }
    }
}
