//! A follower that fell behind the log of a busy shard: three consensus sides with their logs, messages that arrive at
//! once, and snapshots that are installed when the test says so.

#![allow(clippy::unwrap_used)] // A test file is not recognised as one by the lint outside its test functions.

use cluster::{Layout, PeerMessage};
use consensus::{Config, Membership, Message, MessageKind, Restored, SnapshotMeta};
use node::{
    ConsensusConfig, ConsensusInput, ConsensusOutput, ConsensusSide, Placement, ReplicaBoot, ShardHandle, StateEvent,
};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, Rng, ShardId};
use storage::MemDisk;
use storage::log::{HardState, Log, LogOptions, LogReader, LogWriter, Record, WriteSet};

/// The busy one.
const SHARD: ShardId = ShardId(1);
/// Together they may keep eight times as much of the log as one.
const SHARDS: u32 = 8;
/// What one of them may keep.
const KEPT_BYTES: u64 = 10_000;
const ENTRY_BYTES: usize = 1_000;
const TICK: Duration = Duration::from_millis(25);

struct Process {
    side: ConsensusSide<MemDisk>,
    writer: LogWriter<MemDisk>,
    log: LogReader<MemDisk>,
    handle: Arc<ShardHandle>,
    /// Index and term of what the busy shard has applied, and flushed at once.
    applied: (u64, u64),
}

struct Nodes {
    all: Vec<Process>,
    now: Mono,
    leader: usize,
    behind: usize,
    /// Whether the lagging follower is partitioned from the other nodes.
    cut: bool,
    sequence: u64,
    /// What the leader said about each snapshot that it sent.
    announced: Vec<Message>,
}

impl Nodes {
    /// One follower is cut off. Each shard may keep `kept_bytes` of the log.
    fn partitioned(kept_bytes: u64) -> Nodes {
        let mut rng = Rng::new(7);
        let now = Mono(1_000_000_000);
        let all = (1..=3).map(|id| process(NodeId(id), kept_bytes, &mut rng, now)).collect();
        let mut nodes = Nodes { all, now, leader: 0, behind: 0, cut: false, sequence: 0, announced: Vec::new() };
        nodes.run(Duration::from_secs(5));
        let leads = |process: &Process| process.side.leading().any(|shard| shard == SHARD);
        nodes.leader = nodes.all.iter().position(leads).unwrap();
        nodes.behind = (nodes.leader + 1) % 3;
        nodes.cut = true;
        nodes
    }

    /// One follower needs a snapshot, which is on its way.
    fn new() -> Nodes {
        let mut nodes = Nodes::partitioned(KEPT_BYTES);
        nodes.write(40);
        nodes.run(Duration::from_secs(3));
        assert!(nodes.start() > nodes.all[nodes.behind].log.last(SHARD).index, "the log is kept up to a limit");
        nodes.cut = false;
        nodes.run(Duration::from_secs(2));
        assert_eq!(nodes.announced.len(), 1);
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
            let side = &mut self.all[at].side;
            side.handle(input, self.now, &mut out);
            side.advance(self.now, &mut out);
            for output in out {
                queue.extend(self.carry_out(at, output));
            }
        }
    }

    /// Carries out an effect, and returns the resulting input with its node.
    fn carry_out(&mut self, at: usize, output: ConsensusOutput) -> Option<(usize, ConsensusInput)> {
        match output {
            ConsensusOutput::Send(to, PeerMessage::Raft { shard, message }) => {
                let to = to.0 as usize - 1;
                let is_lost = self.cut && (at == self.behind || to == self.behind);
                (!is_lost).then_some((to, ConsensusInput::Raft(shard, message)))
            }
            ConsensusOutput::Persist(ticket, set) => {
                let writer = &mut self.all[at].writer;
                writer.append(&set).and_then(|()| writer.sync()).unwrap();
                Some((at, ConsensusInput::Persisted(ticket)))
            }
            ConsensusOutput::State(StateEvent::Committed(shard, entries)) => {
                let last = entries.last()?;
                let (applied, flushed) = (last.index, (last.index, last.term));
                if shard == SHARD {
                    self.all[at].applied = flushed;
                }
                Some((at, ConsensusInput::Applied { shard, applied, flushed }))
            }
            ConsensusOutput::State(StateEvent::SnapshotWanted(shard, to)) => {
                assert_eq!(shard, SHARD, "the others have nothing to catch up with");
                let (index, term) = self.all[at].applied;
                let meta = Some(Box::new(SnapshotMeta { index, term, membership: members() }));
                Some((at, ConsensusInput::SnapshotTaken { shard, to, meta }))
            }
            ConsensusOutput::State(StateEvent::SnapshotAnnounced(_, message)) => {
                self.announced.push(*message);
                None
            }
            _ => None,
        }
    }

    fn write(&mut self, entries: usize) {
        for _ in 0..entries {
            self.sequence += 1;
            let (sequence, term) = (self.sequence, self.all[self.leader].handle.term());
            let entries = vec![vec![0; ENTRY_BYTES].into()];
            let input = ConsensusInput::Propose {
                shard: SHARD,
                epoch: sequence,
                sequence,
                term,
                entries,
                claim: node::Claim::Growth,
            };
            self.tell(self.leader, input);
        }
    }

    /// The entry behind which the leader's log begins.
    fn start(&self) -> u64 {
        self.all[self.leader].log.start(SHARD).index
    }

    /// Where the last snapshot stands.
    fn snapshot(&self) -> u64 {
        self.announced.last().and_then(|message| message.snapshot.as_ref()).unwrap().index
    }

    /// The transfer is over, as the leader hears it.
    fn report(&mut self, installed: bool) {
        let to = NodeId(self.behind as u64 + 1);
        self.tell(self.leader, ConsensusInput::SnapshotReported { shard: SHARD, to, installed });
    }

    /// The snapshot that is on its way is installed, and the follower catches up.
    fn install(&mut self) {
        let message = self.announced[0].clone().into();
        self.tell(self.behind, ConsensusInput::SnapshotInstalled { shard: SHARD, message });
        self.report(true);
        self.run(Duration::from_secs(1));
    }
}

fn members() -> Membership {
    Membership::of_voters((1..=3).map(NodeId))
}

fn replica(shard: ShardId, restored: Restored, now: Mono) -> ReplicaBoot {
    ReplicaBoot {
        handle: Arc::new(ShardHandle::new(shard, 0, Layout::Colocated, 0, None, now)),
        restored,
        placement: Placement { members: members().voters, epoch: 1, moving: false, claimed_term: 0 },
    }
}

fn process(id: NodeId, kept_bytes: u64, rng: &mut Rng, now: Mono) -> Process {
    let options = LogOptions { identity: id.0, segment_bytes: 64 << 10, max_recycled: 2, reserve_bytes: 0 };
    let (mut writer, log, _) = Log::open(MemDisk::new(), options).unwrap();
    let state = HardState { term: 1, vote: 0, commit: 1 };
    let founded = |shard| [Record::Start { shard, index: 1, term: 1 }, Record::HardState { shard, state }];
    let records = (0..SHARDS).map(ShardId).flat_map(founded).collect();
    writer.append(&WriteSet { records }).and_then(|()| writer.sync()).unwrap();
    let founder = |shard| replica(ShardId(shard), Restored::initial_member(members()), now);
    let replicas: Vec<ReplicaBoot> = (0..SHARDS).map(founder).collect();
    let handle = replicas[SHARD.0 as usize].handle.clone();
    let config = ConsensusConfig {
        raft: Config::new(id),
        hibernate_after: Duration::from_hours(1),
        log_bytes_kept: kept_bytes * u64::from(SHARDS),
        balance_interval: Duration::ZERO,
        apply_interval: Duration::ZERO,
    };
    let side = ConsensusSide::new(id, config, log.clone(), replicas, rng, now).unwrap();
    Process { side, writer, log, handle, applied: (1, 1) }
}

/// Otherwise it would need another snapshot at once, and a shard that is large and busy would send them for ever.
#[test]
fn what_is_written_while_a_snapshot_travels_is_there_when_it_is_installed() {
    let mut nodes = Nodes::new();
    nodes.write(20);
    nodes.run(Duration::from_secs(1));
    nodes.write(20);
    assert!(nodes.start() <= nodes.snapshot());
    assert!(nodes.all[nodes.leader].log.bytes(SHARD) > 4 * KEPT_BYTES);

    nodes.install();
    assert_eq!(nodes.announced.len(), 1, "one snapshot was enough");
    let committed = |at: usize| nodes.all[at].handle.committed();
    assert_eq!(committed(nodes.behind), committed(nodes.leader));
    assert!(nodes.all[nodes.leader].log.bytes(SHARD) <= KEPT_BYTES, "nobody needs it any more");
}

#[test]
fn a_log_without_room_waits_for_no_snapshot() {
    let mut nodes = Nodes::new();
    nodes.write(100);
    nodes.run(Duration::from_millis(100));
    assert!(nodes.start() > nodes.snapshot());
}

#[test]
fn a_follower_that_died_holds_the_log_for_a_while_only() {
    let mut nodes = Nodes::new();
    nodes.cut = true;
    nodes.write(40);
    nodes.run(Duration::from_secs(3));
    nodes.report(false);
    nodes.run(Duration::from_secs(3));
    assert!(nodes.start() <= nodes.snapshot());
    nodes.run(Duration::from_secs(30));
    assert_eq!(nodes.announced.len(), 1);
    assert!(nodes.start() > nodes.snapshot());
}

/// Otherwise the log of a node that begins with few replicas, or none, would exceed its limit with those that it gets.
#[test]
fn replicas_that_come_later_have_their_part_of_the_log() {
    let mut nodes = Nodes::new();
    nodes.install();
    let leader = nodes.leader;
    while nodes.all[leader].log.bytes(SHARD) <= KEPT_BYTES / 2 {
        nodes.write(1);
    }
    for shard in SHARDS..2 * SHARDS {
        let boot = replica(ShardId(shard), Restored::joining(), nodes.now);
        nodes.tell(leader, ConsensusInput::Host(boot.into()));
    }
    nodes.run(TICK);
    assert!(nodes.all[leader].log.bytes(SHARD) <= KEPT_BYTES / 2);
}

#[test]
fn a_full_disk_keeps_no_entries_that_nobody_needs() {
    let mut nodes = Nodes::new();
    nodes.install();
    let follower = 3 - nodes.leader - nodes.behind;
    while nodes.all[follower].log.start(SHARD).index == nodes.all[follower].applied.0 {
        nodes.write(1);
        nodes.run(TICK);
    }
    nodes.tell(follower, ConsensusInput::DiskFull(true));
    assert_eq!(nodes.all[follower].log.start(SHARD).index, nodes.all[follower].applied.0);
}

/// The lagging follower is the only intact replica, and no other replica can send it a snapshot.
fn with_two_quarantined_replicas() -> Nodes {
    let mut nodes = Nodes::partitioned(100 * KEPT_BYTES);
    nodes.write(300);
    for damaged in [3 - nodes.leader - nodes.behind, nodes.leader] {
        nodes.tell(damaged, ConsensusInput::Quarantine(SHARD));
    }
    nodes.run(Duration::from_secs(10));
    nodes
}

#[test]
fn a_quarantined_former_leader_keeps_the_entries_that_the_intact_replica_lacks() {
    let mut nodes = with_two_quarantined_replicas();
    nodes.cut = false;
    nodes.run(Duration::from_secs(20));
    let intact = &nodes.all[nodes.behind];
    assert!(intact.applied.0 > 300 && intact.side.leading().any(|shard| shard == SHARD));
}

#[test]
fn a_quarantined_replica_frees_its_log_on_a_full_disk() {
    let mut nodes = with_two_quarantined_replicas();
    assert!(nodes.start() < 300);
    nodes.tell(nodes.leader, ConsensusInput::DiskFull(true));
    nodes.run(Duration::from_secs(5));
    assert!(nodes.start() > 300);
}

/// One follower lacks 300 entries, for which every log has room. Also returns the other follower.
fn with_an_absent_member() -> (Nodes, usize) {
    let mut nodes = Nodes::partitioned(100 * KEPT_BYTES);
    nodes.write(300);
    nodes.run(Duration::from_secs(1));
    let follower = 3 - nodes.leader - nodes.behind;
    (nodes, follower)
}

#[test]
fn an_absent_member_needs_no_snapshot_after_a_change_of_leader() {
    let (mut nodes, follower) = with_an_absent_member();
    nodes.tell(nodes.leader, ConsensusInput::Transfer(SHARD, NodeId(follower as u64 + 1)));
    nodes.run(Duration::from_secs(3));
    assert!(nodes.all[follower].side.leading().any(|shard| shard == SHARD));
    assert_eq!(nodes.start(), 1, "the former leader retains its log too");

    nodes.cut = false;
    nodes.run(Duration::from_secs(3));
    assert!(nodes.announced.is_empty() && nodes.all[nodes.behind].applied.0 > 300);
    assert!(nodes.all.iter().all(|process| process.log.start(SHARD).index > 256), "no member needs the entries now");
}

#[test]
fn a_full_disk_and_a_purge_end_the_retention_on_a_follower() {
    for input in [ConsensusInput::DiskFull(true), ConsensusInput::Truncate(SHARD, 300)] {
        let (mut nodes, follower) = with_an_absent_member();
        assert_eq!(nodes.all[follower].log.start(SHARD).index, 1);
        nodes.tell(follower, input);
        assert!(nodes.all[follower].log.start(SHARD).index >= 300);
    }
}

#[test]
fn a_follower_retains_at_most_its_share() {
    let (mut nodes, follower) = with_an_absent_member();
    nodes.write(1_000);
    assert!(nodes.all[follower].log.bytes(SHARD) <= 100 * KEPT_BYTES);
}

/// Leaders of cluster version 24 and below send such heartbeats.
#[test]
fn a_heartbeat_without_a_replicated_index_retains_nothing() {
    let (mut nodes, follower) = with_an_absent_member();
    let [from, to] = [nodes.leader, follower].map(|at| NodeId(at as u64 + 1));
    let heartbeat = Message::new(MessageKind::Heartbeat, from, to, nodes.all[follower].handle.term());
    nodes.tell(follower, ConsensusInput::Raft(SHARD, heartbeat.into()));
    assert!(nodes.all[follower].log.start(SHARD).index > 300);
}
