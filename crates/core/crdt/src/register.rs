//! A multi-value register: the last write of each site. Among those that are not removed, the latest time wins.

use crate::{Dot, SiteId};
use smallvec::SmallVec;
use stdx::codec::{DecodeError, Put, Reader};

/// The entries, in the order of their sites.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Register<T>(SmallVec<[Entry<T>; 2]>);

/// Of two entries of one site, the greater one stays.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
struct Entry<T> {
    site: SiteId,
    number: u64,
    is_removed: bool,
    time: u64,
    value: T,
}

impl<T: Clone + Default + Ord> Register<T> {
    fn winning(&self) -> Option<usize> {
        (0..self.0.len()).filter(|at| !self.0[*at].is_removed).max_by_key(|at| (self.0[*at].time, self.0[*at].site))
    }

    pub fn winner(&self) -> Option<&T> {
        self.winning().map(|at| &self.0[at].value)
    }

    pub fn winner_mut(&mut self) -> Option<&mut T> {
        self.winning().map(|at| &mut self.0[at].value)
    }

    /// The time for a write that replaces these entries: `now`, or later than all of them.
    pub fn next_time(&self, now: u64) -> u64 {
        self.winning().map_or(now, |at| now.max(self.0[at].time.saturating_add(1)))
    }

    pub fn remove(&mut self) {
        for entry in &mut self.0 {
            (entry.is_removed, entry.time, entry.value) = (true, 0, T::default());
        }
    }

    pub fn write(&mut self, Dot { site, number }: Dot, time: u64, value: T) {
        self.remove();
        *self.entry(site) = Entry { site, number, is_removed: false, time, value };
    }

    fn entry(&mut self, site: SiteId) -> &mut Entry<T> {
        let at = self.0.partition_point(|entry| entry.site < site);
        if self.0.get(at).is_none_or(|entry| entry.site != site) {
            self.0.insert(at, Entry::default());
        }
        &mut self.0[at]
    }

    pub fn merge(&mut self, other: &Register<T>) {
        for theirs in &other.0 {
            let own = self.entry(theirs.site);
            if *theirs > *own {
                own.clone_from(theirs);
            }
        }
    }

    pub fn dots(&self) -> impl Iterator<Item = Dot> {
        self.0.iter().map(|entry| Dot { site: entry.site, number: entry.number })
    }

    pub fn put(&self, out: &mut Vec<u8>, put_value: impl Fn(&mut Vec<u8>, &T)) {
        out.put_varint(self.0.len() as u64);
        for entry in &self.0 {
            out.put_varint(entry.site.into());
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
            let (site, tagged) = (r.varint()? as SiteId, r.varint()?);
            let is_removed = tagged & 1 == 1;
            let (time, value) = if is_removed { (0, T::default()) } else { (r.varint()?, read_value(r)?) };
            *register.entry(site) = Entry { site, number: tagged >> 1, is_removed, time, value };
        }
        Ok(register)
    }
}
