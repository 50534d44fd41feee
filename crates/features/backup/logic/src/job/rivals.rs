//! Watches a job's destination for other histories, and for other writers of its own.

use crate::agent::{Output, Surroundings};
use crate::fork::{Rival, Survey};
use crate::task::Work;
use cluster::{HistoryChange, HistoryId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::Mono;

/// The destination is listed once in so many upload intervals. Another writer soon begins a timeline, or takes the job's next round.
const LISTING_INTERVALS: u32 = 5;
/// One listing in so many is followed by a survey, even if it shows no new timeline.
const SURVEY_LISTINGS: u32 = 6;

/// See the module.
#[derive(Debug, Default)]
pub struct Rivals {
    known: Vec<Rival>,
    /// The hash of the timelines' names at the last survey.
    listing: Option<u64>,
    listings: u32,
    listed_at: Mono,
}

impl Rivals {
    /// The listing that is due.
    pub fn next(&mut self, now: Mono, interval: Duration, history: HistoryId) -> Option<Work> {
        if now.since(self.listed_at) < interval * LISTING_INTERVALS {
            return None;
        }
        (self.listed_at, self.listings) = (now, (self.listings + 1) % SURVEY_LISTINGS);
        Some(Work::Survey { history, unless: self.listing.filter(|_| self.listings > 0) })
    }

    pub fn surveyed(&mut self, survey: Survey, now: Mono) {
        (self.known, self.listing, self.listed_at) = (survey.rivals, Some(survey.listing), now);
    }

    /// The commands that tell the cluster map what it lacks.
    pub fn reports(&self, cx: &Surroundings<'_>, job: u32) -> Vec<Output> {
        let news = self.known.iter().filter(|rival| cx.map.backups.histories.is_news(rival.id, rival.written_ms));
        let report = |rival: &Rival| HistoryChange::Report { job, history: rival.id, written_ms: rival.written_ms };
        news.map(|rival| Output::AdminCommand(report(rival).into())).collect()
    }

    /// The histories that no longer protect the timelines which they have inherited.
    pub fn released(&self, cx: &Surroundings<'_>) -> BTreeSet<HistoryId> {
        let is_released = |rival: &&Rival| cx.map.backups.histories.releases(rival.id, rival.written_ms, cx.wall);
        self.known.iter().filter(is_released).map(|rival| rival.id).collect()
    }

    /// Whether another history needs old rounds of the job's own.
    pub fn hold_retention(&self, cx: &Surroundings<'_>) -> bool {
        let released = self.released(cx);
        self.known.iter().any(|rival| rival.inherits && !released.contains(&rival.id))
    }

    /// For each dismissed history, the time up to which it is.
    pub fn dismissed(&self, cx: &Surroundings<'_>) -> BTreeMap<HistoryId, u64> {
        let others = &cx.map.backups.histories.others;
        self.known.iter().filter_map(|rival| Some((rival.id, others.get(&rival.id)?.dismissed_ms?))).collect()
    }
}
