//! Counts the frames between nodes, the steps of their machines and the CPU time of those steps.

use cluster::PeerMessage;
use consensus::{Message, MessageKind};
use protocol::peer::{Link, PROTOCOL_VERSION, encode_for};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{NodeId, ShardId};

/// Reads the CPU time of the calling thread. The simulator has no clock of its own, and no reading affects a history.
pub type CpuClock = fn() -> Duration;

/// Pairs of readings from which the cost of reading the clock is taken.
const CALIBRATION_READINGS: usize = 1_000;

/// Frames, counted once each, at their sender.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Traffic {
    /// Frames.
    pub messages: u64,
    /// Their bytes, with headers.
    pub bytes: u64,
}

/// Calls into a node's machines.
#[derive(Clone, Copy, Debug, Default)]
pub struct Steps {
    /// How many.
    pub count: u64,
    /// Their CPU time.
    pub cpu: Duration,
}

/// Everything that was counted during one span of virtual time.
#[derive(Debug, Default)]
pub struct Tally {
    /// Heartbeats between nodes.
    pub node_heartbeats: Traffic,
    /// Heartbeats of Raft groups, their responses, and the notices that end them.
    pub raft_heartbeats: Traffic,
    /// All other frames.
    pub traffic: Traffic,
    /// The bytes of `traffic`, by sender.
    pub bytes_by_sender: BTreeMap<NodeId, u64>,
    /// The frames of `traffic` that hold a whole cluster map.
    pub maps: u64,
    /// Shards that sent Raft heartbeats.
    pub awake: BTreeSet<ShardId>,
    /// Steps for ticks and heartbeats.
    pub periodic_steps: Steps,
    /// All other steps.
    pub steps: Steps,
}

/// The counters of a world whose costs are measured.
pub struct Meter {
    /// The counts since they were last taken.
    pub tally: Tally,
    /// Whether the current event is a tick or a heartbeat.
    pub is_periodic: bool,
    clock: CpuClock,
    /// The CPU time between two readings with nothing in between.
    clock_overhead: Duration,
    frame: Vec<u8>,
}

impl Meter {
    /// A meter with nothing counted.
    pub fn new(clock: CpuClock) -> Meter {
        let empty_span = |_| {
            let began = clock();
            clock().saturating_sub(began)
        };
        let clock_overhead = (0..CALIBRATION_READINGS).map(empty_span).min().unwrap_or_default();
        Meter { tally: Tally::default(), is_periodic: false, clock, clock_overhead, frame: Vec::new() }
    }

    /// Runs and counts one step.
    pub fn step(&mut self, step: impl FnOnce()) {
        let began = (self.clock)();
        step();
        let cpu = (self.clock)().saturating_sub(began + self.clock_overhead);
        let steps = if self.is_periodic { &mut self.tally.periodic_steps } else { &mut self.tally.steps };
        steps.count += 1;
        steps.cpu += cpu;
    }

    /// Counts a message to another node, with the size that it has on a fast link.
    pub fn sent(&mut self, from: NodeId, message: &PeerMessage) {
        let bytes = frame_bytes(message, Link::Fast, &mut self.frame);
        let tally = &mut self.tally;
        let traffic = match message {
            PeerMessage::Liveness { .. } => &mut tally.node_heartbeats,
            PeerMessage::Raft { shard, message } if is_raft_heartbeat(message) => {
                tally.awake.insert(*shard);
                &mut tally.raft_heartbeats
            }
            PeerMessage::Hibernate { .. } => &mut tally.raft_heartbeats,
            other => {
                tally.maps += u64::from(matches!(other, PeerMessage::Map { .. }));
                *tally.bytes_by_sender.entry(from).or_default() += bytes;
                &mut tally.traffic
            }
        };
        traffic.messages += 1;
        traffic.bytes += bytes;
    }
}

/// Whether a Raft message is a heartbeat or the response to one.
pub fn is_raft_heartbeat(message: &Message) -> bool {
    matches!(message.kind, MessageKind::Heartbeat | MessageKind::HeartbeatResponse)
}

/// The size of a message's frame. `buffer` is overwritten.
pub fn frame_bytes(message: &PeerMessage, link: Link, buffer: &mut Vec<u8>) -> u64 {
    buffer.clear();
    encode_for(buffer, message, PROTOCOL_VERSION, link).expect("a scenario's largest message, its map, fits a frame");
    buffer.len() as u64
}
