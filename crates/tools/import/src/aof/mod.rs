//! Append-only files: plain, with an RDB preamble, or the several of an `appendonlydir`.
//!
//! ```text
//!   files ─ scan ─▶ Part ─ replay ─▶ Scratch ─ export ─▶ Found: the final keys, as from an RDB file
//! ```
//!
//! The commands are evaluated here, and the target gets only the result. Sent to the target, `INCR` could not be repeated after
//! an unknown outcome or an interruption, `FLUSHALL` would remove the target's own keys, a key would expire before a later
//! command extends it, and commands on several slots would be refused on the sharded port.

mod log;
pub mod manifest;
mod part;
mod replay;
mod scratch;
mod translate;

use crate::client::Client;
use crate::connection::words;
use crate::file::{Damage, FileError, Found};
use crate::item::Item;
use crate::load::DATABASES;
use crate::origin::{Origin, scan_all};
use crate::source::{Source, name};
use crate::{Control, Error, functions, int};
pub use part::{Part, open_at};
use scratch::Scratch;

/// The files of a source, as their first bytes describe them.
///
/// # Errors
/// One is missing or of no known format.
pub fn open(source: &Source) -> Result<Vec<Part>, FileError> {
    let open = |path: &std::path::PathBuf| match Part::open(path) {
        // Among the files of a manifest, one without commands is usual.
        Ok(part) if part.bytes == 0 && (source.manifest.is_none() || name(path).ends_with(".rdb")) => {
            Err(source.blame(path, FileError::Empty))
        }
        part => part.map_err(|error| source.blame(path, error)),
    };
    source.files.iter().map(open).collect()
}

/// Reads all files once, and reports the bytes and the files that will not be imported.
///
/// # Errors
/// A file is damaged, or the import was interrupted.
pub fn scan(source: &Source, parts: &mut [Part], control: &Control) -> Result<(), Error> {
    control.begin("checking", parts.iter().map(|part| part.bytes).sum());
    let (mut before, count) = (0, parts.len());
    for (number, part) in (1..).zip(parts.iter_mut()) {
        match part.scan_rdb(before, control) {
            // Of a single damaged file the keys before the damage are imported, which then ends with this error.
            Err(Error::File(FileError::Damaged { .. })) if count == 1 => return Ok(()),
            scanned => {
                scanned.and_then(|()| part.scan_commands(before, control)).map_err(|e| blame(source, part, e))?
            }
        }
        if let Some(tail) = part.tail {
            let (offset, file) = (part.commands.end, name(&part.path));
            if number < count && tail != part::Tail::Foreign {
                // Later commands build on those that are missing.
                let damaged = FileError::Damaged { offset: part.bytes, damage: Damage::Truncated };
                return Err(source.blame(&part.path, damaged).into());
            }
            control.omit(format!(
                "the last {} bytes of {file}, from byte {offset}: {tail}",
                part.bytes.saturating_sub(offset)
            ));
        }
        before += part.bytes;
    }
    match (&source.manifest, &*parts) {
        (Some(manifest), _) => {
            let files: Vec<String> = parts.iter().map(|part| name(&part.path)).collect();
            control.remark(format!("read the files that {} lists: {}", name(manifest), files.join(", ")));
        }
        (None, [only]) if manifest::is_part(&only.path) || (only.is_aof_base && only.commands.is_empty()) => {
            control.omit(format!(
                "the other files of the appendonlydir that {} belongs to: no manifest beside it lists it; import the whole folder",
                name(&only.path)
            ));
        }
        (None, _) => {}
    }
    Ok(())
}

/// The only RDB data of files that have no commands: it can go to the target directly.
pub fn only_rdb(parts: &[Part]) -> Option<&Part> {
    let (first, others) = parts.split_first()?;
    let is_all = parts.iter().all(|part| part.commands.is_empty()) && !others.iter().any(|part| part.has_rdb);
    (first.has_rdb && is_all).then_some(first)
}

/// Replays the files, then gives `to` the keys and function libraries that result.
///
/// # Errors
/// Those of the files, of the temporary store and of `to`; or the import was interrupted.
pub fn read(
    source: &Source,
    parts: &[Part],
    phase: &str,
    control: &Control,
    to: &mut dyn FnMut(Found) -> Result<(), Error>,
) -> Result<(), Error> {
    let scratch = Scratch::new()?;
    control.begin("replaying", parts.iter().map(|part| part.bytes).sum());
    let mut before = 0;
    for part in parts {
        replay::replay(part, before, &scratch, control).map_err(|error| blame(source, part, error))?;
        before += part.bytes;
    }
    export(&scratch, phase, control, to)
}

fn export(
    scratch: &Scratch,
    phase: &str,
    control: &Control,
    to: &mut dyn FnMut(Found) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut client = Client::over(scratch, control);
    let mut origin = Origin::over(Client::over(scratch, control));
    let sizes = (0..DATABASES).map(|db| Ok(int(&client.ask(db, words("DBSIZE"))?)));
    control.begin(phase, sizes.sum::<Result<u64, Error>>()?);
    for db in 0..DATABASES {
        scan_all(&mut client, db, |keys| {
            let mut give = |items: Vec<Item>| items.into_iter().try_for_each(|item| to(Found::Item(item)));
            let refused = origin.read(db, &keys, &mut give)?;
            control.advance(refused.len() as u64);
            control.refuse(refused);
            Ok(())
        })?;
    }
    functions::read(&mut client, true, control)?.into_iter().try_for_each(|code| to(Found::Functions(code)))
}

/// Adds the file's name to an error about it.
pub fn blame(source: &Source, part: &Part, error: Error) -> Error {
    match error {
        Error::File(error) if !matches!(error, FileError::Temporary(_)) => source.blame(&part.path, error).into(),
        other => other,
    }
}
