//! A cell: the values and increments of one string, field or member. The head cell of a key also has its deadlines.

use crate::counter::Counter;
use crate::deadline::Deadline;
use crate::dot::Writer;
use crate::register::Register;
use crate::{Amount, BranchId, Dot, SiteId};
use bytes::Bytes;
use stdx::codec::{DecodeError, Put, Reader};

/// The time of a deleted key's deadline. It loses to every other.
const TIME_OF_DELETION: u64 = 0;
/// The time of a new key's missing deadline. It loses to every deadline that a client has set.
const TIME_OF_CREATION: u64 = 1;

/// See the module. Times and deadlines are milliseconds since the epoch.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Cell {
    values: Register<Bytes>,
    counter: Counter,
    deadlines: Register<Deadline>,
}

impl Cell {
    /// Replaces the values and increments.
    pub fn set(&mut self, dot: Dot, now: u64, value: Bytes) {
        self.counter.remove();
        self.values.write(dot, self.values.next_time(now), value);
    }

    /// Replaces the deadline.
    pub fn set_deadline(&mut self, dot: Dot, now: u64, deadline: Option<u64>) {
        self.deadlines.write(dot, self.deadlines.next_time(now), Deadline::new(deadline));
    }

    /// Changes the deadline of the present value. That loses to a concurrent write which replaces the key.
    pub fn renew_deadline(&mut self, dot: Dot, now: u64, deadline: Option<u64>) {
        let time = self.deadlines.time().unwrap_or(0).max(TIME_OF_CREATION);
        let renewed = now.max(self.deadlines.winner().map_or(0, |old| old.renewed).saturating_add(1));
        self.deadlines.write(dot, time, Deadline { at: deadline, renewed });
    }

    /// Corrects the winning deadline. It keeps its rank among concurrent writes.
    pub fn move_deadline(&mut self, dot: Dot, at: u64) {
        if let Some((time, old)) = self.deadlines.time().zip(self.deadlines.winner().copied()) {
            self.deadlines.write(dot, time, Deadline { at: Some(at), ..old });
        }
    }

    /// Replaces both at one time, so that they win or lose together.
    pub fn set_with_deadline(&mut self, dot: Dot, now: u64, value: Bytes, deadline: Option<u64>) {
        let time = self.deadlines.next_time(self.values.next_time(now));
        self.set(dot, time, value);
        self.set_deadline(dot, time, deadline);
    }

    /// Adds an increment. `is_ancestor` names the earlier branches of its site to which its own may be joined.
    pub fn add(&mut self, dot: Dot, amount: Amount, is_ancestor: impl Fn(BranchId) -> bool) {
        self.counter.add(dot, amount, is_ancestor);
    }

    /// Removes the values and increments.
    pub fn remove(&mut self) {
        self.values.remove();
        self.counter.remove();
    }

    /// Notes that the key was created without a deadline.
    pub fn create_key(&mut self, dot: Dot) {
        self.deadlines.write(dot, TIME_OF_CREATION, Deadline::new(None));
    }

    /// Notes that the key was deleted. Its deadline stays, so that a concurrent increment or field still expires.
    pub fn delete_key(&mut self, dot: Dot) {
        let deadline = self.deadline();
        self.remove();
        match deadline {
            Some(deadline) => self.deadlines.write(dot, TIME_OF_DELETION, Deadline::new(Some(deadline))),
            None => self.deadlines.remove(),
        }
    }

    /// Removes the deadlines of a key that is absent at all sites.
    pub fn remove_deadlines(&mut self) {
        self.deadlines.remove();
    }

    /// Whether all deadlines are removed, and `is_collected` holds for each.
    pub fn has_collected_deadlines(&self, is_collected: impl Fn(Dot) -> bool) -> bool {
        self.deadlines.winner().is_none() && self.deadlines.dots().all(is_collected)
    }

    /// Whether each of the two cells that were merged into this one has brought a deadline that the other lacked, and `is_old` holds
    /// for one of the deadlines that no deletion wrote.
    pub fn has_rival_deadlines_from(&self, sides: [&Cell; 2], is_old: impl Fn(Dot) -> bool) -> bool {
        let live = || self.deadlines.live().map(|(dot, _)| dot);
        // A flush gives old sequence numbers to the deadlines of its deletions, which lose to those of every new key.
        sides.iter().all(|side| live().any(|dot| !side.deadlines.knows(dot)))
            && self.deadlines.live_after(TIME_OF_DELETION).any(is_old)
    }

    /// Whether the winning deadline has passed, and a concurrent one has not.
    #[must_use]
    pub fn is_expiry_disputed(&self, now: u64) -> bool {
        let has_passed = |deadline: Option<u64>| deadline.is_some_and(|at| at <= now);
        has_passed(self.deadline()) && !self.deadlines.live().all(|(_, deadline)| has_passed(deadline.at))
    }

    /// Writes the deadline of a deleted key again, for a write that raced with the deletion and came after its collection.
    pub fn restore_deadline(&mut self, dot: Dot, at: u64) {
        self.deadlines.write(dot, TIME_OF_DELETION, Deadline::new(Some(at)));
    }

    /// Adds what another site knows. `was_had` tells whether this site has had a write before. If the cell lacks such a write, its
    /// tombstone was collected, and it stays removed.
    pub fn merge(&mut self, other: &Cell, was_had: impl Fn(Dot) -> bool) {
        self.values.merge(&other.values, |dot, _| was_had(dot));
        self.counter.merge(&other.counter, &was_had);
        // A flush gives old sequence numbers to the deadlines of its deletions.
        self.deadlines.merge(&other.deadlines, |dot, time| time != TIME_OF_DELETION && was_had(dot));
    }

    /// The converse of the rule in [`Cell::merge`]: removes the writes that `other` lacks although its site has had them.
    pub fn remove_stale(&mut self, other: &Cell, other_has_had: impl Fn(Dot) -> bool) {
        self.values.remove_stale(&other.values, |dot, _| other_has_had(dot));
        self.counter.remove_stale(&other.counter, &other_has_had);
        self.deadlines.remove_stale(&other.deadlines, |dot, time| time != TIME_OF_DELETION && other_has_had(dot));
    }

    /// Makes the writes of a site's branch `from` part of the branch that it continues.
    pub fn join(&mut self, site: SiteId, from: BranchId, into: BranchId) {
        let (from, into) = (Writer { site, branch: from }, Writer { site, branch: into });
        self.values.join(from, into);
        self.counter.join(from, into);
        self.deadlines.join(from, into);
    }

    /// Whether a value or an increment is not removed.
    #[must_use]
    pub fn has_value(&self) -> bool {
        self.values.winner().is_some() || self.counter.sum().is_some()
    }

    /// Whether all entries are removed.
    #[must_use]
    pub fn is_tombstone(&self) -> bool {
        !self.has_value() && self.deadlines.winner().is_none()
    }

    /// The cell as a string or field: the winning value, plus the increments if that is a number.
    #[must_use]
    pub fn text(&self) -> Option<Bytes> {
        let winner = self.values.winner();
        let sum =
            self.counter.sum().and_then(|sum| Some(sum + winner.map_or(Some(0.into()), |text| Amount::parse(text))?));
        sum.map(|sum| sum.to_string().into()).or_else(|| winner.cloned())
    }

    /// The cell as a score: the winning value, a big-endian double, plus the increments.
    #[must_use]
    pub fn score(&self) -> Option<f64> {
        let winner = self.values.winner().map(|bytes| bytes.first_chunk().copied().map_or(0.0, f64::from_be_bytes));
        self.counter.sum().map(|sum| winner.unwrap_or(0.0) + sum.to_float()).or(winner)
    }

    /// The winning deadline. While no string needs its own, a later renewal of a newly created key beats that of its predecessor.
    #[must_use]
    pub fn deadline(&self) -> Option<u64> {
        let winner = self.deadlines.winner()?;
        let later = self.deadlines.live_at(TIME_OF_CREATION).filter(|new| (1..new.renewed).contains(&winner.renewed));
        let latest = later.max_by_key(|renewal| (renewal.renewed, renewal.at));
        latest.filter(|_| self.values.winner().is_none()).unwrap_or(winner).at
    }

    /// When the deadline was last set or renewed, or a later time.
    #[must_use]
    pub fn deadline_time(&self) -> u64 {
        self.deadlines.live().map(|(_, deadline)| deadline.renewed).chain(self.deadlines.time()).max().unwrap_or(0)
    }

    /// The winning value, for a store that keeps its bytes elsewhere. `None` if those bytes decide that it wins.
    pub fn winner_mut(&mut self) -> Option<&mut Bytes> {
        self.values.winner_mut()
    }

    /// The length of the longest value.
    #[must_use]
    pub fn longest_value(&self) -> usize {
        self.values.live().map(|(_, value)| value.len()).max().unwrap_or(0)
    }

    /// Whether it has a value that `earlier` lacks.
    #[must_use]
    pub fn has_values_beyond(&self, earlier: &Cell) -> bool {
        self.value_dots().any(|dot| !earlier.values.knows(dot))
    }

    /// Whether both have the same values and increments, so that merging them can change only the deadline. The values' bytes may be omitted.
    #[must_use]
    pub fn has_same_writes(&self, other: &Cell) -> bool {
        self.values.has_same_writes(&other.values) && self.counter == other.counter
    }

    /// Empties the values, for a site that has them.
    pub fn omit_values(&mut self) {
        self.values.omit_values();
    }

    /// Whether `own` has the omitted values, or merging would drop them. `was_had` is as in [`Cell::merge`].
    pub fn is_completed_by(&self, own: &Cell, was_had: impl Fn(Dot) -> bool) -> bool {
        self.value_dots().all(|dot| own.values.knows(dot) || was_had(dot))
    }

    /// Puts the omitted values back.
    pub fn complete_from(&mut self, own: &Cell) {
        self.values.take_values(&own.values);
    }

    fn value_dots(&self) -> impl Iterator<Item = Dot> {
        self.values.live().map(|(dot, _)| dot)
    }

    /// The writes of all entries, removed or not.
    pub fn dots(&self) -> impl Iterator<Item = Dot> {
        self.values.dots().chain(self.counter.dots()).chain(self.deadlines.dots())
    }

    /// Appends the encoding, which is stored and sent.
    pub fn put(&self, out: &mut Vec<u8>) {
        self.values.put(out, |out, value| out.put_bytes(value));
        self.counter.put(out);
        self.deadlines.put(out, |out, deadline| deadline.put(out));
    }

    /// Reads what `put` wrote.
    ///
    /// # Errors
    /// When it is cut short or malformed.
    pub fn read(r: &mut Reader) -> Result<Cell, DecodeError> {
        let (values, counter) = (Register::read(r, Reader::bytes)?, Counter::read(r)?);
        Ok(Cell { values, counter, deadlines: Register::read(r, Deadline::read)? })
    }
}
