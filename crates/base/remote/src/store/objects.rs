//! A [`Store`] on one of `object_store`'s backends, and what their errors mean.

use super::folder::{Folder, is_unsupported};
use super::{Destination, ballots};
use crate::http::block_on;
use backup::{Store, StoreError};
use bytes::Bytes;
use futures_util::StreamExt;
use object_store::path::Path as ObjectPath;
use object_store::{ObjectStore, ObjectStoreExt, PutMode};
use std::collections::BTreeSet;
use std::{io, thread};
use stdx::escape;

/// Threads that fetch objects together.
const FETCHERS: usize = 8;
/// The stores' error codes that no retry overcomes, and their remedies.
const REFUSALS: [(&str, &str); 11] = [
    ("NoSuchBucket", "the bucket does not exist"),
    ("InvalidAccessKeyId", "the store does not know the access key"),
    ("SignatureDoesNotMatch", "the secret key is wrong"),
    ("AccessDenied", "access is denied; backups need to get, put, list and delete objects"),
    ("AuthorizationHeaderMalformed", "the bucket is in another region; add region=NAME to the URL"),
    ("PermanentRedirect", "the bucket is in another region; add region=NAME to the URL"),
    ("ContainerNotFound", "the container does not exist"),
    ("AuthenticationFailed", "the store does not accept the account's key or token"),
    ("AuthorizationPermissionMismatch", "access is denied; backups need to read, write, list and delete blobs"),
    ("BlobImmutableDueToPolicy", "the container's immutability policy forbids it; use version-level immutability"),
    ("MissingContentMD5", NEEDS_CHECKSUM),
];
const NEEDS_CHECKSUM: &str = "the bucket demands checksums, as Object Lock does; add checksum=true to the URL";
/// The same for refusals that have no code of their own, by a part of their text.
const HINTS: [(&str, &str); 2] = [
    ("with Object Lock parameters", NEEDS_CHECKSUM),
    (
        "501 Not Implemented",
        "the store does not implement this request; if it lacks conditional writes, add conditional_writes=false to the URL",
    ),
];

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
        use object_store::Error::{
            AlreadyExists, NotFound, NotImplemented, PermissionDenied, Precondition, Unauthenticated,
        };
        let (text, place) = (error.to_string(), &self.destination);
        let tagged = |tag: &str| Some(text.split_once(&format!("<{tag}>"))?.1.split_once('<')?.0);
        if let Some((_, why)) = REFUSALS.iter().find(|(code, _)| tagged("Code") == Some(*code)) {
            return StoreError::Refused(format!("{place}: {why}"));
        }
        if let Some((_, why)) = HINTS.iter().find(|(sign, _)| self.folder.is_none() && text.contains(sign)) {
            return StoreError::Refused(format!("{place}: {why}"));
        }
        let cause = match tagged("Code") {
            Some(code) => format!("{code}: {}", tagged("Message").unwrap_or_default()),
            None => causes(error).last().map_or_else(String::new, ToString::to_string),
        };
        let why = format!("{place}: {}", escape(&cause.trim().chars().take(300).collect::<String>()));
        match error {
            NotFound { .. } => StoreError::NotFound(name.to_owned()),
            AlreadyExists { .. } | Precondition { .. } => StoreError::Exists(name.to_owned()),
            PermissionDenied { .. } | Unauthenticated { .. } | NotImplemented { .. } => StoreError::Refused(why),
            _ => match io_cause(error).filter(|_| self.folder.is_some()) {
                Some(error) => place.io_error(error),
                None => StoreError::Unavailable(why),
            },
        }
    }
}

fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(Some(error as &(dyn std::error::Error + 'static)), |error| error.source())
}

fn io_cause(error: &object_store::Error) -> Option<&io::Error> {
    causes(error).find_map(|cause| cause.downcast_ref())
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
        thread::scope(|scope| {
            let shares = names.chunks(names.len().div_ceil(FETCHERS).max(1));
            let fetch = |share: &[String]| share.iter().map(|name| self.get(name)).collect::<Vec<_>>();
            let threads: Vec<_> = shares.map(|share| scope.spawn(move || fetch(share))).collect();
            threads
                .into_iter()
                .flat_map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
                .collect()
        })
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
        let paths: Vec<_> = left.iter().chain(names).map(|name| Ok(ObjectPath::from(name.as_str()))).collect();
        let results: Vec<_> = block_on(self.objects.delete_stream(futures_util::stream::iter(paths).boxed()).collect());
        let mut errors = results.iter().filter_map(|result| Some(self.explain("", result.as_ref().err()?)));
        errors.find(|error| !matches!(error, StoreError::NotFound(_))).map_or(Ok(()), Err)
    }
}
