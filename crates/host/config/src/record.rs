//! The configuration's rules for names and addresses, applied to values that arrive in admin commands.

use super::address::is_endpoint;
use super::kind::{Kind, is_name};
use cluster::NodeRecord;

/// Checks the name of a cluster, a zone or a region.
///
/// # Errors
/// A message that names `field`.
pub fn check_name(field: &str, name: &str) -> Result<(), String> {
    let wrong = || format!("`{field}`: {name:?} is not a name: write {}", Kind::NameOrEmpty.describe());
    is_name(name).then_some(()).ok_or_else(wrong)
}

/// Checks the zone, region and addresses of a node. An address is either empty or complete: it is stored as it is.
pub fn check_record(record: &NodeRecord) -> Result<(), String> {
    let NodeRecord { peer, redis, redis_cluster, http, etcd, zone, region, .. } = record;
    check_name("zone", zone)?;
    check_name("region", region)?;
    let addresses =
        [("peer", peer), ("redis", redis), ("redis_cluster", redis_cluster), ("http", http), ("etcd", etcd)];
    match addresses.into_iter().find(|(_, address)| !address.is_empty() && !is_endpoint(address)) {
        Some((field, address)) => Err(format!("`{field}`: {address:?} is not a host:port that others can connect to")),
        None => Ok(()),
    }
}
