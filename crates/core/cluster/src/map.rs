//! The cluster map: nodes, namespaces and shards, as one versioned value held in the system shard.

use crate::admission::{Admission, is_zero};
use crate::alerts::AlertPolicy;
use crate::audit::AuditPolicy;
use crate::backup::Backups;
use crate::keyspace::Retention;
use crate::merge::Merging;
use crate::namespace::{Layout, NamespaceId, NamespaceRecord};
use crate::placement::Decided;
use crate::privacy::PrivacyPolicy;
use crate::quota::Quotas;
use crate::restore::RestoreRecord;
use crate::role::Role;
use crate::scaling::Policy;
use crate::unknown::Unknown;
use crate::version::{ClusterVersion, Rise};
use crate::{SLOT_COUNT, SlotRange};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use stdx::{NodeId, ShardId};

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
    /// etcd's protocol; empty in maps of clusters that were founded without it.
    #[serde(default)]
    pub etcd: String,
    /// Failure domain; empty when unknown.
    #[serde(default)]
    pub zone: String,
    /// Where its data is, as far as rules of residency care; empty when unknown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub region: String,
    /// The version of the map with which its data directory joined; 0 for an initial member's. A directory with a lower one was replaced.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub joined: u64,
    /// Drawn when the node's engine was created, so that it tells whether the node still knows what it promised in groups that were
    /// founded since. 0 where that was not heard yet.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub engine: u64,
    /// Which replicas it may hold.
    #[serde(default, skip_serializing_if = "Role::is_all")]
    pub role: Role,
}

impl NodeRecord {
    /// An initial member in no known zone, which is reached at these ports of one host: for peers, Redis, Redis Cluster, HTTP and etcd.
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

    /// The form in which it travels.
    #[must_use]
    pub fn to_json(&self) -> Bytes {
        serde_json::to_vec(self).expect("strings always have a JSON form").into()
    }

    /// Reads what `to_json` wrote.
    ///
    /// # Errors
    /// What is wrong with it, in words.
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

/// How a shard comes to be in a cluster that runs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Forming {
    /// The shard that holds the slots until then; `None` where the new one begins empty, and is formed as soon as it has a leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<u32>,
    /// The nodes that may found the group, with the numbers of their engines. Each does so once: one that lost its engine has another.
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
    /// Whether other nodes may still belong to the group: until its leader has said that the members are those of `replicas`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub moving: bool,
    /// The members when the move began, while it lasts: without a majority of them nobody can carry it out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub from: Vec<u64>,
    /// Set until it serves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forming: Option<Forming>,
    /// It comes of another shard: a replica whose state does not say which slots it holds has not got them yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub split_off: bool,
    /// It began empty after the cluster was founded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub created: bool,
    /// Another shard was merged into it: a replica whose state does not say which slots it holds lacks some.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub grown: bool,
    /// Set while it gives all its slots to its neighbour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub merging: Option<Merging>,
    /// The number of the latest recovery in which it went on from one survivor: after that it holds what the map says, whatever its log did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovered: Option<u32>,
    /// The name of the coordination keyspace that it is; the default one needs none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<String>,
    /// How much it keeps as a coordination keyspace.
    #[serde(default, skip_serializing_if = "Retention::is_unsaid")]
    pub retention: Retention,
    /// The restore that is loading it. Until that is published, the shard is hidden from clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<u32>,
    /// If it was restored, a log index at which it is complete. A replica that has applied less serves nothing.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub restored_index: u64,
}

/// What is remembered of a shard whose slots another one has.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Retired {
    /// The namespace that it belonged to.
    pub namespace: NamespaceId,
    /// The first of its slots.
    pub first_slot: u16,
    /// Whether the cluster was founded with it.
    pub founded: bool,
}

/// Of the shards that came and went, so many are remembered: requests that name one are under way for seconds.
const RETIRED_MAX: usize = 64;

impl ShardRecord {
    /// A shard as a cluster is founded with it.
    #[must_use]
    pub fn new(namespace: NamespaceId, slots: SlotRange, replicas: Vec<u64>) -> ShardRecord {
        ShardRecord {
            namespace,
            slots,
            replicas,
            epoch: 1,
            moving: false,
            from: Vec::new(),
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

    fn is_founded(&self) -> bool {
        !self.split_off && !self.created
    }

    /// Whether a node with this engine, which holds nothing of the shard, may found its group. Any other one joins it.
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
    /// Nodes that shall hold nothing any more.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub draining: BTreeSet<u64>,
    /// Whether placement takes no step, also none to repair or to drain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub placement_paused: bool,
    /// What the number of nodes follows, if it is not a person.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scaling: Option<Policy>,
    /// Who may become a node.
    #[serde(default, skip_serializing_if = "Admission::is_plain")]
    pub admission: Admission,
    /// What all nodes can read, and so may be written and said.
    #[serde(rename = "level", default, skip_serializing_if = "ClusterVersion::is_first")]
    pub cluster_version: ClusterVersion,
    /// Where the level is to rise, until it is there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rise: Option<Rise>,
    /// The number of the next shard or merge; 0 where shards never changed. No number is used twice, because its nodes may remember it.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub next_shard: u32,
    /// Shards whose slots others have, by number.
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
    /// What a later version wrote and this one has no field for.
    #[serde(skip)]
    pub(crate) unknown: Unknown,
}

impl ClusterMap {
    /// The form in which it is stored and travels.
    #[must_use]
    pub fn to_json(&self) -> Bytes {
        self.unknown.encode_with(self).expect("numbers, strings and lists always have a JSON form").into()
    }

    /// Reads what `to_json` wrote, here or in another version: what this one does not know stays in the map.
    ///
    /// # Errors
    /// What is wrong with it, in words.
    pub fn from_json(json: &[u8]) -> Result<ClusterMap, String> {
        let (mut map, unknown): (ClusterMap, Unknown) =
            Unknown::decode(json).map_err(|e| format!("the cluster map does not decode: {e}"))?;
        map.unknown = unknown;
        Ok(map)
    }

    /// Shards that serve a namespace, by number.
    pub fn shards_of(&self, namespace: NamespaceId) -> impl Iterator<Item = (ShardId, &ShardRecord)> {
        let serves = move |s: &ShardRecord| s.namespace == namespace && s.parent().is_none() && !s.is_hidden();
        self.shards.iter().filter(move |(_, s)| serves(s)).map(|(id, s)| (ShardId(*id), s))
    }

    /// The shard that is being formed out of another one.
    #[must_use]
    pub fn child_of(&self, shard: ShardId) -> Option<(ShardId, &ShardRecord)> {
        self.shards.iter().find(|(_, s)| s.parent() == Some(shard.0)).map(|(id, s)| (ShardId(*id), s))
    }

    /// Whether a shard is no more: it was given up, merged or deleted, and nobody needs its replicas.
    #[must_use]
    pub fn is_gone(&self, shard: ShardId) -> bool {
        shard.0 < self.next_shard && !self.shards.contains_key(&shard.0)
    }

    /// The shards with which the cluster was founded, each with its namespace and its first slot, which stay as they are.
    pub fn founded(&self) -> impl Iterator<Item = (u32, NamespaceId, u16)> {
        let present =
            self.shards.iter().filter(|(_, s)| s.is_founded()).map(|(id, s)| (*id, s.namespace, s.slots.start));
        let retired = self.retired.iter().filter(|(_, s)| s.founded).map(|(id, s)| (*id, s.namespace, s.first_slot));
        present.chain(retired).collect::<BTreeSet<_>>().into_iter()
    }

    /// The namespace of a shard, also of one that retired lately.
    #[must_use]
    pub fn namespace_of(&self, shard: ShardId) -> Option<NamespaceId> {
        self.shards.get(&shard.0).map(|s| s.namespace).or_else(|| self.retired.get(&shard.0).map(|s| s.namespace))
    }

    /// Whether a shard's namespace has this layout.
    #[must_use]
    pub fn has_layout(&self, shard: &ShardRecord, layout: Layout) -> bool {
        self.namespaces.get(&shard.namespace).is_some_and(|namespace| namespace.layout == layout)
    }

    /// Whether a node's role and region allow it a replica of a namespace.
    #[must_use]
    pub fn may_hold(&self, node: u64, namespace: NamespaceId) -> bool {
        self.role_allows(node, namespace) && self.is_in_regions(node, namespace)
    }

    /// Whether a node is in one of the regions that a namespace is kept in.
    pub(crate) fn is_in_regions(&self, node: u64, namespace: NamespaceId) -> bool {
        let regions = self.namespaces.get(&namespace).map(|n| &n.regions).filter(|regions| !regions.is_empty());
        regions.is_none_or(|regions| self.nodes.get(&node).is_some_and(|node| regions.contains(&node.region)))
    }

    /// A number that no shard and no merge has had.
    pub(crate) fn next_number(&mut self) -> u32 {
        let number = self.peek_number();
        self.next_shard = number + 1;
        number
    }

    /// The number that `next_number` returns next.
    pub(crate) fn peek_number(&self) -> u32 {
        self.shards.last_key_value().map_or(0, |(last, _)| last + 1).max(self.next_shard)
    }

    /// Takes a shard off the map whose slots another one has.
    pub(crate) fn retire(&mut self, shard: u32) {
        let Some(record) = self.shards.remove(&shard) else { return };
        let passing: Vec<u32> = self.retired.iter().filter(|(_, s)| !s.founded).map(|(id, _)| *id).collect();
        if passing.len() >= RETIRED_MAX {
            self.retired.remove(&passing[0]);
        }
        let (namespace, first_slot) = (record.namespace, record.slots.start);
        self.retired.insert(shard, Retired { namespace, first_slot, founded: record.is_founded() });
    }

    /// The namespace with this name.
    #[must_use]
    pub fn namespace(&self, name: &str) -> Option<(NamespaceId, &NamespaceRecord)> {
        self.namespaces.iter().find(|(_, n)| n.name == name && !n.hidden).map(|(id, n)| (*id, n))
    }

    /// Whether `node` holds a replica of `shard`.
    #[must_use]
    pub fn hosts(&self, node: NodeId, shard: ShardId) -> bool {
        self.shards.get(&shard.0).is_some_and(|s| s.replicas.contains(&node.0))
    }
}

/// Number of replicas of every shard of a new cluster that has at least so many nodes.
const REPLICATION_FACTOR: usize = 3;
/// Shards of the sharded namespace of a new cluster, unless it is told otherwise.
pub const SHARDS_DEFAULT: u16 = 16;
/// The most shards of a namespace: four slots each.
pub const SHARDS_MAX: u16 = SLOT_COUNT / 4;

/// Divides all slots into `count` ranges of nearly equal size.
pub(crate) fn even_slots(count: u16) -> impl Iterator<Item = SlotRange> {
    let first_slot = move |i: u16| (u32::from(i) * u32::from(SLOT_COUNT) / u32::from(count)) as u16;
    (0..count).map(move |i| SlotRange { start: first_slot(i), end: first_slot(i + 1) - 1 })
}

/// The map of a new cluster of `nodes`: the system shard, namespace `default` (co-located, one shard), namespace
/// `cluster` (sharded over `sharded`, at least one and at most `SHARDS_MAX`) and namespace `coordination` (one keyspace), replicas and preferred leaders spread round-robin. A pure function, so that every node
/// of a statically configured cluster starts from the same map. Its level is the latest one.
///
/// It does not look at zones or roles, which an initial member may know of itself only: two that differed about the voters of a shard could each elect
/// a leader. Placement moves the replicas as soon as the cluster runs.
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
            for slot in 0..SLOT_COUNT {
                let owners = map.shards_of(2).filter(|(_, s)| s.slots.start <= slot && slot <= s.slots.end).count();
                assert_eq!(owners, 1, "slot {slot} of {n} nodes");
            }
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
