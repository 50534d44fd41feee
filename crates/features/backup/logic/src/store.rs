//! Where objects are kept.

use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use stdx::escape;

/// Why a store did not do what it was asked.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StoreError {
    /// There is no object of this name.
    #[error("the object {} is missing", escape(.0))]
    NotFound(String),
    /// There is already an object of this name.
    #[error("the object {} exists already", escape(.0))]
    Exists(String),
    /// Trying again will not help: the URL, the credentials or the permissions are wrong.
    #[error("{0}")]
    Refused(String),
    /// The credentials have expired, or were not accepted for a reason that is not known. New ones may be in place soon.
    #[error("{0}")]
    Credentials(String),
    /// The object exists, but a lifecycle rule has moved it to a tier that cannot be read.
    #[error("the object {} is in an archive tier; bring it back in the store, and exempt it from the lifecycle rule", escape(.0))]
    Archived(String),
    /// The store is away, slow or full.
    #[error("{0}")]
    Unavailable(String),
}

/// Immutable objects under names whose parts are separated by `/`. Calls block, and each has a timeout.
///
/// # Errors
/// Any call may fail with `Refused`, `Credentials` or `Unavailable`. A write that failed may have happened.
pub trait Store: Debug + Send + Sync {
    /// Writes an object atomically and durably.
    fn put(&self, name: &str, bytes: Bytes) -> Result<(), StoreError>;

    /// As `put`, but fails with `Exists` instead of replacing an object.
    fn create(&self, name: &str, bytes: Bytes) -> Result<(), StoreError>;

    /// Reads an object, or fails with `NotFound` or `Archived`.
    fn get(&self, name: &str) -> Result<Bytes, StoreError>;

    /// Reads several objects, concurrently if that is faster.
    fn get_all(&self, names: &[String]) -> Vec<Result<Bytes, StoreError>> {
        names.iter().map(|name| self.get(name)).collect()
    }

    /// The objects and folders directly in a folder, by their last part. The empty name is the root.
    fn list(&self, folder: &str) -> Result<BTreeSet<String>, StoreError>;

    /// Removes objects. Those that do not exist are skipped.
    fn delete(&self, names: &[String]) -> Result<(), StoreError>;

    /// Removes a folder if it is empty, on a store where folders outlive their objects. A failure only leaves the folder.
    fn remove_empty_folder(&self, _folder: &str) {}

    /// Writes an aged object again as it is, so that a lifecycle rule does not archive it. It never undoes a concurrent write
    /// or deletion, and skips a missing object. A store without tiers does nothing.
    fn refresh(&self, _name: &str) -> Result<(), StoreError> {
        Ok(())
    }
}

/// A store in memory, for tests and the simulator.
#[derive(Debug, Default)]
pub struct MemStore {
    /// The objects by name.
    pub objects: Mutex<BTreeMap<String, Bytes>>,
}

impl Store for MemStore {
    fn put(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.objects.lock().insert(name.to_owned(), bytes);
        Ok(())
    }

    fn create(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        let mut objects = self.objects.lock();
        if objects.contains_key(name) {
            return Err(StoreError::Exists(name.to_owned()));
        }
        objects.insert(name.to_owned(), bytes);
        Ok(())
    }

    fn get(&self, name: &str) -> Result<Bytes, StoreError> {
        self.objects.lock().get(name).cloned().ok_or_else(|| StoreError::NotFound(name.to_owned()))
    }

    fn list(&self, folder: &str) -> Result<BTreeSet<String>, StoreError> {
        let prefix = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        let objects = self.objects.lock();
        let below = objects.range(prefix.clone()..).map_while(|(name, _)| name.strip_prefix(&prefix));
        Ok(below.filter_map(|rest| rest.split('/').next()).map(str::to_owned).collect())
    }

    fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        let mut objects = self.objects.lock();
        names.iter().for_each(|name| drop(objects.remove(name)));
        Ok(())
    }
}
