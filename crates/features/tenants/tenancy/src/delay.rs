//! Detects that a tenant's small requests wait behind other tenants' work.

use crate::tenants::TICK;
use crate::usage::Waits;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use stdx::Mono;

/// A tick is late when its samples exceed the tolerated latency by this part (1/n) of it on average.
const EXCESS_PART: u32 = 50;
/// The same for a severe delay.
const SEVERE_EXCESS_PART: u32 = 4;
/// A delay is persistent when so many of the last eight ticks with requests were late. A failover makes one or two late.
const PERSISTENT_TICKS: u32 = 3;
/// A late tick counts for this long if no request follows, since a client that waits sends few.
const EVIDENCE_LIFE: Duration = Duration::from_millis(300);
/// A tenant is a writer from its third tick with samples, or from one in which it was held up for long, until it pauses.
const WRITER_TICKS: u8 = 3;
const HELD_UP: Duration = Duration::from_millis(100);
const WRITER_PAUSE_MAX: Duration = Duration::from_secs(10);
/// The tolerance aims at no less than this multiple of the mean latency, so that a steady latency is not at its edge.
const HEADROOM: u32 = 2;
/// The factors on the tolerance for a late and a timely tick while nobody can yield. One such tick in twenty stays late.
const WIDEN: f64 = 1.2;
const NARROW: f64 = 0.99;
/// The factor for any other tick. It halves the tolerance in 35 s.
const DECAY: f64 = 0.998;

/// Whether a tenant waits for others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Delay {
    #[default]
    None,
    /// It lowers the pace of tenants that are paced already.
    Brief,
    /// It also starts pacing.
    Persistent,
}

/// One tenant's latencies on one node.
#[derive(Debug, Default)]
pub(crate) struct DelayDetector {
    /// One bit for each recent tick with requests, set if it was late. The lowest is the latest.
    history: u8,
    severe_history: u8,
    judged: Mono,
    /// The mean latency in the latest tick with samples.
    mean: Duration,
    /// The latency that the tenant has had even while no other could yield: that of slow disks, or of its own bursts.
    learned: Duration,
    /// Until then its requests may have waited for a long one of its own.
    self_delayed_until: Mono,
    sampled: Mono,
    sampled_ticks: u8,
}

impl DelayDetector {
    /// The latency above which a request has waited for others, given what disks and network explain.
    pub fn tolerance(&self, expected: Duration) -> Duration {
        self.learned.max(expected)
    }

    pub fn note_own_long_request(&mut self, now: Mono) {
        self.self_delayed_until = now + 2 * TICK;
    }

    /// Judges a tick with requests. `lateness` is what every request on this node has waited for a thread.
    pub fn judge(&mut self, waits: Waits, lateness: Duration, expected: Duration, now: Mono) {
        if waits.samples > 0 {
            let before = if now.since(self.sampled) > WRITER_PAUSE_MAX { 0 } else { self.sampled_ticks };
            self.mean = Duration::from_nanos(waits.latency_ns) / waits.samples;
            let ticks = if self.mean >= HELD_UP { WRITER_TICKS } else { before.saturating_add(1) };
            (self.sampled, self.sampled_ticks) = (now, ticks);
        }
        let tolerance = self.tolerance(expected);
        for (history, part) in [(&mut self.history, EXCESS_PART), (&mut self.severe_history, SEVERE_EXCESS_PART)] {
            let is_late =
                Duration::from_nanos(waits.excess_ns) > tolerance / part * waits.samples || lateness > tolerance;
            *history = (*history << 1) | u8::from(is_late && now >= self.self_delayed_until);
        }
        self.judged = now;
    }

    /// Adapts the tolerance after a tick. `is_unloaded` says that pacing could not have made that tick faster.
    pub fn learn(&mut self, is_unloaded: bool, expected: Duration, now: Mono) {
        let tolerance = self.tolerance(expected);
        let is_tight = self.is_writer(now) && self.mean * HEADROOM > tolerance;
        self.learned = match is_unloaded && self.judged == now {
            true if (is_tight && self.sampled == now) || self.history & 1 == 1 => tolerance.mul_f64(WIDEN),
            true => self.learned.mul_f64(NARROW),
            false if is_tight => self.learned,
            false => self.learned.mul_f64(DECAY),
        };
    }

    pub fn delay(&self, now: Mono) -> Delay {
        self.delay_in(self.history, now)
    }

    pub fn severe_delay(&self, now: Mono) -> Delay {
        self.delay_in(self.severe_history, now)
    }

    fn delay_in(&self, history: u8, now: Mono) -> Delay {
        if history & 1 == 0 || now.since(self.judged) >= EVIDENCE_LIFE {
            Delay::None
        } else if history.count_ones() < PERSISTENT_TICKS {
            Delay::Brief
        } else {
            Delay::Persistent
        }
    }

    /// Whether the tenant keeps sending small requests to shards, which a script would hold up.
    pub fn is_writer(&self, now: Mono) -> bool {
        self.sampled_ticks >= WRITER_TICKS && now.since(self.sampled) <= WRITER_PAUSE_MAX
    }
}
