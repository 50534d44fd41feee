//! Nodes that are out of disk space or memory: three consensus sides with their logs, instant messages, and a manual clock.

#![allow(clippy::unwrap_used)] // A test file is not recognised as one by the lint outside its test functions.

use bytes::Bytes;
use cluster::{Eligibility, Layout, PeerMessage};
use command::Fault;
use consensus::{Config, Membership, Restored};
use node::{
    ConsensusConfig, ConsensusInput, ConsensusOutput, ConsensusSide, Local, Placement, ReplicaBoot, ShardHandle,
    StateEvent,
};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, Rng, ShardId};
use storage::log::{HardState, Log, LogOptions, LogWriter, Record, WriteSet};
use storage::{Applied, Batch, MemDisk, MemEngine, Op, Store, StoreOptions};

const SHARD: ShardId = ShardId(1);
const TICK: Duration = Duration::from_millis(25);
/// Tables of this size are to be flushed.
const FLUSH_BYTES: u64 = 64 << 10;

struct Process {
    side: ConsensusSide<MemDisk>,
    writer: LogWriter<MemDisk>,
    handle: Arc<ShardHandle>,
    store: Store,
    refusals: Vec<Fault>,
    proposed: u64,
    sequence: u64,
}

struct Nodes {
    all: Vec<Process>,
    now: Mono,
}

impl Nodes {
    /// Three of them, of which the first is preferred as leader, after they settled.
    fn new() -> Nodes {
        let mut rng = Rng::new(7);
        let now = Mono(1_000_000_000);
        let all = (1..=3).map(|id| process(NodeId(id), &mut rng, now)).collect();
        let mut nodes = Nodes { all, now };
        nodes.run(Duration::from_secs(7));
        let leader = nodes.leader().unwrap();
        assert_eq!(leader, 0, "the preferred one");
        nodes.propose(leader);
        nodes.run(Duration::from_millis(200));
        nodes
    }

    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now = self.now + TICK;
            for at in 0..self.all.len() {
                self.tell(at, ConsensusInput::Tick);
            }
        }
    }

    /// One input, and everything that follows from it.
    fn tell(&mut self, at: usize, input: ConsensusInput) {
        let mut queue = VecDeque::from([(at, input)]);
        while let Some((at, input)) = queue.pop_front() {
            let mut out = Vec::new();
            let process = &mut self.all[at];
            process.side.handle(input, self.now, &mut out);
            process.side.advance(self.now, &mut out);
            queue.extend(out.into_iter().filter_map(|output| process.carry_out(at, output)));
        }
    }

    fn leader(&self) -> Option<usize> {
        (0..self.all.len()).find(|at| self.all[*at].side.leading().next().is_some())
    }

    fn propose(&mut self, at: usize) {
        let epoch = self.all[at].sequence + 1;
        self.propose_in(at, epoch);
    }

    fn propose_in(&mut self, at: usize, epoch: u64) {
        let process = &mut self.all[at];
        process.sequence += 1;
        let (sequence, term) = (process.sequence, process.handle.term());
        let entries = vec![Bytes::from_static(b"entry")];
        self.tell(
            at,
            ConsensusInput::Propose { shard: SHARD, epoch, sequence, term, entries, claim: node::Claim::Growth },
        );
    }

    /// Tells all nodes that a node's disk is full, or has free space again.
    fn full(&mut self, at: usize, full: bool) {
        for other in 0..self.all.len() {
            let eligibility = if full { Eligibility::Full } else { Eligibility::Eligible };
            self.tell(other, ConsensusInput::Eligibility(id(at), eligibility));
        }
        self.tell(at, ConsensusInput::DiskFull(full));
    }
}

fn id(at: usize) -> NodeId {
    NodeId(at as u64 + 1)
}

fn process(id: NodeId, rng: &mut Rng, now: Mono) -> Process {
    let options = LogOptions { identity: id.0, segment_bytes: 64 << 10, max_recycled: 2, reserve_bytes: 0 };
    let (mut writer, reader, _) = Log::open(MemDisk::new(), options).unwrap();
    let state = HardState { term: 1, vote: 0, commit: 1 };
    let founded = vec![Record::Start { shard: SHARD, index: 1, term: 1 }, Record::HardState { shard: SHARD, state }];
    writer.append(&WriteSet { records: founded }).and_then(|()| writer.sync()).unwrap();
    let tables = StoreOptions { cache_bytes: 1 << 20, flush_bytes: FLUSH_BYTES, hash_seed: 1 };
    let store = Store::open(Arc::new(MemEngine::new()), tables).unwrap();
    let replica = store.create_replica(SHARD, Applied { index: 1, term: 1, ..Applied::default() }).unwrap();
    let local = Local::of(&replica).unwrap();
    let handle = Arc::new(ShardHandle::new(SHARD, 0, Layout::Colocated, 0, Some(local), now));
    let restored = Restored::initial_member(Membership::of_voters((1..=3).map(NodeId)));
    let boot = ReplicaBoot {
        handle: handle.clone(),
        restored,
        placement: Placement { members: (1..=3).map(NodeId).collect(), epoch: 1, moving: false, claimed_term: 0 },
    };
    let config = ConsensusConfig {
        raft: Config::new(id),
        hibernate_after: Duration::from_secs(3),
        log_bytes_kept: 1 << 20,
        balance_interval: Duration::from_secs(5),
        apply_interval: Duration::ZERO,
    };
    let side = ConsensusSide::new(id, config, reader, vec![boot], rng, now).unwrap();
    Process { side, writer, handle, store, refusals: Vec::new(), proposed: 0, sequence: 0 }
}

impl Process {
    /// Carries out an effect, and returns the resulting input with its node.
    fn carry_out(&mut self, at: usize, output: ConsensusOutput) -> Option<(usize, ConsensusInput)> {
        let place = |to: NodeId| to.0 as usize - 1;
        match output {
            ConsensusOutput::Send(to, PeerMessage::Raft { shard, message }) => {
                Some((place(to), ConsensusInput::Raft(shard, message)))
            }
            ConsensusOutput::Send(to, PeerMessage::Hibernate { shards }) => {
                Some((place(to), ConsensusInput::Hibernate(id(at), shards)))
            }
            ConsensusOutput::Persist(ticket, set) => {
                self.writer.append(&set).and_then(|()| self.writer.sync()).unwrap();
                Some((at, ConsensusInput::Persisted(ticket)))
            }
            ConsensusOutput::State(StateEvent::Committed(shard, entries)) => {
                let applied = entries.last()?.index;
                Some((at, ConsensusInput::Applied { shard, applied, flushed: (0, 0) }))
            }
            ConsensusOutput::AdminCommand(order) => panic!("nothing moves: {order:?}"),
            ConsensusOutput::Failed(why) => panic!("{why}"),
            ConsensusOutput::State(StateEvent::Refused { fault, .. }) => {
                self.refusals.push(fault);
                None
            }
            ConsensusOutput::State(StateEvent::Proposed { count, .. }) => {
                self.proposed += count;
                None
            }
            ConsensusOutput::Send(..) | ConsensusOutput::State(_) => None,
        }
    }
}

#[test]
fn a_leader_without_room_hands_over_and_leads_again_with_room() {
    let mut nodes = Nodes::new();
    nodes.full(0, true);
    nodes.propose(0);
    nodes.run(Duration::from_millis(200));
    let second = nodes.leader().unwrap();
    assert_ne!(second, 0);
    assert!(matches!(nodes.all[0].refusals[..], [Fault::NotLeader { .. }]), "{:?}", nodes.all[0].refusals);
    nodes.propose(second);
    assert_eq!(nodes.all[second].proposed, 1);
    nodes.run(Duration::from_secs(20));
    assert_eq!(nodes.leader(), Some(second), "without room it is not preferred");
    nodes.full(0, false);
    nodes.run(Duration::from_secs(6));
    assert_eq!(nodes.leader(), Some(0));
}

/// A slow or partly partitioned node serves until another node can: nothing is refused.
#[test]
fn an_impaired_leader_hands_over_while_it_serves_and_leads_again() {
    let mut nodes = Nodes::new();
    let everybody = |nodes: &mut Nodes, at: usize, eligibility: Eligibility| {
        (0..3).for_each(|other| nodes.tell(other, ConsensusInput::Eligibility(id(at), eligibility)));
    };
    nodes.run(Duration::from_secs(20));
    everybody(&mut nodes, 1, Eligibility::Full);
    everybody(&mut nodes, 2, Eligibility::Ineligible);
    everybody(&mut nodes, 0, Eligibility::Impaired);
    nodes.propose(0);
    nodes.run(Duration::from_secs(5));
    assert_eq!(nodes.leader(), Some(0), "nobody is fit");
    everybody(&mut nodes, 2, Eligibility::Eligible);
    nodes.run(Duration::from_millis(500));
    assert_eq!(nodes.leader(), Some(2), "also when the group slept");
    assert!(nodes.all[0].refusals.is_empty(), "{:?}", nodes.all[0].refusals);
    nodes.run(Duration::from_secs(20));
    assert_eq!(nodes.leader(), Some(2));
    everybody(&mut nodes, 0, Eligibility::Eligible);
    nodes.run(Duration::from_secs(6));
    assert_eq!(nodes.leader(), Some(0));
}

#[test]
fn an_impaired_node_that_misses_a_hibernating_leader_does_not_depose_it() {
    let mut nodes = Nodes::new();
    (0..3).for_each(|at| nodes.tell(at, ConsensusInput::Eligibility(id(2), Eligibility::Impaired)));
    nodes.run(Duration::from_secs(20));
    let term = nodes.all[0].handle.term();
    nodes.tell(2, ConsensusInput::Unreachable(id(0)));
    nodes.run(Duration::from_secs(5));
    assert_eq!((nodes.leader(), nodes.all[0].handle.term()), (Some(0), term));
    assert_eq!(nodes.all[2].handle.leader(), Some(id(0)), "it finds the leader again");
}

#[test]
fn leadership_that_was_offered_in_vain_is_offered_again() {
    let mut nodes = Nodes::new();
    nodes.tell(0, ConsensusInput::StepDown);
    nodes.run(Duration::from_secs(9));
    let second = nodes.leader().unwrap();
    assert_ne!(second, 0, "the preferred one does not campaign, which nobody knows");
    nodes.tell(0, ConsensusInput::Resume);
    nodes.run(Duration::from_secs(12));
    assert_eq!(nodes.leader(), Some(0), "also when nobody writes");
}

#[test]
fn a_group_that_sleeps_moves_too() {
    let mut nodes = Nodes::new();
    nodes.run(Duration::from_secs(20));
    nodes.full(0, true);
    nodes.run(Duration::from_millis(500));
    assert!(nodes.leader().is_some_and(|at| at != 0));
}

#[test]
fn without_room_on_a_majority_writes_are_refused_and_nobody_steps_down() {
    let mut nodes = Nodes::new();
    nodes.full(1, true);
    nodes.full(2, true);
    let term = nodes.all[0].handle.term();
    nodes.propose(0);
    assert_eq!(nodes.all[0].refusals, [Fault::DiskFull], "it has room, but no majority has");
    nodes.full(0, true);
    nodes.propose(0);
    nodes.run(Duration::from_secs(10));
    assert_eq!((nodes.leader(), nodes.all[0].handle.term()), (Some(0), term));
    assert_eq!(nodes.all[0].refusals, [Fault::DiskFull, Fault::DiskFull]);
    nodes.full(2, false);
    nodes.full(1, false);
    nodes.run(Duration::from_millis(500));
    let second = nodes.leader().unwrap();
    assert_ne!(second, 0, "one that has room again");
    nodes.propose(second);
    assert_eq!(nodes.all[second].proposed, 1);
}

/// Later proposals of an epoch may build on the one that was refused, also when the reason for that is gone.
#[test]
fn nothing_of_an_epoch_is_taken_after_a_refusal() {
    let mut nodes = Nodes::new();
    (1..3).for_each(|at| nodes.full(at, true));
    let proposed = nodes.all[0].proposed;
    nodes.propose_in(0, 50);
    (1..3).for_each(|at| nodes.full(at, false));
    nodes.propose_in(0, 50);
    let process = &nodes.all[0];
    assert!(matches!(process.refusals[..], [Fault::DiskFull, Fault::NotLeader { .. }]), "{:?}", process.refusals);
    assert_eq!(process.proposed, proposed);
    nodes.propose_in(0, 51);
    assert_eq!(nodes.all[0].proposed, proposed + 1);
}

#[test]
fn a_leader_that_steps_down_prefers_a_node_with_room() {
    let mut nodes = Nodes::new();
    nodes.full(1, true);
    nodes.run(Duration::from_secs(20));
    nodes.tell(0, ConsensusInput::StepDown);
    nodes.run(Duration::from_millis(200));
    assert_eq!(nodes.leader(), Some(2), "also when the group slept");
}

/// Leaders stop accepting writes while their tables wait for the engine. A follower has no such say: it takes nothing that would need more
/// memory, and gets it again after its flush.
#[test]
fn replicas_whose_tables_are_full_take_no_data_until_a_flush() {
    let mut nodes = Nodes::new();
    let put = Op::Put(Bytes::from_static(b"key"), vec![0; 3 * FLUSH_BYTES as usize].into());
    for process in &nodes.all {
        let replica = process.store.replica(SHARD).unwrap();
        replica.apply(&[Batch { ops: vec![put.clone()] }], Applied { index: 2, ..replica.applied() }).unwrap();
    }
    let committed = nodes.all[0].handle.committed();
    nodes.tell(0, ConsensusInput::StepDown);
    nodes.run(Duration::from_secs(1));
    let leader = nodes.leader().unwrap();
    assert_eq!(nodes.all[leader].handle.committed(), committed + 1, "the first entry of a term needs no memory");
    nodes.propose(leader);
    nodes.run(Duration::from_secs(2));
    assert_eq!((nodes.leader(), nodes.all[leader].handle.committed()), (Some(leader), committed + 1));
    nodes.all[0].store.flush().unwrap();
    nodes.run(Duration::from_secs(1));
    assert_eq!(nodes.all[leader].handle.committed(), committed + 2);
}
