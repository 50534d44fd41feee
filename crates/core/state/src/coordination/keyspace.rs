//! MVCC reads of an etcd namespace, at the current revision or any uncompacted one.

use super::span::Span;
use crate::records::coordination::{
    Current, Former, HEAD_KEY, Head, Stored, current_key, deleted_key, former_key, user_key,
};
use crate::records::{Kind, damaged};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use storage::{EngineError, View};

/// Keys that a scan at a past revision looks up together.
const PAGE_KEYS: usize = 256;

/// A scan's callback, which receives each key and its version.
pub(crate) type Visit<'v> = &'v mut dyn FnMut(&[u8], Stored) -> ControlFlow<()>;

/// An etcd namespace at one state of its shard.
#[derive(Clone, Copy)]
pub(crate) struct Keyspace<'a> {
    pub(crate) view: &'a dyn View,
    /// Its revisions and counters.
    pub(crate) head: Head,
    /// Whether to read large values, which are stored outside their Current records.
    pub(crate) values: bool,
}

impl<'a> Keyspace<'a> {
    /// The keyspace in `view`.
    pub(crate) fn open(view: &'a dyn View) -> Result<Keyspace<'a>, EngineError> {
        let head = view.get(&HEAD_KEY)?.map_or(Ok(Head::default()), |value| Head::decode(&value))?;
        Ok(Keyspace::at(view, head))
    }

    /// The keyspace in `view`, with a head that is already read.
    pub(crate) fn at(view: &'a dyn View, head: Head) -> Keyspace<'a> {
        Keyspace { view, head, values: true }
    }

    /// The same keyspace for callers that ignore values: large ones are not read, and appear empty.
    pub(crate) fn without_values(self) -> Keyspace<'a> {
        Keyspace { values: false, ..self }
    }

    /// A key's current version.
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Stored>, EngineError> {
        let record = self.view.get(&current_key(key))?;
        record.map(|record| self.resolve(key, &record)).transpose()
    }

    /// Decodes a key's Current record, and reads a large value if `values` is set.
    pub(crate) fn resolve(&self, key: &[u8], record: &Bytes) -> Result<Stored, EngineError> {
        match Current::decode(record)? {
            Current::Inline(stored) => Ok(stored),
            Current::Outside(stored, _) if !self.values => Ok(stored),
            Current::Outside(stored, _) => {
                let version = self.version(key, stored.modified)?;
                version.ok_or_else(|| damaged("a value of a coordination keyspace is missing"))
            }
        }
    }

    /// The version of a key that `revision` wrote, from its Former record.
    fn version(&self, key: &[u8], revision: i64) -> Result<Option<Stored>, EngineError> {
        let former = self.view.get(&former_key(key, revision))?;
        Ok(former.map(|record| Former::decode(&record)).transpose()?.and_then(|former| former.stored))
    }

    /// The version of a key that `revision` wrote, unless compaction has deleted it.
    pub(crate) fn written(&self, key: &[u8], revision: i64) -> Result<Option<Stored>, EngineError> {
        match self.get(key)?.filter(|stored| stored.modified == revision) {
            Some(stored) => Ok(Some(stored)),
            None => self.version(key, revision),
        }
    }

    /// A key's version as of `revision`. `record` is its Current record, if it exists.
    fn held_at(&self, key: &[u8], record: Option<&Bytes>, revision: i64) -> Result<Option<Stored>, EngineError> {
        if let Some(record) = record {
            let (Current::Inline(stored) | Current::Outside(stored, _)) = Current::decode(record)?;
            if stored.modified <= revision {
                return self.resolve(key, record).map(Some);
            }
        }
        let (first, end) = (former_key(key, 0), former_key(key, revision.saturating_add(1)));
        let mut found = None;
        self.view.scan_reverse(&first, &end, &mut |_, record| {
            found = Some(record.clone());
            ControlFlow::Break(())
        })?;
        let former = found.map(|record| Former::decode(&record)).transpose()?;
        Ok(former.filter(|former| !former.deleted).and_then(|former| former.stored))
    }

    /// Visits the keys of a span at `revision`, in order, until `visit` breaks.
    pub(crate) fn walk(&self, span: &Span, revision: i64, visit: Visit<'_>) -> Result<(), EngineError> {
        match span {
            Span::One(key) => {
                let record = self.view.get(&current_key(key))?;
                let held = match &record {
                    Some(record) if revision >= self.head.revision => Some(self.resolve(key, record)?),
                    None if revision >= self.head.revision => None,
                    _ => self.held_at(key, record.as_ref(), revision)?,
                };
                if let Some(stored) = held {
                    let _ = visit(key, stored);
                }
                Ok(())
            }
            Span::Range { start, end } if revision >= self.head.revision => {
                self.walk_present(start, end.as_ref(), visit)
            }
            Span::Range { start, end } => self.walk_past(start.clone(), end.as_ref(), revision, visit),
        }
    }

    fn walk_present(&self, start: &[u8], end: Option<&Bytes>, visit: Visit<'_>) -> Result<(), EngineError> {
        let mut damage = None;
        self.scan(Kind::Current, start, end, &mut |record, value| match self.resolve(user_key(record), value) {
            Ok(stored) => visit(user_key(record), stored),
            Err(error) => {
                damage = Some(error);
                ControlFlow::Break(())
            }
        })?;
        damage.map_or(Ok(()), Err)
    }

    /// Merges the current keys with those that were deleted after `revision`. Both are stored in key order.
    fn walk_past(
        &self,
        mut start: Bytes,
        end: Option<&Bytes>,
        revision: i64,
        visit: Visit<'_>,
    ) -> Result<(), EngineError> {
        loop {
            let mut page: BTreeMap<Bytes, Option<Bytes>> = BTreeMap::new();
            let mut next: Option<Bytes> = None;
            for kind in [Kind::Current, Kind::Deleted] {
                let (mut seen, until) = (0, next.clone());
                self.scan(kind, &start, until.as_ref().or(end), &mut |record, value| {
                    // The value is the revision of the key's last deletion.
                    if kind == Kind::Deleted && value[..] <= revision.to_be_bytes()[..] {
                        return ControlFlow::Continue(());
                    }
                    let key = Bytes::copy_from_slice(user_key(record));
                    if seen == PAGE_KEYS {
                        next = Some(key);
                        return ControlFlow::Break(());
                    }
                    page.entry(key).or_insert_with(|| (kind == Kind::Current).then(|| value.clone()));
                    seen += 1;
                    ControlFlow::Continue(())
                })?;
            }
            for (key, record) in &page {
                if next.as_ref().is_some_and(|next| key >= next) {
                    break;
                }
                if let Some(stored) = self.held_at(key, record.as_ref(), revision)?
                    && visit(key, stored).is_break()
                {
                    return Ok(());
                }
            }
            let Some(next) = next else { return Ok(()) };
            start = next;
        }
    }

    fn scan(
        &self,
        kind: Kind,
        start: &[u8],
        end: Option<&Bytes>,
        visit: storage::Visit<'_>,
    ) -> Result<(), EngineError> {
        let at = |key: &[u8]| if kind == Kind::Current { current_key(key) } else { deleted_key(key) };
        let end = end.map_or_else(|| Bytes::copy_from_slice(&[kind as u8 + 1]), |end| at(end));
        let start = at(start);
        if start < end { self.view.scan(&start, &end, visit) } else { Ok(()) }
    }
}
