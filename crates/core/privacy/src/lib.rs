//! Data subjects: the rules that map keys to them, their keyed pseudonyms, and what a shard can be asked about them.
//!
//! Invariant: pure functions. A subject is compared byte by byte, apart from the braces of a hash tag, and is never read as a pattern.
//!
//! Not here: the stored policy (`cluster`), a shard's index (`state`), and erasures (`erasure`).

mod overlap;
mod pattern;
mod pseudonym;
mod request;
mod rules;
mod shape;

pub use pattern::{InvalidPattern, Pattern};
pub use pseudonym::{Pseudonym, PseudonymKey, Pseudonymizer};
pub use request::{Action, Answer, Binary, Found, Request, Sample, Survey, Tally, Target};
pub use rules::{Retention, Rules, Selector};

/// The longest subject. An email address has at most 254 bytes.
pub const SUBJECT_BYTES_MAX: usize = 1_024;

/// Checks the name of a subject.
///
/// # Errors
/// Why it is none. The message does not quote the name.
pub fn check_subject(subject: &str) -> Result<(), String> {
    if !(1..=SUBJECT_BYTES_MAX).contains(&subject.len()) {
        return Err(format!("a subject has 1 to {SUBJECT_BYTES_MAX} bytes"));
    }
    match subject.chars().find(|c| c.is_control() || *c == '\u{feff}') {
        Some(c) => Err(format!("a subject has the invisible character {c:?}; remove it")),
        None => Ok(()),
    }
}

/// A subject without the braces of a Redis hash tag: `user:{12}:cart` and `user:12:name` are keys of one person.
#[must_use]
pub fn bare(subject: &[u8]) -> &[u8] {
    let inner = subject.strip_prefix(b"{").and_then(|rest| rest.strip_suffix(b"}"));
    inner.filter(|inner| !inner.is_empty()).unwrap_or(subject)
}

/// The two ways in which keys name a subject: bare, and as a hash tag.
#[must_use]
pub fn spellings(subject: &[u8]) -> [Vec<u8>; 2] {
    [bare(subject).to_vec(), [b"{", bare(subject), b"}"].concat()]
}
