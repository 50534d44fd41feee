//! The tasks by which a job finds out whether it is the only writer of its history, and begins another one if not.
//!
//! A round is the cluster's own if the cluster's lineage includes its stamp, and the cluster's logs have the entries that it lists.
//! The stamp alone proves nothing, because the original goes on using a stamp that its copy has inherited. The logs alone prove nothing
//! either, because both can reach the same index and term. So a job takes a new stamp before it archives entries of a new term: all
//! terms under an inherited stamp began before the copy was taken, and only the original has added entries to them.
//! A copy of the processes' memory adds to the same terms, and is told apart by its entries' timestamps ([`crate::compare`]).

use crate::catalog::{Round, Track};
use crate::history::{History, Origin, own_history};
use crate::layout::TimelineId;
use crate::task::{Done, Place};
use crate::{Archive, Error, StoreError, Summary, Timeline};
use cluster::{Backups, Histories, HistoryId, QUIET_MS};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use stdx::lineage::Point;
use stdx::{WallMs, show_time_ms};
use xxhash_rust::xxh3::xxh3_64;

/// Why a job has left its timeline for a new history.
pub const FORK_CAUSE: &str = "the archive holds writes that this cluster lacks: the cluster was reverted to a snapshot or an older \
                              replica, or a copy of it has written there";

/// What a job knew of its timeline when it met another writer there.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Displaced {
    pub timeline: String,
    /// The digests of the job's latest rounds. The store may hold the other's in their place, if a merge had freed their names.
    pub rounds: BTreeMap<u64, u64>,
    /// The stamps that no later leader of this cluster would write. A copy of the job's memory writes the job's own,
    /// and an earlier release none.
    pub telltales: Vec<Option<Point>>,
}

/// What a destination holds besides the job's own rounds.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Survey {
    /// The hash of the timelines' names.
    pub listing: u64,
    /// The newest timelines of the own history, each with its newest round and that round's stamp.
    pub heads: Vec<(String, u64, Option<Point>)>,
    pub rivals: Vec<Rival>,
}

/// Another history.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Rival {
    pub id: HistoryId,
    pub written_ms: u64,
    /// Whether it has inherited timelines of the own history.
    pub inherits: bool,
}

/// What a job finds at its destination before it writes.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Inspection {
    /// The cluster's history there.
    pub history: HistoryId,
    /// Whether the stamps show that it has another writer.
    pub is_contested: bool,
    /// The timeline whose newest own stamp a copy may share, the last round with that stamp, and the shards as of that round.
    pub to_compare: Option<(String, u64, BTreeMap<u32, Track>)>,
    /// How the job goes on if it is the only writer.
    pub resumed: Done,
    pub survey: Survey,
}

/// What a new history is made from.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Fork {
    pub history: HistoryId,
    pub parent: HistoryId,
    pub cluster: Histories,
    pub found_ms: u64,
    pub displaced: Option<Displaced>,
    /// A timeline, and for each shard whose log differs from it, the last index that they share.
    pub diverged: Option<(String, BTreeMap<u32, u64>)>,
    /// A single backup that the cluster has not completed. The other writer may have.
    pub unfinished: Option<u32>,
}

fn survey_of(listing: u64, own: HistoryId, histories: &[History]) -> Survey {
    let (own_ones, others): (Vec<_>, Vec<_>) = histories.iter().partition(|history| history.id == own);
    let heads = own_ones.iter().flat_map(|history| &history.recent).map(|t| (t.name.clone(), t.head, t.summary.stamp));
    let rival = |other: &History| {
        let mut inherited = other.origin.iter().flat_map(|origin| &origin.inherited);
        let inherits = inherited.any(|(name, _)| TimelineId::parse(name).is_some_and(|id| id.history == own));
        Rival { id: other.id, written_ms: other.written_ms, inherits }
    };
    Survey { listing, heads: heads.collect(), rivals: others.into_iter().map(rival).collect() }
}

impl Archive {
    /// Finds the round that a job goes on from, or else the timeline that it begins.
    pub(crate) fn resume(&self, history: HistoryId, job: u32) -> Result<Done, Error> {
        let Some(id) = self.timeline_names()?.into_iter().rfind(|id| (id.history, id.job) == (history, job)) else {
            return Ok(Done::Fresh { timeline: 1, gap: None });
        };
        let read = self.timeline(id.to_string()).and_then(|timeline| {
            let Some(timeline) = timeline else { return Ok(None) };
            timeline.damage.clone().map_or(Ok(()), Err)?;
            let (place, round) =
                (Place { timeline: id.number, round: timeline.head, history }, self.newest_round(&timeline)?);
            Ok(Some(Done::Resumed { place, summary: timeline.summary, round }))
        });
        let why = match read {
            Ok(Some(resumed)) => return Ok(resumed),
            Ok(None) => "its rounds are missing".to_owned(),
            Err(error) if error.is_transient() => return Err(error),
            Err(error @ (Error::NewerFormat(_) | Error::Store(StoreError::Refused(_)))) => return Err(error),
            Err(error) => error.to_string(),
        };
        Ok(Done::Fresh { timeline: id.number + 1, gap: Some(format!("the archive could not be continued: {why}")) })
    }

    fn listing(&self) -> Result<u64, Error> {
        Ok(xxh3_64(self.timeline_names()?.iter().map(TimelineId::to_string).collect::<String>().as_bytes()))
    }

    /// `None` if the hash of the timelines' names is `unless`, which costs one listing.
    pub(crate) fn survey(&self, own: HistoryId, unless: Option<u64>) -> Result<Option<Survey>, Error> {
        let listing = self.listing()?;
        (Some(listing) != unless).then(|| Ok(survey_of(listing, own, &self.histories()?))).transpose()
    }

    pub(crate) fn inspect(
        &self,
        job: u32,
        cluster: &Histories,
        displaced: Option<&Displaced>,
    ) -> Result<Inspection, Error> {
        let (listing, histories) = (self.listing()?, self.histories()?);
        let history = own_history(cluster, &histories);
        let own = histories.iter().find(|other| other.id == history);
        let mut resumed = self.resume(history, job)?;
        // Oldest first. The round to go on from is judged as it was read, because another writer may be adding more.
        let mut timelines = Vec::from_iter(own.iter().flat_map(|own| own.recent.iter().rev().cloned()));
        match &mut resumed {
            Done::Resumed { place, summary, .. } => {
                let name = place.timeline_of(job);
                timelines.retain(|timeline| timeline.name != name);
                timelines.push(Timeline { name, head: place.round, damage: None, summary: summary.clone() });
            }
            Done::Fresh { gap, .. } if own.and_then(|own| own.origin.as_ref()).is_some_and(|o| o.job == job) => {
                gap.get_or_insert_with(|| FORK_CAUSE.to_owned());
            }
            _ => {}
        }
        let is_own = |timeline: &Timeline| {
            let shows_writer = |at: &Displaced| at.covers(timeline) && at.telltales.contains(&timeline.summary.stamp);
            cluster.includes(timeline.summary.stamp) && !displaced.is_some_and(shows_writer)
        };
        let is_contested = !timelines.iter().all(is_own);
        if is_contested {
            timelines = self.timelines_of(history)?;
        }
        let is_of_job = |timeline: &Timeline| TimelineId::parse(&timeline.name).is_some_and(|id| id.job == job);
        let mut to_compare = None;
        for timeline in timelines.iter().rev().filter(|timeline| timeline.summary.scheduled || is_of_job(timeline)) {
            let Some(last) = self.last_round_where(timeline, |earlier| Ok(is_own(earlier)))? else { continue };
            to_compare = match self.newest_round(&last) {
                Err(error) if error.is_transient() => return Err(error),
                // An earlier job may have had another master key.
                read => read.ok().map(|round| (last.name, last.head, round.tracks)),
            };
            break;
        }
        Ok(Inspection { history, is_contested, to_compare, resumed, survey: survey_of(listing, history, &histories) })
    }

    /// The body of a timeline's head.
    pub(crate) fn newest_round(&self, timeline: &Timeline) -> Result<Round, Error> {
        let mut newest = Round::default();
        self.rounds(timeline, timeline.head..=timeline.head, |_, round| {
            newest = round?;
            Ok(ControlFlow::Break(()))
        })?;
        Ok(newest)
    }

    /// Begins a history, which inherits the cluster's own rounds of its parent.
    pub(crate) fn fork(&self, job: u32, fork: &Fork) -> Result<(), Error> {
        let is_own = |timeline: &Timeline| {
            let is_displaced = fork.displaced.as_ref().is_some_and(|at| at.covers(timeline));
            if is_displaced || !fork.cluster.includes(timeline.summary.stamp) {
                return Ok(false);
            }
            let Some((_, shared)) = fork.diverged.as_ref().filter(|(name, _)| *name == timeline.name) else {
                return Ok(true);
            };
            let tracks = self.newest_round(timeline)?.tracks;
            let reach = |shard: &u32| tracks.get(shard).and_then(Track::newest).map_or(0, |newest| newest.index);
            Ok(shared.iter().all(|(shard, index)| reach(shard) <= *index))
        };
        let older = self.origins()?.remove(&fork.parent).and_then(Result::ok);
        let (inherited, shared_until_ms) =
            older.map(|older| (older.inherited, older.shared_until_ms)).unwrap_or_default();
        let mut origin = Origin { parent: fork.parent, job, found_ms: fork.found_ms, shared_until_ms, inherited };
        for timeline in self.timelines_of(fork.parent)? {
            if TimelineId::parse(&timeline.name).map(|id| id.job) != fork.unfinished
                && let Some(last) = self.last_round_where(&timeline, is_own)?
            {
                origin.shared_until_ms = origin.shared_until_ms.max(last.summary.window().map(|(_, until)| until));
                origin.inherited.push((last.name, last.head));
            }
        }
        self.create_origin(fork.history, &origin)
    }

    /// Why a cluster must not destroy subject keys yet: another writer of this destination seals its backups with them too.
    ///
    /// # Errors
    /// Those of the store.
    pub fn shared_subject_keys(&self, backups: &Backups, now: WallMs) -> Result<Option<String>, Error> {
        let (histories, cluster) = (self.histories()?, &backups.histories);
        let own = own_history(cluster, &histories);
        let needs_keys = |history: &&History| {
            let mut sealed =
                history.recent.iter().map(|t| &t.summary).filter(|s| s.subject_keys == backups.subject_keys);
            let is_fresh = |summary: &Summary| now.0.saturating_sub(summary.written_ms()) < QUIET_MS;
            if history.id == own {
                sealed.any(|summary| !cluster.includes(summary.stamp) && is_fresh(summary))
            } else if cluster.others.contains_key(&history.id) {
                sealed.next().is_some() && !cluster.releases(history.id, history.written_ms, now)
            } else {
                // No job has reported it, so it cannot be dismissed.
                sealed.any(is_fresh)
            }
        };
        Ok(histories.iter().find(needs_keys).map(|history| {
            format!(
                "a copy of this cluster, or this one before it was reverted, has sealed backups with the same subject keys \
                 (history {}, last written at {}); keys are destroyed once that history has not been written for 10 minutes \
                 and `polder backup status` shows no fork",
                history.id,
                show_time_ms(history.written_ms)
            )
        }))
    }
}

impl Displaced {
    /// Whether a timeline's head is among the job's latest rounds or after them, and is not what the job wrote.
    fn covers(&self, timeline: &Timeline) -> bool {
        let is_recent = self.rounds.keys().next().is_none_or(|oldest| timeline.head >= *oldest);
        self.timeline == timeline.name
            && is_recent
            && self.rounds.get(&timeline.head) != Some(&timeline.summary.digest())
    }
}

impl Summary {
    pub(crate) fn digest(&self) -> u64 {
        xxh3_64(&serde_json::to_vec(self).expect("numbers and strings always have a JSON form"))
    }
}
