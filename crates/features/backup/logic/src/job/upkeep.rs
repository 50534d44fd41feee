//! Looks after what a schedule has written: retention, proofs of restorability, and merges.
//!
//! Invariant: one such task runs at a time, so a proof never misses an object because the job has removed it.

use super::ledger::Ledger;
use super::rivals::Rivals;
use crate::agent::Surroundings;
use crate::catalog::{Loss, Proof, Summary};
use crate::proof::{Findings, Verdict};
use crate::task::{Done, Failure, Lack, Place, ProofStatus, Work};
use cluster::{ArchiveSettings, Feature};
use std::ops::Range;
use std::time::Duration;
use stdx::Mono;

/// How often earlier timelines are checked for expiry, at most.
const PRUNE_INTERVAL: Duration = Duration::from_hours(1);
/// The oldest round is looked for once in so many upload intervals. Deleting a folder and lifecycle rules both remove that one.
const PROBE_INTERVALS: u64 = 5;
/// The pause after a task has failed. For proofs it doubles, up to their interval.
const RETRY: Duration = Duration::from_secs(10);
/// The pause after a full backup that replaces an unreadable one. It doubles until a proof succeeds.
const REPLACEMENT_PAUSE: Duration = Duration::from_secs(60);
/// The rounds of one merge. It divides the rounds of a folder.
const MERGE_ROUNDS: u64 = 250;
const _: () = assert!(crate::layout::GROUP.is_multiple_of(MERGE_ROUNDS));
/// The newest rounds stay loose, for readers that follow the archive.
const LOOSE_ROUNDS: u64 = 3;

/// See the module.
#[derive(Debug, Default)]
pub struct Upkeep {
    prune_at: Mono,
    /// The oldest round and the retention of the last pruning.
    pruned: (u64, u64),
    pub prune_problem: Option<String>,
    merge_at: Mono,
    merge_problem: Option<String>,
    probe_at: Mono,
    /// Whether a probe has missed its round since the last proof.
    is_suspect: bool,
    failed_proof: Option<FailedProof>,
    /// A full backup that this node cannot open, by its first round, and why.
    locked: Option<(u64, String)>,
    /// No replacement begins before this; and how many have begun since a proof succeeded.
    replacements: (Mono, u32),
}

#[derive(Debug)]
struct FailedProof {
    why: String,
    /// The first round of the newest full backup then.
    full: Option<u64>,
    at: Mono,
    pause: Duration,
}

impl Upkeep {
    /// The task that is due. `stored` is the summary of the round `head`, and `keep_ms` the retention in force.
    pub fn next(
        &mut self,
        cx: &Surroundings<'_>,
        (settings, keep_ms): (ArchiveSettings, u64),
        (head, stored): (Place, &Summary),
        (ledger, rivals): (&Ledger, &Rivals),
    ) -> Option<Work> {
        let (newest, oldest) = (newest_full(stored)?, stored.fulls.first()?.oldest_object);
        if cx.now >= self.prune_at || self.pruned != (oldest, keep_ms) {
            self.prune_at = cx.now + PRUNE_INTERVAL.min(Duration::from_millis(keep_ms));
            self.pruned = (oldest, keep_ms);
            // Earlier timelines stay while this one restores nothing.
            let horizon_ms = stored.intact_window().map_or(0, |_| stored.horizon_ms(keep_ms));
            return Some(Work::Prune {
                place: Place { round: oldest, ..head },
                horizon_ms,
                released: rivals.released(cx),
            });
        }
        if !cx.map.cluster_version.allows(Feature::ProofsAndMergedArchives) {
            return None;
        }
        let known = &ledger.summary;
        let is_proof_due = match &self.failed_proof {
            Some(failed) if failed.full == Some(newest) => {
                cx.now.since(failed.at) >= failed.pause.min(Duration::from_millis(settings.prove_every_ms))
            }
            _ => self.is_suspect || known.proof.is_none_or(|p| p.full != newest || cx.wall.0 >= due_ms(p, settings)),
        };
        if is_proof_due {
            return Some(Work::Prove { head, summary: stored.clone(), budget_bytes: settings.proof_bytes });
        }
        if cx.now >= self.probe_at {
            self.probe_at = cx.now + Duration::from_millis(PROBE_INTERVALS * settings.interval_ms);
            let intact = stored.spans().into_iter().find(|(full, ..)| !known.losses.contains_key(&full.first_round));
            return intact.map(|(full, ..)| Work::Probe { place: Place { round: full.first_round, ..head } });
        }
        let rounds = next_merge(stored, known.merged_round.unwrap_or(0).max(oldest));
        (cx.now >= self.merge_at && rounds.end + LOOSE_ROUNDS <= head.round + 1).then(|| Work::Merge {
            head,
            summary: stored.clone(),
            rounds,
        })
    }

    /// Whether to begin a full backup at once, because the newest cannot be read.
    pub fn replaces_full(&mut self, summary: &Summary, now: Mono) -> bool {
        let is_locked = |full: u64| self.locked.as_ref().is_some_and(|(locked, _)| *locked == full);
        let is_unreadable =
            newest_full(summary).is_some_and(|full| summary.losses.contains_key(&full) || is_locked(full));
        let (not_before, count) = self.replacements;
        let is_due = is_unreadable && now >= not_before;
        if is_due {
            self.replacements = (now + REPLACEMENT_PAUSE * (1 << count.min(16)), count + 1);
        }
        is_due
    }

    /// Takes the result of a task, and notes it in the summary of the open round. Returns the warnings to log.
    pub fn done(
        &mut self,
        cx: &Surroundings<'_>,
        work: Work,
        result: Result<Done, Failure>,
        summary: &mut Summary,
    ) -> Vec<String> {
        let result = result.map_err(|failure| match failure {
            Failure::Transient(why) | Failure::Permanent(why) | Failure::Replica(Lack::Unreadable(why)) => {
                format!("node {}: {why}", cx.node.0)
            }
            Failure::Conflict | Failure::Replica(_) => format!("node {} is behind", cx.node.0),
        });
        let first_of = |problem: &mut Option<String>, why: String| {
            Vec::from_iter(problem.replace(why.clone()).is_none().then_some(why))
        };
        match (work, result) {
            (Work::Prune { .. }, Ok(_)) => self.prune_problem = None,
            (Work::Prune { .. }, Err(why)) => {
                self.prune_at = self.prune_at.min(cx.now + RETRY);
                return first_of(&mut self.prune_problem, format!("expired backups cannot be removed: {why}"));
            }
            (Work::Merge { rounds, .. }, Ok(_)) => {
                (summary.merged_round, self.merge_problem) = (Some(rounds.end), None)
            }
            (Work::Merge { .. }, Err(why)) => {
                self.merge_at = cx.now + RETRY;
                return first_of(&mut self.merge_problem, format!("small objects cannot be merged: {why}"));
            }
            (_, Ok(Done::Proved(findings))) => return self.proved(cx, findings, summary),
            (Work::Prove { summary, .. }, Err(why)) => {
                return Vec::from_iter(self.proof_failed(cx, newest_full(&summary), why));
            }
            (_, Ok(Done::Probed { exists })) => self.is_suspect |= !exists,
            _ => {}
        }
        Vec::new()
    }

    fn proved(&mut self, cx: &Surroundings<'_>, findings: Findings, summary: &mut Summary) -> Vec<String> {
        let Findings { mut verdicts, read_bytes } = findings;
        let mut warnings = Vec::new();
        self.is_suspect = false;
        self.locked.take_if(|(full, _)| verdicts.contains_key(full));
        for (full, verdict) in &verdicts {
            match verdict {
                Verdict::Lost(why) if !summary.losses.contains_key(full) => {
                    warnings.push(format!("the archive is damaged: {why}"));
                    summary.losses.insert(*full, Loss { found_ms: cx.wall.0, why: why.clone() });
                }
                Verdict::Locked(why) => self.locked = Some((*full, why.clone())),
                // The objects were put back. A sample cannot show that.
                Verdict::Intact { decoded_bytes, needed_bytes } if decoded_bytes == needed_bytes => {
                    summary.losses.remove(full);
                }
                Verdict::Lost(_) | Verdict::Intact { .. } => {}
            }
        }
        let (full, verdict) = verdicts.pop_last().expect("a proof begins only once a full backup is complete");
        match summary.losses.get(&full).map_or(verdict, |loss| Verdict::Lost(loss.why.clone())) {
            Verdict::Intact { decoded_bytes, needed_bytes } => {
                summary.proof = Some(Proof { time_ms: cx.wall.0, full, decoded_bytes, needed_bytes, read_bytes });
                (self.failed_proof, self.replacements) = (None, (cx.now, 0));
            }
            Verdict::Lost(why) | Verdict::Locked(why) => warnings.extend(self.proof_failed(cx, Some(full), why)),
        }
        warnings
    }

    /// Returns a warning for the first failure in a row.
    fn proof_failed(&mut self, cx: &Surroundings<'_>, full: Option<u64>, why: String) -> Option<String> {
        let warning = self.failed_proof.is_none().then(|| format!("a restore cannot be proven: {why}"));
        let pause = self.failed_proof.as_ref().map_or(RETRY, |failed| failed.pause.saturating_mul(2));
        self.failed_proof = Some(FailedProof { why, full, at: cx.now, pause });
        warning
    }

    pub fn status(&self, cx: &Surroundings<'_>, settings: ArchiveSettings, summary: &Summary) -> ProofStatus {
        let is_kept = |round: u64| summary.fulls.iter().any(|full| full.first_round == round);
        let is_older = |round: u64| is_kept(round) && Some(round) != newest_full(summary);
        let is_proving = summary.scheduled && cx.map.cluster_version.allows(Feature::ProofsAndMergedArchives);
        let first_due_ms = summary.window().map(|(from, _)| from).filter(|_| is_proving);
        ProofStatus {
            latest: summary.proof,
            due_ms: summary.proof.map(|proof| due_ms(proof, settings)).or(first_due_ms),
            problem: self.failed_proof.as_ref().map(|failed| failed.why.clone()),
            locked: self.locked.as_ref().filter(|(full, _)| is_older(*full)).map(|(_, why)| why.clone()),
            losses: summary.lost_spans(),
        }
    }
}

/// The first round of the newest complete full backup.
fn newest_full(summary: &Summary) -> Option<u64> {
    summary.fulls.iter().rfind(|full| full.from_ms.is_some()).map(|full| full.first_round)
}

/// A proof that has exceeded its budget delays the next one in proportion.
fn due_ms(proof: Proof, settings: ArchiveSettings) -> u64 {
    let factor = (proof.read_bytes as f64 / settings.proof_bytes as f64).max(1.0);
    proof.time_ms.saturating_add((settings.prove_every_ms as f64 * factor) as u64)
}

/// A merge ends where a full backup begins, so that retention removes whole packs.
fn next_merge(summary: &Summary, from: u64) -> Range<u64> {
    let fulls = summary.fulls.iter().map(|full| full.oldest_object).filter(|round| *round > from);
    from..fulls.fold((from + 1).next_multiple_of(MERGE_ROUNDS), u64::min)
}
