//! Key patterns such as `user:{subject}:*` and `tenant:*:cart-{subject:uuid}-*`.
//!
//! | part | matches |
//! |---|---|
//! | `{subject}` | Up to the next literal byte, if a `*` follows. Otherwise the rest, without an adjacent `:` or `/`, so that `user:{subject}` and `user:{subject}:*` do not overlap. |
//! | `{subject:SHAPE}` | The longest text of that [`Shape`] with which the rest of the key matches |
//! | An inner `*` | One or more bytes, up to the next literal byte |
//! | A final `*` | Anything |
//!
//! Invariant: a key has at most one subject. Stored indexes and sealed backups depend on which, so a pattern's meaning never changes.

#[cfg(test)]
mod tests;

use crate::overlap::{Automaton, Step};
use crate::shape::Shape;
use crate::{SUBJECT_BYTES_MAX, bare};
use std::ops::Range;

const PLACEHOLDER: &str = "{subject}";
const SHAPED_PLACEHOLDER: &str = "{subject:";
/// The search for an overlap is quadratic in this.
const PATTERN_BYTES_MAX: usize = 256;
/// With the next limit, this bounds the time of a match, which every write of a new key spends.
const INNER_WILDCARDS_MAX: usize = 4;
const SEGMENT_BYTES_MAX: usize = 1_024;

/// Maps keys to subjects.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pattern {
    before: Literals,
    shape: Option<Shape>,
    after: Literals,
    /// Without a shape: the byte that no subject contains.
    delimiter: Option<u8>,
    /// Whether it ends in `*`.
    is_open: bool,
}

/// Literal texts with an inner `*` between them. Only the first may be empty.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Literals {
    first: Vec<u8>,
    others: Vec<Vec<u8>>,
}

/// Why a text is not a pattern.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidPattern {
    /// It is too long.
    #[error("a pattern has at most {PATTERN_BYTES_MAX} bytes, and {INNER_WILDCARDS_MAX} times * before its end")]
    TooLong,
    /// It has characters that were probably pasted by mistake.
    #[error("a pattern is not empty, has no control character, and neither begins nor ends with a space or a quote")]
    Blank,
    /// It has no placeholder, or several.
    #[error("a pattern contains {PLACEHOLDER} exactly once")]
    Placeholder,
    /// It names an unknown shape.
    #[error("the shape in {{subject:SHAPE}} is email, uuid, digits or any")]
    Shape,
    /// It has a wildcard before its end, and no placeholder.
    #[error("in a pattern without {PLACEHOLDER}, * is allowed only at the end")]
    InnerWildcard,
    /// Nothing says where the subject or a wildcard ends.
    #[error("a delimiter such as : must stand between {PLACEHOLDER} and *, and between two *")]
    NoDelimiter,
}

/// A pattern without its final `*`, and whether it had one.
pub(crate) fn split_wildcard(text: &str) -> Result<(&str, bool), InvalidPattern> {
    if text.len() > PATTERN_BYTES_MAX {
        return Err(InvalidPattern::TooLong);
    }
    let is_stray = |c: char| c.is_whitespace() || "'\"‘’“”\u{feff}".contains(c);
    if text.is_empty() || text.trim_matches(is_stray) != text || text.contains(char::is_control) {
        return Err(InvalidPattern::Blank);
    }
    Ok(text.strip_suffix('*').map_or((text, false), |body| (body, true)))
}

/// The text before the placeholder, its shape, and the text after it.
fn split_placeholder(body: &str) -> Result<(&str, Option<Shape>, &str), InvalidPattern> {
    if let Some((before, after)) = body.split_once(PLACEHOLDER) {
        return if after.contains(PLACEHOLDER) { Err(InvalidPattern::Placeholder) } else { Ok((before, None, after)) };
    }
    let parts = body.split_once(SHAPED_PLACEHOLDER).filter(|(_, rest)| !rest.contains(SHAPED_PLACEHOLDER));
    let (before, rest) = parts.ok_or(InvalidPattern::Placeholder)?;
    let (name, after) = rest.split_once('}').ok_or(InvalidPattern::Shape)?;
    Ok((before, Some(Shape::named(name).ok_or(InvalidPattern::Shape)?), after))
}

impl Literals {
    fn parse(text: &str) -> Result<Literals, InvalidPattern> {
        let mut parts = text.split('*').map(Vec::from);
        let literals = Literals { first: parts.next().unwrap_or_default(), others: parts.collect() };
        if literals.others.iter().any(Vec::is_empty) { Err(InvalidPattern::NoDelimiter) } else { Ok(literals) }
    }

    /// What follows them at the start of `text`.
    fn strip<'k>(&self, text: &'k [u8]) -> Option<&'k [u8]> {
        self.others.iter().try_fold(text.strip_prefix(&self.first[..])?, |rest, literal| {
            let end = rest.iter().take(SEGMENT_BYTES_MAX + 1).position(|byte| *byte == literal[0]);
            rest[end.filter(|end| *end > 0)?..].strip_prefix(&literal[..])
        })
    }

    fn steps(&self) -> impl Iterator<Item = Step> {
        let others = self.others.iter().flat_map(|literal| {
            std::iter::once(Step::Until(Some(literal[0]))).chain(literal.iter().copied().map(Step::Byte))
        });
        self.first.iter().copied().map(Step::Byte).chain(others)
    }

    fn last(&self) -> &[u8] {
        self.others.last().unwrap_or(&self.first)
    }
}

impl Pattern {
    /// Parses a pattern. Every character but the placeholder and `*` is literal.
    ///
    /// # Errors
    /// The text is not a pattern.
    pub fn parse(text: &str) -> Result<Pattern, InvalidPattern> {
        let (body, is_open) = split_wildcard(text)?;
        let (before, shape, after) = split_placeholder(body)?;
        let (before, after) = (Literals::parse(before)?, Literals::parse(after)?);
        if before.others.len() + after.others.len() > INNER_WILDCARDS_MAX {
            return Err(InvalidPattern::TooLong);
        }
        let next = after.first.first().copied();
        let delimiter = if is_open || !after.others.is_empty() {
            Some(next.ok_or(InvalidPattern::NoDelimiter)?)
        } else {
            next.into_iter().chain(before.last().last().copied()).find(|byte| matches!(byte, b':' | b'/'))
        };
        Ok(Pattern { before, shape, after, delimiter: delimiter.filter(|_| shape.is_none()), is_open })
    }

    /// Whether it has a shape or an inner `*`. Releases before cluster version 25 parse neither.
    #[must_use]
    pub fn is_extended(&self) -> bool {
        self.shape.is_some() || !self.before.others.is_empty() || !self.after.others.is_empty()
    }

    /// The subject of a key, if the key matches. It is never empty.
    #[must_use]
    pub fn subject_of<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        self.locate(key).map(|span| &key[span])
    }

    /// Where the subject stands in a key, if the key matches.
    #[must_use]
    pub fn locate(&self, key: &[u8]) -> Option<Range<usize>> {
        let rest = self.before.strip(key)?;
        let ends_at = |length: &usize| {
            let tail = self.after.strip(&rest[*length..]);
            tail.is_some_and(|tail| self.is_open || tail.is_empty()) && self.admits(&rest[..*length])
        };
        let length = match self.shape {
            _ if !self.has_wildcard_after() => rest.len().checked_sub(self.after.first.len()).filter(ends_at),
            None => rest.iter().position(|byte| Some(*byte) == self.delimiter).filter(ends_at),
            Some(_) => (1..=rest.len().min(SUBJECT_BYTES_MAX)).rev().find(ends_at),
        };
        let start = key.len() - rest.len();
        length.map(|length| start..start + length)
    }

    /// Where a subject may stand in the beginning of a key, such as the bound of a range.
    #[must_use]
    pub fn locate_in_prefix(&self, prefix: &[u8]) -> Option<Range<usize>> {
        let rest = self.before.strip(prefix).filter(|rest| !rest.is_empty())?;
        let length = rest.iter().position(|byte| Some(*byte) == self.delimiter).unwrap_or(rest.len());
        let start = prefix.len() - rest.len();
        self.locate(prefix).or((length > 0).then_some(start..start + length))
    }

    /// Whether some key can have this subject.
    #[must_use]
    pub fn admits(&self, subject: &[u8]) -> bool {
        match self.shape {
            Some(shape) => shape.fits(bare(subject)),
            None => !subject.is_empty() && self.delimiter.is_none_or(|delimiter| !subject.contains(&delimiter)),
        }
    }

    /// The character after the subject, if the subject can contain it too. A key that has it again in place of a `*` then gets a
    /// longer subject.
    #[must_use]
    pub fn ambiguous_delimiter(&self) -> Option<char> {
        let next = String::from_utf8_lossy(&self.after.first).chars().next().filter(|_| self.has_wildcard_after())?;
        self.shape?.continues_after(self.after.first[0]).then_some(next)
    }

    /// A literal such as `{id}` that may have been meant as a wildcard.
    #[must_use]
    pub fn literal_placeholder(&self) -> Option<String> {
        let all = [&self.before, &self.after].into_iter().flat_map(|part| part.others.iter().chain([&part.first]));
        all.filter_map(|literal| str::from_utf8(literal).ok()).find_map(|literal| {
            let mut words = literal.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
            let is_name = |word: &&str| !word.is_empty() && word.bytes().all(|b| b.is_ascii_alphabetic() || b == b'_');
            words.find(is_name).map(|word| format!("{{{word}}}"))
        })
    }

    /// What all of its keys begin with.
    #[must_use]
    pub fn prefix(&self) -> &[u8] {
        &self.before.first
    }

    /// A bound for a search in key order: it is at or after `from`, and the subject has no key in between. `None` if the subject has
    /// no key from there on.
    #[must_use]
    pub fn seek(&self, subject: &[u8], from: &[u8]) -> Option<Vec<u8>> {
        let from =
            Some(from.max(self.prefix())).filter(|from| from.starts_with(self.prefix()) && self.admits(subject))?;
        let Some(rest) = self.before.strip(from) else { return Some(from.to_vec()) };
        let mut head = from[..from.len() - rest.len()].to_vec();
        let first = [&head, subject, &self.after.first].concat();
        if from <= &first[..] || (self.has_wildcard_after() && from.starts_with(&first)) {
            return Some(from.max(&first).to_vec());
        }
        // Other texts in place of a `*` follow. The head ends in a byte of UTF-8, which is below 0xff.
        *head.last_mut().filter(|_| !self.before.others.is_empty())? += 1;
        Some(head)
    }

    /// Whether some key matches both patterns.
    #[must_use]
    pub fn overlaps(&self, other: &Pattern) -> bool {
        let theirs = other.automata();
        self.automata().iter().any(|own| theirs.iter().any(|theirs| own.overlaps(theirs)))
    }

    fn has_wildcard_after(&self) -> bool {
        self.is_open || !self.after.others.is_empty()
    }

    /// One for each spelling of the subject.
    fn automata(&self) -> Vec<Automaton> {
        let spellings = self.shape.map_or(vec![vec![Step::Until(self.delimiter)]], |shape| {
            vec![shape.steps(), [vec![Step::Byte(b'{')], shape.steps(), vec![Step::Byte(b'}')]].concat()]
        });
        let whole = |subject| self.before.steps().chain(subject).chain(self.after.steps()).collect();
        spellings.into_iter().map(|subject| Automaton { steps: whole(subject), is_open: self.is_open }).collect()
    }
}
