//! From words to a command, with the errors Redis 7.2 gives.

use crate::table::find_command;
use crate::{Args, Command, Group, MAX_KEY_BYTES, MAX_PATTERN_BYTES, Reply, Spec};
use bytes::Bytes;
use std::fmt::Write as _;

/// Bytes of a client's word repeated in an error, as in Redis.
const MAX_QUOTED_BYTES: usize = 128;

/// Why words are not a command.
#[derive(Clone, PartialEq, Debug)]
pub struct Refused {
    /// The reply to send instead.
    pub reply: Reply,
    /// The row that was named, if one was.
    pub spec: Option<&'static Spec>,
}

/// A command, or why its words are none.
pub type Parsed = Result<Command, Refused>;

impl Command {
    /// As [`Command::parse`], saying also which command was refused.
    ///
    /// # Errors
    /// As `parse`.
    #[inline]
    pub fn checked(mut args: Args) -> Parsed {
        let is_short = args.measure() <= MAX_PATTERN_BYTES;
        // Almost every command has no subcommand and only short words, which spares it the walk over its keys.
        if let Some(spec) = args.first().and_then(|name| find_command(name))
            && spec.children == 0
            && spec.served
            && spec.arity.allows(args.len())
            && (is_short || args.iter().all(|word| word.len() <= MAX_PATTERN_BYTES))
        {
            if spec.has_one_key && spec.key_range.first == 1 && args.len() > 1 {
                args.locate_key();
            }
            return Ok(Command { spec, args });
        }
        Command::checked_in_full(args)
    }

    fn checked_in_full(args: Args) -> Parsed {
        let spec = resolve(&args).map_err(|reply| Refused { reply, spec: None })?;
        Command::of(spec, args).map_err(|reply| Refused { reply, spec: Some(spec) })
    }

    /// The command that `args` spell.
    ///
    /// # Errors
    /// The reply to send instead: the name or subcommand is unknown or not served, there are too few or too many words,
    /// or a key, a pattern or a channel is too long. None of them depends on data.
    pub fn parse(args: Args) -> Result<Command, Reply> {
        Command::checked(args).map_err(|refused| refused.reply)
    }

    fn of(spec: &'static Spec, args: Args) -> Result<Command, Reply> {
        if !spec.served {
            return Err(error(format_args!("ERR Polder does not serve '{}' yet", spec.display_name())));
        }
        if !spec.arity.allows(args.len()) {
            return Err(error(format_args!("ERR wrong number of arguments for '{}' command", spec.name)));
        }
        let command = Command { spec, args };
        if command.args.iter().any(|a| a.len() > MAX_PATTERN_BYTES) {
            command.check_lengths()?;
        }
        Ok(command)
    }

    /// Refuses keys of more than `limit` bytes.
    ///
    /// # Errors
    /// The reply to send instead.
    pub fn check_keys(&self, limit: usize) -> Result<(), Reply> {
        if self.args.iter().any(|a| a.len() > limit) && self.keys().any(|k| k.len() > limit) {
            return Err(error(format_args!("ERR key exceeds the limit of {limit} bytes")));
        }
        Ok(())
    }

    fn check_lengths(&self) -> Result<(), Reply> {
        self.check_keys(MAX_KEY_BYTES)?;
        if self.patterns().iter().any(|p| p.len() > MAX_PATTERN_BYTES) {
            return Err(error(format_args!("ERR pattern or channel exceeds the limit of {MAX_PATTERN_BYTES} bytes")));
        }
        Ok(())
    }

    /// The words among which its patterns and channels are. Cursors, counts and types are no longer than those.
    fn patterns(&self) -> &[Bytes] {
        match self.spec.patterns_from {
            Some(first) => &self.args[first.into()..],
            _ if self.spec.channels.publishes() => &self.args[1..2],
            _ if self.spec.group == Group::PubSub => &self.args[1..],
            _ => &[],
        }
    }
}

/// The row that `args` name, served or not.
///
/// # Errors
/// The reply for an unknown command or subcommand.
pub(crate) fn resolve(args: &[Bytes]) -> Result<&'static Spec, Reply> {
    let name: &[u8] = args.first().map_or(b"", |a| a);
    let Some(spec) = find_command(name) else {
        return Err(unknown_command(name, args.get(1..).unwrap_or_default()));
    };
    match args.get(1) {
        Some(sub) if spec.children > 0 => match spec.subcommand(sub) {
            Some(found) => Ok(found),
            None if !spec.served => Ok(spec),
            None => Err(error(format_args!(
                "ERR unknown subcommand '{}'. Try {} HELP.",
                quoted(sub, MAX_QUOTED_BYTES),
                spec.display_name()
            ))),
        },
        _ => Ok(spec),
    }
}

/// The row that words name, served or not; a subcommand's by the second word.
#[must_use]
pub fn named(words: &[Bytes]) -> Option<&'static Spec> {
    resolve(words).ok()
}

fn unknown_command(name: &[u8], rest: &[Bytes]) -> Reply {
    let mut beginning = String::new();
    let mut shown = 0;
    for arg in rest {
        if shown >= MAX_QUOTED_BYTES {
            break;
        }
        let word = quoted(arg, MAX_QUOTED_BYTES - shown);
        // Quotes and the blank count, as they do in Redis; the limit is checked before a word, not within one.
        shown += word.len() + 3;
        // Writing to a string cannot fail.
        let _ = write!(beginning, "'{word}' ");
    }
    error(format_args!(
        "ERR unknown command '{}', with args beginning with: {beginning}",
        quoted(name, MAX_QUOTED_BYTES)
    ))
}

/// At most `limit` bytes of a client's word, up to its first NUL, as text.
fn quoted(word: &[u8], limit: usize) -> String {
    let word = &word[..word.len().min(limit)];
    let end = word.iter().position(|b| *b == 0).unwrap_or(word.len());
    String::from_utf8_lossy(&word[..end]).into_owned()
}

/// An error line: words of the client in it must not break the line.
pub(crate) fn error(line: std::fmt::Arguments<'_>) -> Reply {
    Reply::Error(line.to_string().replace(['\r', '\n'], " ").into())
}
