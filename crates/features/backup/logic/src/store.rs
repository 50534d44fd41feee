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
    /// The store is away, slow or full.
    #[error("{0}")]
    Unavailable(String),
}

/// Immutable objects under names whose parts are separated by `/`. Calls block, and each has a timeout.
///
/// # Errors
/// Any call may fail with `Refused` or `Unavailable`. A write that failed may have happened.
pub trait Store: Debug + Send + Sync {
    /// Writes an object atomically and durably.
    fn put(&self, name: &str, bytes: Bytes) -> Result<(), StoreError>;

    /// As `put`, but fails with `Exists` instead of replacing an object.
    fn create(&self, name: &str, bytes: Bytes) -> Result<(), StoreError>;

    /// Reads an object, or fails with `NotFound`.
    fn get(&self, name: &str) -> Result<Bytes, StoreError>;

    /// Reads several objects, concurrently if that is faster.
    fn get_all(&self, names: &[String]) -> Vec<Result<Bytes, StoreError>> {
        names.iter().map(|name| self.get(name)).collect()
    }

    /// The objects and folders directly in a folder, by their last part. The empty name is the root.
    fn list(&self, folder: &str) -> Result<BTreeSet<String>, StoreError>;

    /// Removes objects. Those that do not exist are skipped.
    fn delete(&self, names: &[String]) -> Result<(), StoreError>;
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
