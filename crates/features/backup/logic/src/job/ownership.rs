//! Keeps a job from sharing a timeline with another writer. It acts from `Feature::Lineage` on.

use super::rivals::Rivals;
use super::stamps::Stamps;
use super::takeover::{Next, Takeover};
use super::{Job, Running};
use crate::agent::{Output, Surroundings};
use crate::catalog::Summary;
use crate::fork::{Displaced, Inspection, Survey};
use crate::task::{Done, Outcome, Place, Work};
use cluster::{BackupSpec, HistoryId};
use std::collections::BTreeMap;
use stdx::Rng;

/// The rounds whose digests are kept: more than are written between two surveys.
const ROUNDS_KEPT: usize = 256;

/// What a job knows about its right to write.
#[derive(Debug)]
pub struct Ownership {
    pub rng: Rng,
    /// The history that the job writes.
    pub history: HistoryId,
    /// The cluster's newest history at any destination when the job inspected its own.
    newest_own: Option<HistoryId>,
    takeover: Takeover,
    pub stamps: Stamps,
    pub rivals: Rivals,
    pub displaced: Option<Displaced>,
    /// The digests of the latest rounds that the job has written or gone on from.
    rounds: BTreeMap<u64, u64>,
    /// Set for a single backup while the schedule at its destination takes over, so that only one of them forks.
    pub is_deferred: bool,
}

impl Ownership {
    pub fn new(rng: Rng) -> Ownership {
        let (history, newest_own, takeover, stamps, rivals, displaced, rounds) = Default::default();
        Ownership { rng, history, newest_own, takeover, stamps, rivals, displaced, rounds, is_deferred: false }
    }

    /// The job has dropped its ledger. A round of it may still arrive in the store, so its stamp is not used again.
    pub fn forget(&mut self) {
        (self.takeover, self.stamps, self.rounds) = Default::default();
    }

    /// The store has this round.
    pub fn note_round(&mut self, round: u64, summary: &Summary) {
        self.rounds.insert(round, summary.digest());
        if self.rounds.len() > ROUNDS_KEPT {
            self.rounds.pop_first();
        }
    }

    /// Whether another job of the cluster has begun a history, which may replace this job's.
    pub fn is_outdated(&self, cx: &Surroundings<'_>) -> bool {
        cx.map.backups.histories.own.last() != self.newest_own.as_ref()
    }
}

impl Job {
    /// Whether it has yet to find out where it goes on.
    pub fn is_taking_over(&self) -> bool {
        self.ledger.is_none()
    }

    /// See [`Ownership::is_deferred`].
    pub fn defer(&mut self, is_deferred: bool) {
        self.ownership.is_deferred = is_deferred;
    }

    pub(super) fn take_over(&mut self, cx: &Surroundings<'_>, spec: &BackupSpec, out: &mut Vec<Output>) {
        let busy = self.running.values().map(|task| task.node).collect();
        let Ownership { takeover, displaced, rng, is_deferred: false, .. } = &mut self.ownership else { return };
        match takeover.advance(cx, (&busy, displaced.as_ref()), rng, out) {
            Next::Run(tasks) => tasks.into_iter().for_each(|(node, work)| self.start(cx, node, work, out)),
            Next::GoOn(inspection) => {
                let Inspection { history, resumed, survey, .. } = *inspection;
                self.running.clear();
                (self.ownership.history, self.report_at) = (history, cx.now);
                self.ownership.rivals.surveyed(survey, cx.now);
                self.go_on(cx, spec, resumed, out);
            }
        }
    }

    /// Takes the result of a task for which [`Work::is_about_ownership`] holds.
    pub(super) fn learn(&mut self, cx: &Surroundings<'_>, task: Running, outcome: Outcome) {
        let ownership = &mut self.ownership;
        match (task.work, outcome.result) {
            (Work::Inspect { cluster, .. }, Done::Inspected(inspection)) => {
                ownership.newest_own = cluster.own.last().copied();
                ownership.takeover.inspected(*inspection, cluster, cx.now);
            }
            (_, Done::Compared(answers)) => ownership.takeover.compared(cx, task.node, answers),
            (Work::Fork(_), _) => ownership.takeover = Takeover::Inspecting,
            (_, Done::Surveyed(Some(survey))) => self.surveyed(cx, survey),
            _ => {}
        }
    }

    fn surveyed(&mut self, cx: &Surroundings<'_>, survey: Survey) {
        let Some(open) = self.ledger.as_ref().map(|ledger| ledger.place) else { return };
        let own = open.timeline_of(self.id);
        // Merges and retention free the names of old rounds, so a writer that is far behind meets no conflict.
        if survey.heads.iter().any(|(name, head, _)| *name == own && *head >= open.round) {
            return self.displace(open);
        }
        if !survey.heads.iter().all(|(_, _, stamp)| cx.map.backups.histories.includes(*stamp)) {
            return self.forget();
        }
        self.ownership.rivals.surveyed(survey, cx.now);
    }

    /// Another writer has this round. It may be a later leader of this cluster.
    pub(super) fn displace(&mut self, taken: Place) {
        let is_stamped = self.committed.as_ref().is_some_and(|committed| committed.summary.stamp.is_some());
        let Ownership { stamps, rounds, displaced, .. } = &mut self.ownership;
        let telltales = stamps.used.iter().copied().map(Some).chain(is_stamped.then_some(None)).collect();
        *displaced =
            Some(Displaced { timeline: taken.timeline_of(self.id), rounds: std::mem::take(rounds), telltales });
        self.forget();
    }
}

impl Work {
    pub(super) fn is_about_ownership(&self) -> bool {
        matches!(self, Work::Inspect { .. } | Work::Compare { .. } | Work::Fork(_) | Work::Survey { .. })
    }
}
