//! Changing the number of a namespace's shards. The map holds the wanted boundaries, and placement reaches them by splits and merges.

use super::{CLUSTER_SHARDS_MAX, Layout, NamespaceId};
use crate::admin_command::{AdminCommand, Refusal};
use crate::map::{ClusterMap, SHARDS_MAX, ShardRecord};
use crate::{SLOT_COUNT, SlotRange};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The most shards of a `single` namespace. Commands on a whole database involve all of them.
pub const SINGLE_SHARDS_MAX: u16 = 256;

/// A change of the number of shards that has not completed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Resize {
    /// The first slot of each wanted shard.
    pub first_slots: BTreeSet<u16>,
    /// The shard that has declined its merge. It is split, and merged in pieces.
    #[serde(skip_serializing_if = "Option::is_none")]
    oversized: Option<u32>,
    /// Why it was given up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

impl Layout {
    /// The most shards of a namespace.
    #[must_use]
    pub fn shards_max(self) -> u16 {
        match self {
            Layout::Sharded => SHARDS_MAX,
            Layout::Colocated => SINGLE_SHARDS_MAX,
            Layout::System | Layout::Coordination => 1,
        }
    }
}

fn width(slots: SlotRange) -> u32 {
    u32::from(slots.end - slots.start) + 1
}

/// Divides ranges further, the widest first, until there are `count`.
fn divided(ranges: &[SlotRange], count: u16) -> BTreeSet<u16> {
    let mut parts = Vec::from_iter(ranges.iter().map(|slots| (*slots, 1)));
    for _ in ranges.len()..count.into() {
        let widest = parts.iter_mut().max_by_key(|(slots, parts)| width(*slots).div_ceil(*parts));
        widest.into_iter().for_each(|(_, parts)| *parts += 1);
    }
    let starts =
        |(slots, parts): (SlotRange, u32)| (0..parts).map(move |i| slots.start + (i * width(slots) / parts) as u16);
    parts.into_iter().flat_map(starts).collect()
}

/// Chooses `count` of the present boundaries, as evenly spaced as they allow.
fn joined(ranges: &[SlotRange], count: u16) -> BTreeSet<u16> {
    let mut unused = BTreeSet::from_iter(ranges.iter().map(|slots| slots.start));
    let nearest = |i: u32| {
        let ideal = (i * u32::from(SLOT_COUNT) / u32::from(count)) as u16;
        let best = *unused.iter().min_by_key(|start| start.abs_diff(ideal))?;
        unused.take(&best)
    };
    (0..count.into()).filter_map(nearest).collect()
}

impl ClusterMap {
    /// Whether a `single` namespace has several shards, or is about to.
    #[must_use]
    pub fn is_grown(&self, namespace: NamespaceId) -> bool {
        let is_part =
            |shard: &ShardRecord| shard.namespace == namespace && !shard.is_hidden() && shard.slots != SlotRange::ALL;
        self.next_shard > 0
            && self.namespaces.get(&namespace).is_some_and(|record| record.layout == Layout::Colocated)
            && self.shards.values().any(is_part)
    }

    pub(crate) fn resize(&mut self, name: &str, count: u16) -> Result<(), Refusal> {
        self.check_not_restoring(name)?;
        let (id, record) = self.namespace(name).ok_or_else(|| Refusal::NoNamespace(name.to_owned()))?;
        if !(1..=record.layout.shards_max()).contains(&count) {
            return Err(Refusal::ShardCount(count));
        }
        if record
            .resize
            .as_ref()
            .is_some_and(|resize| resize.failure.is_none() && resize.first_slots.len() == usize::from(count))
        {
            return Ok(());
        }
        let ranges = Vec::from_iter(self.shards_of(id).map(|(_, shard)| shard.slots));
        if self.shards.len() - ranges.len() + usize::from(count) > CLUSTER_SHARDS_MAX {
            return Err(Refusal::TooManyNamespaces);
        }
        let first_slots = if ranges.len() < count.into() { divided(&ranges, count) } else { joined(&ranges, count) };
        self.namespaces.entry(id).and_modify(|record| {
            (record.resize, record.initial_shards) = (Some(Resize { first_slots, ..Resize::default() }), count);
        });
        Ok(())
    }

    /// The resize of a shard's namespace.
    fn resize_of(&mut self, shard: u32) -> Option<&mut Resize> {
        self.namespaces.get_mut(&self.shards.get(&shard)?.namespace)?.resize.as_mut()
    }

    pub(crate) fn fail_resize(&mut self, shard: u32, reason: &str) {
        self.resize_of(shard).into_iter().for_each(|resize| resize.failure = Some(reason.to_owned()));
    }

    /// A shard has declined a merge.
    pub(crate) fn note_oversized(&mut self, shard: u32, slots: SlotRange) {
        self.resize_of(shard).into_iter().for_each(|resize| resize.oversized = Some(shard));
        if slots.start == slots.end {
            let limit = crate::placement::MERGE_BYTES_MAX >> 20;
            self.fail_resize(
                shard,
                &format!("slot {} holds more than the {limit} MiB that a merge can move", slots.start),
            );
        }
    }

    /// A shard has begun a split.
    pub(crate) fn note_split(&mut self, shard: u32) {
        self.resize_of(shard).into_iter().for_each(|resize| resize.oversized = None);
    }

    fn is_trading_slots(&self, namespace: NamespaceId) -> bool {
        self.shards.values().any(|s| s.namespace == namespace && (s.forming.is_some() || s.merging.is_some()))
    }

    /// The next split or merge of a namespace's resize. They run one at a time.
    pub(crate) fn resize_step(&self, namespace: NamespaceId) -> Option<AdminCommand> {
        let resize = self.namespaces.get(&namespace)?.resize.as_ref()?;
        if resize.failure.is_some() || self.is_trading_slots(namespace) {
            return None;
        }
        let shards = || self.shards_of(namespace).map(|(id, shard)| (id.0, shard.slots));
        let missing =
            |slots: SlotRange| Vec::from_iter(resize.first_slots.range(slots.start + 1..slots.end + 1).copied());
        let (shard, missing) =
            shards().map(|(id, slots)| (id, missing(slots))).max_by_key(|(_, missing)| missing.len())?;
        // Halving copies each key the fewest times.
        if let Some(at) = missing.get(missing.len() / 2) {
            return Some(AdminCommand::Split { shard, at: Some(*at) });
        }
        let surplus = shards().filter(|(_, slots)| !resize.first_slots.contains(&slots.start));
        let (shard, slots) = surplus.min_by_key(|(_, slots)| slots.start)?;
        let at = Some(slots.start + (width(slots) / 2) as u16);
        Some(if resize.oversized == Some(shard) {
            AdminCommand::Split { shard, at }
        } else {
            AdminCommand::Merge { shard }
        })
    }

    /// Removes the resizes that have reached their boundaries.
    pub(super) fn settle_resizes(&mut self) {
        let is_complete = |id: NamespaceId, resize: &Resize| {
            !self.is_trading_slots(id)
                && resize.first_slots == self.shards_of(id).map(|(_, shard)| shard.slots.start).collect()
        };
        let complete =
            self.namespaces.iter().filter(|(id, record)| record.resize.as_ref().is_some_and(|r| is_complete(**id, r)));
        for id in Vec::from_iter(complete.map(|(id, _)| *id)) {
            self.namespaces.entry(id).and_modify(|record| record.resize = None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DEFAULT_NAMESPACE, NodeRecord, bootstrap};

    /// Takes every step. Merges of more than `merged_max` slots are declined.
    fn resized(map: &ClusterMap, shards: u16, merged_max: u32) -> ClusterMap {
        let after = |map: &ClusterMap, command| map.after(&command).unwrap().unwrap();
        let mut map = after(map, AdminCommand::Resize { name: "default".into(), shards });
        while let Some(step) = map.resize_step(DEFAULT_NAMESPACE) {
            let number = map.peek_number();
            let end = match step {
                AdminCommand::Merge { shard } => {
                    AdminCommand::EndMerge { shard, number, merged: width(map.shards[&shard].slots) <= merged_max }
                }
                _ => AdminCommand::Formed { shard: number },
            };
            map = after(&after(&map, step), end);
            map.check_invariants();
        }
        map
    }

    fn widths(map: &ClusterMap) -> Vec<u32> {
        assert_eq!(map.namespaces[&DEFAULT_NAMESPACE].resize, None);
        let mut widths = Vec::from_iter(map.shards_of(DEFAULT_NAMESPACE).map(|(_, shard)| width(shard.slots)));
        widths.sort_unstable();
        widths
    }

    fn one_node() -> ClusterMap {
        bootstrap([(1, NodeRecord { engine: 1, ..NodeRecord::at("host", [1, 2, 3, 4, 5]) })].into(), 1)
    }

    #[test]
    fn a_namespace_grows_and_shrinks_evenly() {
        assert_eq!(widths(&resized(&one_node(), 3, 0)), [5461, 5461, 5462]);
        let eight = resized(&one_node(), 8, 0);
        assert_eq!(widths(&eight), [2048; 8]);
        assert_eq!(widths(&resized(&eight, 16, 0)), [1024; 16]);
        assert_eq!(widths(&resized(&eight, 2, 300)), [8192; 2]);
        assert!(eight.is_grown(DEFAULT_NAMESPACE) && !resized(&eight, 1, 2048).is_grown(DEFAULT_NAMESPACE));
    }

    #[test]
    fn shrinking_stops_at_a_slot_that_cannot_be_merged() {
        let stuck = resized(&resized(&one_node(), 2, 0), 1, 0);
        let failure = stuck.namespaces[&DEFAULT_NAMESPACE].resize.clone().unwrap().failure.unwrap();
        assert!(failure.starts_with("slot 8192 holds more"), "{failure}");
    }
}
