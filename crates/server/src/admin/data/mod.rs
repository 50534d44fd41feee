//! Redis commands and etcd keys over HTTP.
//!
//! Invariant: a request runs as its caller through the same code as on the Redis or etcd port, which checks its permissions and audits
//! it. Without `auth.required`, it is also served only to clients that could reach that port.

mod answer;
mod commands;
mod consistency;
mod etcd;
mod idempotency;
mod redis;

pub use self::etcd::{delete as delete_etcd_key, put as put_etcd_key, range as read_etcd_keys};
pub use idempotency::sweep as sweep_idempotency_keys;
pub use redis::{Capacity, run as run_redis};

use super::access::Caller;
use super::cookies::require_same_origin;
use crate::host::Node;
use crate::net::Guard;
use crate::resp;
use ::etcd::authpb::permission::Type;
use access::{Proof, User};
use api::{Blob, DataNamespace, DataNamespaceList, Error, ErrorCode};
use axum::http::Request;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use cluster::{ClusterMap, Feature, Layout};
use std::net::IpAddr;

/// A proxy on this machine makes its clients look local. These headers give it away.
const PROXY_HEADERS: [&str; 4] = ["forwarded", "via", "x-forwarded-for", "x-real-ip"];
/// A user that may run one of these on some key is offered the controls that write.
const WRITE_COMMANDS: [&str; 7] = ["set", "del", "hset", "rpush", "sadd", "zadd", "xadd"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Redis,
    Etcd,
}

/// Checks that this node may serve the data of a protocol to the sender of a request, whatever its user may do.
fn check_audience(node: &Node, caller: &Caller, head: &Request<()>, protocol: Protocol) -> Result<(), Error> {
    let config = &node.config;
    if config.auth.required {
        return Ok(());
    }
    // Without `auth.required`, the etcd port knows no cluster users.
    let has_secret = protocol == Protocol::Redis
        && caller.identity.as_ref().is_some_and(|identity| identity.proof != Proof::Anonymous);
    if !has_secret {
        // A web page cannot use the Redis port, even outside protected mode.
        Guard::always(config).check(head)?;
        require_same_origin(head.headers())?;
    }
    let is_proxied = PROXY_HEADERS.iter().any(|name| head.headers().contains_key(*name));
    if caller.address.ip().to_canonical().is_loopback() && !is_proxied {
        return Ok(());
    }
    let is_public = |ip: IpAddr| ip.is_unspecified() || (!ip.is_loopback() && ip == config.listen.http.ip());
    let is_reachable = match protocol {
        Protocol::Redis => is_public(config.listen.redis.ip()) && is_public(config.listen.redis_cluster.ip()),
        Protocol::Etcd => is_public(config.listen.etcd.ip()),
    };
    let why = if !is_reachable {
        "only this machine gets data over HTTP, because the Redis or etcd port does not listen where the HTTP port does"
    } else if protocol == Protocol::Redis && resp::refuses_remote_clients(node) {
        "in protected mode, only this machine is served while the default user has no password"
    } else if !has_secret && !config.serves_remote_data {
        "without a login, only this machine gets data over HTTP; set auth.required, or http.remote_data if the network is trusted"
    } else {
        return Ok(());
    };
    Err(Error::new(ErrorCode::PermissionDenied, why))
}

/// Checks that this node may serve the contents of coordination namespaces to the sender of a request.
pub fn check_etcd_audience(node: &Node, caller: &Caller, head: &Request<()>) -> Result<(), Error> {
    check_audience(node, caller, head, Protocol::Etcd)
}

/// Whether this node may serve the keys of a namespace with this layout to the sender of a request.
pub fn is_served(node: &Node, caller: &Caller, head: &Request<()>, layout: Layout) -> bool {
    let protocol = if layout == Layout::Coordination { Protocol::Etcd } else { Protocol::Redis };
    check_audience(node, caller, head, protocol).is_ok()
}

/// The namespaces whose data the caller may use. It needs no admin right, so that a tenant finds its own.
pub fn namespaces(node: &Node, caller: &Caller, head: &Request<()>) -> DataNamespaceList {
    let [redis, etcd] = [Protocol::Redis, Protocol::Etcd].map(|protocol| check_audience(node, caller, head, protocol));
    let table = node.shared.table();
    let visible = table.map.namespaces.values().filter(|record| !record.hidden);
    let namespaces = visible.filter_map(|record| {
        let (name, user) = (&record.name, caller.user.as_deref());
        let writable = match record.layout {
            Layout::Colocated | Layout::Sharded if redis.is_ok() => redis_access(user?, name)?,
            Layout::Coordination if node.config.auth.required => etcd_access(user?, name)?,
            Layout::Coordination if etcd.is_ok() => true,
            _ => return None,
        };
        let databases = databases(node, &table.map, record.layout);
        Some(DataNamespace { name: name.clone(), layout: record.layout.into(), writable, databases })
    });
    DataNamespaceList { namespaces: namespaces.collect(), refusal: redis.and(etcd).err().map(|error| error.message) }
}

/// How many databases a namespace with this layout has.
pub fn databases(node: &Node, map: &ClusterMap, layout: Layout) -> u16 {
    match layout {
        Layout::Colocated if map.cluster_version.allows(Feature::Resilience) => node.config.databases,
        Layout::Colocated => state::DATABASES,
        Layout::Sharded | Layout::Coordination | Layout::System => 1,
    }
}

/// `None` if the user may use no key of the namespace, and else whether it may write some.
fn redis_access(user: &User, namespace: &str) -> Option<bool> {
    let may = |command: &str, write| !user.key_patterns(namespace, command, write).is_empty();
    let writes = WRITE_COMMANDS.iter().any(|command| may(command, true));
    (user.may_use(namespace) && (writes || may("get", false) || may("type", false))).then_some(writes)
}

/// As [`redis_access`].
fn etcd_access(user: &User, namespace: &str) -> Option<bool> {
    let grants = gateway::etcd::grants(user, namespace);
    let writes = grants.is_root || grants.permissions.iter().any(|granted| granted.perm_type != Type::Read as i32);
    (writes || !grants.permissions.is_empty()).then_some(writes)
}

fn invalid(why: impl Into<String>) -> Error {
    Error::new(ErrorCode::InvalidArgument, why)
}

fn decode(blob: Blob) -> Result<Bytes, Error> {
    match blob {
        Blob::Text(text) => Ok(text.into()),
        Blob::Binary { base64 } => STANDARD
            .decode(base64)
            .map(Bytes::from)
            .map_err(|_| Error::new(ErrorCode::InvalidArgument, "a field `base64` is not base64 with padding")),
    }
}

fn encode(bytes: &[u8]) -> Blob {
    match str::from_utf8(bytes) {
        Ok(text) => Blob::Text(text.to_owned()),
        Err(_) => Blob::Binary { base64: STANDARD.encode(bytes) },
    }
}
