//! The breaks in what a schedule can restore, for `polder backup list`.

use ::backup::Timeline;
use std::fmt;
use stdx::{escape, show_time_ms};

const UNAVAILABLE: &str = "no restore point was taken, because the cluster, a shard or the store was unavailable";
const CLOCK_STEP: &str = "the cluster's clock stepped over these times; no write is missing";

/// A span without a restore point.
pub struct Gap {
    pub from: u64,
    /// `None` while it lasts. It is before `from` if the clock was set back.
    pub until: Option<u64>,
    pub why: String,
}

/// The gaps within and between the windows of schedules.
pub fn gaps(timelines: &[Timeline]) -> Vec<Gap> {
    let (mut gaps, mut covered_until) = (Vec::new(), None);
    for Timeline { summary, .. } in timelines.iter().filter(|timeline| timeline.summary.scheduled) {
        let why = summary.gap.clone().unwrap_or_else(|| "the schedule was stopped or replaced".into());
        gaps.extend(covered_until.take().map(|from| Gap { from, until: None, why }));
        let Some((from, until)) = summary.window() else { continue };
        if let Some(gap) = gaps.last_mut() {
            gap.until.get_or_insert(from);
        }
        for (from, until) in summary.pauses.iter().copied() {
            let why = if summary.clock_steps.contains(&from) { CLOCK_STEP } else { UNAVAILABLE };
            gaps.push(Gap { from, until: Some(until), why: why.to_owned() });
        }
        for (from, until, loss) in summary.lost_spans() {
            gaps.push(Gap { from, until: Some(until), why: format!("a restore may fail, because {}", loss.why) });
        }
        covered_until = Some(until);
    }
    gaps
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (from, why) = (show_time_ms(self.from), escape(&self.why));
        match self.until {
            Some(until) if until < self.from => write!(
                f,
                "OVERLAP from {} to {from}: {why}; a time in both timelines is restored from the later one, unless that has a gap there",
                show_time_ms(until)
            ),
            Some(until) => write!(f, "GAP from {from} to {}: {why}", show_time_ms(until)),
            None => write!(f, "GAP from {from} to the next full backup: {why}"),
        }
    }
}
