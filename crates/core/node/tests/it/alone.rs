//! The only replica of a shard: one consensus side and its log.

#![allow(clippy::unwrap_used)] // A test file is not recognised as one by the lint outside its test functions.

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
use storage::log::{HardState, Log, LogOptions, LogReader, LogWriter, Record, WriteSet};

const NODE: NodeId = NodeId(1);
const SHARD: ShardId = ShardId(1);

struct Bench {
    side: ConsensusSide<MemDisk>,
    handle: Arc<ShardHandle>,
    writer: LogWriter<MemDisk>,
    reader: LogReader<MemDisk>,
    now: Mono,
    /// The commit index in the log.
    logged_commit: u64,
}

impl Bench {
    /// A replica that has elected itself.
    fn leading() -> Bench {
        let options = LogOptions { identity: 1, segment_bytes: 64 << 10, max_recycled: 2, reserve_bytes: 0 };
        let (mut writer, reader, _) = Log::open(MemDisk::new(), options).unwrap();
        let state = HardState { term: 1, vote: 0, commit: 1 };
        let founded =
            vec![Record::Start { shard: SHARD, index: 1, term: 1 }, Record::HardState { shard: SHARD, state }];
        writer.append(&WriteSet { records: founded }).and_then(|()| writer.sync()).unwrap();

        let now = Mono(1_000_000_000);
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
        let side = ConsensusSide::new(NODE, config, reader.clone(), vec![boot], &mut Rng::new(1), now).unwrap();
        let mut bench = Bench { side, handle, writer, reader, now, logged_commit: state.commit };
        (0..40).for_each(|_| bench.tell(ConsensusInput::Tick));
        bench
    }

    fn tell(&mut self, input: ConsensusInput) {
        self.now = self.now + Duration::from_millis(25);
        let mut queue = VecDeque::from([input]);
        while let Some(input) = queue.pop_front() {
            let mut out = Vec::new();
            self.side.handle(input, self.now, &mut out);
            self.side.advance(self.now, &mut out);
            for output in out {
                match output {
                    ConsensusOutput::Persist(ticket, set) => {
                        self.write(&set);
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
    }

    fn write(&mut self, set: &WriteSet) {
        self.writer.append(set).and_then(|()| self.writer.sync()).unwrap();
        for record in &set.records {
            if let Record::HardState { state, .. } = record {
                self.logged_commit = state.commit;
            }
        }
    }

    fn propose(&mut self, sequence: u64) {
        let (term, entries) = (self.handle.term(), vec![Bytes::from_static(b"acknowledged")]);
        let claim = node::Claim::Growth;
        self.tell(ConsensusInput::Propose { shard: SHARD, epoch: 1, sequence, term, entries, claim });
    }
}

/// No other node has its log, and damage to the engine leaves the log intact.
#[test]
fn damage_of_the_engine_does_not_cost_the_only_log() {
    let mut bench = Bench::leading();
    bench.propose(1);
    let held = bench.reader.last(SHARD);
    assert_eq!((held.index, bench.handle.committed()), (3, 3));

    bench.tell(ConsensusInput::Rebuild(SHARD, "a checksum does not match".into()));
    (0..40).for_each(|_| bench.tell(ConsensusInput::Tick));
    assert_eq!((bench.reader.last(SHARD), bench.handle.leader()), (held, None));
}

/// A removed replica is deleted once an entry after its removal has committed. The others must then know of the removal after a restart.
#[test]
fn each_entry_makes_the_commit_index_before_it_durable() {
    let mut bench = Bench::leading();
    for sequence in 1..=5 {
        let committed = bench.handle.committed();
        bench.propose(sequence);
        assert_eq!((bench.logged_commit, bench.handle.committed()), (committed, committed + 1));
    }
}
