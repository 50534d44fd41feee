//! Writing a file from its beginning to its end.

use crate::PAGE_BYTES;
use crate::page::{BUCKET_BYTES, ENTRY_BYTES, Entries, IS_BUCKET, Kind, Meta, header};
use std::collections::BTreeMap;
use std::io::{self, Seek, SeekFrom, Write};

/// Where the free pages are listed.
const FREE_PAGE: u64 = 2;
/// The first page that is part of a tree.
const FIRST_PAGE: u64 = 3;
/// A bucket with one leaf of no more bytes lies in the tree of buckets itself.
const INLINE_BYTES_MAX: usize = PAGE_BYTES / 4;
/// A branch with fewer entries is not divided: each half needs two of them.
const DIVIDED_MIN: usize = 4;

/// A file that is being written. What it is given goes out at once; nothing can be read of it before [`Writer::finish`].
pub struct Writer<W> {
    pages: Pages<W>,
    /// What the tree of buckets will say of each.
    buckets: BTreeMap<Vec<u8>, Vec<u8>>,
}

struct Pages<W> {
    out: W,
    next: u64,
}

/// A bucket that is being filled.
pub struct Bucket<'w, W> {
    writer: &'w mut Writer<W>,
    name: Vec<u8>,
    tree: Tree,
    last: Vec<u8>,
}

/// A B+tree that grows from below: the page of each level that is not full yet.
#[derive(Default)]
struct Tree {
    leaf: Entries,
    /// From the lowest to the highest.
    branches: Vec<Entries>,
}

impl<W: Write + Seek> Writer<W> {
    /// Begins a file; `out` is empty.
    ///
    /// # Errors
    /// Those of `out`, here and in what follows.
    pub fn new(mut out: W) -> io::Result<Writer<W>> {
        // The first pages can be written only when all others are.
        out.write_all(&[0; PAGE_BYTES * FIRST_PAGE as usize])?;
        Ok(Writer { pages: Pages { out, next: FIRST_PAGE }, buckets: BTreeMap::new() })
    }

    /// Begins a bucket. One that was there under this name is forgotten.
    pub fn bucket(&mut self, name: &str) -> Bucket<'_, W> {
        Bucket { writer: self, name: name.as_bytes().to_vec(), tree: Tree::default(), last: Vec::new() }
    }

    /// Completes the file, and says how many bytes it has.
    ///
    /// # Errors
    /// Those of `out`.
    pub fn finish(mut self) -> io::Result<(W, u64)> {
        let mut tree = Tree::default();
        for (name, bucket) in &self.buckets {
            tree.put(&mut self.pages, u64::from(IS_BUCKET), name, bucket)?;
        }
        let root = tree.end(&mut self.pages)?;
        let Pages { mut out, next: pages } = self.pages;
        out.seek(SeekFrom::Start(0))?;
        for page in 0..FREE_PAGE {
            let meta = Meta { page_bytes: PAGE_BYTES as u32, root, free: FREE_PAGE, pages, transaction: page };
            out.write_all(&filled(&[&header(page, Kind::Meta, 0, 0)[..], &meta.encode()].concat()))?;
        }
        out.write_all(&header(FREE_PAGE, Kind::Free, 0, 0))?;
        out.seek(SeekFrom::End(0))?;
        out.flush()?;
        Ok((out, pages * PAGE_BYTES as u64))
    }
}

/// One page with these bytes at its beginning.
fn filled(bytes: &[u8]) -> [u8; PAGE_BYTES] {
    let mut page = [0; PAGE_BYTES];
    page[..bytes.len()].copy_from_slice(bytes);
    page
}

impl<W: Write + Seek> Bucket<'_, W> {
    /// Adds a pair. Keys ascend, and none is empty.
    ///
    /// # Errors
    /// `InvalidInput` when the key does not come behind all others; else those of the file.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        if key <= &self.last[..] {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the keys of a bucket have to ascend"));
        }
        self.last.clear();
        self.last.extend_from_slice(key);
        self.tree.put(&mut self.writer.pages, 0, key, value)
    }

    /// Ends the bucket.
    ///
    /// # Errors
    /// Those of the file.
    pub fn end(self) -> io::Result<()> {
        let Bucket { writer, name, tree, .. } = self;
        let record = if tree.branches.is_empty() && tree.leaf.bytes() <= INLINE_BYTES_MAX {
            [&[0; BUCKET_BYTES][..], &tree.leaf.encode(0, Kind::Leaf, 0)].concat()
        } else {
            let root = tree.end(&mut writer.pages)?;
            [root.to_le_bytes(), [0; 8]].concat()
        };
        writer.buckets.insert(name, record);
        Ok(())
    }
}

impl<W: Write> Pages<W> {
    /// Writes a page, and as many behind it as it needs; gives its number.
    fn write(&mut self, kind: Kind, entries: &Entries) -> io::Result<u64> {
        let (page, pages) = (self.next, entries.bytes().div_ceil(PAGE_BYTES));
        let mut bytes = entries.encode(page, kind, pages - 1);
        bytes.resize(pages * PAGE_BYTES, 0);
        self.out.write_all(&bytes)?;
        self.next += pages as u64;
        Ok(page)
    }
}

impl Tree {
    fn put<W: Write>(&mut self, pages: &mut Pages<W>, flags: u64, key: &[u8], value: &[u8]) -> io::Result<()> {
        let is_full = self.leaf.bytes() + ENTRY_BYTES + key.len() + value.len() > PAGE_BYTES;
        if is_full && self.leaf.len() > 0 {
            self.end_leaf(pages)?;
        }
        self.leaf.push(flags, key, value);
        Ok(())
    }

    fn end_leaf<W: Write>(&mut self, pages: &mut Pages<W>) -> io::Result<()> {
        let leaf = std::mem::take(&mut self.leaf);
        let page = pages.write(Kind::Leaf, &leaf)?;
        self.add(pages, 0, page, leaf.first())
    }

    /// Names a page in the branch above it, which may thereby become full and be named in turn.
    fn add<W: Write>(&mut self, pages: &mut Pages<W>, mut level: usize, mut page: u64, first: &[u8]) -> io::Result<()> {
        let mut first = first.to_vec();
        loop {
            if level == self.branches.len() {
                self.branches.push(Entries::default());
            }
            let branch = &mut self.branches[level];
            let is_full = branch.bytes() + ENTRY_BYTES + first.len() > PAGE_BYTES;
            if !is_full || branch.len() < DIVIDED_MIN {
                branch.push(page, &first, &[]);
                return Ok(());
            }
            // The last one begins the next branch together with the one that comes: none may have a single entry.
            let kept = branch.pop();
            let full = std::mem::take(branch);
            kept.iter().for_each(|(page, key)| branch.push(*page, key, &[]));
            branch.push(page, &first, &[]);
            page = pages.write(Kind::Branch, &full)?;
            first = full.first().to_vec();
            level += 1;
        }
    }

    /// Writes what is not full, too, and gives the page where the tree begins.
    fn end<W: Write>(mut self, pages: &mut Pages<W>) -> io::Result<u64> {
        if self.branches.is_empty() {
            return pages.write(Kind::Leaf, &self.leaf);
        }
        self.end_leaf(pages)?;
        let mut level = 0;
        loop {
            let branch = std::mem::take(&mut self.branches[level]);
            let page = pages.write(Kind::Branch, &branch)?;
            level += 1;
            if level == self.branches.len() {
                return Ok(page);
            }
            self.add(pages, level, page, branch.first())?;
        }
    }
}
