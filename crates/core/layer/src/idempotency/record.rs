//! The keys of an idempotency record, and the transactions that change them.
//!
//! | key | value |
//! |---|---|
//! | `request/ID/record` | [`Stored`] |
//! | `request/ID/seen` | The time of the latest heartbeat, as 8 bytes. Only work that takes long has one. |
//! | `claimed/TIME/OWNER/BYTES/ID` | Nothing. It orders the records for the sweeper, and gives the size of the stored response. |
//!
//! `ID` is a SHA-256 digest and `TIME` is Unix milliseconds, both in hexadecimal of fixed width. `OWNER` is the number of the request's
//! namespace. Release 0.1 writes neither it nor `BYTES`.
//!
//! Invariant: a record has exactly one `claimed/` key. They are created together and deleted together.

use super::{RESPONSE_BYTES_MAX, Refusal};
use crate::{Error, KeyValue, Span, Txn};
use bytes::Bytes;
use prost::Message;
use sha2::{Digest as _, Sha256};
use stdx::WallMs;

const CLAIMED: &str = "claimed/";

/// A request's key and content, as digests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    id: String,
    fingerprint: [u8; 32],
    owner: u32,
}

impl Request {
    /// `key` is the client's key with everything that scopes it, such as its user. Repeats must have the same `content`.
    /// `owner` is the number of the namespace that the record is charged to.
    pub fn new(owner: u32, key: &[&[u8]], content: impl IntoIterator<Item: AsRef<[u8]>>) -> Request {
        let id = digest(key).map(|byte| format!("{byte:02x}")).concat();
        Request { id, fingerprint: digest(content), owner }
    }

    /// The digest of its key, in hexadecimal.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The digest of its content.
    #[must_use]
    pub fn fingerprint(&self) -> [u8; 32] {
        self.fingerprint
    }

    pub(super) fn record_key(&self) -> String {
        record_key(&self.id)
    }
}

/// Lengths are hashed too, so that bytes cannot move from one part to the next.
fn digest(parts: impl IntoIterator<Item: AsRef<[u8]>>) -> [u8; 32] {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.as_ref().len() as u64).to_be_bytes());
        hasher.update(part);
    }
    hasher.finalize().into()
}

#[derive(Clone, PartialEq, Message)]
struct Stored {
    #[prost(bytes = "vec", tag = "1")]
    fingerprint: Vec<u8>,
    /// Random bytes that tell the call that owns the claim from any other.
    #[prost(bytes = "vec", tag = "2")]
    owner: Vec<u8>,
    #[prost(uint64, tag = "3")]
    claimed_ms: u64,
    #[prost(bool, tag = "4")]
    is_finished: bool,
    /// Absent while the request runs, and if it is too large.
    #[prost(bytes = "bytes", optional, tag = "5")]
    response: Option<Bytes>,
}

/// One call's claim to a key.
pub(super) struct Claim {
    id: String,
    namespace: u32,
    stored: Stored,
}

impl Claim {
    pub fn new(request: &Request, owner: [u8; 32], now: WallMs) -> Claim {
        let (fingerprint, owner) = (request.fingerprint.into(), owner.into());
        Claim {
            id: request.id.clone(),
            namespace: request.owner,
            stored: Stored { fingerprint, owner, claimed_ms: now.0, ..Stored::default() },
        }
    }

    /// Stores the claim if the key is free, and reads the key's record otherwise.
    pub fn acquire(&self) -> Txn {
        let (mut txn, mut read) = (Txn::default(), Txn::default());
        read.read(span_of(&self.id));
        txn.if_revision(self.key("record"), 0).or_else(read);
        txn.put(self.key("record"), self.stored.encode_to_vec()).put(self.index_key(), Bytes::new());
        txn
    }

    pub fn heartbeat(&self, now: WallMs) -> Txn {
        let mut txn = self.if_held();
        txn.put(self.key("seen"), now.0.to_be_bytes().to_vec());
        txn
    }

    pub fn finish(&self, response: &Bytes) -> Txn {
        let response = (response.len() <= RESPONSE_BYTES_MAX).then(|| response.clone());
        let mut txn = self.if_held();
        if let Some(response) = response.as_ref().filter(|response| !response.is_empty()) {
            let sized = IndexEntry { response_bytes: response.len() as u64, ..self.index_entry() };
            txn.delete(Span::key(self.index_key())).put(sized.key(), Bytes::new());
        }
        let finished = Stored { is_finished: true, response, ..self.stored.clone() };
        txn.put(self.key("record"), finished.encode_to_vec()).delete(Span::key(self.key("seen")));
        txn
    }

    pub fn release(&self) -> Txn {
        let mut txn = self.if_held();
        txn.delete(span_of(&self.id)).delete(Span::key(self.index_key()));
        txn
    }

    /// A delayed or repeated write must not touch a finished record, or another call's claim.
    fn if_held(&self) -> Txn {
        let mut txn = Txn::default();
        txn.if_value(self.key("record"), self.stored.encode_to_vec().into());
        txn
    }

    fn key(&self, name: &str) -> String {
        format!("request/{}/{name}", self.id)
    }

    fn index_entry(&self) -> IndexEntry {
        let (claimed, id) = (WallMs(self.stored.claimed_ms), self.id.clone());
        IndexEntry { claimed, owner: Some(self.namespace), response_bytes: 0, id }
    }

    fn index_key(&self) -> String {
        self.index_entry().key()
    }
}

/// A `claimed/` key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct IndexEntry {
    pub claimed: WallMs,
    /// `None` for a record of release 0.1, whose size is unknown too.
    pub owner: Option<u32>,
    pub response_bytes: u64,
    id: String,
}

impl IndexEntry {
    pub fn parse(key: &[u8]) -> Option<IndexEntry> {
        let parts = Vec::from_iter(str::from_utf8(key).ok()?.strip_prefix(CLAIMED)?.split('/'));
        let (time, owner, response_bytes, id) = match parts[..] {
            [time, id] => (time, None, 0, id),
            [time, owner, bytes, id] => (time, Some(owner.parse().ok()?), bytes.parse().ok()?, id),
            _ => return None,
        };
        Some(IndexEntry { claimed: WallMs(u64::from_str_radix(time, 16).ok()?), owner, response_bytes, id: id.into() })
    }

    pub fn key(&self) -> String {
        let usage = self.owner.map(|owner| format!("{owner}/{}/", self.response_bytes)).unwrap_or_default();
        format!("{CLAIMED}{:016x}/{usage}{}", self.claimed.0, self.id)
    }

    pub fn record_key(&self) -> String {
        record_key(&self.id)
    }

    /// Removes the response from its record, if that is still as it was read. `None` if it has no response.
    pub fn drop_response(&self, record: &KeyValue) -> Result<Option<Txn>, Error> {
        let mut stored = Stored::decode(&record.value[..])?;
        if stored.response.take().is_none() || stored.claimed_ms != self.claimed.0 {
            return Ok(None);
        }
        let mut txn = Txn::default();
        txn.if_revision(record.key.clone(), record.mod_revision).put(record.key.clone(), stored.encode_to_vec());
        if self.response_bytes > 0 {
            let emptied = IndexEntry { response_bytes: 0, ..self.clone() };
            txn.delete(Span::key(self.key())).put(emptied.key(), Bytes::new());
        }
        Ok(Some(txn))
    }
}

fn record_key(id: &str) -> String {
    format!("request/{id}/record")
}

fn span_of(id: &str) -> Span {
    Span::prefix(&format!("request/{id}/"))
}

/// The index keys of the records that were claimed before a time.
pub(super) fn claimed_before(time_ms: u64) -> Span {
    Span::between(CLAIMED, format!("{CLAIMED}{time_ms:016x}"))
}

/// The keys of the record that an index key stands for.
pub(super) fn indexed_by(index_key: &[u8]) -> Option<Span> {
    Some(span_of(str::from_utf8(index_key).ok()?.rsplit_once('/')?.1))
}

/// A record as another call finds it.
pub(super) struct Record {
    stored: Stored,
    /// The time of the claim, or of its latest heartbeat.
    seen: WallMs,
}

pub(super) enum Progress {
    Running { seen: WallMs },
    Finished(Bytes),
}

impl Record {
    /// Parses the keys that [`Claim::acquire`] has read.
    pub fn parse(entries: Vec<KeyValue>) -> Result<Record, Error> {
        let value = |name: &[u8]| entries.iter().find(|entry| entry.key.ends_with(name)).map(|entry| &entry.value[..]);
        let missing = || Error::Malformed("an idempotency record is missing".to_owned());
        let stored = Stored::decode(value(b"/record").ok_or_else(missing)?)?;
        let heartbeat = value(b"/seen").and_then(|bytes| bytes.try_into().ok()).map(u64::from_be_bytes);
        Ok(Record { seen: WallMs(heartbeat.unwrap_or(stored.claimed_ms)), stored })
    }

    pub fn is(&self, claim: &Claim) -> bool {
        self.stored == claim.stored
    }

    pub fn progress(self, request: &Request) -> Result<Progress, Refusal> {
        match self.stored {
            Stored { fingerprint, .. } if fingerprint != request.fingerprint => Err(Refusal::KeyReused),
            Stored { is_finished: false, .. } => Ok(Progress::Running { seen: self.seen }),
            Stored { response, .. } => response.map(Progress::Finished).ok_or(Refusal::ResponseNotStored),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_stable() {
        let (fingerprint, owner, response) = (vec![7], vec![9], Some(Bytes::new()));
        let stored = Stored { fingerprint, owner, claimed_ms: 5, is_finished: true, response };
        assert_eq!(stored.encode_to_vec(), [0x0a, 1, 7, 0x12, 1, 9, 0x18, 5, 0x20, 1, 0x2a, 0]);
    }

    #[test]
    fn index_keys_of_both_releases_are_read() {
        for (key, owner, bytes) in
            [("claimed/00000000000000ff/ab", None, 0), ("claimed/00000000000000ff/7/12/ab", Some(7), 12)]
        {
            let entry = IndexEntry::parse(key.as_bytes()).unwrap();
            assert_eq!((entry.claimed, entry.owner, entry.response_bytes), (WallMs(255), owner, bytes));
            assert_eq!((entry.key().as_str(), indexed_by(key.as_bytes())), (key, Some(span_of("ab"))));
        }
    }

    #[test]
    fn parts_of_a_key_do_not_run_together() {
        assert_ne!(Request::new(1, &[b"ab", b"c"], [b""]), Request::new(1, &[b"a", b"bc"], [b""]));
    }

    #[test]
    fn the_index_finds_a_record_only_after_its_time() {
        let claim = Claim::new(&Request::new(1, &[b"key"], [b""]), [0; 32], WallMs(0x100));
        let covers = |span: Span, key: String| (&span.start[..]..&span.end[..]).contains(&key.as_bytes());
        let found = [0xff, 0x100, 0x101, 0x1000].map(|time_ms| covers(claimed_before(time_ms), claim.index_key()));
        assert_eq!(found, [false, false, true, true]);
        assert_eq!(indexed_by(claim.index_key().as_bytes()), Some(span_of(&claim.id)));
    }
}
