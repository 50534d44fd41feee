//! The text forms of hashes, times and names in exports.

use bytes::Bytes;
use jiff::Timestamp;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;
use stdx::WallMs;
use stdx::codec::{DecodeError, Reader};

/// Bytes that are written as lower-case hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Hex<const N: usize>(pub [u8; N]);

impl<const N: usize> Hex<N> {
    pub(crate) fn read(r: &mut Reader) -> Result<Hex<N>, DecodeError> {
        r.take(N)?[..].try_into().map(Hex).map_err(|_| DecodeError::Truncated)
    }
}

impl<const N: usize> Default for Hex<N> {
    fn default() -> Hex<N> {
        Hex([0; N])
    }
}

impl<const N: usize> fmt::Display for Hex<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digit = |nibble: u8| char::from(b"0123456789abcdef"[usize::from(nibble)]);
        f.write_str(&self.0.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect::<String>())
    }
}

impl<const N: usize> fmt::Debug for Hex<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl<const N: usize> FromStr for Hex<N> {
    type Err = String;

    fn from_str(text: &str) -> Result<Hex<N>, String> {
        let bytes = text.as_bytes().chunks(2).map(hex_byte).collect::<Option<Vec<u8>>>();
        bytes.and_then(|bytes| bytes.try_into().ok()).map(Hex).ok_or_else(|| format!("expected {} hex digits", 2 * N))
    }
}

fn hex_byte(digits: &[u8]) -> Option<u8> {
    let [high, low] = digits else { return None };
    u8::try_from((char::from(*high).to_digit(16)? << 4) | char::from(*low).to_digit(16)?).ok()
}

/// A time that is written in RFC 3339, in UTC and with milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Time(pub WallMs);

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&stdx::show_time_ms(self.0.0))
    }
}

impl FromStr for Time {
    type Err = String;

    /// Accepts only what `Display` writes, so that one time has one text.
    fn from_str(text: &str) -> Result<Time, String> {
        let ms = text.parse::<Timestamp>().ok().and_then(|time| u64::try_from(time.as_millisecond()).ok());
        let time = ms.map(|ms| Time(WallMs(ms))).filter(|time| time.to_string() == text);
        time.ok_or_else(|| "expected a time such as 2026-01-31T12:00:00.000Z".to_owned())
    }
}

/// Implements serde and the schema of a type that is a string in JSON.
macro_rules! as_json_string {
    ($type:ty $(, $n:ident)?) => {
        impl$(<const $n: usize>)? Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de $(, const $n: usize)?> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
            }
        }

        impl$(<const $n: usize>)? JsonSchema for $type {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> Cow<'static, str> {
                stringify!($type).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!({ "type": "string" })
            }
        }
    };
}

as_json_string!(Hex<N>, N);
as_json_string!(Time);

/// Reverses `stdx::escape`: each `\xNN` becomes its byte.
#[must_use]
pub fn unescape(text: &str) -> Bytes {
    let (mut rest, mut out) = (text.as_bytes(), Vec::with_capacity(text.len()));
    while let Some(first) = rest.first() {
        let escaped = rest.strip_prefix(b"\\x").and_then(|digits| hex_byte(digits.get(..2)?));
        out.push(escaped.unwrap_or(*first));
        rest = &rest[if escaped.is_some() { 4 } else { 1 }..];
    }
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_names_are_restored() {
        for name in [&b"App\\Jobs"[..], b"\\x41", b"\\x4\xff", b"\\\xff", b"caf\xc3\xa9\n\0", b"\\x", b""] {
            assert_eq!(unescape(&stdx::escape(name).to_string()), name);
        }
    }

    #[test]
    fn a_time_has_one_text() {
        assert_eq!("1970-01-01T00:00:01.500Z".parse(), Ok(Time(WallMs(1500))));
        for other in ["1970-01-01T00:00:01.5Z", "1970-01-01T00:00:01.5001Z", "1970-01-01T01:00:01.500+01:00"] {
            assert!(other.parse::<Time>().is_err(), "{other}");
        }
    }
}
