//! Replica placement: a pure function from the cluster map and a view of unreachable nodes, disks and loads to the next few
//! changes, each with its reason.
//!
//! The rules, by priority. A rule applies only if the earlier ones yield no step:
//!
//! 1. *repair*: no replica on a node that has been unreachable for `Rules::repair_after`;
//! 2. *drain*: no replica on a draining node;
//! 3. *factor*: as many replicas as the replication factor; the system shard grows to three and five as nodes join, and to one in each region;
//! 4. *roles and regions*: no replica on a node whose role or region does not allow it (placement/roles.rs);
//! 5. *spread*: the system shard, and namespaces that are to survive a region, lie evenly in all regions; and no two replicas are
//!    in one zone where another zone has a node (placement/domains.rs);
//! 6. *balance*: per namespace, the nodes' counts of replicas and of preferred leaders differ by at most one;
//! 7. *split*: no shard exceeds the size or request rate in `Rules` (placement/split.rs);
//! 8. *weight*: no node holds far more bytes, or serves far more requests, than another (placement/weight.rs);
//! 9. *merge*: no two neighbouring shards are both cold (placement/merge.rs).
//!
//! While an unreachable node may still return, only the first two apply, so that a restart causes no rebalancing.
//!
//! Gateways are outside of these rules. An unreachable gateway delays nothing, and is removed after `Rules::repair_after`.
//!
//! A node with a full or stalled disk gets no replicas. A move to it is redirected if it replaces a dead or draining replica; any
//! other move waits for that disk, without blocking other moves. Only a repair crowds a zone because a node of another zone is
//! briefly unreachable or stalled. A replica that has proved too large for its new node is always redirected
//! (placement/space.rs).
//!
//! One replica of a shard changes at a time, and `Rules::moves_max` shards move at a time, because a move costs a snapshot.
//! Repairs wait only for each other, so that many may begin beside other moves. The shard's leader executes a change, and adds
//! the new members before it removes any. A shard without a majority has no leader: it is left alone until enough of its nodes
//! return, and blocks no other shard. Only a new, empty one begins again on other nodes (placement/forming.rs).

mod domains;
mod forming;
mod merge;
mod roles;
mod seen;
mod space;
mod split;
mod step;
mod weight;

pub use domains::survival_shortages;
pub use merge::MERGE_BYTES_MAX;
pub use seen::{ClusterView, Disk, Seen};
pub use split::{Load, Measured};
pub use step::{Decided, Step};

use crate::admin_command::AdminCommand;
use crate::map::{ClusterMap, ShardRecord};
use crate::namespace::{Layout, NamespaceId};
use crate::version::Feature;
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The index of the repair rule.
const REPAIR: usize = 0;
/// The number of rules that also apply to moving shards, and while a node may still return: repair and drain.
const URGENT: usize = 2;
/// A smaller reported size may come from other shards in the same tables.
const LARGE_SHARD_BYTES: u64 = 256 << 20;

/// How placement behaves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rules {
    /// How long a node is unreachable before its replicas are replaced. Shorter, and a restart moves data for nothing; longer,
    /// and another failure finds fewer replicas.
    pub repair_after: Duration,
    /// Limit on concurrent moves, and separately on concurrent repairs; 0 turns automatic moves and splits off.
    pub moves_max: usize,
    /// A shard of a sharded namespace that holds more bytes is split; 0 means no limit.
    pub split_above: u64,
    /// A shard that serves more requests per second, over a minute, is split; 0 means no limit.
    pub split_above_rate: u64,
    /// Whether cold neighbours are merged, down to the namespace's initial number of shards.
    pub merge: bool,
}

impl Rules {
    /// Whether shards are split automatically.
    #[must_use]
    pub fn may_split(&self) -> bool {
        self.moves_max > 0 && (self.split_above > 0 || self.split_above_rate > 0)
    }
}

impl Default for Rules {
    fn default() -> Rules {
        Rules { repair_after: Duration::from_secs(30), moves_max: 2, split_above: 0, split_above_rate: 0, merge: false }
    }
}

/// The next changes, which are independent of each other.
#[must_use]
pub fn plan<'a>(map: &'a ClusterMap, seen: impl Into<Seen<'a>>, rules: &'a Rules) -> Vec<Step> {
    let seen = seen.into();
    let mut steps = if map.placement_paused { Vec::new() } else { plan_replicas(map, seen, rules) };
    if steps.is_empty() && !map.placement_paused {
        steps.extend(split::resize(map, seen));
    }
    steps.extend(roles::remove_dead_gateways(map, seen, rules));
    steps
}

fn plan_replicas<'a>(map: &'a ClusterMap, seen: Seen<'a>, rules: &'a Rules) -> Vec<Step> {
    let mut planner = Planner::new(map, seen, rules);
    let restarted = Vec::from_iter(map.shards.iter().filter_map(|(id, shard)| planner.form_elsewhere(*id, shard)));
    if !restarted.is_empty() {
        return restarted;
    }
    // A shard's initial members are fixed, so it moves only once it is formed.
    let may_move = |s: &ShardRecord| s.forming.is_none() && planner.has_majority(s);
    let led: Vec<(u32, &ShardRecord)> =
        map.shards.iter().map(|(id, s)| (*id, s)).filter(|(_, s)| may_move(s)).collect();
    let moving =
        || led.iter().filter(|(id, s)| s.moving && planner.held_up(s).is_none() && planner.too_small(*id, s).is_none());
    let (repairing, moving) = (moving().filter(|(_, s)| planner.has_dead_replica(s)).count(), moving().count());
    let mut steps = Vec::new();
    let awaits_node =
        seen.unreachable.iter().any(|(node, unreachable)| *unreachable < rules.repair_after && !map.is_gateway(*node));
    let look: [Rule<'a>; 8] = [
        Planner::repair,
        Planner::drain,
        Planner::factor,
        Planner::roles,
        Planner::constrain_regions,
        Planner::spread_regions,
        Planner::spread_zones,
        Planner::balance,
    ];
    for (rule, look) in look.into_iter().enumerate().take(if awaits_node { URGENT } else { look.len() }) {
        let mut moves_left = rules.moves_max.saturating_sub(if rule == REPAIR { repairing } else { moving });
        for (id, shard) in &led {
            // Only repair and drain redirect a moving shard. Other moves are left to finish.
            if moves_left == 0 && !shard.moving || shard.moving && rule >= URGENT {
                continue;
            }
            if let Some(step) = look(&mut planner, *id, shard) {
                moves_left = moves_left.saturating_sub(usize::from(!shard.moving));
                steps.push(step);
            }
        }
        if !steps.is_empty() {
            return steps;
        }
    }
    if moving > 0 || awaits_node {
        return Vec::new();
    }
    // Leaders are balanced once all replicas are in place, which moves no data. A split copies data, and its result is placed
    // again.
    if let Some(step) = planner.lead().or_else(|| planner.split()) {
        return vec![step];
    }
    if !seen.measured || rules.moves_max == 0 || map.shards.values().any(|s| s.forming.is_some() || s.merging.is_some())
    {
        return Vec::new();
    }
    planner.weigh().map_or_else(|| planner.merge().into_iter().collect(), Vec::from)
}

/// The result of `plan` if placement were not paused, and the moves in progress had finished.
#[must_use]
pub fn foresee<'a>(map: &ClusterMap, seen: impl Into<Seen<'a>>, rules: &Rules) -> Vec<Step> {
    let seen = seen.into();
    let mut then = map.clone();
    then.placement_paused = false;
    for shard in then.shards.values_mut().filter(|shard| absent(map, shard, |n| seen.is_away(n)).1 == 0) {
        (shard.moving, shard.from) = (false, Vec::new());
    }
    plan(&then, seen, rules)
}

/// The namespaces with too few usable nodes in their regions, by name, as (usable, needed). A site is named `NAMESPACE@SITE`.
#[must_use]
pub fn regional_shortages<'a>(map: &ClusterMap, seen: impl Into<Seen<'a>>) -> BTreeMap<String, (usize, usize)> {
    let usable = usable(map, seen.into());
    let kept =
        map.namespaces.iter().filter(|(id, namespace)| !namespace.regions.is_empty() || map.site(**id).is_some());
    kept.filter_map(|(id, namespace)| {
        let able = usable.iter().filter(|node| map.topology().may_hold(**node, *id)).count();
        let wanted = usize::from(namespace.replication_factor);
        let site = map.site(*id).map(|site| format!("@{}", site.name)).unwrap_or_default();
        (able < wanted).then(|| (format!("{}{site}", namespace.name), (able, wanted)))
    })
    .collect()
}

/// The largest shortfall of usable nodes against a replication factor, as (usable, needed).
#[must_use]
pub fn shortage<'a>(map: &ClusterMap, seen: impl Into<Seen<'a>>) -> Option<(usize, usize)> {
    let usable = usable(map, seen.into());
    let counts = map.namespaces.iter().map(|(id, namespace)| {
        let able = usable.iter().filter(|node| map.topology().role_allows(**node, *id)).count();
        (able, usize::from(namespace.replication_factor))
    });
    counts.filter(|(able, wanted)| able < wanted).max_by_key(|(able, wanted)| wanted - able)
}

/// Shards that lost their majority to the same nodes. They have no leader and cannot move until nodes return.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Stuck {
    /// The shards.
    pub shards: Vec<u32>,
    /// Their unreachable voters.
    pub missing: BTreeSet<u64>,
    /// How many of `missing` must return with their data.
    pub needed: usize,
}

/// The shards without a reachable majority.
#[must_use]
pub fn stuck(map: &ClusterMap, unreachable: &BTreeMap<u64, Duration>) -> Vec<Stuck> {
    let mut stuck: BTreeMap<(BTreeSet<u64>, usize), Vec<u32>> = BTreeMap::new();
    for (id, shard) in &map.shards {
        let (missing, needed) = absent(map, shard, |node| unreachable.contains_key(&node));
        if needed > 0 {
            stuck.entry((missing, needed)).or_default().push(*id);
        }
    }
    stuck.into_iter().map(|((missing, needed), shards)| Stuck { shards, missing, needed }).collect()
}

/// A shard's absent voters, and how many of them a majority needs.
fn absent(map: &ClusterMap, shard: &ShardRecord, is_away: impl Fn(u64) -> bool) -> (BTreeSet<u64>, usize) {
    let voters = if shard.from.is_empty() { &shard.replicas } else { &shard.from };
    let is_missing = |n: &u64| !map.nodes.contains_key(n) || is_away(*n);
    let missing: BTreeSet<u64> = voters.iter().copied().filter(is_missing).collect();
    let heard = voters.len() - missing.len();
    (missing, (voters.len() / 2 + 1).saturating_sub(heard))
}

/// Nodes that may be given replicas.
fn usable(map: &ClusterMap, seen: Seen<'_>) -> BTreeSet<u64> {
    map.stateful_nodes().filter(|id| stays(map, seen, *id) && !seen.disks.contains_key(id)).collect()
}

/// Whether a node is reachable and not draining.
fn stays(map: &ClusterMap, seen: Seen<'_>, node: u64) -> bool {
    !seen.unreachable.contains_key(&node) && !map.draining.contains(&node)
}

/// Checks a shard against one rule, and returns the step that corrects it.
type Rule<'a> = fn(&mut Planner<'a>, u32, &ShardRecord) -> Option<Step>;

struct Planner<'a> {
    map: &'a ClusterMap,
    seen: Seen<'a>,
    rules: &'a Rules,
    /// Replica counts by node and pool (`ClusterMap::pool`), including the planned steps.
    load: BTreeMap<(u64, NamespaceId), usize>,
    /// Nodes that may be given replicas.
    usable: BTreeSet<u64>,
    /// Nodes that would be usable, but have recently lacked space for a replica.
    short_of_space: BTreeSet<u64>,
}

impl<'a> Planner<'a> {
    fn new(map: &'a ClusterMap, seen: Seen<'a>, rules: &'a Rules) -> Planner<'a> {
        let mut load = BTreeMap::new();
        for shard in map.shards.values() {
            shard.replicas.iter().for_each(|node| *load.entry((*node, map.pool(shard.namespace))).or_default() += 1);
        }
        let (short_of_space, usable) = usable(map, seen).into_iter().partition(|node| seen.no_space.contains_key(node));
        Planner { map, seen, rules, load, usable, short_of_space }
    }

    fn is_dead(&self, node: u64) -> bool {
        let unreachable = self.seen.unreachable.get(&node);
        !self.map.nodes.contains_key(&node) || unreachable.is_some_and(|d| *d >= self.rules.repair_after)
    }

    /// Whether the shard can commit: a majority of its voters is reachable and not stalled.
    fn has_majority(&self, shard: &ShardRecord) -> bool {
        absent(self.map, shard, |node| self.seen.is_away(node)).1 == 0
    }

    /// Whether a replica of the shard is on a dead node, or was when its move began.
    fn has_dead_replica(&self, shard: &ShardRecord) -> bool {
        shard.replicas.iter().chain(&shard.from).any(|node| self.is_dead(*node))
    }

    /// The target of a shard's move, if its disk is full or stalled.
    fn held_up(&self, shard: &ShardRecord) -> Option<(u64, Disk)> {
        shard.newcomers().find_map(|node| Some((node, *self.seen.disks.get(&node)?)))
    }

    fn repair(&mut self, id: u32, shard: &ShardRecord) -> Option<Step> {
        if let Some(dead) = shard.replicas.iter().copied().find(|n| self.is_dead(*n)) {
            let reason = |to: u64| format!("node {dead} is unreachable; node {to} takes its replica");
            return self.replace(id, shard, dead, reason);
        }
        if let Some(node) = self.too_small(id, shard) {
            let reason = |to: u64| format!("node {node} lacks the disk space; node {to} takes the replica instead");
            return self.replace(id, shard, node, reason);
        }
        // Only if it replaces a dead or draining replica: a balancing move would be undone as soon as the disk recovers.
        let (node, disk) = self.held_up(shard)?;
        let is_needed = shard.from.iter().any(|n| self.is_dead(*n) || self.map.draining.contains(n));
        let reason = |to: u64| format!("the disk of node {node} {disk}; node {to} takes the replica instead");
        if is_needed { self.replace(id, shard, node, reason) } else { None }
    }

    fn drain(&mut self, id: u32, shard: &ShardRecord) -> Option<Step> {
        let leaving = shard.replicas.iter().copied().find(|n| self.map.draining.contains(n))?;
        self.replace(id, shard, leaving, |to| format!("node {leaving} is being drained; node {to} takes its replica"))
    }

    /// How many replicas a shard should have.
    fn wanted(&self, shard: &ShardRecord) -> usize {
        let map = self.map;
        let factor = map.namespaces.get(&shard.namespace).map_or(1, |n| usize::from(n.replication_factor));
        if !map.has_layout(shard, Layout::System) || !map.cluster_version.allows(Feature::SystemGrows) {
            return factor;
        }
        factor.max(self.system_replicas(shard.namespace))
    }

    fn constrain_regions(&mut self, id: u32, shard: &ShardRecord) -> Option<Step> {
        let outside =
            shard.replicas.iter().copied().find(|n| !self.map.topology().is_in_regions(*n, shard.namespace))?;
        let reason =
            |to: u64| format!("node {outside} is outside of the namespace's regions; node {to} takes its replica");
        self.replace(id, shard, outside, reason)
    }

    fn factor(&mut self, id: u32, shard: &ShardRecord) -> Option<Step> {
        let wanted = self.wanted(shard);
        if shard.replicas.len() < wanted {
            let to = self.best_or_last_resort(id, shard.namespace, &shard.replicas)?;
            let replicas = shard.replicas.iter().copied().chain([to]).collect();
            let reason = format!("{} of {wanted} replicas; node {to} gets one more", shard.replicas.len());
            return Some(self.step(id, shard, replicas, reason));
        }
        if shard.replicas.len() > wanted {
            // Drop the least useful replica: dead, then due to leave, then in a crowded region or zone. The preferred leader goes last.
            let first = *shard.replicas.first()?;
            let crowded = |n: u64| {
                let crowding = self.crowding_in(shard, n);
                (crowding.region, crowding.zone > 0, crowding.zone_name > 0)
            };
            let is_to_go = |n: u64| self.map.draining.contains(&n) || !self.map.topology().may_hold(n, shard.namespace);
            let is_substitute = |n: u64| self.map.topology().is_substitute(n, shard.namespace);
            let useless = |n: u64| (self.is_dead(n), is_to_go(n), crowded(n), is_substitute(n), n != first);
            let from =
                shard.replicas.iter().copied().max_by_key(|n| (useless(*n), self.held(shard.namespace, *n), *n))?;
            let replicas = others(shard, from);
            return Some(self.step(
                id,
                shard,
                replicas,
                format!("{wanted} replicas are enough; node {from} drops its replica"),
            ));
        }
        None
    }

    fn balance(&mut self, id: u32, shard: &ShardRecord) -> Option<Step> {
        let namespace = shard.namespace;
        let fewest = self.usable.iter().map(|n| self.held(namespace, *n)).min()?;
        let mut loaded = shard.replicas.clone();
        loaded.retain(|n| self.held(namespace, *n) >= fewest + 2 && !self.is_pinned(id, shard, *n));
        // Try the fullest node first. If zones pin its replica, another replica may move.
        loaded.sort_by_key(|n| Reverse((self.held(namespace, *n), *n)));
        let (from, to) = loaded.into_iter().find_map(|from| Some((from, self.lighter(shard, from)?)))?;
        let (has, gets) = (self.held(namespace, from), self.held(namespace, to));
        let reason = format!("node {from} holds {has} replicas of the namespace and node {to} {gets}");
        Some(self.step(id, shard, swapped(shard, from, to), reason))
    }

    /// Whether balancing leaves a replica on a full node. It could not move back, so while too few nodes have space for all replicas, the
    /// move would take away the only target of a drain. Only a shard that is known to be large is worth that.
    fn is_pinned(&self, id: u32, shard: &ShardRecord, node: u64) -> bool {
        self.seen.disks.get(&node) == Some(&Disk::Full)
            && self.usable.iter().filter(|n| self.map.topology().may_hold(**n, shard.namespace)).count()
                < shard.replicas.len()
            && self.seen.loads.get(&id).is_none_or(|load| load.size.amount < LARGE_SHARD_BYTES)
    }

    /// A node that holds less than `from`, and can take its replica without crowding a region or zone.
    fn lighter(&self, shard: &ShardRecord, from: u64) -> Option<u64> {
        let held = self.held(shard.namespace, from);
        self.best_move(shard, from, |to, _| held >= self.held(shard.namespace, to) + 2)
    }

    /// Evens out the preferred leaders of each namespace.
    fn lead(&self) -> Option<Step> {
        let mut leads: BTreeMap<(NamespaceId, u64), usize> = BTreeMap::new();
        for (namespace, first) in self.map.shards.values().filter_map(|s| Some((s.namespace, *s.replicas.first()?))) {
            *leads.entry((self.map.pool(namespace), first)).or_default() += 1;
        }
        let led =
            |shard: &ShardRecord, node: u64| leads.get(&(self.map.pool(shard.namespace), node)).copied().unwrap_or(0);
        let transfer = |(id, shard): (&u32, &ShardRecord)| {
            let first = *shard.replicas.first()?;
            let able = shard.replicas.iter().copied().filter(|n| self.usable.contains(n));
            let to = able.min_by_key(|n| (led(shard, *n), *n))?;
            let (has, gets) = (led(shard, first), led(shard, to));
            (first != to && (has >= gets + 2 || !stays(self.map, self.seen, first))).then(|| {
                let reason = format!(
                    "node {to} is the preferred leader of {gets} shards of the namespace, and node {first} {has}"
                );
                place(*id, shard, led_by(shard, to), reason)
            })
        };
        let may_transfer = |shard: &ShardRecord| shard.forming.is_none() && self.has_majority(shard);
        self.map.shards.iter().filter(|(_, shard)| may_transfer(shard)).find_map(transfer)
    }

    fn replace(&mut self, id: u32, shard: &ShardRecord, from: u64, reason: impl FnOnce(u64) -> String) -> Option<Step> {
        let others = others(shard, from);
        let to = self.best_or_last_resort(id, shard.namespace, &others)?;
        if !self.has_dead_replica(shard) && self.is_worth_waiting(shard.namespace, &others, to) {
            return None;
        }
        Some(self.step(id, shard, swapped(shard, from, to), reason(to)))
    }

    /// Whether a node that is away, and may soon be back, is in a less crowded region or zone than `to`.
    fn is_worth_waiting(&self, namespace: NamespaceId, others: &[u64], to: u64) -> bool {
        let may_return = |n: &u64| self.seen.is_away(*n) && !self.is_dead(*n) && !self.map.draining.contains(n);
        let mut awaited = self.map.nodes.keys().copied().filter(may_return);
        awaited.any(|n| {
            !others.contains(&n)
                && self.map.topology().may_hold(n, namespace)
                && self.crowding(namespace, n, others) < self.crowding(namespace, to, others)
        })
    }

    /// The best node for one more replica: by the least crowding, then a suitable role, then fewest replicas of the namespace,
    /// then of all.
    fn best(&self, namespace: NamespaceId, others: &[u64]) -> Option<u64> {
        self.best_of(self.usable.iter().copied(), namespace, others)
    }

    fn best_of(&self, nodes: impl Iterator<Item = u64>, namespace: NamespaceId, others: &[u64]) -> Option<u64> {
        let all = |node: u64| self.load.range((node, 0)..=(node, NamespaceId::MAX)).map(|(_, n)| n).sum::<usize>();
        let free = nodes.filter(|n| !others.contains(n) && self.map.topology().may_hold(*n, namespace));
        let is_substitute = |node: u64| self.map.topology().is_substitute(node, namespace);
        free.min_by_key(|n| {
            (self.crowding(namespace, *n, others), is_substitute(*n), self.held(namespace, *n), all(*n), *n)
        })
    }

    fn held(&self, namespace: NamespaceId, node: u64) -> usize {
        self.load.get(&(node, self.map.pool(namespace))).copied().unwrap_or(0)
    }

    fn step(&mut self, id: u32, shard: &ShardRecord, replicas: Vec<u64>, reason: String) -> Step {
        for node in shard.replicas.iter().filter(|n| !replicas.contains(n)) {
            self.load.entry((*node, self.map.pool(shard.namespace))).and_modify(|n| *n -= 1);
        }
        for node in replicas.iter().filter(|n| !shard.replicas.contains(n)) {
            *self.load.entry((*node, self.map.pool(shard.namespace))).or_default() += 1;
        }
        place(id, shard, replicas, reason)
    }
}

fn others(shard: &ShardRecord, node: u64) -> Vec<u64> {
    shard.replicas.iter().copied().filter(|other| *other != node).collect()
}

fn swapped(shard: &ShardRecord, from: u64, to: u64) -> Vec<u64> {
    shard.replicas.iter().map(|n| if *n == from { to } else { *n }).collect()
}

fn led_by(shard: &ShardRecord, leader: u64) -> Vec<u64> {
    [leader].into_iter().chain(shard.replicas.iter().copied().filter(|n| *n != leader)).collect()
}

fn place(id: u32, shard: &ShardRecord, replicas: Vec<u64>, reason: String) -> Step {
    Step {
        order: AdminCommand::Place { shard: id, replicas, epoch: shard.epoch },
        reason: format!("shard {id}: {reason}"),
    }
}

#[cfg(test)]
mod tests;
