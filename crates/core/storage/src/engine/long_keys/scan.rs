//! A scan that merges long keys into the ordinary ones. A long key is loaded only when it may be the next to be visited.

use super::order::{Bucket, Orders};
use super::{Digest, HEAD_BYTES, Part, REGION};
use crate::{EngineError, View, Visit};
use std::ops::ControlFlow;

/// A scan of `start..end` in a view that does not change.
pub(super) struct Scan<'a> {
    pub(super) view: &'a dyn View,
    pub(super) orders: &'a Orders,
    pub(super) start: &'a [u8],
    pub(super) end: &'a [u8],
    pub(super) reverse: bool,
}

/// The position among the long keys.
struct Cursor {
    /// The head of the next long key; `None` at the end.
    head: Option<Vec<u8>>,
    /// The keys with that head that are left, the next one last; `None` until they are needed.
    left: Option<Vec<Digest>>,
    /// The next key, if it was loaded.
    loaded: Option<Vec<u8>>,
}

impl Scan<'_> {
    pub(super) fn run(&self, visit: Visit<'_>) -> Result<(), EngineError> {
        let mut cursor = self.cursor_after(None)?;
        let mut flow = Ok(ControlFlow::Continue(()));
        self.walk(self.start, self.end, &mut |key, value| {
            flow = self.visit_long(&mut cursor, Some(key), visit);
            if flow == Ok(ControlFlow::Continue(())) {
                flow = Ok(visit(key, value));
            }
            *flow.as_ref().unwrap_or(&ControlFlow::Break(()))
        })?;
        if flow?.is_continue() {
            let _ = self.visit_long(&mut cursor, None, visit)?;
        }
        Ok(())
    }

    fn walk(&self, from: &[u8], to: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        if self.reverse { self.view.scan_reverse(from, to, visit) } else { self.view.scan(from, to, visit) }
    }

    /// The cursor at the head that follows `passed`, or at the first one.
    fn cursor_after(&self, passed: Option<&[u8]>) -> Result<Cursor, EngineError> {
        let (mut from, mut to) = Part::Index.range(self.start, self.end);
        match passed {
            Some(head) if self.reverse => to = Part::Index.key(head, &[]),
            Some(head) => from = Part::Index.after(head),
            None => {}
        }
        let mut head = None;
        self.walk(&from, &to, &mut |key, _| {
            head = key.get(REGION.len() + 1..).and_then(|rest| rest.get(..HEAD_BYTES)).map(<[u8]>::to_vec);
            ControlFlow::Break(())
        })?;
        Ok(Cursor { head, left: None, loaded: None })
    }

    /// Visits the long keys that come before the ordinary key `limit`, or all that are left.
    fn visit_long(
        &self,
        cursor: &mut Cursor,
        limit: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<ControlFlow<()>, EngineError> {
        let limit_precedes = |long: &[u8]| limit.is_some_and(|limit| (limit < long) != self.reverse);
        while let Some(head) = &cursor.head {
            if limit_precedes(head) && !limit.is_some_and(|limit| limit.starts_with(head)) {
                break;
            }
            let bucket = Bucket { view: self.view, head };
            let left = match &mut cursor.left {
                Some(left) => left,
                None => cursor.left.insert(self.keys_of(&bucket)?),
            };
            let Some(digest) = left.last() else {
                *cursor = self.cursor_after(Some(head))?;
                continue;
            };
            let key = cursor.loaded.take().map_or_else(|| bucket.load(digest), Ok)?;
            if limit_precedes(&key) {
                cursor.loaded = Some(key);
                break;
            }
            let value = self.view.get(&Part::Value.key(head, digest))?;
            let value = value.ok_or_else(|| EngineError::Damaged("a long key has no value".into()))?;
            left.pop();
            if visit(&key, &value).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// The keys of a bucket that lie in the range, the first to be visited last.
    fn keys_of(&self, bucket: &Bucket<'_>) -> Result<Vec<Digest>, EngineError> {
        let mut ordered = self.orders.of(bucket)?;
        if self.end.starts_with(bucket.head) {
            ordered.truncate(bucket.count_before(&ordered, self.end)?);
        }
        if self.start.starts_with(bucket.head) {
            ordered.drain(..bucket.count_before(&ordered, self.start)?);
        }
        if !self.reverse {
            ordered.reverse();
        }
        Ok(ordered)
    }
}
