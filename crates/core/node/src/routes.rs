//! The route table: which shard has each slot of each namespace, as one immutable value that is replaced with the cluster map.
//!
//! Invariant: the slot ranges of a Redis namespace's serving shards do not overlap.

use crate::extent::{Absorbed, Extent};
use crate::shared::ShardHandle;
use crate::siblings::Siblings;
use cluster::{ClusterMap, Feature, Freshness, Layout, Merging, NamespaceId, Request, Slot, SlotRange, Work};
use command::{Command, Fault, Scope};
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{
    AtomicU64,
    Ordering::{Acquire, Release},
};
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId, ShardMap};

/// The shard of every key, as one immutable value.
#[derive(Debug)]
pub struct RouteTable {
    /// The map it was made from.
    pub map: Arc<ClusterMap>,
    /// All shards, including forming ones.
    pub shards: ShardMap<Arc<ShardHandle>>,

    /// The serving shards of each namespace, in slot order.
    by_namespace: BTreeMap<NamespaceId, Vec<(SlotRange, Arc<ShardHandle>)>>,
    /// The shards that are about to take over slots in a split or merge.
    taking: Vec<Arc<ShardHandle>>,
    round_trips: RoundTrips,
}

/// The measured round trips to other nodes.
type RoundTrips = Arc<RwLock<BTreeMap<NodeId, Duration>>>;

impl RouteTable {
    /// Whether this node has a replica of a shard, and is not rebuilding it.
    #[must_use]
    pub fn has_intact_replica(&self, shard: ShardId) -> bool {
        self.shards.get(&shard).is_some_and(|handle| handle.local.is_some() && !handle.is_quarantined())
    }

    /// Builds the table, and updates each handle from `map`. Every shard of `map` must have its handle in `shards`.
    #[must_use]
    pub fn new(map: Arc<ClusterMap>, shards: impl Into<ShardMap<Arc<ShardHandle>>>) -> RouteTable {
        let shards = shards.into();
        let mut by_namespace: BTreeMap<NamespaceId, Vec<_>> = BTreeMap::new();
        let mut taking = Vec::new();
        let (mut children, mut absorbed) = (BTreeMap::new(), BTreeMap::new());
        for (id, record) in &map.shards {
            let (shard, slots) = (ShardId(*id), record.slots);
            children.extend(record.parent().map(|parent| (parent, (shard, slots))));
            absorbed.extend(record.merging.map(|Merging { into, number }| (into, Absorbed { shard, slots, number })));
        }
        for (id, handle) in &shards {
            // A shard that is not in the map is about to lose its replica.
            let Some(record) = map.shards.get(&id.0) else { continue };
            let extent = Extent {
                slots: record.slots,
                forming: record.forming.is_some(),
                child: children.get(&id.0).copied(),
                may_split: map.cluster_version.allows(Feature::Splits),
                merging: record.merging,
                absorbs: absorbed.get(&id.0).copied(),
                recovered: record.recovered,
                retention: record.retention,
            };
            handle.describe(extent, record.split_off || record.grown, &map);
            handle.set_restored_index(if record.is_hidden() { u64::MAX } else { record.restored_index });
            if record.is_hidden() {
                continue;
            }
            if extent.forming || extent.absorbs.is_some() {
                taking.push(handle.clone());
            }
            if !extent.forming {
                by_namespace.entry(record.namespace).or_default().push((record.slots, handle.clone()));
            }
        }
        for shards in by_namespace.values_mut() {
            shards.sort_by_key(|(slots, _)| slots.start);
            // Below cluster version 10, all etcd namespaces are shards of one namespace in the map.
            let is_apart = |pair: &[(SlotRange, Arc<ShardHandle>)]| {
                !pair[0].1.layout.is_redis() || pair[0].0.end < pair[1].0.start
            };
            assert!(shards.windows(2).all(is_apart), "a slot has at most one shard");
            if shards[0].1.layout == Layout::Colocated {
                Siblings::introduce(shards);
            }
        }
        RouteTable { map, shards, by_namespace, taking, round_trips: RoundTrips::default() }
    }

    /// The shard of a slot; a namespace that is not sharded has one shard for all of them.
    #[inline]
    #[must_use]
    pub fn shard(&self, namespace: NamespaceId, slot: Slot) -> Option<&Arc<ShardHandle>> {
        let (slots, shard) = match &self.by_namespace.get(&namespace)?[..] {
            [only] => only,
            shards => shards.get(shards.partition_point(|(slots, _)| slots.end < slot.0))?,
        };
        slots.contains(slot).then_some(shard)
    }

    /// The shard that has a slot, as far as this node knows. A shard that takes the slot over counts as soon as its local replica holds
    /// it. The map follows a moment later, at a different time on each node, and nodes that disagree would redirect a client back and
    /// forth.
    #[must_use]
    pub fn holder(&self, namespace: NamespaceId, slot: Slot) -> Option<&Arc<ShardHandle>> {
        self.new_holder(namespace, slot).or_else(|| self.shard(namespace, slot))
    }

    /// The shard that takes a slot over, once its local replica holds it.
    #[inline]
    #[must_use]
    pub fn new_holder(&self, namespace: NamespaceId, slot: Slot) -> Option<&Arc<ShardHandle>> {
        let holds = |shard: &&Arc<ShardHandle>| {
            shard.namespace == namespace && shard.held().is_some_and(|held| held.contains(slot))
        };
        self.taking.iter().find(holds)
    }

    /// Shards that serve a namespace, in slot order.
    pub fn shards_of(&self, namespace: NamespaceId) -> impl Iterator<Item = &Arc<ShardHandle>> {
        self.by_namespace.get(&namespace).into_iter().flatten().map(|(_, shard)| shard)
    }

    /// Whether a shard of a site has lacked a leader for `patience`. One is enough, since an idle leader does not notice a lost majority.
    #[must_use]
    pub fn is_site_down(&self, site: NamespaceId, now: Mono, patience: Duration) -> bool {
        self.shards_of(site).any(|shard| shard.leader().is_none() && now.since(shard.leaderless_since()) >= patience)
    }

    /// The copy of a namespace that a new connection to this node gets: the node's own site unless that is down, else the nearest.
    #[must_use]
    pub fn copy_for(&self, namespace: NamespaceId, node: NodeId, now: Mono, patience: Duration) -> NamespaceId {
        let Some(sites) = self.map.sites(namespace) else { return namespace };
        let round_trips = self.round_trips.read();
        let best = sites.serving().min_by_key(|(id, site)| {
            let is_own = self.map.nodes.get(&node.0).is_some_and(|node| site.contains(node));
            let leaders = self.shards_of(*id).filter_map(|shard| shard.leader());
            let distance = leaders.map(|leader| round_trips.get(&leader).copied().unwrap_or(Duration::MAX)).min();
            (
                self.is_site_down(*id, now, if is_own { patience } else { Duration::ZERO }),
                !is_own,
                distance.unwrap_or(Duration::MAX),
            )
        });
        best.map_or(namespace, |(id, _)| id)
    }

    /// All shards, except forming, hidden and removed ones.
    pub fn serving(&self) -> impl Iterator<Item = &Arc<ShardHandle>> {
        self.by_namespace.values().flatten().map(|(_, shard)| shard)
    }

    /// The log index to report with a reply that the local worker of a shard has just given; 0 if the replica has gone since.
    #[inline]
    #[must_use]
    pub fn reply_index(&self, shard: ShardId) -> u64 {
        self.shards.get(&shard).map_or(0, |handle| handle.reply_index(Freshness::Latest, handle.applied()))
    }

    /// The work for a command on all keys of a shard. Once shards can have split, it names the expected slots, so that none is missed.
    #[must_use]
    pub fn on_all_keys(&self, shard: ShardId, command: Command) -> Work {
        match self.map.shards.get(&shard.0) {
            Some(record) if self.map.next_shard > 0 => Work::Everywhere { command, slots: record.slots },
            _ => Work::Single(command),
        }
    }

    /// Redirects a request to the shard that has its slot, if the shard that it names has given the slot away.
    ///
    /// # Errors
    /// When the request covers all keys of a shard that was split since, or may have been: other shards would have to be asked too.
    pub fn follow_slots(&self, request: &mut Request) -> Result<(), Fault> {
        if self.map.next_shard == 0 {
            return Ok(());
        }
        let Some(record) = self.map.shards.get(&request.shard.0) else { return self.follow_retired(request) };
        match request.work.scope() {
            // Any shard of a `single` namespace can serve any request.
            _ if self.map.has_layout(record, Layout::Colocated) => Ok(()),
            Scope::Slot(slot) if !record.slots.contains(slot) => {
                // A request that was sent to a merge's target ahead of the map stays there, as do later requests.
                let is_left =
                    |s: &ShardHandle| s.extent().merging.is_some_and(|merging| merging.into == request.shard.0);
                let holder = self.shard(record.namespace, slot).filter(|holder| !is_left(holder));
                request.shard = holder.map_or(request.shard, |holder| holder.id);
                Ok(())
            }
            Scope::Slots(slots) if slots != record.slots => Err(Fault::NotLeader { leader: None }),
            // Made before any shard was split: see `on_all_keys`.
            Scope::Everything if self.map.has_layout(record, Layout::Sharded) => Err(Fault::NotLeader { leader: None }),
            _ => Ok(()),
        }
    }

    /// Whether a present or retired shard belongs to a sharded namespace, in which only requests for the same slot are ordered.
    pub(crate) fn is_sharded(&self, shard: ShardId) -> bool {
        let namespace = self.map.namespace_of(shard).and_then(|id| self.map.namespaces.get(&id));
        namespace.is_some_and(|namespace| namespace.layout == Layout::Sharded)
    }

    /// The same for a shard that the map does not have.
    fn follow_retired(&self, request: &mut Request) -> Result<(), Fault> {
        let Some(retired) = self.map.retired.get(&request.shard.0) else { return Ok(()) };
        let slot = match (request.work.scope(), &request.work) {
            (_, Work::Control(_)) => None,
            // The shard with its stored replies.
            _ if !self.is_sharded(request.shard) && !matches!(request.work, Work::Coordinate(_) | Work::Tree(_)) => {
                Some(Slot(retired.first_slot))
            }
            (Scope::Slot(slot), _) => Some(slot),
            (Scope::Nothing, Work::Transaction { .. } | Work::Unwatch) => Some(Slot(retired.first_slot)),
            _ => None,
        };
        let successor = slot.and_then(|slot| self.shard(retired.namespace, slot));
        request.shard = successor.ok_or(Fault::NotLeader { leader: None })?.id;
        Ok(())
    }
}

/// The current route table, replaced as a whole.
#[derive(Debug)]
pub struct Shared {
    /// This node.
    pub node: NodeId,
    version: AtomicU64,
    table: RwLock<Arc<RouteTable>>,
    round_trips: RoundTrips,
}

impl Shared {
    /// Starts with `table`.
    #[must_use]
    pub fn new(node: NodeId, table: RouteTable) -> Shared {
        Shared {
            node,
            version: AtomicU64::new(1),
            round_trips: table.round_trips.clone(),
            table: RwLock::new(Arc::new(table)),
        }
    }

    /// A number that changes when the table does: a connection keeps its `Arc` until then.
    #[inline]
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version.load(Acquire)
    }

    /// The current table.
    #[must_use]
    pub fn table(&self) -> Arc<RouteTable> {
        self.table.read().clone()
    }

    /// Publishes the measured round trips to other nodes.
    pub fn set_round_trips(&self, round_trips: BTreeMap<NodeId, Duration>) {
        *self.round_trips.write() = round_trips;
    }

    /// Sorts nodes by their round trip from here. Nodes without a measurement come last.
    pub fn sort_by_distance(&self, nodes: &mut [NodeId]) {
        let round_trips = self.round_trips.read();
        nodes.sort_by_key(|node| round_trips.get(node).copied().unwrap_or(Duration::MAX));
    }

    /// Replaces the table.
    pub fn replace(&self, table: RouteTable) {
        *self.table.write() = Arc::new(RouteTable { round_trips: self.round_trips.clone(), ..table });
        self.version.fetch_add(1, Release);
    }
}

/// One thread's copy of the route table, which takes no lock while the table stays the same. It keeps removed replicas in memory until
/// it is refreshed.
#[derive(Debug)]
pub struct CachedTable {
    version: u64,
    table: Arc<RouteTable>,
}

impl CachedTable {
    /// A copy of the current table.
    #[must_use]
    pub fn new(shared: &Shared) -> CachedTable {
        CachedTable { version: shared.version(), table: shared.table() }
    }

    /// The current table.
    #[inline]
    pub fn refresh(&mut self, shared: &Shared) -> &RouteTable {
        if self.version != shared.version() {
            *self = CachedTable::new(shared);
        }
        &self.table
    }
}
