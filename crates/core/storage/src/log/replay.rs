//! Replays segments in order: applies committed rounds, tells torn tails from damage, and attributes damage to shards.

use super::format::{Body, Commit, INDEX_LIMIT, RECORD_ALIGN, SEGMENT_HEADER_BYTES, Tag, commit_size};
use super::index::{Group, Location};
use super::runs::Runs;
use super::scan::{Parsed, ScannedRecord, Scanner};
use super::{Damage, HardState, LogError, Note, Position};
use crate::disk::DiskFile;
use std::collections::{BTreeMap, BTreeSet};
use stdx::ShardId;
use stdx::crc::crc32c_append;

/// How far a segment is known to have been synced.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Extent {
    /// The exact end, from the next segment's header.
    End(u32),
    /// A lower bound. Later bytes may be unsynced and torn.
    Synced(u32),
}

/// A shard's log while replaying.
#[derive(Default)]
struct GroupBuilder {
    group: Group,
    runs: Runs,
    /// Where the shard was last removed: damage before that does not concern it.
    removed_at: (u32, u32),
}

/// The state of a replay.
#[derive(Default)]
pub(crate) struct Replay {
    groups: BTreeMap<ShardId, GroupBuilder>,
    unattributed: Vec<(u32, u32)>,
    pub notes: Vec<Note>,
    /// The epoch of the last committed round.
    pub epoch: u32,
    /// Segments below this are free.
    pub base: u32,
    /// The last segment in which a round that was synced did not verify.
    pub last_damaged: Option<u32>,
}

impl Replay {
    /// Records damage whose shard is unknown.
    pub(crate) fn damaged(&mut self, segment: u32, offset: u32) {
        self.unattributed.push((segment, offset));
    }

    /// Replays one segment, and returns the end of its rounds.
    ///
    /// # Errors
    /// `Io`.
    pub(crate) fn segment<F: DiskFile>(
        &mut self,
        scanner: &mut Scanner<'_, F>,
        seed: u32,
        segment: u32,
        extent: Extent,
    ) -> Result<u32, LogError> {
        let (synced, limit) = match extent {
            Extent::End(end) => (end, end.min(scanner.length())),
            Extent::Synced(synced) => (synced.min(scanner.length()), scanner.length()),
        };
        let mut at = SEGMENT_HEADER_BYTES;
        while at < limit {
            let round = self.read_round(scanner, seed, at)?;
            if let Some((commit, end)) = round.commit {
                round.records.iter().for_each(|seen| self.apply(segment, seen));
                self.commit(&commit);
                at = end;
            } else if at < synced {
                at = self.salvage(scanner, segment, at, limit.min(synced))?;
            } else {
                if !round.records.is_empty() {
                    self.notes.push(Note::TornTail { segment, offset: at });
                }
                break;
            }
        }
        if at < synced {
            // The file is shorter than its synced length.
            self.damaged(segment, at);
        }
        Ok(at)
    }

    fn commit(&mut self, commit: &Commit) {
        self.epoch = self.epoch.max(commit.epoch);
        self.base = self.base.max(commit.base);
    }

    /// Reads the round at `start`. The result has a commit only if the entire round is intact.
    fn read_round<F: DiskFile>(&self, scanner: &mut Scanner<'_, F>, seed: u32, start: u32) -> Result<Round, LogError> {
        let mut round = Round { records: Vec::new(), commit: None };
        let (mut at, mut digest) = (start, seed);
        loop {
            match scanner.read(at)? {
                Parsed::Record(seen) => {
                    digest = chained(digest, &seen);
                    at = seen.end();
                    round.records.push(seen);
                }
                Parsed::Commit(commit, end) => {
                    let ours = commit.round_start == start
                        && commit.epoch >= self.epoch
                        && commit.records as usize == round.records.len()
                        && commit.digest == digest;
                    round.commit = ours.then_some((commit, end));
                    return Ok(round);
                }
                Parsed::BadPayload(_) | Parsed::Nothing => return Ok(round),
            }
        }
    }

    /// Applies the intact records of a synced but damaged round, attributes the damage, and returns the offset of the next round.
    fn salvage<F: DiskFile>(
        &mut self,
        scanner: &mut Scanner<'_, F>,
        segment: u32,
        start: u32,
        synced: u32,
    ) -> Result<u32, LogError> {
        self.last_damaged = Some(segment);
        let mut rest = DamagedRound { start, digest: scanner.seed(), ..DamagedRound::default() };
        let mut at = start;
        while at < synced {
            match scanner.read(at)? {
                Parsed::Record(seen) => {
                    at = seen.end();
                    rest.digest = chained(rest.digest, &seen);
                    rest.records.push(seen);
                }
                Parsed::BadPayload(seen) if seen.header.tag != Tag::Commit => {
                    rest.first_bad.get_or_insert(at);
                    at = seen.end();
                    rest.digest = chained(rest.digest, &seen);
                    rest.payloads.push(seen);
                }
                Parsed::Commit(commit, end) if commit.round_start == start => {
                    self.attribute(segment, &rest, &commit);
                    self.commit(&commit);
                    return Ok(end);
                }
                Parsed::Commit(commit, _) if commit.round_start > start && commit.round_start <= at => {
                    return self.without_commit(scanner, segment, rest, commit.round_start);
                }
                Parsed::BadPayload(_) | Parsed::Commit(..) | Parsed::Nothing => {
                    rest.first_bad.get_or_insert(at);
                    at = at.saturating_add(RECORD_ALIGN);
                }
            }
        }
        self.without_commit(scanner, segment, rest, synced)
    }

    /// Attributes damage by an intact commit, which lists the round's shards.
    fn attribute(&mut self, segment: u32, rest: &DamagedRound, commit: &Commit) {
        if rest.digest == commit.digest && !rest.payloads.is_empty() {
            // Apply before quarantining: a removal in this round must not lift a quarantine that the rest of the round requires.
            rest.records.iter().for_each(|seen| self.apply(segment, seen));
            rest.payloads.iter().for_each(|seen| self.quarantine(seen.header.shard, segment, seen.offset));
        } else {
            // Any record may be an old one that a misdirected write has copied here.
            let at = rest.first_bad.unwrap_or(rest.start);
            commit.shards.iter().for_each(|(shard, _)| self.quarantine(*shard, segment, at));
        }
    }

    /// Handles a lost commit. The round is complete if the commit exactly fills the gap before the next round, and its remains
    /// hold the digest of the records.
    fn without_commit<F: DiskFile>(
        &mut self,
        scanner: &mut Scanner<'_, F>,
        segment: u32,
        mut rest: DamagedRound,
        next: u32,
    ) -> Result<u32, LogError> {
        rest.records.retain(|seen| seen.offset < next);
        let end = rest.records.iter().try_fold(rest.start, |at, seen| (seen.offset == at).then(|| seen.end()));
        let shards = rest.records.iter().map(|seen| seen.header.shard).collect::<BTreeSet<_>>();
        let fills_gap = |end: &u32| u64::from(*end) + commit_size(shards.len()) == u64::from(next);
        let digest = rest.records.iter().fold(scanner.seed(), chained);
        if let Some(offset) = end.filter(fills_gap)
            && rest.payloads.is_empty()
            && (rest.records.is_empty() || scanner.holds_digest(offset, digest)?)
        {
            self.notes.push(Note::CommitDamaged { segment, offset });
        } else {
            // A misdirected write can copy an old removal here, which would exempt its shard from quarantine.
            rest.records.retain(|seen| seen.header.tag != Tag::Remove);
            self.damaged(segment, rest.first_bad.unwrap_or(rest.start));
        }
        rest.records.iter().for_each(|seen| self.apply(segment, seen));
        Ok(next)
    }

    fn quarantine(&mut self, shard: ShardId, segment: u32, offset: u32) {
        let builder = self.groups.entry(shard).or_default();
        builder.group.fence.get_or_insert((segment, offset));
        builder.runs.clear();
    }

    fn apply(&mut self, segment: u32, seen: &ScannedRecord) {
        let header = &seen.header;
        let here = (segment, seen.offset);
        let builder = self.groups.entry(header.shard).or_default();
        let group = &mut builder.group;
        if header.tag == Tag::Remove {
            *builder = GroupBuilder { removed_at: here, ..GroupBuilder::default() };
            return;
        }
        if group.fence.is_some() {
            if let Body::Group(_, true) = seen.body {
                (group.fence, group.fence_at) = (Some(here), Some(segment));
            }
            return;
        }
        let at = Position { index: header.index, term: header.term };
        let location = Location { term: header.term, segment, offset: seen.offset, length: header.length };
        let possible = match header.tag {
            Tag::Entry | Tag::Moved => at.index > group.start.index && at.index < INDEX_LIMIT,
            Tag::Start | Tag::Reset | Tag::Group => at.index < INDEX_LIMIT,
            Tag::HardState | Tag::Remove | Tag::Commit => true,
        };
        if !possible {
            return self.quarantine(header.shard, segment, seen.offset);
        }
        match (header.tag, seen.body) {
            (Tag::Entry, _) => builder.runs.append(at.index, location),
            (Tag::Moved, _) => builder.runs.place(at.index, location),
            (Tag::HardState, Body::HardState(vote)) => {
                group.hard_state = HardState { term: header.term, vote, commit: header.index };
                group.hard_at = Some(segment);
            }
            (Tag::Start, _) => {
                (group.start, group.start_at) = (at, Some(segment));
                builder.runs.drop_through(at.index);
            }
            (Tag::Reset, _) => {
                (group.start, group.start_at) = (at, Some(segment));
                builder.runs.clear();
            }
            (Tag::Group, Body::Group(state, quarantined)) => {
                (group.start, group.start_at) = (at, Some(segment));
                (group.hard_state, group.hard_at) = (state, Some(segment));
                builder.runs.drop_through(at.index);
                if quarantined {
                    group.fence_at = Some(segment);
                    self.quarantine(header.shard, segment, seen.offset);
                }
            }
            _ => {}
        }
    }

    /// The groups, and the damage found.
    pub(crate) fn finish(self) -> (BTreeMap<ShardId, Group>, Vec<Damage>) {
        let mut groups = BTreeMap::new();
        let mut damages = Vec::new();
        for (shard, builder) in self.groups {
            let GroupBuilder { mut group, runs, removed_at } = builder;
            if group.state_at().is_none() && runs.is_empty() {
                continue;
            }
            if group.fence.is_none() {
                group.fence = self.unattributed.iter().copied().find(|at| removed_at < *at);
            }
            if group.fence.is_none() {
                match runs.into_consecutive(group.start.index + 1) {
                    Ok(entries) => group.entries = entries,
                    Err(after) => group.fence = Some((after.segment, after.offset)),
                }
            }
            group.bytes = group.entries.iter().map(Location::size).sum();
            if let Some((segment, offset)) = group.fence {
                damages.push(Damage { shard: Some(shard), segment, offset });
            }
            groups.insert(shard, group);
        }
        damages.extend(self.unattributed.iter().map(|&(segment, offset)| Damage { shard: None, segment, offset }));
        (groups, damages)
    }
}

/// Adds a record to a round's digest.
fn chained(digest: u32, seen: &ScannedRecord) -> u32 {
    crc32c_append(digest, &seen.header.checksum.to_le_bytes())
}

/// A round as far as it could be read.
struct Round {
    records: Vec<ScannedRecord>,
    commit: Option<(Commit, u32)>,
}

/// The readable remains of a damaged round.
#[derive(Default)]
struct DamagedRound {
    start: u32,
    /// Of all intact headers. It equals the commit's if they are exactly the ones that were written.
    digest: u32,
    records: Vec<ScannedRecord>,
    /// Records whose header is intact and whose payload is not.
    payloads: Vec<ScannedRecord>,
    first_bad: Option<u32>,
}
