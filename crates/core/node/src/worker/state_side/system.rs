//! The system shard's records of the cluster: changed by its leader, read by every replica as they are applied.

use super::StateConfig;
use super::context::Context;
use super::loads::Loads;
use super::presence::Presence;
use super::restore_timeouts::RestoreTimeouts;
use super::shard::Shard;
use super::shortages::Shortages;
use crate::io::StateOutput;
use access::Users;
use cluster::placement::{ClusterView, Rules, Step, plan};
use cluster::{
    AdminCommand, ClusterMap, ClusterVersion, Control, Feature, NodeRecord, RestoreStep, Work, bootstrap, carry_out_all,
};
use command::Reply;
use state::coordination::Document;
use state::records::coordination::Head;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId};
use storage::EngineError;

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
    pub fn observe<R: Clone>(&mut self, shard: &Shard<R>, out: &mut Vec<StateOutput<R>>) -> Result<(), EngineError> {
        // Entries of the audit log create no revision. Plain records, before the keyspace is opened, do not either.
        let revision = state::coordination::revision(&shard.replica.read())?;
        if std::mem::replace(&mut self.revision, revision) == revision && revision > Head::default().revision {
            return Ok(());
        }
        self.observe_users(shard, out)?;
        self.observe_map(shard, out)
    }

    fn observe_users<R: Clone>(&mut self, shard: &Shard<R>, out: &mut Vec<StateOutput<R>>) -> Result<(), EngineError> {
        let Some(encoded) = Document::Users.read(&shard.replica.read())? else { return Ok(()) };
        // A record that does not decode was written by a later release, so the known users stay in force.
        let Ok(version) = Users::peek_version(&encoded) else { return Ok(()) };
        if version > self.users_version {
            self.users_version = version;
            out.extend(Users::decode(&encoded).ok().map(|users| StateOutput::UsersChanged(Arc::new(users))));
        }
        Ok(())
    }

    fn observe_map<R: Clone>(&mut self, shard: &Shard<R>, out: &mut Vec<StateOutput<R>>) -> Result<(), EngineError> {
        let Some(json) = Document::Map.read(&shard.replica.read())? else { return Ok(()) };
        // As above. It must not count as damage: all replicas hold the same record, and would discard their data together.
        let Ok(map) = ClusterMap::from_json(&json) else { return Ok(()) };
        if self.known.as_ref().is_none_or(|k| k.version < map.version) {
            let map = Arc::new(map);
            self.known = Some(map.clone());
            out.push(StateOutput::MapChanged(map));
        }
        Ok(())
    }

    /// Answers the control messages that the leader handles without its log.
    pub fn handle_control(&mut self, work: &Work, presence: &mut Presence, now: Mono) -> Option<Reply> {
        match work {
            Work::Control(Control::Load(shard, load)) => {
                self.loads.report(*shard, *load, now);
                Some(Reply::OK)
            }
            Work::Control(Control::NoSpace(shard, node)) => {
                self.shortages.report(*shard, *node, now);
                Some(Reply::OK)
            }
            Work::Control(Control::Admin(command)) => {
                let AdminCommand::Formed { shard } = &**command else { return None };
                self.known.as_ref()?.shards.get(shard).filter(|record| record.created)?;
                self.formed.insert(*shard);
                Some(Reply::OK)
            }
            Work::Control(Control::Restore(message)) => {
                let RestoreStep::Renew(restore) = message.step else { return None };
                self.restores.renew(restore);
                Some(Reply::OK)
            }
            Work::Control(Control::ClusterView) => {
                let map = self.known.clone()?;
                serde_json::to_vec(&self.view(&map, presence, now)).ok().map(|json| Reply::Bulk(json.into()))
            }
            _ => None,
        }
    }

    /// Whether the work is an admin command that has to wait, because a new cluster has not stored its first map yet.
    pub fn is_early(&self, work: &Work) -> bool {
        self.known.is_none() && matches!(work, Work::Control(Control::Admin(_)))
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
        shard: &mut Shard<R>,
        presence: &mut Presence,
        cx: &mut Context<'_, R>,
    ) -> Result<bool, EngineError> {
        self.place(shard, presence, cx)?;
        if !self.known.as_ref().is_some_and(|known| known.cluster_version.allows(Feature::SystemKeyspace)) {
            return Ok(false);
        }
        shard.open_system_keyspace(cx.wall, cx.rng)?;
        if let Some(restore) = self.known.as_ref().and_then(|known| self.restores.step(known, cx.now)) {
            shard.abort_restore(restore, cx.wall, cx.rng)?;
        }
        let more = match self.known.as_ref().filter(|known| known.cluster_version.allows(Feature::Audit)) {
            Some(known) => shard.trim_audit_log(&known.audit, cx.wall, cx.rng)?,
            None => false,
        };
        Ok(shard.tend(cx)? || more)
    }

    /// Writes the initial map, and the placement of replicas.
    fn place<R: Clone>(
        &mut self,
        shard: &mut Shard<R>,
        presence: &mut Presence,
        cx: &mut Context<'_, R>,
    ) -> Result<(), EngineError> {
        // A pending change of the map may change the plan. Audit batches do not, and under load some are always pending.
        let is_audited =
            self.known.as_ref().is_some_and(|known| known.audit.enabled) && self.revision > Head::default().revision;
        if !shard.pending.is_empty() && (!is_audited || shard.has_pending_revision()?) {
            return Ok(());
        }
        if self.known.is_none() {
            self.observe_map(shard, cx.out)?;
        }
        let Some(known) = self.known.clone() else {
            let mut first = bootstrap(self.nodes.clone(), self.shards);
            first.cluster_version = self.cluster_version;
            return shard.amend_map(cx.wall, cx.rng, |stored| Ok(stored.is_none().then(|| first.to_json())));
        };
        let is_forming = |shard: &u32| known.shards.get(shard).is_some_and(|record| record.forming.is_some());
        let formed = std::mem::take(&mut self.formed).into_iter().filter(is_forming);
        let commands: Vec<_> = formed.map(|shard| AdminCommand::Formed { shard }).collect();
        if !commands.is_empty() {
            let in_force = shard.handle.map();
            return shard
                .amend_map(cx.wall, cx.rng, |stored| carry_out_all(stored, in_force.as_deref(), &commands, cx.wall));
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
        let in_force = shard.handle.map();
        for step in plan(&known, &view, &self.rules).into_iter().chain(anew) {
            let mut changes = false;
            shard.amend_map(cx.wall, cx.rng, |stored| {
                let after = step.carry_out(stored, in_force.as_deref(), cx.wall);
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
            let answer =
                system.handle_control(&Work::Control(Control::ClusterView), &mut Presence::default(), second(at));
            let Some(Reply::Bulk(json)) = answer else { panic!("{answer:?}") };
            serde_json::from_slice::<ClusterView>(&json).unwrap().measured
        });
        assert_eq!(measured, [false, true, false], "too early, in time, and after a break");
    }
}
