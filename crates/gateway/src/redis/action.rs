//! The action that a command leads to, and how the shards' answers are combined into one reply.

use crate::redis::auth::LoginAttempt;
use crate::redis::commands::ExportRequest;
use crate::redis::message_order::Flush;
use crate::redis::observe::Call;
use crate::redis::pause::PausedCommand;
use crate::redis::scan::Pages;
use bytes::Bytes;
use cluster::{NamespaceId, Request};
use command::{Args, Command, Fault, Reply};
use node::SnapshotRead;
use stdx::Mono;

/// What the connection task does for one command.
#[derive(Debug)]
pub enum Action {
    /// Send this reply, after the replies to earlier commands.
    Reply(Reply),
    /// Send the request to one shard. `Finish` turns its answer into the reply.
    Dispatch(Box<Request>, Finish),
    /// Send this read to the worker of the local replica, which need not lead. Its data is not in memory.
    Fetch(Box<Request>),
    /// Send requests to several shards. `Finish` combines their answers, in this order.
    FanOut(Vec<Request>, Box<Finish>),
    /// Clients are paused. Submit the command again later, and no other command before it.
    Paused(Box<PausedCommand>),
    /// A quota or a fair share delays the command. Submit it again at this time, and no other command before it.
    Delayed(Args, Mono),
    /// Submit the command again once `ConnectionState::has_nothing_in_flight`, and no other command before it.
    AwaitInFlight(Args),
    /// Submit the command again once its audit record is written or has failed, and no other command before it.
    AwaitAudit(Args, Option<audit::Ticket>),
    /// Send these requests with `Finish::Validation` and no reply to the client. Then go on as for `AwaitInFlight`.
    AwaitValidation(Box<(Args, Vec<Request>)>),
    /// Submit the command again once this query is answered, and no other command before it.
    AwaitFlush(Box<(Args, Flush)>),
    /// Check these credentials and call `ConnectionState::finish_login`. Submit no other command before that.
    Authenticate(Box<LoginAttempt>),
    /// Run this read from its snapshot; its result is the reply.
    Long(Box<SnapshotRead>),
    /// Send an RDB file after the replies to earlier commands, and then close the connection.
    Export(Box<ExportRequest>),
}

impl Action {
    pub(crate) fn dispatch(request: Request, finish: Finish) -> Action {
        Action::Dispatch(Box::new(request), finish)
    }

    /// Whether the command has not run, and will be submitted again.
    #[inline]
    #[must_use]
    pub fn is_postponed(&self) -> bool {
        matches!(
            self,
            Action::Paused(_)
                | Action::Delayed(..)
                | Action::AwaitInFlight(_)
                | Action::AwaitAudit(..)
                | Action::AwaitValidation(_)
                | Action::AwaitFlush(_)
        )
    }
}

/// A command that runs only after the replies to all earlier commands have been emitted. This orders its side effects,
/// such as publishing or subscribing, after theirs.
#[derive(Debug)]
pub struct DeferredCommand {
    /// The position of its reply in the array of `EXEC`; `None` outside a transaction.
    pub(super) at: Option<usize>,
    pub(super) command: Command,
    /// The namespace that it was authorised in. A later login may change the namespace before a deferred `PUBLISH`
    /// runs.
    pub(super) namespace: NamespaceId,
    /// The audit event of an admin command.
    pub(super) audit: Option<Box<crate::redis::audit::CallAudit>>,
}

/// The result of submitting one command: its action, and the connection's other duties.
#[derive(Debug)]
pub struct Outcome {
    /// What to do with the command.
    pub action: Action,
    /// Commands to pass to `ConnectionState::run_deferred` just before the reply is emitted.
    pub deferred: Option<Vec<DeferredCommand>>,
    /// The call to pass to `ConnectionState::finish_call` with the reply; `None` if the command was answered locally.
    pub call: Option<Call>,
    /// The command may have been slow: call `ConnectionState::end_batch` before the next command.
    pub clock: bool,
    /// `CLIENT REPLY`: the reply is computed and discarded.
    pub mute: bool,
    /// Close the connection once the reply has been written.
    pub close: bool,
}

// Larger values are moved by a call of `memcpy`, several times for each command.
const _: () = assert!(size_of::<Outcome>() <= 128);

/// How the shards' answers are combined into one reply.
#[derive(Debug)]
pub enum Finish {
    /// The only answer, unchanged.
    Plain,
    /// The reply to `EXEC`. The gateway answered each `Some`; the shard's array has one element for each `None`.
    Exec(Vec<Option<Reply>>),
    /// A page of `SCAN`.
    Scan {
        /// The first cursor of the next shard, if there is one. It replaces a cursor of zero.
        next: Option<u64>,
    },
    /// A page of `SCAN` from those of consecutive shards.
    Pages(Box<Pages>),
    /// The sum of integers.
    Sum,
    /// The concatenation of arrays.
    Concat,
    /// The same for the answers to a validation of reads, or null if one has failed.
    Validation,
    /// The first answer that is not null.
    FirstValue,
    /// This node's settings by name. The values in the only answer override them.
    Settings(Vec<(Reply, Reply)>),
    /// The element-wise minimum of integer arrays.
    Everywhere,
    /// This reply, if all requests succeeded.
    Succeeded(Box<Reply>),
    /// This reply, whatever the answers are.
    Always(Box<Reply>),
}

impl Finish {
    /// Builds the reply to the client. The first failure becomes the reply, except with `Always`, `Pages` and `Validation`.
    #[must_use]
    pub fn apply(self, answers: Vec<Result<Reply, Fault>>) -> Reply {
        let passes_failures = matches!(self, Finish::Always(_) | Finish::Pages(_) | Finish::Validation);
        let mut replies = Vec::with_capacity(answers.len());
        for answer in answers {
            match answer {
                answer if passes_failures => replies.push(answer.unwrap_or_else(Reply::from)),
                Err(fault) => return fault.into(),
                Ok(error @ Reply::Error(_)) => return error,
                Ok(reply) => replies.push(reply),
            }
        }
        match self {
            Finish::Plain => replies.pop().unwrap_or(Reply::Null),
            Finish::Exec(local) => interleave(local, replies.pop().unwrap_or(Reply::NullArray)),
            Finish::Scan { next } => scan_page(next, replies.pop().unwrap_or(Reply::Null)),
            Finish::Pages(pages) => pages.join(replies),
            Finish::Settings(own) => Reply::Map(merge_settings(own, replies.pop())),
            Finish::Sum => Reply::Integer(replies.iter().map(|r| if let Reply::Integer(n) = r { *n } else { 0 }).sum()),
            Finish::Validation if !replies.iter().all(|r| matches!(r, Reply::Array(_))) => Reply::Null,
            Finish::Concat | Finish::Validation => Reply::Array(
                replies.into_iter().flat_map(|r| if let Reply::Array(items) = r { items } else { vec![r] }).collect(),
            ),
            Finish::FirstValue => replies.into_iter().find(|r| *r != Reply::Null).unwrap_or(Reply::Null),
            Finish::Everywhere => replies.into_iter().reduce(elementwise_min).unwrap_or(Reply::Array(Vec::new())),
            Finish::Succeeded(reply) | Finish::Always(reply) => *reply,
        }
    }
}

fn merge_settings(mut own: Vec<(Reply, Reply)>, answer: Option<Reply>) -> Vec<(Reply, Reply)> {
    let Some(Reply::Map(better)) = answer else { return own };
    for (name, value) in &mut own {
        if let Some((_, known)) = better.iter().find(|(other, _)| other == name) {
            value.clone_from(known);
        }
    }
    own
}

fn elementwise_min(a: Reply, b: Reply) -> Reply {
    match (a, b) {
        (Reply::Array(a), Reply::Array(b)) => {
            Reply::Array(a.into_iter().zip(b).map(|(a, b)| elementwise_min(a, b)).collect())
        }
        (Reply::Integer(a), Reply::Integer(b)) => Reply::Integer(a.min(b)),
        (a, _) => a,
    }
}

/// Merges the gateway's replies with the shard's, in command order. The answer of an aborted transaction is unchanged.
fn interleave(local: Vec<Option<Reply>>, answer: Reply) -> Reply {
    let Reply::Array(items) = answer else { return answer };
    if local.iter().all(Option::is_none) {
        return Reply::Array(items);
    }
    let mut items = items.into_iter();
    Reply::Array(local.into_iter().map(|own| own.unwrap_or_else(|| items.next().unwrap_or(Reply::Null))).collect())
}

fn scan_page(next: Option<u64>, page: Reply) -> Reply {
    match (next, page) {
        (Some(next), Reply::Array(mut parts)) => {
            if matches!(parts.first(), Some(Reply::Bulk(cursor)) if cursor.as_ref() == b"0") {
                parts[0] = Reply::Bulk(Bytes::from(next.to_string()));
            }
            Reply::Array(parts)
        }
        (_, page) => page,
    }
}

#[cfg(test)]
mod tests {
    use super::Finish;
    use command::{Fault, Reply};

    fn check(finish: Finish, answers: Vec<Result<Reply, Fault>>, expected: Reply) {
        assert_eq!(finish.apply(answers), expected);
    }

    #[test]
    fn shard_answers_are_combined_into_one_reply() {
        let int = |n| Ok(Reply::Integer(n));
        let list = |n: i64| Reply::Array(vec![Reply::Integer(n)]);
        check(Finish::Plain, vec![int(1)], Reply::Integer(1));
        check(Finish::Sum, vec![int(1), int(2)], Reply::Integer(3));
        check(Finish::Sum, vec![int(1), Err(Fault::Deadline)], Fault::Deadline.into());
        check(Finish::Sum, vec![], Reply::Integer(0));
        check(Finish::Concat, vec![Ok(list(1)), Ok(list(2))], Reply::Array(vec![Reply::Integer(1), Reply::Integer(2)]));
        check(Finish::Validation, vec![Ok(list(1)), Ok(Reply::Array(Vec::new()))], list(1));
        check(Finish::Validation, vec![Ok(list(1)), Err(Fault::Deadline)], Reply::Null);
        let flags = |a, b| Ok(Reply::Array(vec![Reply::Integer(a), Reply::Integer(b)]));
        check(
            Finish::Everywhere,
            vec![flags(1, 0), flags(1, 1)],
            Reply::Array(vec![Reply::Integer(1), Reply::Integer(0)]),
        );
        check(Finish::FirstValue, vec![Ok(Reply::Null), int(4)], Reply::Integer(4));
        check(Finish::Succeeded(Box::new(Reply::OK)), vec![Ok(Reply::error("ERR no"))], Reply::error("ERR no"));
        check(Finish::Always(Box::new(Reply::OK)), vec![Err(Fault::NoLeader)], Reply::OK);
    }

    #[test]
    fn a_transaction_keeps_the_order_of_its_commands() {
        let own = vec![None, Some(Reply::Simple("PONG".into())), None];
        let answer = Reply::Array(vec![Reply::OK, Reply::Integer(2)]);
        check(
            Finish::Exec(own),
            vec![Ok(answer)],
            Reply::Array(vec![Reply::OK, Reply::Simple("PONG".into()), Reply::Integer(2)]),
        );
        check(Finish::Exec(vec![Some(Reply::OK)]), vec![Ok(Reply::NullArray)], Reply::NullArray);
    }

    #[test]
    fn a_scan_continues_in_the_next_shard() {
        let page = |cursor: &'static str| Reply::Array(vec![Reply::bulk(cursor.as_bytes()), Reply::Array(vec![])]);
        check(Finish::Scan { next: Some(7) }, vec![Ok(page("0"))], page("7"));
        check(Finish::Scan { next: Some(7) }, vec![Ok(page("9"))], page("9"));
        check(Finish::Scan { next: None }, vec![Ok(page("0"))], page("0"));
    }
}
