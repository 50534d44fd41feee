//! What a consensus side does when it cannot read its log: one replica of three, which goes on after a restart.

#![allow(clippy::unwrap_used)] // A test file is not recognised as one by the lint outside its test functions.

use bytes::Bytes;
use cluster::Layout;
use consensus::{Config, Membership, Restored};
use node::{
    ConsensusConfig, ConsensusInput, ConsensusOutput, ConsensusSide, Placement, ReplicaBoot, ShardHandle, StateEvent,
};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, Rng, ShardId};
use storage::MemDisk;
use storage::log::{HardState, Log, LogEntry, LogOptions, Record, WriteSet};

const SHARD: ShardId = ShardId(1);
const BEGIN: Mono = Mono(1_000_000_000);
/// The only file of the log, and a place in it where entries are.
const SEGMENT: &str = "00000001.log";
const ENTRIES_AT: u64 = 4300;

/// A replica with entries that are decided and not applied: it reads them at once. `harm` is done to its disk before.
fn restarted(harm: impl FnOnce(&MemDisk)) -> ConsensusSide<MemDisk> {
    let disk = MemDisk::new();
    let options = LogOptions { identity: 1, segment_bytes: 64 << 10, max_recycled: 2, reserve_bytes: 0 };
    let (mut writer, reader, _) = Log::open(disk.clone(), options).unwrap();
    let entry = |index| LogEntry { term: 1, index, kind: 0, data: Bytes::from_static(b"acknowledged") };
    let records = vec![
        Record::Start { shard: SHARD, index: 1, term: 1 },
        Record::HardState { shard: SHARD, state: HardState { term: 1, vote: 0, commit: 9 } },
        Record::Entries { shard: SHARD, entries: (2..=9).map(entry).collect() },
    ];
    writer.append(&WriteSet { records }).and_then(|()| writer.sync()).unwrap();
    harm(&disk);

    let members: Vec<NodeId> = (1..=3).map(NodeId).collect();
    let mut restored = Restored::initial_member(Membership::of_voters(members.clone()));
    (restored.last, restored.hard_state.commit) = ((9, 1), 9);
    let boot = ReplicaBoot {
        handle: Arc::new(ShardHandle::new(SHARD, 0, Layout::Colocated, 0, None, BEGIN)),
        restored,
        placement: Placement { members, epoch: 1, moving: false, claimed_term: 0 },
    };
    let config = ConsensusConfig {
        raft: Config::new(NodeId(1)),
        hibernate_after: Duration::from_hours(1),
        log_bytes_kept: 1 << 20,
        balance_interval: Duration::ZERO,
        apply_interval: Duration::ZERO,
    };
    ConsensusSide::new(NodeId(1), config, reader, vec![boot], &mut Rng::new(1), BEGIN).unwrap()
}

fn tick(side: &mut ConsensusSide<MemDisk>) -> Vec<ConsensusOutput> {
    let mut out = Vec::new();
    side.handle(ConsensusInput::Tick, BEGIN, &mut out);
    side.advance(BEGIN, &mut out);
    out
}

fn is_rebuilt(out: &[ConsensusOutput]) -> bool {
    out.iter().any(|output| matches!(output, ConsensusOutput::State(StateEvent::Damaged(..))))
}

fn has_failed(out: &[ConsensusOutput]) -> bool {
    out.iter().any(|output| matches!(output, ConsensusOutput::Failed(_)))
}

#[test]
fn what_is_decided_is_read_from_the_log() {
    let out = tick(&mut restarted(|_| {}));
    let committed = |output: &ConsensusOutput| match output {
        ConsensusOutput::State(StateEvent::Committed(_, entries)) => entries.len(),
        _ => 0,
    };
    assert_eq!(out.iter().map(committed).sum::<usize>(), 8);
    assert!(!is_rebuilt(&out) && !has_failed(&out), "{out:?}");
}

/// The disks of all nodes may fail at once. If each node discarded its log, acknowledged writes would be lost.
#[test]
fn a_disk_that_refuses_to_read_ends_the_process_and_costs_nothing() {
    let mut side = restarted(|disk| disk.fail_reads(SEGMENT, 0..u64::MAX));
    let out = tick(&mut side);
    assert!(has_failed(&out) && !is_rebuilt(&out), "{out:?}");
    assert!(!out.iter().any(|output| matches!(output, ConsensusOutput::Persist(..))), "{out:?}");
    assert!(tick(&mut side).is_empty(), "it does nothing any more");
}

#[test]
fn a_damaged_log_is_rebuilt() {
    let mut side = restarted(|disk| assert!(disk.rot(SEGMENT, ENTRIES_AT, 1)));
    let out = tick(&mut side);
    assert!(is_rebuilt(&out) && !has_failed(&out), "{out:?}");
    assert!(!tick(&mut side).is_empty(), "it writes down that it holds nothing");
}
