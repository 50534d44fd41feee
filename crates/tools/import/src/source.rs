//! From the path that a user names to the files that hold the data, in the order in which Redis loads them.
//!
//! Standard input and pipes are copied to a temporary file first, because a source is read more than once.
//! Formats are told by content. gzip and tar are unpacked into temporary folders. A folder stands for the manifest in it, and
//! so does every file that a manifest beside it lists: such a file holds only a part of the data.

use crate::aof::manifest;
use crate::file::FileError;
use crate::temporary::{self, Input};
use crate::{Control, Error};
use flate2::read::MultiGzDecoder;
use state::rdb::crc64;
use std::fs::{self, File, Permissions};
use std::io::{self, BufReader, Read, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};
use std::time::UNIX_EPOCH;
use tempfile::TempDir;

/// Archives in one another that are unpacked: a `.tar.gz` has two, and a gzip file can contain itself.
const LAYERS_MAX: usize = 3;

/// Where the header of a tar archive has its signature.
const TAR_SIGNATURE: (usize, &[u8]) = (257, b"ustar");

/// Signatures of compressed formats that are named, but not read.
const UNREAD: [(&[u8], &str); 5] = [
    (b"\x28\xb5\x2f\xfd", "zstd"),
    (b"\xfd7zXZ\0", "xz"),
    (b"BZh", "bzip2"),
    (b"\x04\x22\x4d\x18", "lz4"),
    (b"PK\x03\x04", "zip"),
];

/// The path that stands for standard input.
pub const STANDARD_INPUT: &str = "-";

/// Bytes read from a pipe at once.
const PIPE_BYTES: usize = 64 * 1024;

/// The files of one import.
pub struct Source {
    /// In order; at least one.
    pub files: Vec<PathBuf>,
    /// The manifest that lists them.
    pub manifest: Option<PathBuf>,
    /// The path that the user named, or the copy of a pipe.
    path: PathBuf,
    /// What identifies the content of a pipe.
    piped: Option<String>,
    /// Removed when the source is dropped.
    unpacked: Vec<TempDir>,
}

impl Source {
    /// Finds the files that `path` stands for.
    ///
    /// # Errors
    /// It cannot be read or unpacked, or it is a folder without exactly one manifest.
    pub fn find(path: &Path, control: &Control) -> Result<Source, Error> {
        if path == Path::new(STANDARD_INPUT) {
            return Source::piped(io::stdin().lock(), control);
        }
        if path.is_file() || path.is_dir() {
            return Ok(Source::stored(path)?);
        }
        Source::piped(File::open(path).map_err(FileError::from)?, control)
    }

    fn piped(mut input: impl Read, control: &Control) -> Result<Source, Error> {
        control.begin("receiving", 0);
        let folder = temporary_folder()?;
        let path = folder.path().join("input");
        let mut copy = temporary::create(&path).map_err(FileError::Temporary)?;
        let (mut buffer, mut bytes, mut checksum) = (vec![0; PIPE_BYTES], 0, 0);
        loop {
            control.check_stopped()?;
            let chunk = match input.read(&mut buffer) {
                Ok(0) => break,
                Ok(n) => &buffer[..n],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(FileError::from(error).into()),
            };
            copy.write_all(chunk).map_err(FileError::Temporary)?;
            (bytes, checksum) = (bytes + chunk.len(), crc64(checksum, chunk));
        }
        copy.flush().map_err(FileError::Temporary)?;
        let mut source = Source::stored(&path)?;
        source.piped = Some(format!("a pipe ({bytes} bytes, checksum {checksum:016x})"));
        source.unpacked.push(folder);
        Ok(source)
    }

    fn stored(path: &Path) -> Result<Source, FileError> {
        let (mut at, mut unpacked) = (path.to_owned(), Vec::new());
        while let Some((folder, inner)) = unpack(&at)? {
            if unpacked.len() == LAYERS_MAX {
                return Err(FileError::Foreign);
            }
            unpacked.push(folder);
            at = inner;
        }
        let manifest = manifest::of(&at)?;
        let files = manifest.as_deref().map_or_else(|| Ok(vec![at]), manifest::files)?;
        Ok(Source { files, manifest, path: path.to_owned(), piped: None, unpacked })
    }

    /// A name for people, and for telling imports apart: it changes whenever one of the files does.
    ///
    /// # Errors
    /// A file is missing.
    pub fn identity(&self) -> Result<String, FileError> {
        if let Some(identity) = &self.piped {
            return Ok(identity.clone());
        }
        let originals = if self.unpacked.is_empty() { &self.files[..] } else { std::slice::from_ref(&self.path) };
        let names = originals.iter().map(|path| {
            let metadata = path.metadata().map_err(|error| self.blame(path, error.into()))?;
            let modified = metadata.modified().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
            let seconds = modified.unwrap_or_default().as_secs();
            Ok(format!("{} ({} bytes, written at {seconds})", path.display(), metadata.len()))
        });
        Ok(names.collect::<Result<Vec<_>, FileError>>()?.join(", "))
    }

    /// Adds the file's name to an error, unless it is the file that the user named.
    pub fn blame(&self, file: &Path, error: FileError) -> FileError {
        if file == self.path { error } else { FileError::In(name(file), Box::new(error)) }
    }
}

/// A file's name without its folder, with control characters escaped.
pub fn name(file: &Path) -> String {
    file.file_name().unwrap_or_default().to_string_lossy().escape_debug().to_string()
}

/// A folder under `TMPDIR` that only this user can read.
pub fn temporary_folder() -> Result<TempDir, FileError> {
    let folder = tempfile::Builder::new().prefix("polder-import-").permissions(Permissions::from_mode(0o700)).tempdir();
    folder.map_err(FileError::Temporary)
}

/// The first bytes of a file: enough to tell its format.
pub fn head(path: &Path) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    Input::open(path)?.take((TAR_SIGNATURE.0 + TAR_SIGNATURE.1.len()) as u64).read_to_end(&mut head)?;
    Ok(head)
}

/// Unpacks an archive: the temporary folder, and the file or folder in it that holds the content. `None` for anything else.
fn unpack(path: &Path) -> Result<Option<(TempDir, PathBuf)>, FileError> {
    if path.is_dir() {
        return Ok(None);
    }
    let head = head(path)?;
    if let Some((_, format)) = UNREAD.iter().find(|(signature, _)| head.starts_with(signature)) {
        return Err(FileError::Compressed(format));
    }
    // Data may have the signature of tar in that place by chance.
    let is_data = [&b"*"[..], b"#", b"REDIS0", b"VALKEY0"].iter().any(|start| head.starts_with(start));
    let (format, extract): (_, fn(&Path, &Path) -> io::Result<PathBuf>) = match &head[..] {
        [0x1f, 0x8b, ..] => ("gzip", gunzip),
        head if !is_data && head.get(TAR_SIGNATURE.0..) == Some(TAR_SIGNATURE.1) => ("tar", untar),
        _ => return Ok(None),
    };
    let folder = temporary_folder()?;
    let inner = extract(path, folder.path()).map_err(|error| FileError::Unpack(format, error))?;
    Ok(Some((folder, inner)))
}

fn gunzip(path: &Path, folder: &Path) -> io::Result<PathBuf> {
    let name =
        if path.extension().is_some_and(|extension| extension == "gz") { path.file_stem() } else { path.file_name() };
    let inner = folder.join(name.unwrap_or_default());
    temporary::write(&inner, &mut MultiGzDecoder::new(Input::open(path)?))?;
    Ok(inner)
}

fn untar(path: &Path, folder: &Path) -> io::Result<PathBuf> {
    let mut archive = tar::Archive::new(BufReader::new(Input::open(path)?));
    for entry in archive.entries()? {
        let mut entry = entry?;
        let kind = entry.header().entry_type();
        let name = entry.path()?.into_owned();
        // Links and `..` could lead out of the folder. Old archives mark a folder only by a trailing slash.
        let is_file = (kind.is_file() || kind.is_gnu_sparse()) && !entry.path_bytes().ends_with(b"/");
        if is_file && name.file_name().is_some() && !name.components().any(|part| part == Component::ParentDir) {
            let mut target = folder.to_owned();
            target.extend(name.components().filter(|part| matches!(part, Component::Normal(_))));
            fs::create_dir_all(target.parent().unwrap_or(folder))?;
            let size = entry.size();
            temporary::write(&target, &mut entry)?;
            if Input::open(&target)?.length()? < size {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the archive ends within a file"));
            }
        }
    }
    let mut inner = folder.to_owned();
    while inner.is_dir() {
        let entries: Vec<_> = fs::read_dir(&inner)?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?;
        // The tar of macOS adds a `._name` for each file.
        match entries.iter().filter(|entry| !name(entry).starts_with("._")).collect::<Vec<_>>()[..] {
            [only] => inner.clone_from(only),
            _ => break,
        }
    }
    Ok(inner)
}
