//! The only replica of a shard: one consensus side and its log.

use bytes::Bytes;
use cluster::Layout;
use consensus::{Config, Membership, Restored};
use node::{
    ConsensusConfig, ConsensusInput, ConsensusOutput, ConsensusSide, Placement, ReplicaBoot, ShardHandle, StateEvent,
};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, Rng, ShardId};
use storage::MemDisk;
use storage::log::{HardState, Log, LogOptions, Record, WriteSet};

const NODE: NodeId = NodeId(1);
const SHARD: ShardId = ShardId(1);

/// No other node has its log, and damage to the engine leaves the log intact.
#[test]
fn damage_of_the_engine_does_not_cost_the_only_log() {
    let options = LogOptions { identity: 1, segment_bytes: 64 << 10, max_recycled: 2, reserve_bytes: 0 };
    let (mut writer, reader, _) = Log::open(MemDisk::new(), options).unwrap();
    let state = HardState { term: 1, vote: 0, commit: 1 };
    let founded = vec![Record::Start { shard: SHARD, index: 1, term: 1 }, Record::HardState { shard: SHARD, state }];
    writer.append(&WriteSet { records: founded }).and_then(|()| writer.sync()).unwrap();

    let mut now = Mono(1_000_000_000);
    let handle = Arc::new(ShardHandle::new(SHARD, 0, Layout::Colocated, 0, None, now));
    let boot = ReplicaBoot {
        handle: handle.clone(),
        restored: Restored::initial_member(Membership::of_voters([NODE])),
        placement: Placement { members: vec![NODE], epoch: 1, moving: false, claimed_term: 0 },
    };
    let config = ConsensusConfig {
        raft: Config::new(NODE),
        hibernate_after: Duration::from_hours(1),
        log_bytes_kept: 1 << 20,
        balance_interval: Duration::ZERO,
        apply_interval: Duration::ZERO,
    };
    let mut side = ConsensusSide::new(NODE, config, reader.clone(), vec![boot], &mut Rng::new(1), now).unwrap();
    let mut tell = |input: ConsensusInput| {
        now = now + Duration::from_millis(25);
        let mut queue = VecDeque::from([input]);
        while let Some(input) = queue.pop_front() {
            let mut out = Vec::new();
            side.handle(input, now, &mut out);
            side.advance(now, &mut out);
            for output in out {
                match output {
                    ConsensusOutput::Persist(ticket, set) => {
                        writer.append(&set).and_then(|()| writer.sync()).unwrap();
                        queue.push_back(ConsensusInput::Persisted(ticket));
                    }
                    ConsensusOutput::State(StateEvent::Committed(shard, entries)) => {
                        let applied = entries.last().unwrap().index;
                        queue.push_back(ConsensusInput::Applied { shard, applied, flushed: (1, 1) });
                    }
                    _ => {}
                }
            }
        }
    };
    (0..40).for_each(|_| tell(ConsensusInput::Tick));
    let entries = vec![Bytes::from_static(b"acknowledged")];
    tell(ConsensusInput::Propose {
        shard: SHARD,
        epoch: 1,
        sequence: 1,
        term: handle.term(),
        entries,
        claim: node::Claim::Growth,
    });
    let held = reader.last(SHARD);
    assert_eq!((held.index, handle.committed()), (3, 3));

    tell(ConsensusInput::Rebuild(SHARD, "a checksum does not match".into()));
    (0..40).for_each(|_| tell(ConsensusInput::Tick));
    assert_eq!((reader.last(SHARD), handle.leader()), (held, None));
}
