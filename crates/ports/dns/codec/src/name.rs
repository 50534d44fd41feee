//! Domain names in wire format.

use std::net::IpAddr;

/// The longest label (RFC 1035, section 2.3.4).
const LABEL_BYTES_MAX: usize = 63;
/// The longest name in wire format, with its length bytes and the root label.
const NAME_BYTES_MAX: usize = 255;

/// An absolute name without compression: each label after its length, then a zero. It is always within DNS's limits.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Name(Box<[u8]>);

impl Name {
    /// `None` if a label is empty or too long, or if the name is too long.
    pub fn from_labels<'a>(labels: impl IntoIterator<Item = &'a [u8]>) -> Option<Name> {
        let mut bytes = Vec::with_capacity(LABEL_BYTES_MAX);
        for label in labels {
            if !(1..=LABEL_BYTES_MAX).contains(&label.len()) || bytes.len() + label.len() + 2 > NAME_BYTES_MAX {
                return None;
            }
            bytes.push(label.len() as u8);
            bytes.extend_from_slice(label);
        }
        bytes.push(0);
        Some(Name(bytes.into()))
    }

    /// A host name of letters, digits, hyphens and underscores, with or without the final dot. Resolvers reject other targets.
    pub fn from_host(text: &str) -> Option<Name> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
        let labels = text.strip_suffix('.').unwrap_or(text).split('.').map(str::as_bytes);
        Name::from_labels(labels).filter(|_| text.bytes().all(is_allowed))
    }

    /// The labels from left to right, without the root.
    pub fn labels(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &*self.0;
        std::iter::from_fn(move || {
            let (length, tail) = rest.split_first().filter(|(length, _)| **length > 0)?;
            let (label, tail) = tail.split_at(usize::from(*length));
            rest = tail;
            Some(label)
        })
    }

    /// Length bytes are below every letter, so they stay as they are.
    pub fn to_lowercase(&self) -> Name {
        Name(self.0.to_ascii_lowercase().into())
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// The label of an address under `addr`: its bytes in hexadecimal.
pub(crate) fn address_label(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => format!("{:08x}", address.to_bits()),
        IpAddr::V6(address) => format!("{:032x}", address.to_bits()),
    }
}

/// The inverse of [`address_label`].
pub(crate) fn parse_address_label(label: &str) -> Option<IpAddr> {
    // `from_str_radix` would accept a sign.
    let bits = u128::from_str_radix(label, 16).ok().filter(|_| !label.starts_with('+'))?;
    match label.len() {
        8 => Some(IpAddr::V4(u32::try_from(bits).ok()?.into())),
        32 => Some(IpAddr::V6(bits.into())),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_stay_within_the_limits() {
        let longest = ["a".repeat(63), "b".repeat(63), "c".repeat(63), "d".repeat(61)].join(".");
        assert_eq!(Name::from_host(&longest).unwrap().as_bytes().len(), NAME_BYTES_MAX);
        assert_eq!(Name::from_host("db.example.").unwrap().as_bytes(), b"\x02db\x07example\x00");
        for text in ["", ".", "a..b", "a b", "é", "http://db", &"a".repeat(64), &format!("{longest}d")] {
            assert_eq!(Name::from_host(text), None, "{text}");
        }
    }

    #[test]
    fn address_labels_round_trip() {
        for address in ["0.0.0.1", "10.0.0.1", "::1", "2001:db8::1"].map(|text| text.parse().unwrap()) {
            assert_eq!(parse_address_label(&address_label(address)), Some(address));
        }
        for label in ["", "0a0001", "+a000001", "0a00000g", "0a0000010"] {
            assert_eq!(parse_address_label(label), None, "{label}");
        }
    }
}
