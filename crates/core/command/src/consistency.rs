//! The consistency levels of reads. Writes are always linearizable.

use std::fmt;
use std::str::FromStr;

/// How recent the data of a read must be.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Consistency {
    /// Reflects every write acknowledged before the read began.
    #[default]
    Linearizable,
    /// Reflects the session's own writes, and is no older than its earlier reads.
    Session,
    /// Reflects every write acknowledged at least this many milliseconds before the read began.
    Bounded(u32),
    /// Reflects some committed prefix of the log.
    Eventual,
}

/// The text is not a consistency level.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "a consistency level is linearizable, session, eventual, or bounded with 1 to 86400000 milliseconds, such as bounded:500"
)]
pub struct InvalidConsistency;

/// The longest staleness bound: one day.
const BOUND_MS_MAX: u32 = 86_400_000;

/// Ignores case and surrounding blanks. The bound follows a colon, an equals sign or blanks, and may end in `ms` or `s`.
impl FromStr for Consistency {
    type Err = InvalidConsistency;

    fn from_str(text: &str) -> Result<Consistency, InvalidConsistency> {
        match text.trim().to_ascii_lowercase().as_str() {
            "linearizable" => Ok(Consistency::Linearizable),
            "session" => Ok(Consistency::Session),
            "eventual" => Ok(Consistency::Eventual),
            other => {
                other.strip_prefix("bounded").and_then(bound_ms).map(Consistency::Bounded).ok_or(InvalidConsistency)
            }
        }
    }
}

fn bound_ms(text: &str) -> Option<u32> {
    let text = text.strip_prefix([':', '=', ' '])?.trim();
    let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let factor = match unit.trim() {
        "" | "ms" => 1,
        "s" => 1_000,
        _ => return None,
    };
    digits.parse::<u32>().ok()?.checked_mul(factor).filter(|ms| (1..=BOUND_MS_MAX).contains(ms))
}

/// One word that `from_str` reads back: `session`, `bounded:500`.
impl fmt::Display for Consistency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Consistency::Linearizable => f.write_str("linearizable"),
            Consistency::Session => f.write_str("session"),
            Consistency::Bounded(ms) => write!(f, "bounded:{ms}"),
            Consistency::Eventual => f.write_str("eventual"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_read_as_people_write_them() {
        for text in ["bounded:2000", "BOUNDED 2000", " bounded=2s ", "bounded  2000 ms"] {
            assert_eq!(text.parse(), Ok(Consistency::Bounded(2000)), "{text}");
        }
        for level in [Consistency::Linearizable, Consistency::Session, Consistency::Bounded(1), Consistency::Eventual] {
            assert_eq!(level.to_string().parse(), Ok(level));
        }
        for text in
            ["", "strong", "bounded", "bounded:0", "bounded:-1", "bounded:1.5s", "bounded500", "bounded:4294967295s"]
        {
            assert_eq!(text.parse::<Consistency>(), Err(InvalidConsistency), "{text}");
        }
    }
}
