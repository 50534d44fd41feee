//! The leader lease: how long the leader may serve reads without contacting a quorum.
//!
//! Every heartbeat and append carries the leader's clock at sending; a follower that accepts the sender as leader of its
//! term echoes the stamp in its answer. The lease begins at the latest time that a quorum has echoed (the leader itself
//! counts as now), in both halves of a joint membership.
//!
//! A crash costs the vote guard, so a leader whose quorum answers quickly uses a shorter guard and lease than the configured ones.
//! Both follow from a message's stamp, so an echo never counts for longer than its message asked to be guarded.
//!
//! Safety: a follower that echoed stamp `s` received it after `s`, and from then on withholds votes, pre-votes and campaigns for
//! the message's `vote_guard`. A restart loses the guard, so it withholds them for the configured, longer one
//! from its start. Any quorum that could elect another leader contains one of those followers, also across one membership change,
//! and at most one is ever unapplied. So no other leader is elected before `s + vote_guard`, and the lease ends at `s + lease`,
//! earlier by more than clocks drift. Only a leadership transfer bypasses the guard: its start revokes the lease for the rest of
//! the term.
//!
//! A leader whose clock misses a pause keeps its lease beyond the guard. Without `Config::lease_reads`, no read rests on the lease.
//!
//! The stamp is compared with readings of the same clock in the same process only: an answer of the same term can
//! only go to the process that led that term.

use crate::config::Config;
use crate::membership::majority;
use crate::message::Membership;
use smallvec::SmallVec;
use std::ops::Range;
use std::time::Duration;
use stdx::{Mono, NodeId};

/// How long the configured timing applies after a late answer of the quorum.
const LONG_FOR: Duration = Duration::from_secs(10);

/// The leader's own share of a lease, which never ends. It decides only where the leader is the sole voter.
const SOLE_VOTER: Mono = Mono(u64::MAX);

/// A lease, and the vote guard that protects it.
#[derive(Clone, Copy, Debug)]
struct Timing {
    lease: Duration,
    vote_guard: Duration,
}

/// What one peer has answered.
#[derive(Clone, Copy, Debug)]
struct Echo {
    peer: NodeId,
    /// The latest stamp.
    stamp: Mono,
    /// The latest end of a lease among its stamps.
    until: Mono,
}

#[derive(Debug)]
pub(crate) struct Lease {
    leader: NodeId,
    long: Timing,
    short: Timing,
    /// With a longer round trip, the short lease would soon lapse between two heartbeats.
    round_trip_max: Duration,
    /// Every message with a stamp in this range has the long timing.
    long_stamps: Range<Mono>,
    echoes: Vec<Echo>,
    /// The latest end of a lease that a quorum has granted, if the leader's own share never ends. Kept current by `recount`.
    granted: Option<Mono>,
    since: Mono,
    revoked: bool,
}

impl Lease {
    pub fn new(config: &Config) -> Lease {
        let long = Timing { lease: config.lease, vote_guard: config.vote_guard };
        // An eighth of the guard is left for clock drift.
        let short = Timing { lease: long.lease.min(long.vote_guard / 2), vote_guard: long.vote_guard * 4 / 7 };
        let slack = short.lease.saturating_sub(config.heartbeat);
        Lease {
            leader: config.id,
            long,
            short: if config.shortens_lease && slack > config.tick { short } else { long },
            round_trip_max: slack * 2 / 3,
            long_stamps: Range::default(),
            echoes: Vec::new(),
            granted: None,
            since: Mono::default(),
            revoked: false,
        }
    }

    /// Leadership of a new term begins.
    pub fn begin(&mut self, membership: &Membership, now: Mono) {
        self.echoes.clear();
        self.recount(membership);
        (self.since, self.revoked) = (now, false);
    }

    /// When leadership began.
    pub fn since(&self) -> Mono {
        self.since
    }

    #[inline]
    fn timing(&self, stamp: Mono) -> Timing {
        if self.long_stamps.contains(&stamp) { self.long } else { self.short }
    }

    /// The guard that a message with this stamp asks for.
    #[inline]
    pub fn vote_guard(&self, stamp: Mono) -> Duration {
        self.timing(stamp).vote_guard
    }

    /// Records that `from` answered a message sent at `sent_at`. A stamp from the future cannot be ours, and is ignored.
    pub fn echoed(&mut self, from: NodeId, sent_at: u64, membership: &Membership, now: Mono) {
        let stamp = Mono(sent_at);
        if sent_at == 0 || stamp > now {
            return;
        }
        // A distant peer that the quorum does not need changes nothing.
        if now.since(stamp) > self.round_trip_max && self.start(membership, now) < Some(stamp) {
            self.lengthen(now);
        }
        let until = stamp + self.timing(stamp).lease;
        match self.echoes.iter_mut().find(|echo| echo.peer == from) {
            Some(echo) => (echo.stamp, echo.until) = (echo.stamp.max(stamp), echo.until.max(until)),
            None => self.echoes.push(Echo { peer: from, stamp, until }),
        }
        // An echo that does not outlast the lease cannot extend it.
        if Some(until) > self.granted {
            self.recount(membership);
        }
    }

    /// Computes the lease from the echoes. To be called whenever the membership changes.
    pub fn recount(&mut self, membership: &Membership) {
        self.granted = self.granted_by(membership);
    }

    fn granted_by(&self, membership: &Membership) -> Option<Mono> {
        self.of_quorum(membership, SOLE_VOTER, |echo| echo.until)
    }

    /// Asserts that the lease follows from the echoes and this membership.
    pub fn check_invariants(&self, membership: &Membership) {
        assert_eq!(self.granted, self.granted_by(membership), "the lease is recounted after each change");
    }

    fn lengthen(&mut self, now: Mono) {
        let before = self.vote_guard(now);
        let first = if now < self.long_stamps.end { self.long_stamps.start } else { Mono(now.0 + 1) };
        self.long_stamps = first..now + LONG_FOR;
        assert_eq!(self.vote_guard(now), before, "a message that may have been sent keeps its timing");
    }

    /// Drops the stamp of a peer that lost its state, and with it its vote guard.
    pub fn remove(&mut self, peer: NodeId, membership: &Membership) {
        self.echoes.retain(|echo| echo.peer != peer);
        self.recount(membership);
    }

    fn echo(&self, peer: NodeId) -> Option<&Echo> {
        self.echoes.iter().find(|echo| echo.peer == peer)
    }

    /// The latest stamp `peer` echoed.
    pub fn last_echo(&self, peer: NodeId) -> Option<Mono> {
        self.echo(peer).map(|echo| echo.stamp)
    }

    /// No lease for the rest of this term.
    pub fn revoke(&mut self) {
        self.revoked = true;
    }

    pub fn is_revoked(&self) -> bool {
        self.revoked
    }

    /// The latest moment by which a quorum had heard from the leader. `None` when a quorum never answered.
    pub fn start(&self, membership: &Membership, now: Mono) -> Option<Mono> {
        self.of_quorum(membership, now, |echo| echo.stamp)
    }

    /// When the lease expires, unless it is revoked.
    #[inline]
    pub fn end(&self, now: Mono) -> Option<Mono> {
        self.granted.map(|until| if until == SOLE_VOTER { now + self.long.lease } else { until })
    }

    /// The latest time that a quorum has reached. `own` is the leader's.
    fn of_quorum(&self, membership: &Membership, own: Mono, of_peer: impl Fn(&Echo) -> Mono) -> Option<Mono> {
        let reached = |half: &[NodeId]| {
            let mut times = SmallVec::<[Mono; 8]>::new();
            for id in half {
                let time = if *id == self.leader { Some(own) } else { self.echo(*id).map(&of_peer) };
                if let Some(time) = time {
                    times.push(time);
                }
            }
            let times = &times[..];
            let enough = |time: &Mono| times.iter().filter(|other| *other >= time).count() >= majority(half);
            times.iter().copied().filter(enough).max()
        };
        let incoming = reached(&membership.voters)?;
        if membership.voters_outgoing.is_empty() {
            return Some(incoming);
        }
        Some(incoming.min(reached(&membership.voters_outgoing)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(list: &[u64]) -> Vec<NodeId> {
        list.iter().map(|i| NodeId(*i)).collect()
    }

    #[test]
    fn starts_at_the_stamp_of_a_quorum_in_both_halves() {
        let mut lease = Lease::new(&Config::new(NodeId(1)));
        let mut members = Membership { voters: ids(&[1, 2, 3]), learners: ids(&[9]), ..Membership::default() };
        lease.begin(&members, Mono(5));
        let now = Mono(1000);
        assert_eq!(lease.start(&members, now), None);
        lease.echoed(NodeId(9), 900, &members, now);
        assert_eq!(lease.start(&members, now), None, "a learner protects nothing");
        lease.echoed(NodeId(2), 100, &members, now);
        lease.echoed(NodeId(3), 300, &members, now);
        lease.echoed(NodeId(3), 200, &members, now);
        lease.echoed(NodeId(2), 2000, &members, now);
        assert_eq!(lease.start(&members, now), Some(Mono(300)));
        members.voters_outgoing = ids(&[2, 4, 5]);
        assert_eq!(lease.start(&members, now), None);
        lease.echoed(NodeId(4), 50, &members, now);
        assert_eq!(lease.start(&members, now), Some(Mono(50)));
        let alone = Membership { voters: ids(&[1]), ..Membership::default() };
        assert_eq!(lease.start(&alone, now), Some(now));
    }

    #[test]
    fn ends_earlier_when_a_voter_or_its_echo_is_removed() {
        let (config, now) = (Config { shortens_lease: false, ..Config::new(NodeId(1)) }, Mono(1000));
        let (mut lease, members) = (Lease::new(&config), Membership::of_voters(ids(&[1, 2, 3])));
        lease.echoed(NodeId(2), 100, &members, now);
        lease.echoed(NodeId(3), 300, &members, now);
        assert_eq!(lease.end(now), Some(Mono(300) + config.lease));
        lease.recount(&Membership::of_voters(ids(&[1, 2])));
        assert_eq!(lease.end(now), Some(Mono(100) + config.lease));
        lease.remove(NodeId(3), &members);
        assert_eq!(lease.end(now), Some(Mono(100) + config.lease));
        lease.begin(&members, now);
        assert_eq!(lease.end(now), None);
        lease.recount(&Membership::of_voters(ids(&[1])));
        assert_eq!(lease.end(now), Some(now + config.lease));
    }

    #[test]
    fn a_late_quorum_lengthens_only_the_leases_of_later_messages() {
        let ms = |ms: u64| Mono(ms * 1_000_000);
        let (mut lease, members) = (Lease::new(&Config::new(NodeId(1))), Membership::of_voters(ids(&[1, 2, 3])));
        // The guard that the message asked for, and the end of the lease after its answer.
        let mut exchange = |peer, sent, answered| {
            let guard = lease.vote_guard(ms(sent)).as_millis();
            lease.echoed(NodeId(peer), ms(sent).0, &members, ms(answered));
            (guard, lease.end(ms(answered)).unwrap().0 / 1_000_000)
        };
        assert_eq!(exchange(2, 100, 101), (228, 300));
        assert_eq!(exchange(3, 100, 190), (228, 300));
        assert_eq!(exchange(2, 200, 290), (228, 400), "the quorum did not need the late answer before");
        assert_eq!(exchange(2, 290, 295), (228, 490));
        assert_eq!(exchange(2, 300, 301), (400, 600));
        assert_eq!(exchange(2, 10_280, 10_281), (400, 10_580));
        assert_eq!(exchange(2, 10_300, 10_301), (228, 10_580), "a lease that was granted stays");
    }
}
