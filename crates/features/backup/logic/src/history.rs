//! The histories of a destination, and which of them a reader sees.
//!
//! ```text
//!   first      job-000001-001:  rounds 0 ── 41 ── 42 ── 43 …        whoever created round 42 goes on here
//!   3fa9c2d1   inherits that up to round 41 └─ job-000001-001-3fa9c2d1 …
//! ```
//!
//! Invariant: a reader plans only within one history. If there are several, it has chosen one, or it is refused.

use crate::envelope::{self, UNSEALED_FORMAT};
use crate::layout::{self, TimelineId};
use crate::{Archive, Error, Summary, Timeline};
use cluster::{Backups, Histories, HistoryId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use stdx::show_time_ms;

/// The most timelines of a history that are read to find its newest schedule.
const RECENT_MAX: usize = 64;

/// How a history began. It is stored once, as `histories/ID`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Origin {
    /// The history that the cluster wrote before.
    pub parent: HistoryId,
    /// The job that found the fork.
    pub job: u32,
    /// When it did.
    pub found_ms: u64,
    /// The newest restorable time that it shares with its parent.
    pub shared_until_ms: Option<u64>,
    /// The timelines of other histories that are this one's too, oldest first, each with the last round that is.
    pub(crate) inherited: Vec<(String, u64)>,
}

/// One history of a destination.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct History {
    /// Its name.
    pub id: HistoryId,
    /// `None` for the first history, and if the record is lost.
    pub origin: Option<Origin>,
    /// When it was last written, by its writer's clock.
    pub written_ms: u64,
    /// Its newest timelines, newest first, back to that of a schedule.
    pub(crate) recent: Vec<Timeline>,
}

/// The history that a reader sees.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    history: HistoryId,
    /// The histories that existed when it was chosen.
    known: BTreeSet<HistoryId>,
    inherited: Vec<(String, u64)>,
    /// For timelines that have or may get another writer's rounds, the last own round, if there is one.
    limits: BTreeMap<String, Option<u64>>,
}

/// The part of a cluster's history that it has written itself.
#[derive(Default)]
struct OwnRounds {
    /// See [`View::limits`].
    limits: BTreeMap<String, Option<u64>>,
    /// Whether the history has further rounds.
    has_others: bool,
    /// See [`Choice::is_provisional`].
    is_provisional: bool,
}

/// The result of [`Archive::choose`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Choice {
    /// Whether it is the history that the cluster writes.
    pub is_own: bool,
    /// What else the destination holds, for people.
    pub note: Option<String>,
    /// The cluster's schedule has yet to confirm the newest round. A later choice may reach further.
    pub is_provisional: bool,
}

/// What a cluster knows about its own backups.
#[derive(Clone, Debug, Default)]
pub struct OwnBackups {
    /// From its map.
    pub backups: Backups,
    /// [`crate::Progress::confirmed_ms`] of its running schedule. A copy of the cluster's memory writes the same stamps, so only this
    /// tells its rounds apart.
    pub confirmed_ms: Option<u64>,
}

impl From<Backups> for OwnBackups {
    fn from(backups: Backups) -> OwnBackups {
        OwnBackups { backups, confirmed_ms: None }
    }
}

impl Summary {
    /// When its writer was last known to be at work.
    pub(crate) fn written_ms(&self) -> u64 {
        self.fulls.last().map_or(0, |full| full.started_ms).max(self.latest_ms)
    }
}

impl Timeline {
    /// The history that wrote it.
    #[must_use]
    pub fn history(&self) -> HistoryId {
        TimelineId::parse(&self.name).map(|id| id.history).unwrap_or_default()
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "history {}: last written at {}", self.id, show_time_ms(self.written_ms))?;
        let Some(origin) = &self.origin else { return Ok(()) };
        write!(f, "; it left history {} at {}", origin.parent, show_time_ms(origin.found_ms))?;
        origin.shared_until_ms.map_or(Ok(()), |until| write!(f, ", and shares the times up to {}", show_time_ms(until)))
    }
}

/// Whether there are several histories, and the cluster that wrote last has not dismissed the others as they are.
#[must_use]
pub fn has_open_fork(histories: &[History]) -> bool {
    let Some(newest) = histories.iter().max_by_key(|history| history.written_ms) else { return false };
    let is_dismissed = |other: &History| {
        newest.recent.iter().any(|timeline| timeline.summary.dismissed.get(&other.id) >= Some(&other.written_ms))
    };
    histories.iter().any(|other| other.id != newest.id && !is_dismissed(other))
}

/// The history that a cluster writes at a destination.
pub(crate) fn own_history(cluster: &Histories, present: &[History]) -> HistoryId {
    cluster.own.iter().copied().rfind(|id| present.iter().any(|history| history.id == *id)).unwrap_or_default()
}

fn undecided(why: &str, histories: &[History]) -> Error {
    let lines = Vec::from_iter(histories.iter().map(History::to_string)).join("\n    ");
    let advice = "choose one with --history; `polder backup status` on a cluster names the one that it writes";
    Error::Forked(format!("{why}:\n    {lines}\n    {advice}"))
}

fn forked(histories: &[History]) -> Error {
    undecided("these backups have several histories, because a cluster was copied or reverted", histories)
}

fn origin_name(history: HistoryId) -> String {
    format!("{}/{history}", layout::HISTORIES)
}

impl Archive {
    /// Every history. This needs no key.
    ///
    /// # Errors
    /// Those of the store.
    pub fn histories(&self) -> Result<Vec<History>, Error> {
        let (names, mut origins) = (self.timeline_names()?, self.origins()?);
        let ids: BTreeSet<_> = names.iter().map(|name| name.history).chain(origins.keys().copied()).collect();
        let mut histories = Vec::new();
        for id in ids {
            let mut recent: Vec<Timeline> = Vec::new();
            for name in names.iter().rev().filter(|name| name.history == id).take(RECENT_MAX) {
                recent.extend(self.readable_timeline(*name)?);
                if recent.last().is_some_and(|timeline| timeline.summary.scheduled) {
                    break;
                }
            }
            let origin = origins.remove(&id).and_then(Result::ok);
            let times = recent.iter().map(|timeline| timeline.summary.written_ms());
            let written_ms = times.chain(origin.as_ref().map(|origin| origin.found_ms)).max().unwrap_or(0);
            histories.push(History { id, origin, written_ms, recent });
        }
        Ok(histories)
    }

    /// `None` if the timeline has no round that can be read.
    pub(crate) fn readable_timeline(&self, id: TimelineId) -> Result<Option<Timeline>, Error> {
        match self.timeline(id.to_string()) {
            Err(error @ Error::Store(_)) if !error.is_archived() => Err(error),
            read => Ok(read.ok().flatten()),
        }
    }

    /// The origin of each history but the first, or why it cannot be read.
    pub(crate) fn origins(&self) -> Result<BTreeMap<HistoryId, Result<Origin, Error>>, Error> {
        let mut origins = BTreeMap::new();
        for id in self.store.list(layout::HISTORIES)?.iter().filter_map(|name| name.parse().ok()) {
            let name = origin_name(id);
            let body = envelope::read_unencrypted(&*self.store, &name)?;
            let decode = |body: bytes::Bytes| serde_json::from_slice(&body).map_err(|why| Error::damaged(&name, why));
            origins.insert(id, body.and_then(decode));
        }
        Ok(origins)
    }

    pub(crate) fn create_origin(&self, history: HistoryId, origin: &Origin) -> Result<(), Error> {
        let name = origin_name(history);
        let json = serde_json::to_vec(origin).expect("numbers and strings always have a JSON form");
        Ok(self.store.create(&name, envelope::seal(UNSEALED_FORMAT, &name, &json, None, false, None))?)
    }

    /// Chooses the history that plans come from: the `wanted` one, or else the cluster's own, or else the only one.
    /// `cluster` is called after the archive was read, so that it knows every stamp that the cluster has written.
    ///
    /// # Errors
    /// `Forked` if that leaves the choice open or the wanted history does not exist, those of the store, and those of `cluster`.
    pub fn choose<E: From<Error>>(
        &self,
        wanted: Option<HistoryId>,
        cluster: impl FnOnce() -> Result<OwnBackups, E>,
    ) -> Result<Choice, E> {
        let histories = self.histories()?;
        let Some(oldest) = histories.first() else {
            return Ok(Choice { is_own: true, note: None, is_provisional: false });
        };
        let cluster = cluster()?;
        let own = match self.check_owner(cluster.backups.source) {
            Ok(()) => Some(own_history(&cluster.backups.histories, &histories)),
            Err(error @ Error::Store(_)) if !error.is_archived() => return Err(error.into()),
            Err(_) => None,
        };
        let history = wanted.or(own).or((histories.len() == 1).then_some(oldest.id));
        let history = history.ok_or_else(|| forked(&histories))?;
        let missing = || undecided(&format!("these backups have no history {history}, only"), &histories);
        let chosen = histories.iter().find(|other| other.id == history).ok_or_else(missing)?;
        let mut others: Vec<_> = histories.iter().filter(|other| other.id != history).map(History::to_string).collect();
        let OwnRounds { limits, has_others, is_provisional } =
            if wanted.is_none() && own.is_some() { self.own_rounds(chosen, &cluster)? } else { OwnRounds::default() };
        if has_others {
            others.push(format!("history {history} goes on up to {} without it", show_time_ms(chosen.written_ms)));
        }
        let inherited = chosen.origin.iter().flat_map(|origin| origin.inherited.clone()).collect();
        let known = histories.iter().map(|history| history.id).collect();
        *self.view.lock() = Some(View { history, known, inherited, limits });
        let whose = if wanted.is_some() { format!("history {history}") } else { "this cluster's own history".into() };
        let note = format!("only {whose} is read, and --history chooses another ({})", others.join(". "));
        let note = (!others.is_empty()).then_some(note);
        Ok(Choice { is_own: own.is_none_or(|own| own == history), note, is_provisional })
    }

    /// Finds where a cluster's rounds end in its own history, for the time until one of its jobs meets another writer there.
    fn own_rounds(&self, history: &History, cluster: &OwnBackups) -> Result<OwnRounds, Error> {
        let OwnBackups { backups, confirmed_ms } = cluster;
        let schedule = backups.find_running(true).map(|(job, _)| job);
        let is_of_schedule = |timeline: &&Timeline| TimelineId::parse(&timeline.name).map(|id| id.job) == schedule;
        let open = history.recent.iter().find(is_of_schedule);
        let is_unconfirmed = |timeline: &Timeline| {
            open.is_some_and(|open| open.name == timeline.name)
                && confirmed_ms.is_some_and(|confirmed_ms| timeline.summary.latest_ms > confirmed_ms)
        };
        let has_own_stamp = |timeline: &Timeline| backups.histories.includes(timeline.summary.stamp);
        let is_own = |timeline: &Timeline| has_own_stamp(timeline) && !is_unconfirmed(timeline);
        let mut limits = BTreeMap::new();
        // A copy may add a round before the plan is made. A damaged round stays in view, so that the plan reports it.
        let judged = open.filter(|open| confirmed_ms.is_some() && open.damage.is_none());
        limits.extend(judged.map(|open| (open.name.clone(), Some(open.head))));
        let has_others = !history.recent.iter().all(is_own);
        if has_others {
            for timeline in self.timelines_of(history.id)?.iter().filter(|timeline| !is_own(timeline)) {
                let last = self.last_round_where(timeline, |earlier| Ok(is_own(earlier)))?;
                limits.insert(timeline.name.clone(), last.map(|last| last.head));
            }
        }
        let is_provisional = open.is_some_and(|open| {
            open.summary.stamp.is_some() && has_own_stamp(open) && (confirmed_ms.is_none() || is_unconfirmed(open))
        });
        Ok(OwnRounds { limits, has_others, is_provisional })
    }

    /// The history that [`Archive::choose`] has chosen.
    #[must_use]
    pub fn chosen(&self) -> HistoryId {
        self.view.lock().as_ref().map(|view| view.history).unwrap_or_default()
    }

    /// The readable timelines that a history has written, oldest first.
    pub(crate) fn timelines_of(&self, history: HistoryId) -> Result<Vec<Timeline>, Error> {
        let names = self.timeline_names()?.into_iter().filter(|name| name.history == history);
        names.filter_map(|name| self.readable_timeline(name).transpose()).collect()
    }

    /// The timelines of the chosen history, oldest first, each with its last round if another history goes on from there.
    ///
    /// A history that has begun since the choice makes it void: the chosen one may have passed to the other writer.
    pub(crate) fn chosen_names(&self) -> Result<Vec<(String, Option<u64>)>, Error> {
        let names = self.timeline_names()?;
        let only = |history| View { history, known: [history].into(), ..View::default() };
        let view =
            self.view.lock().clone().or_else(|| names.first().map(|name| only(name.history))).unwrap_or_default();
        if names.iter().any(|name| !view.known.contains(&name.history)) {
            return Err(forked(&self.histories()?));
        }
        let own = names.iter().filter(|name| name.history == view.history).map(TimelineId::to_string);
        let own = own.filter_map(|name| match view.limits.get(&name) {
            Some(limit) => limit.map(|last| (name, Some(last))),
            None => Some((name, None)),
        });
        Ok(view.inherited.iter().map(|(name, last)| (name.clone(), Some(*last))).chain(own).collect())
    }

    /// As [`Archive::timelines`], for the chosen history.
    ///
    /// # Errors
    /// Also `Forked`, if there are several histories and none is chosen.
    pub fn chosen_timelines(&self) -> Result<Vec<Result<Timeline, Error>>, Error> {
        self.read_timelines(self.chosen_names()?)
    }

    /// The timeline as of its last round that `holds` for. That must hold for all earlier rounds, and for no later one.
    pub(crate) fn last_round_where(
        &self,
        timeline: &Timeline,
        holds: impl Fn(&Timeline) -> Result<bool, Error>,
    ) -> Result<Option<Timeline>, Error> {
        let oldest = timeline.summary.fulls.first().map_or(0, |full| full.first_round);
        let (mut untried, mut round, mut found) = (oldest..timeline.head + 1, timeline.head, None);
        while !untried.is_empty() {
            let tried = self.timeline_at(timeline.name.clone(), round).and_then(|earlier| match earlier {
                Some(earlier) if holds(&earlier)? => Ok(Some(earlier)),
                _ => Ok(None),
            });
            match tried {
                Ok(Some(earlier)) => (untried.start, found) = (round + 1, Some(earlier)),
                Err(error) if error.is_transient() => return Err(error),
                Ok(None) | Err(_) => untried.end = round,
            }
            round = untried.start.midpoint(untried.end);
        }
        Ok(found)
    }
}
