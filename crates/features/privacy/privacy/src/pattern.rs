//! Key patterns such as `user:{subject}:*`: a prefix, the subject, a suffix, and an optional final `*`.
//!
//! In a pattern that ends in `*`, the subject ends at the suffix's first byte. In any other, the subject excludes an adjacent `:` or
//! `/`, so that `user:{subject}` and `user:{subject}:*` do not overlap.

use std::collections::BTreeSet;

pub(crate) const PLACEHOLDER: &str = "{subject}";
/// The search for an overlap is quadratic in this.
const PATTERN_BYTES_MAX: usize = 256;

/// Maps keys to subjects.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pattern {
    prefix: Vec<u8>,
    suffix: Vec<u8>,
    /// The byte that no subject contains.
    delimiter: Option<u8>,
    /// Whether anything may follow the suffix.
    is_open: bool,
}

/// Why a text is not a pattern.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidPattern {
    /// It is too long.
    #[error("a pattern has at most {PATTERN_BYTES_MAX} bytes")]
    TooLong,
    /// It has characters that were probably pasted by mistake.
    #[error("a pattern is not empty, has no control character, and neither begins nor ends with a space or a quote")]
    Blank,
    /// It has no placeholder, or several.
    #[error("a pattern contains {PLACEHOLDER} exactly once")]
    Placeholder,
    /// It has a wildcard before its end.
    #[error("* is allowed only at the end of a pattern")]
    InnerWildcard,
    /// Nothing says where the subject ends.
    #[error("a delimiter such as : must stand between {PLACEHOLDER} and *")]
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
    let (body, is_open) = text.strip_suffix('*').map_or((text, false), |body| (body, true));
    if body.contains('*') { Err(InvalidPattern::InnerWildcard) } else { Ok((body, is_open)) }
}

impl Pattern {
    /// Parses a pattern. Every character but the placeholder and a final `*` is literal.
    ///
    /// # Errors
    /// The text is not a pattern.
    pub fn parse(text: &str) -> Result<Pattern, InvalidPattern> {
        let (body, is_open) = split_wildcard(text)?;
        let parts = body.split_once(PLACEHOLDER).filter(|(_, suffix)| !suffix.contains(PLACEHOLDER));
        let (prefix, suffix) = parts.ok_or(InvalidPattern::Placeholder)?;
        let (before, after) = (prefix.bytes().next_back(), suffix.bytes().next());
        let delimiter = if is_open {
            Some(after.ok_or(InvalidPattern::NoDelimiter)?)
        } else {
            after.into_iter().chain(before).find(|byte| matches!(byte, b':' | b'/'))
        };
        Ok(Pattern { prefix: prefix.into(), suffix: suffix.into(), delimiter, is_open })
    }

    /// The subject of a key, if the key matches. It is never empty.
    #[must_use]
    pub fn subject_of<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        let rest = key.strip_prefix(self.prefix.as_slice())?;
        let delimiter_at = rest.iter().position(|byte| Some(*byte) == self.delimiter);
        let subject = if self.is_open {
            let (subject, tail) = rest.split_at(delimiter_at?);
            tail.starts_with(&self.suffix).then_some(subject)
        } else {
            rest.strip_suffix(self.suffix.as_slice())
                .filter(|subject| delimiter_at.is_none_or(|at| at >= subject.len()))
        };
        subject.filter(|subject| !subject.is_empty())
    }

    /// What all of its keys begin with.
    #[must_use]
    pub fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    /// A subject's shortest key, and whether every key that begins with it is the subject's too. `None` if the subject contains
    /// the delimiter: such keys belong to another subject.
    #[must_use]
    pub fn keys_of(&self, subject: &[u8]) -> Option<(Vec<u8>, bool)> {
        let key = [&self.prefix, subject, &self.suffix].concat();
        (self.subject_of(&key) == Some(subject)).then_some((key, self.is_open))
    }

    /// Whether some key matches both patterns. It searches the product of their automata.
    #[must_use]
    pub fn overlaps(&self, other: &Pattern) -> bool {
        let (mut seen, mut pending) = (BTreeSet::from([(0, 0)]), vec![(0, 0)]);
        while let Some((own, theirs)) = pending.pop() {
            if own == self.accepting() && theirs == other.accepting() {
                return true;
            }
            for byte in 0..=u8::MAX {
                let pairs = self.step(own, byte).flat_map(|a| other.step(theirs, byte).map(move |b| (a, b)));
                pending.extend(pairs.filter(|pair| seen.insert(*pair)));
            }
        }
        false
    }

    /// A state counts the bytes matched so far, with the whole subject as one.
    fn accepting(&self) -> usize {
        self.prefix.len() + 1 + self.suffix.len()
    }

    /// The states that follow `state` on `byte`.
    fn step(&self, state: usize, byte: u8) -> impl Iterator<Item = usize> {
        let (subject, fits_subject) = (self.prefix.len(), Some(byte) != self.delimiter);
        let advances = match state.checked_sub(subject) {
            None => self.prefix[state] == byte,
            Some(0) => fits_subject,
            Some(past) => self.suffix.get(past - 1) == Some(&byte),
        };
        let stays = (state == subject + 1 && fits_subject) || (state == self.accepting() && self.is_open);
        advances.then_some(state + 1).into_iter().chain(stays.then_some(state))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_its_whole_literal_subject() {
        for (pattern, key, subject) in [
            ("user:{subject}:*", "user:1:cart", Some("1")),
            ("user:{subject}:*", "user:12:cart:3", Some("12")),
            ("user:{subject}:*", "user:[1]*:cart", Some("[1]*")),
            ("user:{subject}:*", "user::cart", None),
            ("user:{subject}:*", "user:1", None),
            ("user:{subject}", "user:1:cart", None),
            ("user:{{subject}}:*", "user:{1}:cart", Some("1")),
            ("{subject}.json", "ada@example.org.json", Some("ada@example.org")),
            ("u?:{subject}", "us:1", None),
        ] {
            let found = Pattern::parse(pattern).unwrap().subject_of(key.as_bytes());
            assert_eq!(found, subject.map(str::as_bytes), "{pattern} {key}");
        }
    }

    #[test]
    fn bad_patterns_are_refused() {
        use InvalidPattern::*;
        let long = "x".repeat(257);
        let texts = ["user:*", "{subject}:{subject}", "*:{subject}", "user:{subject}*", long.as_str()];
        let errors = texts.map(|text| Pattern::parse(text).unwrap_err());
        assert_eq!(errors, [Placeholder, Placeholder, InnerWildcard, NoDelimiter, TooLong]);
    }

    #[test]
    fn patterns_overlap_exactly_when_a_key_matches_both() {
        let texts = ["a:{subject}:*", "a:{subject}", "b:{subject}:*", "{subject}:a", "{subject}b*", "a{subject}b"];
        let patterns = texts.map(|text| Pattern::parse(text).unwrap());
        let key = |length: u32, n: usize| (0..length).map(|at| b"ab:"[n / 3_usize.pow(at) % 3]).collect::<Vec<_>>();
        let keys: Vec<_> = (1..=7).flat_map(|length| (0..3_usize.pow(length)).map(move |n| key(length, n))).collect();
        for a in &patterns {
            for b in &patterns {
                let is_shared = keys.iter().any(|key| a.subject_of(key).is_some() && b.subject_of(key).is_some());
                assert_eq!(a.overlaps(b), is_shared, "{a:?} {b:?}");
            }
        }
    }
}
