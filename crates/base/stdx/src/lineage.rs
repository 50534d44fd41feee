//! Lineage: whether two copies of a history are the same, one continues the other, or they have forked.
//!
//! Data directories, backup archives and the sites' feeds can all be copied and rolled back, so a counter cannot order their
//! states: two copies reach the same count with different contents. Each writer therefore begins an *epoch* with a random ID, and a
//! state is a [`Point`]: an epoch and a position. A [`Lineage`] has the last point of each epoch that led to the current state.
//!
//! ```text
//!   epoch a ──── 4 ──── 7      epoch b ──── 9     the original:  a7 b9
//!                └ epoch c ──── 12                a copy, taken at 4 and continued:  a4 c12
//! ```
//!
//! Invariants: positions never fall, also across epochs; an epoch has one writer; a point is shown to others only once it is durable.
//!
//! Not here: what a position counts, where a lineage is stored, and what to do about a fork.

use crate::codec::{DecodeError, Put as _, Reader};
use serde::{Deserialize, Serialize};

/// The most ended epochs that a `Lineage` keeps. Older points are `Relation::Unknown`.
pub const EPOCHS_MAX: usize = 64;

/// One state of a history. The default is the state before the first epoch, which every history includes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Point {
    /// The random ID of its writer's epoch.
    pub epoch: u64,
    /// How far the history had advanced.
    pub position: u64,
}

/// What another state is to a history's current one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Relation {
    /// The same state.
    Same,
    /// An earlier state of this history.
    Ancestor,
    /// A later state of this history.
    Descendant,
    /// Each has changes that the other lacks.
    Fork,
    /// Its epoch is not among the known ones: it is a descendant, a fork, or older than the oldest epoch that is kept.
    Unknown,
}

impl Relation {
    /// Whether the history has everything that the other state has.
    #[must_use]
    pub fn is_included(self) -> bool {
        matches!(self, Relation::Same | Relation::Ancestor)
    }

    /// The relation as the other side sees it.
    #[must_use]
    pub fn reversed(self) -> Relation {
        match self {
            Relation::Ancestor => Relation::Descendant,
            Relation::Descendant => Relation::Ancestor,
            symmetric => symmetric,
        }
    }
}

impl Point {
    /// What `other` is to the history that has reached this point. `ended_at` is the position at which the epoch of `other` ended in
    /// that history, if it did. For histories that store their ended epochs as records instead of a `Lineage`.
    #[must_use]
    pub fn relation_of(self, other: Point, ended_at: Option<u64>) -> Relation {
        let reached = if other.epoch == self.epoch { Some(self.position) } else { ended_at };
        match reached.or((other.position == 0).then_some(0)) {
            None => Relation::Unknown,
            Some(reached) if other.position <= reached && other.position == self.position => Relation::Same,
            Some(reached) if other.position <= reached => Relation::Ancestor,
            // Epochs that changed nothing since make no fork.
            Some(reached) if reached == self.position => Relation::Descendant,
            Some(_) => Relation::Fork,
        }
    }
}

/// The current state of a history, and the epochs that led to it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Lineage {
    /// The last point of each earlier epoch, oldest first.
    ended: Vec<Point>,
    head: Point,
}

impl Lineage {
    /// The current state.
    #[must_use]
    pub fn head(&self) -> Point {
        self.head
    }

    /// Whether the history has not advanced yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.head.position == 0
    }

    /// Whether its oldest epochs may have been dropped.
    #[must_use]
    pub fn is_truncated(&self) -> bool {
        self.ended.len() >= EPOCHS_MAX
    }

    /// Begins a new writer's epoch, with a random ID. An epoch that did not advance is dropped, so restarts alone displace none.
    pub fn begin_epoch(&mut self, id: u64) {
        if self.head.position > self.ended.last().map_or(0, |last| last.position) {
            self.ended.push(self.head);
        }
        self.ended.drain(..self.ended.len().saturating_sub(EPOCHS_MAX));
        self.head.epoch = id;
    }

    /// Advances the current epoch.
    ///
    /// # Panics
    /// If `position` is below the current one.
    pub fn advance_to(&mut self, position: u64) {
        assert!(position >= self.head.position, "a lineage never moves back");
        self.head.position = position;
    }

    /// The current state, named by the epoch that wrote it. Unlike `head`, every continuation of this history knows it.
    #[must_use]
    pub fn last_written(&self) -> Point {
        self.ended.last().copied().filter(|last| last.position == self.head.position).unwrap_or(self.head)
    }

    /// What the state `other` is to this history.
    #[must_use]
    pub fn relation_of(&self, other: Point) -> Relation {
        let ended = self.ended.iter().find(|ended| ended.epoch == other.epoch);
        self.head.relation_of(other, ended.map(|ended| ended.position))
    }

    /// What the history `other` is to this one. `Unknown` if they keep no epoch in common.
    #[must_use]
    pub fn compare(&self, other: &Lineage) -> Relation {
        match (self.relation_of(other.last_written()), other.relation_of(self.last_written()).reversed()) {
            (Relation::Unknown, Relation::Unknown) if self.last_common(other).is_some() => Relation::Fork,
            (Relation::Unknown, known) | (known, _) => known,
        }
    }

    /// The latest state that both histories include, as far as they keep its epoch.
    #[must_use]
    pub fn last_common(&self, other: &Lineage) -> Option<Point> {
        let shared = |ours: Point| {
            let theirs = other.points().find(|theirs| theirs.epoch == ours.epoch)?;
            Some(Point { position: ours.position.min(theirs.position), ..ours })
        };
        self.points().rev().find_map(shared)
    }

    fn points(&self) -> impl DoubleEndedIterator<Item = Point> {
        self.ended.iter().copied().chain([self.head])
    }

    /// Appends `count of ended epochs (varint)`, then `epoch (u64), position (varint)` for each of them and for the head.
    pub fn encode_into(&self, out: &mut Vec<u8>) {
        out.put_varint(self.ended.len() as u64);
        for point in self.points() {
            out.put_u64(point.epoch);
            out.put_varint(point.position);
        }
    }

    /// Reads what `encode_into` wrote.
    ///
    /// # Errors
    /// When the bytes are cut short, list too many epochs, or their positions fall.
    pub fn decode(reader: &mut Reader) -> Result<Lineage, DecodeError> {
        let count = reader.varint()?;
        if count > EPOCHS_MAX as u64 {
            return Err(DecodeError::Malformed("too many epochs in a lineage"));
        }
        let mut point = || Ok::<_, DecodeError>(Point { epoch: reader.u64()?, position: reader.varint()? });
        let ended = (0..count).map(|_| point()).collect::<Result<_, _>>()?;
        let lineage = Lineage { ended, head: point()? };
        if !lineage.points().is_sorted_by_key(|point| point.position) {
            return Err(DecodeError::Malformed("the positions of a lineage fall"));
        }
        Ok(lineage)
    }
}

#[cfg(test)]
mod tests {
    use super::Relation::{Ancestor, Descendant, Fork, Same, Unknown};
    use super::*;

    /// A history whose epochs, given by their IDs, ended at these positions.
    fn history(epochs: &[(u64, u64)]) -> Lineage {
        let mut lineage = Lineage::default();
        for (id, position) in epochs {
            lineage.begin_epoch(*id);
            lineage.advance_to(*position);
        }
        lineage
    }

    fn check(ours: &[(u64, u64)], theirs: &[(u64, u64)], expected: Relation) {
        assert_eq!(history(ours).compare(&history(theirs)), expected, "{theirs:?} to {ours:?}");
        assert_eq!(history(theirs).compare(&history(ours)), expected.reversed(), "{ours:?} to {theirs:?}");
    }

    #[test]
    fn a_copy_is_an_ancestor_until_it_advances() {
        let original = [(1, 7), (2, 9)];
        check(&original, &original, Same);
        check(&original, &[], Ancestor);
        check(&original, &[(1, 4)], Ancestor);
        check(&original, &[(1, 7), (2, 8)], Ancestor);
        check(&original, &[(1, 4), (3, 4)], Ancestor);
        check(&original, &[(1, 7), (2, 9), (3, 9)], Same);
        check(&original, &[(1, 7), (2, 9), (3, 10)], Descendant);
    }

    #[test]
    fn a_copy_that_advanced_is_a_fork_at_any_position() {
        for position in [5, 9, 12] {
            check(&[(1, 7), (2, 9)], &[(1, 4), (3, position)], Fork);
        }
        check(&[(1, 7), (2, 9)], &[(1, 7), (3, 9)], Fork);
        let common = history(&[(1, 7), (2, 9)]).last_common(&history(&[(1, 4), (3, 12)]));
        assert_eq!(common, Some(Point { epoch: 1, position: 4 }));
    }

    #[test]
    fn only_advancing_epochs_displace_old_ones() {
        let restarts = |step: u64| (2..200).map(|id| (id, 5 + id * step)).collect::<Vec<_>>();
        check(&[&[(1, 5)], &restarts(0)[..]].concat(), &[(1, 3)], Ancestor);
        check(&[&[(1, 5)], &restarts(1)[..]].concat(), &[(1, 3)], Unknown);
    }

    #[test]
    fn the_encoding_is_stable_and_checked() {
        let (lineage, mut bytes) = (history(&[(1, 7), (2, 9)]), Vec::new());
        lineage.encode_into(&mut bytes);
        assert_eq!(bytes, [1, 1, 0, 0, 0, 0, 0, 0, 0, 7, 2, 0, 0, 0, 0, 0, 0, 0, 9]);
        let decode = |bytes: &[u8]| Lineage::decode(&mut Reader::new(bytes.to_vec().into()));
        assert_eq!(decode(&bytes), Ok(lineage));
        assert!((0..bytes.len()).all(|length| decode(&bytes[..length]).is_err()));
        bytes[18] = 6;
        assert!(decode(&bytes).is_err());
    }
}
