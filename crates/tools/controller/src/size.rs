//! Sizes of volumes, in the notation of Kubernetes' quantities.

use std::fmt;

/// Suffixes and their bytes, in the order in which they are preferred for writing.
const UNITS: [(&str, u64); 12] = [
    ("Ei", 1 << 60),
    ("Pi", 1 << 50),
    ("Ti", 1 << 40),
    ("Gi", 1 << 30),
    ("Mi", 1 << 20),
    ("E", 10_u64.pow(18)),
    ("P", 10_u64.pow(15)),
    ("T", 10_u64.pow(12)),
    ("G", 10_u64.pow(9)),
    ("M", 10_u64.pow(6)),
    ("Ki", 1 << 10),
    ("k", 1000),
];

/// A number of bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Size(pub u64);

impl Size {
    /// Reads a quantity in the API server's canonical form, which has no fraction: it writes `1.2Gi` in thousandths of a byte.
    pub fn parse(text: &str) -> Option<Size> {
        let (digits, suffix) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
        let number: u128 = digits.parse().ok()?;
        let bytes = match (suffix, suffix.strip_prefix('e')) {
            ("", _) => number,
            ("m", _) => number.div_ceil(1000),
            (_, Some(exponent)) => number.checked_mul(10_u128.checked_pow(exponent.parse().ok()?)?)?,
            _ => number.checked_mul(UNITS.iter().find(|(name, _)| *name == suffix)?.1.into())?,
        };
        bytes.try_into().ok().map(Size)
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (suffix, unit) = UNITS.into_iter().find(|(_, unit)| self.0.is_multiple_of(*unit)).unwrap_or(("", 1));
        write!(f, "{}{suffix}", self.0 / unit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_read_and_written_exactly() {
        for (text, bytes, written) in [
            ("200Gi", 200 << 30, "200Gi"),
            ("1536Mi", 3 << 29, "1536Mi"),
            ("200G", 200_000_000_000, "200G"),
            ("2e12", 2_000_000_000_000, "2T"),
            ("1073741824", 1 << 30, "1Gi"),
            ("1288490188800m", 1_288_490_189, "1288490189"),
        ] {
            assert_eq!(Size::parse(text), Some(Size(bytes)), "{text}");
            assert_eq!(Size(bytes).to_string(), written);
        }
        for text in ["", "Gi", "-1Gi", "10GB", "1e", "1e99", "99Ei"] {
            assert_eq!(Size::parse(text), None, "{text}");
        }
    }
}
