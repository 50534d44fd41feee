//! Admin commands: requested changes of the cluster map. They travel as JSON to the leader of the system shard, which applies
//! each to its current map or refuses it.

mod refusal;

pub use refusal::Refusal;

use crate::admission::{Invitation, Token};
use crate::alerts::AlertChange;
use crate::audit::AuditChange;
use crate::backup::BackupChange;
use crate::keyspace::Retention;
use crate::map::{ClusterMap, NodeRecord, ShardRecord};
use crate::namespace::{DEFAULT_NAMESPACE, Layout, NamespaceRecord, NamespaceSettings, SiteChange};
use crate::privacy::PrivacyChange;
use crate::quota::QuotaChange;
use crate::refused::Refused;
use crate::restore::RestoreChange;
use crate::scaling::Policy;
use crate::version::ClusterVersion;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use stdx::WallMs;

/// Limit on the nodes of a cluster, which form a full mesh.
pub const NODES_MAX: usize = 128;
/// Limit on the replication factor.
pub const REPLICAS_MAX: u8 = 7;

/// One change of the map.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "kebab-case", deny_unknown_fields)]
pub enum AdminCommand {
    /// Assigns the replicas of a shard. The first is the preferred leader.
    Place {
        /// The shard.
        shard: u32,
        /// The nodes.
        replicas: Vec<u64>,
        /// The epoch of the record that this replaces. The command is refused if another change came first.
        epoch: u64,
    },
    /// From a shard's leader: the group's members match its record of this epoch.
    Placed {
        /// The shard.
        shard: u32,
        /// The epoch.
        epoch: u64,
    },
    /// From a shard's leader, before it changes the group's members: records its term. A map with that term is no older
    /// than the leader's election, so the leader cannot undo a move that an earlier leader has finished.
    ClaimMove {
        /// The shard.
        shard: u32,
        /// The leader's term.
        term: u64,
    },
    /// Moves all replicas off a node, so that it can be switched off.
    Drain {
        /// The node.
        node: u64,
    },
    /// Cancels a drain.
    #[serde(rename = "keep")]
    Undrain {
        /// The node.
        node: u64,
    },
    /// Adds a node, or updates its record.
    Admit {
        /// The node.
        node: u64,
        /// Its record.
        record: NodeRecord,
    },
    /// As `Admit`, for a new node with a join token.
    Join {
        /// The node.
        node: u64,
        /// Its record.
        record: NodeRecord,
        /// The number of its data directory, never 0.
        directory: u64,
        /// The token, which is used up.
        token: Token,
    },
    /// Registers a join token for a new node.
    Invite {
        /// The number of the new node.
        node: u64,
        /// The SHA-256 of the token, in hexadecimal digits.
        digest: String,
        /// For how long it is valid.
        ttl_ms: u64,
        /// Whether it replaces another token for the same node.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        renew: bool,
        /// The pin of the CAs whose certificate it gets. Needs `Feature::Identity`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ca: Option<String>,
    },
    /// Sets the join token that admits any number of gateways. It replaces the previous one.
    InviteGateways {
        /// The SHA-256 of the token, in hexadecimal digits.
        digest: String,
        /// For how long it is valid.
        ttl_ms: u64,
        /// The pin of the CAs whose certificate it gets. Needs `Feature::Identity`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ca: Option<String>,
    },
    /// Checks a join token before a certificate is issued for it, and binds a node's token to that key.
    Certify {
        /// The node that the token admits; 0 for the token for gateways.
        node: u64,
        /// The SHA-256 of the token, in hexadecimal digits.
        digest: String,
        /// The SHA-256 of the public key, in hexadecimal digits.
        key: String,
    },
    /// Sets whether new nodes need a join token.
    Admission {
        /// Whether they need one.
        by_token: bool,
    },
    /// Removes a node that holds no replicas.
    #[serde(rename = "forget")]
    RemoveNode {
        /// The node.
        node: u64,
    },
    /// Sets the replication factor.
    Replicate {
        /// The namespace; `None` for all that have no sites.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        namespace: Option<String>,
        /// Replicas of each shard.
        replicas: u8,
    },
    /// Pauses placement, including repairs and drains. Moves in progress continue.
    Pause,
    /// Resumes placement.
    Resume,
    /// Stops the backup schedule, and remembers its options.
    PauseBackups,
    /// Starts or ends a backup job.
    Backup {
        /// The change.
        change: BackupChange,
    },
    /// A shard of a sharded namespace gives the slots from `at` on to a new one.
    Split {
        /// The shard.
        shard: u32,
        /// The first slot of the new shard. If `None`, the forwarding node asks the shard for its middle slot.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        at: Option<u16>,
    },
    /// From a forming shard's leader: it has its slots.
    Formed {
        /// The shard.
        shard: u32,
    },
    /// From the parent's leader: the forming shard will never get its slots. A shard that begins empty and has elected no leader
    /// is bootstrapped again.
    Abandon {
        /// The shard.
        shard: u32,
    },
    /// Merges a small shard of a sharded namespace into the shard with the preceding slots.
    Merge {
        /// The shard that is merged away.
        shard: u32,
    },
    /// From the leader of the shard whose log decided a merge: the merge has ended.
    EndMerge {
        /// The shard that was to be merged away.
        shard: u32,
        /// Which merge it was (`Merging::number`).
        number: u32,
        /// Whether the neighbour has its slots. Otherwise it keeps them.
        merged: bool,
    },
    /// Creates an etcd keyspace on a shard of its own.
    CreateKeyspace {
        /// The name by which clients select it.
        name: String,
        /// Its limits.
        #[serde(default)]
        retention: Retention,
    },
    /// Changes the given limits of an etcd keyspace.
    LimitKeyspace {
        /// The keyspace.
        name: String,
        /// The limits to change.
        retention: Retention,
    },
    /// Deletes an etcd keyspace with its keys, leases and users.
    DeleteKeyspace {
        /// The keyspace.
        name: String,
    },
    /// Creates a namespace. It serves once its shards have elected leaders (`ClusterMap::is_ready`).
    CreateNamespace {
        /// Its name.
        name: String,
        /// Its layout.
        layout: Layout,
        /// The number of shards, for a Redis layout.
        #[serde(default)]
        shards: Option<u16>,
        /// Its policy.
        #[serde(default)]
        settings: NamespaceSettings,
    },
    /// Changes the policy of a namespace.
    SetNamespace {
        /// The namespace.
        name: String,
        /// What changes.
        settings: NamespaceSettings,
    },
    /// Changes the number of a Redis namespace's shards, in the background.
    Resize {
        /// The namespace.
        name: String,
        /// The wanted number.
        shards: u16,
    },
    /// Changes the sites of an available namespace.
    Sites {
        /// The change.
        change: SiteChange,
    },
    /// Deletes a namespace with all its data.
    DeleteNamespace {
        /// The namespace.
        name: String,
    },
    /// Restricts the replicas of a namespace to these regions. An empty set lifts the constraint.
    #[serde(rename = "reside")]
    ConstrainRegions {
        /// The namespace.
        namespace: String,
        /// The regions.
        regions: BTreeSet<String>,
    },
    /// Removes permanently lost nodes with their replicas: the last step of a recovery (`crate::recovery`).
    Lose {
        /// The nodes.
        nodes: BTreeSet<u64>,
        /// Shards that are recovered from one survivor.
        inherited: BTreeSet<u32>,
        /// Shards without a surviving replica. Empty shards replace them.
        emptied: BTreeSet<u32>,
    },
    /// Sets the autoscaling policy. `None` turns autoscaling off.
    Scale {
        /// The policy.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        policy: Option<Policy>,
    },
    /// Changes the audit policy.
    Audit {
        /// The change.
        change: AuditChange,
    },
    /// Changes the alert policy.
    Alerts {
        /// The change.
        change: AlertChange,
    },
    /// Changes a quota, or turns fair shares on or off.
    Quotas {
        /// The change.
        change: QuotaChange,
    },
    /// Changes the privacy policy.
    Privacy {
        /// The change.
        change: PrivacyChange,
    },
    /// Begins or ends a restore.
    Restore {
        /// The change.
        change: RestoreChange,
    },
    /// Raises the cluster version once every node has acknowledged it. A version that is already reached cancels a pending raise.
    Raise {
        /// The cluster version.
        level: ClusterVersion,
    },
    /// A node has durably recorded that it may only run releases that support this cluster version.
    #[serde(rename = "promise")]
    AcknowledgeVersion {
        /// The node.
        node: u64,
        /// The cluster version.
        level: ClusterVersion,
    },
}

impl AdminCommand {
    /// Whether it reports the state of a shard's log, so that only the shard's leader may send it.
    #[must_use]
    pub fn is_for_leaders(&self) -> bool {
        matches!(
            self,
            AdminCommand::Placed { .. }
                | AdminCommand::ClaimMove { .. }
                | AdminCommand::Formed { .. }
                | AdminCommand::Abandon { .. }
                | AdminCommand::EndMerge { .. }
                | AdminCommand::Sites { change: SiteChange::Done(..) | SiteChange::RolledBack(..) }
        )
    }

    /// The wire encoding.
    #[must_use]
    pub fn to_json(&self) -> Bytes {
        serde_json::to_vec(self).expect("numbers and lists always have a JSON form").into()
    }
}

/// Applies an admin command to the stored map. Returns the new encoded map, or `None` if nothing changes. `known` is this node's
/// map, which is used if it is newer: the system shard may have lost it with its majority.
///
/// # Errors
/// The error reply for the sender (`Refused::of_line`).
pub fn carry_out(
    stored: Option<&[u8]>,
    known: Option<&ClusterMap>,
    command: &AdminCommand,
    now: WallMs,
) -> Result<Option<Bytes>, String> {
    let after = latest(stored, known).and_then(|map| Ok(map.after_at(command, now)?));
    after.map(|map| map.map(|map| map.to_json())).map_err(|refused| refused.line())
}

/// As [`carry_out`], for several commands that are stored together. The map is decoded and encoded once.
///
/// # Errors
/// The first refusal; then nothing changes.
pub fn carry_out_all(
    stored: Option<&[u8]>,
    known: Option<&ClusterMap>,
    commands: &[AdminCommand],
    now: WallMs,
) -> Result<Option<Bytes>, String> {
    let mut map = latest(stored, known).map_err(|refused| refused.line())?;
    let version = map.version;
    for command in commands {
        map = map.after_at(command, now).map_err(|refusal| Refused::from(refusal).line())?.unwrap_or(map);
    }
    Ok((map.version != version).then(|| map.to_json()))
}

/// The map that a change is made to: the stored one, unless a newer one is known.
pub(crate) fn latest(stored: Option<&[u8]>, known: Option<&ClusterMap>) -> Result<ClusterMap, Refused> {
    let stored = stored.ok_or_else(|| Refused::retryable("the cluster has no map yet; try again"))?;
    let map = ClusterMap::from_json(stored).map_err(Refused::retryable)?;
    Ok(known.filter(|known| known.version > map.version).cloned().unwrap_or(map))
}

impl ClusterMap {
    /// The map after a command that does not depend on the time. All join tokens count as expired.
    ///
    /// # Errors
    /// As `after_at`.
    pub fn after(&self, command: &AdminCommand) -> Result<Option<ClusterMap>, Refusal> {
        self.after_at(command, WallMs(u64::MAX))
    }

    /// The map after `command`; `None` if that changes nothing.
    ///
    /// # Errors
    /// Why it is refused.
    pub fn after_at(&self, command: &AdminCommand, now: WallMs) -> Result<Option<ClusterMap>, Refusal> {
        self.permits(command)?;
        let mut map = self.clone();
        match command {
            AdminCommand::Place { shard, replicas, epoch } => map.place(*shard, replicas, *epoch)?,
            AdminCommand::Placed { shard, epoch } => {
                let record = record(&mut map, *shard)?;
                // A report for an earlier epoch says nothing about this placement.
                if record.epoch == *epoch {
                    (record.moving, record.from) = (false, Vec::new());
                }
            }
            AdminCommand::ClaimMove { shard, term } => record(&mut map, *shard)?.claimed_term = *term,
            AdminCommand::Drain { node } => {
                self.may_drain(*node)?;
                map.draining.insert(*node);
            }
            AdminCommand::Undrain { node } => {
                self.known(*node)?;
                map.draining.remove(node);
            }
            AdminCommand::Admit { node, record } if self.admission.by_token && !self.nodes.contains_key(node) => {
                let is_gateway = record.role.is_gateway();
                return Err(if is_gateway { Refusal::GatewayTokenNeeded } else { Refusal::TokenNeeded(*node) });
            }
            AdminCommand::Admit { node, record } => map.admit(*node, record)?,
            AdminCommand::Join { node, record, directory, token } => map.join(*node, record, *directory, token, now)?,
            AdminCommand::Invite { node, digest, ttl_ms, renew, ca } => {
                let until_ms = now.0.saturating_add(*ttl_ms);
                map.invite(*node, Invitation::new(digest, until_ms, ca), *renew, now)?;
            }
            AdminCommand::InviteGateways { digest, ttl_ms, ca } => {
                map.invite_gateways(Invitation::new(digest, now.0.saturating_add(*ttl_ms), ca))?
            }
            AdminCommand::Certify { node, digest, key } => map.admission.certify(*node, digest, key, now)?,
            AdminCommand::Admission { by_token } => map.admission.by_token = *by_token,
            AdminCommand::RemoveNode { node } => {
                self.known(*node)?;
                self.spare(*node)?;
                map.nodes.remove(node);
                map.draining.remove(node);
            }
            AdminCommand::Replicate { namespace, replicas } => map.replicate(namespace.as_deref(), *replicas)?,
            AdminCommand::Split { shard, at } => map.split(*shard, *at)?,
            AdminCommand::Formed { shard } => map.formed(*shard),
            AdminCommand::Abandon { shard } => map.abandon(*shard)?,
            AdminCommand::Merge { shard } => map.merge(*shard)?,
            AdminCommand::EndMerge { shard, number, merged } => map.end_merge(*shard, *number, *merged),
            AdminCommand::CreateKeyspace { name, retention } => map.create_keyspace(name, *retention)?,
            AdminCommand::LimitKeyspace { name, retention } => map.limit_keyspace(name, *retention)?,
            AdminCommand::DeleteKeyspace { name } => map.delete_keyspace(name)?,
            AdminCommand::CreateNamespace { name, layout, shards, settings } => {
                map.create_namespace(name, *layout, *shards, settings)?
            }
            AdminCommand::SetNamespace { name, settings } => map.set_namespace(name, settings)?,
            AdminCommand::Resize { name, shards } => map.resize(name, *shards)?,
            AdminCommand::Sites { change } => map.change_sites(change)?,
            AdminCommand::DeleteNamespace { name } => map.delete_namespace(name)?,
            AdminCommand::ConstrainRegions { namespace, regions } => map.constrain_regions(namespace, regions)?,
            AdminCommand::Lose { nodes, inherited, emptied } => map.lose(nodes, inherited, emptied)?,
            AdminCommand::Pause => map.placement_paused = true,
            AdminCommand::Backup { change } => map.change_backups(change, now)?,
            AdminCommand::PauseBackups => map.pause_schedule(now)?,
            AdminCommand::Resume => map.placement_paused = false,
            AdminCommand::Scale { policy } => {
                let errors = policy.map_or_else(Vec::new, |policy| policy.errors(self.largest_factor()));
                if !errors.is_empty() {
                    return Err(Refusal::Policy(errors));
                }
                map.scaling = *policy;
            }
            AdminCommand::Audit { change } => map.change_audit(change)?,
            AdminCommand::Alerts { change } => map.change_alerts(change, now)?,
            AdminCommand::Quotas { change } => {
                map.change_quotas(change)?;
                map.replace_keyspace_limit(change);
            }
            AdminCommand::Privacy { change } => map.change_privacy(change, now)?,
            AdminCommand::Restore { change } => map.change_restore(change, now)?,
            AdminCommand::Raise { level } => map.raise(*level)?,
            AdminCommand::AcknowledgeVersion { node, level } => {
                self.known(*node)?;
                map.acknowledge_version(*node, *level);
            }
        }
        map.settle_cluster_version();
        map.settle_namespaces(self);
        map.settle_deletions(self, now);
        map.settle_quotas();
        map.settle_privacy();
        map.settle_paused_schedule();
        map.check_backup_regions(self)?;
        map.check_standby()?;
        if map == *self {
            return Ok(None);
        }
        map.version += 1;
        Ok(Some(map))
    }

    /// How many shards have a replica on a node, or may have one because they are moving. At zero the node can be switched off.
    #[must_use]
    pub fn held(&self, node: u64) -> usize {
        if self.is_gateway(node) {
            return 0;
        }
        self.shards.values().filter(|s| s.moving || s.replicas.contains(&node)).count()
    }

    pub(crate) fn admit(&mut self, node: u64, record: &NodeRecord) -> Result<(), Refusal> {
        self.check_number(node, record.role)?;
        for (id, other) in self.nodes.iter().filter(|(id, _)| **id != node) {
            if let Some(address) = record.shared_address(other) {
                return Err(Refusal::AddressTaken { address: address.to_owned(), node: *id });
            }
        }
        if !self.nodes.contains_key(&node) && self.nodes.len() >= NODES_MAX {
            return Err(Refusal::TooManyNodes);
        }
        // An earlier release does not report `joined`.
        let before = self.nodes.get(&node).map_or(0, |known| known.joined);
        let joined = before.max(record.joined);
        if joined > before
            && let Some(rise) = &mut self.rise
        {
            // A new data directory has not acknowledged the pending cluster version.
            rise.promised.remove(&node);
        }
        self.nodes.insert(node, NodeRecord { joined, ..record.clone() });
        Ok(())
    }

    fn place(&mut self, shard: u32, replicas: &[u64], epoch: u64) -> Result<(), Refusal> {
        replicas.iter().try_for_each(|node| self.known(*node))?;
        if replicas.is_empty() || replicas.iter().collect::<BTreeSet<_>>().len() != replicas.len() {
            return Err(Refusal::NotDistinct);
        }
        let old = self.shards.get(&shard).ok_or(Refusal::NoShard(shard))?;
        if old.epoch != epoch {
            return Err(Refusal::Outdated { shard, epoch: old.epoch });
        }
        if old.forming.is_some() {
            return Err(Refusal::Splitting(shard));
        }
        let mut newcomers = replicas.iter().filter(|node| !old.replicas.contains(node));
        if let Some(outsider) = newcomers.find(|node| !self.may_hold(**node, old.namespace)) {
            return Err(if self.role_allows(*outsider, old.namespace) {
                Refusal::OutsideRegions(*outsider)
            } else {
                Refusal::RoleForbids { node: *outsider, role: self.role(*outsider), shard }
            });
        }
        let record = record(self, shard)?;
        let others = |a: &[u64], b: &[u64]| a.iter().any(|id| !b.contains(id));
        let before = std::mem::replace(&mut record.replicas, replicas.to_vec());
        if !record.moving && (others(replicas, &before) || others(&before, replicas)) {
            (record.moving, record.from) = (true, before);
        }
        record.epoch += 1;
        Ok(())
    }

    fn constrain_regions(&mut self, name: &str, regions: &BTreeSet<String>) -> Result<(), Refusal> {
        self.namespace(name).ok_or_else(|| Refusal::NoNamespace(name.to_owned()))?;
        self.namespaces.values_mut().filter(|n| is_meant(n, name)).for_each(|n| n.regions.clone_from(regions));
        for (id, namespace) in self.namespaces.iter().filter(|(_, n)| is_meant(n, name) && !regions.is_empty()) {
            self.check_site_places(*id)?;
            let (nodes, replicas) = (self.holders(*id).count(), namespace.replication_factor);
            if nodes < usize::from(replicas) {
                return Err(Refusal::TooFewInRegions { nodes, replicas });
            }
        }
        Ok(())
    }

    fn replicate(&mut self, namespace: Option<&str>, replicas: u8) -> Result<(), Refusal> {
        if replicas == 0 || replicas > REPLICAS_MAX {
            return Err(Refusal::Replicas(replicas));
        }
        let named = namespace.and_then(|name| self.namespace(name)).map_or(DEFAULT_NAMESPACE, |(id, _)| id);
        let left = self.staying().filter(|node| self.role_suits(*node, named)).count();
        if left < usize::from(replicas) {
            return Err(self.too_few_nodes(left, usize::from(replicas)));
        }
        let mut wanted = self
            .namespaces
            .values_mut()
            .filter(|n| namespace.map_or(n.sites.is_none(), |name| is_meant(n, name)))
            .peekable();
        if let (Some(name), None) = (namespace, wanted.peek()) {
            return Err(Refusal::NoNamespace(name.to_owned()));
        }
        wanted.for_each(|n| n.replication_factor = replicas);
        self.check_site_places(named)
    }

    pub(crate) fn known(&self, node: u64) -> Result<(), Refusal> {
        if self.nodes.contains_key(&node) { Ok(()) } else { Err(Refusal::NoNode(node)) }
    }

    /// The largest replication factor of any namespace.
    #[must_use]
    pub fn largest_factor(&self) -> usize {
        self.namespaces.values().map(|n| usize::from(n.replication_factor)).max().unwrap_or(1)
    }
}

/// Whether `Replicate` or `ConstrainRegions` with this name applies to a namespace. For them `coordination` means all etcd
/// keyspaces.
fn is_meant(namespace: &NamespaceRecord, name: &str) -> bool {
    namespace.name == name || (name == "coordination" && namespace.layout == Layout::Coordination)
}

fn record(map: &mut ClusterMap, shard: u32) -> Result<&mut ShardRecord, Refusal> {
    map.shards.get_mut(&shard).ok_or(Refusal::NoShard(shard))
}

#[cfg(test)]
mod tests;
