//! What a reply says about its command: the question every checker begins with.

use crate::{Operation, Outcome};
use command::{Fault, Reply, Retry};

/// Whether a command took effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resolution {
    /// It ran and this is its answer, be it an error of the command itself.
    Done,
    /// Certainly nothing happened.
    Refused,
    /// It may have taken effect, may yet, or never will.
    Unknown,
}

/// Codes and lines that say that nothing happened and are no [`Fault`]: redirections, and requests that never ran.
const REFUSALS: [&str; 5] = ["MOVED ", "ASK ", "CROSSSLOT ", "EXECABORT ", "ERR max number of clients reached"];

/// The fate that a reply tells of; `docs/reference/errors.md` is the contract.
#[must_use]
pub fn resolution(reply: &Reply) -> Resolution {
    let Reply::Error(line) = reply else { return Resolution::Done };
    match Fault::of_line(line).map(|f| f.retry()) {
        Some(Retry::Unknown) => Resolution::Unknown,
        Some(Retry::Safe | Retry::Elsewhere | Retry::Never) => Resolution::Refused,
        None if REFUSALS.iter().any(|r| line.starts_with(r)) => Resolution::Refused,
        None => Resolution::Done,
    }
}

/// Whether every command of an operation ran: what a shell waits for when it concludes a history.
#[must_use]
pub fn is_settled(operation: &Operation) -> bool {
    match &operation.outcome {
        Outcome::Answered(replies) => {
            replies.len() == operation.request.commands.len()
                && replies.iter().all(|r| resolution(r) == Resolution::Done)
        }
        Outcome::Lost => false,
    }
}

#[cfg(test)]
mod tests {
    use super::{Resolution, resolution};
    use command::{Fault, Reply};

    fn check(reply: impl Into<Reply>, expected: Resolution) {
        let reply = reply.into();
        assert_eq!(resolution(&reply), expected, "{reply:?}");
    }

    #[test]
    fn replies_tell_their_fate() {
        check(Reply::OK, Resolution::Done);
        check(Reply::Null, Resolution::Done);
        check(Reply::error("ERR value is not an integer or out of range"), Resolution::Done);
        check(Fault::OutcomeUnknown, Resolution::Unknown);
        for fault in [Fault::NoLeader, Fault::Overwritten, Fault::Overloaded, Fault::DiskFull, Fault::Fenced] {
            check(fault, Resolution::Refused);
        }
        check(Fault::REQUEST_TOO_LARGE, Resolution::Refused);
        check(Reply::error("MOVED 12 10.0.0.1:6380"), Resolution::Refused);
        check(Reply::error("EXECABORT Transaction discarded because of previous errors."), Resolution::Refused);
    }
}
