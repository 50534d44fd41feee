//! What a destination knows about erasures: which privacy rules a timeline is sealed by, and when its cluster last erased a subject.

use crate::{Archive, Error, SealedRules, Summary, Timeline, layout};
use cluster::{ClusterMap, Feature};
use std::collections::BTreeMap;
use stdx::WallMs;

/// Has an object for each key store, with the time of the latest erasure in decimal milliseconds.
pub(crate) const NOTICES: &str = "erasures";
/// The name of the notice of erasures without subject keys.
const WITHOUT_KEYS: &str = "none";

impl Summary {
    /// The ID of the newest privacy rule of its namespaces, or 0.
    fn newest_rule(&self, map: &ClusterMap) -> u64 {
        let is_chosen = |name: &String| self.namespaces.is_empty() || self.namespaces.contains(name);
        let mut rules = map.privacy.rules.iter();
        let newest = rules.rfind(|(_, rule)| map.namespaces.get(&rule.namespace).is_some_and(|n| is_chosen(&n.name)));
        newest.map_or(0, |(id, _)| *id)
    }

    /// Notes the rules that tasks are issued with from now on. Some tasks of the open round may have been issued without them.
    pub(crate) fn follow_rules(&mut self, map: &ClusterMap, open_round: u64) {
        if self.subject_keys.is_none() {
            return;
        }
        if map.cluster_version.allows(Feature::NamespaceSeals) {
            self.sealed_by_namespace.get_or_insert(open_round + 1);
        }
        let last_rule = self.newest_rule(map);
        if self.sealed_rules.is_none_or(|known| !(last_rule..=map.privacy.last_id).contains(&known.last_rule)) {
            // No data is uploaded in round 0.
            self.sealed_rules = Some(SealedRules { last_rule, from_round: open_round + 1 });
        }
    }
}

impl Archive {
    /// Whether a timeline has objects that were written before one of the privacy rules. Objects that retention has yet to remove count.
    ///
    /// # Errors
    /// Those of the store.
    pub fn predates_a_rule(&self, timeline: &Timeline, map: &ClusterMap) -> Result<bool, Error> {
        let Timeline { name, summary, .. } = timeline;
        let Some(sealed) = summary.sealed_rules.filter(|sealed| sealed.last_rule >= summary.newest_rule(map)) else {
            return Ok(true);
        };
        self.has_round_before(name, sealed.from_round)
    }

    /// Whether a timeline has objects that an erasure in a single namespace cannot shred.
    ///
    /// # Errors
    /// Those of the store.
    pub fn predates_namespace_keys(&self, timeline: &Timeline) -> Result<bool, Error> {
        timeline.summary.sealed_by_namespace.map_or(Ok(true), |round| self.has_round_before(&timeline.name, round))
    }

    fn has_round_before(&self, name: &str, round: u64) -> Result<bool, Error> {
        for group in self.numbers(&format!("{name}/{}", layout::DATA))? {
            if let Some(oldest) = self.numbers(&layout::group(name, layout::DATA, group))?.first() {
                return Ok(*oldest < round);
            }
        }
        Ok(false)
    }

    /// Leaves a notice of an erasure. `keys` is the fingerprint of the key store that has recorded it, if one has.
    ///
    /// # Errors
    /// Those of the store.
    pub fn note_erasure(&self, keys: Option<&str>, time: WallMs) -> Result<(), Error> {
        Ok(self.store.put(&format!("{NOTICES}/{}", keys.unwrap_or(WITHOUT_KEYS)), time.0.to_string().into())?)
    }

    /// The time of the latest erasure, by the fingerprint of its key store.
    ///
    /// # Errors
    /// Those of the store, or a notice is damaged.
    pub fn erasures(&self) -> Result<BTreeMap<String, WallMs>, Error> {
        let read = |keys: String| {
            let name = format!("{NOTICES}/{keys}");
            let time_ms = serde_json::from_slice(&self.store.get(&name)?).map_err(|why| Error::damaged(&name, why))?;
            Ok((keys, WallMs(time_ms)))
        };
        let is_notice = |name: &String| name == WITHOUT_KEYS || u64::from_str_radix(name, 16).is_ok();
        self.store.list(NOTICES)?.into_iter().filter(is_notice).map(read).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MemStore, Store};
    use cluster::{AdminCommand, NodeRecord, PrivacyChange, bootstrap};
    use std::sync::Arc;

    fn with_rule(map: &ClusterMap, namespace: &str, pattern: &str) -> ClusterMap {
        let change = PrivacyChange::AddRule { namespace: namespace.into(), pattern: pattern.into() };
        map.after_at(&AdminCommand::Privacy { change }, WallMs(1)).unwrap().unwrap()
    }

    #[test]
    fn a_timeline_predates_a_rule_until_its_older_objects_are_gone() {
        let store = Arc::new(MemStore::default());
        let archive = Archive::new(store.clone(), Vec::new());
        let map = bootstrap([(1, NodeRecord::at("n1", [1, 2, 3, 4, 5]))].into(), 1);
        let map = with_rule(&map, "default", "a:{subject}");
        let (subject_keys, namespaces) = (Some("/keys".into()), ["default".into()].into());
        let summary = Summary { subject_keys, namespaces, ..Summary::default() };
        let mut timeline = Timeline { name: "job-000001-001".into(), head: 9, damage: None, summary };
        let objects = [1, 5, 6].map(|round| layout::data(&timeline.name, round, 7));
        objects.iter().for_each(|name| store.put(name, "".into()).unwrap());
        timeline.summary.follow_rules(&map, 0);
        let map = with_rule(&map, "cluster", "a:{subject}");
        assert_eq!(archive.predates_a_rule(&timeline, &map), Ok(false), "the rule is of another namespace");

        let map = with_rule(&map, "default", "b:{subject}");
        assert_eq!(archive.predates_a_rule(&timeline, &map), Ok(true), "the job has not seen the rule");
        (5..9).for_each(|round| timeline.summary.follow_rules(&map, round));
        assert_eq!(serde_json::to_string(&timeline.summary.sealed_rules).unwrap(), r#"{"last_rule":3,"from_round":6}"#);
        for (removed, predates) in [(1, true), (2, false)] {
            store.delete(&objects[..removed]).unwrap();
            assert_eq!(archive.predates_a_rule(&timeline, &map), Ok(predates));
        }
    }

    #[test]
    fn golden_notices() {
        let store = Arc::new(MemStore::default());
        let archive = Archive::new(store.clone(), Vec::new());
        for (keys, time_ms) in [(None, 5), (Some("0a"), 6), (Some("0a"), 70)] {
            archive.note_erasure(keys, WallMs(time_ms)).unwrap();
        }
        assert_eq!(
            *store.objects.lock(),
            [("erasures/0a".into(), "70".into()), ("erasures/none".into(), "5".into())].into()
        );
        assert_eq!(archive.erasures(), Ok([("0a".into(), WallMs(70)), ("none".into(), WallMs(5))].into()));
    }
}
