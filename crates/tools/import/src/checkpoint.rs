//! The state file, from which an interrupted import resumes.

use crate::file::Position;
use crate::report::Report;
use crate::{Error, Options};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::{fs, io};

/// The version of this file; others are refused.
const VERSION: u32 = 1;

/// An import's progress: everything before `place` is written.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Checkpoint {
    version: u32,
    /// The only import that may resume from this checkpoint.
    pub import: Import,
    /// Where it resumes.
    pub place: Place,
    /// The report up to that place.
    pub report: Report,
}

/// The identity of an import.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Import {
    /// The source's name, with details that change if its content is replaced.
    pub source: String,
    /// The target.
    pub target: String,
}

/// A place in the source.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Place {
    /// In a file.
    File(Position),
    /// In a live source.
    Live {
        /// The run IDs of its servers.
        run_ids: Vec<String>,
        /// How far they were scanned.
        scan: Scan,
    },
}

/// How far a live source was scanned. A cursor is good for as long as the server runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Scan {
    /// The number of the server, where there are several.
    pub node: usize,
    /// The database.
    pub db: u32,
    /// Its cursor.
    pub cursor: u64,
    /// All of it was scanned once.
    pub is_over: bool,
}

/// The state file of one import.
pub struct Checkpoints {
    path: PathBuf,
    import: Import,
    /// A dry run neither reads nor writes the file.
    dry_run: bool,
}

impl Checkpoints {
    /// The checkpoints of an import from the source with this identity.
    pub fn new(source: String, options: &Options) -> Checkpoints {
        let import = Import { source, target: options.target_name() };
        Checkpoints { path: options.state.clone(), import, dry_run: options.dry_run }
    }

    /// The checkpoint of an earlier run.
    ///
    /// # Errors
    /// The file is not a checkpoint, or belongs to another import.
    pub fn find(&self) -> Result<Option<Checkpoint>, Error> {
        if self.dry_run {
            return Ok(None);
        }
        let text = match fs::read_to_string(&self.path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(self.failed(&error)),
        };
        match serde_json::from_str::<Checkpoint>(&text) {
            Ok(found) if found.version == VERSION && found.import == self.import => Ok(Some(found)),
            Ok(found) if found.version == VERSION => {
                let Import { source: source_name, target } = found.import;
                Err(Error::OtherImport { path: self.path.clone(), source_name, target })
            }
            Ok(_) | Err(_) => Err(Error::NoCheckpoint(self.path.clone())),
        }
    }

    /// Saves a checkpoint atomically.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save(&self, place: Place, report: Report) -> Result<(), Error> {
        if self.dry_run {
            return Ok(());
        }
        let checkpoint = Checkpoint { version: VERSION, import: self.import.clone(), place, report };
        let text = serde_json::to_string_pretty(&checkpoint).map_err(io::Error::from);
        let beside = self.path.with_extension("new");
        let written = text.and_then(|text| fs::write(&beside, text)).and_then(|()| fs::rename(&beside, &self.path));
        written.map_err(|error| self.failed(&error))
    }

    /// Removes the file: the import is done.
    ///
    /// # Errors
    /// It cannot be removed.
    pub fn remove(&self) -> Result<(), Error> {
        if self.dry_run {
            return Ok(());
        }
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(self.failed(&error)),
            _ => Ok(()),
        }
    }

    fn failed(&self, error: &io::Error) -> Error {
        Error::Checkpoint { path: self.path.clone(), reason: error.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_import_goes_on() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state.json");
        let target = vec![crate::Address::parse("n1:6379").unwrap()];
        let options =
            Options { target, connections: 1, replace: false, follow: false, dry_run: false, state: path.clone() };
        let of = |source: &str| Checkpoints::new(source.to_owned(), &options);
        assert_eq!(of("a").find().unwrap(), None);
        let place = Place::File(Position { offset: 9, checksum: u64::MAX, db: 3 });
        of("a").save(place.clone(), Report { keys: 5, ..Report::default() }).unwrap();
        let found = of("a").find().unwrap().unwrap();
        assert_eq!((found.place, found.report.keys), (place, 5));
        assert!(matches!(of("b").find(), Err(Error::OtherImport { .. })));
        fs::write(&path, "{}").unwrap();
        assert!(matches!(of("a").find(), Err(Error::NoCheckpoint(_))));
        of("a").remove().unwrap();
        assert!(of("a").find().unwrap().is_none());
    }
}
