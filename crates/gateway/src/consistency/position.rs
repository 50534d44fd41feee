//! A session's position: for each shard of its namespace, the highest log index that it has written or read.
//!
//! Indexes of different shards cannot be compared, so a position is void once slots have changed shards, which the namespace's generation
//! tells. It is then *incomplete*: a shard without an entry may hold history that the session has seen, and has to be read through its
//! leader once. The leader's reply reflects all history, so its index becomes the entry.

use super::level_of;
use cluster::{Consistency, Freshness};
use node::ShardHandle;
use smallvec::SmallVec;
use stdx::ShardId;

/// The highest log index that a session has seen of each shard.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Position {
    pub(super) generation: u64,
    pub(super) incomplete: bool,
    /// Sorted by shard.
    pub(super) floors: SmallVec<[(ShardId, u64); 1]>,
    /// Increases whenever the position learns of history that requests in flight may not reflect.
    epoch: u64,
}

/// What a position needs to know about a request when its reply arrives.
#[derive(Clone, Copy, Debug)]
pub struct Ticket {
    /// The shard that was asked.
    pub shard: ShardId,
    /// What was asked of it.
    pub freshness: Freshness,
    epoch: u64,
}

/// What served a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LastRead {
    /// The level that the read met.
    pub level: Consistency,
    /// The shard.
    pub shard: ShardId,
    /// A log index that the reply is no newer than; 0 if a leader of an earlier release served it.
    pub index: u64,
}

impl Ticket {
    /// The report of a read that was answered at `index`.
    #[inline]
    #[must_use]
    pub fn served(&self, index: u64) -> LastRead {
        LastRead { level: level_of(self.freshness), shard: self.shard, index }
    }
}

/// A shard's leader has not committed what the session has seen.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "the session is ahead of the shard's log: its token is of a copy of this cluster, or writes were lost in a recovery"
)]
pub struct FutureToken;

impl Position {
    /// Adopts the namespace's current generation.
    pub fn follow(&mut self, generation: u64) {
        if generation != self.generation {
            self.incomplete |= !self.floors.is_empty();
            self.floors.clear();
            self.generation = generation;
            self.epoch += 1;
        }
    }

    /// What a replica of `shard` must have applied to serve a read at `level`.
    #[must_use]
    #[inline(always)]
    pub fn freshness(&self, level: Consistency, shard: &ShardHandle) -> Freshness {
        match level {
            Consistency::Linearizable => Freshness::Latest,
            Consistency::Bounded(ms) => Freshness::Age(ms),
            Consistency::Eventual => Freshness::Any,
            Consistency::Session if shard.layout.is_redis() && shard.extent().trades_slots() => Freshness::Ordered,
            Consistency::Session => match self.find(shard.id) {
                Ok(at) => Freshness::Index(self.floors[at].1),
                Err(_) if self.incomplete => Freshness::Ordered,
                Err(_) => Freshness::Index(0),
            },
        }
    }

    /// Whether the session has read and written nothing.
    pub(crate) fn is_empty(&self) -> bool {
        self.floors.is_empty() && !self.incomplete
    }

    /// The highest index of `shard` that the session has seen; `None` if that is unknown.
    pub(crate) fn floor(&self, shard: ShardId) -> Option<u64> {
        self.find(shard).ok().map(|at| self.floors[at].1).or((!self.incomplete).then_some(0))
    }

    /// The ticket of a request that is sent now.
    #[inline]
    #[must_use]
    pub fn ticket(&self, shard: ShardId, freshness: Freshness) -> Ticket {
        Ticket { shard, freshness, epoch: self.epoch }
    }

    /// Records a reply that is no newer than `index`, which is 0 if unknown. The generation must be up to date.
    ///
    /// # Errors
    /// The reply is older than the session. The shard's entry is dropped, so the next read succeeds.
    #[inline(always)]
    pub fn observe(&mut self, ticket: Ticket, index: u64) -> Result<(), FutureToken> {
        // The replies of a run have the same index, so only the first one has anything to tell.
        let is_known = self.floors[..] == [(ticket.shard, index)] && index > 0 && ticket.epoch == self.epoch;
        if is_known && !matches!(ticket.freshness, Freshness::Index(floor) if floor > index) {
            return Ok(());
        }
        self.advance(ticket, index)
    }

    fn advance(&mut self, ticket: Ticket, index: u64) -> Result<(), FutureToken> {
        let is_behind = ticket.epoch == self.epoch
            && matches!(ticket.freshness, Freshness::Index(floor) if (1..floor).contains(&index));
        let is_from_leader = matches!(ticket.freshness, Freshness::Latest | Freshness::Ordered);
        let is_unknown = index == 0 || ticket.epoch != self.epoch || is_behind;
        match self.find(ticket.shard) {
            // The request may have followed its slot to any other shard.
            _ if is_unknown => self.void(),
            Ok(at) => self.floors[at].1 = self.floors[at].1.max(index),
            Err(at) if is_from_leader || !self.incomplete => self.floors.insert(at, (ticket.shard, index)),
            Err(_) => {}
        }
        if is_behind { Err(FutureToken) } else { Ok(()) }
    }

    /// Notes that the session has seen unknown history of any shard.
    pub(crate) fn void(&mut self) {
        (self.incomplete, self.floors) = (true, SmallVec::new());
    }

    /// Merges the position of another session in the same namespace.
    pub fn merge(&mut self, other: &Position) {
        if !other.incomplete && other.floors.is_empty() {
            return;
        }
        if other.generation != self.generation {
            self.void();
            self.epoch += 1;
            return;
        }
        self.floors.retain(|(shard, _)| !other.incomplete || other.find(*shard).is_ok());
        for &(shard, index) in &other.floors {
            match self.find(shard) {
                Ok(at) => self.floors[at].1 = self.floors[at].1.max(index),
                Err(at) if !self.incomplete => self.floors.insert(at, (shard, index)),
                Err(_) => {}
            }
        }
        self.incomplete |= other.incomplete;
        self.epoch += u64::from(other.incomplete);
        debug_assert!(self.floors.is_sorted_by(|a, b| a.0 < b.0), "a shard has one entry");
    }

    fn find(&self, shard: ShardId) -> Result<usize, usize> {
        self.floors.binary_search_by_key(&shard, |(shard, _)| *shard)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stdx::Mono;

    fn needs(position: &Position, shard: u32) -> Freshness {
        position.freshness(
            Consistency::Session,
            &ShardHandle::new(ShardId(shard), 2, cluster::Layout::Sharded, 0, None, Mono(0)),
        )
    }

    fn saw(position: &mut Position, shard: u32, freshness: Freshness, index: u64) -> Result<(), FutureToken> {
        position.observe(position.ticket(ShardId(shard), freshness), index)
    }

    #[test]
    fn a_session_needs_what_it_has_seen_of_each_shard() {
        let mut position = Position::default();
        saw(&mut position, 3, Freshness::Latest, 10).unwrap();
        saw(&mut position, 3, Freshness::Any, 7).unwrap();
        assert_eq!([needs(&position, 3), needs(&position, 4)], [Freshness::Index(10), Freshness::Index(0)]);
    }

    #[test]
    fn after_slots_have_moved_only_a_leader_gives_a_shard_its_entry() {
        let mut position = Position::default();
        let under_way = position.ticket(ShardId(3), Freshness::Latest);
        position.follow(1);
        position.observe(under_way, 10).unwrap();
        saw(&mut position, 4, Freshness::Any, 7).unwrap();
        assert_eq!([needs(&position, 3), needs(&position, 4)], [Freshness::Ordered; 2]);
        saw(&mut position, 4, Freshness::Ordered, 9).unwrap();
        assert_eq!([needs(&position, 3), needs(&position, 4)], [Freshness::Ordered, Freshness::Index(9)]);
    }

    #[test]
    fn a_merged_position_covers_both() {
        let (mut ours, mut theirs) = (Position::default(), Position::default());
        saw(&mut ours, 3, Freshness::Latest, 10).unwrap();
        saw(&mut ours, 4, Freshness::Latest, 5).unwrap();
        saw(&mut theirs, 4, Freshness::Latest, 8).unwrap();
        ours.merge(&theirs);
        assert_eq!([3, 4, 5].map(|shard| needs(&ours, shard)), [10, 8, 0].map(Freshness::Index));
        theirs.incomplete = true;
        ours.merge(&theirs);
        assert_eq!([needs(&ours, 3), needs(&ours, 4)], [Freshness::Ordered, Freshness::Index(8)]);
        ours.merge(&Position { generation: 1, ..theirs });
        assert_eq!(needs(&ours, 4), Freshness::Ordered);
    }

    #[test]
    fn a_position_beyond_the_log_is_an_error_once() {
        let mut position = Position::default();
        saw(&mut position, 3, Freshness::Latest, 1000).unwrap();
        assert_eq!(saw(&mut position, 3, Freshness::Index(1000), 20), Err(FutureToken));
        assert_eq!(needs(&position, 3), Freshness::Ordered);
    }
}
