//! Decides whether a check may connect to an address. Pure functions of the address and the settings.
//!
//! `deny` always wins, and an address must be in `allow`. An entry of `allow` lifts a built-in refusal only if it lies wholly inside
//! the refused range, so a wide entry such as `*` lifts none.

use config::{AddressRange, CheckTargets};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Why an address is refused. Displayed as the end of a sentence that begins with the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("is in registry.checks.deny")]
    Denied,
    #[error("is not in registry.checks.allow")]
    NotAllowed,
    #[error("is an unspecified, multicast or broadcast address")]
    NotUnicast,
    #[error("is a link-local address (see registry.checks.allow)")]
    LinkLocal,
    #[error("is a cloud's metadata address (see registry.checks.allow)")]
    Metadata,
    #[error("is one of Polder's own ports (see registry.checks.allow)")]
    OwnPort,
}

const fn v4([a, b, c, d]: [u8; 4], prefix_bits: u8) -> AddressRange {
    AddressRange::network(IpAddr::V4(Ipv4Addr::new(a, b, c, d)), prefix_bits)
}

const fn v6([a, b, c, d, e, f, g, h]: [u16; 8], prefix_bits: u8) -> AddressRange {
    AddressRange::network(IpAddr::V6(Ipv6Addr::new(a, b, c, d, e, f, g, h)), prefix_bits)
}

/// The ranges that are refused unless `allow` names them. The narrower ones come first, as they give the better message.
static BUILT_IN: [(AddressRange, Refusal); 13] = [
    // Most clouds; Amazon ECS; Amazon EKS; Tencent; Alibaba; Azure; Oracle.
    (v4([169, 254, 169, 254], 32), Refusal::Metadata),
    (v4([169, 254, 170, 2], 32), Refusal::Metadata),
    (v4([169, 254, 170, 23], 32), Refusal::Metadata),
    (v4([169, 254, 0, 23], 32), Refusal::Metadata),
    (v4([100, 100, 100, 200], 32), Refusal::Metadata),
    (v4([168, 63, 129, 16], 32), Refusal::Metadata),
    (v4([192, 0, 0, 192], 32), Refusal::Metadata),
    // Amazon; Google; Oracle; Akamai.
    (v6([0xfd00, 0xec2, 0, 0, 0, 0, 0, 0], 112), Refusal::Metadata),
    (v6([0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254], 128), Refusal::Metadata),
    (v6([0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe], 128), Refusal::Metadata),
    (v6([0xfd00, 0xa9fe, 0xa9fe, 0, 0, 0, 0, 1], 128), Refusal::Metadata),
    (v4([169, 254, 0, 0], 16), Refusal::LinkLocal),
    (v6([0xfe80, 0, 0, 0, 0, 0, 0, 0], 10), Refusal::LinkLocal),
];

/// The addresses that a connection to `address` may end at: itself, and the IPv4 address that a translator or a tunnel would
/// take from it. Each must pass [`judge`].
pub(super) fn destinations(address: SocketAddr) -> impl Iterator<Item = SocketAddr> {
    let ip = address.ip().to_canonical();
    let embedded = match ip {
        IpAddr::V6(ip) => embedded_ipv4(ip).map(IpAddr::V4),
        IpAddr::V4(_) => None,
    };
    [ip].into_iter().chain(embedded).map(move |ip| SocketAddr::new(ip, address.port()))
}

fn embedded_ipv4(ip: Ipv6Addr) -> Option<Ipv4Addr> {
    let last = ip.to_bits() as u32;
    let bits = match ip.segments() {
        _ if ip.is_loopback() || ip.is_unspecified() => return None,
        // IPv4-compatible (RFC 4291) and IPv4-translated (RFC 2765).
        [0, 0, 0, 0, 0 | 0xffff, 0, ..] => last,
        // NAT64 (RFC 6052, RFC 8215).
        [0x64, 0xff9b, 0 | 1, ..] => last,
        // 6to4 (RFC 3056).
        [0x2002, high, low, ..] => (u32::from(high) << 16) | u32::from(low),
        // Teredo (RFC 4380).
        [0x2001, 0, ..] => !last,
        // ISATAP (RFC 5214).
        [_, _, _, _, 0 | 0x200, 0x5efe, ..] => last,
        _ => return None,
    };
    Some(Ipv4Addr::from_bits(bits))
}

/// Judges one of the [`destinations`]. `is_own_port` says whether a Polder node listens there.
pub(super) fn judge(targets: &CheckTargets, address: SocketAddr, is_own_port: bool) -> Result<(), Refusal> {
    if !is_unicast(address.ip()) {
        return Err(Refusal::NotUnicast);
    }
    if targets.deny.iter().any(|range| range.contains(address)) {
        return Err(Refusal::Denied);
    }
    let allowing = || targets.allow.iter().filter(|range| range.contains(address));
    let own_port = is_own_port.then(|| (AddressRange::only(address), Refusal::OwnPort));
    for (refused, why) in BUILT_IN.iter().chain(&own_port) {
        if refused.contains(address) && !allowing().any(|range| refused.covers(range)) {
            return Err(*why);
        }
    }
    allowing().next().map(drop).ok_or(Refusal::NotAllowed)
}

/// No setting allows the others: a connection to an unspecified address ends at this machine, past every rule on loopback.
fn is_unicast(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.octets()[0] != 0 && !ip.is_multicast() && !ip.is_broadcast(),
        IpAddr::V6(ip) => !ip.is_unspecified() && !ip.is_multicast(),
    }
}

#[cfg(test)]
mod tests {
    use super::Refusal::*;
    use super::*;

    const OWN_PORT: &str = "10.0.0.1:6379";

    fn check(allow: &[&str], deny: &[&str], cases: &[(&str, Result<(), Refusal>)]) {
        let ranges = |texts: &[&str]| texts.iter().map(|text| AddressRange::parse(text).unwrap()).collect();
        let targets = CheckTargets { allow: ranges(allow), deny: ranges(deny), ca: None };
        for (address, expected) in cases {
            let verdict = destinations(address.parse().unwrap())
                .try_for_each(|address| judge(&targets, address, address == OWN_PORT.parse().unwrap()));
            assert_eq!(verdict, *expected, "{address}");
        }
    }

    #[test]
    fn the_defaults_refuse_special_addresses_only() {
        let cases = [
            ("127.0.0.1:80", Ok(())),
            ("[::1]:80", Ok(())),
            ("10.0.0.1:6380", Ok(())),
            ("[fd12::1]:80", Ok(())),
            ("[64:ff9b::192.0.2.1]:80", Ok(())),
            (OWN_PORT, Err(OwnPort)),
            ("169.254.1.1:80", Err(LinkLocal)),
            ("[febf::1%2]:80", Err(LinkLocal)),
            ("169.254.169.254:80", Err(Metadata)),
            ("100.100.100.200:80", Err(Metadata)),
            ("[fd00:ec2::254]:80", Err(Metadata)),
            ("0.0.0.0:80", Err(NotUnicast)),
            ("[::]:80", Err(NotUnicast)),
            ("224.0.0.1:80", Err(NotUnicast)),
            ("[ff02::1]:80", Err(NotUnicast)),
            ("255.255.255.255:80", Err(NotUnicast)),
        ];
        check(&["*"], &[], &cases);
    }

    #[test]
    fn ipv6_forms_of_an_ipv4_address_are_judged_as_that_address() {
        let cases = [
            ("[::ffff:169.254.169.254]:80", Err(Metadata)),
            ("[::169.254.169.254]:80", Err(Metadata)),
            ("[::ffff:0:169.254.169.254]:80", Err(Metadata)),
            ("[64:ff9b::169.254.169.254]:80", Err(Metadata)),
            ("[64:ff9b:1::169.254.169.254]:80", Err(Metadata)),
            ("[2002:a9fe:a9fe::1]:80", Err(Metadata)),
            ("[2001::5601:5601]:80", Err(Metadata)),
            ("[2001:db8::5efe:169.254.169.254]:80", Err(Metadata)),
            ("[::ffff:0.0.0.0]:80", Err(NotUnicast)),
            ("[::ffff:10.0.0.1]:6379", Err(OwnPort)),
            ("[64:ff9b::192.0.2.1]:80", Err(Denied)),
        ];
        check(&["*"], &["192.0.2.0/24"], &cases);
    }

    #[test]
    fn deny_wins_and_allow_is_exhaustive() {
        let cases = [
            ("10.1.0.1:8080", Ok(())),
            ("10.1.0.1:22", Err(NotAllowed)),
            ("10.9.0.1:8080", Err(Denied)),
            ("192.0.2.1:8080", Err(NotAllowed)),
            ("[2002:a01:1::]:8080", Err(NotAllowed)),
        ];
        check(&["10.0.0.0/8:8000-8999", "10.9.0.1:8080"], &["10.9.0.0/16"], &cases);
        check(&[], &[], &[("10.1.0.1:80", Err(NotAllowed))]);
    }

    #[test]
    fn only_an_entry_inside_a_built_in_range_lifts_its_refusal() {
        let cases = [("169.254.172.2:80", Ok(())), ("169.254.169.254:80", Err(Metadata)), (OWN_PORT, Err(OwnPort))];
        check(&["169.254.0.0/16", "10.0.0.1", "10.0.0.0/8:6379"], &[], &cases);
        check(&[OWN_PORT, "0.0.0.0:80"], &[], &[(OWN_PORT, Ok(())), ("0.0.0.0:80", Err(NotUnicast))]);
    }
}
