//! What encryption at rest needs of the data directory.

use super::{DataDir, ENGINE_DAMAGED, IDENTITY, Identity};
use crate::error::StartError;
use cluster::Feature;
use std::io;
use std::path::{Path, PathBuf};

/// Name of the file with the wrapped data keys.
pub const KEY_RING: &str = "keyring.json";

impl DataDir {
    /// The ID of the key ring, if the directory is encrypted.
    #[must_use]
    pub(crate) fn key_ring(&self) -> Option<&str> {
        self.identity.key_ring.as_deref()
    }

    /// Records that the directory is encrypted, so that a lost key ring is never replaced by a new one.
    ///
    /// # Errors
    /// When the identity cannot be written.
    pub(crate) fn note_key_ring(&mut self, id: &str) -> Result<(), StartError> {
        if self.key_ring() == Some(id) {
            return Ok(());
        }
        self.identity.key_ring = Some(id.to_owned());
        self.write_identity()
    }
}

/// Whether a data directory is unused, or has a cluster version that allows encryption.
#[must_use]
pub fn allows_encryption(data_dir: &Path) -> bool {
    let identity = std::fs::read(data_dir.join(IDENTITY)).ok().and_then(|json| serde_json::from_slice(&json).ok());
    identity.is_none_or(|identity: Identity| {
        identity.stage == super::Stage::Empty || identity.format >= Feature::Encryption as u64
    })
}

/// The directories of engines that were set aside.
///
/// # Errors
/// Of the file system.
pub fn damaged_engines(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(data_dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(ENGINE_DAMAGED)?.parse::<u64>().ok());
        found.extend(number.map(|_| entry.path()));
    }
    Ok(found)
}
