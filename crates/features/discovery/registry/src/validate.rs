//! Checks and completes the records of a registration. The texts that Consul's clients know are Consul's.

use crate::Error;
use crate::membership::{MEMBER_PREFIX, OWN_SERVICE, OWN_SERVICE_CONSUL};
use crate::model::{Check, Health, Node, Service};
use prost::Message;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// A check's output is cut to this size.
pub const OUTPUT_BYTES_MAX: usize = 4096;
/// The checks of one instance, or a node's own. One transaction must hold them all.
pub(crate) const CHECKS_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 512;
const RECORD_BYTES_MAX: usize = 64 << 10;
/// The same for a check, so that a registration fits one request.
const CHECK_BYTES_MAX: usize = 32 << 10;
const TAGS_MAX: usize = 512;
const META_PAIRS_MAX: usize = 64;
const META_KEY_BYTES_MAX: usize = 128;
const META_VALUE_BYTES_MAX: usize = 512;
const PORT_MAX: u32 = u16::MAX as u32;
const INTERVAL_MS_MIN: u64 = 1_000;
const TIMEOUT_MS_DEFAULT: u64 = 10_000;
const TIMEOUT_MS_MAX: u64 = 60_000;
/// An instance starts critical, and must have time to pass its first check.
const DEREGISTER_AFTER_MS_MIN: u64 = 60_000;
/// Longer durations are cut to a year, which leases and timers can hold.
const DURATION_MS_MAX: u64 = 365 * 24 * 3_600_000;

fn invalid<T>(why: impl Into<String>) -> Result<T, Error> {
    Err(Error::Invalid(why.into()))
}

pub(crate) fn name(what: &str, name: &str) -> Result<(), Error> {
    if name.is_empty() {
        return invalid(format!("Missing {what}"));
    }
    if name.len() > NAME_BYTES_MAX || name.chars().any(char::is_control) {
        return invalid(format!("Invalid {what}: it may have {NAME_BYTES_MAX} bytes, and no control characters"));
    }
    Ok(())
}

pub(crate) fn size(what: &str, record: &impl Message, bytes_max: usize) -> Result<(), Error> {
    match record.encoded_len() {
        bytes if bytes > bytes_max => {
            Err(Error::TooLarge(format!("The {what} has {bytes} bytes; the limit is {bytes_max}")))
        }
        _ => Ok(()),
    }
}

/// Removes blanks and the brackets of IPv6, and refuses what nobody can connect to.
fn address(what: &str, address: &mut String) -> Result<(), Error> {
    let bare = address.trim();
    let bare = bare.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(bare);
    let is_unspecified = bare.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
    if is_unspecified || bare.len() > NAME_BYTES_MAX || bare.chars().any(|c| c.is_control() || c.is_whitespace()) {
        return invalid(format!("Invalid {what} address"));
    }
    *address = bare.to_owned();
    Ok(())
}

fn meta(what: &str, meta: &BTreeMap<String, String>) -> Result<(), Error> {
    if meta.len() > META_PAIRS_MAX {
        return invalid(format!("Invalid {what} Meta: it cannot contain more than {META_PAIRS_MAX} key/value pairs"));
    }
    for (key, value) in meta {
        let why = if key.is_empty() {
            "Key cannot be blank".to_owned()
        } else if !key.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')) {
            "Key contains invalid characters".to_owned()
        } else if key.len() > META_KEY_BYTES_MAX {
            format!("Key is too long (limit: {META_KEY_BYTES_MAX} characters)")
        } else if value.len() > META_VALUE_BYTES_MAX {
            format!("Value is too long (limit: {META_VALUE_BYTES_MAX} characters)")
        } else {
            continue;
        };
        return invalid(format!(
            "Invalid {what} Meta: pair {:?}: {why}",
            &key[..key.floor_char_boundary(META_KEY_BYTES_MAX)]
        ));
    }
    Ok(())
}

/// Refuses the nodes that stand for the cluster's own.
pub(crate) fn foreign_node(name: &str) -> Result<(), Error> {
    if name.starts_with(MEMBER_PREFIX) {
        return invalid(format!(
            "Node names that begin with {MEMBER_PREFIX:?} are reserved for the cluster's own nodes"
        ));
    }
    Ok(())
}

pub(crate) fn node(node: &mut Node) -> Result<(), Error> {
    name("node name", &node.name)?;
    foreign_node(&node.name)?;
    address("node", &mut node.address)?;
    meta("Node", &node.meta)?;
    node.member = 0;
    size("node", node, RECORD_BYTES_MAX)
}

pub(crate) fn service(service: &mut Service) -> Result<(), Error> {
    name("service name", &service.name)?;
    if [OWN_SERVICE, OWN_SERVICE_CONSUL].iter().any(|own| own.eq_ignore_ascii_case(&service.name)) {
        return invalid(format!("The service name {:?} is reserved for the cluster's own nodes", service.name));
    }
    if service.id.is_empty() {
        service.id.clone_from(&service.name);
    }
    name("service ID", &service.id)?;
    address("service", &mut service.address)?;
    meta("Service", &service.meta)?;
    named_ports(service)?;
    if service.port > PORT_MAX || service.tagged_addresses.values().any(|tagged| tagged.port > PORT_MAX) {
        return invalid(format!("Invalid port: the highest is {PORT_MAX}"));
    }
    if service.weight_passing == 0 {
        return invalid("Invalid Weights: Passing must be greater than 0");
    }
    if service.weight_passing.max(service.weight_warning) > PORT_MAX {
        return invalid(format!("Invalid Weights: DNS Weight must be between 0 and {PORT_MAX}"));
    }
    if service.tags.len() > TAGS_MAX {
        return invalid(format!("Invalid tags: the limit is {TAGS_MAX}"));
    }
    size("service", service, RECORD_BYTES_MAX)
}

fn named_ports(service: &mut Service) -> Result<(), Error> {
    let mut names = std::collections::BTreeSet::new();
    if !service.ports.iter().all(|port| !port.name.trim().is_empty() && port.port != 0 && names.insert(&port.name)) {
        return invalid("Invalid Ports: each needs a port, and a name of its own");
    }
    match Vec::from_iter(service.ports.iter().filter(|port| port.is_default))[..] {
        [] if service.ports.is_empty() => {}
        [default] if [0, default.port].contains(&service.port) => service.port = default.port,
        _ => return invalid("Invalid Ports: exactly one must be the default, and Port must be left out"),
    }
    Ok(())
}

pub(crate) fn health(health: &mut Health) {
    health.output.truncate(health.output.floor_char_boundary(OUTPUT_BYTES_MAX));
}

pub(crate) fn check(check: &mut Check) -> Result<(), Error> {
    if check.id.is_empty() {
        name("check name", &check.name)?;
        check.id.clone_from(&check.name);
    }
    name("check ID", &check.id)?;
    check.health.iter_mut().for_each(health);
    check.ttl_ms = check.ttl_ms.min(DURATION_MS_MAX);
    if check.deregister_after_ms > 0 {
        check.deregister_after_ms = check.deregister_after_ms.clamp(DEREGISTER_AFTER_MS_MIN, DURATION_MS_MAX);
    }
    if let Some(probe) = &mut check.probe {
        if check.ttl_ms > 0 {
            return invalid("Invalid check: Interval and TTL cannot both be specified");
        }
        if probe.interval_ms == 0 {
            return invalid("Invalid check: Interval must be > 0 for Script, HTTP, or TCP checks");
        }
        probe.target = probe.target.trim().to_owned();
        probe.interval_ms = probe.interval_ms.clamp(INTERVAL_MS_MIN, DURATION_MS_MAX);
        probe.timeout_ms =
            if probe.timeout_ms == 0 { TIMEOUT_MS_DEFAULT } else { probe.timeout_ms.min(TIMEOUT_MS_MAX) };
    }
    size("check", check, CHECK_BYTES_MAX)
}
