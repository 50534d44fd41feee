//! The timers of one group: election, heartbeat and vote guard.
//!
//! The election and heartbeat timers count time during which the process ran. A pause adds at most half an election timeout, so a
//! resumed replica reads its messages before it times out. The vote guard and the lease are compared with the clock itself, which
//! runs through pauses.
//!
//! Invariant: `now` and `guard_until` never decrease.

use crate::config::Config;
use std::time::Duration;
use stdx::{Mono, Rng};

/// Interval between pre-votes while a leader failure is suspected, plus up to 50 % of jitter.
const SUSPECT_RETRY: Duration = Duration::from_millis(50);

/// Election timeout of a candidate while a leader failure is suspected, plus up to 50 % of jitter. Votes wait for disks.
const CANDIDATE_RETRY: Duration = Duration::from_millis(150);

/// Ticks between the campaigns of replicas that suspect the leader at once, so that the first is elected before the second asks.
/// Their ticks are not aligned, so one tick is too little.
const SUSPECT_STAGGER_TICKS: u32 = 2;

/// After this many failed campaigns the suspicion was wrong or the quorum is lost: fall back to the election timeout.
const SUSPECT_TRIES: u32 = 40;

/// A suspected leader failure, which brings campaigns forward.
#[derive(Debug)]
struct Suspicion {
    since: Mono,
    /// The head start of replicas with a lower rank.
    delay: Duration,
    next: Mono,
    tries: u32,
}

#[derive(Debug)]
pub(crate) struct Clock {
    pub now: Mono,
    counted: Mono,
    credit_max: Duration,
    /// Time counted since raft-rs last reset the election timer.
    pub waited: Duration,
    /// The randomised election timeout, which `waited` must reach.
    pub election_due: Duration,
    election_timeout: Duration,
    /// Added to the election timeout of a replica that should lead only as a last resort.
    pub election_delay: Duration,
    pub since_heartbeat: Duration,
    guard: Duration,
    guard_until: Mono,
    heartbeat: Duration,
    tick: Duration,
    suspicion: Option<Suspicion>,
    rng: Rng,
}

impl Clock {
    pub fn new(config: &Config, rng: Rng, now: Mono) -> Clock {
        let mut clock = Clock {
            now,
            counted: now,
            credit_max: config.election_timeout / 2,
            waited: Duration::ZERO,
            election_due: Duration::ZERO,
            election_timeout: config.election_timeout,
            election_delay: Duration::ZERO,
            since_heartbeat: Duration::ZERO,
            guard: config.vote_guard,
            guard_until: now,
            heartbeat: config.heartbeat,
            tick: config.tick,
            suspicion: None,
            rng,
        };
        clock.draw_timeout();
        clock
    }

    /// Advances `now` to the caller's clock, never backwards.
    #[inline]
    pub fn observe(&mut self, now: Mono) {
        self.now = self.now.max(now);
    }

    /// Counts the time since the last call.
    pub fn count(&mut self) {
        let ran = self.now.since(self.counted).min(self.credit_max);
        self.counted = self.now;
        self.waited += ran;
        self.since_heartbeat += ran;
    }

    /// Discards uncounted time after hibernation.
    pub fn skip(&mut self) {
        self.counted = self.now;
        self.restart_wait();
    }

    pub fn restart_wait(&mut self) {
        self.waited = Duration::ZERO;
    }

    /// Draws a timeout between once and twice the configured one.
    pub fn draw_timeout(&mut self) {
        self.election_due = self.election_timeout + self.jitter(self.election_timeout);
    }

    fn jitter(&mut self, below: Duration) -> Duration {
        Duration::from_nanos(self.rng.below(u64::try_from(below.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// Extends the vote guard on a leader's message, by what it has `asked` for. A suspicion ends only if it is a heartbeat interval
    /// old: an earlier message may have been in flight when the leader crashed.
    #[inline]
    pub fn heard_leader(&mut self, asked: Duration) {
        self.guard_for(if asked.is_zero() { self.guard } else { asked });
        let (now, guard_until, heartbeat) = (self.now, self.guard_until, self.heartbeat);
        self.suspicion.take_if(|s| now >= s.since + heartbeat);
        if let Some(s) = &mut self.suspicion {
            s.next = guard_until + s.delay;
        }
    }

    /// Withholds votes and campaigns for `time` from now.
    #[inline]
    pub fn guard_for(&mut self, time: Duration) {
        self.guard_at_least_until(self.now + time);
    }

    pub fn guard_at_least_until(&mut self, until: Mono) {
        self.guard_until = self.guard_until.max(until);
    }

    pub fn is_guarded(&self) -> bool {
        self.now < self.guard_until
    }

    /// Suspects a leader failure: schedules a campaign for the end of the vote guard, delayed by `rank`.
    pub fn suspect(&mut self, rank: u32) {
        if self.suspicion.is_none() {
            let delay = self.tick * SUSPECT_STAGGER_TICKS * rank + self.jitter(self.tick / 4);
            let next = self.now.max(self.guard_until) + delay;
            self.suspicion = Some(Suspicion { since: self.now, delay, next, tries: 0 });
        }
    }

    /// Reschedules a pending suspicion for another rank.
    pub fn rank_again(&mut self, rank: u32) {
        if self.suspicion.take().is_some() {
            self.suspect(rank);
        }
    }

    pub fn clear_suspicion(&mut self) {
        self.suspicion = None;
    }

    /// Whether the election timeout has passed.
    pub fn has_waited_out(&self) -> bool {
        self.waited >= self.election_due + self.election_delay
    }

    /// Whether it is time to campaign.
    pub fn is_election_due(&self) -> bool {
        self.has_waited_out() || self.suspicion.as_ref().is_some_and(|s| self.now >= s.next)
    }

    /// Resets the timers at the start of a campaign.
    pub fn campaigned(&mut self) {
        self.restart_wait();
        self.draw_timeout();
        self.retry_suspicion(SUSPECT_RETRY);
        if let Some(s) = &mut self.suspicion {
            s.tries += 1;
            if s.tries > SUSPECT_TRIES {
                self.suspicion = None;
            }
        }
    }

    /// Allows more time after a won pre-vote, because the election takes longer.
    pub fn became_candidate(&mut self) {
        self.retry_suspicion(CANDIDATE_RETRY);
    }

    fn retry_suspicion(&mut self, after: Duration) {
        let next = self.now + after + self.jitter(after / 2);
        if let Some(s) = &mut self.suspicion {
            s.next = next;
        }
    }
}
