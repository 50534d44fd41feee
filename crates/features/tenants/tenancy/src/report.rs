//! The messages between nodes. They travel as JSON, and a lost one is replaced by the next.

use crate::delay::Delay;
use cluster::{ClientMessage, NamespaceId, PeerMessage, QuotaHolder};
use serde::{Deserialize, Serialize};
use std::ops::AddAssign;

/// A message to another node's `Tenants`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Message {
    /// The sender's load.
    Report(Report),
    /// Time that the sender has spent on requests of the receiver's clients.
    Spent(Vec<Spent>),
}

// Not inlined, so that a profile can tell this periodic work from that of requests.
impl Message {
    /// Its form between nodes.
    #[inline(never)]
    #[must_use]
    pub fn to_peer_message(&self) -> PeerMessage {
        let json = serde_json::to_vec(self).expect("numbers, strings and lists have a JSON form");
        PeerMessage::Clients(ClientMessage::Tenancy(json.into()))
    }

    /// `None` for a message of another kind.
    #[inline(never)]
    #[must_use]
    pub fn from_peer_message(message: &PeerMessage) -> Option<Message> {
        let PeerMessage::Clients(ClientMessage::Tenancy(json)) = message else { return None };
        serde_json::from_slice(json).ok()
    }
}

/// The timed execution of a script, a bulk write or a long read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Spent {
    /// The connection's ID on its node.
    pub client: u64,
    /// Whether the time counts as script time.
    pub is_script: bool,
    /// The time.
    pub nanos: u64,
}

/// One node's load in the last tick. Whatever is missing is idle.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub(crate) quotas: Vec<(QuotaHolder, QuotaLoad)>,
    pub(crate) tenants: Vec<TenantLoad>,
    /// The logical sizes of the shards that it leads in namespaces with a storage quota.
    pub(crate) sizes: Vec<(u32, u64)>,
}

/// One node's use of one quota.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct QuotaLoad {
    /// In the order of `limiter::FLOWS`.
    pub flows: [Demand; 3],
    pub connections: u64,
}

/// One node's use of a resource that is limited per second.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Demand {
    /// The recent mean per second.
    pub used: f64,
    /// Whether the node's share held requests back.
    pub is_throttled: bool,
}

/// One tenant's load on one node.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct TenantLoad {
    pub namespace: NamespaceId,
    pub user: String,
    pub load: Load,
}

/// A tenant's load on one node, or the sum over several.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Load {
    /// CPU seconds per second.
    pub cores: f64,
    /// Seconds per second in long scripts.
    pub stall: f64,
    pub delay: Delay,
    /// The same, by a higher threshold.
    pub severe_delay: Delay,
    /// False if its samples show that its work meets no queue.
    pub may_queue: bool,
    /// See `DelayDetector::is_writer`.
    pub is_writer: bool,
    pub is_paced: bool,
    pub is_above_lowest_pace: bool,
    /// The nodes that pace its long scripts.
    pub script_lines: u32,
}

impl AddAssign for Load {
    fn add_assign(&mut self, other: Load) {
        self.cores += other.cores;
        self.stall += other.stall;
        self.delay = self.delay.max(other.delay);
        self.severe_delay = self.severe_delay.max(other.severe_delay);
        self.may_queue |= other.may_queue;
        self.is_writer |= other.is_writer;
        self.is_paced |= other.is_paced;
        self.is_above_lowest_pace |= other.is_above_lowest_pace;
        self.script_lines = self.script_lines.saturating_add(other.script_lines);
    }
}
