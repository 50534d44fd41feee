//! The `[registry.checks]` table: which addresses health checks may reach, and which CAs they trust.

use super::error::Report;
use super::typed::Typed;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::PathBuf;

/// The bits that precede an IPv4 address in its IPv4-mapped IPv6 form.
const MAPPED_PREFIX_BITS: u8 = 96;

/// The settings of `[registry.checks]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckTargets {
    /// A target must be in one of these.
    pub allow: Vec<AddressRange>,
    /// A target must be in none of these.
    pub deny: Vec<AddressRange>,
    /// The CAs of the targets' certificates. Without a file, those of the system.
    pub ca: Option<PathBuf>,
}

/// A network in CIDR notation, with a range of ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressRange {
    /// An address and a prefix length. `None` is `*`: every address of both families.
    network: Option<(IpAddr, u8)>,
    ports: RangeInclusive<u16>,
}

impl AddressRange {
    /// Every port of a network.
    pub const fn network(ip: IpAddr, prefix_bits: u8) -> AddressRange {
        AddressRange { network: Some((ip, prefix_bits)), ports: 0..=u16::MAX }
    }

    /// One port of one address.
    pub fn only(address: SocketAddr) -> AddressRange {
        let ip = address.ip().to_canonical();
        AddressRange { network: Some((ip, width(ip))), ports: address.port()..=address.port() }
    }

    /// Reads `*`, an address or a CIDR, optionally followed by `:PORT` or `:FIRST-LAST`. An IPv6 address without a prefix length
    /// needs brackets before a port.
    pub fn parse(text: &str) -> Option<AddressRange> {
        if let Some(range) = Self::without_ports(text) {
            return Some(range);
        }
        let (network, ports) = text.rsplit_once(':')?;
        if network.contains(':') && !network.contains(['/', ']']) {
            return None;
        }
        let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
        let ports = first.trim().parse().ok()?..=last.trim().parse().ok()?;
        Self::without_ports(network).filter(|_| !ports.is_empty()).map(|range| AddressRange { ports, ..range })
    }

    fn without_ports(text: &str) -> Option<AddressRange> {
        if text == "*" {
            return Some(AddressRange { network: None, ports: 0..=u16::MAX });
        }
        let text = without_brackets(text);
        let (ip, bits) = text.split_once('/').map_or((text, None), |(ip, bits)| (ip, Some(bits)));
        let ip: IpAddr = without_brackets(ip).parse().ok()?;
        let bits = bits.map_or(Some(width(ip)), |bits| bits.parse().ok()).filter(|bits| *bits <= width(ip))?;
        Some(match (ip.to_canonical(), bits.checked_sub(MAPPED_PREFIX_BITS)) {
            (v4 @ IpAddr::V4(_), Some(bits)) => Self::network(v4, bits),
            _ => Self::network(ip, bits),
        })
    }

    /// Whether it holds an address. An IPv4-mapped address counts as its IPv4 address.
    pub fn contains(&self, address: SocketAddr) -> bool {
        self.covers(&Self::only(address))
    }

    /// Whether it holds every address and port of `other`.
    pub fn covers(&self, other: &AddressRange) -> bool {
        let has_network = match (self.network, other.network) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some((ip, bits)), Some((other, other_bits))) => {
                ip.is_ipv4() == other.is_ipv4() && bits <= other_bits && prefix(ip, bits) == prefix(other, bits)
            }
        };
        has_network && self.ports.contains(other.ports.start()) && self.ports.contains(other.ports.end())
    }
}

fn without_brackets(text: &str) -> &str {
    text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text)
}

fn width(ip: IpAddr) -> u8 {
    if ip.is_ipv4() { Ipv4Addr::BITS as u8 } else { u128::BITS as u8 }
}

/// The first `bits` bits of an address.
fn prefix(ip: IpAddr, bits: u8) -> u128 {
    let number = match ip {
        IpAddr::V4(ip) => ip.to_bits().into(),
        IpAddr::V6(ip) => ip.to_bits(),
    };
    number.checked_shr((width(ip) - bits).into()).unwrap_or(0)
}

pub(super) fn read(typed: &Typed<'_>, report: &mut Report) -> CheckTargets {
    let ca = typed.ca_file("registry.checks.ca", report);
    let ranges = |key| typed.list(key).iter().filter_map(|entry| AddressRange::parse(entry)).collect();
    CheckTargets { allow: ranges("registry.checks.allow"), deny: ranges("registry.checks.deny"), ca }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_holds_its_addresses_and_ports_only() {
        for (range, inside, outside) in [
            ("10.0.0.0/8", "10.255.0.1:1", "11.0.0.0:1"),
            ("10.1.2.3/8", "[::ffff:10.0.0.1]:1", "[a00::]:1"),
            ("10.0.0.5", "10.0.0.5:65535", "10.0.0.4:80"),
            ("10.0.0.5:80", "10.0.0.5:80", "10.0.0.5:81"),
            ("0.0.0.0/0:8000-8999", "192.0.2.1:8999", "[2001:db8::1]:8000"),
            ("::/0", "[2001:db8::1]:1", "192.0.2.1:1"),
            ("*:22", "[2001:db8::1]:22", "192.0.2.1:23"),
            ("fd00::/8:80", "[fd12::1]:80", "[fd12::1]:81"),
            ("[fd00::]/8:80", "[fd12::1]:80", "[fc00::1]:80"),
            ("[fd00::/8]:80", "[fd12::1]:80", "[fc00::1]:80"),
            ("[::1]:80", "[::1]:80", "[::1:80]:80"),
            ("::ffff:10.0.0.0/104", "10.9.9.9:1", "11.0.0.0:1"),
        ] {
            let parsed = AddressRange::parse(range).expect(range);
            assert!(parsed.contains(inside.parse().unwrap()), "{range} holds {inside}");
            assert!(!parsed.contains(outside.parse().unwrap()), "{range} does not hold {outside}");
        }
    }

    #[test]
    fn malformed_ranges_are_refused() {
        for text in ["", ":80", "10.0.0.0/33", "10.0.0/8", "web.example", "*:90-80", "*:65536", "*:", "::1:80-90"] {
            assert_eq!(AddressRange::parse(text), None, "{text}");
        }
    }
}
