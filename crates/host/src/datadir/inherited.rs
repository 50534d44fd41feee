//! The file of inherited settings. `config` reads it.

use super::{DataDir, write_atomically};
use crate::error::StartError;
use config::{INHERITED_FILE, render_inherited};

impl DataDir {
    /// Saves what a joining node has inherited. It must be durable before the directory counts as a member's.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save_inherited(&self, inherited: &[(&str, String)]) -> Result<(), StartError> {
        if inherited.is_empty() {
            return Ok(());
        }
        let path = self.path.join(INHERITED_FILE);
        write_atomically(&path, render_inherited(inherited).as_bytes())
            .map_err(|error| StartError::Directory { path, error })
    }
}
