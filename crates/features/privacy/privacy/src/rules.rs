//! The rules of one namespace.

use crate::pattern::{InvalidPattern, PLACEHOLDER, Pattern, split_wildcard};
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
        Ok(match split_wildcard(text)? {
            _ if text.contains(PLACEHOLDER) => Selector::Subjects(Pattern::parse(text)?),
            (prefix, true) => Selector::Prefix(prefix.into()),
            (key, false) => Selector::Key(key.into()),
        })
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
