//! The privacy policy: the rules that map keys to data subjects, and legal holds.
//!
//! Many can read the cluster map, so it names subjects by keyed pseudonym only.

use crate::map::ClusterMap;
use crate::namespace::{Layout, NamespaceId};
use crate::order::Refusal;
use privacy::{Pattern, Pseudonym};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use stdx::WallMs;

/// Rules and holds together. Every node holds the map, and every change rewrites it.
const ENTRIES_MAX: usize = 1_024;
const REASON_BYTES_MAX: usize = 512;

/// Rules and holds, by ID.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PrivacyPolicy {
    /// No two rules of a namespace overlap.
    pub rules: BTreeMap<u64, PrivacyRule>,
    /// A subject may have several.
    pub holds: BTreeMap<u64, LegalHold>,
    /// The ID of the latest rule or hold. None is used twice.
    pub last_id: u64,
}

/// Maps the keys of a namespace to subjects.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PrivacyRule {
    /// The namespace.
    pub namespace: NamespaceId,
    /// The text of a [`Pattern`].
    pub pattern: String,
    /// When it was added, in milliseconds since the epoch.
    pub since_ms: u64,
}

/// Forbids erasing a subject.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LegalHold {
    /// The subject's [`Pseudonym`], as it is displayed.
    pub pseudonym: String,
    /// Why.
    pub reason: String,
}

/// A change of the privacy policy.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum PrivacyChange {
    /// Adds a rule unless an equal one exists.
    AddRule {
        /// The name of the namespace.
        namespace: String,
        /// The text of a [`Pattern`].
        pattern: String,
    },
    /// Adds a hold unless an equal one exists.
    AddHold(LegalHold),
    /// Removes the rule or hold with this ID.
    Remove(u64),
}

impl PrivacyPolicy {
    /// Whether it was never changed. Such a policy is left out of the map.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == PrivacyPolicy::default()
    }

    /// The patterns of a namespace's rules, with the rules' IDs.
    pub fn patterns(&self, namespace: NamespaceId) -> impl Iterator<Item = (u64, Pattern)> {
        let own = self.rules.iter().filter(move |(_, rule)| rule.namespace == namespace);
        own.filter_map(|(id, rule)| Some((*id, Pattern::parse(&rule.pattern).ok()?)))
    }

    /// The holds on a subject.
    pub fn holds_on(&self, subject: Pseudonym) -> impl Iterator<Item = &LegalHold> {
        let pseudonym = subject.to_string();
        self.holds.values().filter(move |hold| hold.pseudonym == pseudonym)
    }

    fn next_id(&mut self) -> Result<u64, String> {
        if self.rules.len() + self.holds.len() >= ENTRIES_MAX {
            return Err(format!("there can be at most {ENTRIES_MAX} privacy rules and holds"));
        }
        self.last_id += 1;
        Ok(self.last_id)
    }

    fn add_rule(&mut self, rule: PrivacyRule) -> Result<(), String> {
        let pattern = Pattern::parse(&rule.pattern).map_err(|why| why.to_string())?;
        let overlapping = self.patterns(rule.namespace).find(|(_, known)| known.overlaps(&pattern));
        match overlapping {
            Some((_, known)) if known == pattern => {}
            Some((id, _)) => return Err(format!("the pattern overlaps rule {id}, {:?}", self.rules[&id].pattern)),
            None => {
                let id = self.next_id()?;
                self.rules.insert(id, rule);
            }
        }
        Ok(())
    }

    fn add_hold(&mut self, hold: &LegalHold) -> Result<(), String> {
        if !u128::from_str_radix(&hold.pseudonym, 16).is_ok_and(|n| Pseudonym(n).to_string() == hold.pseudonym) {
            return Err("a hold names its subject by pseudonym".to_owned());
        }
        if !(1..=REASON_BYTES_MAX).contains(&hold.reason.len()) {
            return Err(format!("the reason for a hold has 1 to {REASON_BYTES_MAX} bytes"));
        }
        if !self.holds.values().any(|known| known == hold) {
            let id = self.next_id()?;
            self.holds.insert(id, hold.clone());
        }
        Ok(())
    }

    fn remove(&mut self, id: u64) -> Result<(), String> {
        let was_known = self.rules.remove(&id).is_some() || self.holds.remove(&id).is_some();
        if was_known { Ok(()) } else { Err(format!("there is no privacy rule or hold {id}")) }
    }
}

impl ClusterMap {
    pub(crate) fn change_privacy(&mut self, change: &PrivacyChange, now: WallMs) -> Result<(), Refusal> {
        let changed = match change {
            PrivacyChange::AddRule { namespace: name, pattern } => {
                let (namespace, record) = self.namespace(name).ok_or_else(|| Refusal::NoNamespace(name.clone()))?;
                if record.layout == Layout::System {
                    return Err(Refusal::PrivacyPolicy("the system namespace cannot have privacy rules".to_owned()));
                }
                self.privacy.add_rule(PrivacyRule { namespace, pattern: pattern.clone(), since_ms: now.0 })
            }
            PrivacyChange::AddHold(hold) => self.privacy.add_hold(hold),
            PrivacyChange::Remove(id) => self.privacy.remove(*id),
        };
        changed.map_err(Refusal::PrivacyPolicy)
    }

    /// Removes the rules of deleted namespaces.
    pub(crate) fn settle_privacy(&mut self) {
        self.privacy.rules.retain(|_, rule| self.namespaces.contains_key(&rule.namespace));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{after, map};
    use crate::{Feature, Level, Order};

    fn rule(namespace: &str, pattern: &str) -> Order {
        Order::Privacy { change: PrivacyChange::AddRule { namespace: namespace.into(), pattern: pattern.into() } }
    }

    #[test]
    fn rules_of_one_namespace_do_not_overlap() {
        let map = after(&map(&[""]), rule("default", "user:{subject}:*"));
        assert_eq!(map.after(&rule("default", "user:{subject}:*")), Ok(None));
        let refusal = map.after(&rule("default", "user:{subject}:cart")).unwrap_err();
        assert_eq!(refusal.to_string(), r#"the pattern overlaps rule 1, "user:{subject}:*""#);
        assert_eq!(after(&map, rule("cluster", "user:{subject}:cart")).privacy.rules.len(), 2);
    }

    #[test]
    fn a_hold_names_a_pseudonym_until_it_is_removed() {
        let hold = |pseudonym| Order::Privacy {
            change: PrivacyChange::AddHold(LegalHold { pseudonym, reason: "litigation".into() }),
        };
        assert!(map(&[""]).after(&hold("ada".to_owned())).is_err());
        let held = after(&map(&[""]), hold(Pseudonym(1).to_string()));
        assert_eq!([1, 2].map(|n| held.privacy.holds_on(Pseudonym(n)).count()), [1, 0]);
        assert!(after(&held, Order::Privacy { change: PrivacyChange::Remove(1) }).privacy.holds.is_empty());
    }

    #[test]
    fn an_earlier_cluster_version_has_no_policy() {
        let old = ClusterMap { level: Level(Feature::Privacy as u32 - 1), ..map(&[""]) };
        assert_eq!(old.after(&rule("default", "u:{subject}")), Err(Refusal::NotYet(Feature::Privacy)));
        assert!(!String::from_utf8_lossy(&old.to_json()).contains("privacy"));
    }
}
