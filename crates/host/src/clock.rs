//! The clocks of the process. The state machines get the time as an input.

use node::{ClockState, ClockStatus};
use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use stdx::{Mono, WallMs, WallOffset};

/// In `CLUSTER_TIME`, while it is the machine's.
const UNKNOWN: i64 = i64::MIN;
/// Readings of two clocks count as simultaneous within this time.
const SIMULTANEOUS: Duration = Duration::from_micros(100);
/// After this many readings that were not, the best one is used.
const READINGS_MAX: usize = 8;

static CLUSTER_TIME: AtomicI64 = AtomicI64::new(UNKNOWN);
static IS_COMPARED: AtomicBool = AtomicBool::new(false);
static HEARS_MAJORITY: AtomicBool = AtomicBool::new(false);

/// The clock of leases and timeouts. It runs while the process is stopped and while the machine sleeps, but may stand still while a
/// hypervisor pauses the machine. `raft.lease_reads = false` is for such machines.
#[inline]
#[must_use]
pub fn now() -> Mono {
    Mono(platform::since_boot_ns())
}

/// The cluster time, by which everything expires. It jumps only when a majority of wall clocks does.
#[must_use]
pub fn wall() -> WallMs {
    wall_at(now())
}

/// The cluster time at a recent reading of `now`.
#[inline]
#[must_use]
pub fn wall_at(now: Mono) -> WallMs {
    cluster_offset().wall(now)
}

/// Whether this process has compared `wall` with another clock, or the cluster has no other.
pub(crate) fn is_compared() -> bool {
    IS_COMPARED.load(Acquire)
}

/// The offset of `wall` to `now`.
#[inline]
pub(crate) fn cluster_offset() -> WallOffset {
    match CLUSTER_TIME.load(Acquire) {
        UNKNOWN => machine_offset(),
        offset => WallOffset(offset),
    }
}

/// The time at which certificates must be valid. A node without a majority uses its machine's clock: if a wrong cluster time has
/// expired the certificates of its links, it could not learn of the correction otherwise.
pub(crate) fn for_certificates() -> WallMs {
    if HEARS_MAJORITY.load(Acquire) { wall() } else { machine() }
}

/// The machine's wall clock, for diagnostics.
pub fn machine() -> WallMs {
    machine_offset().wall(now())
}

/// The offset of the machine's wall clock to `now`. A thread that is preempted between the two readings repeats them.
pub(crate) fn machine_offset() -> WallOffset {
    let mut best = (Duration::MAX, WallOffset(0));
    for _ in 0..READINGS_MAX {
        let (before, wall, after) = (now(), SystemTime::now(), now());
        let wall_us =
            u64::try_from(wall.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros()).unwrap_or(u64::MAX);
        best = best.min((after.since(before), WallOffset::between(after, wall_us)));
        if best.0 <= SIMULTANEOUS {
            break;
        }
    }
    best.1
}

/// Sets the cluster time.
pub fn publish(status: ClockStatus) {
    // A node that restarts within its process keeps the time that it had.
    let is_compared = status.state != ClockState::Unchecked;
    if is_compared || status.is_confirmed() {
        CLUSTER_TIME.store(status.cluster.0, Release);
    }
    IS_COMPARED.fetch_or(is_compared, Release);
    HEARS_MAJORITY.store(status.hears_majority, Release);
}
