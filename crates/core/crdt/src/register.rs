//! A multi-value register: the last write of each branch. Among those that are not removed, the latest time wins.

use crate::dot::{Dot, SiteId, Writer};
use bytes::Bytes;
use smallvec::SmallVec;
use stdx::codec::{DecodeError, Put, Reader};

/// What a register holds.
pub(crate) trait Value: Clone + Default + Ord {
    /// Orders the writes of one time, ahead of their sites.
    fn precedence(&self) -> u64 {
        0
    }
}

impl Value for Bytes {}

/// The entries, in the order of their writers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Register<T>(SmallVec<[Entry<T>; 2]>);

/// Of two entries of one writer, the greater one stays.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
struct Entry<T> {
    writer: Writer,
    number: u64,
    is_removed: bool,
    time: u64,
    value: T,
}

impl<T: Value> Entry<T> {
    fn rank(&self) -> (u64, u64, SiteId) {
        (self.time, self.value.precedence(), self.writer.site)
    }

    fn remove(&mut self) {
        (self.is_removed, self.time, self.value) = (true, 0, T::default());
    }
}

impl<T: Value> Register<T> {
    fn winning(&self) -> Option<usize> {
        // Between branches of one site the value decides, because a join changes their IDs.
        (0..self.0.len()).filter(|at| !self.0[*at].is_removed).max_by_key(|at| (self.0[*at].rank(), &self.0[*at].value))
    }

    pub fn winner(&self) -> Option<&T> {
        self.winning().map(|at| &self.0[at].value)
    }

    /// `None` if the winner depends on its value.
    pub fn winner_mut(&mut self) -> Option<&mut T> {
        let at = self.winning()?;
        let rivals = self.0.iter().filter(|entry| !entry.is_removed && entry.rank() == self.0[at].rank()).count();
        (rivals == 1).then_some(&mut self.0[at].value)
    }

    /// The time of the winner.
    pub fn time(&self) -> Option<u64> {
        self.winning().map(|at| self.0[at].time)
    }

    /// The time for a write that replaces these entries: `now`, or later than all of them.
    pub fn next_time(&self, now: u64) -> u64 {
        self.time().map_or(now, |time| now.max(time.saturating_add(1)))
    }

    /// Whether both have the same entries, apart from their values.
    pub fn has_same_writes(&self, other: &Register<T>) -> bool {
        let write = |entry: &Entry<T>| (entry.writer, entry.number, entry.is_removed, entry.time);
        self.0.iter().map(write).eq(other.0.iter().map(write))
    }

    /// Empties the values, and keeps their writes.
    pub fn omit_values(&mut self) {
        self.0.iter_mut().for_each(|entry| entry.value = T::default());
    }

    /// Takes the values of the writes that `other` has too.
    pub fn take_values(&mut self, other: &Register<T>) {
        for own in self.0.iter_mut().filter(|own| !own.is_removed) {
            let same = other.0.iter().find(|theirs| (theirs.writer, theirs.number) == (own.writer, own.number));
            same.into_iter().for_each(|theirs| own.value.clone_from(&theirs.value));
        }
    }

    pub fn remove(&mut self) {
        self.0.iter_mut().for_each(Entry::remove);
    }

    pub fn write(&mut self, dot: Dot, time: u64, value: T) {
        self.remove();
        *self.entry(dot.writer()) = Entry { writer: dot.writer(), number: dot.number, is_removed: false, time, value };
    }

    fn entry(&mut self, writer: Writer) -> &mut Entry<T> {
        let at = self.0.partition_point(|entry| entry.writer < writer);
        if self.0.get(at).is_none_or(|entry| entry.writer != writer) {
            self.0.insert(at, Entry::default());
        }
        &mut self.0[at]
    }

    /// A write that is new here arrives as removed if `is_stale` says so of its dot and time.
    pub fn merge(&mut self, other: &Register<T>, is_stale: impl Fn(Dot, u64) -> bool) {
        for theirs in &other.0 {
            let own = self.entry(theirs.writer);
            if *theirs > *own {
                let is_new = theirs.number > own.number;
                own.clone_from(theirs);
                if is_new && is_stale(own.writer.dot(own.number), own.time) {
                    own.remove();
                }
            }
        }
    }

    /// Removes the writes that `other` lacks, if `is_stale` says so of their dot and time.
    pub fn remove_stale(&mut self, other: &Register<T>, is_stale: impl Fn(Dot, u64) -> bool) {
        for own in self.0.iter_mut().filter(|own| !own.is_removed) {
            let dot = own.writer.dot(own.number);
            if !other.knows(dot) && is_stale(dot, own.time) {
                own.remove();
            }
        }
    }

    /// Whether it has this write, its removal, or a later write of the same branch.
    pub fn knows(&self, dot: Dot) -> bool {
        self.0.iter().any(|entry| entry.writer == dot.writer() && entry.number >= dot.number)
    }

    /// The writes that are not removed.
    pub fn live(&self) -> impl Iterator<Item = (Dot, &T)> {
        self.0.iter().filter(|entry| !entry.is_removed).map(|entry| (entry.writer.dot(entry.number), &entry.value))
    }

    /// The writes that are not removed, and have a time above this one.
    pub fn live_after(&self, time: u64) -> impl Iterator<Item = Dot> {
        self.0
            .iter()
            .filter(move |entry| !entry.is_removed && entry.time > time)
            .map(|entry| entry.writer.dot(entry.number))
    }

    /// The values with this time that are not removed.
    pub fn live_at(&self, time: u64) -> impl Iterator<Item = &T> {
        self.0.iter().filter(move |entry| !entry.is_removed && entry.time == time).map(|entry| &entry.value)
    }

    pub fn join(&mut self, from: Writer, into: Writer) {
        if let Some(at) = self.0.iter().position(|entry| entry.writer == from) {
            let joined = Entry { writer: into, ..self.0.remove(at) };
            let own = self.entry(into);
            *own = joined.max(std::mem::take(own));
        }
    }

    pub fn dots(&self) -> impl Iterator<Item = Dot> {
        self.0.iter().map(|entry| entry.writer.dot(entry.number))
    }

    pub fn put(&self, out: &mut Vec<u8>, put_value: impl Fn(&mut Vec<u8>, &T)) {
        out.put_varint(self.0.len() as u64);
        for entry in &self.0 {
            entry.writer.put(out, entry.writer.branch != 0);
            out.put_varint(entry.number << 1 | u64::from(entry.is_removed));
            if !entry.is_removed {
                out.put_varint(entry.time);
                put_value(out, &entry.value);
            }
        }
    }

    pub fn read(
        r: &mut Reader,
        read_value: impl Fn(&mut Reader) -> Result<T, DecodeError>,
    ) -> Result<Self, DecodeError> {
        let mut register = Register::default();
        for _ in 0..r.varint()? {
            let ((writer, _), tagged) = (Writer::read(r)?, r.varint()?);
            let is_removed = tagged & 1 == 1;
            let (time, value) = if is_removed { (0, T::default()) } else { (r.varint()?, read_value(r)?) };
            *register.entry(writer) = Entry { writer, number: tagged >> 1, is_removed, time, value };
        }
        Ok(register)
    }
}
