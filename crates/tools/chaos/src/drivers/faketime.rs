//! Steps the wall clock of one process with libfaketime. Its monotonic clock stays true.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The file in a node's directory that holds its clock's offset.
const OFFSET_FILE: &str = "clock.txt";

/// The clock of a process.
#[derive(Debug)]
pub(super) struct FakeClock {
    file: PathBuf,
}

impl FakeClock {
    /// The library that the process must preload.
    pub fn library() -> io::Result<String> {
        // The wrapper knows where its distribution keeps the library.
        let found = Command::new("faketime").args(["-m", "-f", "+0", "printenv", "LD_PRELOAD"]).output();
        let Some(found) = found.ok().filter(|found| found.status.success()) else {
            return Err(io::Error::other(
                "the fault `clock` needs Linux and the program `faketime`, from the package faketime or libfaketime",
            ));
        };
        Ok(String::from_utf8_lossy(&found.stdout).trim().to_owned())
    }

    /// A clock that is right until it is `set`.
    pub fn new(directory: &Path) -> io::Result<FakeClock> {
        let clock = FakeClock { file: directory.join(OFFSET_FILE) };
        clock.set(0).map(|()| clock)
    }

    /// Gives the clock to a process.
    pub fn attach(&self, command: &mut Command) {
        command.env("FAKETIME_TIMESTAMP_FILE", &self.file).env_remove("FAKETIME");
        command.envs(["FAKETIME_NO_CACHE", "FAKETIME_DONT_FAKE_MONOTONIC", "NO_FAKE_STAT"].map(|name| (name, "1")));
    }

    /// Sets how far it is ahead.
    pub fn set(&self, offset_ms: i64) -> io::Result<()> {
        // The process may read the file at any moment.
        let new = self.file.with_extension("new");
        std::fs::write(&new, format!("{:+.3}\n", offset_ms as f64 / 1000.0))?;
        std::fs::rename(new, &self.file)
    }
}
