//! Reading a file that may hold anything.

use crate::page::{BUCKET_BYTES, ENTRY_BYTES, HEADER_BYTES, IS_BUCKET, Kind, META_BYTES, Meta, u16_at, u32_at, u64_at};
use std::io::{self, Read, Seek, SeekFrom};

/// Sizes of pages that machines have.
const PAGE_BYTES: [u32; 5] = [4096, 8192, 16384, 32768, 65536];
/// Levels of a tree: more cannot be filled.
const LEVELS_MAX: usize = 32;
/// Bytes of a page with all that belongs to it, and of the pages above it, at most: they are held together. etcd takes requests of 1.5 MiB
/// unless told otherwise.
const READ_BYTES_MAX: u64 = 256 << 20;

/// Why a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The system refuses.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// It does not begin as one.
    #[error("it is not an etcd database")]
    Foreign,
    /// A page is not as it should be.
    #[error("it is damaged at page {page}: {damage}")]
    Damaged {
        /// Its number.
        page: u64,
        /// What is wrong.
        damage: Damage,
    },
}

/// What is wrong with a page.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Damage {
    /// Something names a page that the file does not have.
    #[error("there is no such page")]
    Missing,
    /// It does not say what belongs there.
    #[error("its header is wrong")]
    Header,
    /// An entry lies outside of it, or over another.
    #[error("an entry is out of bounds")]
    Entry,
    /// Following the pages leads in a circle.
    #[error("its tree is too deep or has a cycle")]
    Endless,
}

/// A file that is read, bucket by bucket.
pub struct Reader<R> {
    input: R,
    meta: Meta,
    bytes: u64,
}

/// A page of a tree on the way from its root, and which entry comes next.
struct Open {
    number: u64,
    bytes: Vec<u8>,
    next: usize,
    /// Bytes that no entry has had yet.
    left: usize,
}

impl Open {
    fn new(number: u64, bytes: Vec<u8>) -> Open {
        Open { number, left: bytes.len(), bytes, next: 0 }
    }
}

/// What a leaf says: flags, key and value.
type Visit<'v, E> = &'v mut dyn FnMut(u32, &[u8], &[u8]) -> Result<(), E>;

impl<R: Read + Seek> Reader<R> {
    /// Finds out what the file is.
    ///
    /// # Errors
    /// It is none, or cannot be read.
    pub fn open(mut input: R) -> Result<Reader<R>, Error> {
        let bytes = input.seek(SeekFrom::End(0))?;
        let mut found: Option<Meta> = None;
        for at in [0].into_iter().chain(PAGE_BYTES.map(u64::from)) {
            let mut record = [0; META_BYTES];
            if at + (HEADER_BYTES + META_BYTES) as u64 > bytes {
                break;
            }
            input.seek(SeekFrom::Start(at + HEADER_BYTES as u64))?;
            input.read_exact(&mut record)?;
            let meta = Meta::decode(&record)
                .filter(|meta| PAGE_BYTES.contains(&meta.page_bytes) && (at == 0 || at == u64::from(meta.page_bytes)));
            if let Some(meta) = meta
                && found.is_none_or(|found| meta.transaction > found.transaction)
            {
                found = Some(meta);
            }
        }
        let meta = found.ok_or(Error::Foreign)?;
        Ok(Reader { input, meta, bytes })
    }

    /// Bytes of the file that are part of the database; what stands behind them is a digest.
    #[must_use]
    pub fn database_bytes(&self) -> u64 {
        self.meta.pages.saturating_mul(u64::from(self.meta.page_bytes))
    }

    /// Shows the pairs of a bucket in their order; there are none in a bucket that does not exist.
    ///
    /// # Errors
    /// The file's, and those of `visit`.
    pub fn pairs<E: From<Error>>(
        &mut self,
        bucket: &str,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let root = self.page(self.meta.root, READ_BYTES_MAX)?;
        let mut found = None;
        self.walk::<Error>(root, &mut |flags, name, record| {
            if flags & IS_BUCKET != 0 && name == bucket.as_bytes() {
                found = Some(record.to_vec());
            }
            Ok(())
        })?;
        let Some(mut record) = found else { return Ok(()) };
        let damaged = || Error::Damaged { page: self.meta.root, damage: Damage::Entry };
        let root = match u64_at(&record, 0).filter(|_| record.len() >= BUCKET_BYTES).ok_or_else(damaged)? {
            0 => Open::new(self.meta.root, record.split_off(BUCKET_BYTES)),
            page => self.page(page, READ_BYTES_MAX)?,
        };
        self.walk(root, &mut |flags, key, value| if flags & IS_BUCKET == 0 { visit(key, value) } else { Ok(()) })
    }

    fn walk<E: From<Error>>(&mut self, root: Open, visit: Visit<'_, E>) -> Result<(), E> {
        let mut path = vec![root];
        // In a tree every page has one place: together they are no larger than the file, whatever that says of itself.
        let mut left = self.database_bytes().min(self.bytes);
        while let Some(open) = path.last_mut() {
            let (number, at) = (open.number, HEADER_BYTES + ENTRY_BYTES * open.next);
            let damaged = |damage| Error::Damaged { page: number, damage };
            if open.next >= usize::from(u16_at(&open.bytes, 10).ok_or_else(|| damaged(Damage::Header))?) {
                path.pop();
                continue;
            }
            open.next += 1;
            let kind = u16_at(&open.bytes, 8);
            if kind == Some(Kind::Leaf as u16) {
                let (flags, key, value) = leaf_entry(&open.bytes, at).ok_or_else(|| damaged(Damage::Entry))?;
                let rest = open.left.checked_sub(key.len() + value.len());
                open.left = rest.ok_or_else(|| damaged(Damage::Entry))?;
                visit(flags, key, value)?;
            } else if kind == Some(Kind::Branch as u16) {
                let below = u64_at(&open.bytes, at + 8).ok_or_else(|| damaged(Damage::Entry))?;
                if path.len() >= LEVELS_MAX {
                    return Err(damaged(Damage::Endless).into());
                }
                let held: u64 = path.iter().map(|open| open.bytes.len() as u64).sum();
                let below = self.page(below, READ_BYTES_MAX.saturating_sub(held))?;
                left = left.checked_sub(below.bytes.len() as u64).ok_or_else(|| damaged(Damage::Endless))?;
                path.push(below);
            } else {
                return Err(damaged(Damage::Header).into());
            }
        }
        Ok(())
    }

    /// A page with all that belongs to it, if that is no more than `bytes_max`.
    fn page(&mut self, number: u64, bytes_max: u64) -> Result<Open, Error> {
        let damaged = |damage| Error::Damaged { page: number, damage };
        let page_bytes = u64::from(self.meta.page_bytes);
        let at = number.checked_mul(page_bytes).filter(|at| number < self.meta.pages && *at < self.bytes);
        let at = at.ok_or_else(|| damaged(Damage::Missing))?;
        let mut header = [0; HEADER_BYTES];
        self.input.seek(SeekFrom::Start(at))?;
        self.input.read_exact(&mut header)?;
        let further = u64::from(u32_at(&header, 12).unwrap_or_default());
        let len = (further + 1) * page_bytes;
        if u64_at(&header, 0) != Some(number) || len > bytes_max {
            return Err(damaged(Damage::Header));
        }
        if at + len > self.bytes {
            return Err(damaged(Damage::Missing));
        }
        let mut bytes = vec![0; len as usize];
        bytes[..HEADER_BYTES].copy_from_slice(&header);
        self.input.read_exact(&mut bytes[HEADER_BYTES..])?;
        Ok(Open::new(number, bytes))
    }
}

fn leaf_entry(page: &[u8], at: usize) -> Option<(u32, &[u8], &[u8])> {
    let number = |n: usize| u32_at(page, at + 4 * n);
    let key = at.checked_add(number(1)? as usize)?;
    let value = key.checked_add(number(2)? as usize)?;
    let end = value.checked_add(number(3)? as usize)?;
    Some((number(0)?, page.get(key..value)?, page.get(value..end)?))
}
