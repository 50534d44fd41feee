//! Log garbage collection: frees segments oldest first, after copying their few live entries forward. Segments under an inactive key,
//! and those retired by a purge, are freed regardless of their live bytes.

use super::format::{self, Tag};
use super::index::{Change, Location};
use super::pool::Freed;
use super::reader::read_entry;
use super::seal::Opener;
use super::writer::{LogWriter, Need};
use super::{Damage, HardState, LogError, Position};
use crate::disk::Disk;
use std::sync::Arc;
use stdx::ShardId;

/// Bytes of entries that one call copies at most, so that appends do not wait long behind it. A larger entry is copied alone.
const COPY_BYTES_MAX: u64 = 8 << 20;
/// Bytes of one round of copies.
const ROUND_BYTES: u64 = 1 << 20;
/// A segment is copied when at most this part (1/n) of it is live.
const LIVE_PART_MAX: u64 = 4;
/// Any segment is copied when less than this part (1/n) of all segments is live, which bounds the log's size.
const WASTE: u64 = 2;

/// The result of one call of `reclaim`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Reclaimed {
    /// Segments freed.
    pub segments: u32,
    /// Bytes of their files.
    pub bytes: u64,
    /// Bytes of entries copied forward.
    pub copied_bytes: u64,
    /// Groups that were quarantined because an entry did not verify while being copied.
    pub damaged: Vec<Damage>,
    /// Whether calling again would free more.
    pub more: bool,
}

/// The records to copy so that segments can be freed.
#[derive(Default)]
struct Plan {
    /// The oldest segment to keep.
    base: u32,
    /// Entries to copy.
    entries: Vec<(ShardId, u64, Location)>,
    /// Groups whose start and hard state are to be copied.
    states: Vec<ShardId>,
    more: bool,
}

impl<D: Disk> LogWriter<D> {
    /// Frees old segments with few or no live entries, after copying those forward. Syncs. Call it after compacting, and periodically;
    /// it is nearly free when there is no work.
    ///
    /// # Errors
    /// `Full` when the copies do not fit, and `Io` when a read or rename failed: the log remains usable. `Poisoned` is final.
    pub fn reclaim(&mut self) -> Result<Reclaimed, LogError> {
        self.sync()?;
        self.follow_active_key()?;
        if self.current.key != self.key() && self.files.can_create() {
            self.ensure_space(format::commit_size(0), Need::Control)?;
        }
        let plan = self.plan();
        let mut done = Reclaimed { more: plan.more, ..Reclaimed::default() };
        if plan.base == self.base && plan.entries.is_empty() {
            return Ok(done);
        }
        let before = self.base;
        let copied = self.copy(&plan, &mut done);
        if copied.is_err() {
            self.base = before;
        }
        // The copies so far are valid by themselves.
        self.sync()?;
        copied?;
        self.release(&mut done)?;
        Ok(done)
    }

    fn plan(&self) -> Plan {
        let log = self.shared.read();
        let mut plan = Plan { base: self.base, ..Plan::default() };
        let old = log.segments.range(..self.current.sequence);
        let (total, live) = old.clone().fold((0, 0), |(t, l), (_, s)| (t + s.length, l + s.live));
        let wasteful = live * WASTE < total;
        let last_stale = old.clone().rfind(|(at, segment)| segment.key != self.key() || **at < self.purge_below);
        let last_stale = last_stale.map(|(sequence, _)| *sequence);
        // Retiring a key frees no space, so it waits while the disk is short of it.
        let retired = last_stale.filter(|_| self.files.can_create());
        let mut budget = COPY_BYTES_MAX;
        let mut partly = None;
        for (sequence, segment) in old {
            if segment.live * LIVE_PART_MAX > segment.length && !wasteful && retired.is_none_or(|last| *sequence > last)
            {
                break;
            }
            if segment.live > budget {
                // A partial copy frees nothing yet, so it must not use the reserve.
                partly = (plan.base == self.base && self.files.can_create()).then_some(*sequence);
                plan.more = true;
                break;
            }
            budget -= segment.live;
            plan.base = sequence + 1;
        }
        let fits = |location: &Location, left: &mut u64| {
            let inside = location.segment < plan.base
                || (Some(location.segment) == partly && (*left >= location.size() || *left == COPY_BYTES_MAX));
            if inside {
                *left = left.saturating_sub(location.size());
            }
            inside
        };
        let mut left = COPY_BYTES_MAX;
        let work = budget < COPY_BYTES_MAX || partly.is_some();
        for (shard, group) in &log.groups {
            if work {
                let live = group.entries.iter().zip(group.start.index + 1..);
                plan.entries.extend(live.filter(|(l, _)| fits(l, &mut left)).map(|(l, index)| (*shard, index, *l)));
            }
            if group.state_at().is_some_and(|at| at < plan.base) {
                plan.states.push(*shard);
            }
        }
        plan
    }

    /// Writes the copies; the last round also raises the base.
    fn copy(&mut self, plan: &Plan, done: &mut Reclaimed) -> Result<(), LogError> {
        let mut rest = plan.entries.as_slice();
        while !rest.is_empty() {
            let mut bytes = 0;
            let n = rest
                .iter()
                .take_while(|(_, _, location)| {
                    let first = bytes == 0;
                    bytes += location.size();
                    first || bytes <= ROUND_BYTES
                })
                .count();
            let (round, later) = rest.split_at(n);
            self.copy_entries(round, done)?;
            rest = later;
        }
        let per_group = (ROUND_BYTES / format::group_size()).max(1) as usize;
        for round in plan.states.chunks(per_group) {
            self.copy_states(round)?;
        }
        if plan.base > self.base {
            self.ensure_space(format::commit_size(0), Need::Control)?;
            let mark = self.begin();
            self.base = plan.base;
            self.write(mark)?;
        }
        Ok(())
    }

    fn copy_entries(&mut self, round: &[(ShardId, u64, Location)], done: &mut Reclaimed) -> Result<(), LogError> {
        let (keys, seal_bytes) = (self.keys.clone(), self.seal_bytes());
        let mut opener = Opener::new(&*keys);
        let size = |from: &Location| format::record_size(from.length as usize + seal_bytes);
        let bytes = round.iter().map(|(_, _, from)| size(from) + format::group_size()).sum::<u64>();
        self.ensure_space(bytes + format::commit_size(round.len()), Need::Control)?;
        let mark = self.begin();
        for (shard, index, from) in round {
            if self.tails.get(shard).is_none_or(|tail| tail.fence.is_some()) {
                continue;
            }
            let source = self.shared.read().segments.get(&from.segment).map(|s| (Arc::clone(&s.file), s.seed));
            let lost = Damage { shard: Some(*shard), segment: from.segment, offset: from.offset };
            let read = match source {
                Some((file, seed)) => read_entry(&*file, seed, *shard, *index, from, &mut opener),
                None => Err(LogError::Damaged(lost)),
            };
            match read {
                Ok(entry) => {
                    let at = self.encoder.entry(Tag::Moved, *shard, entry.term, *index, entry.kind, &entry.data);
                    let (segment, offset) = (self.current.sequence, self.current.tail + at);
                    let to = Location { segment, offset, length: (entry.data.len() + seal_bytes) as u32, ..*from };
                    self.pending.push(Change::Moved { shard: *shard, index: *index, to });
                    done.copied_bytes += to.size();
                }
                Err(LogError::Damaged(damage)) => {
                    self.quarantine(*shard);
                    done.damaged.push(damage);
                }
                Err(e) => {
                    self.roll_back(&mark);
                    return Err(e);
                }
            }
        }
        self.write(mark)
    }

    /// Persists a group's quarantine, because the segment with the damage is about to be freed.
    fn quarantine(&mut self, shard: ShardId) {
        let (segment, offset) = (self.current.sequence, self.current.tail);
        let (start, state) = self.state(shard);
        self.encoder.group(shard, start, &state, true);
        self.pending.push(Change::Quarantine { shard, segment, offset });
        self.pending.push(Change::State { shard, segment });
        if let Some(mut tail) = self.tails.get(&shard).copied() {
            tail.fence = Some((segment, offset));
            self.set_tail(shard, tail);
        }
    }

    fn copy_states(&mut self, round: &[ShardId]) -> Result<(), LogError> {
        let bytes = round.len() as u64 * format::group_size();
        self.ensure_space(bytes + format::commit_size(round.len()), Need::Control)?;
        let mark = self.begin();
        for shard in round {
            let (start, state) = self.state(*shard);
            let quarantined = self.tails.get(shard).is_some_and(|tail| tail.fence.is_some());
            self.encoder.group(*shard, start, &state, quarantined);
            self.pending.push(Change::State { shard: *shard, segment: self.current.sequence });
        }
        self.write(mark)
    }

    fn state(&self, shard: ShardId) -> (Position, HardState) {
        self.shared.read().groups.get(&shard).map(|g| (g.start, g.hard_state)).unwrap_or_default()
    }

    fn release(&mut self, done: &mut Reclaimed) -> Result<(), LogError> {
        let freed = {
            let mut log = self.shared.write();
            let kept = log.segments.split_off(&self.base);
            std::mem::replace(&mut log.segments, kept)
        };
        assert!(freed.values().all(|segment| segment.live == 0), "a freed segment holds no live entry");
        let freed = freed.into_iter().map(|(sequence, old)| Freed { sequence, length: old.length, key: old.key });
        let freed: Vec<_> = freed.collect();
        done.segments = freed.len() as u32;
        done.bytes = freed.iter().map(|segment| segment.length).sum();
        let freeing = self.files.free(&freed, self.key(), self.purge_below);
        freeing.map_err(|e| if matches!(e, LogError::Poisoned(_)) { self.poison(e) } else { e })
    }
}
