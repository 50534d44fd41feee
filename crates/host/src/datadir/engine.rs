//! The engine's folder and number, and setting a damaged engine aside.

use super::{DataDir, ENGINE, ENGINE_DAMAGED, ENGINE_MARK};
use crate::error::StartError;
use std::io;
use std::path::PathBuf;
use storage::{EngineError, Store};

/// The engine's record of its own number.
const ENGINE_RECORD: &str = "engine";

impl DataDir {
    /// Where the engine is.
    #[must_use]
    pub fn engine(&self) -> PathBuf {
        self.path.join(ENGINE)
    }

    /// The path of the marker that the engine is to be set aside.
    #[must_use]
    pub fn engine_mark(&self) -> PathBuf {
        self.path.join(ENGINE_MARK)
    }

    /// Why the engine is to be set aside, if that was noted.
    #[must_use]
    pub fn marked_engine(&self) -> Option<String> {
        // An unreadable marker still counts.
        let mark = self.engine_mark();
        mark.exists().then(|| std::fs::read_to_string(mark).unwrap_or_default())
    }

    /// Renames a damaged engine, so that an empty one takes its place. The latest one is kept for inspection.
    ///
    /// # Errors
    /// When the file system refuses.
    pub fn set_aside_engine(&self, why: &str) -> Result<(), StartError> {
        self.try_set_aside(why).map_err(|error| StartError::Directory { path: self.path.clone(), error })
    }

    fn try_set_aside(&self, why: &str) -> io::Result<()> {
        let mut kept: Vec<u64> = Vec::new();
        for entry in std::fs::read_dir(&self.path)? {
            let name = entry?.file_name();
            let number = name.to_str().and_then(|n| n.strip_prefix(ENGINE_DAMAGED)).and_then(|n| n.parse::<u64>().ok());
            kept.extend(number);
        }
        let last = kept.iter().max().copied().unwrap_or(0);
        let to = self.path.join(format!("{ENGINE_DAMAGED}{}", last + 1));
        if self.engine().exists() {
            tracing::error!(
                why,
                kept = %to.display(),
                "the engine is damaged and set aside; this node's replicas are rebuilt from its peers"
            );
            std::fs::rename(self.engine(), &to)?;
        } else {
            // An earlier attempt was interrupted after its rename, so the latest directory is this engine.
            kept.retain(|number| *number != last);
        }
        for number in kept {
            std::fs::remove_dir_all(self.path.join(format!("{ENGINE_DAMAGED}{number}")))?;
        }
        match std::fs::remove_file(self.engine_mark()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        std::fs::File::open(&self.path)?.sync_all()
    }
}

/// The engine's number. A new engine gets `drawn`, which is not 0, so a replacement differs from the engine that was
/// lost.
///
/// # Errors
/// Of the engine.
pub fn engine_number(store: &Store, drawn: u64) -> Result<u64, EngineError> {
    if let Some(number) = stored_engine_number(store)? {
        return Ok(number);
    }
    store.put_local(ENGINE_RECORD, drawn.to_string().into())?;
    Ok(drawn)
}

/// The engine's number, unless it is new.
///
/// # Errors
/// Of the engine.
pub fn stored_engine_number(store: &Store) -> Result<Option<u64>, EngineError> {
    Ok(store.get_local(ENGINE_RECORD)?.and_then(|text| std::str::from_utf8(&text).ok()?.parse().ok()))
}
