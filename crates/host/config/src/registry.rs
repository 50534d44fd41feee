//! The `[registry]` table.

use super::check_targets::{self, CheckTargets};
use super::error::Report;
use super::kind::Value;
use super::typed::Typed;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// The longest DNS label, in bytes (RFC 1035).
pub(super) const LABEL_BYTES_MAX: usize = 63;
/// The longest domain, in bytes. It leaves half of a DNS name for the tag, service, namespace and datacenter.
pub(super) const DOMAIN_BYTES_MAX: usize = 127;
/// The most namespaces with a registry. Every node with a Consul or DNS port holds each of them in memory.
const NAMESPACES_MAX: usize = 64;
/// Namespaces that Polder uses for other data.
const RESERVED_NAMESPACES: [&str; 6] = ["system", "default", "cluster", "coordination", "sessions", "idempotency"];

const DNS_PORT: u16 = 53;
/// What a request to the namespace holds besides values: keys, and the conditions on them.
const REQUEST_SPARE_BYTES: usize = 64 << 10;

const NAMESPACES: &str = "registry.namespaces";
const VALUE_SIZE: &str = "registry.kv.max_value_size";
const TXN_SIZE: &str = "registry.kv.max_txn_size";
const DNS_TTL: &str = "registry.dns_ttl";

/// The settings of `[registry]`. Names are in lower case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegistrySettings {
    /// The namespaces that hold a registry: at least one, all different. The first serves requests that name none.
    pub namespaces: Vec<String>,
    /// The datacenter's name in Consul's API and in DNS. One DNS label.
    pub datacenter: String,
    /// The DNS domain, without a leading or trailing dot.
    pub domain: String,
    /// The time to live of DNS answers. Whole seconds.
    pub dns_ttl: Duration,
    /// What health checks may reach.
    pub check_targets: CheckTargets,
    /// The resolvers for registered host names, in the order in which they are asked.
    pub recursors: Vec<SocketAddr>,
    /// The role of requests without credentials on the Consul port.
    pub anonymous_role: Option<String>,
    /// The node of the callers that name none.
    pub shared_agent: Option<String>,
    /// The largest KV value.
    pub value_bytes_max: usize,
    /// The largest body of a KV transaction.
    pub txn_bytes_max: usize,
    /// The most that one KV listing holds; `None` if that follows the node's memory.
    pub list_bytes_max: Option<usize>,
}

pub(super) fn read(typed: &Typed<'_>, report: &mut Report) -> RegistrySettings {
    let settings = RegistrySettings {
        namespaces: typed.list(NAMESPACES),
        datacenter: typed.text("registry.datacenter"),
        domain: typed.text("registry.domain"),
        dns_ttl: typed.duration(DNS_TTL),
        check_targets: check_targets::read(typed, report),
        recursors: typed.list("registry.recursors").iter().filter_map(|entry| parse_name_server(entry)).collect(),
        anonymous_role: Some(typed.text("registry.anonymous_role")).filter(|role| !role.is_empty()),
        shared_agent: Some(typed.text("registry.shared_agent")).filter(|node| !node.is_empty()),
        value_bytes_max: typed.number(VALUE_SIZE) as usize,
        txn_bytes_max: typed.number(TXN_SIZE) as usize,
        list_bytes_max: match typed.value("registry.kv.max_list_size") {
            Value::Number(bytes) => Some(*bytes as usize),
            _ => None,
        },
    };
    if let Some((what, remedy)) = namespaces_error(&settings.namespaces) {
        report.error(&typed.origin(NAMESPACES), format!("`{NAMESPACES}` {what}"), remedy);
    }
    // A quarter of a transaction's body is the overhead of base64.
    for (key, bytes) in [(VALUE_SIZE, settings.value_bytes_max), (TXN_SIZE, settings.txn_bytes_max / 4 * 3)] {
        let needed = bytes + REQUEST_SPARE_BYTES;
        if typed.is_written(key) && needed as u64 > typed.number("etcd.max_request_bytes") {
            let remedy = format!("raise etcd.max_request_bytes to at least \"{}KiB\"", needed.div_ceil(1024));
            report.error(
                &typed.origin(key),
                format!("`{key}` exceeds what one request to the namespace holds"),
                remedy,
            );
        }
    }
    if settings.dns_ttl.subsec_nanos() != 0 {
        let what = format!("`{DNS_TTL}` has a fraction of a second, which DNS cannot express");
        report.error(&typed.origin(DNS_TTL), what, "write whole seconds, such as \"5s\"");
    }
    settings
}

/// What is wrong with the list, and the remedy.
fn namespaces_error(names: &[String]) -> Option<(String, &'static str)> {
    if names.is_empty() {
        return Some(("is empty".to_owned(), "name at least one namespace, or remove the setting"));
    }
    if names.len() > NAMESPACES_MAX {
        return Some((format!("has {} entries, and the limit is {NAMESPACES_MAX}", names.len()), "remove some"));
    }
    if let Some(name) = names.iter().find(|name| RESERVED_NAMESPACES.contains(&name.as_str())) {
        return Some((format!("names {name:?}, which holds other data"), "choose another name, such as \"registry\""));
    }
    let (_, repeated) = names.iter().enumerate().find(|(index, name)| names[..*index].contains(name))?;
    Some((format!("names {repeated:?} twice"), "remove one of the two"))
}

/// Reads a DNS label. As in Consul, it may hold `_`.
pub(super) fn parse_label(text: &str) -> Option<String> {
    let is_label = (1..=LABEL_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'))
        && !text.starts_with('-')
        && !text.ends_with('-');
    is_label.then(|| text.to_ascii_lowercase())
}

/// Reads a domain. `consul.` and `.consul` are `consul`.
pub(super) fn parse_domain(text: &str) -> Option<String> {
    let text = text.strip_suffix('.').unwrap_or(text);
    let text = text.strip_prefix('.').unwrap_or(text);
    let is_domain = text.len() <= DOMAIN_BYTES_MAX && text.split('.').all(|label| parse_label(label).is_some());
    is_domain.then(|| text.to_ascii_lowercase())
}

/// Reads an IP address, with a port unless that is 53.
pub(super) fn parse_name_server(text: &str) -> Option<SocketAddr> {
    let without_port = || Some(SocketAddr::new(text.trim_matches(['[', ']']).parse::<IpAddr>().ok()?, DNS_PORT));
    text.parse().ok().or_else(without_port).filter(|at: &SocketAddr| at.port() != 0 && !at.ip().is_unspecified())
}
