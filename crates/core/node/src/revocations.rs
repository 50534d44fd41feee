//! Carries revocations over a rollback of an etcd namespace.
//!
//! ```text
//!   sealed shard ── Credentials::read ──▶ one page ── Credentials::enforce ──▶ a batch for the hidden shard, and the next cursor
//! ```
//!
//! A restored session stays only if the sealed shard has it under the same id. The sealed shard's etcd users and roles replace the
//! restored ones, unless that would turn authentication off. A revocation therefore needs no tombstone.
//!
//! Invariants: a page and a batch are bounded, and enforcing a page twice changes nothing. It happens before the shard is finished,
//! which compacts the history that the deletions bypass.

use bytes::Bytes;
use cluster::{RestoreMessage, RestoreStep};
use command::Reply;
use layer::session_keys;
use state::coordination::value_of;
use state::records::auth::AUTH_KEY;
use state::records::coordination::{Current, HEAD_KEY, Head, attached_key, current_key, former_key, user_key};
use state::records::{Kind, successor};
use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use stdx::ShardId;
use stdx::codec::{DecodeError, Put, Reader};
use storage::{Batch, EngineError, Op, View};

/// A page ends with the record that takes it to this size: about 2,000 sessions.
const PAGE_BYTES: usize = 256 << 10;
/// A shard asks for the same page again while it has entries to apply.
const REPEATS_MAX: usize = 5;
/// The end of the records of etcd's authentication, users and roles.
const AUTH_END: [u8; 1] = [Kind::Role as u8 + 1];

const _: () = assert!((Kind::Current as u8) < AUTH_KEY[0] && AUTH_KEY[0] + 3 == AUTH_END[0]);

type Records = BTreeMap<Bytes, Bytes>;

/// Passes all pages to a hidden shard, and returns whether it has taken them. Without a `sealed` shard nothing tells which sessions
/// were revoked, so all end.
///
/// # Errors
/// The errors of `ask`, which sends a message to a shard's leader.
pub async fn carry<E, F: Future<Output = Result<Reply, E>>>(
    ask: impl Fn(ShardId, RestoreMessage) -> F,
    sealed: Option<ShardId>,
    hidden: ShardId,
) -> Result<bool, E> {
    let (mut cursor, mut repeats) = (Bytes::new(), 0);
    while repeats < REPEATS_MAX {
        let payload = match sealed {
            None => Credentials::none(cursor.clone()).encode(),
            Some(shard) => {
                let read = RestoreMessage { step: RestoreStep::ReadCredentials, payload: cursor.clone() };
                let Reply::Bulk(page) = ask(shard, read).await? else { break };
                page
            }
        };
        match ask(hidden, RestoreMessage { step: RestoreStep::KeepRevocations, payload }).await? {
            Reply::Null => return Ok(true),
            Reply::Bulk(next) if next > cursor => (cursor, repeats) = (next, 0),
            _ => repeats += 1,
        }
    }
    Ok(false)
}

/// The sessions, or the etcd users and roles, in a range of a shard's records.
pub(crate) struct Credentials {
    range: Range<Bytes>,
    /// Whether authentication is on; `None` if the shard never had a user or a role.
    is_guarded: Option<bool>,
    /// For a session, only the digest of its id.
    records: Records,
}

impl Credentials {
    /// The page of a shard that has nothing. The first cursor is empty.
    fn none(cursor: Bytes) -> Credentials {
        let start = current_key(session_keys::RECORD.as_bytes());
        let end = Bytes::copy_from_slice(&successor(&start));
        let (start, end) =
            if cursor < end { (start, end) } else { (Bytes::from_static(&AUTH_KEY), Bytes::from_static(&AUTH_END)) };
        Credentials { range: cursor.clamp(start, end.clone())..end, is_guarded: None, records: Records::new() }
    }

    /// The page of a sealed shard that begins at `cursor`.
    pub(crate) fn read(view: &dyn View, cursor: Bytes) -> Result<Credentials, EngineError> {
        let mut page = Credentials::none(cursor);
        (page.records, page.range.end) = scan(view, &page.range)?;
        page.is_guarded = view.get(&AUTH_KEY)?.and(Some(head(view)?.guarded));
        if page.has_sessions() {
            for (record, value) in &mut page.records {
                *value = id_digest(view, record)?;
            }
        }
        Ok(page)
    }

    /// The changes to a restored shard, and the cursor of the next page unless this was the last.
    pub(crate) fn enforce(&self, view: &dyn View) -> Result<(Batch, Option<Bytes>), EngineError> {
        let (restored, end) = scan(view, &self.range)?;
        let before = head(view)?;
        let mut edit = Edit { view, head: before, ops: Vec::new() };
        if self.has_sessions() {
            for record in restored.keys() {
                if self.records.get(record) != Some(&id_digest(view, record)?) {
                    edit.delete_session(record)?;
                }
            }
        } else if let Some(is_guarded) = self.is_guarded.filter(|is_guarded| *is_guarded || !before.guarded) {
            edit.head.guarded = is_guarded;
            for record in restored.keys().filter(|record| !self.records.contains_key(*record)) {
                edit.set(record.clone(), None)?;
            }
            for (record, value) in self.records.range(..end.clone()) {
                edit.set(record.clone(), Some(value.clone()))?;
            }
        }
        assert!(edit.head.guarded || !before.guarded, "a rollback does not expose data that was protected");
        if edit.head != before {
            edit.ops.push(Op::Put(Bytes::from_static(&HEAD_KEY), edit.head.encode()));
        }
        Ok((Batch { ops: edit.ops }, Some(end).filter(|end| end[..] < AUTH_END[..])))
    }

    /// Where the page begins.
    pub(crate) fn cursor(&self) -> Bytes {
        self.range.start.clone()
    }

    fn has_sessions(&self) -> bool {
        self.range.start[..] < AUTH_KEY[..]
    }

    /// The payload of `RestoreStep::KeepRevocations`.
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = vec![self.is_guarded.map_or(0, |is_guarded| 1 + u8::from(is_guarded))];
        for (first, second) in [(&self.range.start, &self.range.end)].into_iter().chain(&self.records) {
            out.put_bytes(first);
            out.put_bytes(second);
        }
        out.into()
    }

    pub(crate) fn decode(encoded: Bytes) -> Result<Credentials, DecodeError> {
        let mut r = Reader::new(encoded);
        let is_guarded = r.u8()?.checked_sub(1).map(|flag| flag != 0);
        let (widest, end, mut records) = (Credentials::none(r.bytes()?).range, r.bytes()?, Records::new());
        while r.remaining() > 0 {
            records.insert(r.bytes()?, r.bytes()?);
        }
        let range = widest.start..end;
        if range.is_empty() || range.end > widest.end || !records.keys().all(|record| range.contains(record)) {
            return Err(DecodeError::Malformed("range of credentials"));
        }
        Ok(Credentials { range, is_guarded, records })
    }
}

fn head(view: &dyn View) -> Result<Head, EngineError> {
    view.get(&HEAD_KEY)?.map_or(Ok(Head::default()), |value| Head::decode(&value))
}

/// One page of a range, and where it ends.
fn scan(view: &dyn View, range: &Range<Bytes>) -> Result<(Records, Bytes), EngineError> {
    let (mut records, mut bytes, mut end) = (Records::new(), 0, range.end.clone());
    view.scan(&range.start, &range.end, &mut |key, value| {
        if bytes >= PAGE_BYTES {
            end = Bytes::copy_from_slice(key);
            return ControlFlow::Break(());
        }
        bytes += key.len() + value.len();
        records.insert(Bytes::copy_from_slice(key), value.clone());
        ControlFlow::Continue(())
    })?;
    Ok((records, end))
}

fn id_digest(view: &dyn View, record: &[u8]) -> Result<Bytes, EngineError> {
    Ok(value_of(view, user_key(record))?
        .and_then(|value| session_keys::id_digest_of_record(&value))
        .unwrap_or_default())
}

/// Changes of records that keep the quota's count of bytes right.
struct Edit<'a> {
    view: &'a dyn View,
    head: Head,
    ops: Vec<Op>,
}

impl Edit<'_> {
    fn set(&mut self, record: Bytes, value: Option<Bytes>) -> Result<(), EngineError> {
        let old = self.view.get(&record)?;
        if old == value {
            return Ok(());
        }
        if record[..] != AUTH_KEY {
            let size = |value: &Option<Bytes>| value.as_ref().map_or(0, |value| (record.len() + value.len()) as u64);
            self.head.bytes = (self.head.bytes + size(&value)).saturating_sub(size(&old));
        }
        self.ops.push(match value {
            Some(value) => Op::Put(record, value),
            None => Op::Delete(record),
        });
        Ok(())
    }

    /// The sweeper removes the session's index entry.
    fn delete_session(&mut self, record: &[u8]) -> Result<(), EngineError> {
        for key in session_keys::keys_of_session(user_key(record)).iter().flatten().map(String::as_bytes) {
            let Some(value) = self.view.get(&current_key(key))? else { continue };
            let (Current::Inline(stored) | Current::Outside(stored, _)) = Current::decode(&value)?;
            self.set(current_key(key), None)?;
            self.set(former_key(key, stored.modified), None)?;
            self.ops.extend((stored.lease != 0).then(|| Op::Delete(attached_key(stored.lease, key))));
        }
        Ok(())
    }
}
