//! The destinations of backups: folders, and S3 or compatible stores.

use crate::aws::Aws;
use crate::http::block_on;
use crate::master_key;
use backup::{Archive, Error, Store, StoreError};
use bytes::Bytes;
use futures_util::StreamExt;
use object_store::local::LocalFileSystem;
use object_store::path::Path as ObjectPath;
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, ObjectStore, ObjectStoreExt, PutMode, RetryConfig};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, fs, thread};
use stdx::escape;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Threads that fetch objects together.
const FETCHERS: usize = 8;
/// The codes of S3 that no retry overcomes, and their remedies.
const REFUSALS: [(&str, &str); 6] = [
    ("NoSuchBucket", "the bucket does not exist"),
    ("InvalidAccessKeyId", "the store does not know the access key"),
    ("SignatureDoesNotMatch", "the secret key is wrong"),
    ("AccessDenied", "access is denied; backups need to get, put, list and delete objects"),
    ("AuthorizationHeaderMalformed", "the bucket is in another region; add region=NAME to the URL"),
    ("PermanentRedirect", "the bucket is in another region; add region=NAME to the URL"),
];

/// Where backups are kept.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Destination {
    /// A folder, by its absolute path.
    Folder(PathBuf),
    /// A prefix in a bucket.
    S3 {
        /// The bucket.
        bucket: String,
        /// The prefix, without slashes at its ends.
        prefix: String,
        /// The options of [`Aws::parse`].
        query: String,
    },
}

/// How long a failing request is retried.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retries {
    /// For a moment, because the caller retries.
    Brief,
    /// For about half a minute.
    Long,
}

/// Opens a backup for reading, with the master keys at these URLs.
///
/// # Errors
/// A URL is malformed, the folder is missing, or a key cannot be read.
pub fn open_archive(url: &str, keys: &[String]) -> Result<Archive, Error> {
    let store = Destination::parse(url).map_err(StoreError::Refused)?.open(Retries::Long)?;
    Ok(Archive::new(store, keys.iter().map(|url| master_key::open(url)).collect::<Result<_, _>>()?))
}

impl Destination {
    /// Reads a path, a `file:` URL or `s3://BUCKET/PREFIX?OPTIONS`. A relative path starts at the working directory.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn parse(text: &str) -> Result<Destination, String> {
        let text = text.trim();
        let hint = "write a folder's path, or s3://BUCKET/PREFIX";
        let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
        match scheme.to_ascii_lowercase().as_str() {
            _ if rest.is_empty() => Err(format!("the URL is empty; {hint}")),
            "" if is_mistyped_url(text) => Err(format!(
                "this is neither a URL nor a plain path; {hint}. For a folder of this name, put ./ before it"
            )),
            "" => Destination::folder(Path::new(text.strip_prefix("file:").unwrap_or(text))),
            "file" => {
                let path = url::Url::parse(text).ok().and_then(|url| url.to_file_path().ok());
                Destination::folder(&path.ok_or("a file URL has three slashes, as in file:///var/backups")?)
            }
            "s3" => {
                let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
                if place.split('/').next().is_some_and(|host| host.contains(['@', ':'])) {
                    return Err(
                        "s3:// is followed by the bucket; name a server with ?endpoint=https://HOST:PORT".into()
                    );
                }
                let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
                if bucket.is_empty() || !bucket.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b)) {
                    return Err(format!("{} is not the name of a bucket; {hint}", escape(bucket)));
                }
                Aws::parse(query)?;
                let prefix = ObjectPath::parse(prefix.trim_matches('/'))
                    .map_err(|_| "the prefix has an empty part, a dot or a control character")?;
                Ok(Destination::S3 { bucket: bucket.into(), prefix: prefix.into(), query: query.into() })
            }
            "http" | "https" => Err("name a compatible store as s3://BUCKET/PREFIX?endpoint=https://HOST:PORT".into()),
            other => Err(format!("{}:// is not supported; {hint}", escape(other))),
        }
    }

    fn folder(path: &Path) -> Result<Destination, String> {
        let home = || Some(Path::new(&std::env::var_os("HOME")?).join(path.strip_prefix("~").ok()?));
        let path = std::path::absolute(home().as_deref().unwrap_or(path)).map_err(|error| error.to_string())?;
        Ok(Destination::Folder(path.components().collect()))
    }

    /// Whether one of the two lies within the other, as far as their names tell.
    #[must_use]
    pub fn overlaps(&self, other: &Destination) -> bool {
        let path = |place: &Destination| match place {
            Destination::Folder(path) => path.clone(),
            Destination::S3 { bucket, prefix, .. } => Path::new(bucket).join(prefix),
        };
        path(self).starts_with(path(other)) || path(other).starts_with(path(self))
    }

    /// Creates the folder, for its owner only, unless it exists. A bucket is never created.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn prepare(&self) -> Result<(), StoreError> {
        let Destination::Folder(path) = self else { return Ok(()) };
        fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(|error| self.io_error(&error))
    }

    /// Connects to it. No request is sent yet.
    ///
    /// # Errors
    /// The folder is missing, or there are no credentials.
    pub fn open(&self, retries: Retries) -> Result<Arc<dyn Store>, StoreError> {
        let refused = |error: object_store::Error| StoreError::Refused(format!("{self}: {error}"));
        let (objects, folder): (Box<dyn ObjectStore>, _) = match self {
            Destination::Folder(path) => {
                let identity = identity(path).map_err(|error| self.io_error(&error))?;
                let files = LocalFileSystem::new_with_prefix(path).map_err(refused)?;
                (Box::new(files.with_fsync(true).with_automatic_cleanup(true)), Some((path.clone(), identity)))
            }
            Destination::S3 { bucket, prefix, query } => {
                let aws = Aws::parse(query).map_err(StoreError::Refused)?;
                let builder =
                    aws.http(REQUEST_TIMEOUT).and_then(|http| aws.builder(&http)).map_err(StoreError::Refused)?;
                let backoff = BackoffConfig { max_backoff: Duration::from_secs(5), ..BackoffConfig::default() };
                let (max_retries, seconds) = if retries == Retries::Long { (20, 30) } else { (2, 2) };
                let retry = RetryConfig { backoff, max_retries, retry_timeout: Duration::from_secs(seconds) };
                let s3 = builder.with_bucket_name(bucket).with_retry(retry).build().map_err(refused)?;
                let prefix = ObjectPath::parse(prefix).map_err(|error| refused(error.into()))?;
                (Box::new(PrefixStore::new(s3, prefix)), None)
            }
        };
        Ok(Arc::new(Objects { objects, destination: self.clone(), folder }))
    }

    fn io_error(&self, error: &io::Error) -> StoreError {
        use ErrorKind::{AlreadyExists, NotADirectory, NotFound, PermissionDenied, ReadOnlyFilesystem};
        match error.kind() {
            NotFound => StoreError::Refused(format!("the folder {self} does not exist")),
            AlreadyExists | NotADirectory => StoreError::Refused(format!("{self} is not a folder")),
            PermissionDenied | ReadOnlyFilesystem => StoreError::Refused(format!("{self}: {error}")),
            _ => StoreError::Unavailable(format!("{self}: {error}")),
        }
    }
}

/// The form that [`Destination::parse`] reads back.
impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Destination::Folder(path) => path.display().fmt(f),
            Destination::S3 { bucket, prefix, query } => {
                let (slash, mark) = (if prefix.is_empty() { "" } else { "/" }, if query.is_empty() { "" } else { "?" });
                write!(f, "s3://{bucket}{slash}{prefix}{mark}{query}")
            }
        }
    }
}

/// Whether a relative path is more likely meant for another machine, such as `s3:/bucket` or `nas:/backups`. Backups there would
/// silently stay on the local disk.
fn is_mistyped_url(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let first = text.split('/').next().unwrap_or_default();
    text.starts_with("s3:") || text.starts_with("s3//") || (first.ends_with(':') && first != "file:")
}

/// The device and the inode of a folder.
fn identity(path: &Path) -> io::Result<(u64, u64)> {
    let metadata = fs::metadata(path)?;
    if metadata.is_dir() { Ok((metadata.dev(), metadata.ino())) } else { Err(ErrorKind::NotADirectory.into()) }
}

#[derive(Debug)]
struct Objects {
    objects: Box<dyn ObjectStore>,
    destination: Destination,
    /// A folder's path, and what was there when it was opened.
    folder: Option<(PathBuf, (u64, u64))>,
}

impl Objects {
    fn write(&self, name: &str, bytes: Bytes, mode: PutMode) -> Result<(), StoreError> {
        // After a volume is unmounted, objects would land on the disk beneath it.
        if self.folder.as_ref().is_some_and(|(path, opened)| identity(path).ok() != Some(*opened)) {
            return Err(StoreError::Unavailable(format!("the folder {} was moved or unmounted", self.destination)));
        }
        let written = block_on(self.objects.put_opts(&name.into(), bytes.into(), mode.into()));
        written.map(drop).map_err(|error| self.explain(name, &error))
    }

    fn explain(&self, name: &str, error: &object_store::Error) -> StoreError {
        use object_store::Error::{AlreadyExists, NotFound, NotImplemented, PermissionDenied, Unauthenticated};
        let (text, place) = (error.to_string(), &self.destination);
        let tagged = |tag: &str| Some(text.split_once(&format!("<{tag}>"))?.1.split_once('<')?.0);
        if let Some((_, why)) = REFUSALS.iter().find(|(code, _)| tagged("Code") == Some(*code)) {
            return StoreError::Refused(format!("{place}: {why}"));
        }
        let causes = || std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
        let cause = match tagged("Code") {
            Some(code) => format!("{code}: {}", tagged("Message").unwrap_or_default()),
            None => causes().last().map_or_else(String::new, ToString::to_string),
        };
        let why = format!("{place}: {}", escape(&cause.trim().chars().take(300).collect::<String>()));
        match error {
            NotFound { .. } => StoreError::NotFound(name.to_owned()),
            AlreadyExists { .. } => StoreError::Exists(name.to_owned()),
            PermissionDenied { .. } | Unauthenticated { .. } | NotImplemented { .. } => StoreError::Refused(why),
            _ => match causes().find_map(|cause| cause.downcast_ref::<io::Error>()).filter(|_| self.folder.is_some()) {
                Some(error) => place.io_error(error),
                None => StoreError::Unavailable(why),
            },
        }
    }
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
        Ok(paths.filter_map(ObjectPath::filename).map(str::to_owned).collect())
    }

    fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        let paths: Vec<_> = names.iter().map(|name| Ok(ObjectPath::from(name.as_str()))).collect();
        let results: Vec<_> = block_on(self.objects.delete_stream(futures_util::stream::iter(paths).boxed()).collect());
        let mut errors = results.iter().filter_map(|result| Some(self.explain("", result.as_ref().err()?)));
        errors.find(|error| !matches!(error, StoreError::NotFound(_))).map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read_as_people_write_them() {
        for (text, meant) in [
            (" /var/backups/ ", "/var/backups"),
            ("file:///var/my%20backups", "/var/my backups"),
            ("file:/var/backups", "/var/backups"),
            ("/var/s3:/backups", "/var/s3:/backups"),
            ("S3://bucket", "s3://bucket"),
            ("s3://bucket/a/b/?region=eu-west-1", "s3://bucket/a/b?region=eu-west-1"),
        ] {
            assert_eq!(Destination::parse(text).unwrap().to_string(), meant);
            assert_eq!(Destination::parse(meant), Destination::parse(text));
        }
        for (text, hint) in [
            ("", "empty"),
            ("gs://bucket", "not supported"),
            ("http://minio:9000/bucket", "?endpoint="),
            ("s3://minio:9000/bucket", "?endpoint="),
            ("s3://id:hunter2@bucket", "followed by the bucket"),
            ("s3://bucket/../x", "a dot"),
            ("file://backups", "three slashes"),
            ("s3:/bucket/prefix", "neither"),
            ("S3:bucket", "neither"),
            ("s3//bucket", "neither"),
            ("s3:/id:hunter2@bucket", "neither"),
            ("admin@nas:/backups", "neither"),
        ] {
            let error = Destination::parse(text).unwrap_err();
            assert!(error.contains(hint) && !error.contains("hunter2"), "{text}: {error}");
        }
        for relative in ["s3/backups", "./s3:/bucket", "backup-2026-03-01T14:05:00"] {
            assert!(matches!(Destination::parse(relative), Ok(Destination::Folder(_))), "{relative}");
        }
    }

    #[test]
    fn a_folder_creates_once_and_notices_that_it_was_replaced() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("backups");
        let destination = Destination::Folder(path.clone());
        assert!(
            matches!(destination.open(Retries::Brief), Err(StoreError::Refused(why)) if why.contains("does not exist"))
        );
        destination.prepare().unwrap();
        let store = destination.open(Retries::Brief).unwrap();
        store.create("a/b/c", "1".into()).unwrap();
        assert_eq!(store.create("a/b/c", "2".into()), Err(StoreError::Exists("a/b/c".into())));
        assert_eq!(
            store.get_all(&["a/b/c".into(), "x".into()]),
            [Ok("1".into()), Err(StoreError::NotFound("x".into()))]
        );
        assert_eq!([store.list(""), store.list("a/b"), store.list("x")].map(|names| names.unwrap().len()), [1, 1, 0]);
        store.delete(&["a/b/c".into(), "x".into()]).unwrap();
        assert_eq!(store.list(""), Ok(BTreeSet::new()));
        fs::rename(&path, parent.path().join("moved")).unwrap();
        destination.prepare().unwrap();
        assert!(matches!(store.put("a", "1".into()), Err(StoreError::Unavailable(why)) if why.contains("unmounted")));
    }
}
