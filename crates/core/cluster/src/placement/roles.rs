//! The steps that follow from node roles.

use super::{Planner, Rules, Seen, Step, swapped};
use crate::admin_command::AdminCommand;
use crate::map::{ClusterMap, ShardRecord};

/// Removes the gateways that have been unreachable for `Rules::repair_after`. That moves no data, so neither a pause nor other moves delay it.
pub(super) fn remove_dead_gateways(map: &ClusterMap, seen: Seen<'_>, rules: &Rules) -> impl Iterator<Item = Step> {
    let dead = seen
        .unreachable
        .iter()
        .filter(|(node, unreachable)| map.is_gateway(**node) && **unreachable >= rules.repair_after);
    dead.map(|(node, unreachable)| Step {
        order: AdminCommand::RemoveNode { node: *node },
        reason: format!("gateway {node} has been unreachable for {} s and is removed", unreachable.as_secs()),
    })
}

impl Planner<'_> {
    /// Moves a replica off a node whose role does not allow it, or from a storage node to a node meant for the system shard.
    pub(super) fn roles(&mut self, id: u32, shard: &ShardRecord) -> Option<Step> {
        let map = self.map;
        let reason =
            |from: u64, to: u64| format!("node {from} has the role {}; node {to} takes its replica", map.role(from));
        if let Some(from) =
            shard.replicas.iter().copied().find(|node| !map.topology().role_allows(*node, shard.namespace))
        {
            return self.replace(id, shard, from, |to| reason(from, to));
        }
        let mut substitutes =
            shard.replicas.iter().copied().filter(|node| map.topology().is_substitute(*node, shard.namespace));
        let (from, to) = substitutes.find_map(|from| {
            let to = self.best_move(shard, from, |to, _| !map.topology().is_substitute(to, shard.namespace))?;
            Some((from, to))
        })?;
        Some(self.step(id, shard, swapped(shard, from, to), reason(from, to)))
    }
}
