//! What a node has known of the time, for its next start.

use super::SideFile;
use crate::clock;
use encryption::NoKeys;
use node::{KnownTime, SkippedTime};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;
use stdx::{Mono, WallOffset};

#[derive(Serialize, Deserialize)]
struct Saved {
    /// Identifies the monotonic clock.
    boot: Option<String>,
    monotonic_ns: u64,
    earliest_us: u64,
    is_exact: bool,
    estimate_us: Option<u64>,
    /// How far the machine's clock was ahead of that. A site of several nodes follows the earliest clock.
    machine_lead_us: Option<i64>,
    skipped_ms: Option<[u64; 2]>,
}

impl Saved {
    fn at_start(self, boot: Option<&str>, now: Mono, machine: WallOffset) -> KnownTime {
        let saved_at = Mono(self.monotonic_ns);
        let is_same_boot = boot.is_some() && boot == self.boot.as_deref() && saved_at <= now;
        let skipped = self.skipped_ms.map(|[from_ms, to_ms]| SkippedTime { from_ms, to_ms });
        if !is_same_boot {
            let lead_us = self.machine_lead_us.filter(|lead_us| *lead_us > 0);
            let estimate = lead_us.map(|lead_us| WallOffset(machine.0.saturating_sub(lead_us)));
            return KnownTime { estimate, skipped, ..KnownTime::at_least(WallOffset::between(now, self.earliest_us)) };
        }
        let offset = |micros| WallOffset::between(saved_at, micros);
        KnownTime {
            earliest: offset(self.earliest_us),
            is_exact: self.is_exact,
            estimate: self.estimate_us.map(offset),
            skipped,
        }
    }
}

/// The file holds no secret, so it is never encrypted.
pub(crate) fn save_time(directory: &Path, time: KnownTime, now: Mono) -> io::Result<()> {
    let (earliest_us, is_exact) = (time.earliest.micros(now), time.is_exact);
    let estimate_us = time.estimate.map(|estimate| estimate.micros(now));
    let machine_lead_us = time.estimate.map(|estimate| clock::machine_offset().0.saturating_sub(estimate.0));
    let skipped_ms = time.skipped.map(|skipped| [skipped.from_ms, skipped.to_ms]);
    let saved = Saved {
        boot: platform::boot_id(),
        monotonic_ns: now.0,
        earliest_us,
        is_exact,
        estimate_us,
        machine_lead_us,
        skipped_ms,
    };
    SideFile::CLOCK.save(directory, &NoKeys, serde_json::to_vec(&saved)?)
}

/// `None` if the file is missing or damaged.
pub(crate) fn load_time(directory: &Path, now: Mono) -> Option<KnownTime> {
    let saved: Saved = SideFile::CLOCK.load(directory, &NoKeys, |json| serde_json::from_slice(&json).ok()).ok()??;
    Some(saved.at_start(platform::boot_id().as_deref(), now, clock::machine_offset()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_correction_that_the_node_has_not_followed_outlasts_a_reboot() {
        let saved =
            r#"{"monotonic_ns": 0, "earliest_us": 0, "is_exact": false, "estimate_us": 5, "machine_lead_us": 700}"#;
        let time = serde_json::from_str::<Saved>(saved).unwrap().at_start(Some("b"), Mono(0), WallOffset(1_000));
        assert_eq!(time.estimate, Some(WallOffset(300)));
    }

    #[test]
    fn the_time_runs_on_only_within_one_boot() {
        let recalled = |boot, now_s: u64| {
            let saved = Saved {
                boot: Some("a".into()),
                monotonic_ns: 10_000_000_000,
                earliest_us: 500_000_000,
                is_exact: true,
                estimate_us: None,
                machine_lead_us: None,
                skipped_ms: None,
            };
            let now = Mono(now_s * 1_000_000_000);
            let time = saved.at_start(boot, now, WallOffset(0));
            (time.earliest.wall(now).0 / 1000, time.is_exact)
        };
        assert_eq!(recalled(Some("a"), 70), (560, true));
        assert_eq!([recalled(Some("b"), 70), recalled(None, 70), recalled(Some("a"), 5)], [(500, false); 3]);
    }
}
