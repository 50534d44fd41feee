//! The alert policy: the settings of rules that an operator has changed, and the silences.
//!
//! The policy is part of the cluster map, so every node has it without a majority. Rules are known here only by name (`alerts`).

use crate::admin_command::Refusal;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use stdx::WallMs;

/// Every node holds the map, and every change rewrites it.
const SILENCES_MAX: usize = 100;

/// The thresholds and silences of the built-in alerts.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AlertPolicy {
    /// The settings that replace defaults, by the rule's name.
    pub rules: BTreeMap<String, AlertOverrides>,
    /// Silences by ID. Expired ones stay until the next one is added.
    pub silences: BTreeMap<u64, Silence>,
    /// The ID of the latest silence. None is used twice.
    pub last_silence: u64,
}

/// The settings of a rule that replace its defaults.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AlertOverrides {
    /// The threshold, in millionths of the rule's unit.
    pub threshold_micros: Option<u64>,
    /// How long the condition must hold.
    pub for_seconds: Option<u64>,
    /// Whether the rule is evaluated.
    pub enabled: Option<bool>,
}

/// Keeps matching alerts from being notified.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Silence {
    /// The rule's name, or `*` for all rules.
    pub rule: String,
    /// Labels that an alert must have.
    pub labels: BTreeMap<String, String>,
    /// When it expires.
    pub until_ms: u64,
    /// The user who added it.
    pub by: String,
    /// Why.
    pub comment: String,
}

/// A change of the alert policy.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum AlertChange {
    /// Changes the given settings of a rule.
    Set {
        /// The rule's name.
        rule: String,
        /// Whether the other settings return to their defaults.
        reset: bool,
        /// The settings.
        overrides: AlertOverrides,
    },
    /// Adds a silence unless an equal one exists.
    Silence(Silence),
    /// Removes the silence with this ID.
    Unsilence(u64),
}

impl AlertPolicy {
    /// Whether it was never changed. Such a policy is left out of the map.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == AlertPolicy::default()
    }

    /// The silences that have not expired, with their IDs.
    pub fn active_silences(&self, now: WallMs) -> impl Iterator<Item = (u64, &Silence)> {
        self.silences.iter().filter(move |(_, silence)| now.0 < silence.until_ms).map(|(id, silence)| (*id, silence))
    }

    /// Whether a silence matches an alert.
    #[must_use]
    pub fn is_silenced(&self, rule: &str, labels: &BTreeMap<String, String>, now: WallMs) -> bool {
        self.active_silences(now).any(|(_, silence)| {
            (silence.rule == "*" || silence.rule == rule)
                && silence.labels.iter().all(|(name, value)| labels.get(name) == Some(value))
        })
    }

    pub(crate) fn change(&mut self, change: &AlertChange, now: WallMs) -> Result<(), Refusal> {
        match change {
            AlertChange::Set { rule, reset, overrides } => {
                let old = self.rules.remove(rule).filter(|_| !reset).unwrap_or_default();
                let new = AlertOverrides {
                    threshold_micros: overrides.threshold_micros.or(old.threshold_micros),
                    for_seconds: overrides.for_seconds.or(old.for_seconds),
                    enabled: overrides.enabled.or(old.enabled),
                };
                self.rules.extend((new != AlertOverrides::default()).then(|| (rule.clone(), new)));
            }
            AlertChange::Silence(silence) if self.silences.values().any(|known| known == silence) => {}
            AlertChange::Silence(silence) => {
                self.silences.retain(|_, known| now.0 < known.until_ms);
                if self.silences.len() >= SILENCES_MAX {
                    return Err(Refusal::TooManySilences(SILENCES_MAX));
                }
                self.last_silence += 1;
                self.silences.insert(self.last_silence, silence.clone());
            }
            AlertChange::Unsilence(id) => drop(self.silences.remove(id).ok_or(Refusal::NoSilence(*id))?),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ClusterMap;
    use crate::testing::map;
    use crate::{AdminCommand, ClusterVersion, Feature};

    fn changed(map: &ClusterMap, change: AlertChange, now_ms: u64) -> Result<ClusterMap, Refusal> {
        map.after_at(&AdminCommand::Alerts { change }, WallMs(now_ms)).map(|after| after.unwrap_or_else(|| map.clone()))
    }

    fn node(id: &str) -> BTreeMap<String, String> {
        [("node".to_owned(), id.to_owned())].into()
    }

    fn silence(until_ms: u64) -> AlertChange {
        let (by, comment) = Default::default();
        AlertChange::Silence(Silence { rule: "node-down".into(), labels: node("3"), until_ms, by, comment })
    }

    #[test]
    fn a_silence_matches_its_rule_and_labels_until_it_expires() {
        let policy = changed(&map(&[""]), silence(100), 0).unwrap().alerts;
        let matches = |rule, id, now_ms| policy.is_silenced(rule, &node(id), WallMs(now_ms));
        assert!(matches("node-down", "3", 99));
        assert!(!matches("node-down", "3", 100) && !matches("node-down", "2", 0) && !matches("slow-disk", "3", 0));
    }

    #[test]
    fn silences_are_bounded_and_expired_ones_make_room() {
        let full = (1..=100).fold(map(&[""]), |map, until_ms| changed(&map, silence(until_ms), 0).unwrap());
        assert_eq!(changed(&full, silence(101), 0), Err(Refusal::TooManySilences(100)));
        assert_eq!(changed(&full, silence(101), 100).unwrap().alerts.silences.keys().collect::<Vec<_>>(), [&101]);
        assert_eq!(changed(&full, AlertChange::Unsilence(101), 0), Err(Refusal::NoSilence(101)));
    }

    #[test]
    fn an_earlier_cluster_version_has_no_policy() {
        let old = ClusterMap { cluster_version: ClusterVersion(Feature::Observability as u32 - 1), ..map(&[""]) };
        assert_eq!(changed(&old, silence(1), 0), Err(Refusal::NotYet(Feature::Observability)));
        assert!(!String::from_utf8_lossy(&old.to_json()).contains("alerts"));
    }
}
