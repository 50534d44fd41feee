//! The rules of one namespace.

use crate::pattern::{InvalidPattern, Pattern, split_wildcard};
use serde::{Deserialize, Serialize};

/// A namespace's rules as text. Shards store this form.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Rules {
    /// The texts of [`Pattern`]s. No two overlap.
    pub subjects: Vec<String>,
    /// Where several match a key, the shortest age applies.
    pub retention: Vec<Retention>,
}

/// A longest life for some keys.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Retention {
    /// The text of a [`Selector`].
    pub pattern: String,
    /// The life in milliseconds.
    pub max_age_ms: u64,
}

/// The keys of a retention rule. Its pattern needs no placeholder.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Selector {
    /// One key.
    Key(Vec<u8>),
    /// All keys with a prefix.
    Prefix(Vec<u8>),
    /// The keys of all subjects.
    Subjects(Pattern),
}

impl Selector {
    /// Parses a pattern.
    ///
    /// # Errors
    /// The text is not a pattern.
    pub fn parse(text: &str) -> Result<Selector, InvalidPattern> {
        let (body, is_open) = split_wildcard(text)?;
        match Pattern::parse(text) {
            Ok(pattern) => Ok(Selector::Subjects(pattern)),
            Err(error) if body.contains("{subject}") => Err(error),
            Err(_) if body.contains('*') => Err(InvalidPattern::InnerWildcard),
            Err(_) if is_open => Ok(Selector::Prefix(body.into())),
            Err(_) => Ok(Selector::Key(body.into())),
        }
    }

    /// As [`Selector::parse`], but refuses a misspelt shape. In a stored rule of an earlier release, that is literal text.
    ///
    /// # Errors
    /// The text is not a pattern.
    pub fn parse_new(text: &str) -> Result<Selector, InvalidPattern> {
        if text.contains("{subject:") { Pattern::parse(text).map(Selector::Subjects) } else { Selector::parse(text) }
    }

    /// The subject of a key, if the pattern has a placeholder and the key matches.
    #[must_use]
    pub fn subject_of<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        if let Selector::Subjects(pattern) = self { pattern.subject_of(key) } else { None }
    }

    /// Whether it selects a key.
    #[must_use]
    pub fn matches(&self, key: &[u8]) -> bool {
        match self {
            Selector::Key(only) => key == only,
            Selector::Prefix(prefix) => key.starts_with(prefix),
            Selector::Subjects(pattern) => pattern.subject_of(key).is_some(),
        }
    }

    /// What all of its keys begin with.
    #[must_use]
    pub fn prefix(&self) -> &[u8] {
        match self {
            Selector::Key(prefix) | Selector::Prefix(prefix) => prefix,
            Selector::Subjects(pattern) => pattern.prefix(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selector_takes_a_key_a_prefix_or_subjects() {
        let selected = |text| ["a:", "a:1", "a:1:x"].map(|key| Selector::parse(text).unwrap().matches(key.as_bytes()));
        assert_eq!(selected("a:"), [true, false, false]);
        assert_eq!(selected("a:1*"), [false, true, true]);
        assert_eq!(selected("a:{subject}"), [false, true, false]);
        assert_eq!(Selector::parse("a:*:x"), Err(InvalidPattern::InnerWildcard));
        assert_eq!(Selector::parse("a:* "), Err(InvalidPattern::Blank));
    }
}
