//! Decides, before a job writes, whether it may go on in its history or has to begin another.
//!
//! ```text
//!   inspect the destination ─▶ compare the archived logs with the replicas ─▶ go on
//!          ▲                        │ a stamp or a log is another writer's
//!          └── store the origin ◀── commit the fork through the system shard
//! ```
//!
//! Invariant: a fork is committed only if the lineage is still the one that the stamps were judged by. So a deposed leader, which does
//! not know its successor's stamp, begins no history and raises no alert.

use super::stamps::{Fate, Proposal, draw};
use crate::agent::{Output, Surroundings};
use crate::catalog::Track;
use crate::compare::ArchivedEnd;
use crate::fork::{Displaced, Fork, Inspection};
use crate::task::{Lack, Work};
use cluster::{Histories, HistoryId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{Mono, NodeId, Rng};

/// The pause before replicas that were behind are asked again.
const RETRY: Duration = Duration::from_millis(200);
/// A shard that no replica can vouch for holds the other shards' backups up for so long.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(20);
/// A leader has every committed entry. If it lacks an archived one for so long, and no other replica has it, it is another writer's.
const OVERDUE: Duration = Duration::from_secs(10);

/// See the module.
#[derive(Debug, Default)]
pub enum Takeover {
    #[default]
    Inspecting,
    Comparing(Box<Comparison>),
    Forking(Proposal, Box<Fork>),
}

/// The comparison of an archived round with the cluster's logs.
#[derive(Debug)]
pub struct Comparison {
    inspection: Inspection,
    /// What the stamps were judged by.
    basis: Histories,
    /// The shards without a verdict, each with the nodes whose log no longer reaches back far enough.
    open: BTreeMap<u32, (Track, BTreeSet<NodeId>)>,
    /// For each shard whose leader lacks the archived entry: that leader, and since when it does.
    lacking: BTreeMap<u32, (NodeId, Mono)>,
    /// The shards whose log differs, each with the last index that it shares with the archive.
    diverged: BTreeMap<u32, u64>,
    began: Mono,
    ask_at: Mono,
}

/// What the job does next.
pub enum Next {
    Run(Vec<(NodeId, Work)>),
    /// It is the only writer of its history.
    GoOn(Box<Inspection>),
}

impl Takeover {
    /// Takes the result of the inspection.
    pub fn inspected(&mut self, inspection: Inspection, basis: Histories, now: Mono) {
        let tracks = inspection.to_compare.iter().flat_map(|(.., tracks)| tracks);
        let open = tracks.map(|(shard, track)| (*shard, (track.clone(), BTreeSet::new()))).collect();
        let (lacking, diverged) = Default::default();
        let comparison = Comparison { inspection, basis, open, lacking, diverged, began: now, ask_at: now };
        *self = Takeover::Comparing(Box::new(comparison));
    }

    /// Takes a node's answers to `Work::Compare`.
    pub fn compared(&mut self, cx: &Surroundings<'_>, node: NodeId, answers: BTreeMap<u32, Result<u64, Lack>>) {
        let Takeover::Comparing(comparison) = self else { return };
        comparison.drop_incomparable(cx);
        for (shard, answer) in answers {
            let Some((track, gone)) = comparison.open.get_mut(&shard) else { continue };
            match answer {
                Ok(index) if track.newest().is_some_and(|end| end.index == index) => _ = comparison.open.remove(&shard),
                // Without a majority, the shard is being recovered from one replica, which the map is about to show.
                Ok(index) if has_majority(cx, shard) => {
                    comparison.open.remove(&shard);
                    comparison.diverged.insert(shard, index);
                }
                Err(Lack::Gone) => _ = gone.insert(node),
                Err(Lack::Behind) if cx.live_leader(shard) == Some(node) => {
                    comparison.lacking.entry(shard).or_insert((node, cx.now));
                }
                Ok(_) | Err(_) => {}
            }
        }
    }

    /// `busy` are the nodes with a task of the job.
    pub fn advance(
        &mut self,
        cx: &Surroundings<'_>,
        (busy, displaced): (&BTreeSet<NodeId>, Option<&Displaced>),
        rng: &mut Rng,
        out: &mut Vec<Output>,
    ) -> Next {
        let locally = |work: Work| Next::Run(Vec::from_iter((!busy.contains(&cx.node)).then_some((cx.node, work))));
        match std::mem::take(self) {
            Takeover::Inspecting => {
                locally(Work::Inspect { cluster: cx.map.backups.histories.clone(), displaced: displaced.cloned() })
            }
            Takeover::Comparing(mut comparison) => {
                comparison.drop_incomparable(cx);
                if !comparison.open.is_empty() && cx.now.since(comparison.began) < COMPARISON_TIMEOUT {
                    let tasks = comparison.questions(cx, busy);
                    *self = Takeover::Comparing(comparison);
                    return Next::Run(tasks);
                }
                let Comparison { inspection, basis, diverged, .. } = *comparison;
                if !inspection.is_contested && diverged.is_empty() {
                    return Next::GoOn(Box::new(inspection));
                }
                let history = HistoryId((draw(cx, rng) as u32).max(1));
                let proposal = Proposal::new(basis.lineage.head(), draw(cx, rng), Some(history));
                let fork = Fork {
                    history,
                    parent: inspection.history,
                    cluster: basis,
                    found_ms: cx.wall.0,
                    displaced: displaced.cloned(),
                    diverged: inspection.to_compare.map(|(timeline, ..)| (timeline, diverged)),
                    unfinished: cx.map.backups.find_running(false).map(|(job, _)| job),
                };
                *self = Takeover::Forking(proposal, Box::new(fork));
                Next::Run(Vec::new())
            }
            Takeover::Forking(mut proposal, fork) => {
                let next = match proposal.pursue(cx, out) {
                    Fate::Overtaken => return Next::Run(Vec::new()),
                    Fate::Open => Next::Run(Vec::new()),
                    Fate::Committed(_) => locally(Work::Fork(fork.clone())),
                };
                *self = Takeover::Forking(proposal, fork);
                next
            }
        }
    }
}

impl Comparison {
    /// Drops the shards that have no archived entry, are gone or recovered, or whose live replicas have all truncated their log.
    fn drop_incomparable(&mut self, cx: &Surroundings<'_>) {
        self.open.retain(|shard, (track, gone)| {
            let has_log = cx.map.shards.get(shard).is_some_and(|record| record.recovered == track.recovered);
            let is_truncated = !gone.is_empty() && live_holders(cx, *shard).all(|node| gone.contains(&node));
            has_log && !is_truncated && track.newest().is_some_and(|end| end.term > 0)
        });
    }

    fn questions(&mut self, cx: &Surroundings<'_>, busy: &BTreeSet<NodeId>) -> Vec<(NodeId, Work)> {
        let Some((timeline, round, _)) = self.inspection.to_compare.as_ref().filter(|_| cx.now >= self.ask_at) else {
            return Vec::new();
        };
        self.lacking.retain(|shard, (leader, _)| cx.live_leader(*shard) == Some(*leader));
        self.ask_at = cx.now + RETRY;
        let mut by_node = BTreeMap::<NodeId, BTreeMap<u32, ArchivedEnd>>::new();
        for (shard, (track, gone)) in &self.open {
            for node in live_holders(cx, *shard).filter(|node| !busy.contains(node) && !gone.contains(node)) {
                let lacking = self.lacking.get(shard);
                let is_overdue =
                    lacking.is_some_and(|(leader, since)| *leader == node && cx.now.since(*since) >= OVERDUE);
                by_node
                    .entry(node)
                    .or_default()
                    .extend(track.end().map(|end| (*shard, ArchivedEnd { is_overdue, ..end })));
            }
        }
        let work = |ends| Work::Compare { timeline: timeline.clone(), round: *round, ends };
        by_node.into_iter().map(|(node, ends)| (node, work(ends))).collect()
    }
}

fn live_holders(cx: &Surroundings<'_>, shard: u32) -> impl Iterator<Item = NodeId> {
    super::uploads::holders(cx, shard).into_iter().filter(move |node| (cx.alive)(*node))
}

fn has_majority(cx: &Surroundings<'_>, shard: u32) -> bool {
    2 * live_holders(cx, shard).count() > super::uploads::holders(cx, shard).len()
}
