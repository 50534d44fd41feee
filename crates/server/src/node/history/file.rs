//! The file of the history.
//!
//! ```text
//!   magic and version (8) │ data key, 0 for none (4) │ salt (16) │ timeline │ tag, if encrypted (16) │ CRC-32C of all before (4)
//! ```
//!
//! It is replaced without a sync: the checksum detects what a crash leaves.

use super::timeline::Timeline;
use crate::datadir::UNFINISHED;
use encryption::{KeyId, Keys, Salt};
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use stdx::crc::crc32c;

const MAGIC: &[u8; 8] = b"PLDHIST1";
const PURPOSE: &str = "history";
/// More than the largest timeline takes.
const FILE_BYTES_MAX: u64 = 2 << 20;

/// The file's bytes for an encoded timeline.
pub fn seal(mut timeline: Vec<u8>, keys: &dyn Keys) -> Vec<u8> {
    let (mut id, mut salt) = (KeyId::PLAINTEXT, Salt([0; 16]));
    if let Some(key) = keys.active() {
        (id, salt) = (key.id, keys.salt());
        let tag = key.cipher(PURPOSE, &salt).seal(0, MAGIC, &mut timeline);
        timeline.extend(tag);
    }
    let mut file = [&MAGIC[..], &id.0.to_le_bytes(), &salt.0, &timeline].concat();
    file.extend(crc32c(&file).to_le_bytes());
    file
}

fn open(file: &[u8], keys: &dyn Keys) -> Result<Timeline, &'static str> {
    const DAMAGED: &str = "the file is damaged";
    let (body, _) = file.split_last_chunk().filter(|(body, crc)| crc32c(body).to_le_bytes() == **crc).ok_or(DAMAGED)?;
    let body = body.strip_prefix(MAGIC).ok_or("another release wrote the file")?;
    let (id, body) = body.split_first_chunk().ok_or(DAMAGED)?;
    let (salt, body) = body.split_first_chunk().ok_or(DAMAGED)?;
    let (id, mut timeline) = (KeyId(u32::from_le_bytes(*id)), body.to_vec());
    if id != KeyId::PLAINTEXT {
        let key = keys.get(id).map_err(|_| "the file's data key is gone")?;
        let length = key.cipher(PURPOSE, &Salt(*salt)).open(0, MAGIC, &mut timeline).map_err(|_| DAMAGED)?.len();
        timeline.truncate(length);
    }
    Timeline::decode(timeline).map_err(|_| DAMAGED)
}

/// The saved timeline; `None` without a file.
///
/// # Errors
/// Why the file cannot be used.
pub fn read(path: &Path, keys: &dyn Keys) -> Result<Option<Timeline>, String> {
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)) {
        Ok(_) => open(&bytes, keys).map(Some).map_err(str::to_owned),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.to_string()),
    }
}

/// Replaces the file.
///
/// # Errors
/// Of the file system. The previous file stays.
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let unfinished = path.with_extension(UNFINISHED);
    let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&unfinished);
    let written = file.and_then(|mut file| file.write_all(bytes)).and_then(|()| fs::rename(&unfinished, path));
    written.inspect_err(|_| drop(fs::remove_file(&unfinished)))
}

#[cfg(test)]
mod tests {
    use super::super::timeline::Sample;
    use super::*;
    use encryption::{MemKeys, NoKeys};
    use stdx::WallMs;

    #[test]
    fn only_an_intact_file_with_its_key_is_read() {
        let mut timeline = Timeline::default();
        timeline.add(WallMs(123_456), &Sample { elapsed_ms: 1_000, connections: 7, ..Sample::default() });
        let (keys, encoded) = (MemKeys::new(1), timeline.encode());
        let plain = seal(encoded.clone(), &keys);
        keys.rotate();
        let sealed = seal(encoded.clone(), &keys);
        keys.rotate();
        assert_eq!([&plain, &sealed].map(|file| file.windows(16).any(|part| part == &encoded[..16])), [true, false]);
        assert_eq!(open(&sealed, &NoKeys), Err("the file's data key is gone"));
        for file in [plain, sealed] {
            assert_eq!(open(&file, &keys).as_ref(), Ok(&timeline));
            for at in 0..file.len() {
                let mut flipped = file.clone();
                flipped[at] ^= 1;
                assert!(open(&flipped, &keys).is_err() && open(&file[..at], &keys).is_err(), "{at}");
            }
        }
    }
}
