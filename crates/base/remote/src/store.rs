//! The destinations of backups: folders, S3 and compatible stores, Google Cloud Storage, and Azure Blob Storage.

mod azure;
mod ballots;
mod errors;
mod folder;
mod google;
mod objects;
mod reopening;
mod retention;

pub use retention::Retention;

use crate::aws::Aws;
use crate::environment::Environment;
use crate::master_key;
use crate::query::Query;
use backup::{Archive, Error, Store, StoreError};
use ballots::Ballots;
use folder::Folder;
use object_store::local::LocalFileSystem;
use object_store::path::Path as ObjectPath;
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, ObjectStore, RetryConfig};
use objects::Objects;
use reopening::Reopening;
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, fs};
use stdx::escape;

const HINT: &str = "write a folder's path, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Where backups are kept.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Destination {
    /// A folder, by its absolute path.
    Folder(PathBuf),
    /// A prefix in a bucket.
    Bucket {
        /// Its protocol.
        provider: Provider,
        /// The bucket, or Azure's container.
        bucket: String,
        /// The prefix, without slashes at its ends.
        prefix: String,
        /// The URL's options.
        query: String,
    },
}

/// The protocol of an object store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Provider {
    /// S3, and compatible stores.
    S3,
    /// Google Cloud Storage.
    Google,
    /// Azure Blob Storage.
    Azure,
}

impl Provider {
    fn of_scheme(scheme: &str) -> Option<Provider> {
        [Provider::S3, Provider::Google, Provider::Azure].into_iter().find(|provider| provider.scheme() == scheme)
    }

    fn scheme(self) -> &'static str {
        match self {
            Provider::S3 => "s3",
            Provider::Google => "gs",
            Provider::Azure => "az",
        }
    }

    fn parse_query(self, text: &str) -> Result<Query, String> {
        let known = match self {
            Provider::S3 => &[crate::aws::OPTIONS, &["checksum", "conditional_writes"]].concat()[..],
            Provider::Google => &["endpoint", "credentials", "ca", "auth"],
            Provider::Azure => &["account", "endpoint", "credentials", "ca", "auth"],
        };
        Query::parse(text, known)
    }

    fn connect(self, bucket: &str, query: Query, retries: Retries) -> Result<Box<dyn ObjectStore>, String> {
        let (retry, environment) = (retries.config(), Environment::current());
        Ok(match self {
            Provider::S3 => {
                let aws = Aws::new(query, environment)?;
                let builder = aws.s3(&aws.http("s3", REQUEST_TIMEOUT)?)?.with_bucket_name(bucket).with_retry(retry);
                Box::new(builder.build().map_err(|error| error.to_string())?)
            }
            Provider::Google => Box::new(google::connect(bucket, &query, &environment, retry)?),
            Provider::Azure => {
                let builder = azure::builder(&query, &environment)?.with_container_name(bucket).with_retry(retry);
                Box::new(builder.build().map_err(|error| error.to_string())?)
            }
        })
    }
}

/// How long a failing request is retried.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retries {
    /// For a moment, because the caller retries.
    Brief,
    /// For about half a minute. Credentials are read again after a failure.
    Long,
}

impl Retries {
    fn config(self) -> RetryConfig {
        let backoff = BackoffConfig { max_backoff: Duration::from_secs(5), ..BackoffConfig::default() };
        let (max_retries, seconds) = if self == Retries::Long { (20, 30) } else { (2, 2) };
        RetryConfig { backoff, max_retries, retry_timeout: Duration::from_secs(seconds) }
    }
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
    /// Reads a path, a `file:` URL, or `SCHEME://BUCKET/PREFIX?OPTIONS` with `s3`, `gs` or `az`. A relative path starts at the working directory.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn parse(text: &str) -> Result<Destination, String> {
        let text = text.trim();
        let hint = HINT;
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
            "http" | "https" => Err("name a compatible store as s3://BUCKET/PREFIX?endpoint=https://HOST:PORT".into()),
            other => match Provider::of_scheme(other) {
                Some(provider) => Destination::bucket(provider, rest),
                None => Err(format!("{}:// is not supported; {hint}", escape(other))),
            },
        }
    }

    fn bucket(provider: Provider, text: &str) -> Result<Destination, String> {
        let (place, query) = text.split_once('?').unwrap_or((text, ""));
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        if bucket.contains(['@', ':']) {
            let scheme = provider.scheme();
            return Err(format!(
                "{scheme}:// is followed by the bucket; name a server with ?endpoint=https://HOST:PORT"
            ));
        }
        if bucket.is_empty() || !bucket.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b)) {
            return Err(format!("{} is not the name of a bucket; {HINT}", escape(bucket)));
        }
        provider.parse_query(query)?;
        let prefix = ObjectPath::parse(prefix.trim_matches('/'))
            .map_err(|_| "the prefix has an empty part, a dot or a control character")?;
        Ok(Destination::Bucket { provider, bucket: bucket.into(), prefix: prefix.into(), query: query.into() })
    }

    /// Whether it has a scheme or an option that nodes below cluster version 25 do not know.
    #[must_use]
    pub fn is_extended(&self) -> bool {
        matches!(self, Destination::Bucket { provider, query, .. }
            if *provider != Provider::S3 || Query::parse(query, crate::aws::OPTIONS).is_err())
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
            Destination::Bucket { provider, bucket, prefix, .. } => {
                [provider.scheme(), bucket, prefix].iter().collect()
            }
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
        if retries == Retries::Long && self.provider().is_some() {
            let destination = self.clone();
            return Ok(Arc::new(Reopening::new(move || destination.open_once(retries))?));
        }
        self.open_once(retries)
    }

    fn open_once(&self, retries: Retries) -> Result<Arc<dyn Store>, StoreError> {
        let needs_ballots = matches!(self, Destination::Bucket { provider, query, .. }
            if provider.parse_query(query).is_ok_and(|query| query.lacks_conditional_writes));
        let store = self.objects(retries)?;
        Ok(if needs_ballots { Arc::new(Ballots(store)) } else { Arc::new(store) })
    }

    /// `None` for a folder.
    fn provider(&self) -> Option<Provider> {
        if let Destination::Bucket { provider, .. } = self { Some(*provider) } else { None }
    }

    fn objects(&self, retries: Retries) -> Result<Objects, StoreError> {
        let refused = |error: object_store::Error| StoreError::Refused(format!("{self}: {error}"));
        match self {
            Destination::Folder(path) => {
                let folder = Folder::open(path).map_err(|error| self.io_error(&error))?;
                let files = LocalFileSystem::new_with_prefix(path).map_err(refused)?;
                let objects = Box::new(files.with_fsync(true).with_automatic_cleanup(true));
                Ok(Objects { objects, destination: self.clone(), folder: Some(folder) })
            }
            Destination::Bucket { provider, bucket, prefix, query } => {
                let query = provider.parse_query(query).map_err(StoreError::Refused)?;
                let bucket = provider.connect(bucket, query, retries).map_err(StoreError::Refused)?;
                let prefix = ObjectPath::parse(prefix).map_err(|error| refused(error.into()))?;
                let objects = Box::new(PrefixStore::new(bucket, prefix));
                Ok(Objects { objects, destination: self.clone(), folder: None })
            }
        }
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
            Destination::Bucket { provider, bucket, prefix, query } => {
                let (slash, mark) = (if prefix.is_empty() { "" } else { "/" }, if query.is_empty() { "" } else { "?" });
                write!(f, "{}://{bucket}{slash}{prefix}{mark}{query}", provider.scheme())
            }
        }
    }
}

/// Whether a relative path is more likely meant for another machine, such as `s3:/bucket` or `nas:/backups`. Backups there would
/// silently stay on the local disk.
fn is_mistyped_url(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let first = text.split('/').next().unwrap_or_default();
    let is_scheme =
        |separator| text.split_once(separator).is_some_and(|(start, _)| Provider::of_scheme(start).is_some());
    is_scheme(":") || is_scheme("//") || (first.ends_with(':') && first != "file:")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn urls_are_read_as_people_write_them() {
        for (text, meant) in [
            (" /var/backups/ ", "/var/backups"),
            ("file:///var/my%20backups", "/var/my backups"),
            ("file:/var/backups", "/var/backups"),
            ("/var/s3:/backups", "/var/s3:/backups"),
            ("S3://bucket", "s3://bucket"),
            ("GS://bucket/a/", "gs://bucket/a"),
            ("az://container/a?account=shop", "az://container/a?account=shop"),
            ("s3://bucket/a/b/?region=eu-west-1", "s3://bucket/a/b?region=eu-west-1"),
        ] {
            assert_eq!(Destination::parse(text).unwrap().to_string(), meant);
            assert_eq!(Destination::parse(meant), Destination::parse(text));
        }
        for (text, hint) in [
            ("", "empty"),
            ("ftp://bucket", "not supported"),
            ("gs://bucket?region=eu", "unknown option region"),
            ("gs:bucket", "neither"),
            ("az://container?sig=hunter2", "must not hold credentials"),
            ("s3://bucket?conditional_writes=no", "true or false"),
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
