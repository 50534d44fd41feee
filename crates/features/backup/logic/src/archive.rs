//! A destination: its marker, its timelines and their objects.

use crate::catalog::{Object, Round, Summary};
use crate::envelope::{FORMAT, Framed, KeyRing, UNSEALED_FORMAT};
use crate::history::View;
use crate::layout::TimelineId;
use crate::packs::Packs;
use crate::{Error, Store, StoreError, erasures, layout, rewrap};
use bytes::Bytes;
use encryption::MasterKey;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;

/// Objects that are fetched together, and their size at most.
const FETCH_OBJECTS: usize = 32;
const FETCH_BYTES: u64 = 32 << 20;

#[derive(Serialize, Deserialize)]
struct Marker {
    format: u32,
    /// Hexadecimal.
    #[serde(default)]
    cluster: String,
}

impl Marker {
    fn encode(source: u64) -> Bytes {
        let marker = Marker { format: UNSEALED_FORMAT, cluster: format!("{source:016x}") };
        serde_json::to_vec(&marker).expect("a marker has a JSON form").into()
    }
}

/// The backups at one destination.
#[derive(Debug)]
pub struct Archive {
    pub(crate) store: Arc<dyn Store>,
    /// Rounds and data objects are read through this, because they may have been merged.
    pub(crate) packs: Packs,
    keys: KeyRing,
    /// `None` until a history is chosen.
    pub(crate) view: Mutex<Option<View>>,
}

/// Full backups that are joined by an unbroken log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Timeline {
    /// Its folder.
    pub name: String,
    /// Its newest intact round.
    pub head: u64,
    /// What is wrong with a newer one.
    pub damage: Option<Error>,
    /// What that round says.
    pub summary: Summary,
}

impl Archive {
    /// Reads with any of these master keys.
    #[must_use]
    pub fn new(store: Arc<dyn Store>, masters: Vec<Arc<dyn MasterKey>>) -> Archive {
        let (packs, keys) = (Packs::new(store.clone()), KeyRing::new(masters).with_rewraps(store.clone()));
        Archive { store, packs, keys, view: Mutex::default() }
    }

    /// Marks the destination as a cluster's, unless it is marked.
    ///
    /// # Errors
    /// It is another cluster's, or the store fails or cannot create objects conditionally.
    pub fn claim(&self, source: u64) -> Result<(), Error> {
        match self.check_owner(source) {
            Err(Error::NoBackup) if self.newest_writer()?.is_some_and(|writer| writer != source) => {
                return Err(Error::Foreign);
            }
            Err(Error::NoBackup) => {}
            checked => return checked,
        }
        // The second attempt must fail: two leaders are kept apart only by conditional writes.
        for _ in 0..2 {
            match self.store.create(layout::MARKER, Marker::encode(source)) {
                Err(StoreError::Exists(_)) => return self.check_owner(source),
                created => created?,
            }
        }
        self.store.delete(&[layout::MARKER.to_owned()])?;
        let why = "the store ignores conditional writes (If-None-Match); add conditional_writes=false to the URL";
        Err(StoreError::Refused(why.into()).into())
    }

    /// Checks that the destination is a cluster's. While the marker is archived, the newest backup tells, which needs its key.
    ///
    /// # Errors
    /// `NoBackup`, `Foreign`, or those of reading.
    pub fn check_owner(&self, source: u64) -> Result<(), Error> {
        match self.check_marker(source) {
            Err(archived) if archived.is_archived() => match self.newest_writer() {
                Ok(Some(writer)) if writer == source => Ok(()),
                Ok(Some(_)) => Err(Error::Foreign),
                Err(error) if error.is_transient() => Err(error),
                Ok(None) | Err(_) => Err(archived),
            },
            checked => checked,
        }
    }

    /// As [`Archive::check_owner`], for a destination that the cluster has claimed before. An archived marker passes.
    ///
    /// # Errors
    /// `NoBackup`, `Foreign`, or those of reading.
    pub fn check_claim(&self, source: u64) -> Result<(), Error> {
        self.check_marker(source).or_else(|error| if error.is_archived() { Ok(()) } else { Err(error) })
    }

    fn check_marker(&self, source: u64) -> Result<(), Error> {
        if self.marker()?.cluster == format!("{source:016x}") { Ok(()) } else { Err(Error::Foreign) }
    }

    /// The cluster that wrote the newest complete backup, if there is one.
    fn newest_writer(&self) -> Result<Option<u64>, Error> {
        if self.timeline_names()?.is_empty() {
            return Ok(None);
        }
        let timelines = self.timelines()?;
        match timelines.iter().flatten().rfind(|timeline| timeline.summary.window().is_some()) {
            Some(newest) => Ok(Some(self.plan_end(newest)?.map.backups.source)),
            None => timelines.into_iter().filter_map(Result::err).find(Error::is_archived).map_or(Ok(None), Err),
        }
    }

    /// Keeps the objects that outlive every backup out of archive tiers, and replaces an archived marker.
    ///
    /// # Errors
    /// The destination is not that cluster's, or the first failure of the store. An archived object does not stop the others.
    pub fn refresh(&self, source: u64) -> Result<(), Error> {
        self.check_claim(source)?;
        let mut results = vec![match self.store.refresh(layout::MARKER) {
            Err(StoreError::Archived(_)) => {
                self.check_owner(source).and_then(|()| Ok(self.store.put(layout::MARKER, Marker::encode(source))?))
            }
            refreshed => refreshed.map_err(Error::from),
        }];
        for folder in [layout::HISTORIES, rewrap::FOLDER, erasures::NOTICES] {
            let names = self.store.list(folder)?;
            results.extend(names.iter().map(|name| Ok(self.store.refresh(&format!("{folder}/{name}"))?)));
        }
        results.into_iter().collect()
    }

    /// Before a round is committed or objects are removed: refuses if the marker has come to name another cluster. Ownership
    /// never passes to another cluster, not even to a promoted standby, but a marker may be deleted or replaced.
    pub(crate) fn check_fence(&self, source: u64) -> Result<(), Error> {
        match self.check_claim(source) {
            Err(Error::NoBackup | Error::Damaged { .. }) => Ok(()),
            checked => checked,
        }
    }

    pub(crate) fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    fn marker(&self) -> Result<Marker, Error> {
        let bytes = match self.store.get(layout::MARKER) {
            Err(StoreError::NotFound(_)) => return Err(Error::NoBackup),
            read => read?,
        };
        let marker: Marker = serde_json::from_slice(&bytes).map_err(|why| Error::damaged(layout::MARKER, why))?;
        if marker.format > FORMAT { Err(Error::NewerFormat(marker.format)) } else { Ok(marker) }
    }

    /// Every timeline of every history, oldest first, or why its newest round cannot be read. This needs no key.
    ///
    /// # Errors
    /// There is no backup, it has a newer format, or the store fails.
    pub fn timelines(&self) -> Result<Vec<Result<Timeline, Error>>, Error> {
        self.read_timelines(self.timeline_names()?.iter().map(|name| (name.to_string(), None)).collect())
    }

    /// Reads timelines up to the given round, or else to their end.
    pub(crate) fn read_timelines(
        &self,
        names: Vec<(String, Option<u64>)>,
    ) -> Result<Vec<Result<Timeline, Error>>, Error> {
        match self.marker() {
            // Reading does not depend on the marker.
            Err(Error::NoBackup | Error::Damaged { .. } | Error::Store(StoreError::Archived(_)))
                if !names.is_empty() => {}
            marker => drop(marker?),
        }
        let mut timelines = Vec::new();
        for (name, last) in names {
            match self.timeline_until(name, last) {
                Err(error @ Error::Store(_)) if !error.is_archived() => return Err(error),
                read => timelines.extend(read.transpose()),
            }
        }
        Ok(timelines)
    }

    /// The name of every timeline, in order.
    pub(crate) fn timeline_names(&self) -> Result<Vec<TimelineId>, Error> {
        let mut names: Vec<_> = self.store.list("")?.iter().filter_map(|name| TimelineId::parse(name)).collect();
        names.sort_unstable();
        Ok(names)
    }

    /// A timeline as of a round, or else as of its newest.
    pub(crate) fn timeline_until(&self, name: String, last: Option<u64>) -> Result<Option<Timeline>, Error> {
        match last {
            Some(last) => self.timeline_at(name, last),
            None => self.timeline(name),
        }
    }

    /// A timeline as of a round; `None` if that round does not exist.
    pub(crate) fn timeline_at(&self, name: String, head: u64) -> Result<Option<Timeline>, Error> {
        let round = layout::round(&name, head);
        let summary = match self.packs.packed_or_loose(std::slice::from_ref(&round)).remove(0) {
            Err(StoreError::NotFound(_)) => return Ok(None),
            read => Framed::check(&round, read?)?.summary()?,
        };
        Ok(Some(Timeline { name, head, damage: None, summary }))
    }

    /// `None` if it has no round.
    pub(crate) fn timeline(&self, name: String) -> Result<Option<Timeline>, Error> {
        let mut damage = None;
        for group in self.numbers(&format!("{name}/{}", layout::ROUNDS))?.into_iter().rev() {
            let listed = self.store.list(&layout::group(&name, layout::ROUNDS, group))?;
            for head in listed.iter().rev().filter_map(|name| layout::last_round(name)) {
                let round = layout::round(&name, head);
                let bytes = match self.packs.get(&round) {
                    // Retention is removing the timeline.
                    Err(StoreError::NotFound(_)) => continue,
                    read => read?,
                };
                match Framed::check(&round, bytes).and_then(|framed| framed.summary()) {
                    Ok(summary) => return Ok(Some(Timeline { name, head, damage, summary })),
                    Err(error @ Error::Damaged { .. }) => damage = damage.or(Some(error)),
                    Err(error) => return Err(error),
                }
            }
        }
        damage.map_or(Ok(None), Err)
    }

    /// The numbers of the entries of a folder, in order.
    pub(crate) fn numbers(&self, folder: &str) -> Result<Vec<u64>, Error> {
        let mut numbers: Vec<_> = self.store.list(folder)?.iter().filter_map(|name| layout::number(name)).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Reads rounds in order, until `visit` breaks.
    pub(crate) fn rounds(
        &self,
        timeline: &Timeline,
        numbers: RangeInclusive<u64>,
        mut visit: impl FnMut(u64, Result<Round, Error>) -> Result<ControlFlow<()>, Error>,
    ) -> Result<(), Error> {
        let last = *numbers.end();
        for first in numbers.step_by(FETCH_OBJECTS) {
            let numbers = (first..=last).take(FETCH_OBJECTS);
            let names: Vec<_> = numbers.clone().map(|number| layout::round(&timeline.name, number)).collect();
            for ((number, name), bytes) in numbers.zip(&names).zip(self.packs.packed_or_loose(&names)) {
                let round = self
                    .open(timeline, name, bytes)
                    .and_then(|body| serde_json::from_slice(&body).map_err(|why| Error::damaged(name, why)));
                if visit(number, round)?.is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Reads the bodies of data objects in order, in bounded memory.
    pub(crate) fn bodies<'a>(
        &'a self,
        timeline: &'a Timeline,
        mut objects: &'a [&'a Object],
    ) -> impl Iterator<Item = (String, Result<Bytes, Error>)> + 'a {
        let groups = std::iter::from_fn(move || {
            let mut bytes = 0u64;
            let fitting = objects.iter().take(FETCH_OBJECTS).take_while(|object| {
                bytes = bytes.saturating_add(object.stored_bytes);
                bytes <= FETCH_BYTES
            });
            let (group, rest) = objects.split_at_checked(fitting.count().max(1))?;
            objects = rest;
            let names: Vec<_> = group.iter().map(|object| object.name(&timeline.name)).collect();
            Some(self.packs.loose_or_packed(&names).into_iter().zip(names))
        });
        groups.flatten().map(|(bytes, name)| {
            let body = self.open(timeline, &name, bytes);
            (name, body)
        })
    }

    pub(crate) fn open(
        &self,
        timeline: &Timeline,
        name: &str,
        bytes: Result<Bytes, StoreError>,
    ) -> Result<Bytes, Error> {
        let framed = Framed::check(name, bytes?)?;
        if !framed.is_encrypted() && !timeline.summary.keys().is_empty() {
            return Err(Error::damaged(name, "it is not encrypted, although its backup is"));
        }
        framed.open(&self.keys)
    }
}
