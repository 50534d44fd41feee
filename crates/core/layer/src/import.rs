//! Cuts another store's history into import requests. It does no I/O.
//!
//! A change whose revision the target has not reached yet is replayed, so watchers can resume in it. Any other is loaded, which
//! compacts the target's history. So does a revision that is too large for one request.
//!
//! Invariants: changes reach the target in their order; a replay holds whole revisions; the target ends above the source.

use etcd::IMPORTED_GAP_MAX;
use etcd::etcdserverpb::{ImportRequest, ImportResponse};
use etcd::mvccpb::Event;
use prost::Message as _;
use std::collections::VecDeque;

/// The changes that are not on the target yet.
#[derive(Debug)]
pub struct Importer {
    pending: VecDeque<Event>,
    pending_bytes: usize,
    /// The size of a request. A single revision may be half as large again.
    request_bytes: usize,
    /// The target's revision, as last seen.
    reached: i64,
    /// The target has yet to compact its history up to this revision.
    floor: Option<i64>,
    /// The last revision whose changes made no events.
    loaded: i64,
}

fn revision_of(change: &Event) -> i64 {
    change.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

impl Importer {
    /// For a source whose history begins after `compacted`, and a target at revision `reached`.
    #[must_use]
    pub fn new(compacted: i64, reached: i64, request_bytes: usize) -> Importer {
        let floor = Some(compacted.max(reached)).filter(|floor| *floor > 1);
        Importer { pending: VecDeque::new(), pending_bytes: 0, request_bytes, reached, floor, loaded: 0 }
    }

    /// Adds the next change. Those up to the source's compaction may come in any order of keys, and later ones by revision.
    pub fn push(&mut self, change: Event) {
        self.pending_bytes += change.encoded_len();
        self.pending.push_back(change);
    }

    /// Whether enough is pending for a request.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.pending_bytes > 2 * self.request_bytes
    }

    /// The last revision that watchers cannot resume in; 0 if there is none.
    #[must_use]
    pub fn loaded(&self) -> i64 {
        self.loaded
    }

    /// The next request, if anything is pending. Unless the importer [is full](Importer::is_full), its last revision must be complete.
    #[must_use]
    pub fn request(&self) -> Option<ImportRequest> {
        let floor = self.floor.unwrap_or(0).max(self.reached);
        let first = self.pending.front().map(revision_of);
        if self.floor.is_some() || first? <= floor {
            return Some(self.load(floor));
        }
        let (mut count, mut bytes, mut last) = (0, 0, self.reached);
        while let Some(revision) = self.pending.get(count).map(revision_of) {
            let changes = self.pending.range(count..).take_while(|change| revision_of(change) == revision);
            let (length, size) =
                changes.fold((0, 0), |(length, size), change| (length + 1, size + change.encoded_len()));
            let fits = if count == 0 {
                size <= self.request_bytes / 2 * 3 || length == 1
            } else {
                bytes + size <= self.request_bytes
            };
            let may_grow = self.is_full() && count + length == self.pending.len() && length > 1;
            if !fits || may_grow || revision - last > IMPORTED_GAP_MAX {
                break;
            }
            (count, bytes, last) = (count + length, bytes + size, revision);
        }
        if count == 0 {
            return first.map(|revision| self.load(revision));
        }
        let changes = self.pending.range(..count).cloned().collect();
        Some(ImportRequest { changes, revision: last, after: self.reached, leases: Vec::new() })
    }

    fn load(&self, revision: i64) -> ImportRequest {
        let mut bytes = 0;
        let fits = |change: &&Event| {
            let is_first = bytes == 0;
            bytes += change.encoded_len();
            revision_of(change) <= revision && (is_first || bytes <= self.request_bytes)
        };
        let changes = self.pending.iter().take_while(fits).cloned().collect();
        ImportRequest { changes, revision, after: 0, leases: Vec::new() }
    }

    /// A request that takes the target above the source's last revision. Nothing may be pending. The import is complete when a
    /// replay of this kind is done.
    #[must_use]
    pub fn conclusion(&self, last: i64) -> ImportRequest {
        assert!(self.request().is_none(), "all changes come before the conclusion");
        let revision = self.reached.max(last) + 1;
        if revision - self.reached > IMPORTED_GAP_MAX {
            return self.load(last);
        }
        ImportRequest { revision, after: self.reached, ..ImportRequest::default() }
    }

    /// Takes the response to a request. One of unknown outcome can be sent again.
    pub fn answered(&mut self, request: &ImportRequest, response: &ImportResponse) {
        self.reached = response.header.as_ref().map_or(self.reached, |header| header.revision);
        if request.after == 0 {
            (self.floor, self.loaded) = ((!response.is_done).then_some(self.reached), self.reached);
        }
        if response.is_done {
            self.drop_first(request.changes.len());
        }
    }

    /// The target has refused a request as too large. Returns the change that it cannot take at all, if any.
    pub fn shrink(&mut self, request: &ImportRequest) -> Option<Event> {
        if let [change] = &request.changes[..] {
            self.drop_first(1);
            return Some(change.clone());
        }
        self.request_bytes = self.request_bytes.min(request.encoded_len()) / 2;
        None
    }

    fn drop_first(&mut self, count: usize) {
        self.pending_bytes -= self.pending.drain(..count).map(|change| change.encoded_len()).sum::<usize>();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd::etcdserverpb::ResponseHeader;
    use etcd::mvccpb::KeyValue;

    /// The requests for changes of 100 bytes with these revisions, as (after, revision, number of changes).
    fn requests(mut importer: Importer, revisions: &[i64]) -> Vec<(i64, i64, usize)> {
        let (mut all, mut reached) = (Vec::new(), importer.reached);
        for mod_revision in revisions.iter().copied() {
            let kv = KeyValue { mod_revision, value: vec![0; 94].into(), ..KeyValue::default() };
            importer.push(Event { kv: Some(kv), ..Event::default() });
        }
        while let Some(request) = importer.request() {
            let jumps = request.after == 0 && all.last().is_none_or(|(after, _, _)| *after != 0);
            reached = request.revision.max(if jumps { reached + 2 } else { reached });
            let header = Some(ResponseHeader { revision: reached, ..ResponseHeader::default() });
            importer.answered(&request, &ImportResponse { header, is_done: true });
            all.push((request.after, request.revision, request.changes.len()));
        }
        all
    }

    #[test]
    fn history_is_replayed_from_where_source_and_target_allow_it() {
        assert_eq!(requests(Importer::new(0, 1, 1_000), &[2, 3, 3]), [(1, 3, 3)]);
        assert_eq!(requests(Importer::new(50, 1, 1_000), &[9, 4, 51]), [(0, 50, 2), (50, 51, 1)]);
        assert_eq!(requests(Importer::new(0, 3, 1_000), &[2, 3, 4, 5, 6]), [(0, 3, 2), (0, 5, 2), (5, 6, 1)]);
        assert_eq!(requests(Importer::new(0, 1, 1_000), &[2, 90, 91]), [(1, 2, 1), (0, 90, 1), (90, 91, 1)]);
    }

    #[test]
    fn a_revision_is_replayed_whole_or_loaded() {
        assert_eq!(requests(Importer::new(0, 1, 250), &[2, 3, 3, 3]), [(1, 2, 1), (2, 3, 3)]);
        let expected = [(1, 2, 1), (0, 3, 2), (0, 4, 2), (4, 5, 1)];
        assert_eq!(requests(Importer::new(0, 1, 250), &[2, 3, 3, 3, 3, 5]), expected);
    }
}
