//! Joins the commits that have queued up for a state thread, because a round costs more than applying a small entry.

use consensus::Entry;
use node::{StateEvent, StateInput};

/// The payload that is worth a round by itself.
const BYTES_MAX: usize = 256 << 10;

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
