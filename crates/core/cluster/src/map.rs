//! The cluster map: nodes, namespaces and shards, as one versioned value held in the system shard. The module `invariants` states
//! what holds for every map.
//!
//! The map's own methods read and change its nodes, namespaces and shards. A feature's methods are on the type of its field, such as
//! [`Backups`] or [`Quotas`], and get the tables that they need as arguments.

use crate::admission::{Admission, is_zero};
use crate::alerts::AlertPolicy;
use crate::audit::AuditPolicy;
use crate::backup::Backups;
use crate::keyspace::Retention;
use crate::merge::Merging;
use crate::namespace::{Layout, NamespaceId, NamespaceRecord, named};
use crate::placement::Decided;
use crate::privacy::PrivacyPolicy;
use crate::quota::Quotas;
use crate::restore::RestoreRecord;
use crate::role::Role;
use crate::scaling::Policy;
use crate::topology::Topology;
use crate::unknown::Unknown;
use crate::version::{ClusterVersion, Rise};
use crate::{SLOT_COUNT, SlotRange};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use stdx::{NodeId, ShardId};

/// [`ClusterMap::nodes`].
pub(crate) type Nodes = BTreeMap<u64, NodeRecord>;
/// [`ClusterMap::shards`].
pub(crate) type Shards = BTreeMap<u32, ShardRecord>;

/// A node as others reach it. Addresses are `host:port`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Where peers connect.
    pub peer: String,
    /// Redis protocol, co-located namespace.
    pub redis: String,
    /// Redis Cluster protocol, sharded namespace.
    pub redis_cluster: String,
    /// Health, readiness and status over HTTP.
    pub http: String,
    /// etcd's protocol; empty in maps of clusters that were bootstrapped without it.
    #[serde(default)]
    pub etcd: String,
    /// Failure domain within its region; empty when unknown.
    #[serde(default)]
    pub zone: String,
    /// Its region; empty when unknown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub region: String,
    /// The map version at which its data directory joined; 0 for an initial member. A directory with a lower one was replaced.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub joined: u64,
    /// A random ID of the node's engine, which shows whether the node still has its Raft state of groups bootstrapped since the
    /// engine was created. 0 until it is reported.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub engine: u64,
    /// Which replicas it may hold.
    #[serde(default, skip_serializing_if = "Role::is_all")]
    pub role: Role,
}

impl NodeRecord {
    /// An initial member without a zone, at these ports of one host: peer, Redis, Redis Cluster, HTTP and etcd.
    #[must_use]
    pub fn at(host: &str, ports: [u16; 5]) -> NodeRecord {
        let [peer, redis, redis_cluster, http, etcd] = ports.map(|port| format!("{host}:{port}"));
        NodeRecord {
            peer,
            redis,
            redis_cluster,
            http,
            etcd,
            zone: String::new(),
            region: String::new(),
            joined: 0,
            engine: 0,
            role: Role::All,
        }
    }

    /// The wire encoding.
    #[must_use]
    pub fn to_json(&self) -> Bytes {
        serde_json::to_vec(self).expect("strings always have a JSON form").into()
    }

    /// Reads what `to_json` wrote.
    ///
    /// # Errors
    /// The reason why it does not decode.
    pub fn from_json(json: &[u8]) -> Result<NodeRecord, String> {
        serde_json::from_slice(json).map_err(|e| format!("the record of a node does not decode: {e}"))
    }

    /// Every address.
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        [&self.peer, &self.redis, &self.redis_cluster, &self.http, &self.etcd].into_iter().map(String::as_str)
    }

    /// An address that both records have.
    pub(crate) fn shared_address(&self, other: &NodeRecord) -> Option<&str> {
        self.addresses().find(|a| !a.is_empty() && other.addresses().any(|b| b == *a))
    }
}

/// The form of a range of slots in the map.
#[derive(Serialize, Deserialize)]
#[serde(remote = "SlotRange")]
pub(crate) struct SlotRangeForm {
    start: u16,
    end: u16,
}

/// The state of a shard that is being created in a running cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Forming {
    /// The shard that holds the slots until then; `None` if the new shard begins empty, and is formed once it has a leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<u32>,
    /// The nodes that may bootstrap the group, with their engine IDs. Each does so once: a node that lost its engine has another
    /// ID.
    #[serde(rename = "founders")]
    pub initial_members: BTreeMap<u64, u64>,
}

/// One shard.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShardRecord {
    /// The namespace it belongs to.
    pub namespace: NamespaceId,
    /// Its slots (all of them for an unsharded namespace).
    #[serde(with = "SlotRangeForm")]
    pub slots: SlotRange,
    /// The nodes that shall hold a replica; the first is the preferred leader.
    pub replicas: Vec<u64>,
    /// Rises with every change of `replicas`.
    pub epoch: u64,
    /// Whether other nodes may still be members: set until the leader reports that the members equal `replicas`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub moving: bool,
    /// During a move, the members at its start. The move needs a majority of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub from: Vec<u64>,
    /// The term of the leader that may change the members (`AdminCommand::ClaimMove`); 0 for none.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub claimed_term: u64,
    /// Set until it serves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forming: Option<Forming>,
    /// Whether a split created it. A replica whose state records no slots has then not received them yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub split_off: bool,
    /// Whether it was created empty after the cluster's bootstrap.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub created: bool,
    /// Whether another shard was merged into it. A replica whose state records no slots then lacks some.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub grown: bool,
    /// Set while it is being merged into its neighbour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub merging: Option<Merging>,
    /// The number of its latest recovery from a single survivor. After that, the map overrides its log on which slots it holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovered: Option<u32>,
    /// Its name as an etcd keyspace; `None` for the default one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<String>,
    /// Its limits as an etcd keyspace.
    #[serde(default, skip_serializing_if = "Retention::is_default")]
    pub retention: Retention,
    /// The restore that is loading it. Until that is published, the shard is hidden from clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<u32>,
    /// If it was restored, a log index at which it is complete. A replica that has applied less serves nothing.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub restored_index: u64,
}

/// The record of a shard whose slots have passed to another shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Retired {
    /// The namespace that it belonged to.
    pub namespace: NamespaceId,
    /// The first of its slots.
    pub first_slot: u16,
    /// Whether it was created at the cluster's bootstrap.
    pub founded: bool,
}

/// Limit on retired shards, besides those of the bootstrap. Requests that name one are in flight for only seconds.
const RETIRED_MAX: usize = 64;

impl ShardRecord {
    /// A shard as it is at the cluster's bootstrap.
    #[must_use]
    pub fn new(namespace: NamespaceId, slots: SlotRange, replicas: Vec<u64>) -> ShardRecord {
        ShardRecord {
            namespace,
            slots,
            replicas,
            epoch: 1,
            moving: false,
            from: Vec::new(),
            claimed_term: 0,
            forming: None,
            split_off: false,
            created: false,
            grown: false,
            merging: None,
            recovered: None,
            keyspace: None,
            retention: Retention::default(),
            restore: None,
            restored_index: 0,
        }
    }

    /// Whether a restore is loading it.
    #[must_use]
    pub fn is_hidden(&self) -> bool {
        self.restore.is_some()
    }

    /// The shard that serves its slots while it is being formed.
    #[must_use]
    pub fn parent(&self) -> Option<u32> {
        self.forming.as_ref()?.from
    }

    fn is_bootstrapped(&self) -> bool {
        !self.split_off && !self.created
    }

    /// Whether a node with this engine and no state of the shard may bootstrap its group. Any other node joins it.
    #[must_use]
    pub fn may_bootstrap(&self, node: NodeId, engine: u64) -> bool {
        engine != 0
            && self.forming.as_ref().is_some_and(|forming| forming.initial_members.get(&node.0) == Some(&engine))
    }
}

/// Everything a node must know to route.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ClusterMap {
    /// Rises with every change.
    pub version: u64,
    /// Nodes by number.
    pub nodes: BTreeMap<u64, NodeRecord>,
    /// Namespaces by number.
    pub namespaces: BTreeMap<NamespaceId, NamespaceRecord>,
    /// Shards by number.
    pub shards: BTreeMap<u32, ShardRecord>,
    /// Nodes that are being drained of all replicas.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub draining: BTreeSet<u64>,
    /// Whether placement takes no step, also none to repair or to drain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub placement_paused: bool,
    /// The autoscaling policy; `None` if an operator chooses the number of nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scaling: Option<Policy>,
    /// Join tokens, and whether they are required.
    #[serde(default, skip_serializing_if = "Admission::is_plain")]
    pub admission: Admission,
    /// Determines the formats and messages that may be used, because all nodes can read them.
    #[serde(rename = "level", default, skip_serializing_if = "ClusterVersion::is_first")]
    pub cluster_version: ClusterVersion,
    /// The pending raise of the cluster version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rise: Option<Rise>,
    /// The number of the next shard or merge; 0 if shards never changed. No number is reused, because nodes may remember it.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub next_shard: u32,
    /// Shards whose slots have passed to other shards, by number.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub retired: BTreeMap<u32, Retired>,
    /// The latest steps of placement, by the version that each led to.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub decided: BTreeMap<u64, Decided>,
    /// What each node adds to a namespace's port, so that nodes on one host do not collide. Assigned once a namespace has a port.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub port_offsets: BTreeMap<u64, u16>,
    /// The backup jobs.
    #[serde(default, skip_serializing_if = "Backups::is_unused")]
    pub backups: Backups,
    /// The backup schedule, while it is paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_schedule: Option<crate::PausedSchedule>,
    /// The time of an erasure that a standby had applied but not purged at its promotion, until it is purged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unpurged_erasure_ms: Option<u64>,
    /// The clusters that this one was rebuilt from, by [`Backups::source`], each with the restored time in milliseconds.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub restored_from: BTreeMap<u64, u64>,
    /// What the audit log records and keeps.
    #[serde(default, skip_serializing_if = "AuditPolicy::is_default")]
    pub audit: AuditPolicy,
    /// The thresholds and silences of the built-in alerts.
    #[serde(default, skip_serializing_if = "AlertPolicy::is_default")]
    pub alerts: AlertPolicy,
    /// The quotas of namespaces and users.
    #[serde(default, skip_serializing_if = "Quotas::is_default")]
    pub quotas: Quotas,
    /// Privacy rules and legal holds.
    #[serde(default, skip_serializing_if = "PrivacyPolicy::is_default")]
    pub privacy: PrivacyPolicy,
    /// The running restores. Their numbers are drawn from those of shards.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub restores: BTreeMap<u32, RestoreRecord>,
    /// When the names of namespaces were last deleted.
    #[serde(default, skip_serializing_if = "crate::Deletions::is_default")]
    pub deletions: crate::Deletions,
    /// Fields of a later release, which are preserved.
    #[serde(skip)]
    pub(crate) unknown: Unknown,
}

impl ClusterMap {
    /// The stored and wire encoding.
    #[must_use]
    pub fn to_json(&self) -> Bytes {
        self.unknown.encode_with(self).expect("numbers, strings and lists always have a JSON form").into()
    }

    /// Decodes the `to_json` of any release, and preserves unknown fields.
    ///
    /// # Errors
    /// The reason why it does not decode.
    pub fn from_json(json: &[u8]) -> Result<ClusterMap, String> {
        let (mut map, unknown): (ClusterMap, Unknown) =
            Unknown::decode(json).map_err(|e| format!("the cluster map does not decode: {e}"))?;
        map.unknown = unknown;
        Ok(map)
    }

    /// Shards that serve a namespace, by number.
    pub fn shards_of(&self, namespace: NamespaceId) -> impl Iterator<Item = (ShardId, &ShardRecord)> {
        serving(&self.shards, namespace)
    }

    /// Whether a shard was abandoned, merged or deleted, so that its replicas are not needed.
    #[must_use]
    pub fn is_gone(&self, shard: ShardId) -> bool {
        shard.0 < self.next_shard && !self.shards.contains_key(&shard.0)
    }

    /// The shards of the cluster's bootstrap, each with its namespace and first slot, which never change.
    pub fn founded(&self) -> impl Iterator<Item = (u32, NamespaceId, u16)> {
        let present =
            self.shards.iter().filter(|(_, s)| s.is_bootstrapped()).map(|(id, s)| (*id, s.namespace, s.slots.start));
        let retired = self.retired.iter().filter(|(_, s)| s.founded).map(|(id, s)| (*id, s.namespace, s.first_slot));
        present.chain(retired).collect::<BTreeSet<_>>().into_iter()
    }

    /// The namespace of a shard, even if it has recently retired.
    #[must_use]
    pub fn namespace_of(&self, shard: ShardId) -> Option<NamespaceId> {
        self.shards.get(&shard.0).map(|s| s.namespace).or_else(|| self.retired.get(&shard.0).map(|s| s.namespace))
    }

    /// Whether a shard's namespace has this layout.
    #[must_use]
    pub fn has_layout(&self, shard: &ShardRecord, layout: Layout) -> bool {
        self.namespaces.get(&shard.namespace).is_some_and(|namespace| namespace.layout == layout)
    }

    /// Allocates a number that no shard or merge has had.
    pub(crate) fn next_number(&mut self) -> u32 {
        let number = self.peek_number();
        self.next_shard = number + 1;
        number
    }

    /// The number that `next_number` returns next.
    pub(crate) fn peek_number(&self) -> u32 {
        self.shards.last_key_value().map_or(0, |(last, _)| last + 1).max(self.next_shard)
    }

    /// Removes a shard whose slots have passed to another shard.
    pub(crate) fn retire(&mut self, shard: u32) {
        let Some(record) = self.shards.remove(&shard) else { return };
        let passing: Vec<u32> = self.retired.iter().filter(|(_, s)| !s.founded).map(|(id, _)| *id).collect();
        if passing.len() >= RETIRED_MAX {
            self.retired.remove(&passing[0]);
        }
        let (namespace, first_slot) = (record.namespace, record.slots.start);
        self.retired.insert(shard, Retired { namespace, first_slot, founded: record.is_bootstrapped() });
    }

    /// The namespace with this name.
    #[must_use]
    pub fn namespace(&self, name: &str) -> Option<(NamespaceId, &NamespaceRecord)> {
        named(&self.namespaces, name)
    }

    /// Whether `node` holds a replica of `shard`.
    #[must_use]
    pub fn hosts(&self, node: NodeId, shard: ShardId) -> bool {
        self.shards.get(&shard.0).is_some_and(|s| s.replicas.contains(&node.0))
    }

    /// How many shards have a replica on a node, or may have one because they are moving. At zero the node can be switched off.
    #[must_use]
    pub fn held(&self, node: u64) -> usize {
        if self.is_gateway(node) {
            return 0;
        }
        self.shards.values().filter(|s| s.moving || s.replicas.contains(&node)).count()
    }

    /// Which nodes may hold which namespaces.
    #[must_use]
    pub fn topology(&self) -> Topology<'_> {
        let ClusterMap { nodes, draining, namespaces, cluster_version, .. } = self;
        Topology { nodes, draining, namespaces, cluster_version: *cluster_version }
    }

    /// The cluster version that a joining node must support.
    #[must_use]
    pub fn required(&self) -> ClusterVersion {
        self.rise.as_ref().map_or(self.cluster_version, |rise| rise.to.max(self.cluster_version))
    }

    /// The pending cluster version, if the node has not acknowledged it and supports it. `cluster_version_max` is the highest that it supports.
    #[must_use]
    pub fn unacknowledged_version(&self, node: u64, cluster_version_max: ClusterVersion) -> Option<ClusterVersion> {
        let rise = self.rise.as_ref().filter(|_| self.nodes.contains_key(&node))?;
        (!rise.promised.contains(&node) && rise.to <= cluster_version_max).then_some(rise.to)
    }
}

/// The shards that serve a namespace, by number.
pub(crate) fn serving(shards: &Shards, namespace: NamespaceId) -> impl Iterator<Item = (ShardId, &ShardRecord)> {
    let serves = move |s: &ShardRecord| s.namespace == namespace && s.parent().is_none() && !s.is_hidden();
    shards.iter().filter(move |(_, s)| serves(s)).map(|(id, s)| (ShardId(*id), s))
}

/// The replication factor of a new cluster, if it has that many nodes.
const REPLICATION_FACTOR: usize = 3;
/// The default number of shards of a sharded namespace.
pub const SHARDS_DEFAULT: u16 = 16;
/// The most shards of a namespace: four slots each.
pub const SHARDS_MAX: u16 = SLOT_COUNT / 4;

/// Divides all slots into `count` ranges of nearly equal size.
pub(crate) fn even_slots(count: u16) -> impl Iterator<Item = SlotRange> {
    let first_slot = move |i: u16| (u32::from(i) * u32::from(SLOT_COUNT) / u32::from(count)) as u16;
    (0..count).map(move |i| SlotRange { start: first_slot(i), end: first_slot(i + 1) - 1 })
}

/// The map of a new cluster of `nodes`, at the latest cluster version: the system shard and the namespaces `default` (one shard),
/// `cluster` (`sharded` shards, clamped to `1..=SHARDS_MAX`) and `coordination` (one keyspace). Replicas and preferred leaders
/// are spread round-robin. A pure function, so every node of a statically configured cluster starts from the same map.
///
/// It ignores zones and roles, because an initial member may know only its own: two nodes that disagreed on a shard's voters
/// could each elect a leader. Placement moves the replicas as soon as the cluster runs.
#[must_use]
pub fn bootstrap(nodes: BTreeMap<u64, NodeRecord>, sharded: u16) -> ClusterMap {
    let sharded = sharded.clamp(1, SHARDS_MAX);
    let ids: Vec<u64> = nodes.keys().copied().collect();
    let factor = REPLICATION_FACTOR.min(ids.len());
    let record = |namespace, slots, first: usize| {
        ShardRecord::new(namespace, slots, (0..factor).map(|i| ids[(first + i) % ids.len()]).collect())
    };
    let all = SlotRange::ALL;
    let mut shards = BTreeMap::from([(0, record(0, all, 0)), (1, record(1, all, 0))]);
    for (i, slots) in (0..sharded).zip(even_slots(sharded)) {
        shards.insert(u32::from(i) + 2, record(2, slots, usize::from(i) % ids.len()));
    }
    shards.insert(u32::from(sharded) + 2, record(3, all, 0));
    let namespace = |name: &str, layout| NamespaceRecord::new(name, layout, factor as u8);
    ClusterMap {
        version: 1,
        nodes,
        namespaces: BTreeMap::from([
            (0, namespace("system", Layout::System)),
            (1, namespace("default", Layout::Colocated)),
            (2, namespace("cluster", Layout::Sharded)),
            (3, namespace("coordination", Layout::Coordination)),
        ]),
        shards,
        cluster_version: ClusterVersion::LATEST,
        ..ClusterMap::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::node;

    fn nodes(n: u64) -> BTreeMap<u64, NodeRecord> {
        (1..=n).map(|i| (i, node(i, ""))).collect()
    }

    #[test]
    fn every_slot_has_exactly_one_shard() {
        for (n, shards) in [(1, 1), (2, 16), (3, 7), (5, SHARDS_MAX)] {
            let map = bootstrap(nodes(n), shards);
            assert_eq!(map.shards_of(2).count(), usize::from(shards));
            let mut owned = Vec::from_iter(map.shards_of(2).flat_map(|(_, s)| s.slots.start..=s.slots.end));
            owned.sort_unstable();
            assert!(owned.into_iter().eq(0..SLOT_COUNT), "{shards} shards on {n} nodes");
        }
    }

    #[test]
    fn founders_agree_whatever_they_know_of_zones() {
        let in_zones = crate::testing::map(&["a", "a", "b", "b", "c", "c"]);
        assert_eq!(in_zones.shards, bootstrap(nodes(6), SHARDS_DEFAULT).shards);
    }

    #[test]
    fn replicas_and_preferred_leaders_are_spread() {
        let map = bootstrap(nodes(5), SHARDS_DEFAULT);
        let mut led = BTreeMap::new();
        for (_, s) in map.shards_of(2) {
            assert_eq!(s.replicas.len(), 3);
            *led.entry(s.replicas[0]).or_insert(0) += 1;
        }
        assert!(led.values().all(|n| (3..=4).contains(n)), "{led:?}");
    }
}
