//! Plans with an available namespace, whose sites are the regions. An operator adds and removes sites while the workload
//! `convergence` writes to all of them.

use crate::fault::{Fault, Kind};
use crate::plan::{Load, LoadKind, Plan};
use crate::upkeep::Work;
use cluster::{AdminCommand, ClusterMap, ClusterVersion, Layout, NamespaceSettings, SiteChange};
use std::ops::RangeInclusive;
use std::time::Duration;
use stdx::{NodeId, Rng};
use workload::{Convergence, Namespace};

pub(super) const NODES: RangeInclusive<u64> = 3..=9;
/// The longest safety phase.
pub(super) const FAULTY_MAX: Duration = Duration::from_secs(16);
/// Separates the random stream of the setup from the rest of the plan.
const STREAM: u64 = 0x0073_6974_6573;
const CREATION: Duration = Duration::from_millis(1_200);
const CLIENTS: u64 = 8;
/// A site that restarts with a wrong clock is cut off for this long, of which it is down for the second time.
const CUT_OFF: (Duration, Duration) = (Duration::from_secs(5), Duration::from_millis(200));

/// The namespace of a plan.
pub(crate) struct Setup {
    regions: Vec<String>,
    pub replicas: u8,
    /// `None` in the layout `single`.
    pub shards: Option<u16>,
    /// Whether it begins as a strong namespace.
    pub is_converted: bool,
    /// If set, only this site is removed, and by force.
    pub expendable: Option<String>,
}

impl Setup {
    pub fn of(plan: &Plan) -> Setup {
        let mut rng = Rng::new(plan.seed ^ STREAM);
        let (regions, replicas) = if plan.shape.nodes < 6 { (3, 1) } else { (plan.shape.nodes / 3, 3) };
        Setup {
            regions: (0..regions).map(|region| format!("r{region}")).collect(),
            replicas,
            shards: rng.one_in(2).then(|| rng.range(1, 3) as u16),
            is_converted: rng.one_in(4),
            expendable: rng.one_in(4).then(|| format!("r{}", rng.below(regions))),
        }
    }

    pub fn workload(&self) -> Convergence {
        Convergence::new(if self.shards.is_some() { Namespace::Cluster } else { Namespace::Plain }, &self.regions)
    }

    /// What a fault of the kind `Namespace` does in these plans.
    pub fn command(self, map: &ClusterMap, dice: u64) -> AdminCommand {
        let (name, mut site) =
            (Convergence::NAMESPACE.to_owned(), self.regions[dice as usize % self.regions.len()].clone());
        let mut settings =
            NamespaceSettings { replicas: Some(self.replicas), sites: Some(self.regions), ..Default::default() };
        let Some((id, _)) = map.namespace(&name) else {
            settings.sites.take_if(|_| self.is_converted);
            let layout = if self.shards.is_some() { Layout::Sharded } else { Layout::Colocated };
            return AdminCommand::CreateNamespace { name, layout, shards: self.shards, settings };
        };
        let Some(sites) = map.sites(id) else { return AdminCommand::SetNamespace { name, settings } };
        let force = self.expendable.is_some();
        site = self.expendable.unwrap_or(site);
        let change = match sites.find(&site) {
            Some(_) => SiteChange::Remove { namespace: name, site, force },
            None => SiteChange::Add { namespace: name, site },
        };
        AdminCommand::Sites { change }
    }
}

/// What a fault of the kind `Merge` does in these plans. Only a resize merges shards that are too large for one entry.
pub(crate) fn merge(map: &ClusterMap, dice: u64) -> Option<AdminCommand> {
    let (id, record) = map.namespace(Convergence::NAMESPACE).filter(|(_, record)| record.layout == Layout::Sharded)?;
    if (dice >> 32).is_multiple_of(4) {
        return Some(AdminCommand::Resize { name: record.name.clone(), shards: 1 + (dice % 2) as u16 });
    }
    let shards = map.shards.iter().filter(|(_, shard)| map.parent_of(shard.namespace) == id && shard.slots.start > 0);
    let shards = Vec::from_iter(shards.map(|(shard, _)| *shard));
    shards.get(dice as usize % shards.len().max(1)).map(|shard| AdminCommand::Merge { shard: *shard })
}

pub(super) fn adapt(plan: &mut Plan, rng: &mut Rng) {
    let setup = Setup::of(plan);
    super::leave_to_scenario(plan);
    plan.workloads.push(Load { kind: LoadKind::Convergence, seed: 0, clients: CLIENTS });
    (plan.shape.zones, plan.shape.split_above) = (setup.regions.len() as u64, 0);
    // A region has no node to spare, and a sole replica cannot be rebuilt.
    plan.upkeep.chores.retain(|chore| !matches!(chore.work, Work::Leave(_)));
    plan.faults.retain(|fault| !matches!(fault.kind, Kind::Replicate | Kind::RegionConstraint));
    plan.faults.retain(|fault| setup.replicas > 1 || !(fault.kind.destroys() || fault.kind == Kind::KillInRebuild));
    plan.upkeep.begins = ClusterVersion::LATEST;
    plan.faults.push(Fault::instant(CREATION, Kind::Namespace, NodeId(1), 0));
    if setup.is_converted || !rng.one_in(3) {
        plan.draw_series(&[Kind::Namespace], rng);
    }
    if setup.shards.is_some() {
        plan.draw_series(&[Kind::Split], rng);
        plan.draw_series(&[Kind::Merge], rng);
    }
    if setup.replicas == 1 {
        restart_cut_off(plan);
    }
}

/// Cuts a node off when its clock leaps, and restarts it.
fn restart_cut_off(plan: &mut Plan) {
    let mut added = Vec::new();
    for leap in plan.faults.iter_mut().filter(|fault| fault.kind == Kind::ClockLeap).skip(1).step_by(2) {
        let peer = NodeId(1 + leap.node.0 % plan.shape.nodes);
        leap.lasts = CUT_OFF.0;
        added.push(Fault { kind: Kind::Partition, peer, dice: 0, ..*leap });
        added.push(Fault { kind: Kind::Kill, lasts: CUT_OFF.1, ..*leap });
    }
    plan.faults.append(&mut added);
}
