//! The last phase of the layer `available`: whole regions are destroyed, and an operator recovers the cluster with the steps of
//! `polder cluster recover`.
//!
//! The sites are equal when it begins, and no client writes. So every site that serves afterwards must have exactly the earlier
//! data, unless `cluster::loss` has predicted the loss of the namespace.

use super::World;
use super::machines::Machines;
use super::sites::site_data;
use crate::layers::Cases;
use crate::random::pick;
use crate::run::{Failure, wait};
use cluster::loss::{Outcome, predict, regions};
use cluster::recovery::{LogEnd, Logs, Recovery, assess};
use cluster::{AdminCommand, ClusterMap, Layout, NamespaceId, NamespaceSettings, SiteState};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{NodeId, Rng, ShardId};
use workload::{Convergence, SiteData};

/// Separates the random stream of the loss from the rest of the plan.
const STREAM: u64 = 0x7265_6769_6f6e;
/// The operator repeats a step that has had no effect for this long, as the command does.
const REPEAT: Duration = Duration::from_secs(10);
/// How often a step is tried.
const ATTEMPTS: usize = 4;
/// The limit until every shard has a leader, and again until the sites have the data.
const RESUME_MAX: Duration = Duration::from_secs(60);
/// The milliseconds that a split or merge gets to reach the map.
const RESHARDING_STEPS: usize = 500;
/// The namespace that is created after the loss.
const LATE: &str = "after-the-loss";

/// Runs the phase, and adds what it has covered to `cases`.
pub fn lose_regions(world: &mut World, cases: &mut Cases) -> Result<(), Failure> {
    let map = world.nodes.map();
    let Some((id, _)) = map.namespace(Convergence::NAMESPACE).filter(|(_, record)| record.sites.is_some()) else {
        return Ok(());
    };
    let Some(data) = site_data(&world.nodes, &map, map.main_copy(id)) else { return Ok(()) };
    let rng = &mut Rng::new(world.plan.seed ^ STREAM);
    let lost = draw_victims(&map, id, rng);
    if begin_resharding(world, id, &lost, rng) {
        cases.insert("a site is lost in a split or merge", 1);
    }
    let map = world.nodes.map();
    let predictions = predict(&map, &lost);
    let is = |name: &str, outcome| predictions.iter().any(|it| it.namespace == name && it.outcome == outcome);
    destroy(world, &lost);
    if is("system", Outcome::Serves) && map.data_nodes().any(|node| !lost.contains(&node)) {
        create_namespace(world)?;
        cases.insert("a namespace is created without a region", 1);
    }

    let assessed = assess(&world.nodes.map(), &surviving_logs(&world.nodes));
    if assessed.is_err() != is("system", Outcome::Lost) {
        return Err(Failure::Invariant(format!("regions: the recovery {assessed:?} contradicts {predictions:?}")));
    }
    if let Some(recovery) = assessed.ok().filter(|recovery| *recovery != Recovery::default()) {
        recover(world, &lost, &recovery)?;
        cases.insert("regions lost and recovered", 1);
    }
    if is(Convergence::NAMESPACE, Outcome::Lost) {
        return Ok(());
    }
    if !is("system", Outcome::Lost) {
        wait(world, RESUME_MAX, |w| changed(&w.nodes, id, &data)).map_err(|failure| match failure {
            Failure::NotLive(why) => Failure::Invariant(format!("regions: {why}")),
            failure => failure,
        })?;
    }
    if is(Convergence::NAMESPACE, Outcome::NeedsRecovery) {
        cases.insert("only a minority of one site survives", 1);
    }
    world.checkpoint();
    wait(world, Duration::ZERO, |_| None)
}

/// The nodes of one region, of all regions but one, or all nodes but one from which the namespace can be recovered.
fn draw_victims(map: &ClusterMap, id: NamespaceId, rng: &mut Rng) -> BTreeSet<u64> {
    let all = BTreeSet::from_iter(map.stateful_nodes());
    let all_but = |node: &u64| &all - &BTreeSet::from([*node]);
    let name = &map.namespaces[&id].name;
    let suffices = |node: &u64| {
        predict(map, &all_but(node)).iter().any(|it| it.namespace == *name && it.outcome == Outcome::NeedsRecovery)
    };
    let sole_survivors = Vec::from_iter(all.iter().copied().filter(suffices));
    if !sole_survivors.is_empty() && rng.one_in(2) {
        return all_but(&pick(rng, &sole_survivors));
    }
    let regions = Vec::from_iter(regions(map).into_values());
    let region = regions.get(rng.below(regions.len().max(1) as u64) as usize).cloned().unwrap_or_default();
    if rng.one_in(3) { &all - &region } else { region }
}

/// Begins to split or merge a shard that is about to be lost, if another site keeps serving. Returns whether that is under way.
fn begin_resharding(world: &mut World, id: NamespaceId, lost: &BTreeSet<u64>, rng: &mut Rng) -> bool {
    let map = world.nodes.map();
    let serves =
        predict(&map, lost).iter().any(|it| it.namespace == Convergence::NAMESPACE && it.outcome == Outcome::Serves);
    let doomed = Vec::from_iter(map.shards.iter().filter(|(_, record)| {
        map.parent_of(record.namespace) == id && record.replicas.iter().any(|node| lost.contains(node))
    }));
    if !serves || doomed.is_empty() || map.namespaces[&id].layout != Layout::Sharded {
        return false;
    }
    let (&shard, record) = pick(rng, &doomed);
    let split = AdminCommand::Split { shard, at: Some(record.slots.end) };
    suggest(world, &if record.slots.start > 0 && rng.one_in(2) { AdminCommand::Merge { shard } } else { split });
    for _ in 0..RESHARDING_STEPS {
        world.run_for(Duration::from_millis(1));
        if world
            .nodes
            .map()
            .shards
            .iter()
            .any(|(other, record)| record.parent() == Some(shard) || (*other == shard && record.merging.is_some()))
        {
            return true;
        }
    }
    false
}

/// A new namespace must start on the nodes that are left, although the map still has the others.
fn create_namespace(world: &mut World) -> Result<(), Failure> {
    let settings = NamespaceSettings { replicas: Some(1), ..NamespaceSettings::default() };
    let command =
        AdminCommand::CreateNamespace { name: LATE.into(), layout: Layout::Sharded, shards: Some(4), settings };
    repeat(
        world,
        |world| suggest(world, &command),
        |w| {
            let map = w.nodes.map();
            let is_ready = map.namespace(LATE).is_some_and(|(id, _)| map.is_ready(id));
            (!is_ready).then(|| "a namespace that was created after the loss does not start".to_owned())
        },
    )
}

fn suggest(world: &mut World, command: &AdminCommand) {
    if let Ok(leader) = world.nodes.leader_of(ShardId::SYSTEM) {
        world.suggest_at(leader, command);
    }
}

fn destroy(world: &mut World, lost: &BTreeSet<u64>) {
    world.note(format!("the nodes {lost:?} are lost for good"));
    for node in lost.iter().copied().map(NodeId) {
        world.kill(node, Duration::ZERO);
        world.nodes.remove(&node);
    }
    world.invariants.lose(lost);
}

/// What each survivor tells the operator.
fn surviving_logs(nodes: &Machines) -> BTreeMap<u64, Logs> {
    let logs = |id: NodeId| {
        let table = nodes.process(id)?.table();
        let intact = table.shards.values().filter(|shard| shard.local.is_some() && !shard.is_quarantined());
        Some((id.0, intact.map(|shard| (shard.id.0, shard.log_end())).collect()))
    };
    nodes.living().into_iter().filter_map(logs).collect()
}

fn recover(world: &mut World, lost: &BTreeSet<u64>, recovery: &Recovery) -> Result<(), Failure> {
    let sources = &recovery.recovery_sources;
    let force = |world: &mut World| {
        for (shard, (node, _)) in sources {
            world.with(NodeId(*node), None, |process, _, _, out| process.force_sole_voter(ShardId(*shard), out));
        }
    };
    repeat(world, force, |w| {
        let (shard, _) = sources.iter().find(|(shard, (node, end))| !leads_after(&w.nodes, **shard, *node, *end))?;
        Some(format!("the recovery source of shard {shard} does not lead"))
    })?;

    let (nodes, inherited, emptied) = (lost.clone(), sources.keys().copied().collect(), recovery.emptied.clone());
    let command = AdminCommand::Lose { nodes, inherited, emptied };
    let submit = |world: &mut World| suggest(world, &command);
    repeat(world, submit, |w| {
        let map = w.nodes.map();
        lost.iter()
            .find(|node| map.nodes.contains_key(node))
            .map(|node| format!("lost node {node} is still in the map"))
    })?;
    wait(world, RESUME_MAX, |w| {
        w.nodes.map().shards.iter().find_map(|(shard, record)| match record.forming {
            Some(_) => Some(format!("shard {shard} is being formed after the recovery")),
            None => w.nodes.leader_of(ShardId(*shard)).err(),
        })
    })
}

/// Takes a step until nothing is missing.
fn repeat(
    world: &mut World,
    step: impl Fn(&mut World),
    missing: impl Fn(&World) -> Option<String>,
) -> Result<(), Failure> {
    let mut result = Ok(());
    for _ in 0..ATTEMPTS {
        step(world);
        result = wait(world, REPEAT, &missing);
        if !matches!(result, Err(Failure::NotLive(_))) {
            break;
        }
    }
    result
}

/// Whether a node knows a leader of a later term than its log had. An idle leader keeps its role without a majority.
fn leads_after(nodes: &Machines, shard: u32, node: u64, end: LogEnd) -> bool {
    let Some(table) = nodes.process(NodeId(node)).map(|process| process.table()) else { return false };
    table.shards.get(&ShardId(shard)).is_some_and(|handle| handle.leader().is_some() && handle.term() > end.term)
}

/// The first attached site that does not serve exactly this data.
fn changed(nodes: &Machines, id: NamespaceId, data: &SiteData) -> Option<String> {
    let map = nodes.map();
    map.sites(id)?.attached().find_map(|(id, site)| {
        let why = match site_data(nodes, &map, id) {
            _ if site.state != SiteState::Serving => "does not serve",
            None => "cannot be read",
            Some(found) if found != *data => "lacks the surviving data",
            Some(_) => return None,
        };
        Some(format!("after the loss, site {} {why}", site.name))
    })
}
