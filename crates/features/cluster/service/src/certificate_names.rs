//! The DNS names and addresses in the nodes' certificates: which of them a joining node gets, and which nodes lack one.
//!
//! A name is *shared*, as a load balancer's is, if at least two certificates and at least half of them have it, and no node announces
//! it. The signing node adds the shared names; a joining node cannot ask for a wildcard or for another node's name.

use api::{Error, ErrorCode, Finding, Severity};
use cluster::ClusterMap;
use config::{Address, LOCAL_HOSTS, endpoints};
use host::admin::handlers::invalid;
use host::{Json, Node};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Asks a node for its names. `None` without TLS.
pub static CALL: Json<(), Option<Names>> = Json::new("certificate-names");

/// A node announces five addresses, so it has at most as many names besides those of loopback.
const OWN_NAMES_MAX: usize = 5;
/// The joining node's request has a timeout too.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The names of one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Names {
    /// In `tls.cert`.
    node: BTreeSet<String>,
    /// In `tls.clients_cert`.
    clients: BTreeSet<String>,
}

/// This node's answer to [`CALL`].
pub fn report(node: &Node) -> Option<Names> {
    let credentials = node.transport.credentials()?;
    let names = |certificate: &tls::Certificate| certificate.hosts.iter().map(|host| normalized(host)).collect();
    let clients = credentials.clients_certificate().map(names).unwrap_or_default();
    Some(Names { node: names(credentials.certificate()), clients })
}

fn normalized(host: &str) -> String {
    host.parse().map_or_else(|_| host.trim_end_matches('.').to_ascii_lowercase(), |ip: IpAddr| ip.to_string())
}

/// The names of the nodes with data, without those of loopback.
struct ClusterNames {
    /// Of the nodes that answered.
    certified: BTreeMap<u64, Names>,
    /// Of all nodes.
    announced: BTreeMap<u64, BTreeSet<String>>,
}

impl ClusterNames {
    /// Asks all nodes. `replaced` is left out.
    async fn gather(node: &Arc<Node>, replaced: Option<u64>) -> ClusterNames {
        let reports = node.calls.gather(&CALL, &()).await.reports.into_iter();
        let certified = reports.filter_map(|(id, names)| Some((id.0, names?))).collect();
        ClusterNames::new(&node.shared.table().map, certified, replaced)
    }

    fn new(map: &ClusterMap, mut certified: BTreeMap<u64, Names>, replaced: Option<u64>) -> ClusterNames {
        let hosts = |id: u64| {
            let addresses = endpoints(&map.nodes[&id]).into_iter();
            addresses.filter_map(|(_, address)| Address::parse(address).ok()?.host?.certificate_name()).collect()
        };
        let nodes = map.stateful_nodes().filter(|id| Some(*id) != replaced);
        let announced: BTreeMap<u64, BTreeSet<String>> = nodes.map(|id| (id, hosts(id))).collect();
        certified.retain(|id, _| announced.contains_key(id));
        certified.values_mut().for_each(|names| names.node.retain(|name| !LOCAL_HOSTS.contains(&name.as_str())));
        ClusterNames { certified, announced }
    }

    fn holders(&self, name: &str) -> usize {
        self.certified.values().filter(|names| names.node.contains(name)).count()
    }

    fn is_common(&self, name: &str) -> bool {
        self.holders(name) >= self.certified.len().div_ceil(2).max(2)
    }

    /// A single node shares all names that it does not announce.
    fn shared(&self) -> BTreeSet<&String> {
        let all = self.certified.values().flat_map(|names| &names.node);
        let unannounced = all.filter(|name| self.announced.values().all(|hosts| !hosts.contains(*name)));
        unannounced.filter(|name| self.announced.len() == 1 || self.is_common(name)).collect()
    }

    /// The node whose own name this is.
    fn owner(&self, name: &String) -> Option<u64> {
        if LOCAL_HOSTS.contains(&name.as_str()) || self.is_common(name) || self.shared().contains(name) {
            return None;
        }
        let certified = self.certified.iter().map(|(id, names)| (id, &names.node));
        self.announced.iter().chain(certified).find(|(_, names)| names.contains(name)).map(|(id, _)| *id)
    }
}

/// The names for the certificate of node `joining`, which has asked for its `own` from the address `from`.
///
/// # Errors
/// It may not have one of them.
pub async fn for_joining(node: &Arc<Node>, joining: u64, own: &[String], from: IpAddr) -> Result<Vec<String>, Error> {
    let mut hosts = Vec::from_iter(own.iter().map(|host| normalized(host)));
    let remote = hosts.iter().filter(|host| !LOCAL_HOSTS.contains(&host.as_str())).count();
    if hosts.is_empty() || remote > OWN_NAMES_MAX || hosts.iter().any(|host| host.contains('*')) {
        return Err(invalid(format!("a join token gets 1 to {OWN_NAMES_MAX} hosts of its node, and no wildcard")));
    }
    let names = ClusterNames::gather(node, Some(joining)).await;
    for host in &hosts {
        // Several nodes may run on one machine.
        if let Some(owner) = names.owner(host)
            && !resolves_to(host, from).await
        {
            let why = format!(
                "{host} is a name of node {owner}, and this request does not come from there; correct `advertise_host`, \
                 or replace that node with a token from `polder cluster token --node {owner}`"
            );
            return Err(Error::new(ErrorCode::Conflict, why));
        }
    }
    let inherited = Vec::from_iter(names.shared().into_iter().filter(|name| !hosts.contains(name)).cloned());
    hosts.extend(inherited);
    Ok(hosts)
}

async fn resolves_to(host: &str, ip: IpAddr) -> bool {
    let found = tokio::time::timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host((host, 0))).await;
    found.into_iter().flatten().flatten().any(|address| address.ip().to_canonical() == ip.to_canonical())
}

/// One finding for each shared name that a reachable node lacks.
pub async fn findings(node: &Arc<Node>) -> Vec<Finding> {
    let names = ClusterNames::gather(node, None).await;
    let finding = |name: &String| {
        let wildcard = name.split_once('.').map(|(_, parent)| format!("*.{parent}")).unwrap_or_default();
        let covers = |own: &Names| own.node.iter().chain(&own.clients).any(|host| host == name || *host == wildcard);
        let lacking = names.certified.iter().filter(|(_, own)| !covers(own));
        let nodes = Vec::from_iter(lacking.map(|(id, _)| format!("n{id}"))).join(" ");
        let message = format!("{} is in the other nodes' certificates, but not in that of {nodes}", stdx::escape(name));
        let remedy =
            "clients that dial this name fail there: issue a certificate with all its names (`polder cert node`)";
        (!nodes.is_empty()).then(|| Finding::of_cluster(Severity::Warning, "certificate-names-differ", message, remedy))
    };
    names.shared().into_iter().filter_map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster::{NodeRecord, bootstrap};

    /// Nodes that announce `db1`, `db2`, …, with these further names. Those without a list do not answer.
    fn cluster(count: u64, more: &[&[&str]], replaced: Option<u64>) -> ClusterNames {
        let map =
            bootstrap((1..=count).map(|id| (id, NodeRecord::at(&format!("db{id}"), [1, 2, 3, 4, 5]))).collect(), 1);
        let names = |(id, more): (u64, &&[&str])| {
            let node = more.iter().map(ToString::to_string).chain([format!("db{id}"), "localhost".into()]).collect();
            (id, Names { node, ..Names::default() })
        };
        ClusterNames::new(&map, (1..).zip(more).map(names).collect(), replaced)
    }

    #[test]
    fn only_what_most_nodes_have_and_none_announces_is_shared() {
        for (names, shared) in [
            (cluster(1, &[&["lb"]], None), &["lb"][..]),
            (cluster(3, &[&["lb", "alias", "db3"], &["lb", "db3"], &[]], None), &["lb"]),
            (cluster(3, &[&["lb", "alias"]], None), &[]),
            (cluster(2, &[&["lb"]], Some(2)), &["lb"]),
            (cluster(5, &[&["rack"], &["rack"], &[], &[], &[]], None), &[]),
        ] {
            assert_eq!(Vec::from_iter(names.shared()), shared);
        }
    }

    #[test]
    fn a_name_belongs_to_its_node_until_that_is_replaced() {
        let names = cluster(4, &[&["lb", "alias"], &["lb"]], Some(3));
        let owners = ["db1", "alias", "db4", "db3", "lb", "localhost", "db5"].map(|name| names.owner(&name.to_owned()));
        assert_eq!(owners, [Some(1), Some(1), Some(4), None, None, None, None]);
    }
}
