//! The `[peers.N]` tables: the addresses under which each initial node is announced to clients and other nodes.

use super::address::{self, Address, AddressError, Host, quoted};
use super::error::Report;
use super::kind::{Kind, is_name, unwrapped};
use super::source::{Values, Written};
use super::typed::Typed;
use super::{Config, Listen};
use cluster::{NodeRecord, Role};
use std::collections::{BTreeMap, BTreeSet};

/// More initial nodes than this are a mistake: each talks to every other.
const PEERS_MAX: usize = 99;

/// A record's addresses by field, in the order of `Listen::by_field`.
pub fn endpoints(record: &NodeRecord) -> [(&'static str, &str); 5] {
    [
        ("redis", &record.redis),
        ("redis_cluster", &record.redis_cluster),
        ("peer", &record.peer),
        ("http", &record.http),
        ("etcd", &record.etcd),
    ]
}

/// The record of every table. An address that was refused is empty, so that no later check reports it again.
pub(super) fn read(written: &Values, listen: &Listen, report: &mut Report) -> BTreeMap<u64, NodeRecord> {
    written.peers.keys().map(|id| (*id, read_peer(*id, written, listen, report))).collect()
}

fn read_peer(id: u64, written: &Values, listen: &Listen, report: &mut Report) -> NodeRecord {
    let fields = &written.peers[&id];
    let is_alone = written.peers.len() == 1;
    let host = fields.get("host").filter(|_| !written.rejected_peer_fields.contains(&(id, "host")));
    let host = host.and_then(|host| read_host(id, host, listen, is_alone, report));
    let mut missing = Vec::new();
    let [redis, redis_cluster, peer, http, etcd] = listen.by_field().map(|(name, listener)| {
        let Some(Written { text, origin }) = fields.get(name) else {
            // The etcd address is optional.
            if !fields.contains_key("host") && name != "etcd" {
                missing.push(name);
            }
            return host.as_ref().map(|host| format!("{host}:{}", listener.port())).unwrap_or_default();
        };
        match address::parse_endpoint(unwrapped(text), host.as_ref(), listener.port()) {
            Ok(endpoint) => return endpoint,
            Err(AddressError::Empty) if text.is_empty() => {}
            Err(AddressError::NoHost) if fields.contains_key("host") => {}
            Err(why) => {
                let remedy =
                    format!("write host:port, such as \"10.0.0.2:{0}\" or \"node2.example:{0}\"", listener.port());
                let what = format!("`peers.{id}.{name}`: {} {why}", quoted(text));
                if why == AddressError::Host {
                    report.error_unless_running(origin, what, remedy);
                } else {
                    report.error(origin, what, remedy);
                }
            }
        }
        String::new()
    });
    if !missing.is_empty() && !written.incomplete {
        let what = format!("[peers.{id}] does not set {}", missing.join(", "));
        let remedy = "give host = \"10.0.0.2\" for the usual ports, or each of them as host:port";
        report.error(&written.peer_origin(id, "host"), what, remedy);
    }
    let [zone, region] = ["zone", "region"].map(|field| {
        let Some(Written { text, origin }) = fields.get(field) else { return String::new() };
        let name = unwrapped(text);
        if !is_name(name) {
            let remedy = format!("write {}", Kind::NameOrEmpty.describe());
            report.error(origin, format!("`peers.{id}.{field}`: {name:?} is not a name"), remedy);
        }
        name.to_owned()
    });
    NodeRecord { redis, redis_cluster, peer, http, etcd, zone, region, joined: 0, engine: 0, role: Role::All }
}

/// Reads `peers.N.host`. Where a mistake is only a warning, the result is the host that was evidently meant.
fn read_host(id: u64, written: &Written, listen: &Listen, is_alone: bool, report: &mut Report) -> Option<Host> {
    let (text, origin) = (unwrapped(&written.text), &written.origin);
    let wrong = |why: &str| format!("`peers.{id}.host`: {} {why}", quoted(text));
    let Ok(host) = Host::parse(text) else {
        let (meant, why, remedy) = diagnose_host(text);
        report.error_unless_running(origin, wrong(&why), remedy);
        return meant;
    };
    if host.is_unspecified() {
        let what = wrong(&AddressError::Unspecified.to_string());
        let remedy = format!("write the name or IP address of node {id}'s machine; the wildcard belongs in [listen]");
        // A single node serves its clients all the same, except those that follow announced addresses.
        report.refuse_if(!is_alone, origin, what, remedy);
    } else if host.is_irregular_ipv4() {
        let what = wrong("is not a regular IPv4 address, and may resolve to an unexpected one");
        report.warning(origin, what, "write four numbers without leading zeros");
    } else if listen.by_field().iter().any(|(_, listener)| text.ends_with(&format!(":{}", listener.port()))) {
        let what = wrong("is read as one IPv6 address, though it seems to end in a port");
        report.warning(origin, what, "leave the port out, or put the address in brackets if it is right");
    }
    Some(host)
}

/// For text that is not a host: the host in it if there is one, what is wrong, and the remedy.
fn diagnose_host(text: &str) -> (Option<Host>, String, String) {
    let (scheme, rest) = text.split_once("://").map_or((None, text), |(scheme, rest)| (Some(scheme), rest));
    let (authority, path) = rest.split_once('/').map_or((rest, None), |(authority, path)| (authority, Some(path)));
    let general = "write one host name or IP address, such as \"node2.example\", \"10.0.0.2\" or \"fd00::2\"";
    let (host, port) = match Address::parse(authority) {
        Ok(Address { host: Some(host), port }) => (host, port),
        Ok(_) => return (None, AddressError::NoHost.to_string(), general.to_owned()),
        Err(why) => return (None, why.to_string(), general.to_owned()),
    };
    let parts = [scheme.map(|_| "a scheme"), port.map(|_| "a port"), path.map(|_| "a path or a prefix length")];
    let parts: Vec<_> = parts.into_iter().flatten().collect();
    let why = format!("includes {}", if parts.is_empty() { "blanks".to_owned() } else { parts.join(" and ") });
    let mut remedy = format!("write host = \"{host}\"");
    if let Some(port) = port {
        remedy +=
            &format!("; the ports are those of [listen], unless a field such as peer = \"{host}:{port}\" differs");
    }
    (Some(host), why, remedy)
}

/// The list names this node, is not too long, and has no address twice.
pub(super) fn check(typed: &Typed<'_>, config: &Config, report: &mut Report) {
    let node = config.node.0;
    if !config.peers.contains_key(&node) && typed.usable(&["node"]) {
        let listed: Vec<_> = config.peers.keys().map(u64::to_string).collect();
        let what = format!("node {node} is not one of the peers ({})", listed.join(", "));
        let remedy =
            if typed.is_written("node") { "add" } else { "say which peer this node is with `node = …`, or add" };
        let remedy = format!("{remedy} [peers.{node}]: the list names every initial node, this one included");
        report.error(&typed.origin("node"), what, remedy);
    }
    if config.peers.len() > PEERS_MAX {
        let what = format!("{} peers are more than {PEERS_MAX}", config.peers.len());
        report.error(&typed.origin("node"), what, "begin with fewer nodes");
    }
    // Without tables the only record is that of the listeners, which have their own check.
    if !typed.written.peers.is_empty() {
        check_distinct(typed.written, config, report);
    }
    if config.peers.len() == 2 && !config.is_gateway() {
        report.note("a cluster of two nodes stops when either of them stops: use one, or three and more");
    }
}

/// Reports each pair of nodes once: a repeated `host` repeats all five addresses.
fn check_distinct(written: &Values, config: &Config, report: &mut Report) {
    let mut first_uses = BTreeMap::new();
    let mut reported = BTreeSet::new();
    for (id, record) in &config.peers {
        for (name, text) in endpoints(record) {
            let Ok(Address { host: Some(host), port }) = Address::parse(text) else { continue };
            let host = if host.normalized() == "localhost" { Host::LOOPBACK } else { host };
            let first = *first_uses.entry((host.normalized(), port)).or_insert((*id, name, text));
            let (first_id, first_name, first_text) = first;
            if (first_id, first_name) == (*id, name) || !reported.insert((first_id, *id)) {
                continue;
            }
            let origin = written.peer_origin(*id, name);
            let what = format!("`peers.{id}.{name}` = {text} is also `peers.{first_id}.{first_name}`");
            let remedy = "give every endpoint its own address: nodes on one host need different ports";
            if text == first_text {
                report.error(&origin, what, remedy);
            } else {
                report.error_unless_running(&origin, what, remedy);
            }
        }
    }
}
