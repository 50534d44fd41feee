//! A temporary file that is encrypted in blocks, and can be read and written at any offset.
//!
//! ```text
//!   salt (16) ‖ tag (16) │ counter (8) ‖ ciphertext ‖ tag (16) │ … │ the last block may be shorter
//! ```
//!
//! Every write of a block takes the next counter, so overwriting repeats no nonce. A block is authenticated with its number.

use crate::{Cipher, Keys, Salt, TAG_BYTES, ThrowawayKey};
use std::fmt;
use std::io::{self, Read, Seek, SeekFrom, Write};

const PURPOSE: &str = "temporary file";
const HEADER_BYTES: u64 = 32;
const COUNTER_BYTES: usize = 8;
/// Plaintext in a full block.
const BLOCK_BYTES: u64 = 16 << 10;
const OVERHEAD_BYTES: u64 = (COUNTER_BYTES + TAG_BYTES) as u64;

/// The plaintext of `F`. Written bytes reach `F` when another block is used, or at `flush`; dropping does not flush.
pub struct SealedFile<F> {
    inner: F,
    cipher: Cipher,
    /// The last counter that was used; `None` for a file that is only read.
    counter: Option<u64>,
    length: u64,
    position: u64,
    /// The number of the block in `block`.
    number: Option<u64>,
    block: Vec<u8>,
    is_dirty: bool,
}

impl<F> fmt::Debug for SealedFile<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SealedFile({} bytes)", self.length)
    }
}

impl<F: Read + Write + Seek> SealedFile<F> {
    /// Starts an empty file.
    ///
    /// # Errors
    /// Those of `inner`.
    pub fn create(mut inner: F, key: &ThrowawayKey) -> io::Result<SealedFile<F>> {
        let salt = key.salt();
        let cipher = key.key().cipher(PURPOSE, &salt);
        inner.write_all(&[salt.0, cipher.seal(0, &[], &mut [])].concat())?;
        Ok(SealedFile::new(inner, cipher, Some(0), 0))
    }

    /// Opens for reading a file that `key` sealed. Any other file is given back, at its start.
    ///
    /// # Errors
    /// Those of `inner`.
    pub fn open(mut inner: F, key: &ThrowawayKey) -> io::Result<Result<SealedFile<F>, F>> {
        let mut header = Vec::new();
        (&mut inner).take(HEADER_BYTES).read_to_end(&mut header)?;
        let cipher = header.split_first_chunk_mut().and_then(|(salt, tag)| {
            Some(key.key().cipher(PURPOSE, &Salt(*salt))).filter(|cipher| cipher.open(0, &[], tag).is_ok())
        });
        let Some(cipher) = cipher else { return inner.rewind().map(|()| Err(inner)) };
        let stored = inner.seek(SeekFrom::End(0))?.saturating_sub(HEADER_BYTES);
        let length = stored.saturating_sub(stored.div_ceil(BLOCK_BYTES + OVERHEAD_BYTES) * OVERHEAD_BYTES);
        Ok(Ok(SealedFile::new(inner, cipher, None, length)))
    }

    /// Bytes of plaintext.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.length
    }

    fn new(inner: F, cipher: Cipher, counter: Option<u64>, length: u64) -> SealedFile<F> {
        SealedFile { inner, cipher, counter, length, position: 0, number: None, block: Vec::new(), is_dirty: false }
    }

    fn seek_block(&mut self, number: u64) -> io::Result<()> {
        self.inner.seek(SeekFrom::Start(HEADER_BYTES + number * (BLOCK_BYTES + OVERHEAD_BYTES))).map(drop)
    }

    /// Loads the block that holds `position`, which is not beyond the end. Returns the offset in that block.
    fn load(&mut self) -> io::Result<usize> {
        let number = self.position / BLOCK_BYTES;
        if self.number != Some(number) {
            self.store()?;
            self.number = None;
            self.block.clear();
            let length = (self.length - number * BLOCK_BYTES).min(BLOCK_BYTES) as usize;
            if length > 0 {
                let mut counter = [0; COUNTER_BYTES];
                self.block.resize(length + TAG_BYTES, 0);
                self.seek_block(number)?;
                self.inner.read_exact(&mut counter)?;
                self.inner.read_exact(&mut self.block)?;
                let opened = self.cipher.open(u64::from_le_bytes(counter), &number.to_le_bytes(), &mut self.block);
                opened.map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "a temporary file is damaged"))?;
                self.block.truncate(length);
            }
            self.number = Some(number);
        }
        Ok((self.position % BLOCK_BYTES) as usize)
    }

    fn store(&mut self) -> io::Result<()> {
        let (true, Some(number), Some(counter)) = (self.is_dirty, self.number, &mut self.counter) else {
            return Ok(());
        };
        *counter += 1;
        let mut stored = [&counter.to_le_bytes()[..], &self.block, &[0; TAG_BYTES]].concat();
        let (data, tag) = stored[COUNTER_BYTES..].split_at_mut(self.block.len());
        tag.copy_from_slice(&self.cipher.seal(*counter, &number.to_le_bytes(), data));
        self.seek_block(number)?;
        self.inner.write_all(&stored)?;
        self.is_dirty = false;
        Ok(())
    }
}

impl<F: Read + Write + Seek> Read for SealedFile<F> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.position >= self.length {
            return Ok(0);
        }
        let offset = self.load()?;
        let count = (&self.block[offset..]).read(out)?;
        self.position += count as u64;
        Ok(count)
    }
}

impl<F: Read + Write + Seek> Write for SealedFile<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.counter.is_none() || self.position > self.length {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "a write to a reopened file, or beyond the end"));
        }
        let offset = self.load()?;
        let count = bytes.len().min(BLOCK_BYTES as usize - offset);
        self.block.resize(self.block.len().max(offset + count), 0);
        self.block[offset..offset + count].copy_from_slice(&bytes[..count]);
        self.is_dirty |= count > 0;
        self.position += count as u64;
        self.length = self.length.max(self.position);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.store()?;
        self.inner.flush()
    }
}

impl<F> Seek for SealedFile<F> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::End(offset) => self.length.checked_add_signed(offset),
            SeekFrom::Current(offset) => self.position.checked_add_signed(offset),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Cursor;
    use stdx::Rng;

    fn read_all(mut file: impl Read) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).map(|_| bytes)
    }

    #[test]
    fn it_behaves_as_a_plain_file() {
        let key = ThrowawayKey::new([1; 32]);
        for seed in 0..20 {
            let (mut rng, mut plain) = (Rng::new(seed), Cursor::new(Vec::new()));
            let mut sealed = SealedFile::create(Cursor::new(Vec::new()), &key).unwrap();
            for step in 0..seed as u8 * 3 {
                let end = plain.get_ref().len() as u64;
                let at = SeekFrom::Start(if rng.one_in(2) { end } else { rng.below(end + 1) });
                assert_eq!(sealed.seek(at).unwrap(), plain.seek(at).unwrap());
                let count = if rng.one_in(2) { BLOCK_BYTES } else { rng.below(3 * BLOCK_BYTES) };
                if rng.one_in(3) {
                    assert_eq!(
                        read_all((&mut sealed).take(count)).unwrap(),
                        read_all((&mut plain).take(count)).unwrap()
                    );
                } else {
                    let bytes = vec![step; count as usize];
                    sealed.write_all(&bytes).and_then(|()| plain.write_all(&bytes)).unwrap();
                }
            }
            sealed.flush().unwrap();
            let stored = sealed.inner.into_inner();
            assert!(!stored[16..].windows(16).any(|window| window.iter().all(|byte| *byte == window[0])));
            let reopened = SealedFile::open(Cursor::new(stored), &key).unwrap().unwrap();
            assert_eq!(read_all(reopened).unwrap(), plain.into_inner());
        }
    }

    #[test]
    fn other_files_are_given_back_and_changes_are_found() {
        let key = ThrowawayKey::new([1; 32]);
        let mut sealed = SealedFile::create(Cursor::new(Vec::new()), &key).unwrap();
        sealed.write_all(b"secret").and_then(|()| sealed.flush()).unwrap();
        let mut stored = sealed.inner.into_inner();
        for other in [Vec::new(), stored.clone()] {
            let given = SealedFile::open(Cursor::new(other.clone()), &ThrowawayKey::new([2; 32])).unwrap().unwrap_err();
            assert_eq!(read_all(given).unwrap(), other);
        }
        stored[42] ^= 1;
        let mut reopened = SealedFile::open(Cursor::new(stored), &key).unwrap().unwrap();
        assert!(reopened.write_all(b"x").is_err());
        assert_eq!(read_all(reopened).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
