//! The messages in which nodes ask each other for the stages of requests, and the alignment of their clocks.

use crate::clock;
use prost::Message;
use stdx::Mono;

/// What one node did for one request. The asker sets the keys that it knows, and the node fills in the rest from its journal.
/// Times are nanoseconds of a monotonic clock, and zero where unknown.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Timeline {
    /// The shard that served the request.
    #[prost(uint32, tag = "1")]
    pub shard: u32,
    /// The ID under which the asker forwarded the request.
    #[prost(fixed64, tag = "2")]
    pub forward_id: u64,
    /// The log entry that the reply waited for.
    #[prost(fixed64, tag = "3")]
    pub index: u64,
    /// The request was queued for a worker.
    #[prost(fixed64, tag = "4")]
    pub queued: u64,
    /// Its evaluation began.
    #[prost(fixed64, tag = "5")]
    pub evaluate_start: u64,
    /// Its evaluation ended.
    #[prost(fixed64, tag = "6")]
    pub evaluate_end: u64,
    /// Its log entry was proposed.
    #[prost(fixed64, tag = "7")]
    pub proposed: u64,
    /// The write of that entry to the log began.
    #[prost(fixed64, tag = "8")]
    pub sync_start: u64,
    /// The entry was durable.
    #[prost(fixed64, tag = "9")]
    pub sync_end: u64,
    /// The entry was known to be committed.
    #[prost(fixed64, tag = "10")]
    pub committed: u64,
    /// Applying the entry began.
    #[prost(fixed64, tag = "11")]
    pub apply_start: u64,
    /// Applying the entry ended.
    #[prost(fixed64, tag = "12")]
    pub apply_end: u64,
    /// The reply was released.
    #[prost(fixed64, tag = "13")]
    pub answered: u64,
}

impl Timeline {
    /// Moves the known times by `nanos`.
    pub fn shift(&mut self, nanos: i64) {
        let times = [
            &mut self.queued,
            &mut self.evaluate_start,
            &mut self.evaluate_end,
            &mut self.proposed,
            &mut self.sync_start,
            &mut self.sync_end,
            &mut self.committed,
            &mut self.apply_start,
            &mut self.apply_end,
            &mut self.answered,
        ];
        for time in times.into_iter().filter(|time| **time != 0) {
            *time = time.saturating_add_signed(nanos).max(1);
        }
    }
}

/// Both clocks of a node at one moment, in nanoseconds.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct ClockReading {
    /// The monotonic clock.
    #[prost(fixed64, tag = "1")]
    pub mono: u64,
    /// The cluster time, since the epoch.
    #[prost(fixed64, tag = "2")]
    pub unix: u64,
}

impl ClockReading {
    /// Reads both clocks.
    pub fn now() -> ClockReading {
        let now = clock::now();
        ClockReading { mono: now.0, unix: now.0.saturating_add_signed(clock::cluster_offset().0.saturating_mul(1000)) }
    }

    /// A monotonic time of the same node, since the epoch.
    pub(crate) fn to_unix(self, time: Mono) -> u64 {
        self.unix.saturating_add_signed(difference(time.0, self.mono))
    }
}

/// `a - b`, for times less than 292 years apart.
pub(super) fn difference(a: u64, b: u64) -> i64 {
    a.wrapping_sub(b) as i64
}

/// Asks a node to complete some timelines.
#[derive(Clone, PartialEq, Message)]
pub struct Query {
    /// The asking node.
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// The asking node's clocks.
    #[prost(message, required, tag = "2")]
    pub sent: ClockReading,
    /// How long ago the oldest of the requests began.
    #[prost(uint64, tag = "3")]
    pub age_nanos: u64,
    /// The requests and log entries that it asks about.
    #[prost(message, repeated, tag = "4")]
    pub timelines: Vec<Timeline>,
}

/// The completed timelines, in the order of the query.
#[derive(Clone, PartialEq, Message)]
pub struct Report {
    /// The answering node's clocks.
    #[prost(message, required, tag = "1")]
    pub made: ClockReading,
    /// The timelines that it was asked about.
    #[prost(message, repeated, tag = "2")]
    pub timelines: Vec<Timeline>,
}

impl Report {
    /// Converts a peer's times to the asker's monotonic clock. The wall clocks are trusted as far as they agree that the report was made
    /// between the query and its answer, so skew causes an error of at most that round trip.
    pub fn align(&mut self, sent: ClockReading, received: Mono) {
        let by_wall_clocks = sent.mono.saturating_add_signed(difference(self.made.unix, sent.unix));
        let made = by_wall_clocks.min(received.0).max(sent.mono);
        let shift = difference(made, self.made.mono);
        self.timelines.iter_mut().for_each(|timeline| timeline.shift(shift));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The asker's time for an event 100 ns before the report. The query left at 1,000, and its answer came at 1,200.
    fn aligned(peer_unix: u64) -> Timeline {
        let timelines = vec![Timeline { queued: 69_900, ..Timeline::default() }];
        let mut report = Report { made: ClockReading { mono: 70_000, unix: peer_unix }, timelines };
        report.align(ClockReading { mono: 1_000, unix: 500_000 }, Mono(1_200));
        report.timelines[0]
    }

    #[test]
    fn clock_skew_is_bounded_by_the_round_trip() {
        assert_eq!(aligned(500_050), Timeline { queued: 950, ..Timeline::default() });
        assert_eq!(aligned(900_000).queued, 1_100);
        assert_eq!(aligned(7).queued, 900);
    }
}
