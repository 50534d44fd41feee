//! Whether a bucket keeps the objects that are deleted from it.

use super::{Destination, Provider, Retries, errors, google};
use crate::environment::Environment;
use crate::http::block_on;
use backup::StoreError;
use object_store::ObjectStoreExt;
use std::time::Duration;

/// What a store shows of its treatment of deleted objects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retention {
    /// Nothing says that they are kept. Snapshots and Azure's soft delete do not show.
    NoneShown,
    /// They become noncurrent versions.
    Versions,
    /// They can be brought back for so long.
    SoftDelete(Duration),
    /// The provider keeps them by default, and the bucket's setting may not be read.
    Hidden,
}

impl Destination {
    /// Asks the store. `object` must exist there: S3 and Azure tell only by its version ID.
    ///
    /// # Errors
    /// Those of the store.
    pub fn retention(&self, object: &str) -> Result<Retention, StoreError> {
        let Destination::Bucket { provider, bucket, query, .. } = self else { return Ok(Retention::NoneShown) };
        if *provider == Provider::Google {
            let query = provider.parse_query(query).map_err(StoreError::Refused)?;
            return google::retention(bucket, &query, &Environment::current()).map_err(StoreError::Unavailable);
        }
        let found = block_on(self.objects(Retries::Brief)?.objects.get(&object.into()));
        let version = found.map_err(|error| errors::explain(self, object, &error))?.meta.version;
        // S3's ID for an object that was written while versioning was off.
        Ok(if version.is_some_and(|id| id != "null") { Retention::Versions } else { Retention::NoneShown })
    }
}
