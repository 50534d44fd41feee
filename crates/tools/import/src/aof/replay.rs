//! Loading the files of an AOF into the temporary store.

use super::log::{Entry, Log};
use super::part::{Part, open_at};
use super::scratch::Scratch;
use super::translate::{Release, as_client_sends};
use crate::client::Client;
use crate::connection::Words;
use crate::file::{FileError, Found, Reader};
use crate::load::DATABASES;
use crate::report::{PRODUCERS_DROPPED, Reason};
use crate::target::Target;
use crate::{Control, Error, functions};
use bytes::Bytes;
use command::{Command, Group, Reply};

/// Bytes of an unknown command's name that a report shows.
const NAME_BYTES_MAX: usize = 40;

/// Loads a file's RDB data, then its commands. `before`: bytes of earlier files, for the progress.
///
/// # Errors
/// The file or the store cannot be read, or the import was interrupted.
pub fn replay(part: &Part, before: u64, scratch: &Scratch, control: &Control) -> Result<(), Error> {
    if part.has_rdb {
        let mut reader = Reader::open(open_at(&part.path, 0)?)?;
        let mut target = Target::new(Client::over(scratch, control));
        while reader.record(&mut |found| restore(found, &mut target, control))? {
            control.reach(before + reader.position().offset);
        }
    }
    // Every file begins in database 0.
    let mut replay = Replay { scratch, control, db: 0 };
    let mut log = Log::new(open_at(&part.path, part.commands.start)?, part.commands.start);
    while log.offset() < part.commands.end
        && let Some(entry) = log.next()?
    {
        control.check_stopped()?;
        if let Some(reason) = replay.apply(&entry)? {
            control.refuse(vec![(replay.db, subject(&entry.words), reason)]);
        }
        control.reach(before + log.offset());
    }
    Ok(())
}

fn restore(found: Found, target: &mut Target<'_>, control: &Control) -> Result<(), Error> {
    match found {
        Found::Item(item) if item.db >= DATABASES => control.refuse(vec![(item.db, item.key, Reason::Database)]),
        Found::Item(item) => {
            control.remark_on(&item);
            control.refuse(target.put(&[item])?);
        }
        Found::Functions(code) => drop(functions::restore(&[code], &mut target.client, control)?),
        Found::Refused(db, key, reason) => control.refuse(vec![(db, key, reason)]),
    }
    control.check_stopped()
}

/// The key that a command changes, as far as that is known; for an unknown command, the usual place of a key.
fn subject(words: &Words) -> Bytes {
    let first_key = command::named(words).and_then(|spec| spec.positions(words).next());
    words.get(first_key.unwrap_or(1)).unwrap_or(&words[0]).clone()
}

/// The state of the connection that wrote the file.
struct Replay<'a> {
    scratch: &'a Scratch,
    control: &'a Control,
    db: u32,
}

impl Replay<'_> {
    /// Applies a command, or says why it cannot be.
    fn apply(&mut self, entry: &Entry) -> Result<Option<Reason>, FileError> {
        let name = || entry.words[0][..entry.words[0].len().min(NAME_BYTES_MAX)].to_ascii_uppercase();
        let refused = |why: &str| Ok(Some(Reason::Command(name().escape_ascii().to_string(), why.to_owned())));
        if entry.is_too_large {
            return refused("it exceeds the limits of a request (64 MiB a value, 128 MiB in all)");
        }
        let (words, is_idempotent) = as_client_sends(entry);
        let only_tracks_producers = entry.is("xidmprecord") || entry.is("xcfgset");
        if is_idempotent || only_tracks_producers {
            self.control.remark(PRODUCERS_DROPPED.to_owned());
        }
        if only_tracks_producers {
            return Ok(None);
        }
        if entry.is("xnack") && self.db < DATABASES {
            let Some(release) = Release::parse(&words) else { return refused("it is malformed") };
            let run = |words: Words| {
                Command::parse(words.into()).map_or_else(Ok, |command| self.scratch.run(self.db, &command))
            };
            return if let Reply::Error(text) = release.apply(run)? { refused(&text) } else { Ok(None) };
        }
        if command::named(&words).is_none() {
            return refused("Polder does not have this command");
        }
        let command = match Command::parse(words.into()) {
            Ok(command) => command,
            Err(reply) => return refused(&crate::target::error(&reply)),
        };
        match command.name() {
            "select" => {
                // What follows a malformed number must not land in another database.
                self.db = std::str::from_utf8(&command.args[1]).ok().and_then(|n| n.parse().ok()).unwrap_or(u32::MAX);
                return Ok(None);
            }
            // Only complete transactions are replayed, and the store has no concurrent readers.
            "multi" | "exec" => return Ok(None),
            // They change no key.
            "ping" | "publish" | "spublish" | "script|load" | "script|flush" => return Ok(None),
            _ if command.spec.is_readonly() => return Ok(None),
            _ if command.spec.group == Group::Scripting && command.spec.has_keys() => {
                return refused("a script depends on when it ran; let the source rewrite the file (BGREWRITEAOF)");
            }
            _ if !command.is_write() => return refused("it is not a data command"),
            "flushdb" if self.db >= DATABASES => return Ok(None),
            _ if self.db >= DATABASES && command.spec.has_keys() => return Ok(Some(Reason::Database)),
            _ => {}
        }
        // Commands without keys, such as FLUSHALL, do the same in every database.
        match self.scratch.run(if self.db < DATABASES { self.db } else { 0 }, &command)? {
            Reply::Error(text) => refused(&text),
            _ => Ok(None),
        }
    }
}
