//! Data subjects: the rules that map keys to them, their keyed pseudonyms, and what a shard can be asked about them.
//!
//! Invariant: pure functions. A subject is compared byte by byte, and is never read as a pattern.
//!
//! Not here: the stored policy (`cluster`), a shard's index (`state`), and erasures (`erasure`).

mod pattern;
mod pseudonym;
mod request;
mod rules;

pub use pattern::{InvalidPattern, Pattern};
pub use pseudonym::{Pseudonym, PseudonymKey};
pub use request::{Action, Answer, Binary, Found, Request, Target};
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
