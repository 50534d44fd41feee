//! The `[registry]` table.

use super::check_targets::{self, CheckTargets};
use super::error::Report;
use super::typed::Typed;
use std::time::Duration;

/// The longest DNS label, in bytes (RFC 1035).
pub(super) const LABEL_BYTES_MAX: usize = 63;
/// The longest domain, in bytes. It leaves half of a DNS name for the tag, service, namespace and datacenter.
pub(super) const DOMAIN_BYTES_MAX: usize = 127;
/// The most namespaces with a registry. Every node with a Consul or DNS port holds each of them in memory.
const NAMESPACES_MAX: usize = 64;
/// Namespaces that Polder uses for other data.
const RESERVED_NAMESPACES: [&str; 6] = ["system", "default", "cluster", "coordination", "sessions", "idempotency"];

const NAMESPACES: &str = "registry.namespaces";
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
}

pub(super) fn read(typed: &Typed<'_>, report: &mut Report) -> RegistrySettings {
    let settings = RegistrySettings {
        namespaces: typed.list(NAMESPACES),
        datacenter: typed.text("registry.datacenter"),
        domain: typed.text("registry.domain"),
        dns_ttl: typed.duration(DNS_TTL),
        check_targets: check_targets::read(typed, report),
    };
    if let Some((what, remedy)) = namespaces_error(&settings.namespaces) {
        report.error(&typed.origin(NAMESPACES), format!("`{NAMESPACES}` {what}"), remedy);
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
