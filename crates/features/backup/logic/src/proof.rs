//! Proves that a timeline can be restored, by reading it as a restore would.
//!
//! A proof plans a restore of the newest time, checks that every object of the plan exists, and replays as many of them as its budget
//! allows. It does the same for one older full backup, and checks that the others still have their first round.

use crate::catalog::Object;
use crate::packs::{Listings, MEMBER_BYTES_MAX};
use crate::{Archive, Error, Plan, StoreError, Timeline, layout};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use stdx::WallMs;

/// What a proof has found.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Findings {
    /// By the first round of a full backup. The last is that of the newest.
    pub verdicts: BTreeMap<u64, Verdict>,
    pub read_bytes: u64,
}

/// The state of a full backup and its log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Verdict {
    /// All objects exist, and those that were read are intact.
    Intact { decoded_bytes: u64, needed_bytes: u64 },
    /// An object is missing or damaged.
    Lost(String),
    /// This node's master keys do not open it.
    Locked(String),
}

impl Archive {
    /// Whether a round exists. It costs one listing.
    pub(crate) fn has_round(&self, timeline: &str, round: u64) -> Result<bool, Error> {
        match Listings::new(&*self.store).require(&layout::round(timeline, round), true) {
            Err(StoreError::NotFound(_)) => Ok(false),
            listed => Ok(listed.map(|()| true)?),
        }
    }

    /// `dice` is random, and chooses the older full backup and the objects to read.
    pub(crate) fn prove(&self, timeline: &Timeline, budget_bytes: u64, dice: u64) -> Result<Findings, Error> {
        let (spans, read_before) = (timeline.summary.spans(), self.packs.read_bytes());
        let older = dice.checked_rem(spans.len().saturating_sub(1) as u64).map(|at| at as usize);
        let share_bytes = if older.is_some() { budget_bytes / 2 } else { budget_bytes };
        let mut verdicts = BTreeMap::new();
        for (at, (full, _, until_ms)) in spans.iter().enumerate() {
            let is_new_loss = || {
                let is_known = timeline.summary.losses.contains_key(&full.first_round);
                Ok::<_, Error>(!is_known && !self.has_round(&timeline.name, full.first_round)?)
            };
            if at + 1 == spans.len() || Some(at) == older || is_new_loss()? {
                verdicts.insert(full.first_round, self.judge(timeline, WallMs(*until_ms), share_bytes, dice >> 32)?);
            }
        }
        Ok(Findings { verdicts, read_bytes: self.packs.read_bytes() - read_before })
    }

    fn judge(&self, timeline: &Timeline, at: WallMs, budget_bytes: u64, dice: u64) -> Result<Verdict, Error> {
        let attempt = || {
            let read = self.read_restore(timeline, at, budget_bytes, dice);
            self.packs.clear_cache();
            match read {
                Err(error @ (Error::Damaged { .. } | Error::Store(StoreError::NotFound(_)))) => {
                    // Every object of an unmounted folder is missing, including the marker. That is an outage, and no loss.
                    match self.store.get(layout::MARKER) {
                        Ok(_) | Err(StoreError::Archived(_)) => Ok(Verdict::Lost(error.to_string())),
                        Err(outage) => Err(outage.into()),
                    }
                }
                Err(error @ Error::Key(_)) if !error.is_transient() => Ok(Verdict::Locked(error.to_string())),
                other => other,
            }
        };
        match attempt()? {
            // A listing is not atomic, and the previous leader may still have been merging.
            Verdict::Lost(_) => attempt(),
            verdict => Ok(verdict),
        }
    }

    fn read_restore(&self, timeline: &Timeline, at: WallMs, budget_bytes: u64, dice: u64) -> Result<Verdict, Error> {
        let read_before = self.packs.read_bytes();
        let mut plan = self.plan_in(timeline, Some(at), &[])?;
        let mut listings = Listings::new(&*self.store);
        for object in plan.objects() {
            listings.require(&object.name(&timeline.name), object.stored_bytes <= MEMBER_BYTES_MAX)?;
        }
        let (needed_bytes, catalog_bytes) = (plan.stored_bytes(), self.packs.read_bytes() - read_before);
        // A large catalog must not leave the data unread. The job makes up for the excess with a longer pause.
        plan.sample(budget_bytes.saturating_sub(catalog_bytes).max(budget_bytes / 2), dice);
        self.replay(&plan, &mut |_, _, _| Ok::<(), Error>(()))?;
        Ok(Verdict::Intact { decoded_bytes: plan.stored_bytes(), needed_bytes })
    }
}

impl Plan {
    pub(crate) fn objects(&self) -> impl Iterator<Item = &Object> + Clone {
        self.chunks.iter().map(|chunk| &chunk.object).chain(self.logs.iter().map(|log| &log.object))
    }

    fn stored_bytes(&self) -> u64 {
        self.objects().fold(0, |sum, object| sum.saturating_add(object.stored_bytes))
    }

    /// Keeps consecutive objects of at most `max_bytes`, but at least one. They begin at the share `dice` / 2³² of the bytes.
    fn sample(&mut self, max_bytes: u64, dice: u64) {
        let fitting = |skipped: usize, mut left: u64| {
            let objects = self.objects().cycle().skip(skipped).take(self.objects().count());
            objects.take_while(|object| left.checked_sub(object.stored_bytes).map(|rest| left = rest).is_some()).count()
        };
        let first = fitting(0, ((u128::from(self.stored_bytes()) * u128::from(dice)) >> 32) as u64);
        let kept = self.objects().cycle().skip(first).take(fitting(first, max_bytes).max(1));
        let kept: BTreeSet<u64> = kept.map(|object| object.token).collect();
        self.chunks.retain(|chunk| kept.contains(&chunk.object.token));
        self.logs.retain(|log| kept.contains(&log.object.token));
    }
}
