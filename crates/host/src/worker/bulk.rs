//! When a follower's state thread is woken for committed entries.
//!
//! A wake-up and a round cost more than applying a small entry, and no write waits for a follower to apply. So while a leader
//! keeps sending entries, they collect in the state thread's queue, and are applied together. Any other input takes them along,
//! in order.

use consensus::Entry;
use node::{StateEvent, StateInput};
use std::time::Duration;
use stdx::Mono;

/// Entries are left in the queue for this long after a wake-up.
const INTERVAL: Duration = Duration::from_millis(5);
/// The payload that is worth a wake-up by itself.
const BYTES_MAX: usize = 256 << 10;

/// The committed entries that wait in one state thread's queue without having woken it.
#[derive(Debug, Default)]
pub(super) struct Deferral {
    until: Mono,
    bytes: usize,
}

impl Deferral {
    /// Whether these entries may wait too.
    pub fn admits(&mut self, entries: &[Entry], now: Mono) -> bool {
        self.bytes += payload(entries);
        now < self.until && self.bytes < BYTES_MAX
    }

    /// The state thread is woken, and takes everything.
    pub fn woken(&mut self, now: Mono) {
        *self = Deferral { until: now + INTERVAL, bytes: 0 };
    }
}

/// Joins committed entries of one shard that follow each other into one input, of about `BYTES_MAX` at most.
#[inline]
pub(super) fn join_commits<R>(inputs: &mut Vec<StateInput<R>>) {
    let mut joined_bytes = None;
    inputs.dedup_by(|next, kept| {
        let bytes = joined_bytes.take();
        if let StateInput::Event(StateEvent::Committed(shard, entries)) = kept
            && let StateInput::Event(StateEvent::Committed(next, more)) = next
            && next == shard
        {
            let bytes = bytes.unwrap_or_else(|| payload(entries)) + payload(more);
            if bytes <= BYTES_MAX {
                entries.append(more);
                joined_bytes = Some(bytes);
            }
        }
        joined_bytes.is_some()
    });
}

fn payload(entries: &[Entry]) -> usize {
    entries.iter().map(|entry| entry.data.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus::EntryKind;
    use stdx::ShardId;

    fn entry(index: u64, bytes: usize) -> Entry {
        Entry { term: 1, index, kind: EntryKind::Normal, data: vec![0; bytes].into() }
    }

    #[test]
    fn entries_wait_for_the_interval_or_the_size() {
        let (mut deferral, start) = (Deferral::default(), Mono(1));
        assert!(!deferral.admits(&[entry(1, 10)], start), "the first entry after a pause");
        deferral.woken(start);
        assert!(deferral.admits(&[entry(2, 10)], start + INTERVAL / 2));
        assert!(!deferral.admits(&[entry(3, 10)], start + INTERVAL));
        deferral.woken(start);
        assert!(deferral.admits(&[entry(4, BYTES_MAX / 2)], start));
        assert!(!deferral.admits(&[entry(5, BYTES_MAX / 2)], start));
    }

    #[test]
    fn only_adjacent_entries_of_one_shard_are_joined() {
        let committed = |shard, index, bytes| {
            StateInput::<()>::Event(StateEvent::Committed(ShardId(shard), vec![entry(index, bytes)]))
        };
        let mut inputs = vec![
            committed(1, 1, 9),
            committed(1, 2, 9),
            committed(2, 7, 9),
            StateInput::Tick,
            committed(2, 8, 9),
            committed(2, 9, BYTES_MAX),
        ];
        join_commits(&mut inputs);
        let indexes = |input| match input {
            StateInput::Event(StateEvent::Committed(_, entries)) => entries.iter().map(|entry| entry.index).collect(),
            _ => Vec::new(),
        };
        let joined: Vec<_> = inputs.into_iter().map(indexes).collect();
        assert_eq!(joined, [vec![1, 2], vec![7], vec![], vec![8], vec![9]]);
    }
}
