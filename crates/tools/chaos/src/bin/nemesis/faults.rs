//! The kinds of faults, and the nodes that each hits.

use crate::cluster::Cluster;
use stdx::Rng;

/// A kind of fault.
pub struct Kind {
    /// Its name in `--faults`, schedules and reports.
    pub name: &'static str,
    /// What it does.
    pub description: &'static str,
    /// Its shortest and longest duration.
    pub lasts_ms: (u64, u64),
    victims: Victims,
}

/// Which nodes a fault hits.
#[derive(Clone, Copy)]
enum Victims {
    /// An unclaimed node; half of the time one that leads a shard.
    Unclaimed,
    /// As `Unclaimed`, and sometimes a second one, which leaves three nodes without a majority.
    OneOrTwoUnclaimed,
    AllUnclaimed,
    /// As `Unclaimed`, or any node if all are claimed.
    One,
    OneOrAll,
    OneMajorityOrAll,
    AnyNumber,
}

const fn kind(name: &'static str, victims: Victims, lasts_ms: (u64, u64), description: &'static str) -> Kind {
    Kind { name, description, lasts_ms, victims }
}

/// All kinds.
pub const KINDS: &[Kind] = &[
    kind("kill", Victims::Unclaimed, (500, 8000), "SIGKILL, then a restart"),
    kind("kill-all", Victims::AllUnclaimed, (200, 2000), "SIGKILL of every node, then a restart"),
    kind("pause", Victims::OneOrTwoUnclaimed, (1000, 6000), "SIGSTOP, then SIGCONT"),
    kind("rolling-restart", Victims::One, (0, 1), "SIGTERM and a restart of one node after the other"),
    kind("isolate", Victims::One, (2000, 7000), "no traffic between a node and its peers"),
    kind("split", Victims::One, (2000, 7000), "no traffic between a minority and the majority"),
    kind("one-way", Victims::One, (2000, 7000), "no traffic from a node, or none to it"),
    kind("partial", Victims::One, (2000, 7000), "no traffic between two nodes"),
    kind("loss", Victims::One, (2000, 6000), "a share of all frames between nodes is lost"),
    kind("delay", Victims::OneOrAll, (2000, 6000), "what a node sends arrives late, at clients too"),
    kind("reset", Victims::OneOrAll, (800, 1500), "a node answers every TCP segment with a reset"),
    kind("clock", Victims::AnyNumber, (2000, 6000), "wall clocks step, and half of them step back"),
    kind("disk-full", Victims::OneMajorityOrAll, (2000, 7000), "no byte is left on a node's disk"),
    kind("disk-error", Victims::Unclaimed, (1000, 4000), "writes and syncs fail until the node exits"),
];

impl Kind {
    /// Draws the indexes of the nodes to hit. There may be none.
    pub fn victims(&self, cluster: &Cluster, rng: &mut Rng) -> Vec<usize> {
        let (mut nodes, unclaimed) = ((0..cluster.nodes.len()).collect::<Vec<_>>(), cluster.unclaimed());
        shuffle(&mut nodes, rng);
        if matches!(self.victims, Victims::Unclaimed | Victims::OneOrTwoUnclaimed | Victims::One) {
            let leader = if rng.one_in(2) { cluster.leader(rng.next_u64()) } else { None };
            nodes.sort_by_key(|node| (!unclaimed.contains(node), Some(*node) != leader));
        }
        let count = match self.victims {
            Victims::Unclaimed => unclaimed.len().min(1),
            Victims::OneOrTwoUnclaimed => unclaimed.len().min(if rng.one_in(4) { 2 } else { 1 }),
            Victims::AllUnclaimed => return unclaimed,
            Victims::OneOrAll if rng.one_in(3) => nodes.len(),
            Victims::One | Victims::OneOrAll => 1,
            Victims::OneMajorityOrAll => pick(&[1, 1, nodes.len() / 2 + 1, nodes.len()], rng),
            Victims::AnyNumber => 1 + rng.below(nodes.len() as u64) as usize,
        };
        nodes.truncate(count);
        nodes
    }

    /// Whether evidence from one victim is enough, because a node that is down or paused gives none.
    pub fn needs_one_witness(&self) -> bool {
        matches!(self.name, "clock" | "reset")
    }
}

/// One of `choices`, which must not be empty.
pub fn pick<T: Copy>(choices: &[T], rng: &mut Rng) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}

/// The Fisher-Yates shuffle.
pub fn shuffle<T>(items: &mut [T], rng: &mut Rng) {
    for last in (1..items.len()).rev() {
        items.swap(last, rng.below(last as u64 + 1) as usize);
    }
}
