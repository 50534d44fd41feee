//! The system shard's records of the cluster: changed by its leader, read by every replica as they are applied.

use super::StateConfig;
use super::loads::Loads;
use super::presence::Presence;
use super::restore_timeouts::RestoreTimeouts;
use super::shortages::Shortages;
use crate::io::StateOutput;
use crate::replica::{Context, Report, SystemProposer};
use access::Users;
use cluster::placement::{ClusterView, Rules, Step, plan};
use cluster::{AdminCommand, ClusterMap, ClusterVersion, Feature, NodeRecord, bootstrap, carry_out_all};
use command::Reply;
use state::coordination::Document;
use state::records::coordination::Head;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId};
use storage::{EngineError, Replica};

/// How often the leader plans placement. It also plans when the map has changed, because a finished move allows the
/// next.
const PLAN_INTERVAL: Duration = Duration::from_secs(1);
/// After this gap in planning, assume that leadership was lost and load reports are stale.
const PLANNING_GAP_MAX: Duration = Duration::from_secs(10);

/// This node's view of the system shard's records.
pub struct SystemShard {
    node: NodeId,
    /// The configured nodes, for the initial map.
    nodes: BTreeMap<u64, NodeRecord>,
    /// Shards of the sharded namespace of a new cluster.
    shards: u16,
    rules: Rules,
    /// The cluster version of a new cluster.
    cluster_version: ClusterVersion,
    known: Option<Arc<ClusterMap>>,
    /// A new, empty shard without a leader after this long is bootstrapped again.
    bootstrap_timeout: Duration,
    /// This long after a change of the map, every leader has reported its load.
    measured_after: Duration,
    /// Since when this node has been planning by the same map.
    steady_since: Mono,
    /// The load reports of leaders.
    loads: Loads,
    shortages: Shortages,
    planned_at: Mono,
    /// The version of the map at the last planning.
    planned: u64,
    users_version: u64,
    /// The revision of the system keyspace that was last observed.
    revision: i64,
    /// New, empty shards that have reported a leader, until the next tick stores them together. Each repeats its report until it sees
    /// the map change, so decoding the map for every report would fall ever further behind once the map is large.
    formed: BTreeSet<u32>,
    restores: RestoreTimeouts,
}

impl SystemShard {
    /// The state before any record is read.
    pub fn new(node: NodeId, config: &StateConfig) -> SystemShard {
        SystemShard {
            node,
            nodes: config.nodes.clone(),
            shards: config.shards,
            rules: config.placement,
            cluster_version: config.cluster_version,
            bootstrap_timeout: config.split.timeout,
            measured_after: config.split.measured_after,
            steady_since: Mono(0),
            known: None,
            loads: Loads::default(),
            shortages: Shortages::default(),
            planned_at: Mono(0),
            planned: 0,
            users_version: 0,
            revision: 0,
            formed: BTreeSet::new(),
            restores: RestoreTimeouts::default(),
        }
    }

    /// Publishes the changes of users and map after entries were applied.
    ///
    /// # Errors
    /// When a record cannot be read.
    pub fn observe<R>(&mut self, store: &Replica, out: &mut Vec<StateOutput<R>>) -> Result<(), EngineError> {
        // Entries of the audit log create no revision. Plain records, before the keyspace is opened, do not either.
        let revision = state::coordination::revision(&store.read())?;
        if std::mem::replace(&mut self.revision, revision) == revision && revision > Head::default().revision {
            return Ok(());
        }
        self.observe_users(store, out)?;
        self.observe_map(store, out)
    }

    fn observe_users<R>(&mut self, store: &Replica, out: &mut Vec<StateOutput<R>>) -> Result<(), EngineError> {
        let Some(encoded) = Document::Users.read(&store.read())? else { return Ok(()) };
        // A record that does not decode was written by a later release, so the known users stay in force.
        let Ok(version) = Users::peek_version(&encoded) else { return Ok(()) };
        if version > self.users_version {
            self.users_version = version;
            out.extend(Users::decode(&encoded).ok().map(|users| StateOutput::UsersChanged(Arc::new(users))));
        }
        Ok(())
    }

    fn observe_map<R>(&mut self, store: &Replica, out: &mut Vec<StateOutput<R>>) -> Result<(), EngineError> {
        let Some(json) = Document::Map.read(&store.read())? else { return Ok(()) };
        // As above. It must not count as damage: all replicas hold the same record, and would discard their data together.
        let Ok(map) = ClusterMap::from_json(&json) else { return Ok(()) };
        if self.known.as_ref().is_none_or(|k| k.version < map.version) {
            let map = Arc::new(map);
            self.known = Some(map.clone());
            out.push(StateOutput::MapChanged(map));
        }
        Ok(())
    }

    /// Answers a message that the leader handles without its log. Only a view needs a map.
    pub fn report(&mut self, report: Report, presence: &mut Presence, now: Mono) -> Option<Reply> {
        match report {
            Report::Load(shard, load) => self.loads.report(shard, load, now),
            Report::NoSpace(shard, node) => self.shortages.report(shard, node, now),
            Report::RenewRestore(restore) => self.restores.renew(restore),
            Report::ClusterView => {
                let map = self.known.clone()?;
                return serde_json::to_vec(&self.view(&map, presence, now)).ok().map(|json| Reply::Bulk(json.into()));
            }
        }
        Some(Reply::OK)
    }

    /// Whether the command reports a new, empty shard as formed, and is kept for the next tick.
    pub fn collects(&mut self, command: &AdminCommand) -> bool {
        let AdminCommand::Formed { shard } = command else { return false };
        let is_new = self.known.as_ref().and_then(|known| known.shards.get(shard)).is_some_and(|record| record.created);
        self.formed.extend(is_new.then_some(*shard));
        is_new
    }

    pub fn has_map(&self) -> bool {
        self.known.is_some()
    }

    fn view(&mut self, map: &ClusterMap, presence: &mut Presence, now: Mono) -> ClusterView {
        let others = map.nodes.keys().copied().filter(|id| *id != self.node.0);
        ClusterView {
            silent: presence.unreachable(others, now),
            disks: presence.disks().clone(),
            no_space: self.shortages.current(map, now),
            loads: self.loads.current(now),
            measured: self.steady(map, now) >= self.measured_after,
        }
    }

    /// For how long this node has been planning by this map without a break.
    fn steady(&self, map: &ClusterMap, now: Mono) -> Duration {
        let goes_on = map.version == self.planned && now.since(self.planned_at) < PLANNING_GAP_MAX;
        if goes_on { now.since(self.steady_since) } else { Duration::ZERO }
    }

    /// The leader's background work. Returns whether more is due.
    ///
    /// # Errors
    /// As `observe`.
    pub fn lead<R: Clone>(
        &mut self,
        proposer: &mut SystemProposer<'_, R>,
        presence: &mut Presence,
        cx: &mut Context<'_, R>,
    ) -> Result<bool, EngineError> {
        self.place(proposer, presence, cx)?;
        if !self.known.as_ref().is_some_and(|known| known.cluster_version.allows(Feature::SystemKeyspace)) {
            return Ok(false);
        }
        proposer.open_keyspace(cx)?;
        if let Some(restore) = self.known.as_ref().and_then(|known| self.restores.step(known, cx.now)) {
            proposer.abort_restore(restore, cx)?;
        }
        let more = match self.known.as_ref().filter(|known| known.cluster_version.allows(Feature::Audit)) {
            Some(known) => proposer.trim_audit_log(&known.audit, cx)?,
            None => false,
        };
        Ok(proposer.expire_leases(cx)? || more)
    }

    /// Writes the initial map, and the placement of replicas.
    fn place<R: Clone>(
        &mut self,
        proposer: &mut SystemProposer<'_, R>,
        presence: &mut Presence,
        cx: &mut Context<'_, R>,
    ) -> Result<(), EngineError> {
        // A pending change of the map may change the plan. Audit batches do not, and under load some are always pending.
        let is_audited =
            self.known.as_ref().is_some_and(|known| known.audit.enabled) && self.revision > Head::default().revision;
        if proposer.has_proposals() && (!is_audited || proposer.has_pending_revision(cx)?) {
            return Ok(());
        }
        if self.known.is_none() {
            self.observe_map(&cx.state.store, cx.out)?;
        }
        let Some(known) = self.known.clone() else {
            let mut first = bootstrap(self.nodes.clone(), self.shards);
            first.cluster_version = self.cluster_version;
            return proposer.amend_map(cx, |stored| Ok(stored.is_none().then(|| first.to_json())));
        };
        let is_forming = |shard: &u32| known.shards.get(shard).is_some_and(|record| record.forming.is_some());
        let formed = std::mem::take(&mut self.formed).into_iter().filter(is_forming);
        let commands: Vec<_> = formed.map(|shard| AdminCommand::Formed { shard }).collect();
        if !commands.is_empty() {
            let (in_force, wall) = (cx.handle().map(), cx.wall);
            return proposer.amend_map(cx, |stored| carry_out_all(stored, in_force.as_deref(), &commands, wall));
        }
        if known.version == self.planned && cx.now.since(self.planned_at) < PLAN_INTERVAL {
            return Ok(());
        }
        let steady = self.steady(&known, cx.now);
        if steady.is_zero() {
            self.steady_since = cx.now;
        }
        (self.planned_at, self.planned) = (cx.now, known.version);
        // This node may have lacked the disk space to store the map, and no other node would send it again.
        cx.out.push(StateOutput::MapChanged(known.clone()));
        let view = self.view(&known, presence, cx.now);
        let anew = if steady >= self.bootstrap_timeout { bootstrap_again(&known) } else { Vec::new() };
        let (in_force, wall) = (cx.handle().map(), cx.wall);
        let main_sites = cluster::main_site::plan(&known, &view.silent, &self.rules);
        for step in plan(&known, &view, &self.rules).into_iter().chain(anew).chain(main_sites) {
            let mut changes = false;
            proposer.amend_map(cx, |stored| {
                let after = step.carry_out(stored, in_force.as_deref(), wall);
                changes = matches!(after, Ok(Some(_)));
                after
            })?;
            if changes {
                cx.out.push(StateOutput::Planned(step.reason));
            }
        }
        Ok(())
    }
}

/// Bootstraps every new, empty shard again that has elected no leader. A crash can cost its initial members their first state, and then
/// usually does so for all shards of a namespace.
fn bootstrap_again(map: &ClusterMap) -> Vec<Step> {
    let stuck = map.shards.iter().filter(|(_, record)| record.created && record.forming.is_some());
    let step = |(&shard, _)| Step {
        order: AdminCommand::Abandon { shard },
        reason: format!("shard {shard}: no leader was elected, so it is bootstrapped again"),
    };
    stuck.map(step).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise a preview of the plan would show merges and exchanges that the leader does not consider yet.
    #[test]
    fn the_leader_says_that_all_is_measured_only_when_it_plans_so() {
        let second = |s: u64| Mono(s * 1_000_000_000);
        let nodes = BTreeMap::from([(1, NodeRecord::at("n1", [1, 2, 3, 4, 5]))]);
        let mut system = SystemShard {
            node: NodeId(1),
            known: Some(Arc::new(bootstrap(nodes.clone(), 1))),
            nodes,
            shards: 1,
            rules: Rules::default(),
            cluster_version: ClusterVersion::LATEST,
            bootstrap_timeout: Duration::MAX,
            measured_after: Duration::from_secs(120),
            steady_since: second(100),
            loads: Loads::default(),
            shortages: Shortages::default(),
            planned_at: second(215),
            planned: 1,
            users_version: 0,
            revision: 0,
            formed: BTreeSet::new(),
            restores: RestoreTimeouts::default(),
        };
        let measured = [216, 220, 225].map(|at| {
            let answer = system.report(Report::ClusterView, &mut Presence::default(), second(at));
            let Some(Reply::Bulk(json)) = answer else { panic!("{answer:?}") };
            serde_json::from_slice::<ClusterView>(&json).unwrap().measured
        });
        assert_eq!(measured, [false, true, false], "too early, in time, and after a break");
    }
}
