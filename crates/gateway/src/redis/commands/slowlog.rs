//! SLOWLOG and its subcommands.

use super::{integer, number, text};
use crate::redis::observe::SlowLog;
use command::{Command, Reply};

/// The default count of `SLOWLOG GET`.
const DEFAULT_COUNT: usize = 10;

pub(crate) fn slowlog(command: &Command, log: &SlowLog) -> Reply {
    match command.spec.name {
        "slowlog|len" => Reply::Integer(log.count() as i64),
        "slowlog|reset" => {
            log.reset();
            Reply::OK
        }
        _ => get(command, log),
    }
}

fn get(command: &Command, log: &SlowLog) -> Reply {
    let count = match &command.args[2..] {
        [] => DEFAULT_COUNT,
        [count] => match integer(count) {
            Some(-1) => usize::MAX,
            Some(n @ 0..) => usize::try_from(n).unwrap_or(usize::MAX),
            _ => return Reply::error("ERR count should be greater than or equal to -1"),
        },
        _ => return super::wrong_arguments(command),
    };
    let calls = log.newest(count).into_iter().map(|call| {
        Reply::Array(vec![
            number(call.id),
            number(call.at_s),
            number(call.took_us),
            Reply::Array(call.words.into_iter().map(Reply::Bulk).collect()),
            text(call.addr),
            text(call.name),
        ])
    });
    Reply::Array(calls.collect())
}
