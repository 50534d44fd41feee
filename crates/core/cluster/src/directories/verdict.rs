//! What a node concludes from its peers' ledgers.
//!
//! | the witnesses have seen | the directory |
//! |---|---|
//! | no vote that it lacks | starts |
//! | a replacement that was not rebuilt yet, or only in part | returns, and rebuilds only the replicas that the replacement had |
//! | a replacement with all of its replicas | is refused as replaced |
//! | later votes of itself | is refused as an old copy; a site that was rolled back as a whole returns with its replicas |
//! | either of the last two, while its own history has votes that theirs lacks | is refused as a fork |
//!
//! Cluster maps and lists of users spread by their versions, which say nothing across a fork. So a directory that changes sides drops
//! its own, and starts from the map of the side that it joins (`Return::adopted`).

use super::record::{DirectoryRecord, Displaced, Shards};
use super::refusal::Outdated;
use super::shards::is_same_shard;
use super::{Ledger, Votes};
use crate::map::{ClusterMap, ShardRecord};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use stdx::{NodeId, ShardId, WallMs};

/// The most displaced directories that a record keeps. Witnesses keep fewer.
const DISPLACED_MAX: usize = 8;

/// The cluster maps of the peers that run, by node.
pub type PeerMaps = BTreeMap<u64, Arc<ClusterMap>>;

/// A peer's answer to a handshake.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Testimony {
    /// The peer's ledger.
    pub ledger: Ledger,
    /// The asker's `joined` in the peer's cluster map; 0 if the peer has not loaded its map.
    pub joined: u64,
}

/// What a starting node does with its directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The directory is the node's current one.
    Start,
    /// It becomes the current one again.
    Return(Return),
    /// The verdict depends on these nodes, which have not answered.
    Wait(BTreeSet<u64>),
    /// It must not take part.
    Refuse(Outdated),
}

/// How a directory becomes a node's current one again. Its other replicas must be discarded durably before `Ledger::take_over`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Return {
    /// The shards whose replicas it keeps.
    pub kept: Shards,
    /// Whether it lacks votes of these replicas too.
    pub is_rollback: bool,
    /// The map to start from, if the directory's own misdescribes its replicas. A copy of the directory is then set aside, and
    /// everything but the kept replicas is deleted before this map is saved.
    pub adopted: Option<Arc<ClusterMap>>,
    /// Whether it leaves its side of a fork, and with it what it has seen of its peers.
    pub changes_sides: bool,
    joined: u64,
    displaced: Vec<Displaced>,
}

/// What a running node concludes about a link.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Meeting {
    /// Both have current directories of one history.
    Agreed,
    /// This node's directory is outdated. It stops, and judges the directory as at a start.
    Outdated,
    /// The peer's directory is outdated.
    PeerOutdated,
    /// The two belong to histories that have forked. Neither stops, because neither history is the newer one.
    Forked,
}

impl Testimony {
    /// The `joined` of a node's new directory: above all that these peers know of the node, and at least `map_version`.
    #[must_use]
    pub fn next_joined(answers: &[Testimony], node: NodeId, map_version: u64) -> u64 {
        let seen = answers.iter().flat_map(|answer| answer.ledger.records_of(node.0)).map(|record| record.joined);
        let known = seen.chain(answers.iter().map(|answer| answer.joined)).max().unwrap_or(0);
        map_version.max(known.saturating_add(1))
    }

    /// Whether these peers are on different sides of a fork.
    #[must_use]
    pub fn are_forked<'a>(answers: impl Iterator<Item = &'a Testimony> + Clone) -> bool {
        answers.clone().any(|one| answers.clone().any(|other| one.ledger.is_fork_of(&other.ledger)))
    }
}

impl Ledger {
    /// Whether this node may send messages to the peer that gave this answer.
    #[must_use]
    pub fn meet(&self, answer: &Testimony) -> Meeting {
        let theirs = &answer.ledger;
        match (self.is_outdated_by(theirs) || answer.joined > self.own.joined, theirs.is_outdated_by(self)) {
            (true, false) => Meeting::Outdated,
            (false, true) => Meeting::PeerOutdated,
            (true, true) => Meeting::Forked,
            (false, false) if self.is_fork_of(theirs) => Meeting::Forked,
            (false, false) => Meeting::Agreed,
        }
    }

    /// Judges this node's directory at a start. `map` is the last one that the directory had. `rollback` is given if the operator accepts
    /// one: an old copy, or a directory of another side of a fork, then keeps the replicas that no other node can rebuild.
    #[must_use]
    pub fn judge(&self, answers: &[Testimony], map: Option<&ClusterMap>, rollback: Option<&PeerMaps>) -> Verdict {
        let hosted = map.map(|map| self.hosted(map).map(|(id, _)| id).collect()).unwrap_or_default();
        let case = Case { ledger: self, answers, map, hosted, rollback };
        case.verdict()
    }

    /// Makes this directory the node's current one again.
    pub fn take_over(&mut self, decided: Return) {
        if decided.changes_sides {
            self.seen.clear();
            self.forked.clear();
        }
        let own = &mut self.own;
        (own.joined, own.replicas) = (decided.joined, decided.kept);
        if decided.is_rollback {
            own.base = decided.joined;
        }
        own.displaced.retain(|old| decided.displaced.iter().all(|new| new.directory != old.directory));
        own.displaced.extend(decided.displaced);
        own.displaced.drain(..own.displaced.len().saturating_sub(DISPLACED_MAX));
    }

    /// Whether `witness` has seen votes of this node that its directory lacks.
    fn is_outdated_by(&self, witness: &Ledger) -> bool {
        let has_replaced = |seen: &DirectoryRecord| self.own.is_replaced_by(seen) && !seen.replicas.is_empty();
        witness.records_of(self.node).iter().any(|seen| self.own.is_old_copy_of(seen) || has_replaced(seen))
    }

    /// Whether the two ledgers have followed different histories of some node.
    #[must_use]
    pub fn is_fork_of(&self, other: &Ledger) -> bool {
        let differs = |node: &u64| {
            let theirs = other.records_of(*node);
            self.records_of(*node).iter().any(|ours| theirs.iter().any(|theirs| ours.is_fork_of(theirs)))
        };
        self.seen.keys().chain([&self.node]).any(differs)
    }

    fn hosted<'a>(&self, map: &'a ClusterMap) -> impl Iterator<Item = (u32, &'a ShardRecord)> {
        let node = NodeId(self.node);
        map.shards.iter().filter(move |(id, _)| map.hosts(node, ShardId(**id))).map(|(id, record)| (*id, record))
    }
}

/// The evidence about one starting node.
struct Case<'a> {
    ledger: &'a Ledger,
    answers: &'a [Testimony],
    map: Option<&'a ClusterMap>,
    /// The shards of which the directory has replicas.
    hosted: BTreeSet<u32>,
    /// `None` unless the operator accepts a rollback.
    rollback: Option<&'a PeerMaps>,
}

impl Case<'_> {
    fn verdict(&self) -> Verdict {
        let own = &self.ledger.own;
        let original =
            self.sightings().filter(|(_, seen)| own.is_old_copy_of(seen)).max_by_key(|(_, seen)| seen.used_ms);
        let replacements: Vec<_> = self.sightings().filter(|(_, seen)| own.is_replaced_by(seen)).collect();
        let mut outdated = Shards::NONE;
        replacements.iter().for_each(|(_, seen)| outdated.extend(&seen.replicas));
        // A replacement that no witness has seen ran an earlier release, or while they were away.
        let in_map = self.answers.iter().filter(|answer| answer.joined > own.joined).max_by_key(|answer| answer.joined);
        let unseen = in_map.filter(|answer| self.sightings().all(|(_, seen)| seen.joined < answer.joined));
        if unseen.is_some() {
            outdated = Shards::All;
        }
        let fork = self.fork();
        let is_kept = |shard: &u32| own.replicas.contains(*shard) && !outdated.contains(*shard);
        let current: BTreeSet<u32> = self.hosted.iter().copied().filter(is_kept).collect();
        // If a copy of this directory has voted on the other side, both may have created shards alike.
        let unrivalled = if original.is_none() { current.clone() } else { BTreeSet::new() };
        if let Some(verdict) = fork.as_ref().and_then(|fork| self.change_sides(&unrivalled, fork)) {
            return verdict;
        }
        if original.is_none() && replacements.is_empty() && in_map.is_none() {
            return Verdict::Start;
        }
        let (node, ours) = (self.ledger.node, WallMs(own.used_ms));
        let has_voted = replacements.iter().filter(|(_, seen)| !seen.replicas.is_empty());
        let latest = has_voted.max_by_key(|(_, seen)| seen.joined).map(|(witness, seen)| (*witness, seen.used_ms));
        let latest = latest.or(unseen.map(|answer| (answer.ledger.node, 0)));
        let replaced = latest.map(|(witness, until)| Outdated::Replaced { node, witness, ours, theirs: WallMs(until) });
        if let Some((witness, seen)) = original {
            let copy = |only_here: Vec<String>| {
                let replaced = replaced.clone().filter(|_| only_here.is_empty());
                if own.is_overtaken_by(seen) && !only_here.is_empty() {
                    return Outdated::RolledBack { node, witness, only_here };
                }
                replaced.unwrap_or(Outdated::Copy { node, witness, ours, theirs: WallMs(seen.used_ms), only_here })
            };
            return self.old_copy(&current, fork, copy);
        }
        let Some(replaced) = replaced else { return self.returns(own.replicas.clone(), false) };
        if fork.is_some() || (current.is_empty() && !own.replicas.is_empty()) {
            return Verdict::Refuse(fork.unwrap_or(replaced));
        }
        self.returns(Shards::Only(current), false)
    }

    /// An old copy may keep only the replicas of shards that were rolled back as a whole: no replica of them has seen what it lacks.
    fn old_copy(
        &self,
        current: &BTreeSet<u32>,
        fork: Option<Outdated>,
        copy: impl Fn(Vec<String>) -> Outdated,
    ) -> Verdict {
        let refuse = |only_here| Verdict::Refuse(fork.clone().unwrap_or_else(|| copy(only_here)));
        let Some(map) = self.map else { return refuse(Vec::new()) };
        let (mut kept, mut strong, mut awaited) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        let (mut may_keep_site, mut is_stuck, accepts_rollback) = (false, false, self.rollback.is_some());
        // The sites have settled on another copy, and have given out this one's later sequence numbers again.
        let is_overtaken = self.sightings().any(|(_, seen)| self.ledger.own.is_overtaken_by(seen));
        for (shard, record) in self.ledger.hosted(map) {
            let others = || record.replicas.iter().copied().filter(|node| *node != self.ledger.node);
            let answered = || others().filter_map(|node| self.answer_of(node));
            let (majority, is_site) =
                (record.replicas.len() / 2 + 1, Votes::of(map, ShardId(shard)) == Votes::Sites && !is_overtaken);
            let is_unopposed = current.contains(&shard) && !answered().any(|theirs| self.ledger.is_outdated_by(theirs));
            may_keep_site |= is_unopposed && is_site;
            if is_unopposed && answered().count() + 1 >= majority {
                kept.insert(shard);
                if !is_site {
                    strong.insert(map.namespaces.get(&record.namespace).map_or("", |namespace| &namespace.name));
                }
            } else if is_unopposed && (is_site || accepts_rollback) {
                awaited.extend(others().filter(|node| self.answer_of(*node).is_none()));
            } else {
                // The peers that are not outdated themselves must be enough to rebuild this replica.
                let outdated = answered().filter(|theirs| !self.is_current(theirs)).count();
                is_stuck |= others().count() - outdated < majority.min(others().count());
            }
        }
        let has_reason = may_keep_site || (accepts_rollback && !(kept.is_empty() && awaited.is_empty()));
        if !has_reason || is_stuck || fork.is_some() || !(strong.is_empty() || accepts_rollback) {
            return refuse(strong.into_iter().map(str::to_owned).collect());
        }
        if !awaited.is_empty() {
            return Verdict::Wait(awaited);
        }
        if strong.is_empty() { self.returns(Shards::Only(kept), true) } else { self.roll_back(kept, map) }
    }

    /// Keeps those of an old copy's replicas whose shards have not changed since the copy was made.
    fn roll_back(&self, mut kept: BTreeSet<u32>, ours: &ClusterMap) -> Verdict {
        let witnesses = self.answers.iter().map(|answer| &answer.ledger);
        let witnesses =
            witnesses.filter(|theirs| self.ledger.is_outdated_by(theirs)).map(|theirs| theirs.node).collect();
        let Some((witness, theirs)) = self.newest_map(&witnesses) else { return Verdict::Wait(witnesses) };
        let count = kept.len();
        if theirs.version > ours.version {
            // The system shard would give out versions and numbers again, and the nodes would ignore its maps.
            if kept.contains(&ShardId::SYSTEM.0) {
                return Verdict::Refuse(Outdated::LaterMap { node: self.ledger.node, witness });
            }
            kept.retain(|shard| is_same_shard(*shard, ours, theirs));
        }
        let adopted = (kept.len() < count).then(|| theirs.clone());
        Verdict::Return(Return { adopted, ..self.return_with(Shards::Only(kept), true) })
    }

    /// Joins the other side of a fork, if the operator accepts that, and that side can rebuild this node's replicas.
    ///
    /// A shard whose only replica is here cannot have been formed or changed on a side that this node had no part in. So if both maps
    /// describe it alike, it is from before the fork, and the node keeps it.
    fn change_sides(&self, current: &BTreeSet<u32>, fork: &Outdated) -> Option<Verdict> {
        let (Outdated::Fork { others, .. }, Some(ours), Some(_)) = (fork, self.map, self.rollback) else { return None };
        if Testimony::are_forked(self.answers.iter().filter(|answer| others.contains(&answer.ledger.node))) {
            return None;
        }
        let Some((_, theirs)) = self.newest_map(others) else { return Some(Verdict::Wait(others.clone())) };
        // The directory may have formats that the other side's releases lack.
        if ours.required() > theirs.required() {
            return None;
        }
        let mut kept = BTreeSet::new();
        for (shard, record) in self.ledger.hosted(theirs) {
            let peers = || record.replicas.iter().filter(|node| **node != self.ledger.node);
            let (count, sources) = (peers().count(), peers().filter(|node| others.contains(node)).count());
            if sources < (record.replicas.len() / 2 + 1).min(count) || (count == 0 && shard == ShardId::SYSTEM.0) {
                return None;
            }
            // A site holds writes of the other sites of its side.
            let is_only_copy = count == 0 && Votes::of(theirs, ShardId(shard)) == Votes::Strong;
            if is_only_copy && current.contains(&shard) && is_same_shard(shard, ours, theirs) {
                kept.insert(shard);
            }
        }
        let decided = self.return_with(Shards::Only(kept), true);
        Some(Verdict::Return(Return { adopted: Some(theirs.clone()), changes_sides: true, ..decided }))
    }

    /// The newest map of these peers, which are on one side, and whose it is.
    fn newest_map(&self, peers: &BTreeSet<u64>) -> Option<(u64, &Arc<ClusterMap>)> {
        let maps = self.rollback?.iter().filter(|(node, _)| peers.contains(node));
        maps.map(|(node, map)| (*node, map)).max_by_key(|(_, map)| map.version)
    }

    fn returns(&self, kept: Shards, is_rollback: bool) -> Verdict {
        Verdict::Return(self.return_with(kept, is_rollback))
    }

    fn return_with(&self, kept: Shards, is_rollback: bool) -> Return {
        let own = &self.ledger.own;
        let mut displaced: Vec<Displaced> = Vec::new();
        for (_, seen) in self.sightings().filter(|(_, seen)| own.is_replaced_by(seen)) {
            let DirectoryRecord { directory, joined, .. } = *seen;
            match displaced.iter_mut().find(|known| (known.directory, known.joined) == (directory, joined)) {
                Some(known) => known.replicas.extend(&seen.replicas),
                None => {
                    displaced.push(Displaced { directory, joined, replicas: seen.replicas.clone(), at: own.position() })
                }
            }
        }
        let joined = Testimony::next_joined(self.answers, NodeId(self.ledger.node), own.joined.saturating_add(1));
        Return { kept, is_rollback, joined, displaced, adopted: None, changes_sides: false }
    }

    /// The refusal as a fork, if some peers have followed another history.
    fn fork(&self) -> Option<Outdated> {
        let others =
            || self.answers.iter().map(|answer| &answer.ledger).filter(|theirs| self.ledger.is_fork_of(theirs));
        let theirs = WallMs(others().map(|theirs| theirs.own.used_ms).max()?);
        let others = others().map(|theirs| theirs.node).collect();
        Some(Outdated::Fork { node: self.ledger.node, others, ours: WallMs(self.ledger.own.used_ms), theirs })
    }

    /// Each record of the starting node, with its witness.
    fn sightings(&self) -> impl Iterator<Item = (u64, &DirectoryRecord)> {
        let node = self.ledger.node;
        self.answers
            .iter()
            .flat_map(move |answer| answer.ledger.records_of(node).iter().map(|seen| (answer.ledger.node, seen)))
    }

    fn answer_of(&self, node: u64) -> Option<&Ledger> {
        self.answers.iter().map(|answer| &answer.ledger).find(|theirs| theirs.node == node)
    }

    /// Whether no other peer disputes a peer's directory.
    fn is_current(&self, peer: &Ledger) -> bool {
        self.answers.iter().all(|other| other.ledger.node == peer.node || !peer.is_outdated_by(&other.ledger))
    }
}
