//! The check that a joining node can take part in the cluster's backups.

use crate::agent::open_store;
use backup::{Archive, StoreError};
use cluster::{BackupKey, BackupSpec};
use shredding::KeyStore;

/// Why this node cannot use the stores or the key of a job of cluster `source`. An outage is no reason. Blocks.
pub fn check_access(spec: &BackupSpec, source: u64) -> Option<String> {
    open_backups(spec, source).err().filter(|error| !error.is_transient()).map(|error| error.to_string())
}

fn open_backups(spec: &BackupSpec, source: u64) -> Result<(), backup::Error> {
    if let BackupKey::Url(url) = &spec.key {
        // Opening contacts no service, so a failure is this node's own.
        remote::master_key::open(url).map_err(|error| StoreError::Refused(error.to_string()))?;
    }
    Archive::new(open_store(&spec.destination)?, Vec::new()).check_claim(source)?;
    spec.subject_keys.iter().try_for_each(|url| KeyStore::open(open_store(url)?, source).map(drop))
}
