//! The audit policy: whether the audit log is on, which reads and writes it records, and how much it keeps.
//!
//! The policy is part of the cluster map, so every node has it, also after a restart and without a replica of the system shard.

use crate::admin_command::Refusal;
use command::glob;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// Every request is compared with each rule of its namespace.
const RULES_MAX: usize = 64;
const PATTERN_BYTES_MAX: usize = 256;

const HOUR_MS: u64 = 3_600_000;
const DEFAULT_AGE_MS: u64 = 365 * 24 * HOUR_MS;
const DEFAULT_BYTES: u64 = 1 << 30;
/// The minimums keep the record of a shortened retention in the log for a while.
const AGE_MS: RangeInclusive<u64> = HOUR_MS..=100 * DEFAULT_AGE_MS;
/// A new replica of the system shard has to copy the whole log.
const BYTES: RangeInclusive<u64> = 1 << 20..=64 << 30;

/// What the audit log records and keeps.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct AuditPolicy {
    /// Whether nodes record events.
    pub enabled: bool,
    /// The reads and writes to record, by the rule's ID.
    #[serde(deserialize_with = "rules_by_id")]
    pub rules: BTreeMap<u64, AuditRule>,
    /// The ID of the latest rule. None is used twice.
    pub last_rule: u64,
    /// Older records are removed.
    pub max_age_ms: u64,
    /// The oldest records are removed while the log is larger.
    pub max_bytes: u64,
}

/// A restore sends the policy inside an `AdminCommand`. In such a tagged enum, serde does not read JSON's keys as numbers.
fn rules_by_id<'de, D: serde::Deserializer<'de>>(from: D) -> Result<BTreeMap<u64, AuditRule>, D::Error> {
    let rules = BTreeMap::<String, AuditRule>::deserialize(from)?.into_iter();
    rules.map(|(id, rule)| id.parse().map(|id: u64| (id, rule)).map_err(serde::de::Error::custom)).collect()
}

/// Selects reads or writes to record.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditRule {
    /// The namespace, or `None` for all.
    pub namespace: Option<String>,
    /// A glob pattern for keys, as in `KEYS`.
    pub keys: String,
    /// Whether it selects reads.
    pub reads: bool,
    /// Whether it selects writes.
    pub writes: bool,
}

/// A change of the audit policy.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum AuditChange {
    /// Changes the fields that are given.
    Set {
        /// See [`AuditPolicy::enabled`].
        enabled: Option<bool>,
        /// See [`AuditPolicy::max_age_ms`].
        max_age_ms: Option<u64>,
        /// See [`AuditPolicy::max_bytes`].
        max_bytes: Option<u64>,
    },
    /// Adds a rule unless an equal one exists, and turns the log on.
    AddRule(AuditRule),
    /// Removes the rule with this ID.
    RemoveRule(u64),
}

impl Default for AuditPolicy {
    fn default() -> AuditPolicy {
        let (max_age_ms, max_bytes) = (DEFAULT_AGE_MS, DEFAULT_BYTES);
        AuditPolicy { enabled: false, rules: BTreeMap::new(), last_rule: 0, max_age_ms, max_bytes }
    }
}

impl AuditPolicy {
    /// Whether it was never changed. Such a policy is left out of the map.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == AuditPolicy::default()
    }

    /// The rules for a request in a namespace that reads, writes, or does both.
    pub fn rules_for(&self, namespace: &str, reads: bool, writes: bool) -> impl Iterator<Item = &AuditRule> + Clone {
        self.rules.values().filter(move |rule| {
            ((reads && rule.reads) || (writes && rule.writes))
                && rule.namespace.as_ref().is_none_or(|name| name == namespace)
        })
    }

    /// `exists` says whether a namespace or keyspace has a name.
    pub(crate) fn change(&mut self, change: &AuditChange, exists: impl Fn(&str) -> bool) -> Result<(), Refusal> {
        let invalid = |why: &str| Err(Refusal::AuditPolicy(why.to_owned()));
        match change {
            AuditChange::Set { max_age_ms: Some(age), .. } if !AGE_MS.contains(age) => {
                return invalid("the audit log's maximum age must be between 1 hour and 100 years");
            }
            AuditChange::Set { max_bytes: Some(bytes), .. } if !BYTES.contains(bytes) => {
                return invalid("the audit log's maximum size must be between 1 MiB and 64 GiB");
            }
            AuditChange::Set { enabled, max_age_ms, max_bytes } => {
                self.enabled = enabled.unwrap_or(self.enabled);
                self.max_age_ms = max_age_ms.unwrap_or(self.max_age_ms);
                self.max_bytes = max_bytes.unwrap_or(self.max_bytes);
            }
            AuditChange::AddRule(rule) if !rule.reads && !rule.writes => {
                return invalid("an audit rule must select reads, writes or both");
            }
            AuditChange::AddRule(rule) if !(1..=PATTERN_BYTES_MAX).contains(&rule.keys.len()) => {
                return invalid(&format!("a key pattern has 1 to {PATTERN_BYTES_MAX} bytes; * matches every key"));
            }
            AuditChange::AddRule(rule) => self.add_rule(rule, exists)?,
            AuditChange::RemoveRule(id) => drop(self.rules.remove(id).ok_or(Refusal::NoAuditRule(*id))?),
        }
        Ok(())
    }

    fn add_rule(&mut self, rule: &AuditRule, exists: impl Fn(&str) -> bool) -> Result<(), Refusal> {
        // A misspelt name would silently record nothing.
        if let Some(name) = &rule.namespace
            && !exists(name)
        {
            return Err(Refusal::NoNamespace(name.clone()));
        }
        self.enabled = true;
        if self.rules.values().any(|known| known == rule) {
            return Ok(());
        }
        if self.rules.len() >= RULES_MAX {
            return Err(Refusal::TooManyAuditRules(RULES_MAX));
        }
        self.last_rule += 1;
        self.rules.insert(self.last_rule, rule.clone());
        Ok(())
    }

    /// This policy with a backup's rules, and with its retention in place of the default; and why parts were left out. The log is never
    /// turned off.
    pub(crate) fn merged(&self, backup: &AuditPolicy, exists: impl Fn(&str) -> bool) -> (AuditPolicy, Vec<Refusal>) {
        let (mut own, default) = (self.clone(), AuditPolicy::default());
        let set = AuditChange::Set {
            enabled: Some(own.enabled || backup.enabled),
            max_age_ms: (own.max_age_ms == default.max_age_ms).then_some(backup.max_age_ms),
            max_bytes: (own.max_bytes == default.max_bytes).then_some(backup.max_bytes),
        };
        // Adding a rule turns the log on, so the switch comes last.
        let changes = backup.rules.values().cloned().map(AuditChange::AddRule).chain([set]);
        let refusals = changes.filter_map(|change| own.change(&change, &exists).err()).collect();
        (own, refusals)
    }
}

impl AuditRule {
    /// Whether its pattern matches a key.
    #[must_use]
    pub fn matches(&self, key: &[u8]) -> bool {
        self.keys == "*" || glob::matches(self.keys.as_bytes(), key)
    }

    /// Whether an etcd range may hold a matching key, judged by the pattern's literal prefix. An empty `end` means the key `start`
    /// alone, and a zero byte means all keys from `start` on.
    #[must_use]
    pub fn overlaps(&self, start: &[u8], end: &[u8]) -> bool {
        if end.is_empty() {
            return self.matches(start);
        }
        let prefix = self.keys.split(['*', '?', '[', '\\']).next().unwrap_or_default().as_bytes();
        (start <= prefix || start.starts_with(prefix)) && (end == [0] || prefix < end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_selected_if_it_can_hold_a_matching_key() {
        let rule = AuditRule { namespace: None, keys: "/secrets/*".into(), reads: true, writes: false };
        for (start, end, expected) in [
            ("/secrets/a", "", true),
            ("/secrets", "", false),
            ("/", "0", true),
            ("\0", "\0", true),
            ("/secrets/a", "/secrets/b", true),
            ("/pods/", "/pods0", false),
            ("/a", "/secrets/", false),
            ("/secrets0", "\0", false),
        ] {
            assert_eq!(rule.overlaps(start.as_bytes(), end.as_bytes()), expected, "{start:?}..{end:?}");
        }
    }
}
