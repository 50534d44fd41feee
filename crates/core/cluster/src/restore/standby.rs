//! Standbys and drills: restores that stay hidden.
//!
//! A standby never times out, and its follower rearranges its shards as those of the source change. Each follower has a higher
//! epoch than the one before, whose requests are then refused.

use super::{RestorePlan, RestoreRecord, Restores};
use crate::admin_command::Refusal;
use crate::backup::Backups;
use crate::map::ClusterMap;
use crate::namespace::NamespaceId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use stdx::WallMs;

/// Why a restore runs. A drill needs `Feature::Drills`, and a standby `Feature::Standbys`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestorePurpose {
    /// It is published once it is loaded.
    #[default]
    Restore,
    /// It is never published, and backups leave it out.
    Drill,
    /// It follows an archive until it is promoted.
    Standby(Standby),
}

impl RestorePurpose {
    pub(super) fn is_restore(&self) -> bool {
        *self == RestorePurpose::Restore
    }
}

/// What the cluster map knows of a standby. Its position changes too often for the map, and is in its checkpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Standby {
    /// The process that may change it.
    pub follower: Follower,
    /// The number of that follower's latest arrangement.
    pub arrangement: u64,
    /// Whether it has shards beside those that cover its namespaces.
    pub has_spares: bool,
    /// The time of the source's latest erasure that its shards have applied.
    pub erased_ms: u64,
    /// The time of the latest one that was also purged from the nodes' files.
    pub purged_ms: u64,
}

/// A process that loads a standby.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Follower {
    /// A random number.
    pub id: u64,
    /// One more than its predecessor's, from 1.
    pub epoch: u32,
    /// The `Backups::source` of the cluster that it follows.
    pub source: u64,
    /// Whether it promotes the standby. Only another promotion takes over from it.
    pub promotes: bool,
}

/// The namespaces and shards that a standby has from now on.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Arrangement {
    /// The follower's epoch.
    pub epoch: u32,
    /// Ascends within an epoch, so that a repeated request changes nothing.
    pub number: u64,
    /// The namespaces. Their shards begin empty unless they are kept.
    pub plan: RestorePlan,
    /// The shards that stay, each with its first slot in the plan. One without is a spare, until its replacement is loaded.
    pub kept: Vec<(u32, Option<u16>)>,
}

/// A change of the map that concerns the standby.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum StandbyChange {
    /// Replaces the follower. Epoch 1 makes the cluster a standby.
    TakeOver(Follower),
    /// Adds and removes shards and namespaces.
    Arrange(Box<Arrangement>),
    /// Raises [`Standby::erased_ms`].
    Erased(u64),
    /// Raises [`Standby::purged_ms`], or after a promotion clears [`ClusterMap::unpurged_erasure_ms`].
    Purged(u64),
}

fn refusal(why: &str) -> Refusal {
    Refusal::Standby(why.to_owned())
}

fn superseded() -> Refusal {
    refusal("another follower has taken over the standby")
}

impl RestoreRecord {
    /// `None` unless the restore is a standby.
    #[must_use]
    pub fn standby(&self) -> Option<Standby> {
        if let RestorePurpose::Standby(standby) = self.purpose { Some(standby) } else { None }
    }

    /// Checks that its purpose lets it be published now.
    ///
    /// # Errors
    /// It is a drill, or a standby that is not being promoted.
    pub fn check_publishable(&self) -> Result<(), Refusal> {
        match self.purpose {
            RestorePurpose::Restore => Ok(()),
            RestorePurpose::Standby(standby) if standby.follower.promotes && !standby.has_spares => Ok(()),
            RestorePurpose::Standby(_) => Err(refusal("a standby is published by `polder backup restore --promote`")),
            RestorePurpose::Drill => Err(Refusal::RestorePlan("a drill is never published".to_owned())),
        }
    }
}

impl ClusterMap {
    /// The restore that makes this cluster a standby. There is at most one.
    #[must_use]
    pub fn standby(&self) -> Option<(u32, Standby)> {
        self.restores.iter().find_map(|(id, restore)| Some((*id, restore.standby()?)))
    }

    pub(super) fn begin_drill(&mut self, plan: &RestorePlan, now: WallMs) -> Result<(), Refusal> {
        if let Some(taken) = plan.namespaces.iter().find(|wanted| self.namespace(&wanted.name).is_some()) {
            return Err(Refusal::NamespaceExists(taken.name.clone()));
        }
        let id = self.peek_number();
        self.begin_restore(plan, now)?;
        self.restores.entry(id).and_modify(|restore| restore.purpose = RestorePurpose::Drill);
        Ok(())
    }

    pub(super) fn change_standby(&mut self, change: &StandbyChange, now: WallMs) -> Result<(), Refusal> {
        let (id, mut standby) = match (self.standby(), change) {
            (Some(found), _) => found,
            (None, StandbyChange::TakeOver(follower @ Follower { epoch: 1, promotes: false, .. })) => {
                let id = self.next_number();
                self.restores.insert(id, RestoreRecord { request_id: follower.id, ..RestoreRecord::default() });
                (id, Standby { follower: *follower, ..Standby::default() })
            }
            (None, StandbyChange::Purged(time_ms)) if self.unpurged_erasure_ms == Some(*time_ms) => {
                self.unpurged_erasure_ms = None;
                return Ok(());
            }
            (None, _) => return Err(refusal("this cluster is not a standby")),
        };
        match change {
            StandbyChange::TakeOver(follower) => standby.hand_to(*follower)?,
            StandbyChange::Arrange(new) if new.epoch != standby.follower.epoch => return Err(superseded()),
            StandbyChange::Arrange(new) if new.number <= standby.arrangement => {}
            StandbyChange::Arrange(new) => {
                self.arrange(id, new, now)?;
                standby.arrangement = new.number;
                standby.has_spares = new.kept.iter().any(|(_, first_slot)| first_slot.is_none());
            }
            StandbyChange::Erased(time_ms) => standby.erased_ms = standby.erased_ms.max(*time_ms),
            StandbyChange::Purged(time_ms) => standby.purged_ms = standby.purged_ms.max(*time_ms),
        }
        self.restores.entry(id).and_modify(|restore| restore.purpose = RestorePurpose::Standby(standby));
        Ok(())
    }

    /// Begins the restore anew, so that settings are fitted as for any other, and puts the kept shards in place of the new ones.
    fn arrange(&mut self, id: u32, Arrangement { plan, kept, .. }: &Arrangement, now: WallMs) -> Result<(), Refusal> {
        let previous = self.restores.remove(&id).ok_or(Refusal::NoRestore(id))?;
        let mut old: BTreeMap<_, _> = self.restore_shards(id).map(|(id, shard)| (id.0, shard.clone())).collect();
        self.shards.retain(|_, shard| shard.restore != Some(id));
        let is_own = |id| previous.namespaces.contains_key(&id) && self.namespaces.get(&id).is_some_and(|n| n.hidden);
        self.privacy.rules.retain(|_, rule| !is_own(rule.namespace));
        self.privacy.retention.retain(|_, rule| !is_own(rule.namespace));

        let draft = self.peek_number();
        self.begin_restore(plan, now)?;
        let mut restore = self.restores.remove(&draft).ok_or(Refusal::NoRestore(draft))?;
        let mut new: BTreeMap<_, _> =
            self.restore_shards(draft).map(|(id, shard)| ((shard.namespace, shard.slots.start), id.0)).collect();
        for (number, first_slot) in kept {
            let mut shard = old.remove(number).ok_or(Refusal::NoShard(*number))?;
            if let Some(first_slot) = first_slot {
                let place = new.remove(&(shard.namespace, *first_slot)).and_then(|new| self.shards.remove(&new));
                let place = place.ok_or_else(|| Refusal::RestorePlan(format!("shard {number} is not in the plan")))?;
                (shard.slots, shard.retention) = (place.slots, place.retention);
            }
            restore.namespaces.entry(shard.namespace).or_default();
            self.shards.insert(*number, shard);
        }
        for number in new.values() {
            self.shards.entry(*number).and_modify(|shard| shard.restore = Some(id));
        }
        self.next_shard = new.values().max().map_or(draft, |last| last + 1);
        self.restores.insert(id, RestoreRecord { request_id: previous.request_id, replace: false, ..restore });
        Ok(())
    }
}

/// Whether a namespace is a drill's copy.
pub(crate) fn is_scratch(restores: &Restores, namespace: NamespaceId) -> bool {
    let mut drills = restores.values().filter(|restore| restore.purpose == RestorePurpose::Drill);
    drills.any(|drill| drill.namespaces.contains_key(&namespace))
}

/// A standby's backups would restore nothing, and would hold data that the source's erasures do not reach.
pub(crate) fn check_standby(restores: &Restores, backups: &Backups) -> Result<(), Refusal> {
    if restores.values().any(|restore| restore.standby().is_some()) && backups.running().next().is_some() {
        return Err(refusal("a cluster cannot be a standby and take backups; promote it, or stop its backups"));
    }
    Ok(())
}

impl Standby {
    fn hand_to(&mut self, next: Follower) -> Result<(), Refusal> {
        let current = self.follower;
        if next.source != current.source {
            return Err(refusal("this cluster is the standby of another source"));
        }
        if (next.id, next.epoch) != (current.id, current.epoch) {
            if Some(next.epoch) != current.epoch.checked_add(1) {
                return Err(superseded());
            }
            if current.promotes && !next.promotes {
                return Err(refusal("the standby is being promoted; if that was interrupted, promote it again"));
            }
            self.arrangement = 0;
        }
        self.follower = next;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
