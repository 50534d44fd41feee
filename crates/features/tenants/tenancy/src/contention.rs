//! Decides from the loads of all nodes which tenants have to yield to which.

use crate::delay::Delay;
use crate::report::{Load, TenantLoad};
use crate::usage::Tenant;
use cluster::{ClusterMap, NamespaceId, Resource};
use std::collections::BTreeMap;

/// A tenant that uses fewer cores cannot fill a queue. It is not paced, and its delays are not of its own making.
pub(crate) const BUSY_CORES: f64 = 0.15;
/// A tenant may use this multiple of a delayed one's share. Without the margin, two heavy tenants would slow each other to a halt.
const MARGIN: f64 = 1.2;
/// Long scripts are paced once they hold a namespace's shards for this part of the time.
const STALL_MAX: f64 = 0.3;
/// The part of the time that they get then, at equal weights. Other users lose that much of their writes' time.
const STALL_PACE: f64 = 0.04;

/// What a tick has found out about the cluster, for one tenant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Contention {
    /// Its load on all nodes.
    pub load: Load,
    /// Its share in cores, if another tenant may be waiting for it.
    pub allowed_cores: Option<f64>,
    /// The same without the mild delays of light tenants, which are left to a window.
    pub allowed_cores_with_window: Option<f64>,
    /// The pace of its long scripts on one node, if another user writes to its namespace.
    pub script_pace: Option<f64>,
    /// Whether its long scripts exceed `STALL_MAX`.
    pub is_stalling: bool,
}

/// The users that write to each namespace without holding it up, and their weights.
#[derive(Debug, Default)]
pub(crate) struct Writers(BTreeMap<NamespaceId, Vec<(String, f64)>>);

impl Writers {
    /// The highest weight among the other writers of a tenant's namespace.
    pub fn beside(&self, tenant: &Tenant) -> Option<f64> {
        let others = self.0.get(&tenant.namespace)?.iter().filter(|(user, _)| **user != *tenant.user);
        others.map(|(_, weight)| *weight).reduce(f64::max)
    }
}

/// A kind of delayed tenant.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Delayed {
    delay: Delay,
    severe_delay: Delay,
    is_busy: bool,
}

/// The loads of all active tenants, summed over the nodes.
pub(crate) struct Loads<'a> {
    map: &'a ClusterMap,
    totals: BTreeMap<(NamespaceId, &'a str), Load>,
    /// The lowest cores per weight among the delayed tenants of each kind.
    lightest: BTreeMap<Delayed, f64>,
    /// Whether pacing could lower any tenant's load.
    pub can_yield: bool,
    pub writers: Writers,
}

impl<'a> Loads<'a> {
    pub fn sum(map: &'a ClusterMap, loads: impl Iterator<Item = &'a TenantLoad>) -> Loads<'a> {
        let mut totals: BTreeMap<_, Load> = BTreeMap::new();
        for TenantLoad { namespace, user, load } in loads {
            *totals.entry((*namespace, user.as_str())).or_default() += *load;
        }
        let (mut lightest, mut writers, mut can_yield) = (BTreeMap::new(), Writers::default(), false);
        for ((namespace, user), load) in &totals {
            let (weight, is_busy) = (weight(map, *namespace, user), load.cores >= BUSY_CORES);
            // A tenant that pacing has made light must not pull the others down to its level.
            if load.delay != Delay::None && (is_busy || !load.is_paced) {
                let kind = Delayed { delay: load.delay, severe_delay: load.severe_delay, is_busy };
                let share = lightest.entry(kind).or_insert(f64::INFINITY);
                *share = share.min(load.cores / weight);
            }
            if load.is_writer && load.script_lines == 0 && load.stall < STALL_PACE {
                writers.0.entry(*namespace).or_default().push(((*user).to_owned(), weight));
            }
            can_yield |= if load.is_paced { load.is_above_lowest_pace } else { is_busy };
        }
        Loads { map, totals, lightest, can_yield, writers }
    }

    /// Returns `None` if no other tenant is active.
    pub fn contention(&self, tenant: &Tenant) -> Option<Contention> {
        let load = *self.totals.get(&(tenant.namespace, &*tenant.user)).filter(|_| self.totals.len() > 1)?;
        let weight = weight(self.map, tenant.namespace, &tenant.user);
        // A busy tenant may be waiting for itself. It does not wait for a tenant whose own requests meet no queue.
        let waiting = self.lightest.iter().filter(|(kind, _)| load.may_queue || !kind.is_busy);
        let least = if load.is_paced { Delay::Brief } else { Delay::Persistent };
        let allowed = |delay: fn(&Delayed) -> Delay| {
            let shares = waiting.clone().filter(|(kind, _)| delay(kind) >= least);
            shares.map(|(_, share)| MARGIN * share * weight).reduce(f64::min)
        };
        let allowed_cores = allowed(|kind| kind.delay);
        let allowed_cores_with_window = allowed(|kind| if kind.is_busy { kind.delay } else { kind.severe_delay });
        let has_long_scripts = load.stall > 0.0 || load.script_lines > 0;
        let shards = if has_long_scripts { self.map.shards_of(tenant.namespace).count().max(1) as f64 } else { 1.0 };
        let per_node = STALL_PACE * shards / f64::from(load.script_lines.max(1));
        let script_pace = self.writers.beside(tenant).map(|other| per_node * weight / other);
        Some(Contention {
            load,
            allowed_cores,
            allowed_cores_with_window,
            script_pace,
            is_stalling: load.stall > STALL_MAX * shards,
        })
    }
}

/// The product of the namespace's and the user's weight.
fn weight(map: &ClusterMap, namespace: NamespaceId, user: &str) -> f64 {
    let of_user = map.quotas.users.get(user).and_then(|quota| quota.get(&Resource::Weight).copied());
    (map.namespace_limit(namespace, Resource::Weight).unwrap_or(1) * of_user.unwrap_or(1)) as f64
}
