//! Three nodes that start from the wrong data directories, and an operator who follows each refusal's advice.
//!
//! A seed's remainder by 125 gives each node one of five [`Mount`]s. Its history has these phases, with a client that writes throughout:
//!
//! 1. The cluster runs, and its directories are copied. One node may stop before that, and so know nothing of what the copies lack.
//! 2. All nodes start from their mounts. One may be late, and one may be cut off.
//! 3. The current directories return, all at once or one by one.
//!
//! The nodes are the ordinary simulated ones, with the server's `Ledger`. The checker's rules:
//! - An acknowledged write that a current directory had is read at the end, unless it was set aside on a fork's advice.
//! - All replicas end equal.
//! - Only an old copy causes a fork, and a directory is called replaced only after its replacement has installed a snapshot.
//!
//! Some later seeds run another history instead, in which a node leaves its side of a fork (`sides`).

mod cluster;
mod machine;
mod sides;
mod volume;

use crate::layers::Cases;
use crate::run::{Failure, Outcome, words_of};
use ::cluster::directories::Outdated;
use cluster::Cluster;
use machine::{Refusal, State};
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use stdx::{NodeId, Rng};
use strum::{IntoStaticStr, VariantArray};
use volume::Volume;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// Long enough for elections, and for every ledger to be saved after a write.
const WHILE: Duration = Duration::from_secs(3);
/// The limit for the cluster to become whole.
const SETTLE_MAX: Duration = Duration::from_secs(40);

type Checked = Result<(), Failure>;

/// What a node finds in place of its data directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, VariantArray)]
enum Mount {
    Current,
    Empty,
    OlderCopy,
    OtherNode,
    OtherCluster,
}

/// What the histories must cover.
#[derive(Clone, Copy, PartialEq, Eq, Debug, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
enum Case {
    CopyRefused,
    ReplacedRefused,
    ForkRefused,
    ForkSetAside,
    WholeReturn,
    PartialReturn,
    RunningCopyStopped,
}

/// Runs the history of a seed.
pub(crate) fn run(seed: u64) -> Outcome {
    let mut history = History::new(seed);
    let ran =
        catch_unwind(AssertUnwindSafe(|| if sides::has_seed(seed) { history.change_sides() } else { history.run() }));
    let failure = ran.unwrap_or_else(|payload| Err(Failure::Panic(words_of(payload.as_ref())))).err();
    Outcome { failure, ..history.cluster.into_outcome() }
}

struct History {
    rng: Rng,
    mounts: BTreeMap<NodeId, Mount>,
    /// The node that stops before the copies are made.
    lagging: Option<NodeId>,
    /// The node with the only replica of the sharded namespace.
    sole: Option<NodeId>,
    cluster: Cluster,
    /// The current directories that are not mounted.
    shelf: BTreeMap<NodeId, Volume>,
    /// The acknowledged writes that must be read at the end.
    required: BTreeSet<String>,
}

impl History {
    fn new(seed: u64) -> History {
        let mut rng = Rng::new(seed ^ 0x6469_7273);
        let mount = |node: NodeId| Mount::VARIANTS[(seed / 5_u64.pow(node.0 as u32 - 1) % 5) as usize];
        let is_replaced = |node: &NodeId| mount(*node) == Mount::Empty && (seed / 125 + node.0) % 2 == 1;
        let sole = NODES.into_iter().find(is_replaced).or(maybe(&mut rng, 6));
        let lagging = maybe(&mut rng, 2).filter(|node| Some(*node) != sole);
        let cases = Cases::from_iter(Case::VARIANTS.iter().map(|case| (case.into(), 0)));
        let cluster = Cluster::new(rng.fork(), cases);
        let mounts = NODES.map(|node| (node, mount(node))).into();
        History { rng, mounts, lagging, sole, cluster, shelf: BTreeMap::new(), required: BTreeSet::new() }
    }

    fn run(&mut self) -> Checked {
        self.cluster
            .note(format!("mounts {:?}, lagging {:?}, sole replica {:?}", self.mounts, self.lagging, self.sole));
        let copies = self.run_and_copy()?;
        self.start_from_mounts(copies)?;
        self.return_current_directories()?;
        self.conclude()
    }

    fn run_and_copy(&mut self) -> Result<BTreeMap<NodeId, Volume>, Failure> {
        self.cluster.bring_up(WHILE)?;
        self.sole.into_iter().try_for_each(|sole| self.cluster.confine(sole))?;
        let earlier = self.lagging.map(|node| (node, self.cluster.volume(node).copy()));
        if let Some(node) = self.lagging {
            self.cluster.run_for(WHILE)?;
            self.cluster.stop(node);
        }
        self.cluster.run_for(WHILE)?;
        let running: Vec<NodeId> = NODES.into_iter().filter(|node| Some(*node) != self.lagging).collect();
        let is_cold = self.rng.one_in(2);
        running.iter().filter(|_| is_cold).for_each(|node| self.cluster.stop(*node));
        let copies = running.iter().map(|node| (*node, self.cluster.volume(*node).copy())).chain(earlier).collect();
        running.iter().for_each(|node| self.cluster.start(*node, Duration::ZERO));
        self.cluster.run_for(WHILE)?;
        NODES.into_iter().for_each(|node| self.cluster.stop(node));
        self.required = self.cluster.acknowledged.clone();
        Ok(copies)
    }

    fn start_from_mounts(&mut self, mut copies: BTreeMap<NodeId, Volume>) -> Checked {
        let mut foreign = Cluster::new(self.rng.fork(), Cases::new());
        if self.mounts.values().any(|mount| *mount == Mount::OtherCluster) {
            // It is ahead of this one in every count.
            foreign.bring_up(5 * WHILE)?;
        }
        let late = maybe(&mut self.rng, 2);
        for (node, mount) in self.mounts.clone() {
            let volume = match mount {
                Mount::Current => None,
                Mount::Empty => Some(self.cluster.empty_volume()),
                Mount::OlderCopy => copies.remove(&node),
                Mount::OtherNode => Some(self.shelf.get(&next(node)).unwrap_or(self.cluster.volume(next(node))).copy()),
                Mount::OtherCluster => Some(foreign.volume(node).copy()),
            };
            self.shelf.extend(volume.map(|volume| (node, self.cluster.mount(node, volume))));
            self.cluster.start(node, if Some(node) == late { WHILE } else { Duration::ZERO });
        }
        if self.rng.one_in(4) {
            let moment = Duration::from_millis(self.rng.range(200, 2_500));
            return self.operate_for(moment);
        }
        self.operate_for(3 * WHILE)?;
        let current = NODES.into_iter().find(|node| !self.shelf.contains_key(node));
        self.cluster.cut_off = current.filter(|_| !self.rng.one_in(3));
        self.operate_for(WHILE)
    }

    fn return_current_directories(&mut self) -> Checked {
        let first = NODES[self.rng.below(3) as usize];
        // The worst case: the node that has the latest writes is late, and the one that lacks them is not.
        let cut_off = self.cluster.cut_off.take();
        let is_ahead = |node: &NodeId| cut_off.is_some_and(|cut| cut != *node) && !self.shelf.contains_key(node);
        let (is_rolling, late) = match NODES.into_iter().find(is_ahead) {
            Some(ahead) => (false, Some(ahead)),
            None => (self.rng.one_in(2), maybe(&mut self.rng, 2)),
        };
        if !is_rolling {
            NODES.into_iter().for_each(|node| self.cluster.stop(node));
        }
        for node in [first, next(first), next(next(first))] {
            self.require_what_current_directories_have();
            if let Some(volume) = self.shelf.remove(&node) {
                self.cluster.stop(node);
                self.cluster.mount(node, volume);
            }
            self.cluster.start(node, if !is_rolling && Some(node) == late { WHILE } else { Duration::ZERO });
            if is_rolling && !self.shelf.is_empty() {
                self.operate_for(WHILE)?;
            }
        }
        self.require_what_current_directories_have();
        // From here on, every write is on current directories.
        self.cluster.acknowledged.clear();
        Ok(())
    }

    fn require_what_current_directories_have(&mut self) {
        for node in NODES.into_iter().filter(|node| !self.shelf.contains_key(node)) {
            self.required.extend(self.cluster.volume(node).writes().intersection(&self.cluster.acknowledged).cloned());
        }
    }

    /// Lets time pass, and sets aside each directory that a refusal calls redundant.
    fn operate_for(&mut self, time: Duration) -> Checked {
        let step = Duration::from_millis(500).min(time);
        for _ in 0..time.as_millis() / step.as_millis() {
            self.cluster.run_for(step)?;
            for (node, outdated) in self.refusals() {
                let has_copy = self.mounts.values().any(|mount| *mount == Mount::OlderCopy);
                if !has_copy && !matches!(outdated, Outdated::Replaced { .. }) {
                    return Err(Failure::Invariant(format!(
                        "directories: without any copy, {node} is told that {outdated}"
                    )));
                }
                if outdated.is_redundant() {
                    self.set_aside(node);
                }
            }
        }
        Ok(())
    }

    fn refusals(&self) -> Vec<(NodeId, Outdated)> {
        let refusal = |node| match self.cluster.state(node) {
            State::Refused(Refusal::Outdated(outdated)) => Some((node, outdated.clone())),
            _ => None,
        };
        NODES.into_iter().filter_map(refusal).collect()
    }

    fn set_aside(&mut self, node: NodeId) -> Volume {
        self.cluster.note(format!("the operator sets the directory of {node} aside"));
        self.cluster.stop(node);
        let empty = self.cluster.empty_volume();
        let old = self.cluster.mount(node, empty);
        self.cluster.start(node, Duration::ZERO);
        old
    }

    /// Restarts the refused nodes, since their peers have changed. If a fork remains, the operator keeps its larger side.
    fn resolve_forks(&mut self) -> Checked {
        self.operate_for(2 * WHILE)?;
        self.refusals().into_iter().for_each(|(node, _)| self.cluster.start(node, Duration::ZERO));
        self.operate_for(WHILE)?;
        let Some((node, Outdated::Fork { others, .. })) = self.refusals().into_iter().next() else { return Ok(()) };
        let loser = others.first().filter(|_| others.len() == 1).map_or(node, |other| NodeId(*other));
        self.cluster.hit(Case::ForkSetAside);
        self.required.extend(std::mem::take(&mut self.cluster.acknowledged));
        // The refusal has named this loss: the writes that only that side has.
        let mut lost = self.set_aside(loser).writes();
        for node in NODES {
            lost = &lost - &self.cluster.volume(node).writes();
            self.cluster.start(node, Duration::ZERO);
        }
        self.required = &self.required - &lost;
        self.operate_for(WHILE)
    }

    fn conclude(&mut self) -> Checked {
        self.resolve_forks()?;
        self.cluster.is_writing = false;
        let began = self.cluster.elapsed();
        while let Some(why) = self.cluster.unsettled() {
            if self.cluster.elapsed() - began > SETTLE_MAX {
                return Err(Failure::NotLive(why));
            }
            self.operate_for(Duration::from_millis(500))?;
        }
        self.required.extend(std::mem::take(&mut self.cluster.acknowledged));
        let missing = self.cluster.missing(&self.required)?;
        match missing.first() {
            Some(key) => Err(Failure::Invariant(format!(
                "directories: acknowledged writes are lost: {key}, of {}",
                missing.len()
            ))),
            None => self.cluster.check_replicas_are_equal(),
        }
    }
}

/// A random node, one time in `odds`.
fn maybe(rng: &mut Rng, odds: u64) -> Option<NodeId> {
    rng.one_in(odds).then(|| NODES[rng.below(3) as usize])
}

fn next(node: NodeId) -> NodeId {
    NodeId(node.0 % 3 + 1)
}
