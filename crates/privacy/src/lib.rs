//! Data subjects: the patterns that map keys to them, and their keyed pseudonyms.
//!
//! Invariant: pure functions. A subject is compared byte by byte, and is never read as a pattern.

mod pattern;
mod pseudonym;

pub use pattern::{InvalidPattern, Pattern};
pub use pseudonym::{Pseudonym, PseudonymKey};
