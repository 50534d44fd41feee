//! The horizon of collection: what a shard remembers of the tombstones that it has deleted.
//!
//! A site that starts from an old copy of its disk sends writes again whose tombstones are gone. When a shard collects a tombstone,
//! it has had the tombstone's writes, and all earlier ones of their branches. So one number for each branch is enough to tell that
//! a write which a cell lacks was removed.

use super::branches::{self, Join};
use super::progress::Slots;
use crate::ctx::Ctx;
use crate::reply::Outcome;
use crdt::{BranchId, Dot, SiteId};

/// In these slots, the shard has had every write of a branch up to a number. The shards of a site number independently.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
struct Mark {
    #[prost(uint32, tag = "1")]
    site: SiteId,
    #[prost(uint64, tag = "2")]
    branch: BranchId,
    #[prost(uint64, tag = "3")]
    number: u64,
    #[prost(message, required, tag = "4")]
    slots: Slots,
}

impl Mark {
    fn implies(&self, other: &Mark) -> bool {
        (self.site, self.branch) == (other.site, other.branch)
            && self.number >= other.number
            && self.slots.covers(other.slots)
    }
}

/// See the module. No mark implies another.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Horizon {
    #[prost(message, repeated, tag = "1")]
    marks: Vec<Mark>,
}

impl Horizon {
    /// Whether the shard has had this write to a cell of this slot.
    pub fn covers(&self, Dot { site, branch, number }: Dot, slot: u16) -> bool {
        let write = Mark { site, branch, number, slots: Slots { start: slot.into(), end: slot.into() } };
        self.marks.iter().any(|mark| mark.implies(&write))
    }

    /// Notes that the shard has had the writes up to this one in these slots.
    pub fn raise(&mut self, Dot { site, branch, number }: Dot, slots: Slots) {
        self.insert(Mark { site, branch, number, slots });
    }

    fn insert(&mut self, new: Mark) {
        if !self.marks.iter().any(|mark| mark.implies(&new)) {
            self.marks.retain(|mark| !new.implies(mark));
            self.marks.push(new);
        }
    }

    /// The last write of each mark.
    pub fn dots(&self) -> impl Iterator<Item = Dot> {
        self.marks.iter().map(|mark| Dot { site: mark.site, branch: mark.branch, number: mark.number })
    }

    /// The part that concerns these slots.
    pub fn within(&self, slots: Slots) -> Horizon {
        let marks = self.marks.iter().filter_map(|mark| Some(Mark { slots: mark.slots.overlap(slots)?, ..*mark }));
        Horizon { marks: marks.collect() }
    }

    /// Moves the marks of a joined branch to the branch that it has become part of.
    pub fn join(&mut self, join: Join) {
        for mark in std::mem::take(&mut self.marks) {
            match mark.slots.overlap(join.slots).filter(|_| (mark.site, mark.branch) == (join.site, join.from)) {
                Some(slots) => {
                    self.insert(Mark { branch: join.into, slots, ..mark });
                    mark.slots.without(slots).for_each(|slots| self.insert(Mark { slots, ..mark }));
                }
                None => self.insert(mark),
            }
        }
    }

    /// Another site's horizon, with the joins that are known here.
    pub fn joined(&self, ctx: &Ctx<'_>) -> Outcome<Horizon> {
        let mut joined = self.clone();
        for mark in &self.marks {
            branches::joins_of(ctx, mark.site, mark.branch)?.into_iter().for_each(|join| joined.join(join));
        }
        Ok(joined)
    }

    /// Takes over the horizon of a site whose cells this shard has all merged.
    pub fn inherit(&mut self, other: &Horizon) {
        other.marks.iter().for_each(|mark| self.insert(*mark));
    }

    /// The marks that `other` does not imply.
    pub fn beyond(mut self, other: &Horizon) -> Horizon {
        self.marks.retain(|mark| !other.marks.iter().any(|known| known.implies(mark)));
        self
    }
}
