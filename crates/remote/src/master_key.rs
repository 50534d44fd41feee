//! Master keys by URL.

use encryption::{KeyError, MasterKey};
use std::sync::Arc;

/// The master key at `url`.
///
/// # Errors
/// The URL is malformed, or the key cannot be read.
pub fn open(url: &str) -> Result<Arc<dyn MasterKey>, KeyError> {
    Err(KeyError::Unavailable(format!("{} is not a master key", stdx::escape(url))))
}
