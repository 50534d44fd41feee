//! The quotas of namespaces and users. They are part of the cluster map, so every node enforces them without a majority.

use crate::admin_command::Refusal;
use crate::map::Shards;
use crate::namespace::{Layout, Namespaces, named};
use crate::version::{ClusterVersion, Feature};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// Every node holds the map, and every change rewrites it.
const USERS_MAX: usize = 1_000;
/// The longest name of a user with a quota. An OIDC subject has at most 255 bytes.
const USER_BYTES_MAX: usize = 300;
/// The percentage of the value cache that namespaces may reserve together. All others share the rest.
const CACHE_PERCENT_MAX: u64 = 90;

/// A resource that a quota limits or sets.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Resource {
    /// Requests per second.
    Rate,
    /// Requests that may arrive at once after a pause. The default is one second of `Rate`.
    Burst,
    /// Bytes per second, received and sent together.
    Bandwidth,
    /// Open connections.
    Connections,
    /// Milliseconds of script execution per second.
    ScriptTime,
    /// The logical size of a namespace in bytes.
    Storage,
    /// The percentage of each node's value cache that a namespace gets.
    Cache,
    /// The relative share of the cluster under overload. The default is 1.
    Weight,
}

impl Resource {
    /// Its name, unit and largest value.
    fn row(self) -> (&'static str, &'static str, u64) {
        match self {
            Resource::Rate => ("rate", "requests per second", 1_000_000_000),
            Resource::Burst => ("burst", "requests", 1_000_000_000),
            Resource::Bandwidth => ("bandwidth", "bytes per second", 1 << 40),
            Resource::Connections => ("connections", "connections", 100_000_000),
            Resource::ScriptTime => ("script-time", "ms of scripts per second", 1_000_000),
            Resource::Storage => ("storage", "bytes", 1 << 50),
            Resource::Cache => ("cache", "percent", CACHE_PERCENT_MAX),
            Resource::Weight => ("weight", "shares", 1_000),
        }
    }

    /// Its name in flags, metrics and the admin API.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.row().0
    }

    /// Its unit, for messages.
    #[must_use]
    pub fn unit(self) -> &'static str {
        self.row().1
    }

    /// Its largest value. The smallest is 1.
    #[must_use]
    pub fn maximum(self) -> u64 {
        self.row().2
    }
}

/// The limits of one namespace or user. A missing resource is unlimited.
pub type Quota = BTreeMap<Resource, u64>;

/// The holder of a quota.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum QuotaHolder {
    /// All users of a namespace together.
    Namespace(String),
    /// A user, in all namespaces together.
    User(String),
}

impl QuotaHolder {
    /// `namespace` or `user`, and the name.
    #[must_use]
    pub fn parts(&self) -> (&'static str, &str) {
        match self {
            QuotaHolder::Namespace(name) => ("namespace", name),
            QuotaHolder::User(name) => ("user", name),
        }
    }
}

impl fmt::Display for QuotaHolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, name) = self.parts();
        write!(f, "{kind} '{}'", stdx::escape(name))
    }
}

/// All quotas of a cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Quotas {
    /// By name, so that a quota outlives a restore that replaces its namespace.
    pub namespaces: BTreeMap<String, Quota>,
    /// By name.
    pub users: BTreeMap<String, Quota>,
    /// Whether requests are served in order of arrival under overload too.
    pub fair_shares_off: bool,
}

impl Quotas {
    /// Whether nothing is set. Such quotas are left out of the map.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Quotas::default()
    }

    /// Every quota with its holder, namespaces first.
    pub fn all(&self) -> impl Iterator<Item = (QuotaHolder, &Quota)> {
        let namespaces = self.namespaces.iter().map(|(name, quota)| (QuotaHolder::Namespace(name.clone()), quota));
        namespaces.chain(self.users.iter().map(|(name, quota)| (QuotaHolder::User(name.clone()), quota)))
    }

    pub(crate) fn change(&mut self, change: &QuotaChange, namespaces: &Namespaces) -> Result<(), Refusal> {
        let (holder, limits) = match change {
            QuotaChange::Set { holder, limits } => (holder, limits),
            QuotaChange::FairShares(enabled) => {
                self.fair_shares_off = !enabled;
                return Ok(());
            }
        };
        let (quotas, name) = match holder {
            QuotaHolder::Namespace(name) => match named(namespaces, name) {
                None => return Err(Refusal::NoNamespace(name.clone())),
                Some((_, record)) if record.layout == Layout::System => {
                    return Err(Refusal::Quota("the system namespace cannot have a quota".to_owned()));
                }
                Some(_) => (&mut self.namespaces, name),
            },
            QuotaHolder::User(name) => (&mut self.users, name),
        };
        let mut quota = quotas.remove(name).unwrap_or_default();
        for (resource, limit) in limits {
            match limit {
                Some(limit) => quota.insert(*resource, *limit),
                None => quota.remove(resource),
            };
        }
        if limits.contains(&(Resource::Rate, None)) && !limits.iter().any(|(resource, _)| *resource == Resource::Burst)
        {
            quota.remove(&Resource::Burst);
        }
        check(holder, &quota).map_err(Refusal::Quota)?;
        quotas.extend((!quota.is_empty()).then(|| (name.clone(), quota)));
        check_totals(self).map_err(Refusal::Quota)
    }

    /// Drops the quotas of deleted namespaces.
    pub(crate) fn settle(&mut self, namespaces: &Namespaces) {
        self.namespaces.retain(|name, _| namespaces.values().any(|record| record.name == *name));
    }

    /// Adds the quotas of a backup for holders that have none. Returns why some were left out.
    pub(crate) fn inherit(&mut self, from: &Quotas, namespaces: &Namespaces) -> Vec<Refusal> {
        self.fair_shares_off |= from.fair_shares_off;
        let own = Vec::from_iter(self.all().map(|(holder, _)| holder));
        let mut refusals = Vec::new();
        for (holder, quota) in from.all().filter(|(holder, _)| !own.contains(holder)) {
            let limits = quota.iter().map(|(resource, limit)| (*resource, Some(*limit))).collect();
            if let Err(refusal) = self.change(&QuotaChange::Set { holder: holder.clone(), limits }, namespaces) {
                // A refused change leaves its quota behind.
                match &holder {
                    QuotaHolder::Namespace(name) => self.namespaces.remove(name),
                    QuotaHolder::User(name) => self.users.remove(name),
                };
                refusals.push(refusal);
            }
        }
        refusals
    }
}

/// A change of the quotas.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum QuotaChange {
    /// Changes the listed limits, and keeps the others.
    Set {
        /// The holder of the limits.
        holder: QuotaHolder,
        /// `None` removes a limit.
        limits: Vec<(Resource, Option<u64>)>,
    },
    /// Turns fair shares on or off.
    FairShares(bool),
}

impl QuotaChange {
    /// A change of a storage quota drops the namespace's keyspace limit, which would otherwise cap it.
    pub(crate) fn replace_keyspace_limit(&self, version: ClusterVersion, namespaces: &Namespaces, shards: &mut Shards) {
        if let QuotaChange::Set { holder: QuotaHolder::Namespace(name), limits } = self
            && version.allows(Feature::SingleStorageQuota)
            && limits.iter().any(|(resource, _)| *resource == Resource::Storage)
            && let Some(id) = named(namespaces, name).map(|(id, _)| id)
        {
            for shard in shards.values_mut().filter(|shard| shard.namespace == id) {
                shard.retention.quota_bytes = None;
            }
        }
    }
}

fn check(holder: &QuotaHolder, quota: &Quota) -> Result<(), String> {
    if let Some((resource, limit)) = quota.iter().find(|(resource, limit)| !(1..=resource.maximum()).contains(limit)) {
        let (name, unit, maximum) = resource.row();
        return Err(format!("{name} must be from 1 to {maximum} {unit}, not {limit}"));
    }
    if quota.contains_key(&Resource::Burst) && !quota.contains_key(&Resource::Rate) {
        return Err("a burst needs a rate".to_owned());
    }
    let QuotaHolder::User(name) = holder else { return Ok(()) };
    if !(1..=USER_BYTES_MAX).contains(&name.len()) {
        return Err(format!("the name of a user with a quota has 1 to {USER_BYTES_MAX} bytes"));
    }
    match [Resource::Storage, Resource::Cache].into_iter().find(|resource| quota.contains_key(resource)) {
        Some(resource) => Err(format!("data belongs to namespaces, so a user cannot have a {} quota", resource.name())),
        None => Ok(()),
    }
}

fn check_totals(quotas: &Quotas) -> Result<(), String> {
    let cache: u64 = quotas.namespaces.values().filter_map(|quota| quota.get(&Resource::Cache)).sum();
    if cache > CACHE_PERCENT_MAX {
        return Err(format!("the cache shares would add up to {cache} %, and the maximum is {CACHE_PERCENT_MAX} %"));
    }
    if quotas.users.len() > USERS_MAX {
        return Err(format!("at most {USERS_MAX} users can have a quota"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Resource::*;
    use super::*;
    use crate::testing::map;
    use crate::{AdminCommand, ClusterMap};

    fn latest() -> ClusterMap {
        ClusterMap { cluster_version: ClusterVersion::LATEST, ..map(&["a"]) }
    }

    fn set(map: &ClusterMap, holder: QuotaHolder, limits: &[(Resource, Option<u64>)]) -> Result<ClusterMap, Refusal> {
        let order = AdminCommand::Quotas { change: QuotaChange::Set { holder, limits: limits.to_vec() } };
        let order: AdminCommand = serde_json::from_slice(&order.to_json()).unwrap();
        let after = map.after(&order)?.unwrap_or_else(|| map.clone());
        Ok(ClusterMap::from_json(&after.to_json()).unwrap())
    }

    fn namespace(name: &str) -> QuotaHolder {
        QuotaHolder::Namespace(name.to_owned())
    }

    #[test]
    fn limits_are_set_and_removed_one_by_one() {
        let first = set(&latest(), namespace("default"), &[(Rate, Some(5)), (Burst, Some(9))]).unwrap();
        let second = set(&first, namespace("default"), &[(Storage, Some(7))]).unwrap();
        assert_eq!(second.quotas.namespaces["default"], [(Rate, 5), (Burst, 9), (Storage, 7)].into());
        let none = set(&second, namespace("default"), &[(Rate, None), (Storage, None)]).unwrap();
        assert!(none.quotas.is_default(), "the burst goes with the rate");
    }

    #[test]
    fn bad_quotas_are_refused_with_their_cause() {
        let reserved = set(&latest(), namespace("cluster"), &[(Cache, Some(60))]).unwrap();
        for (holder, limit, cause) in [
            (namespace("default"), (Rate, Some(0)), "from 1 to"),
            (namespace("default"), (Storage, Some(u64::MAX)), "from 1 to"),
            (namespace("default"), (Burst, Some(1)), "needs a rate"),
            (namespace("default"), (Cache, Some(31)), "add up to 91"),
            (namespace("missing"), (Rate, Some(1)), "missing"),
            (QuotaHolder::User("ada".into()), (Storage, Some(1)), "a user cannot"),
        ] {
            let refusal = set(&reserved, holder, &[limit]).unwrap_err().to_string();
            assert!(refusal.contains(cause), "{refusal}");
        }
        let earlier = ClusterMap { cluster_version: ClusterVersion(Feature::Tenants as u32 - 1), ..latest() };
        assert_eq!(set(&earlier, namespace("default"), &[]), Err(Refusal::NotYet(Feature::Tenants)));
    }
}
