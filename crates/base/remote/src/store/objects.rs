//! A [`Store`] on one of `object_store`'s backends.

use super::errors::{self, io_cause};
use super::folder::{Folder, is_unsupported};
use super::{Destination, Provider, ballots};
use crate::http::block_on;
use backup::{Store, StoreError};
use bytes::Bytes;
use futures_util::StreamExt;
use object_store::path::Path as ObjectPath;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, UpdateVersion};
use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};
use std::{io, thread};

/// Threads that fetch or delete objects together.
const THREADS: usize = 8;
/// An object is written again at this age. Lifecycle rules count in days.
const REFRESH_AGE: Duration = Duration::from_hours(24);

#[derive(Debug)]
pub(super) struct Objects {
    pub objects: Box<dyn ObjectStore>,
    pub destination: Destination,
    pub folder: Option<Folder>,
}

impl Objects {
    fn write(&self, name: &str, bytes: Bytes, mode: PutMode) -> Result<(), StoreError> {
        // After a volume is unmounted, objects would land on the disk beneath it.
        if self.folder.as_ref().is_some_and(Folder::is_replaced) {
            return Err(StoreError::Unavailable(format!("the folder {} was moved or unmounted", self.destination)));
        }
        let Err(error) = block_on(self.objects.put_opts(&name.into(), bytes.clone().into(), mode.clone().into()))
        else {
            return Ok(());
        };
        match self.folder.as_ref().filter(|_| mode == PutMode::Create && io_cause(&error).is_some_and(is_unsupported)) {
            Some(folder) => self.create_without_links(folder, name, bytes),
            None if mode == PutMode::Create => Err(errors::explain_create(&self.destination, name, &error)),
            None => Err(self.explain(name, &error)),
        }
    }

    /// The library creates a file by a hard link, which SMB shares, FAT and many FUSE mounts lack.
    fn create_without_links(&self, folder: &Folder, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        match folder.create_by_rename(name, &bytes) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Err(StoreError::Exists(name.to_owned())),
            Err(error) if is_unsupported(&error) => ballots::create(self, name, &bytes),
            created => created.map_err(|error| self.destination.io_error(&error)),
        }
    }

    fn explain(&self, name: &str, error: &object_store::Error) -> StoreError {
        errors::explain(&self.destination, name, error)
    }

    fn delete_together(&self, names: &[String]) -> Result<(), StoreError> {
        let paths: Vec<_> = names.iter().map(|name| Ok(ObjectPath::from(name.as_str()))).collect();
        let results: Vec<_> = block_on(self.objects.delete_stream(futures_util::stream::iter(paths).boxed()).collect());
        let mut errors = results.iter().filter_map(|result| Some(self.explain("", result.as_ref().err()?)));
        errors.find(|error| !matches!(error, StoreError::NotFound(_))).map_or(Ok(()), Err)
    }
}

/// Divides names among threads, because a request blocks its thread. The results keep their order.
fn in_shares<T: Send>(names: &[String], work: impl Fn(&[String]) -> T + Sync) -> Vec<T> {
    thread::scope(|scope| {
        let (shares, work) = (names.chunks(names.len().div_ceil(THREADS).max(1)), &work);
        let threads: Vec<_> = shares.map(|share| scope.spawn(move || work(share))).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}

impl Store for Objects {
    fn put(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.write(name, bytes, PutMode::Overwrite)
    }

    fn create(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.write(name, bytes, PutMode::Create)
    }

    fn get(&self, name: &str) -> Result<Bytes, StoreError> {
        let read = block_on(async { self.objects.get(&name.into()).await?.bytes().await });
        read.map_err(|error| self.explain(name, &error))
    }

    fn get_all(&self, names: &[String]) -> Vec<Result<Bytes, StoreError>> {
        in_shares(names, |share| Vec::from_iter(share.iter().map(|name| self.get(name)))).concat()
    }

    fn list(&self, folder: &str) -> Result<BTreeSet<String>, StoreError> {
        let listed = block_on(self.objects.list_with_delimiter(Some(&folder.into())));
        let listed = listed.map_err(|error| self.explain(folder, &error))?;
        let paths = listed.common_prefixes.iter().chain(listed.objects.iter().map(|object| &object.location));
        let names =
            paths.filter_map(ObjectPath::filename).filter(|name| !folder.is_empty() || *name != ballots::FOLDER);
        Ok(names.map(str::to_owned).collect())
    }

    fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        // A folder needs no option for ballots, so it may always have some.
        let left = if self.folder.is_some() { ballots::left_for(self, names)? } else { Vec::new() };
        match self.destination.provider() {
            // Its XML API has no batches.
            Some(Provider::Google) => in_shares(names, |share| self.delete_together(share)).into_iter().collect(),
            _ => self.delete_together(&[&left, names].concat()),
        }
    }

    fn remove_empty_folder(&self, folder: &str) {
        // With a hierarchical namespace, Delete Blob removes a directory only if it is empty. Without one, there is no such blob.
        if self.destination.provider() == Some(Provider::Azure) {
            let _ = self.delete_together(&[folder.to_owned()]);
        }
    }

    fn refresh(&self, name: &str) -> Result<(), StoreError> {
        use object_store::Error::{NotFound, Precondition};
        if self.folder.is_some() {
            return Ok(());
        }
        let rewritten = block_on(async {
            let found = self.objects.get(&name.into()).await?;
            let written = UNIX_EPOCH + Duration::from_secs(found.meta.last_modified.timestamp().max(0).unsigned_abs());
            if written.elapsed().unwrap_or_default() < REFRESH_AGE {
                return Ok(());
            }
            let read = UpdateVersion { e_tag: found.meta.e_tag.clone(), version: found.meta.version.clone() };
            let bytes = found.bytes().await?;
            self.objects.put_opts(&name.into(), bytes.into(), PutMode::Update(read).into()).await.map(drop)
        });
        match rewritten {
            Ok(()) | Err(NotFound { .. } | Precondition { .. }) => Ok(()),
            Err(error) => Err(self.explain(name, &error)),
        }
    }
}
