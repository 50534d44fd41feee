//! The options and the summary of an RDB export, as clients and nodes exchange them.

use crate::Reply;
use BackLengths::{Minimal, Padded};
use RdbFormat::{Redis12, V10, V11, Valkey80};
use std::fmt;
use std::str::FromStr;

/// The `REPLCONF capa` with which a client asks for the file in RESP replies that also carry progress and errors.
pub const CHUNKED_CAPABILITY: &str = "polder-chunks";

/// The error code for data that the chosen [`RdbTarget`] cannot hold.
pub const TARGET_ERROR_CODE: &str = "RDBTARGET";

/// An RDB version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RdbFormat {
    /// Version 10, of Redis 7.0.
    V10,
    /// Version 11, of Redis 7.2 and Valkey up to 8.1. It adds the active times of stream consumers.
    V11,
    /// Version 12, of Redis 7.4. It adds the expiry times of hash fields.
    Redis12,
    /// Version 80, of Valkey 9. It adds them in another encoding.
    Valkey80,
}

impl RdbFormat {
    /// Whether it holds the expiry times of hash fields.
    #[must_use]
    pub fn has_field_expiry(self) -> bool {
        matches!(self, Self::Redis12 | Self::Valkey80)
    }

    /// Whether it holds the time at which a stream's consumer last received an entry.
    #[must_use]
    pub fn has_active_times(self) -> bool {
        self != Self::V10
    }
}

/// How a listpack stores the length of an entry of exactly 2^14 - 1 or 2^21 - 1 bytes. No RDB version tells the two apart, and a
/// server takes the other one for corruption.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BackLengths {
    /// With a leading zero byte: Redis up to 8.6, and Valkey up to 9.0.
    Padded,
    /// Without it: Redis from 8.8, and Valkey from 9.1.
    Minimal,
}

/// The servers that are to load a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RdbTarget {
    /// Its name, which also identifies it between nodes.
    pub name: &'static str,
    /// The servers, in words.
    pub servers: &'static str,
    /// The RDB version.
    pub format: RdbFormat,
    /// `None` if the servers disagree.
    pub back_lengths: Option<BackLengths>,
}

const fn target(
    name: &'static str,
    format: RdbFormat,
    back_lengths: Option<BackLengths>,
    servers: &'static str,
) -> RdbTarget {
    RdbTarget { name, servers, format, back_lengths }
}

impl RdbTarget {
    /// All targets. The first is the default.
    #[rustfmt::skip] // One target a line reads as a table.
    pub const ALL: [RdbTarget; 10] = [
        target("any", V10, None, "Redis 7.0 or later, and any Valkey"),
        target("any-7.2", V11, None, "Redis 7.2 or later, and any Valkey"),
        target("redis", Redis12, None, "Redis 7.4 or later"),
        target("valkey", Valkey80, None, "Valkey 9.0 or later"),
        target("redis-7.0", V10, Some(Padded), "Redis 7.0 to 8.6, and Valkey up to 9.0"),
        target("redis-7.2", V11, Some(Padded), "Redis 7.2 to 8.6, and Valkey up to 9.0"),
        target("redis-7.4", Redis12, Some(Padded), "Redis 7.4 to 8.6"),
        target("redis-8.8", Redis12, Some(Minimal), "Redis 8.8 or later"),
        target("valkey-9.0", Valkey80, Some(Padded), "Valkey 9.0"),
        target("valkey-9.1", Valkey80, Some(Minimal), "Valkey 9.1 or later"),
    ];

    /// Their names.
    pub const NAMES: [&str; 10] = {
        let (mut names, mut at) = ([""; 10], 0);
        while at < names.len() {
            names[at] = Self::ALL[at].name;
            at += 1;
        }
        names
    };

    fn named(name: &str) -> Option<RdbTarget> {
        Self::ALL.into_iter().find(|target| target.name == name)
    }
}

impl Default for RdbTarget {
    fn default() -> RdbTarget {
        Self::ALL[0]
    }
}

impl fmt::Display for RdbTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// A name that is no [`RdbTarget`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a target is any, any-7.2, redis, valkey, or a release from 7.0 on, such as redis-8.8 or valkey-9.1")]
pub struct InvalidTarget;

/// Also takes any release, such as `valkey-8.1`, and selects the richest target that it loads.
impl FromStr for RdbTarget {
    type Err = InvalidTarget;

    fn from_str(text: &str) -> Result<RdbTarget, InvalidTarget> {
        let text = text.trim().to_ascii_lowercase();
        let Some(digit) = text.find(|c: char| c.is_ascii_digit()).filter(|_| Self::named(&text).is_none()) else {
            return Self::named(&text).ok_or(InvalidTarget);
        };
        let (product, release) = text.split_at(digit);
        let numbers = release.split('.').map(str::parse).collect::<Result<Vec<u32>, _>>().map_err(|_| InvalidTarget)?;
        let name = match (product.trim_end_matches(['-', ' ']), numbers[0], numbers.get(1).copied().unwrap_or(0)) {
            // These major versions have releases with both kinds of `BackLengths`.
            ("redis", 8, _) if numbers.len() == 1 => "redis",
            ("valkey", 9, _) if numbers.len() == 1 => "valkey",
            ("redis", 7, ..2) => "redis-7.0",
            ("redis", 7, ..4) | ("valkey", 7 | 8, _) => "redis-7.2",
            ("redis", 7, _) | ("redis", 8, ..8) => "redis-7.4",
            ("redis", 8.., _) => "redis-8.8",
            ("valkey", 9, 0) => "valkey-9.0",
            ("valkey", 9.., _) => "valkey-9.1",
            _ => return Err(InvalidTarget),
        };
        Self::named(name).ok_or(InvalidTarget)
    }
}

/// What goes into a file, and in which format.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExportOptions {
    /// The format.
    pub target: RdbTarget,
    /// Whether to write keys.
    pub keys: bool,
    /// Whether to write function libraries.
    pub functions: bool,
    /// Write hash fields without their expiry times. Otherwise a target that cannot hold them is an error.
    pub drop_field_expiry: bool,
}

impl Default for ExportOptions {
    fn default() -> ExportOptions {
        ExportOptions { target: RdbTarget::default(), keys: true, functions: true, drop_field_expiry: false }
    }
}

/// What an export has written, and what it had to leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ExportSummary {
    /// Keys written.
    pub keys: u64,
    /// Function libraries written.
    pub libraries: u64,
    /// Consumer groups written without their policy.
    pub omitted_group_policies: u64,
    /// Consumers written without an active time that differs from their seen time.
    pub omitted_active_times: u64,
    /// Hash fields written without their expiry time.
    pub omitted_field_expiries: u64,
}

impl ExportSummary {
    fn to_array(self) -> [u64; 5] {
        [self.keys, self.libraries, self.omitted_group_policies, self.omitted_active_times, self.omitted_field_expiries]
    }

    fn from_array(counts: [u64; 5]) -> ExportSummary {
        let [keys, libraries, omitted_group_policies, omitted_active_times, omitted_field_expiries] = counts;
        ExportSummary { keys, libraries, omitted_group_policies, omitted_active_times, omitted_field_expiries }
    }

    /// The sum of two summaries.
    #[must_use]
    pub fn plus(self, other: ExportSummary) -> ExportSummary {
        let (own, other) = (self.to_array(), other.to_array());
        ExportSummary::from_array(std::array::from_fn(|at| own[at].saturating_add(other[at])))
    }

    /// An array of the counts, in the order of the fields.
    #[must_use]
    pub fn to_reply(self) -> Reply {
        Reply::Array(self.to_array().map(|count| Reply::Integer(count.cast_signed())).into())
    }

    /// Reads the result of `to_reply`. Counts that a later release appends are ignored.
    #[must_use]
    pub fn from_reply(reply: &Reply) -> Option<ExportSummary> {
        let Reply::Array(items) = reply else { return None };
        let mut counts = [0; 5];
        for (at, count) in counts.iter_mut().enumerate() {
            let Reply::Integer(number) = items.get(at)? else { return None };
            *count = u64::try_from(*number).ok()?;
        }
        Some(ExportSummary::from_array(counts))
    }
}

#[cfg(test)]
mod tests {
    use super::RdbTarget;

    #[test]
    fn a_release_selects_the_richest_target_that_it_loads() {
        let cases = [
            ("redis-7", Some("redis-7.0")),
            ("redis-7.2.15", Some("redis-7.2")),
            ("Redis 8.6", Some("redis-7.4")),
            ("redis-8", Some("redis")),
            ("redis9.0", Some("redis-8.8")),
            ("valkey-8.1", Some("redis-7.2")),
            ("valkey-9", Some("valkey")),
            (" valkey-9.2\n", Some("valkey-9.1")),
            ("redis-6.2", None),
            ("redis-7.x", None),
            ("any-7", None),
            ("", None),
        ];
        for (text, expected) in cases {
            assert_eq!(text.parse().ok().map(|target: RdbTarget| target.name), expected, "{text}");
        }
        for target in RdbTarget::ALL {
            assert_eq!(target.to_string().parse(), Ok(target));
        }
    }
}
