//! What a forwarded request carries so that it runs exactly once, however often it is sent.

use std::time::Duration;

/// A request is resent only this soon after an earlier attempt may have run, and then waits this long at most to be evaluated.
pub const RESEND_WINDOW: Duration = Duration::from_secs(20);
/// A leader keeps an unacknowledged reply this long: one window each to resend, for the network, and to evaluate.
pub const REPLY_RETENTION: Duration = RESEND_WINDOW.saturating_mul(3);

/// The identity of a forwarded request, and its sender's acknowledgements. The sending node is that of the request's session.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Forwarding {
    /// A random number that identifies the sending process.
    pub incarnation: u64,
    /// The request's number within the incarnation. It is the same in every attempt, and rises within a session.
    pub sequence: u64,
    /// Rises whenever the sender abandons attempts. A resend makes its shard reject attempts of earlier epochs.
    pub epoch: u64,
    /// An earlier attempt of this request, or a later request of its session, may have run.
    pub is_resend: bool,
    /// Earlier requests of its session are unanswered.
    pub follows: bool,
    /// No request below this sequence will be sent again, except blocking commands.
    pub acknowledged: u64,
    /// Blocking commands to this shard that will not be sent again.
    pub finished_waits: Vec<u64>,
}
