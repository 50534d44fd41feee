//! Keyed pseudonyms. A plain hash of a name could be reversed by guessing.

use crate::{Pattern, bare};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

/// The secret from which pseudonyms are derived.
#[derive(Clone)]
pub struct PseudonymKey(pub [u8; 32]);

/// The first half of a subject's HMAC-SHA-256. Shown as 32 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Pseudonym(pub u128);

impl PseudonymKey {
    /// The pseudonym of a subject.
    #[must_use]
    pub fn pseudonym(&self, subject: &[u8]) -> Pseudonym {
        let mut mac = Hmac::<Sha256>::new_from_slice(&self.0).expect("HMAC takes a key of any length");
        mac.update(subject);
        Pseudonym(mac.finalize().into_bytes().iter().take(16).fold(0, |all, byte| all << 8 | u128::from(*byte)))
    }
}

/// Replaces the subjects in key names, for records that outlive an erasure or that viewers can read.
#[derive(Clone, Default)]
pub struct Pseudonymizer {
    /// The patterns of the rules, by the name of their namespace.
    pub patterns: BTreeMap<String, Vec<Pattern>>,
    /// Until it is known, all subjects are replaced by the same word.
    pub key: Option<PseudonymKey>,
}

impl Pseudonymizer {
    /// The key with `<PSEUDONYM>` in place of its subject; `None` if no rule matches it.
    #[must_use]
    pub fn key_name(&self, namespace: &str, key: &[u8]) -> Option<Vec<u8>> {
        let span = self.patterns.get(namespace)?.iter().find_map(|pattern| pattern.locate(key))?;
        Some(self.replace(key, span))
    }

    /// The same for the beginning of keys, which may end within or after a subject.
    #[must_use]
    pub fn key_prefix(&self, namespace: &str, prefix: &[u8]) -> Option<Vec<u8>> {
        let span = || self.patterns.get(namespace)?.iter().find_map(|pattern| pattern.locate_in_prefix(prefix));
        self.key_name(namespace, prefix).or_else(|| Some(self.replace(prefix, span()?)))
    }

    fn replace(&self, key: &[u8], span: Range<usize>) -> Vec<u8> {
        let pseudonym = self.key.as_ref().map(|secret| secret.pseudonym(bare(&key[span.clone()])).to_string());
        [&key[..span.start], b"<", pseudonym.as_deref().unwrap_or("subject").as_bytes(), b">", &key[span.end..]]
            .concat()
    }
}

impl fmt::Debug for Pseudonymizer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pseudonymizer").field("patterns", &self.patterns).finish_non_exhaustive()
    }
}

impl fmt::Display for Pseudonym {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_names_under_a_rule_lose_their_subject() {
        let patterns = [("shop".to_owned(), vec![Pattern::parse("user:{subject}:*").unwrap()])].into();
        let mut names = Pseudonymizer { patterns, key: None };
        assert_eq!(names.key_name("shop", b"user:ada:cart").unwrap(), b"user:<subject>:cart");
        assert_eq!([names.key_name("other", b"user:ada:cart"), names.key_name("shop", b"user:ada")], [None, None]);
        assert_eq!(names.key_prefix("shop", b"user:ada;").unwrap(), b"user:<subject>");
        assert_eq!(names.key_prefix("shop", b"user:"), None);
        let expected = format!("user:<{}>:cart", names.key.insert(PseudonymKey([1; 32])).pseudonym(b"ada"));
        for key in ["user:ada:cart", "user:{ada}:cart"] {
            assert_eq!(names.key_name("shop", key.as_bytes()).unwrap(), expected.as_bytes());
        }
    }

    #[test]
    fn golden_pseudonym() {
        assert_eq!(PseudonymKey([7; 32]).pseudonym(b"ada").to_string(), "cf2f093f9c4c3f3969cc06a6934eecd4");
    }
}
