//! What this node announces of itself in the registry.

use config::{Address, Config, Host};
use registry::Member;

/// The host at which clients reach this node.
pub fn host(config: &Config) -> Option<Host> {
    Address::parse(&config.advertise.redis).ok()?.host
}

/// A host without the brackets of IPv6.
pub fn bare(host: &Host) -> String {
    host.to_string().trim_matches(['[', ']']).to_owned()
}

pub fn describe(config: &Config) -> Member {
    let own = &config.advertise;
    let announced =
        [("redis", &own.redis), ("redis-cluster", &own.redis_cluster), ("etcd", &own.etcd), ("http", &own.http)];
    let announced =
        announced.map(|(name, address)| (name, Address::parse(address).ok().and_then(|address| address.port)));
    let listened = [("consul", config.listen.consul), ("dns", config.listen.dns)];
    let ports =
        announced.into_iter().chain(listened.map(|(name, address)| (name, address.map(|address| address.port()))));
    let meta = [("zone", own.zone.as_str()), ("region", &own.region), ("role", own.role.name())];
    let meta = meta.iter().filter(|(_, value)| !value.is_empty());
    Member {
        id: config.node.0,
        host: host(config).map_or_else(|| config.listen.redis.ip().to_string(), |host| bare(&host)),
        ports: ports.filter_map(|(name, port)| Some((name.to_owned(), port?))).collect(),
        meta: meta.map(|(key, value)| (key.to_string(), value.to_string())).collect(),
    }
}
