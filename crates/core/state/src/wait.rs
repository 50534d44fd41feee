//! The wait condition of a blocking command that found nothing.

use crate::ctx::Ctx;
use crate::parse::float;
use crate::records::{Name, Record, Type};
use crate::reply::{Outcome, fail};
use crate::{lists, zsets};
use bytes::Bytes;
use command::Command;
use std::time::Duration;

/// The wait condition of a blocking command. It is evaluated again when one of its keys is touched, or at `due_ms`.
#[derive(Clone, Debug, PartialEq)]
pub struct Wait {
    /// The keys, in the order of the arguments, as the client sent them.
    pub keys: Vec<Bytes>,
    /// The awaited type. A key of another type does not end the wait.
    pub kind: Type,
    /// Whether to evaluate it also when a key is deleted or changes type: its consumer group is gone with the stream.
    pub ends_without_key: bool,
    /// When a held-back entry becomes due, in milliseconds since the epoch. The command is evaluated again then, too.
    pub due_ms: Option<u64>,
    /// The timeout, counted from the request; `None` waits forever.
    pub timeout: Option<Duration>,
    /// The command to evaluate on a retry, if the original is relative to the time of the call.
    pub again: Option<Command>,
}

impl Wait {
    /// A wait for a value of `kind` under any of `keys`.
    pub(crate) fn for_any(keys: &[Bytes], kind: Type, timeout: Option<Duration>) -> Wait {
        Wait { keys: keys.to_vec(), kind, ends_without_key: false, due_ms: None, timeout, again: None }
    }
}

/// What a key holds, as far as its waiters care.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Content {
    /// Its type.
    pub kind: Type,
    /// How many elements can be popped, if it is a list or a sorted set.
    pub elements: Option<u64>,
}

impl Content {
    pub(crate) fn of(name: &Name, record: &Record) -> Outcome<Content> {
        let elements = match record.head.kind {
            Type::List => Some(lists::len(name, record)?),
            Type::SortedSet => Some(zsets::len(name, record)?),
            _ => None,
        };
        Ok(Content { kind: record.head.kind, elements })
    }
}

impl Ctx<'_> {
    /// Records that the command found nothing. Its reply is used if it must not block: in a transaction or a script, or
    /// after its timeout.
    pub(crate) fn wait(&mut self, wait: Wait) {
        self.wait = Some(Box::new(wait));
    }

    /// Wakes the clients that are blocked on a key whose value was not written.
    pub(crate) fn signal(&mut self, key: &[u8]) -> Outcome<()> {
        let db = self.env.db;
        self.staging()?.awaited.touch(db, key);
        Ok(())
    }
}

/// A timeout in seconds, which may have a fraction; `None` for ever.
pub(crate) fn seconds(word: &[u8]) -> Outcome<Option<Duration>> {
    let Some(seconds) = float(word).or_else(|| hexadecimal(word)) else {
        return fail("ERR timeout is not a float or out of range");
    };
    milliseconds((seconds * 1000.0).ceil())
}

/// A timeout in whole milliseconds, however large; `None` for ever.
pub(crate) fn milliseconds(ms: f64) -> Outcome<Option<Duration>> {
    /// Redis adds the timeout to the time, and both are milliseconds of 63 bits.
    const TIMEOUT_MS_END: f64 = 9.223_370e18;
    match ms {
        _ if ms >= TIMEOUT_MS_END => fail("ERR timeout is out of range"),
        _ if ms < 0.0 => fail("ERR timeout is negative"),
        _ if ms == 0.0 => Ok(None),
        _ => Ok(Some(Duration::from_millis(ms as u64))),
    }
}

/// A whole number as C's `strtold` reads it after `0x`.
fn hexadecimal(word: &[u8]) -> Option<f64> {
    let digits = word.strip_prefix(b"0x").or_else(|| word.strip_prefix(b"0X"))?;
    (1..=16).contains(&digits.len()).then_some(())?;
    Some(u64::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()? as f64)
}

#[cfg(test)]
mod tests {
    use super::seconds;
    use crate::reply::Stop;
    use command::Reply;
    use std::time::Duration;

    fn check(word: &str, expected: Result<Option<u64>, &'static str>) {
        let found = match seconds(word.as_bytes()) {
            Ok(timeout) => Ok(timeout),
            Err(Stop::Reply(reply)) => Err(reply),
            Err(Stop::Engine(error)) => panic!("{error}"),
        };
        assert_eq!(found, expected.map(|ms| ms.map(Duration::from_millis)).map_err(Reply::error), "{word}");
    }

    #[test]
    fn timeouts_are_read_as_redis_does() {
        check("0", Ok(None));
        check("-0", Ok(None));
        check("1", Ok(Some(1000)));
        check("0.1", Ok(Some(100)));
        check("0.0001", Ok(Some(1)));
        check("0x10", Ok(Some(16_000)));
        check("-1", Err("ERR timeout is negative"));
        check("abc", Err("ERR timeout is not a float or out of range"));
        check("nan", Err("ERR timeout is not a float or out of range"));
        check("0x7FFFFFFFFFFFFFFF", Err("ERR timeout is out of range"));
        check("1e30", Err("ERR timeout is out of range"));
        check("inf", Err("ERR timeout is out of range"));
    }
}
