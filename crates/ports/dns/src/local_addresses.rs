//! The addresses of this machine's interfaces, as Linux lists them in `/proc`.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr};

/// Empty where `/proc/net` cannot be read.
pub(super) fn read() -> BTreeSet<IpAddr> {
    let text = |path| std::fs::read_to_string(path).unwrap_or_default();
    ipv4(&text("/proc/net/fib_trie")).chain(ipv6(&text("/proc/net/if_inet6"))).collect()
}

/// A leaf of the routing trie is a line with an address, followed by a line for each of its routes.
fn ipv4(trie: &str) -> impl Iterator<Item = IpAddr> {
    let mut leaf = None;
    trie.lines().map(str::trim).filter_map(move |line| {
        if let Some(address) = line.strip_prefix("|-- ") {
            leaf = address.parse().ok();
        }
        leaf.filter(|_| line == "/32 host LOCAL")
    })
}

/// Link-local addresses are left out: a bind would need their interface.
fn ipv6(table: &str) -> impl Iterator<Item = IpAddr> {
    let bits = table.lines().filter_map(|line| u128::from_str_radix(line.split(' ').next()?, 16).ok());
    bits.map(Ipv6Addr::from).filter(|address| !address.is_unicast_link_local()).map(IpAddr::V6)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_addresses_are_listed() {
        let trie = "Main:\n  +-- 0.0.0.0/0 3 0 5\n     |-- 192.0.2.0\n        /24 link UNICAST\n     |-- 192.0.2.7\n        \
                    /32 link UNICAST\n        /32 host LOCAL\n     |-- 192.0.2.255\n        /32 link BROADCAST\n";
        let table =
            "fe800000000000000000000000000001 02 40 20 80 eth0\n20010db8000000000000000000000007 02 40 00 80 eth0\n";
        let found: Vec<String> = ipv4(trie).chain(ipv6(table)).map(|address| address.to_string()).collect();
        assert_eq!(found, ["192.0.2.7", "2001:db8::7"]);
    }
}
