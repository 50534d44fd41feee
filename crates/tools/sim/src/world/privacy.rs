//! An operator keeps adding and removing privacy rules over the workloads' keys, so shards build and clean their subject index
//! among faults, splits, merges and restores. On every replica that has finished, the index must equal what its keys and rules give.
//! It also changes and removes a retention rule: each key under it must expire, and none by a rule that has changed.

use super::actions::{Actions, Scene};
use super::actors::Timer;
use super::machines::Machines;
use crate::fault::Kind;
use crate::random::choose;
use cluster::{AdminCommand, ClusterMap, Feature, PrivacyChange};
use privacy::Retention;
use state::records::privacy::POLICY_KEY;
use std::time::Duration;
use stdx::Rng;
use storage::View;

const INTERVAL: Duration = Duration::from_millis(700);
/// They give the same keys to different subjects.
const PATTERNS: [&str; 3] = ["{subject}", "{subject}.*", "{subject}0"];
/// The keys of a workload that reads no TTL.
const RETAINED: &str = "{subject}:append:*";
/// No key reaches this age in a run.
const YEAR_MS: u64 = 365 * 86_400_000;

fn next_retention(map: &ClusterMap, namespace: String, rng: &mut Rng) -> PrivacyChange {
    match map.privacy.retention.keys().next().filter(|_| rng.one_in(2)) {
        Some(rule) => PrivacyChange::Remove(*rule),
        None => {
            let limit = Retention { pattern: RETAINED.to_owned(), max_age_ms: (1 + rng.below(3)) * YEAR_MS };
            PrivacyChange::SetRetention { namespace, limit }
        }
    }
}

/// One step of the operator. `dice` seeds it and the next one.
pub fn change_rule(dice: u64, scene: &Scene<'_>, out: &mut Actions) {
    if scene.is_healed {
        return;
    }
    check_subject_indexes(scene.nodes, out);
    let mut rng = Rng::new(dice);
    let by = choose(&mut rng, &scene.nodes.unpaused());
    let map = by.and_then(|by| Some(scene.nodes[&by].process.as_ref()?.table().map.clone()));
    if let Some((by, map)) = by.zip(map).filter(|(_, map)| map.cluster_version.allows(Feature::Privacy)) {
        let namespace = if rng.one_in(2) { "default" } else { "cluster" }.to_owned();
        let pattern = PATTERNS[rng.below(PATTERNS.len() as u64) as usize].to_owned();
        let change = match map.namespace(&namespace).and_then(|(id, _)| map.privacy.patterns(id).next()) {
            _ if rng.one_in(3) => next_retention(&map, namespace, &mut rng),
            Some((rule, _)) => PrivacyChange::Remove(rule),
            None => PrivacyChange::AddRule { namespace, pattern },
        };
        out.suggest(by, AdminCommand::Privacy { change });
    }
    out.set_timer(INTERVAL, Timer::PrivacyRule(rng.next_u64()));
}

/// Checks the subject indexes of all replicas that serve.
pub fn check_subject_indexes(nodes: &Machines, out: &mut Actions) {
    let mut verdicts = Vec::new();
    let tables = nodes.processes().map(|process| process.table());
    for table in tables.filter(|table| !table.map.privacy.is_default()) {
        for shard in table.serving().filter(|shard| shard.layout.is_redis() && !shard.is_quarantined()) {
            let Some(view) = shard.local.as_ref().map(|local| local.replica.read()) else { continue };
            // A restored shard has its keys before it has adopted their rules.
            let awaits_rules = table.map.shards.get(&shard.id.0).is_some_and(|record| record.restored_index > 0)
                && table.map.privacy.rules_of(shard.namespace) != privacy::Rules::default()
                && matches!(view.get(&POLICY_KEY), Ok(None));
            // A replica that lags may still be receiving its half of a split.
            if matches!(state::split::taken(&view), Ok(None)) && !shard.awaits_slots() && !awaits_rules {
                verdicts.extend(
                    state::subjects::verify_index(&view, view.applied().stamp_ms).map(|verdict| (shard.id, verdict)),
                );
            }
        }
    }
    for (shard, verdict) in verdicts {
        match verdict {
            Ok(0) => {}
            Ok(_) => out.hit(Kind::SubjectIndex),
            Err(why) => out.break_rule(format!("in {shard}, {why}")),
        }
    }
}
