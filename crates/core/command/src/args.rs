//! The words of a command.

use crate::{KeyPosition, Slot};
use bytes::Bytes;
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// The words of a command, the name first, exactly as the client sent them.
///
/// Clones share one allocation, so the connection, the dispatcher and the worker can each keep a command for one atomic
/// operation, and the types that carry it stay small. Changing a word copies the list if it is shared.
#[derive(Clone, Default)]
pub struct Args {
    words: Words,
    summary: Summary,
}

/// The words alone, which take less space to keep.
pub type Words = Arc<[Bytes]>;

/// What the parser has found out about the words, for routing, queues, prefetching and evaluation. It takes 8 bytes; options would take 16.
#[derive(Clone, Copy)]
struct Summary {
    /// The position of the word after the name, if that is the first key.
    slot: Slot,
    hash: u32,
    /// The size of the words; 0 if it is unknown or larger.
    bytes: u16,
}

const NO_SLOT: Slot = Slot(u16::MAX);

impl Default for Summary {
    #[inline]
    fn default() -> Summary {
        Summary { slot: NO_SLOT, hash: 0, bytes: 0 }
    }
}

impl Args {
    /// Another handle to its words.
    #[inline]
    #[must_use]
    pub fn words(&self) -> Words {
        self.words.clone()
    }

    /// The size of its words.
    #[inline]
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        if self.summary.bytes > 0 { self.summary.bytes.into() } else { size_of_words(&self.words) }
    }

    /// Returns the size of its words, and keeps it.
    #[inline]
    pub(crate) fn measure(&mut self) -> usize {
        let bytes = self.words.iter().map(Bytes::len).sum();
        self.summary.bytes = u16::try_from(bytes).unwrap_or(0);
        bytes
    }

    /// Hashes the word after the name, which must exist.
    #[inline]
    pub(crate) fn locate_key(&mut self) {
        KeyPosition { slot: self.summary.slot, hash: self.summary.hash } = KeyPosition::of(&self.words[1]);
    }

    /// The first key and its position, if the parser has hashed it.
    #[inline]
    #[must_use]
    pub fn located_key(&self) -> Option<(&[u8], KeyPosition)> {
        let Summary { slot, hash, .. } = self.summary;
        Some((&self.words.get(1).filter(|_| slot != NO_SLOT)?[..], KeyPosition { slot, hash }))
    }
}

#[cold]
fn size_of_words(words: &[Bytes]) -> usize {
    words.iter().map(Bytes::len).sum()
}

impl PartialEq for Args {
    fn eq(&self, other: &Args) -> bool {
        self.words == other.words
    }
}

impl Eq for Args {}

impl Deref for Args {
    type Target = [Bytes];

    #[inline]
    fn deref(&self) -> &[Bytes] {
        &self.words
    }
}

impl DerefMut for Args {
    fn deref_mut(&mut self) -> &mut [Bytes] {
        self.summary = Summary::default();
        Arc::make_mut(&mut self.words)
    }
}

impl FromIterator<Bytes> for Args {
    #[inline]
    fn from_iter<I: IntoIterator<Item = Bytes>>(words: I) -> Args {
        Args { words: words.into_iter().collect(), summary: Summary::default() }
    }
}

/// Cheaper than collecting, because the size of the allocation is known.
impl<const N: usize> From<[Bytes; N]> for Args {
    #[inline]
    fn from(words: [Bytes; N]) -> Args {
        Args { words: Arc::new(words), summary: Summary::default() }
    }
}

impl From<Words> for Args {
    fn from(words: Words) -> Args {
        Args { words, summary: Summary::default() }
    }
}

impl From<Vec<Bytes>> for Args {
    fn from(words: Vec<Bytes>) -> Args {
        Args { words: words.into(), summary: Summary::default() }
    }
}

impl<'a> IntoIterator for &'a Args {
    type Item = &'a Bytes;
    type IntoIter = std::slice::Iter<'a, Bytes>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl fmt::Debug for Args {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.words.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changing_a_word_leaves_clones_alone() {
        let original = Args::from_iter(["AUTH", "secret"].map(Bytes::from));
        let mut changed = original.clone();
        assert_eq!(changed.as_ptr(), original.as_ptr());
        changed[1] = Bytes::from("(redacted)");
        assert_eq!((&original[1][..], &changed[1][..]), (&b"secret"[..], &b"(redacted)"[..]));
    }

    #[test]
    fn a_changed_key_is_hashed_again() {
        let mut command = crate::Command::parse(Args::from_iter(["GET", "old"].map(Bytes::from))).unwrap();
        assert_eq!(command.args.located_key(), Some((&b"old"[..], KeyPosition::of(b"old"))));
        command.args[1] = Bytes::from("new");
        assert_eq!(command.locate_first_key(), Some((&b"new"[..], KeyPosition::of(b"new"))));
    }

    #[test]
    fn the_size_follows_a_changed_word_of_any_length() {
        let mut command = crate::Command::parse(Args::from_iter(["SET", "k", "v"].map(Bytes::from))).unwrap();
        for length in [2, 65_531, 65_532, 65_533, 0] {
            command.args[2] = vec![0; length].into();
            assert_eq!(command.size_bytes(), 4 + length);
            command = crate::Command::parse(command.args).unwrap();
            assert_eq!(command.size_bytes(), 4 + length);
        }
    }
}
