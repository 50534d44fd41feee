//! Applies an admin command to the cluster map, by passing it to the feature that owns the changed part.

use super::{AdminCommand, NODES_MAX, REPLICAS_MAX, Refusal};
use crate::admission::Invitation;
use crate::backup_regions::BackupRegions;
use crate::leaving::check_spare;
use crate::map::{ClusterMap, NodeRecord, ShardRecord, Shards};
use crate::namespace::{DEFAULT_NAMESPACE, Layout, NamespaceRecord, Past};
use crate::refused::Refused;
use crate::restore::check_standby;
use crate::version::Rise;
use bytes::Bytes;
use std::collections::BTreeSet;
use stdx::WallMs;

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
        self.cluster_version.permits(command)?;
        let mut map = self.clone();
        match command {
            AdminCommand::Place { shard, replicas, epoch } => map.place(*shard, replicas, *epoch)?,
            AdminCommand::Placed { shard, epoch } => {
                let record = record(&mut map.shards, *shard)?;
                // A report for an earlier epoch says nothing about this placement.
                if record.epoch == *epoch {
                    (record.moving, record.from) = (false, Vec::new());
                }
            }
            AdminCommand::ClaimMove { shard, term } => record(&mut map.shards, *shard)?.claimed_term = *term,
            AdminCommand::Drain { node } => {
                self.topology().may_drain(*node)?;
                map.draining.insert(*node);
            }
            AdminCommand::Undrain { node } => {
                self.topology().known(*node)?;
                map.draining.remove(node);
            }
            AdminCommand::Admit { node, record } if self.admission.by_token && !self.nodes.contains_key(node) => {
                let is_gateway = record.role.is_gateway();
                return Err(if is_gateway { Refusal::GatewayTokenNeeded } else { Refusal::TokenNeeded(*node) });
            }
            AdminCommand::Admit { node, record } => map.admit(*node, record)?,
            AdminCommand::Join { node, record, directory, token } => {
                map.admission.join(*node, record, *directory, token, &self.nodes, now)?;
                map.admit(*node, record)?;
            }
            AdminCommand::Invite { node, digest, ttl_ms, renew, ca } => {
                let invitation = Invitation::new(digest, now.0.saturating_add(*ttl_ms), ca);
                map.admission.invite(*node, invitation, *renew, &self.nodes, self.cluster_version, now)?;
            }
            AdminCommand::InviteGateways { digest, ttl_ms, ca } => {
                map.admission.invite_gateways(Invitation::new(digest, now.0.saturating_add(*ttl_ms), ca))?
            }
            AdminCommand::Certify { node, digest, key } => map.admission.certify(*node, digest, key, now)?,
            AdminCommand::Admission { by_token } => map.admission.by_token = *by_token,
            AdminCommand::RemoveNode { node } => {
                self.topology().known(*node)?;
                check_spare(&self.shards, *node, self.held(*node))?;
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
            AdminCommand::Backup { change } => {
                map.backups.change(change, &self.namespaces, self.cluster_version, now)?
            }
            AdminCommand::PauseBackups => map.backups.pause(&mut map.paused_schedule)?,
            AdminCommand::Resume => map.placement_paused = false,
            AdminCommand::Scale { policy } => {
                let errors = policy.map_or_else(Vec::new, |policy| policy.errors(self.topology().largest_factor()));
                if !errors.is_empty() {
                    return Err(Refusal::Policy(errors));
                }
                map.scaling = *policy;
            }
            AdminCommand::Audit { change } => map.audit.change(change, |name| self.has_name(name))?,
            AdminCommand::Alerts { change } => map.alerts.change(change, now)?,
            AdminCommand::Quotas { change } => {
                map.quotas.change(change, &self.namespaces)?;
                change.replace_keyspace_limit(self.cluster_version, &self.namespaces, &mut map.shards);
            }
            AdminCommand::Privacy { change } => map.privacy.apply(change, &self.namespaces, now)?,
            AdminCommand::Restore { change } => map.change_restore(change, now)?,
            AdminCommand::Raise { level } => Rise::begin(&mut map.rise, self.cluster_version, *level)?,
            AdminCommand::AcknowledgeVersion { node, level } => {
                self.topology().known(*node)?;
                map.rise.iter_mut().for_each(|rise| rise.acknowledge(*node, *level));
            }
        }
        map.settle(self, now)?;
        if map == *self {
            return Ok(None);
        }
        map.version += 1;
        Ok(Some(map))
    }

    /// Lets each feature follow a change of the map `before`, and refuses the change if two features conflict.
    fn settle(&mut self, before: &ClusterMap, now: WallMs) -> Result<(), Refusal> {
        Rise::settle(&mut self.rise, &mut self.cluster_version, &self.nodes);
        self.settle_namespaces(before);
        self.deletions.settle(Past::of(before), &self.namespaces, self.cluster_version, now);
        self.quotas.settle(&self.namespaces);
        self.privacy.settle(&self.namespaces);
        self.backups.settle_pause(&mut self.paused_schedule);
        BackupRegions::of(self).check(BackupRegions::of(before))?;
        check_standby(&self.restores, &self.backups)
    }

    fn admit(&mut self, node: u64, record: &NodeRecord) -> Result<(), Refusal> {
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
        replicas.iter().try_for_each(|node| self.topology().known(*node))?;
        if replicas.is_empty() || replicas.iter().collect::<BTreeSet<_>>().len() != replicas.len() {
            return Err(Refusal::NotDistinct);
        }
        let old = self.shards.get(&shard).ok_or(Refusal::NoShard(shard))?;
        if old.epoch != epoch {
            return Err(Refusal::Outdated { shard, epoch: old.epoch });
        }
        if old.parent().is_some() {
            return Err(Refusal::Splitting(shard));
        }
        let mut newcomers = replicas.iter().filter(|node| !old.replicas.contains(node));
        if let Some(outsider) = newcomers.find(|node| !self.topology().may_hold(**node, old.namespace)) {
            return Err(if self.topology().role_allows(*outsider, old.namespace) {
                Refusal::OutsideRegions(*outsider)
            } else {
                Refusal::RoleForbids { node: *outsider, role: self.role(*outsider), shard }
            });
        }
        // A shard's initial members are fixed, and it holds nothing before it is formed.
        if old.forming.is_some() {
            return self.begin_empty_on(shard, replicas.to_vec());
        }
        let record = record(&mut self.shards, shard)?;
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
            self.topology().check_site_places(*id)?;
            let (nodes, replicas) = (self.topology().holders(*id).count(), namespace.replication_factor);
            if nodes < usize::from(replicas) {
                return Err(Refusal::TooFewInRegions { nodes, replicas });
            }
            self.topology().check_survival(*id)?;
        }
        Ok(())
    }

    fn replicate(&mut self, namespace: Option<&str>, replicas: u8) -> Result<(), Refusal> {
        if replicas == 0 || replicas > REPLICAS_MAX {
            return Err(Refusal::Replicas(replicas));
        }
        let named = namespace.and_then(|name| self.namespace(name)).map_or(DEFAULT_NAMESPACE, |(id, _)| id);
        let left = self.topology().staying().filter(|node| self.topology().role_suits(*node, named)).count();
        if left < usize::from(replicas) {
            return Err(self.topology().too_few_nodes(left, usize::from(replicas)));
        }
        let is_wanted = |n: &NamespaceRecord| namespace.map_or(n.sites.is_none(), |name| is_meant(n, name));
        let mut wanted = self.namespaces.values_mut().filter(|n| is_wanted(n)).peekable();
        if let (Some(name), None) = (namespace, wanted.peek()) {
            return Err(Refusal::NoNamespace(name.to_owned()));
        }
        wanted.for_each(|n| n.replication_factor = replicas);
        let mut changed = self.namespaces.iter().filter(|(_, n)| is_wanted(n));
        changed.try_for_each(|(id, _)| self.topology().check_survival(*id))?;
        self.topology().check_site_places(named)
    }
}

/// Whether `Replicate` or `ConstrainRegions` with this name applies to a namespace. For them `coordination` means all etcd
/// keyspaces.
fn is_meant(namespace: &NamespaceRecord, name: &str) -> bool {
    namespace.name == name || (name == "coordination" && namespace.layout == Layout::Coordination)
}

fn record(shards: &mut Shards, shard: u32) -> Result<&mut ShardRecord, Refusal> {
    shards.get_mut(&shard).ok_or(Refusal::NoShard(shard))
}
