//! Small files whose loss does no harm: the history of metrics, the recent events, the alert ledger, failed consistency checks, the time and the peers' addresses.
//!
//! ```text
//!   magic and version (8) │ data key, 0 for none (4) │ salt (16) │ content │ tag, if encrypted (16) │ CRC-32C of all before (4)
//! ```
//!
//! The checksum detects what a crash leaves of a file that is not synced.

use super::UNFINISHED;
use encryption::{KeyId, Keys, Salt};
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use stdx::crc::crc32c;

/// More than the largest content takes.
const FILE_BYTES_MAX: u64 = 16 << 20;
const DAMAGED: &str = "the file is damaged";

/// One such file.
#[derive(Clone, Copy, Debug)]
pub struct SideFile {
    /// Its name in the data directory.
    pub name: &'static str,
    magic: &'static [u8; 8],
    /// Whether it is synced before it replaces the previous one, so that a power cut leaves one of the two.
    is_synced: bool,
}

impl SideFile {
    /// A day of metrics.
    pub const HISTORY: SideFile = SideFile { name: "history.bin", magic: b"PLDHIST1", is_synced: false };
    /// The recent events.
    pub const EVENTS: SideFile = SideFile { name: "events.bin", magic: b"PLDEVNT1", is_synced: false };
    /// The alerts that fired, and what was notified.
    pub const ALERTS: SideFile = SideFile { name: "alerts.bin", magic: b"PLDALRT1", is_synced: true };
    /// The shards whose last consistency check failed.
    pub const DIFFERENCES: SideFile = SideFile { name: "differences.bin", magic: b"PLDDIFF1", is_synced: true };
    /// Each user's newest client certificate.
    pub const CLIENTS: SideFile = SideFile { name: "clients.bin", magic: b"PLDCLNT1", is_synced: false };
    /// What the node last knew of the time.
    pub(super) const CLOCK: SideFile = SideFile { name: "clock.bin", magic: b"PLDCLCK1", is_synced: true };
    /// The last known addresses of the peers' names.
    pub(crate) const ADDRESSES: SideFile = SideFile { name: "addresses.bin", magic: b"PLDADDR1", is_synced: true };
    pub(super) const ALL: [SideFile; 7] = [
        SideFile::HISTORY,
        SideFile::EVENTS,
        SideFile::ALERTS,
        SideFile::DIFFERENCES,
        SideFile::CLIENTS,
        SideFile::CLOCK,
        SideFile::ADDRESSES,
    ];

    /// Replaces the file, under the active data key if there is one.
    ///
    /// # Errors
    /// Of the file system. The previous file stays.
    pub fn save(self, directory: &Path, keys: &dyn Keys, content: Vec<u8>) -> io::Result<()> {
        let (path, bytes) = (directory.join(self.name), self.seal(content, keys));
        let unfinished = path.with_extension(UNFINISHED);
        let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&unfinished);
        let write = |mut file: File| {
            file.write_all(&bytes).and_then(|()| if self.is_synced { file.sync_data() } else { Ok(()) })
        };
        let written = file.and_then(write).and_then(|()| fs::rename(&unfinished, path));
        written.inspect_err(|_| drop(fs::remove_file(&unfinished)))
    }

    /// The content as `decode` reads it; `None` without a file.
    ///
    /// # Errors
    /// Why the file cannot be used.
    pub fn load<T>(
        self,
        directory: &Path,
        keys: &dyn Keys,
        decode: impl FnOnce(Vec<u8>) -> Option<T>,
    ) -> Result<Option<T>, String> {
        let mut bytes = Vec::new();
        match File::open(directory.join(self.name)).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)) {
            Ok(_) => Ok(Some(decode(self.open(&bytes, keys)?).ok_or(DAMAGED)?)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error.to_string()),
        }
    }

    fn seal(self, mut content: Vec<u8>, keys: &dyn Keys) -> Vec<u8> {
        let (mut id, mut salt) = (KeyId::PLAINTEXT, Salt([0; 16]));
        if let Some(key) = keys.active() {
            (id, salt) = (key.id, keys.salt());
            let tag = key.cipher(self.name, &salt).seal(0, self.magic, &mut content);
            content.extend(tag);
        }
        let mut file = [&self.magic[..], &id.0.to_le_bytes(), &salt.0, &content].concat();
        file.extend(crc32c(&file).to_le_bytes());
        file
    }

    fn open(self, file: &[u8], keys: &dyn Keys) -> Result<Vec<u8>, &'static str> {
        let (body, _) =
            file.split_last_chunk().filter(|(body, crc)| crc32c(body).to_le_bytes() == **crc).ok_or(DAMAGED)?;
        let body = body.strip_prefix(self.magic).ok_or("another release wrote the file")?;
        let (id, body) = body.split_first_chunk().ok_or(DAMAGED)?;
        let (salt, body) = body.split_first_chunk().ok_or(DAMAGED)?;
        let (id, mut content) = (KeyId(u32::from_le_bytes(*id)), body.to_vec());
        if id != KeyId::PLAINTEXT {
            let cipher = keys.get(id).map_err(|_| "the file's data key is gone")?.cipher(self.name, &Salt(*salt));
            let length = cipher.open(0, self.magic, &mut content).map_err(|_| DAMAGED)?.len();
            content.truncate(length);
        }
        Ok(content)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use encryption::{MemKeys, NoKeys};

    #[test]
    fn only_an_intact_file_with_its_key_is_read() {
        let (file, keys, content) = (SideFile::EVENTS, MemKeys::new(1), b"sixteen bytes...".to_vec());
        let plain = file.seal(content.clone(), &keys);
        keys.rotate();
        let sealed = file.seal(content.clone(), &keys);
        keys.rotate();
        assert_eq!([&plain, &sealed].map(|bytes| bytes.windows(16).any(|part| part == content)), [true, false]);
        assert_eq!(file.open(&sealed, &NoKeys), Err("the file's data key is gone"));
        for bytes in [plain, sealed] {
            assert_eq!(file.open(&bytes, &keys).as_ref(), Ok(&content));
            assert!(SideFile::ALERTS.open(&bytes, &keys).is_err());
            for at in 0..bytes.len() {
                let mut flipped = bytes.clone();
                flipped[at] ^= 1;
                assert!(file.open(&flipped, &keys).is_err() && file.open(&bytes[..at], &keys).is_err(), "{at}");
            }
        }
    }
}
