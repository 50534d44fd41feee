//! The results of a diagnosis.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

/// A kind of fault. One that can cause another comes before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, IntoStaticStr)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum Cause {
    /// The process has stopped on an error, and told its peers.
    Failed,
    /// The data directory's file system has no free inodes.
    NoInodes,
    /// A write to it fails, or reads back wrong.
    DiskError,
    /// A sync on it takes long.
    SlowDisk,
    /// Small packets pass a link, and large ones do not.
    LargePackets,
    /// The process keeps dying and returning.
    Restarting,
    /// A link keeps breaking, or loses many packets.
    Flapping,
    /// Two running nodes have no link.
    NoLink,
    /// The node reaches no other.
    Isolated,
    /// No node reaches it.
    Unreachable,
    /// Its own requests fail, although their shards have leaders.
    Canary,
    /// It does not answer the request for its report.
    NoReport,
    /// Nothing reads its standard error.
    LogStalled,
    /// A cause that only a later release knows.
    #[serde(other)]
    Other,
}

impl Cause {
    /// Its name in the admin API and in metrics, such as `large-packets`.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Whether it is a fault of links between running nodes.
    #[must_use]
    pub fn is_of_links(self) -> bool {
        matches!(self, Cause::LargePackets | Cause::Flapping | Cause::NoLink)
    }

    /// The first step against it.
    #[must_use]
    pub fn remedy(self) -> &'static str {
        match self {
            Cause::Failed => "Remove the cause, and start the node.",
            Cause::NoInodes => "Delete other files on that file system, or enlarge it.",
            Cause::DiskError => "Stop the node, repair or replace the disk, and start the node.",
            Cause::SlowDisk => "Look for other users of the disk and for throttling, or drain the node.",
            Cause::LargePackets => "Lower the MTU of the network interface.",
            Cause::Restarting => "Find the cause in its log and in the kernel's, such as the OOM killer.",
            Cause::Flapping => "Look for packet loss, and for pauses of the machine.",
            Cause::NoLink => {
                "Open the peer port in both directions; `polder status` on each node shows its link errors."
            }
            Cause::Isolated => "Repair its network, or start the other nodes.",
            Cause::Unreachable => "Start the node, or repair its network.",
            Cause::Canary | Cause::NoReport => {
                "Look for packet loss, and for overload in `polder top`. Without either, restart the node."
            }
            Cause::LogStalled => "Restart the program that reads its standard error.",
            Cause::Other => "Ask a node of the newest release.",
        }
    }
}

/// A fault of one node, or of the link between two.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Problem {
    /// The node at fault, or one end of the link.
    pub node: u64,
    /// The other end of the link.
    pub peer: Option<u64>,
    /// The kind of fault.
    pub cause: Cause,
    /// One sentence that names the nodes and the cause.
    pub summary: String,
}

impl Problem {
    pub(crate) fn of_node(node: u64, cause: Cause, predicate: &str) -> Problem {
        Problem { node, peer: None, cause, summary: format!("Node {node} {predicate}.") }
    }

    /// The node, or both ends of the link.
    pub fn nodes(&self) -> impl Iterator<Item = u64> + use<> {
        std::iter::once(self.node).chain(self.peer)
    }
}
