//! What one node has found out by trying. The JSON form is part of the peer protocol.

use crate::{Cause, Connectivity};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use strum::IntoStaticStr;

/// One node's report.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Its version of Polder.
    pub version: String,
    /// For how long it has run.
    pub uptime_seconds: u64,
    /// The share of its cores that it has used in the last seconds.
    pub cpu_percent: f64,
    /// The disk of its data directory; `None` on a gateway.
    pub disk: Option<DiskSpace>,
    /// The faults that it has found in itself.
    pub symptoms: Vec<Symptom>,
    /// Whether its latest canary was answered.
    pub has_passed: bool,
    /// Its link to each other node.
    pub links: BTreeMap<u64, Link>,
}

/// The space on a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DiskSpace {
    /// Used by all files.
    pub used_bytes: u64,
    /// Available to the node.
    pub free_bytes: u64,
}

/// A fault that a node has found in itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Symptom {
    /// Its kind.
    pub cause: Cause,
    /// It continues the sentence "Node 1 …".
    pub text: String,
}

/// A link, as the node at one end sees it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Link {
    /// Whether it works.
    pub state: LinkState,
    /// A sign of a fault that is too weak for the state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub doubt: Option<Doubt>,
    /// What the peer has lately said of its own links, in the answer to a probe.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer_connectivity: Option<Connectivity>,
    /// The median round trip of its heartbeats.
    pub round_trip_us: Option<u64>,
    /// The error on which the peer has said that it stops.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit_reason: Option<String>,
}

impl Link {
    /// Whether it has lately broken or failed a probe, even once.
    pub(crate) fn is_unsteady(&self) -> bool {
        self.is_lossy() || matches!(self.doubt, Some(Doubt::Unsteady))
    }

    /// Whether it keeps losing packets, or has failed its latest probe.
    pub(crate) fn is_lossy(&self) -> bool {
        self.keeps_losing_packets() || self.doubt == Some(Doubt::Probing)
    }

    pub(crate) fn keeps_losing_packets(&self) -> bool {
        matches!(self.state, LinkState::Flapping | LinkState::DropsLargePackets)
    }
}

/// Why a link is in doubt.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Doubt {
    /// The peer answers a part of each probe, and more of them must show what is wrong.
    Probing,
    /// It has lately broken or lost a probe.
    Unsteady,
    /// The peer keeps answering probes and heartbeats, but no request for its report.
    Silent,
    /// It has flapped, and has been quiet for about as long as that state lasts.
    Recovering,
    /// A reason that only a later release knows.
    #[serde(other)]
    Other,
}

/// The state of a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, IntoStaticStr)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum LinkState {
    /// It has just broken, as at any restart.
    Interrupted,
    /// It stays broken, and the peer answers no probe.
    Down,
    /// It stays broken, although the peer answers probes.
    OneWay,
    /// It keeps breaking or losing probes, while the peer's process stays the same.
    Flapping,
    /// The peer's process keeps dying and returning.
    Restarting,
    /// The peer answers the small part of a probe, but not the large one.
    DropsLargePackets,
    /// It works, or is in a state that only a later release knows.
    #[default]
    #[serde(other)]
    Up,
}

impl LinkState {
    /// Its name in the admin API and in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }

    pub(crate) fn shows_life(self) -> bool {
        !matches!(self, LinkState::Interrupted | LinkState::Down)
    }
}
