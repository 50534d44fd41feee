//! The framing of tables and manifests: headers, stored blocks and footers. Drawn in `docs/internals/engine.md`.
//!
//! Numbers are little-endian. Checksums are XXH3 and cover the ciphertext, so a block that has its checksum and fails authentication was
//! read with the wrong key.

use super::block::{take_length, take_varint};
use encryption::{Cipher, KeyError, KeyId, Keys, Salt, TAG_BYTES};
use stdx::codec::Put;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The version of tables, and of a manifest without records.
pub(super) const FORMAT_VERSION: u32 = 1;
/// The version of a manifest with records. Higher versions are refused.
pub(super) const RECORDS_VERSION: u32 = 2;
pub(super) const HEADER_BYTES: usize = 40;
pub(super) const FOOTER_BYTES: usize = 32;
const CHECKSUM_BYTES: usize = 8;
/// The last byte of a block's plaintext. Persisted.
const UNCOMPRESSED: u8 = 0;
const LZ4: u8 = 1;
/// A block is stored compressed if that saves this part (1/n) of it.
const SAVING_PART: usize = 8;
/// After a block that did not compress, this many are stored without an attempt.
const BLOCKS_SKIPPED: u32 = 7;
/// LZ4 cannot compress by more than this factor.
const LZ4_RATIO_MAX: usize = 256;

/// The first bytes of a file.
pub(super) type Magic = [u8; 8];
pub(super) const TABLE_MAGIC: Magic = *b"POLDRTBL";
pub(super) const MANIFEST_MAGIC: Magic = *b"POLDRMAN";

/// Why stored bytes cannot be decoded.
#[derive(Debug)]
pub(super) enum Flaw {
    /// They are corrupt.
    Damaged,
    /// They are intact, and of this later format version.
    Newer(u32),
    /// They are intact, and their key is missing or wrong.
    Key(KeyError),
}

/// The location of a stored block in its file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Handle {
    pub(super) offset: u64,
    pub(super) len: usize,
}

impl Handle {
    pub(super) fn put(self, out: &mut Vec<u8>) {
        out.put_varint(self.offset);
        out.put_varint(self.len as u64);
    }

    pub(super) fn take(bytes: &mut &[u8]) -> Option<Handle> {
        Some(Handle { offset: take_varint(bytes)?, len: take_length(bytes)? })
    }
}

/// Compresses blocks, and backs off while that saves little.
#[derive(Default)]
pub(super) struct Compressor {
    buffer: Vec<u8>,
    skip: u32,
}

impl Compressor {
    pub(super) fn compress(&mut self, block: &[u8]) -> Option<&[u8]> {
        if self.skip > 0 {
            self.skip -= 1;
            return None;
        }
        let needed = lz4_flex::block::get_maximum_output_size(block.len());
        self.buffer.resize(needed.max(self.buffer.len()), 0);
        let len = lz4_flex::block::compress_into(block, &mut self.buffer).ok()?;
        if len > block.len() - block.len() / SAVING_PART {
            self.skip = BLOCKS_SKIPPED;
            return None;
        }
        Some(&self.buffer[..len])
    }
}

/// Encodes and decodes the blocks of one file. A file is written once and has a salt of its own, so a block's offset serves as its nonce.
pub(super) struct Codec {
    pub(super) key: KeyId,
    salt: Salt,
    cipher: Option<Cipher>,
}

impl Codec {
    const PURPOSE: &str = "engine";
    const PLAINTEXT: Codec = Codec { key: KeyId::PLAINTEXT, salt: Salt([0; 16]), cipher: None };

    /// The codec of a new file.
    pub(super) fn new(keys: &dyn Keys) -> Codec {
        keys.active().map_or(Codec::PLAINTEXT, |key| {
            let salt = keys.salt();
            Codec { key: key.id, salt, cipher: Some(key.cipher(Codec::PURPOSE, &salt)) }
        })
    }

    /// A placeholder codec for a file that is never decoded.
    pub(super) fn unusable(key: KeyId) -> Codec {
        Codec { key, ..Codec::PLAINTEXT }
    }

    pub(super) fn header(&self, magic: Magic, version: u32) -> Vec<u8> {
        with_checksum([&magic[..], &version.to_le_bytes(), &self.key.0.to_le_bytes(), &self.salt.0].concat())
    }

    /// The codec of an existing file.
    pub(super) fn from_header(header: &[u8], magic: Magic, keys: &dyn Keys) -> Result<Codec, Flaw> {
        let fields = || {
            let (version, rest) = checked(header, 0)?.strip_prefix(&magic)?.split_first_chunk()?;
            let (key, salt) = rest.split_first_chunk()?;
            Some((u32::from_le_bytes(*version), KeyId(u32::from_le_bytes(*key)), Salt(salt.try_into().ok()?)))
        };
        let newest = if magic == MANIFEST_MAGIC { RECORDS_VERSION } else { FORMAT_VERSION };
        match fields().ok_or(Flaw::Damaged)? {
            (version, ..) if version > newest => Err(Flaw::Newer(version)),
            (_, KeyId::PLAINTEXT, _) => Ok(Codec::PLAINTEXT),
            (_, key, salt) => {
                let cipher = keys.get(key).map_err(Flaw::Key)?.cipher(Codec::PURPOSE, &salt);
                Ok(Codec { key, salt, cipher: Some(cipher) })
            }
        }
    }

    /// Appends to `out` the stored form of a block that goes to `offset`, and returns its checksum.
    pub(super) fn encode(
        &self,
        block: &[u8],
        offset: u64,
        compressor: Option<&mut Compressor>,
        out: &mut Vec<u8>,
    ) -> u64 {
        let start = out.len();
        if let Some(compressed) = compressor.and_then(|compressor| compressor.compress(block)) {
            out.extend_from_slice(compressed);
            out.extend((block.len() as u32).to_le_bytes());
            out.push(LZ4);
        } else {
            out.extend_from_slice(block);
            out.push(UNCOMPRESSED);
        }
        if let Some(cipher) = &self.cipher {
            let tag = cipher.seal(offset, &[], &mut out[start..]);
            out.extend(tag);
        }
        let checksum = xxh3_64(&out[start..]) ^ offset;
        out.extend(checksum.to_le_bytes());
        checksum
    }

    /// The block that is stored at `offset` as `stored`.
    pub(super) fn decode(&self, mut stored: Vec<u8>, offset: u64) -> Result<Vec<u8>, Flaw> {
        let mut len = checked(&stored, offset).ok_or(Flaw::Damaged)?.len();
        if let Some(cipher) = &self.cipher {
            let wrong = |_| Flaw::Key(KeyError::Wrong(format!("data key {} is not the one that sealed it", self.key)));
            cipher.open(offset, &[], &mut stored[..len]).map_err(wrong)?;
            len -= TAG_BYTES;
        }
        stored.truncate(len);
        match stored.pop() {
            Some(UNCOMPRESSED) => Ok(stored),
            Some(LZ4) => decompress(&stored).ok_or(Flaw::Damaged),
            _ => Err(Flaw::Damaged),
        }
    }
}

fn decompress(bytes: &[u8]) -> Option<Vec<u8>> {
    let (compressed, len) = bytes.split_last_chunk()?;
    let len = Some(u32::from_le_bytes(*len) as usize).filter(|len| len / LZ4_RATIO_MAX <= compressed.len())?;
    let mut block = vec![0; len];
    (lz4_flex::block::decompress_into(compressed, &mut block).ok()? == len).then_some(block)
}

fn with_checksum(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.extend(xxh3_64(&bytes).to_le_bytes());
    bytes
}

/// `bytes` without the checksum at their end, if it matches. The offset is part of it, so a block that went to the wrong place fails.
fn checked(bytes: &[u8], offset: u64) -> Option<&[u8]> {
    let (bytes, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>()?;
    (xxh3_64(bytes) ^ offset == u64::from_le_bytes(*checksum)).then_some(bytes)
}

/// The end of a table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Footer {
    pub(super) root: Handle,
    /// A hash over the checksums of all blocks. The manifest repeats it, so that another table under the same name is noticed.
    pub(super) digest: u64,
}

impl Footer {
    /// The digest after one more block.
    pub(super) fn digest_with(digest: u64, checksum: u64) -> u64 {
        xxh3_64_with_seed(&checksum.to_le_bytes(), digest)
    }

    pub(super) fn encode(self) -> Vec<u8> {
        with_checksum([self.root.offset, self.root.len as u64, self.digest].map(u64::to_le_bytes).concat())
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Footer> {
        let ([offset, len, digest], []) = checked(bytes, 0)?.as_chunks() else { return None };
        let [offset, len, digest] = [*offset, *len, *digest].map(u64::from_le_bytes);
        Some(Footer { root: Handle { offset, len: usize::try_from(len).ok()? }, digest })
    }
}
