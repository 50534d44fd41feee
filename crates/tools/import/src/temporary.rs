//! Temporary files, encrypted with a key that exists only in this process. What a killed import leaves behind is unreadable.

use encryption::{SealedFile, ThrowawayKey};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write as _};
use std::path::Path;
use std::sync::{Arc, LazyLock};

/// The key of all temporary files.
pub fn key() -> io::Result<Arc<ThrowawayKey>> {
    static KEY: LazyLock<Option<Arc<ThrowawayKey>>> = LazyLock::new(|| {
        let mut secret = [0; 32];
        tls::provider().secure_random.fill(&mut secret).ok().map(|()| Arc::new(ThrowawayKey::new(secret)))
    });
    KEY.clone().ok_or_else(|| io::Error::other("the system's random number generator failed"))
}

/// Creates a temporary file. It must be flushed.
pub fn create(path: &Path) -> io::Result<SealedFile<File>> {
    SealedFile::create(File::options().read(true).write(true).create(true).truncate(true).open(path)?, &*key()?)
}

/// Copies `content` into a new temporary file.
pub fn write(path: &Path, content: &mut impl Read) -> io::Result<()> {
    let mut file = create(path)?;
    io::copy(content, &mut file)?;
    file.flush()
}

/// A source file: the user's own, or a temporary one.
#[derive(Debug)]
pub enum Input {
    Plain(File),
    Temporary(Box<SealedFile<File>>),
}

impl Input {
    /// Opens either kind for reading.
    pub fn open(path: &Path) -> io::Result<Input> {
        let opened = SealedFile::open(File::open(path)?, &*key()?)?;
        Ok(opened.map_or_else(Input::Plain, |sealed| Input::Temporary(Box::new(sealed))))
    }

    /// Bytes of its content.
    pub fn length(&self) -> io::Result<u64> {
        match self {
            Input::Plain(file) => Ok(file.metadata()?.len()),
            Input::Temporary(file) => Ok(file.length()),
        }
    }
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Input::Plain(file) => file.read(buffer),
            Input::Temporary(file) => file.read(buffer),
        }
    }
}

impl Seek for Input {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        match self {
            Input::Plain(file) => file.seek(to),
            Input::Temporary(file) => file.seek(to),
        }
    }
}
