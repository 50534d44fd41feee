//! Makes a node learn of a new shard in the wrong order: it fails to adopt a map in which the shard has formed, and then gets the one that
//! created it. Ordinary faults do that only once in thousands of seeds. See `Shape::late_maps`.

use cluster::ClusterMap;
use consensus::Restored;
use node::hosting::Host;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, ShardId};
use storage::{Applied, Store};

/// How long the maps are lost that make the node an initial member of a shard.
const LOST_FOR: Duration = Duration::from_secs(1);

/// The first lost map, and when the losses end.
#[derive(Default)]
pub(super) struct LateMaps(Option<(Arc<ClusterMap>, Mono)>);

impl LateMaps {
    /// The map that the node adopts in place of the newer `map`, if any.
    pub(super) fn deliver(
        &mut self,
        host: Host,
        current: &ClusterMap,
        map: &Arc<ClusterMap>,
        store: &Store,
        now: Mono,
    ) -> Option<Arc<ClusterMap>> {
        let bootstrapped = |map: &ClusterMap| {
            let new = map.shards.iter().filter(|(id, _)| !current.shards.contains_key(id));
            let own = new.filter(|(_, record)| record.may_bootstrap(host.node, host.engine));
            Vec::from_iter(own.map(|(id, _)| ShardId(*id)))
        };
        self.0.take_if(|(lost, _)| lost.version <= current.version);
        if !bootstrapped(map).is_empty() {
            let (_, until) = self.0.get_or_insert_with(|| (map.clone(), now + LOST_FOR));
            return (now >= *until).then(|| map.clone());
        }
        let Some((lost, _)) = self.0.take_if(|(lost, _)| lost.version < map.version) else { return Some(map.clone()) };
        for shard in bootstrapped(&lost).into_iter().filter(|shard| map.hosts(host.node, *shard)) {
            // What the failed adoption of `map` leaves behind. The engine may have a fault of its own.
            let empty = Applied { membership: Restored::joining().membership.encode(), ..Applied::default() };
            let _ = store.create_replica(shard, empty);
        }
        Some(lost)
    }
}
