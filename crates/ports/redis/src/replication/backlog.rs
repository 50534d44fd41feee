//! The bytes of a stream that its replica has yet to get, or may ask for again. Offsets count from the end of the snapshot.
//!
//! Invariant: `start <= sent <= end`, and `chunks` has the bytes from `start` to `end`.

use bytes::Bytes;
use std::collections::VecDeque;

#[derive(Default)]
pub(super) struct Backlog {
    /// Each with its offset.
    chunks: VecDeque<(u64, Bytes)>,
    start: u64,
    pub(super) sent: u64,
    pub(super) end: u64,
}

impl Backlog {
    pub(super) fn bytes(&self) -> usize {
        (self.end - self.start) as usize
    }

    pub(super) fn unsent_bytes(&self) -> usize {
        (self.end - self.sent) as usize
    }

    pub(super) fn append(&mut self, bytes: Bytes) {
        let at = self.end;
        self.end += bytes.len() as u64;
        self.chunks.extend((!bytes.is_empty()).then_some((at, bytes)));
    }

    /// Takes up to `bytes_max` of the unsent bytes.
    pub(super) fn take(&mut self, bytes_max: usize) -> Option<Bytes> {
        let (at, chunk) =
            self.chunks.get(self.chunks.partition_point(|(at, chunk)| at + chunk.len() as u64 <= self.sent))?;
        let from = (self.sent - at) as usize;
        let bytes = chunk.slice(from..chunk.len().min(from + bytes_max));
        self.sent += bytes.len() as u64;
        Some(bytes)
    }

    /// Sends again from `offset`, if that is possible.
    pub(super) fn rewind(&mut self, offset: u64) -> bool {
        let is_kept = (self.start..=self.sent).contains(&offset);
        if is_kept {
            self.sent = offset;
        }
        is_kept
    }

    /// Drops the chunks that are sent and end at or before `offset`.
    pub(super) fn trim(&mut self, offset: u64) {
        while let Some(end) = self.chunks.front().map(|(at, chunk)| at + chunk.len() as u64)
            && end <= offset.min(self.sent)
        {
            self.chunks.pop_front();
            self.start = end;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_resumes_in_what_was_sent_and_is_kept() {
        let mut backlog = Backlog::default();
        ["abc", "", "defg"].into_iter().for_each(|chunk| backlog.append(chunk.into()));
        assert_eq!([backlog.take(9), backlog.take(2)], [Some("abc".into()), Some("de".into())]);
        backlog.trim(u64::MAX);
        assert_eq!((backlog.bytes(), backlog.unsent_bytes()), (4, 2), "a chunk stays until all of it is sent");
        assert_eq!([2, 6, 4].map(|offset| backlog.rewind(offset)), [false, false, true]);
        assert_eq!([backlog.take(9), backlog.take(9)], [Some("efg".into()), None]);
    }
}
