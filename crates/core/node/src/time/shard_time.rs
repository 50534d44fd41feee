//! A shard's time on one replica: the cluster time, but never behind the stamps of its log.

use super::KnownTime;
use parking_lot::Mutex;
use state::sites::{SiteTime, UnconfirmedTime};
use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use stdx::{Mono, WallMs};

/// A shard whose time is further ahead of the cluster time is rewound. A smaller lead is slewed away.
pub const REWIND_ABOVE_MS: u64 = 5_000;
/// While a shard's time is ahead, it runs slower by one part in this many.
const SLOWER_BY_ONE_IN: u32 = 8;
/// 2020-01-01. An earlier clock was reset, not corrected, and no shard follows it.
const PLAUSIBLE_FROM: WallMs = WallMs(1_577_836_800_000);
/// In `checked_at`.
const NEVER: u64 = u64::MAX;

/// Any thread may read it. Only the replica's worker advances it, so a read changes nothing.
#[derive(Debug, Default)]
pub struct ShardTime {
    /// The latest time that the worker has used.
    latest_ms: AtomicU64,
    /// The last value that came from the cluster time or a stamp, and since when the time has run on from there.
    anchor: Mutex<(u64, Option<Mono>)>,
    /// Readings of the cluster time from this monotonic time on are reliable.
    checked_at: AtomicU64,
    /// Whether the cluster time is ignored. It stays set until the worker has seen `checked_at` pass.
    is_unchecked: AtomicBool,
    /// No majority confirms the cluster time at present.
    is_disputed: AtomicBool,
    /// See `ClockStatus::retention`.
    retention_ms: AtomicU64,
    /// With it, the start of the process.
    known: Mutex<Option<(KnownTime, Mono)>>,
}

impl ShardTime {
    /// The time of state that is stamped `stamp_ms`, in milliseconds since the epoch.
    #[inline]
    #[must_use]
    pub fn read_ms(&self, wall: WallMs, stamp_ms: u64) -> u64 {
        let known_ms = self.latest_ms.load(Acquire).max(stamp_ms);
        if self.is_checked() { known_ms.max(wall.0) } else { known_ms }
    }

    /// Like `read_ms`, and no later reading is earlier.
    pub(crate) fn advance_ms(&self, wall: WallMs, stamp_ms: u64) -> u64 {
        let now_ms = self.read_ms(wall, stamp_ms);
        // Most calls change nothing, and leave the cache line to the readers.
        if now_ms != self.latest_ms.load(Acquire) {
            self.latest_ms.store(now_ms, Release);
        }
        now_ms
    }

    /// Whether this node has compared its clock with others since its start. Until then it evaluates nothing, and expires nothing by its clock.
    #[inline]
    #[must_use]
    pub fn is_checked(&self) -> bool {
        !self.is_unchecked.load(Acquire)
    }

    /// Whether a majority of clocks is far behind the shard's time. A site deletes nothing by its time, so it needs no majority, but only
    /// a time that is not before the saved one.
    pub(crate) fn needs_rewind(&self, now: Mono, wall: WallMs, stamp_ms: u64, is_site: bool) -> bool {
        let is_possible =
            || self.known.lock().is_some_and(|(known, _)| known.earliest.wall(now).0 <= wall.0 + REWIND_ABOVE_MS);
        self.read_ms(wall, stamp_ms).saturating_sub(wall.0) > REWIND_ABOVE_MS
            && wall >= PLAUSIBLE_FROM
            && (!self.is_disputed.load(Acquire) || is_site && self.is_checked() && is_possible())
    }

    /// How far the leader of a site can rely on its time, which is `now_ms`.
    pub(crate) fn site_time(&self, term: u64, now: Mono, now_ms: u64) -> SiteTime {
        let (monotonic_ms, is_disputed) = (now.since(Mono(0)).as_millis() as u64, self.is_disputed.load(Acquire));
        let trusted = SiteTime { term, monotonic_ms, is_disputed, ..SiteTime::default() };
        let Some((known, started)) = *self.known.lock() else { return trusted };
        let lead_ms = now_ms.saturating_sub(known.earliest.wall(now).0);
        let since_ms = now_ms.saturating_sub(now.since(started).as_millis() as u64);
        let unconfirmed = (lead_ms > REWIND_ABOVE_MS).then_some(UnconfirmedTime { lead_ms, since_ms });
        SiteTime {
            is_provisional: !known.is_exact || unconfirmed.is_some(),
            unconfirmed,
            skipped: known.skipped,
            ..trusted
        }
    }

    pub(crate) fn set_known(&self, known: Option<(KnownTime, Mono)>) {
        *self.known.lock() = known;
    }

    /// Falls back to the stamps of the log.
    pub(crate) fn reset(&self) {
        *self.anchor.lock() = (0, None);
        self.latest_ms.store(0, Release);
    }

    /// Lets the time run on the monotonic clock, so that keys expire while the cluster time is behind. Returns whether `is_checked` turned true.
    pub(crate) fn tick(&self, now: Mono, stamp_ms: u64) -> bool {
        let mut anchor = self.anchor.lock();
        let (anchor_ms, since) = &mut *anchor;
        // Since this tick, not the one that found the time moved: that may have been after its `now` was read.
        let passed = now.since(*since.get_or_insert(now));
        let due_ms = anchor_ms.saturating_add((passed - passed / SLOWER_BY_ONE_IN).as_millis() as u64);
        let latest_ms = self.advance_ms(WallMs(0), stamp_ms.max(due_ms));
        if latest_ms > due_ms {
            *anchor = (latest_ms, None);
        }
        let opens = !self.is_checked() && now.0 >= self.checked_at.load(Acquire);
        if opens {
            self.is_unchecked.store(false, Release);
        }
        opens
    }

    /// The time by which audit records age.
    pub(crate) fn retention(&self) -> WallMs {
        WallMs(self.retention_ms.load(Acquire))
    }

    pub(crate) fn set_retention(&self, time: WallMs) {
        self.retention_ms.store(time.0, Release);
    }

    /// Publishes from when on the cluster time is reliable, if it is, and whether a majority confirms it.
    pub(crate) fn set_trust(&self, checked_at: Option<Mono>, is_agreed: bool) {
        self.is_disputed.store(!is_agreed, Release);
        if let Some(Mono(at)) = checked_at {
            self.checked_at.fetch_min(at, Release);
        } else {
            self.checked_at.store(NEVER, Release);
            self.is_unchecked.store(true, Release);
        }
    }
}
