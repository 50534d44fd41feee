//! Changes of the cluster map that somebody asks for. They travel as JSON to the leader of the system shard, which carries each out
//! against the map as it stands there, or refuses it.

mod refusal;

pub use refusal::Refusal;

use crate::admission::{Invitation, Token};
use crate::alerts::AlertChange;
use crate::audit::AuditChange;
use crate::backup::BackupChange;
use crate::keyspace::Retention;
use crate::map::{ClusterMap, NodeRecord, ShardRecord};
use crate::namespace::{DEFAULT_NAMESPACE, Layout, NamespaceRecord, NamespaceSettings};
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

/// Nodes of a cluster at most: each speaks with each.
pub const NODES_MAX: usize = 128;
/// Replicas of a shard at most.
pub const REPLICAS_MAX: u8 = 7;

/// One change of the map.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "kebab-case", deny_unknown_fields)]
pub enum AdminCommand {
    /// These nodes shall hold the replicas of a shard; the first is to lead it.
    Place {
        /// The shard.
        shard: u32,
        /// The nodes.
        replicas: Vec<u64>,
        /// The epoch of the record that this replaces: another change that came first refuses it.
        epoch: u64,
    },
    /// The members of a shard's group are those of its record of this epoch, says its leader.
    Placed {
        /// The shard.
        shard: u32,
        /// The epoch.
        epoch: u64,
    },
    /// A node shall hold nothing any more, so that it can be switched off.
    Drain {
        /// The node.
        node: u64,
    },
    /// A node that was to be drained stays.
    #[serde(rename = "keep")]
    Undrain {
        /// The node.
        node: u64,
    },
    /// A node belongs to the cluster, and is reached so: a new one, or one whose addresses changed.
    Admit {
        /// The node.
        node: u64,
        /// How others reach it.
        record: NodeRecord,
    },
    /// As `Admit`, for a new node that shows a token.
    Join {
        /// The node.
        node: u64,
        /// How others reach it.
        record: NodeRecord,
        /// The number of its data directory, never 0.
        directory: u64,
        /// The token, which is used up.
        token: Token,
    },
    /// Whoever shows a token becomes this node.
    Invite {
        /// The number of the new node.
        node: u64,
        /// The SHA-256 of the token, in hexadecimal digits.
        digest: String,
        /// For how long it is good.
        ttl_ms: u64,
        /// Whether it takes the place of another token for the same number.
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
    /// Says whether a new node has to show a token.
    Admission {
        /// Whether it has to.
        by_token: bool,
    },
    /// A node that holds nothing belongs to the cluster no more.
    #[serde(rename = "forget")]
    RemoveNode {
        /// The node.
        node: u64,
    },
    /// Shards shall have so many replicas.
    Replicate {
        /// Of which namespace; all of them without.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        namespace: Option<String>,
        /// Replicas of each shard.
        replicas: u8,
    },
    /// Placement takes no step, also none to repair or to drain. Moves that have begun go on.
    Pause,
    /// Replicas are placed by the rules again.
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
        /// The first slot that goes. Without it, whoever passes the order on asks the shard where its middle is.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        at: Option<u16>,
    },
    /// A shard that was being formed has its slots, says its leader.
    Formed {
        /// The shard.
        shard: u32,
    },
    /// A shard that was being formed is not wanted any more, says the leader of the one that would have given it slots, and never will.
    /// One that begins empty, and found no leader, is founded anew by this.
    Abandon {
        /// The shard.
        shard: u32,
    },
    /// A small shard of a sharded namespace gives all its slots to the one that has those before them, and ends.
    Merge {
        /// The shard that ends.
        shard: u32,
    },
    /// A merge is over, says the leader of the shard whose log decided it.
    EndMerge {
        /// The shard that was to end.
        shard: u32,
        /// Which merge it was (`Merging::number`).
        number: u32,
        /// Whether the neighbour has its slots. Otherwise it keeps them.
        merged: bool,
    },
    /// There shall be another coordination keyspace, on a shard of its own.
    CreateKeyspace {
        /// What clients choose it by.
        name: String,
        /// How much it keeps.
        #[serde(default)]
        retention: Retention,
    },
    /// A coordination keyspace shall keep so much; what this does not say stays as it is.
    LimitKeyspace {
        /// The keyspace.
        name: String,
        /// How much it keeps.
        retention: Retention,
    },
    /// A coordination keyspace ends, with its keys, leases and users.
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
        /// The number of shards, for the sharded layout.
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
    /// Deletes a namespace with all its data.
    DeleteNamespace {
        /// The namespace.
        name: String,
    },
    /// The replicas of a namespace shall be on nodes of these regions; without any, anywhere.
    #[serde(rename = "reside")]
    ConstrainRegions {
        /// The namespace.
        namespace: String,
        /// The regions.
        regions: BTreeSet<String>,
    },
    /// Nodes are gone for good with whatever they held: the last step of a recovery (`crate::recovery`).
    Lose {
        /// The nodes.
        nodes: BTreeSet<u64>,
        /// Shards that go on from one survivor.
        inherited: BTreeSet<u32>,
        /// Shards of which nothing is left. Empty ones take their place.
        emptied: BTreeSet<u32>,
    },
    /// The number of nodes follows this policy; without one it is a person's decision.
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
    /// The cluster shall rise to a level, once every node has promised to know it. One that it has reached ends a rise that is
    /// under way.
    Raise {
        /// The level.
        level: ClusterVersion,
    },
    /// A node has noted for good that whatever program runs it has to know a level.
    #[serde(rename = "promise")]
    AcknowledgeVersion {
        /// The node.
        node: u64,
        /// The level.
        level: ClusterVersion,
    },
}

impl AdminCommand {
    /// Whether it tells what a shard's log says: from anybody but the shard's leader it could be untrue.
    #[must_use]
    pub fn is_for_leaders(&self) -> bool {
        matches!(
            self,
            AdminCommand::Placed { .. }
                | AdminCommand::Formed { .. }
                | AdminCommand::Abandon { .. }
                | AdminCommand::EndMerge { .. }
        )
    }

    /// The form in which it travels.
    #[must_use]
    pub fn to_json(&self) -> Bytes {
        serde_json::to_vec(self).expect("numbers and lists always have a JSON form").into()
    }
}

/// Carries out an admin command against the map as it is stored: the new record, or `None` when nothing changes. `known` is the map
/// that this node acts by. It counts where it is newer: the system shard may have lost that one with its majority.
///
/// # Errors
/// The line that answers whoever ordered it (`Refused::of_line`).
pub fn carry_out(
    stored: Option<&[u8]>,
    known: Option<&ClusterMap>,
    order: &AdminCommand,
    now: WallMs,
) -> Result<Option<Bytes>, String> {
    let after = latest(stored, known).and_then(|map| Ok(map.after_at(order, now)?));
    after.map(|map| map.map(|map| map.to_json())).map_err(|refused| refused.line())
}

/// As [`carry_out`], for several commands that are stored together. The map is decoded and encoded once.
///
/// # Errors
/// The first refusal; then nothing changes.
pub fn carry_out_all(
    stored: Option<&[u8]>,
    known: Option<&ClusterMap>,
    orders: &[AdminCommand],
    now: WallMs,
) -> Result<Option<Bytes>, String> {
    let mut map = latest(stored, known).map_err(|refused| refused.line())?;
    let version = map.version;
    for order in orders {
        map = map.after_at(order, now).map_err(|refusal| Refused::from(refusal).line())?.unwrap_or(map);
    }
    Ok((map.version != version).then(|| map.to_json()))
}

/// The map that a change is made to: the stored one, unless a newer one is known.
pub(crate) fn latest(stored: Option<&[u8]>, known: Option<&ClusterMap>) -> Result<ClusterMap, Refused> {
    let stored = stored.ok_or_else(|| Refused::for_now("the cluster has no map yet; try again"))?;
    let map = ClusterMap::from_json(stored).map_err(Refused::for_now)?;
    Ok(known.filter(|known| known.version > map.version).cloned().unwrap_or(map))
}

impl ClusterMap {
    /// The map after an order for which the time does not matter: tokens have all expired.
    ///
    /// # Errors
    /// As `after_at`.
    pub fn after(&self, order: &AdminCommand) -> Result<Option<ClusterMap>, Refusal> {
        self.after_at(order, WallMs(u64::MAX))
    }

    /// The map after `order`; `None` when that changes nothing.
    ///
    /// # Errors
    /// Why it is refused.
    pub fn after_at(&self, order: &AdminCommand, now: WallMs) -> Result<Option<ClusterMap>, Refusal> {
        self.permits(order)?;
        let mut map = self.clone();
        match order {
            AdminCommand::Place { shard, replicas, epoch } => map.place(*shard, replicas, *epoch)?,
            AdminCommand::Placed { shard, epoch } => {
                let record = record(&mut map, *shard)?;
                // What was reached for an earlier placement says nothing about this one.
                if record.epoch == *epoch {
                    (record.moving, record.from) = (false, Vec::new());
                }
            }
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
            AdminCommand::DeleteNamespace { name } => map.delete_namespace(name)?,
            AdminCommand::ConstrainRegions { namespace, regions } => map.reside(namespace, regions)?,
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
                map.promise(*node, *level);
            }
        }
        map.settle_level();
        map.settle_namespaces(self);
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

    /// How many shards have a replica on a node, or may have one because their members are changing: at zero it can be switched off.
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
        // A node whose version does not know this number does not say it.
        let before = self.nodes.get(&node).map_or(0, |known| known.joined);
        let joined = before.max(record.joined);
        if joined > before
            && let Some(rise) = &mut self.rise
        {
            // Another data directory has promised nothing.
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

    fn reside(&mut self, name: &str, regions: &BTreeSet<String>) -> Result<(), Refusal> {
        self.namespace(name).ok_or_else(|| Refusal::NoNamespace(name.to_owned()))?;
        self.namespaces.values_mut().filter(|n| is_meant(n, name)).for_each(|n| n.regions.clone_from(regions));
        for (id, namespace) in self.namespaces.iter().filter(|(_, n)| is_meant(n, name) && !regions.is_empty()) {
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
        let mut wanted =
            self.namespaces.values_mut().filter(|n| namespace.is_none_or(|name| is_meant(n, name))).peekable();
        if let (Some(name), None) = (namespace, wanted.peek()) {
            return Err(Refusal::NoNamespace(name.to_owned()));
        }
        wanted.for_each(|n| n.replication_factor = replicas);
        Ok(())
    }

    pub(crate) fn known(&self, node: u64) -> Result<(), Refusal> {
        if self.nodes.contains_key(&node) { Ok(()) } else { Err(Refusal::NoNode(node)) }
    }

    /// The most replicas that a namespace wants.
    #[must_use]
    pub fn largest_factor(&self) -> usize {
        self.namespaces.values().map(|n| usize::from(n.replication_factor)).max().unwrap_or(1)
    }
}

/// Whether `Replicate` or `Reside` with this name applies to a namespace. For them `coordination` stands for all etcd keyspaces.
fn is_meant(namespace: &NamespaceRecord, name: &str) -> bool {
    namespace.name == name || (name == "coordination" && namespace.layout == Layout::Coordination)
}

fn record(map: &mut ClusterMap, shard: u32) -> Result<&mut ShardRecord, Refusal> {
    map.shards.get_mut(&shard).ok_or(Refusal::NoShard(shard))
}

#[cfg(test)]
mod tests;
