//! What is known of one data directory, and how two such records relate.

use super::Votes;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use stdx::codec::{DecodeError, Put, Reader};
use stdx::lineage::{Lineage, Relation};

/// A set of shards.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Shards {
    /// Every shard, also future ones.
    All,
    /// These.
    Only(BTreeSet<u32>),
}

impl Shards {
    /// No shard.
    pub const NONE: Shards = Shards::Only(BTreeSet::new());

    /// Whether it has a shard.
    #[must_use]
    pub fn contains(&self, shard: u32) -> bool {
        match self {
            Shards::All => true,
            Shards::Only(shards) => shards.contains(&shard),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Shards::NONE
    }

    pub(super) fn insert(&mut self, shard: u32) {
        if let Shards::Only(shards) = self {
            shards.insert(shard);
        }
    }

    pub(super) fn extend(&mut self, other: &Shards) {
        match other {
            Shards::All => *self = Shards::All,
            Shards::Only(shards) => shards.iter().for_each(|shard| self.insert(*shard)),
        }
    }

    /// 0 for all shards. Otherwise one more than their number, and their IDs.
    fn encode_into(&self, out: &mut Vec<u8>) {
        let Shards::Only(shards) = self else { return out.put_varint(0) };
        out.put_varint(shards.len() as u64 + 1);
        shards.iter().for_each(|shard| out.put_varint((*shard).into()));
    }

    fn decode(reader: &mut Reader) -> Result<Shards, DecodeError> {
        let Some(count) = reader.varint()?.checked_sub(1) else { return Ok(Shards::All) };
        let shard =
            |_| u32::try_from(reader.varint()?).map_err(|_| DecodeError::Malformed("a shard's ID is too large"));
        (0..count).map(shard).collect::<Result<_, _>>().map(Shards::Only)
    }

    fn is_subset(&self, other: &Shards) -> bool {
        match self {
            Shards::All => *other == Shards::All,
            Shards::Only(shards) => shards.iter().all(|shard| other.contains(*shard)),
        }
    }
}

/// The state of one data directory.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DirectoryRecord {
    /// Its ID, which copies share.
    pub directory: u64,
    /// Orders the directories of one node: above that of every directory that it took over from, and at least the version of the cluster
    /// map at that time. 0 for an initial member.
    pub joined: u64,
    /// Its `joined` when it last broke with its past: when it was created, or was accepted although it is outdated. Lineages are
    /// compared only within one base.
    pub(super) base: u64,
    /// One epoch for each process. The position rises at a start, and with each save that follows a vote.
    pub(super) lineage: Lineage,
    /// The position of its latest vote.
    pub(super) voted: u64,
    /// The same for shards other than those of sites.
    pub(super) voted_strong: u64,
    /// About when that vote was. Only for messages: nothing is decided by clocks.
    pub(super) used_ms: u64,
    /// The shards in which it may have voted. A replacement begins with none, and gains each as it is rebuilt.
    pub(super) replicas: Shards,
    /// The later directories that it has returned after.
    pub(super) displaced: Vec<Displaced>,
}

/// A directory that ran while another one was away, as that one knew it on its return.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Displaced {
    pub directory: u64,
    pub joined: u64,
    /// The returning directory has discarded its replicas of these.
    pub replicas: Shards,
    /// The returning directory's position.
    pub at: u64,
}

impl DirectoryRecord {
    pub(super) fn new(directory: u64, joined: u64, replicas: Shards) -> DirectoryRecord {
        let (lineage, displaced) = (Lineage::default(), Vec::new());
        DirectoryRecord {
            directory,
            joined,
            base: joined,
            lineage,
            voted: 0,
            voted_strong: 0,
            used_ms: 0,
            replicas,
            displaced,
        }
    }

    pub(super) fn position(&self) -> u64 {
        self.lineage.head().position
    }

    pub(super) fn advance(&mut self, votes: Votes) {
        self.lineage.advance_to(self.position().saturating_add(1));
        self.note(votes);
    }

    pub(super) fn note(&mut self, votes: Votes) {
        if votes >= Votes::Sites {
            self.voted = self.position();
        }
        if votes == Votes::Strong {
            self.voted_strong = self.position();
        }
    }

    pub(super) fn merge_votes(&mut self, other: &DirectoryRecord) {
        self.voted = self.voted.max(other.voted);
        self.voted_strong = self.voted_strong.max(other.voted_strong);
    }

    /// Takes the place of a witness' `earlier` record of the same directory, and keeps the votes that only the witness has noted.
    pub(super) fn succeed(&mut self, earlier: &DirectoryRecord) {
        if self.base == earlier.base && self.includes(earlier) {
            self.merge_votes(earlier);
            if self.joined == earlier.joined {
                self.replicas.extend(&earlier.replicas);
            }
        }
    }

    /// Whether the lineage of `other` leads to this one.
    fn includes(&self, other: &DirectoryRecord) -> bool {
        match self.lineage.compare(&other.lineage) {
            // The witness was away for more starts than a lineage keeps. Starts alone make no copy newer.
            Relation::Unknown => {
                self.lineage.is_truncated() && self.position() > other.position() && self.voted >= other.voted
            }
            relation => relation.is_included(),
        }
    }

    /// The last position that both lineages share.
    fn common(&self, other: &DirectoryRecord) -> u64 {
        self.lineage.last_common(&other.lineage).map_or(0, |point| point.position)
    }

    /// Whether this is a copy of `seen` that lacks some of its votes.
    pub(super) fn is_old_copy_of(&self, seen: &DirectoryRecord) -> bool {
        let lacks_votes = || !self.includes(seen) && seen.voted > self.common(seen);
        self.directory == seen.directory && (seen.base > self.base || (seen.base == self.base && lacks_votes()))
    }

    /// Whether `seen` is a copy that was accepted as a rollback, although this directory has later votes.
    pub(super) fn is_overtaken_by(&self, seen: &DirectoryRecord) -> bool {
        self.directory == seen.directory && seen.base > self.base && self.voted > self.common(seen)
    }

    /// Whether `seen` has run in this directory's place, or has voted there in more shards than this one knew on its return.
    pub(super) fn is_replaced_by(&self, seen: &DirectoryRecord) -> bool {
        let is_settled = self.displacement_of(seen).is_some_and(|known| seen.replicas.is_subset(&known.replicas));
        self.directory != seen.directory && seen.joined >= self.base && !is_settled
    }

    fn displacement_of(&self, other: &DirectoryRecord) -> Option<&Displaced> {
        self.displaced.iter().find(|known| (known.directory, known.joined) == (other.directory, other.joined))
    }

    /// Whether each of two records of one node has votes that the other lacks, outside of sites.
    pub(super) fn is_fork_of(&self, other: &DirectoryRecord) -> bool {
        if self.directory != other.directory {
            return self.has_voted_past(other) || other.has_voted_past(self);
        }
        let have_both_voted = || self.voted_strong.min(other.voted_strong) > self.common(other);
        self.base == other.base && !self.includes(other) && !other.includes(self) && have_both_voted()
    }

    /// Whether this directory returned after `other`, and has voted since with replicas that `other` had outdated.
    fn has_voted_past(&self, other: &DirectoryRecord) -> bool {
        self.is_replaced_by(other) && self.displacement_of(other).is_some_and(|known| self.voted_strong > known.at)
    }

    /// The form in announcements, which a busy node sends to each peer twice a second.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(64);
        for number in [self.directory, self.joined, self.base, self.voted, self.voted_strong, self.used_ms] {
            out.put_varint(number);
        }
        self.lineage.encode_into(&mut out);
        self.replicas.encode_into(&mut out);
        out.put_varint(self.displaced.len() as u64);
        for displaced in &self.displaced {
            [displaced.directory, displaced.joined, displaced.at].into_iter().for_each(|number| out.put_varint(number));
            displaced.replicas.encode_into(&mut out);
        }
        out.into()
    }

    /// Reads what `encode` wrote. A later release may append fields.
    ///
    /// # Errors
    /// When the bytes are cut short, or a number is out of range.
    pub fn decode(bytes: Bytes) -> Result<DirectoryRecord, DecodeError> {
        let reader = &mut Reader::new(bytes);
        let [directory, joined, base, voted, voted_strong, used_ms] = reader.varints()?;
        let (lineage, replicas) = (Lineage::decode(reader)?, Shards::decode(reader)?);
        let mut displaced = Vec::new();
        for _ in 0..reader.varint()? {
            let [directory, joined, at] = reader.varints()?;
            displaced.push(Displaced { directory, joined, at, replicas: Shards::decode(reader)? });
        }
        Ok(DirectoryRecord { directory, joined, base, lineage, voted, voted_strong, used_ms, replicas, displaced })
    }
}
