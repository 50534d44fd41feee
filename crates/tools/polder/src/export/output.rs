//! Where an export is written. A file gets its name only when it is complete and on disk.

use crate::admin::Failure;
use crate::cli::ExportArgs;
use std::fs::{self, File};
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// The name of standard output.
const STANDARD_OUTPUT: &str = "-";

/// The destination of an export. Dropping it deletes an unfinished file.
pub enum Destination {
    StandardOutput,
    File { partial: NamedTempFile, path: PathBuf, may_replace: bool },
}

impl Destination {
    /// Checks the flags, and creates the temporary file, which only its owner can read.
    pub fn create(args: &ExportArgs) -> Result<Destination, Failure> {
        let usage = |message: &str| Err(Failure::usage(message));
        if args.rdb == Path::new(STANDARD_OUTPUT) {
            return match (args.json, io::stdout().is_terminal()) {
                (true, _) => usage("--json and --rdb - both write to standard output; name a file"),
                (_, true) => usage("standard output is a terminal; redirect it, or name a file"),
                _ => Ok(Destination::StandardOutput),
            };
        }
        let shown = args.rdb.display();
        let path = match fs::metadata(&args.rdb) {
            Ok(found) if !found.is_file() => {
                return usage(&format!("{shown} is not a regular file; name a file, or - for standard output"));
            }
            Ok(_) if !args.force => return usage(&format!("{shown} exists; --force replaces it")),
            // A symbolic link keeps pointing to the file.
            Ok(_) => fs::canonicalize(&args.rdb),
            Err(_) if args.rdb.to_string_lossy().ends_with('/') => Err(io::Error::other("it names a folder")),
            Err(_) => std::path::absolute(&args.rdb),
        };
        let create = |path: PathBuf| {
            let partial =
                tempfile::Builder::new().prefix("polder-export-").suffix(".partial").tempfile_in(folder(&path));
            // The message of the error names the temporary file.
            let partial = partial.map_err(|error| io::Error::from(error.kind()))?;
            Ok(Destination::File { partial, path, may_replace: args.force })
        };
        path.and_then(create).map_err(|error| Failure::usage(format!("{shown} cannot be written: {error}")))
    }

    /// A handle for the thread that receives the file.
    pub fn writer(&self) -> io::Result<Box<dyn Write + Send>> {
        Ok(match self {
            Destination::StandardOutput => Box::new(io::stdout()),
            Destination::File { partial, .. } => Box::new(partial.as_file().try_clone()?),
        })
    }

    /// Syncs a complete file, and gives it its name.
    pub fn commit(self) -> io::Result<()> {
        let Destination::File { partial, path, may_replace } = self else { return Ok(()) };
        partial.as_file().sync_all()?;
        if may_replace { partial.persist(&path) } else { partial.persist_noclobber(&path) }?;
        File::open(folder(&path))?.sync_all()
    }
}

fn folder(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}
