//! What a rolling restart is to achieve, and so which nodes it restarts and in which order.

use super::{Look, named, newest, unreleased};
use crate::cli::UpgradeArgs;
use server::upgrade::{Advice, Program, advise};
use std::collections::BTreeSet;

#[derive(Debug, PartialEq, Eq)]
pub enum Goal {
    /// Every node runs this release or a later one.
    Upgrade(Program),
    /// Every node runs a release before this one.
    Rollback(Program),
    /// Every node has restarted.
    Restart,
}

impl Goal {
    /// The goal that the flags ask for, or why the cluster cannot reach it.
    pub fn new(args: &UpgradeArgs, look: &Look) -> Result<Goal, String> {
        match newest(&look.found) {
            _ if args.restart => Ok(Goal::Restart),
            newest if args.rollback => Goal::rollback(look, newest),
            newest => Ok(Goal::Upgrade(newest)),
        }
    }

    fn rollback(Look { map, found }: &Look, from: Program) -> Result<Goal, String> {
        if map.rise.is_some() {
            return Err("the upgrade is being finished, so no node can roll back; nothing was changed".to_owned());
        }
        // A node that still runs an earlier release shows that this release supports the cluster version.
        if map.cluster_version >= from.cluster_version_max && !found.values().any(|node| node.program.is_before(&from))
        {
            return Err(format!(
                "the upgrade to {} is finished, so no node can roll back; nothing was changed\n    if the earlier release also supports cluster version {}, install it with --restart",
                named(&from),
                map.cluster_version
            ));
        }
        Ok(Goal::Rollback(from))
    }

    /// Its name in `UPGRADE_ACTION` and in JSON.
    pub fn action(&self) -> &'static str {
        match self {
            Goal::Upgrade(_) => "upgrade",
            Goal::Rollback(_) => "rollback",
            Goal::Restart => "restart",
        }
    }

    /// Whether a node may run this release at the end.
    pub fn accepts(&self, program: &Program) -> bool {
        match self {
            Goal::Upgrade(to) => !program.is_before(to),
            Goal::Rollback(from) => program.is_before(from),
            Goal::Restart => true,
        }
    }

    /// The same advice as for an upgrade by hand, with the nodes that this goal still has to restart as `outdated`.
    pub fn advise(&self, Look { map, found }: &Look, excluded: &BTreeSet<u64>) -> Advice {
        let mut pending = found.clone();
        pending.retain(|id, node| !excluded.contains(id) && (*self == Goal::Restart || !self.accepts(&node.program)));
        let last = unreleased();
        Advice { obstacles: advise(map, found, &last).obstacles, ..advise(map, &pending, &last) }
    }

    /// The node that a rollback takes back although it is not ready or is behind, because it is the only obstacle.
    /// Its release may be why it does not recover, and restarting it costs no further replica.
    pub fn stuck_node(&self, look: &Look, excluded: &BTreeSet<u64>) -> Option<u64> {
        let Goal::Rollback(_) = self else { return None };
        let mut recovered = Look { map: look.map.clone(), found: look.found.clone() };
        let (&id, node) = recovered.found.iter_mut().find(|(_, node)| !node.ready || !node.behind.is_empty())?;
        node.ready = true;
        node.behind.clear();
        let advice = self.advise(&recovered, excluded);
        (advice.obstacles.is_empty() && advice.outdated.contains(&id)).then_some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::look;
    use super::*;
    use server::ClusterVersion;

    fn release(cluster_version_max: u32) -> Program {
        Program {
            version: format!("0.{cluster_version_max}.0"),
            cluster_version_max: ClusterVersion(cluster_version_max),
        }
    }

    #[test]
    fn each_goal_selects_its_nodes_and_the_leader_goes_last() {
        let mixed = look(1, [1, 2, 2]);
        let order = |goal: Goal, excluded: &[u64]| {
            let advice = goal.advise(&mixed, &excluded.iter().copied().collect());
            assert!(advice.obstacles.is_empty(), "{advice:?}");
            advice.outdated
        };
        assert_eq!(order(Goal::Upgrade(release(2)), &[]), [1]);
        assert_eq!(order(Goal::Rollback(release(2)), &[]), [3, 2]);
        assert_eq!(order(Goal::Restart, &[]), [3, 1, 2]);
        assert_eq!(order(Goal::Restart, &[3]), [1, 2]);
    }

    #[test]
    fn an_excluded_node_that_is_down_is_still_an_obstacle() {
        let mut look = look(1, [1, 1, 1]);
        look.found.remove(&3);
        assert_eq!(Goal::Restart.advise(&look, &[3].into()).obstacles, ["n3 does not answer"]);
    }

    #[test]
    fn a_rollback_begins_with_the_upgraded_node_that_is_stuck() {
        let stuck = |goal: Goal, not_ready: &[u64]| {
            let mut look = look(1, [1, 1, 2]);
            not_ready.iter().for_each(|id| look.found.get_mut(id).unwrap().ready = false);
            goal.stuck_node(&look, &BTreeSet::new())
        };
        assert_eq!(stuck(Goal::Rollback(release(2)), &[3]), Some(3));
        assert_eq!(stuck(Goal::Rollback(release(2)), &[1]), None);
        assert_eq!(stuck(Goal::Rollback(release(2)), &[1, 3]), None);
        assert_eq!(stuck(Goal::Restart, &[3]), None);
    }

    #[test]
    fn a_rollback_is_refused_once_the_upgrade_is_finished() {
        assert!(Goal::rollback(&look(1, [2, 2, 2]), release(2)).is_ok());
        let why = Goal::rollback(&look(2, [2, 2, 2]), release(2)).unwrap_err();
        assert!(why.starts_with("the upgrade to Polder 0.2.0 (cluster version 2) is finished"), "{why}");
        let mut patch_releases = look(2, [2, 2, 2]);
        let patch = Program { version: "0.2.1".to_owned(), cluster_version_max: ClusterVersion(2) };
        patch_releases.found.get_mut(&3).unwrap().program = patch.clone();
        assert!(Goal::rollback(&patch_releases, patch).is_ok());
    }
}
