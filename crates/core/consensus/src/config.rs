//! Timing and limits of one group.

use std::time::Duration;
use stdx::NodeId;

/// The settings of one group. The lease is safe only if every voter's vote guard is longer than the leader's `lease`. Members'
/// settings may differ, for example during a rolling restart, so a leader sends its own guard time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// This replica's node. Never zero.
    pub id: NodeId,
    /// The intended interval of `tick` calls: the resolution of all other times here.
    pub tick: Duration,
    /// The leader's heartbeat interval.
    pub heartbeat: Duration,
    /// A follower campaigns after one to two times this without a message from the leader. After this time a leader without a
    /// quorum steps down, and a leadership transfer is aborted.
    pub election_timeout: Duration,
    /// How long a replica withholds votes and campaigns after its start, and the most that it asks of its followers as
    /// leader.
    pub vote_guard: Duration,
    /// The longest that a leader may serve reads locally, from the send time of the latest message that a quorum answered.
    pub lease: Duration,
    /// Whether a leader shortens its lease and vote guard while its quorum answers quickly.
    pub shortens_lease: bool,
    /// Whether the lease may stand in for a read barrier. That is safe only if the leader's clock counts all of its pauses.
    pub lease_reads: bool,
    /// Limit on unacknowledged append messages to one peer. A lagging follower gets this many at once: if a queue drops some, it
    /// rejects the rest and makes little progress.
    pub max_inflight: usize,
    /// Payload bytes of one append message; a larger entry travels alone.
    pub max_message_bytes: u64,
    /// Limit on uncommitted payload bytes; further proposals are refused as `Busy`. It also limits one entry, which must fit into
    /// a frame between nodes.
    pub max_uncommitted_bytes: u64,
}

/// The tolerated drift between two clocks. With more, a lease could outlast its vote guard.
const CLOCK_DRIFT_PERCENT: u32 = 10;

/// Why a configuration cannot be used: every problem, each with its remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", .problems.join("; "))]
pub struct ConfigError {
    /// One sentence per problem.
    pub problems: Vec<String>,
}

impl Config {
    /// The defaults: an election timeout of one second, a lease of 300 ms.
    #[must_use]
    pub fn new(id: NodeId) -> Config {
        Config {
            id,
            tick: Duration::from_millis(25),
            heartbeat: Duration::from_millis(100),
            election_timeout: Duration::from_secs(1),
            vote_guard: Duration::from_millis(400),
            lease: Duration::from_millis(300),
            shortens_lease: true,
            lease_reads: true,
            max_inflight: 8,
            max_message_bytes: 1 << 20,
            max_uncommitted_bytes: 248 << 20,
        }
    }

    /// Checks that the values make sense together.
    ///
    /// # Errors
    /// All problems at once.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let mut problems = Vec::new();
        let mut must = |ok: bool, sentence: String| {
            if !ok {
                problems.push(sentence);
            }
        };
        let (tick, heartbeat, guard, lease) = (self.tick, self.heartbeat, self.vote_guard, self.lease);
        must(self.id != NodeId(0), "id 0 is reserved: number nodes from 1".into());
        must(!tick.is_zero(), "tick must be above zero".into());
        must(tick <= heartbeat, format!("heartbeat {heartbeat:?} must be at least the tick {tick:?}"));
        must(heartbeat * 2 <= lease, format!("lease {lease:?} must be at least two heartbeats of {heartbeat:?}"));
        must(
            lease * 100 <= guard * (100 - CLOCK_DRIFT_PERCENT),
            format!(
                "vote_guard {guard:?} must exceed the lease {lease:?} by {CLOCK_DRIFT_PERCENT} % of itself, for clock drift"
            ),
        );
        must(
            guard <= self.election_timeout,
            format!("election_timeout {:?} must be at least the vote_guard {guard:?}", self.election_timeout),
        );
        must(self.max_inflight > 0, "max_inflight must be above zero".into());
        must(self.max_message_bytes > 0, "max_message_bytes must be above zero".into());
        must(
            self.max_message_bytes <= self.max_uncommitted_bytes,
            "max_uncommitted_bytes must be at least max_message_bytes".into(),
        );
        if problems.is_empty() { Ok(()) } else { Err(ConfigError { problems }) }
    }
}
