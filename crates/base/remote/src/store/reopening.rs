//! A store for commands that outlast their credentials.

use backup::{Store, StoreError};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

type Opened = Result<Arc<dyn Store>, StoreError>;

/// Opens its store anew after each failure, which reads the files with credentials and CAs again. A call that was turned
/// down is then repeated once.
pub(super) struct Reopening {
    open: Box<dyn Fn() -> Opened + Send + Sync>,
    current: Mutex<Arc<dyn Store>>,
}

impl Reopening {
    pub fn new(open: impl Fn() -> Opened + Send + Sync + 'static) -> Result<Reopening, StoreError> {
        Ok(Reopening { current: Mutex::new(open()?), open: Box::new(open) })
    }

    fn current(&self) -> Arc<dyn Store> {
        self.current.lock().clone()
    }

    /// Returns whether the call is worth repeating.
    fn reopen_after(&self, error: &StoreError) -> bool {
        let is_turned_down = matches!(error, StoreError::Refused(_) | StoreError::Credentials(_));
        if !is_turned_down && !matches!(error, StoreError::Unavailable(_)) {
            return false;
        }
        // A file that is just being replaced is read after the next failure.
        let Ok(store) = (self.open)() else { return false };
        *self.current.lock() = store;
        is_turned_down
    }

    fn call<T>(&self, call: impl Fn(&dyn Store) -> Result<T, StoreError>) -> Result<T, StoreError> {
        match call(&*self.current()) {
            Err(error) if self.reopen_after(&error) => call(&*self.current()),
            result => result,
        }
    }
}

impl fmt::Debug for Reopening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.current().fmt(f)
    }
}

impl Store for Reopening {
    fn put(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.call(|store| store.put(name, bytes.clone()))
    }

    fn create(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.call(|store| store.create(name, bytes.clone()))
    }

    fn get(&self, name: &str) -> Result<Bytes, StoreError> {
        self.call(|store| store.get(name))
    }

    fn get_all(&self, names: &[String]) -> Vec<Result<Bytes, StoreError>> {
        let results = self.current().get_all(names);
        let mut errors = results.iter().filter_map(|result| result.as_ref().err());
        let failure = errors.find(|error| !matches!(error, StoreError::NotFound(_) | StoreError::Archived(_)));
        if failure.is_some_and(|error| self.reopen_after(error)) { self.current().get_all(names) } else { results }
    }

    fn list(&self, folder: &str) -> Result<BTreeSet<String>, StoreError> {
        self.call(|store| store.list(folder))
    }

    fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        self.call(|store| store.delete(names))
    }

    fn remove_empty_folder(&self, folder: &str) {
        self.current().remove_empty_folder(folder);
    }

    fn refresh(&self, name: &str) -> Result<(), StoreError> {
        self.call(|store| store.refresh(name))
    }
}
