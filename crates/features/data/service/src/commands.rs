//! The commands of a request: which are served over HTTP, and what they may do.

use super::{decode, invalid};
use api::{Argument, COMMANDS_MAX, Error};
use bytes::Bytes;
use command::{Args, Command, Fault, Group, Reply, Retry, Trait};
use std::time::Duration;

/// The longest that the commands of one request may block together. It leaves time within the limit of a batch.
const BLOCKING_MAX: Duration = Duration::from_secs(20);
/// A fraction with more significant digits may not survive its way through binary floating point.
const FRACTION_DIGITS_MAX: usize = f64::DIGITS as usize;

/// Commands that may be sent over HTTP.
pub struct Commands {
    pub lines: Vec<Args>,
    /// For each line. `None` is an unknown or malformed command, which the gateway answers.
    checked: Vec<Option<Command>>,
    pub is_transaction: bool,
}

impl Commands {
    pub fn parse(commands: Vec<Vec<Argument>>, is_transaction: bool) -> Result<Commands, Error> {
        if !(1..=COMMANDS_MAX).contains(&commands.len()) {
            return Err(invalid(format!("`commands` must hold 1 to {COMMANDS_MAX} commands")));
        }
        let decode_line = |words: Vec<Argument>| words.into_iter().map(word).collect::<Result<Args, _>>();
        let lines = commands.into_iter().map(decode_line).collect::<Result<Vec<_>, _>>()?;
        if lines.iter().any(|line| line.is_empty()) {
            return Err(invalid("`commands` holds an empty command"));
        }
        let checked = lines.iter().map(|line| Command::checked(line.clone()).ok()).collect();
        let commands = Commands { lines, checked, is_transaction };
        if let Some(command) = commands.known().find(|command| needs_connection(command)) {
            return Err(invalid(format!(
                "{} needs a Redis connection: commands that subscribe or change their connection are not served over HTTP",
                command.spec.display_name().to_uppercase()
            )));
        }
        let blocks = commands.blocking().try_fold(Duration::ZERO, |sum, command| sum.checked_add(timeout(command)?));
        if blocks.is_none_or(|sum| sum > BLOCKING_MAX) {
            return Err(invalid(format!(
                "over HTTP, blocking commands need timeouts above 0 that add up to at most {BLOCKING_MAX:?}"
            )));
        }
        Ok(commands)
    }

    fn known(&self) -> impl Iterator<Item = &Command> {
        self.checked.iter().flatten()
    }

    /// The commands that may wait. In a transaction, none does.
    pub fn blocking(&self) -> impl Iterator<Item = &Command> {
        self.known().filter(|command| !self.is_transaction && command.may_wait())
    }

    /// Whether running them twice could differ from running them once.
    pub fn may_have_effect(&self) -> bool {
        self.known().any(may_have_effect)
    }

    /// Whether a consistency level applies to any of them.
    pub fn has_plain_read(&self) -> bool {
        !self.is_transaction && self.known().any(|command| command.spec.is_readonly())
    }

    /// Whether the replies prove that nothing was changed. Those of a transaction end with the reply to `EXEC`.
    pub fn had_no_effect(&self, replies: &[Reply]) -> bool {
        let error = |at: usize| match replies.get(at) {
            Some(Reply::Error(line)) => Some(&**line),
            _ => None,
        };
        if self.is_transaction {
            return error(self.lines.len()).is_some_and(|line| line.starts_with("EXECABORT ") || is_unwritten(line));
        }
        self.checked.iter().enumerate().all(|(at, command)| {
            let Some(command) = command.as_ref().filter(|command| may_have_effect(command)) else { return true };
            // A script can be denied after it has written. A command without keys can fail on only some shards.
            let is_denial = |line: &str| line.starts_with("NOPERM ") && command.spec.group != Group::Scripting;
            error(at).is_some_and(|line| {
                is_denial(line) || tenancy::Refusal::is_line(line) || (command.spec.has_keys() && is_unwritten(line))
            })
        })
    }
}

/// The bytes of an argument. A number that may have been rounded is refused.
fn word(argument: Argument) -> Result<Bytes, Error> {
    let number = match argument {
        Argument::Bytes(blob) => return decode(blob),
        Argument::Number(number) => number,
    };
    let Some(fraction) = number.as_f64().filter(|_| number.is_f64()) else { return Ok(number.to_string().into()) };
    let text = fraction.to_string();
    if text.trim_start_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit).count() > FRACTION_DIGITS_MAX {
        return Err(invalid(format!("the number {number} has too many digits to be exact; send it as a string")));
    }
    Ok(text.into())
}

/// Whether an error says that nothing was written. The whole text must match, because scripts can choose an error's code.
fn is_unwritten(line: &str) -> bool {
    Fault::of_line(line)
        .is_some_and(|fault| matches!(fault.retry(), Retry::Safe | Retry::Elsewhere) && fault.to_string() == line)
}

fn may_have_effect(command: &Command) -> bool {
    let spec = command.spec;
    !(spec.is_readonly() || spec.has(Trait::ChangesNothing) || spec.has(Trait::Help))
}

fn needs_connection(command: &Command) -> bool {
    let spec = command.spec;
    let is_about_connection = matches!(spec.group, Group::Connection | Group::Transactions);
    !(spec.has(Trait::Help) || spec.has(Trait::NeedsNoConnection))
        && (is_about_connection || spec.has(Trait::NeedsConnection) || spec.channels.changes_subscriptions())
}

/// How long a blocking command may wait; `None` if for ever, or if its timeout is invalid.
fn timeout(command: &Command) -> Option<Duration> {
    let number = |word: &[u8]| str::from_utf8(word).ok()?.parse::<f64>().ok();
    let seconds = match command.spec.group {
        Group::Stream => number(block_option(&command.args)?)? / 1000.0,
        _ if command.spec.has(Trait::TimeoutFirst) => number(command.args.get(1)?)?,
        _ => number(command.args.last()?)?,
    };
    Duration::try_from_secs_f64(seconds).ok().filter(|timeout| *timeout >= Duration::from_millis(1))
}

/// The value of the last `BLOCK` option of `XREAD` or `XREADGROUP`.
fn block_option(args: &Args) -> Option<&[u8]> {
    let (mut words, mut value) = (args.iter().skip(1), None);
    loop {
        match &words.next()?.to_ascii_lowercase()[..] {
            b"streams" => return value,
            b"block" => value = words.next().map(|word| &word[..]),
            b"group" => _ = words.nth(1),
            b"noack" => {}
            _ => _ = words.next(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(lines: &[&str], is_transaction: bool) -> Result<Commands, Error> {
        let words =
            |line: &&str| line.split(' ').map(|word| Argument::Bytes(api::Blob::Text(word.to_owned()))).collect();
        Commands::parse(lines.iter().map(words).collect(), is_transaction)
    }

    #[test]
    fn blocking_is_bounded() {
        for line in ["BLPOP l 20", "BLMPOP 0.5 1 l LEFT", "XREADGROUP GROUP streams block BLOCK 900 STREAMS s >"] {
            assert!(parse(&[line], false).is_ok(), "{line}");
        }
        for line in ["BLPOP l 0", "BLPOP l nan", "BLPOP l 21", "BLMPOP 0 1 5 LEFT", "XREAD BLOCK 5 BLOCK 0 STREAMS s $"]
        {
            assert!(parse(&[line], false).is_err(), "{line}");
        }
        assert!(parse(&["BLPOP l 11", "BLPOP l 11"], false).is_err());
    }

    #[test]
    fn only_replies_that_prove_it_mean_no_effect() {
        let (down, unknown) = (Reply::from(Fault::NoLeader), Reply::from(Fault::OutcomeUnknown));
        let check = |lines: &[&str], replies: &[&Reply]| {
            parse(lines, false).unwrap().had_no_effect(&replies.iter().copied().cloned().collect::<Vec<_>>())
        };
        assert!(check(&["GET k", "INCR n"], &[&Reply::Null, &down]));
        assert!(!check(&["INCR n"], &[&unknown]) && !check(&["INCR n"], &[]));
        assert!(!check(&["INCR n", "INCR n"], &[&Reply::Integer(1), &down]));
        assert!(!check(&["FLUSHALL"], &[&down]));
        assert!(!check(&["EVAL script 1 k"], &[&Reply::error("TRYAGAIN later")]));
    }
}
