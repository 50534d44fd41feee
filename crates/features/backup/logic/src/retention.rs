//! Removes what no restorable time needs.
//!
//! Invariant: a round stops listing an object before the object goes, so an interrupted removal leaves only garbage.

use crate::layout::{self, TimelineId};
use crate::{Archive, Error, Full, Summary};
use cluster::HistoryId;
use std::collections::BTreeSet;
use std::time::Duration;

impl Summary {
    /// The oldest time that must stay restorable. It stands still while the archive does.
    pub(crate) fn horizon_ms(&self, keep_ms: u64) -> u64 {
        self.until_ms.min(self.retention_ms).saturating_sub(keep_ms)
    }

    /// Forgets the full backups that no time within `keep_ms` needs; the newest intact one always stays. `elapsed` is the monotonic
    /// time since the last call.
    pub(crate) fn expire(&mut self, keep_ms: u64, elapsed: Duration) {
        // Twice as fast, to catch up after the cluster was down.
        let reachable_ms = self.retention_ms.saturating_add(2 * elapsed.as_millis() as u64);
        self.retention_ms = self.latest_ms.clamp(self.retention_ms, reachable_ms);
        let horizon_ms = self.horizon_ms(keep_ms);
        let is_intact = |full: &Full| !self.losses.contains_key(&full.first_round);
        let needed =
            self.fulls.iter().rposition(|full| is_intact(full) && full.from_ms.is_some_and(|from| from <= horizon_ms));
        self.fulls.drain(..needed.unwrap_or(0));
        let oldest = self.fulls.first().and_then(|full| full.from_ms);
        self.pauses.retain(|(_, until)| Some(*until) > oldest);
        self.clock_steps.retain(|step| self.pauses.iter().any(|(from, _)| from == step));
        self.losses.retain(|round, _| self.fulls.iter().any(|full| full.first_round == *round));
    }
}

impl Archive {
    /// Removes the objects of the `current` timeline from before a round, and the earlier timelines of schedules that end before
    /// `horizon_ms`. The current timeline must be restorable.
    ///
    /// Other histories are left alone, and so is what they have inherited, unless they are `released`.
    pub(crate) fn prune(
        &self,
        current: TimelineId,
        (before_round, horizon_ms): (u64, u64),
        released: &BTreeSet<HistoryId>,
    ) -> Result<(), Error> {
        let mut inherited = BTreeSet::new();
        for (_, origin) in self.origins()?.into_iter().filter(|(history, _)| !released.contains(history)) {
            inherited.extend(origin?.inherited.into_iter().map(|(name, _)| name));
        }
        let is_own = |id: &TimelineId| id.history == current.history && !inherited.contains(&id.to_string());
        if is_own(&current) {
            self.remove(&current.to_string(), before_round)?;
        }
        for other in self.timeline_names()?.into_iter().filter(|other| *other < current && is_own(other)) {
            let name = other.to_string();
            let has_data = !self.numbers(&format!("{name}/{}", layout::DATA))?.is_empty();
            let has_expired = match self.timeline(name.clone()) {
                Ok(Some(timeline)) => timeline.summary.scheduled && timeline.summary.latest_ms < horizon_ms,
                // The rest of an interrupted removal: a job writes its first round before any data.
                Ok(None) => has_data,
                Err(error @ Error::Store(_)) if !error.is_archived() => return Err(error),
                Err(_) => false,
            };
            if has_expired {
                self.remove(&name, u64::MAX)?;
            }
        }
        Ok(())
    }

    /// Rounds go first, and the newest of them first.
    fn remove(&self, timeline: &str, before_round: u64) -> Result<(), Error> {
        for kind in [layout::ROUNDS, layout::DATA] {
            let groups = self.numbers(&format!("{timeline}/{kind}"))?;
            for group in groups.into_iter().rev().filter(|group| *group <= before_round / layout::GROUP) {
                let folder = layout::group(timeline, kind, group);
                let names = self.store.list(&folder)?.into_iter().rev();
                let old = names.filter(|name| layout::last_round(name).is_some_and(|round| round < before_round));
                self.store.delete(&old.map(|name| format!("{folder}/{name}")).collect::<Vec<_>>())?;
                if group < before_round / layout::GROUP {
                    self.store.remove_empty_folder(&folder);
                }
            }
        }
        if before_round == u64::MAX {
            for folder in [&format!("{timeline}/{}", layout::ROUNDS), &format!("{timeline}/{}", layout::DATA), timeline]
            {
                self.store.remove_empty_folder(folder);
            }
        }
        Ok(())
    }
}
