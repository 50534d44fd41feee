//! The Consul and DNS listeners, and `[registry]`.

use super::{accept, load_text};
use std::time::Duration;

fn refused(toml: &str, reason: &str) {
    let errors = load_text(toml, &[], &[]).expect_err(toml);
    assert!(errors.contains(reason) && errors.ends_with("1 configuration error"), "{toml}\n{errors}");
}

#[test]
fn the_ports_are_off_unless_named() {
    let listen = accept("").listen;
    assert_eq!((listen.consul, listen.dns), (None, None));
    let named = "[listen]\nconsul = 8500\ndns = \"[::1]:53\"";
    let listen = accept(named).listen;
    assert_eq!((listen.consul, listen.dns), ("127.0.0.1:8500".parse().ok(), "[::1]:53".parse().ok()));
    for off in ["", "off", "OFF", "false"] {
        let listen = load_text(named, &[("POLDER_LISTEN_CONSUL", off)], &[("listen.dns", off)]).unwrap().listen;
        assert_eq!((listen.consul, listen.dns), (None, None), "{off:?}");
    }
}

#[test]
fn the_ports_clash_with_no_other() {
    refused("listen.consul = 9379", "`listen.consul` (127.0.0.1:9379) and `listen.http` (127.0.0.1:9379) share a port");
    refused("listen.consul = 8500\nlisten.dns = \"0.0.0.0:8500\"", "`listen.dns` (0.0.0.0:8500) and `listen.consul`");
    refused("listen.dns = \"127.0.0.1\"", "has no port");
    accept("listen.consul = 8500\nlisten.dns = \"127.0.0.2:8500\"");
}

#[test]
fn protected_mode_refuses_an_open_consul_port_and_warns_of_dns() {
    refused("listen.consul = \"0.0.0.0:8500\"", "`listen.consul` = 0.0.0.0:8500 can be reached from other machines");
    let warnings = accept("listen.dns = \"0.0.0.0:8600\"").warnings;
    assert!(matches!(&warnings[..], [only] if only.contains("without a login")), "{warnings:?}");
    let warnings =
        accept("protected_mode = false\nlisten.consul = \"0.0.0.0:8500\"\nlisten.dns = \"0.0.0.0:53\"").warnings;
    assert!(matches!(&warnings[..], [only] if only.contains("reaches 0.0.0.0:8500 can read")), "{warnings:?}");
}

#[test]
fn names_are_normalized() {
    let registry = accept("").registry;
    assert_eq!([registry.namespaces.join(","), registry.datacenter, registry.domain], ["registry", "dc1", "consul"]);
    let toml = "[registry]\nnamespaces = [\"Shop\", \"b_2\"]\ndatacenter = \"EU-1\"\ndomain = \"SD.example.\"\ndns_ttl = \"1m\"";
    let registry = accept(toml).registry;
    assert_eq!(registry.dns_ttl, Duration::from_secs(60));
    assert_eq!(
        [registry.namespaces.join(","), registry.datacenter, registry.domain],
        ["shop,b_2", "eu-1", "sd.example"]
    );
}

#[test]
fn wrong_names_are_refused() {
    let many: Vec<_> = (0..65).map(|number| format!("n{number}")).collect();
    for (line, reason) in [
        ("namespaces = []", "is empty"),
        ("namespaces = [\"a\", \"A\"]", "names \"a\" twice"),
        ("namespaces = [\"default\"]", "holds other data"),
        ("namespaces = [\"a.b\"]", "is not a DNS label"),
        (&format!("namespaces = {many:?}"), "has 65 entries"),
        ("datacenter = \"\"", "is not a DNS label"),
        ("datacenter = \"-a\"", "is not a DNS label"),
        ("datacenter = \"zürich\"", "is not a DNS label"),
        (&format!("datacenter = {:?}", "a".repeat(64)), "is not a DNS label"),
        ("domain = \".\"", "is not a domain"),
        ("domain = \"a..b\"", "is not a domain"),
        (&format!("domain = {:?}", "a.".repeat(65)), "is not a domain"),
        ("dns_ttl = \"1500ms\"", "fraction of a second"),
    ] {
        refused(&format!("[registry]\n{line}"), reason);
    }
}

#[test]
fn recursors_are_addresses_with_the_port_of_dns_by_default() {
    let config = accept("[registry]\nrecursors = [\"192.0.2.53\", \"[2001:db8::53]:5353\"]");
    let shown: Vec<_> = config.registry.recursors.iter().map(ToString::to_string).collect();
    assert_eq!(shown, ["192.0.2.53:53", "[2001:db8::53]:5353"]);
    refused("[registry]\nrecursors = [\"dns.example\"]", "is not an IP address");
}

#[test]
fn a_value_must_fit_one_request_to_the_namespace() {
    refused("[registry.kv]\nmax_value_size = \"2MiB\"", "raise etcd.max_request_bytes");
    accept("[registry.kv]\nmax_value_size = \"2MiB\"\n[etcd]\nmax_request_bytes = \"3MiB\"");
}
