//! The periodic work of idle keyspaces.

use crate::support::{BEGIN, COORDINATION, bootstrapped_with, tell_at};
use bytes::Bytes;
use consensus::{Entry, EntryKind, Role};
use node::{ConsensusInput, SWEEP_INTERVAL, StateEvent, StateInput, StateOutput};
use std::collections::VecDeque;
use stdx::{Mono, NodeId, ShardId};

const TERM: u64 = 2;

/// Leads a shard, and counts the lookups that reach the engine in the steps after a flush.
fn engine_lookups_after_a_flush(shard: ShardId) -> u64 {
    let (mut side, handle, store) = bootstrapped_with::<char>(shard);
    handle.set_lease(Mono(u64::MAX));
    let committed =
        |index, data| StateEvent::Committed(shard, vec![Entry { index, term: TERM, kind: EntryKind::Normal, data }]);
    let (mut last, mut now) = (handle.applied() + 1, BEGIN);
    let elected = StateEvent::Role { shard, role: Role::Leader, term: TERM, leader: Some(NodeId(1)) };
    let mut inputs = VecDeque::from([elected, committed(last, Bytes::new())].map(StateInput::Event));
    let mut step = || {
        now = now + SWEEP_INTERVAL;
        inputs.push_back(StateInput::Tick);
        while let Some(input) = inputs.pop_front() {
            for output in tell_at(&mut side, input, now) {
                if let StateOutput::Consensus(ConsensusInput::Propose { sequence, mut entries, .. }) = output {
                    last += 1;
                    let placed = StateEvent::Proposed { shard, sequence, count: 1, term: TERM, index: last };
                    inputs.extend([placed, committed(last, entries.remove(0))].map(StateInput::Event));
                }
            }
        }
    };
    (0..6).for_each(|_| step());
    store.flush().unwrap();
    let before = store.cache_lookups().misses;
    (0..3).for_each(|_| step());
    store.cache_lookups().misses - before
}

#[test]
fn an_unused_etcd_keyspace_polls_only_the_caches() {
    assert_eq!(engine_lookups_after_a_flush(COORDINATION), 0);
}

#[test]
fn the_system_shard_polls_only_the_caches() {
    assert_eq!(engine_lookups_after_a_flush(ShardId::SYSTEM), 0);
}
