//! Small files whose loss does no harm. They are rewritten whole without a sync, and ignored when they do not verify.
//!
//! ```text
//!   plain      key ID 0 (4 bytes, big-endian) | XXH3 of the content (8 bytes, big-endian) | content
//!   encrypted  key ID   (4 bytes, big-endian) | salt (16 bytes) | sealed content | tag (16 bytes)
//! ```

use super::UNFINISHED;
use encryption::{KeyId, Keys, Salt};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use xxhash_rust::xxh3::xxh3_64;

/// No more of a file is read.
const BYTES_MAX: u64 = 32 << 20;

/// Such a file, by its name in the data directory.
#[derive(Clone, Copy, Debug)]
pub struct SideFile(&'static str);

impl SideFile {
    /// The recent events.
    pub const EVENTS: SideFile = SideFile("events.bin");
    /// The alerts that fired, and what was notified.
    pub const ALERTS: SideFile = SideFile("alerts.bin");

    /// The names of all such files.
    pub(super) const NAMES: [&'static str; 2] = [SideFile::EVENTS.0, SideFile::ALERTS.0];

    /// Replaces the file, under the active data key if there is one.
    ///
    /// # Errors
    /// Of the file system.
    pub fn save(self, directory: &Path, keys: &dyn Keys, content: &[u8]) -> io::Result<()> {
        let bytes = match keys.active() {
            None => [&KeyId::PLAINTEXT.0.to_be_bytes()[..], &xxh3_64(content).to_be_bytes(), content].concat(),
            Some(key) => {
                let (salt, mut sealed) = (keys.salt(), content.to_vec());
                let tag = key.cipher(self.0, &salt).seal(0, &[], &mut sealed);
                [&key.id.0.to_be_bytes()[..], &salt.0, &sealed, &tag].concat()
            }
        };
        let path = directory.join(self.0);
        let unfinished = path.with_extension(UNFINISHED);
        let file = std::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(&unfinished);
        let saved = file.and_then(|mut file| file.write_all(&bytes)).and_then(|()| std::fs::rename(&unfinished, path));
        saved.inspect_err(|_| drop(std::fs::remove_file(&unfinished)))
    }

    /// The content, unless the file is missing, damaged, or under a key that is gone.
    pub fn load(self, directory: &Path, keys: &dyn Keys) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        std::fs::File::open(directory.join(self.0)).ok()?.take(BYTES_MAX).read_to_end(&mut bytes).ok()?;
        let (id, rest) = bytes.split_first_chunk_mut()?;
        match KeyId(u32::from_be_bytes(*id)) {
            KeyId::PLAINTEXT => {
                let (checksum, content) = rest.split_first_chunk()?;
                (u64::from_be_bytes(*checksum) == xxh3_64(content)).then(|| content.to_vec())
            }
            id => {
                let (salt, sealed) = rest.split_first_chunk_mut()?;
                let cipher = keys.get(id).ok()?.cipher(self.0, &Salt(*salt));
                cipher.open(0, &[], sealed).ok().map(|content| content.to_vec())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use encryption::{MemKeys, NoKeys};

    #[test]
    fn a_file_is_read_back_unless_any_byte_is_damaged() {
        let (directory, file) = (tempfile::tempdir().unwrap(), SideFile::EVENTS);
        let path = directory.path().join(file.0);
        let encrypted = MemKeys::new(1);
        encrypted.rotate();
        for keys in [&NoKeys as &dyn Keys, &encrypted] {
            file.save(directory.path(), keys, b"marker").unwrap();
            assert_eq!(file.load(directory.path(), keys).unwrap(), b"marker");
            let good = std::fs::read(&path).unwrap();
            assert_eq!(good.ends_with(b"marker"), keys.active().is_none());
            for at in 0..good.len() {
                let mut flipped = good.clone();
                flipped[at] ^= 0x10;
                for bad in [&flipped, &good[..at]] {
                    std::fs::write(&path, bad).unwrap();
                    assert_eq!(file.load(directory.path(), keys), None, "byte {at}");
                }
            }
        }
    }
}
