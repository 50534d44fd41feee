//! What `docker container inspect` reports, and what follows from it: which node a container runs, and how to reach it.

use crate::Node;
use crate::client::{is_loopback, join_address, split_address};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::net::IpAddr;

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Container {
    pub id: String,
    pub state: State,
    name: String,
    config: Config,
    host_config: HostConfig,
    network_settings: NetworkSettings,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct State {
    /// Also true while it is paused.
    pub running: bool,
    pub paused: bool,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Config {
    hostname: String,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HostConfig {
    auto_remove: bool,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NetworkSettings {
    #[serde(default)]
    networks: BTreeMap<String, Attachment>,
    /// By container port, such as `6379/tcp`.
    ports: Option<BTreeMap<String, Option<Vec<Binding>>>>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Binding {
    host_ip: String,
    host_port: String,
}

/// A container's membership of one network.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Attachment {
    aliases: Option<Vec<String>>,
    links: Option<Vec<String>>,
    driver_opts: Option<BTreeMap<String, String>>,
    #[serde(rename = "IPAddress", default)]
    address: String,
    #[serde(rename = "GlobalIPv6Address", default)]
    address_v6: String,
    #[serde(rename = "IPAMConfig")]
    fixed: Option<FixedAddresses>,
}

#[derive(Clone, Debug, Deserialize)]
struct FixedAddresses {
    #[serde(rename = "IPv4Address")]
    v4: Option<String>,
    #[serde(rename = "IPv6Address")]
    v6: Option<String>,
}

impl Container {
    pub fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    pub fn networks(&self) -> &BTreeMap<String, Attachment> {
        &self.network_settings.networks
    }

    /// Stopping a container that was started with `--rm` deletes it, with its anonymous volumes.
    pub fn survives_stop(&self) -> bool {
        !self.host_config.auto_remove
    }

    /// False for a container on the host's network, or on another container's.
    pub fn can_disconnect(&self) -> bool {
        !self.networks().is_empty() && self.networks().values().all(|network| network.addresses().next().is_some())
    }

    /// Where this machine reaches an address that the container's node announces. A published port is preferred, because
    /// containers' own addresses are unreachable with Docker Desktop, a rootless engine or a remote one.
    pub fn route(&self, announced: &str, engine_host: &str) -> String {
        let (host, port) = split_address(announced);
        let is_internal = self.is_called(host) || (is_loopback(host) && !self.publishes(port));
        if !is_internal {
            return announced.to_owned();
        }
        if let Some((_, binding)) = self.bindings().find(|(inner, _)| *inner == port) {
            let is_wildcard = binding.host_ip.parse().map_or(true, |ip: IpAddr| ip.is_unspecified());
            return join_address(if is_wildcard { engine_host } else { &binding.host_ip }, &binding.host_port);
        }
        let own = self.networks().values().flat_map(Attachment::addresses).next();
        own.map_or_else(|| announced.to_owned(), |address| join_address(address, port))
    }

    /// Whether other containers reach it as `host`.
    fn is_called(&self, host: &str) -> bool {
        let is_host = |name: &str| name.eq_ignore_ascii_case(host);
        let on_network = |(network, attachment): (&String, &Attachment)| {
            let aliases = attachment.aliases.iter().flatten().map(String::as_str);
            let mut names = aliases.chain([self.name()]);
            names.any(|name| is_host(name) || is_host(&format!("{name}.{network}")))
                || attachment.addresses().any(is_host)
        };
        is_host(&self.config.hostname) || self.networks().iter().any(on_network)
    }

    /// Whether clients that dial this address could reach it.
    fn may_serve(&self, announced: &str) -> bool {
        let (host, port) = split_address(announced);
        is_loopback(host) || self.is_called(host) || self.publishes(port)
    }

    fn publishes(&self, host_port: &str) -> bool {
        self.bindings().any(|(_, binding)| binding.host_port == host_port)
    }

    /// The published TCP ports, each with its port in the container.
    fn bindings(&self) -> impl Iterator<Item = (&str, &Binding)> {
        let ports = self.network_settings.ports.iter().flatten();
        let tcp = ports.filter_map(|(port, bindings)| Some((port.strip_suffix("/tcp")?, bindings.as_ref()?)));
        tcp.flat_map(|(port, bindings)| bindings.iter().map(move |binding| (port, binding)))
    }
}

impl Attachment {
    fn addresses(&self) -> impl Iterator<Item = &str> {
        [self.address.as_str(), self.address_v6.as_str()].into_iter().filter(|address| !address.is_empty())
    }

    /// The arguments of `docker` that restore it. Docker refuses to fix an address that it chose itself on most networks,
    /// so such an address may change, as it may at any restart.
    pub fn connect_arguments(&self, network: &str, container: &str) -> Vec<String> {
        let mut words = vec!["network".to_owned(), "connect".to_owned()];
        // The engine adds the short ID by itself.
        let is_short_id = |alias: &str| container.get(..12) == Some(alias);
        words.extend(self.aliases.iter().flatten().filter(|alias| !is_short_id(alias)).map(|a| format!("--alias={a}")));
        words.extend(self.links.iter().flatten().map(|link| format!("--link={link}")));
        words.extend(self.driver_opts.iter().flatten().map(|(key, value)| format!("--driver-opt={key}={value}")));
        for (flag, address) in self.fixed.iter().flat_map(|fixed| [("--ip", &fixed.v4), ("--ip6", &fixed.v6)]) {
            words.extend(address.iter().filter(|one| !one.is_empty()).map(|one| format!("{flag}={one}")));
        }
        words.extend([network.to_owned(), container.to_owned()]);
        words
    }
}

/// Gives each node its container: the one that its peer address names or, failing that, the one that publishes its
/// peer port. A lone node also belongs to a lone container that may serve its client addresses.
pub(super) fn assign(mut containers: Vec<Container>, nodes: &[Node]) -> Result<BTreeMap<u64, Container>, String> {
    containers.sort_by(|a, b| a.name.cmp(&b.name));
    containers.dedup_by(|a, b| a.id == b.id);
    let names = |some: &[&Container]| some.iter().map(|one| one.name()).collect::<Vec<_>>().join(", ");
    let all: Vec<&Container> = containers.iter().collect();
    let mut assigned: BTreeMap<u64, Container> = BTreeMap::new();
    for node in nodes {
        let (host, port) = split_address(&node.peer);
        let mut matches: Vec<&Container> = containers.iter().filter(|one| one.is_called(host)).collect();
        if matches.is_empty() {
            let is_alone = nodes.len() == 1 && containers.len() == 1;
            let serves = |one: &Container| is_alone && node.addresses().any(|address| one.may_serve(address));
            matches.extend(containers.iter().filter(|one| serves(one) || one.publishes(port)));
        }
        let which = format!("{} at {}", node.name, node.peer);
        let container = match matches[..] {
            [one] => one,
            [] if all.is_empty() => return Err("none of the containers is running".to_owned()),
            [] => return Err(format!("{which} is in none of the running containers {}", names(&all))),
            _ => return Err(format!("{which} could be in any of the containers {}", names(&matches))),
        };
        if assigned.values().any(|other| other.id == container.id) {
            return Err(format!("{which} and another node both seem to be in the container {}", container.name()));
        }
        assigned.insert(node.id, container.clone());
    }
    Ok(assigned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn container(number: u16) -> Container {
        let network = json!({
            "Aliases": [format!("n{number}"), "db", "0123456789ab"],
            "IPAddress": format!("172.18.0.{number}"),
            "IPAMConfig": {"IPv4Address": format!("172.18.0.{number}")},
        });
        let ports = json!({
            "6379/tcp": [{"HostIp": "0.0.0.0", "HostPort": (6378 + number).to_string()}],
            "8379/tcp": [{"HostIp": "", "HostPort": (8378 + number).to_string()}],
            "9379/tcp": [{"HostIp": "::1", "HostPort": (9378 + number).to_string()}],
            "2379/tcp": null,
        });
        let inspected = json!({
            "Id": format!("0123456789ab{number}"),
            "Name": format!("/shop-n{number}-1"),
            "State": {"Running": true, "Paused": false},
            "Config": {"Hostname": "0123456789ab"},
            "HostConfig": {"AutoRemove": false},
            "NetworkSettings": {"Networks": {"shop": network}, "Ports": ports},
        });
        serde_json::from_value(inspected).unwrap()
    }

    fn assigned(peers: &[&str]) -> Result<Vec<String>, String> {
        let node =
            |(id, peer): (u64, &&str)| Node { id, name: format!("n{id}"), peer: (*peer).into(), ..Node::default() };
        let nodes: Vec<Node> = (1..).zip(peers).map(node).collect();
        Ok(assign(vec![container(1), container(2)], &nodes)?.values().map(|one| one.name().to_owned()).collect())
    }

    #[test]
    fn a_node_is_found_by_alias_name_address_or_published_port() {
        for peer in ["N2:8379", "shop-n2-1:8379", "n2.shop:8379", "172.18.0.2:8379", "host.example:8380"] {
            assert_eq!(assigned(&[peer]).unwrap(), ["shop-n2-1"], "{peer}");
        }
    }

    #[test]
    fn a_lone_node_is_not_in_an_unrelated_container() {
        let is_assigned = |redis: &str| {
            let node = Node { redis: redis.to_owned(), ..Node::default() };
            assign(vec![container(1)], &[node]).is_ok()
        };
        assert_eq!(
            ["127.0.0.1:1", "n1:1", "host.example:6379", "db.example:1"].map(is_assigned),
            [true, true, true, false]
        );
    }

    #[test]
    fn a_doubtful_match_is_refused() {
        assert!(assigned(&["n3:1"]).unwrap_err().contains("in none of the running containers shop-n1-1, shop-n2-1"));
        assert!(assigned(&["db:8379"]).unwrap_err().contains("could be in any of"));
        assert!(assigned(&["n1:8379", "n3:8379"]).unwrap_err().contains("both seem to be in the container shop-n1-1"));
    }

    #[test]
    fn internal_addresses_are_routed_to_published_ports_or_the_container() {
        for (announced, route) in [
            ("n2:6379", "engine:6380"),
            ("n2:9379", "[::1]:9380"),
            ("n2:2379", "172.18.0.2:2379"),
            ("127.0.0.1:6380", "127.0.0.1:6380"),
            ("127.0.0.1:6379", "engine:6380"),
            ("127.0.0.1:2379", "172.18.0.2:2379"),
            ("db.example:6379", "db.example:6379"),
        ] {
            assert_eq!(container(2).route(announced, "engine"), route, "{announced}");
        }
    }

    #[test]
    fn reconnecting_keeps_aliases_and_a_fixed_address() {
        let two = container(2);
        let words = two.networks()["shop"].connect_arguments("shop", &two.id).join(" ");
        assert_eq!(words, "network connect --alias=n2 --alias=db --ip=172.18.0.2 shop 0123456789ab2");
    }
}
