//! The endpoints that describe the servers: `/status`, `/operator/raft`, `/agent/self`, `/agent/version` and `/agent/members`.

use crate::{Endpoint, Query, Response};
use registry::{Member, Origin};
use serde_json::{Value, json};

/// Serf's numbers for a member's state.
const ALIVE: u8 = 1;
const FAILED: u8 = 4;

/// A node of the cluster.
#[derive(Clone, Debug)]
pub struct Server {
    /// Its ID.
    pub id: u64,
    /// The host at which peers reach it, without brackets.
    pub host: String,
    /// The port for peers.
    pub port: u16,
    /// Whether this node hears from it.
    pub is_alive: bool,
    /// Whether it holds a replica of the namespace.
    pub is_replica: bool,
}

/// The cluster, as one node sees it.
#[derive(Clone, Debug)]
pub struct Cluster<'a> {
    /// The datacenter's name.
    pub datacenter: &'a str,
    /// Polder's version.
    pub version: &'a str,
    /// The release of Consul that it reports.
    pub api_version: &'a str,
    /// The node that answers.
    pub own_id: u64,
    /// The namespace's leader, if one is known.
    pub leader: Option<u64>,
    /// All nodes.
    pub servers: Vec<Server>,
}

impl Server {
    fn address(&self) -> String {
        let Server { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}

/// A node's ID in the form of a UUID.
fn uuid(id: u64) -> String {
    format!("00000000-0000-0000-{:04x}-{:012x}", id >> 48, id & 0xffff_ffff_ffff)
}

impl Cluster<'_> {
    /// Whether an endpoint is one of this module's.
    #[must_use]
    pub fn serves(endpoint: Endpoint) -> bool {
        use Endpoint::*;
        matches!(
            endpoint,
            StatusLeader
                | StatusPeers
                | RaftConfiguration
                | AgentSelf
                | AgentVersion
                | AgentMembers
                | CatalogDatacenters
        )
    }

    /// The response of an endpoint that it [serves](Cluster::serves).
    #[must_use]
    pub fn render(&self, endpoint: Endpoint, query: &Query, origin: &Origin) -> Response {
        let replicas = self.servers.iter().filter(|server| server.is_replica);
        let body = match endpoint {
            Endpoint::StatusLeader => self.server(self.leader).map(Server::address).unwrap_or_default().into(),
            Endpoint::StatusPeers => replicas.map(Server::address).collect(),
            Endpoint::RaftConfiguration => {
                json!({ "Servers": replicas.map(|server| self.voter(server)).collect::<Value>(), "Index": 0 })
            }
            Endpoint::AgentMembers => self.servers.iter().map(|server| self.member(server)).collect(),
            Endpoint::AgentSelf => self.agent(origin),
            Endpoint::AgentVersion => {
                let sha = format!("polder-{}", self.version);
                json!({ "SHA": sha, "BuildDate": "1970-01-01T00:00:00Z", "HumanVersion": self.api_version, "FIPS": "" })
            }
            Endpoint::CatalogDatacenters => json!([self.datacenter]),
            other => unreachable!("{other:?} does not describe the cluster"),
        };
        Response::json(&body, query.has("pretty"))
    }

    fn server(&self, id: Option<u64>) -> Option<&Server> {
        self.servers.iter().find(|server| Some(server.id) == id)
    }

    fn voter(&self, server: &Server) -> Value {
        json!({
            "ID": uuid(server.id),
            "Node": Member::node_name(server.id),
            "Address": server.address(),
            "Leader": Some(server.id) == self.leader,
            "ProtocolVersion": "3",
            "Voter": true,
        })
    }

    fn member(&self, server: &Server) -> Value {
        json!({
            "Name": Member::node_name(server.id),
            "Addr": server.host,
            "Port": server.port,
            "Tags": {
                "build": format!("{}:polder", self.api_version),
                "dc": self.datacenter,
                "id": uuid(server.id),
                "port": server.port.to_string(),
                "role": if server.is_replica { "consul" } else { "node" },
                "segment": "",
                "vsn": "2",
            },
            "Status": if server.is_alive { ALIVE } else { FAILED },
        })
    }

    /// The agent has the name and address of the caller's node, since clients use them to find their own registrations.
    fn agent(&self, origin: &Origin) -> Value {
        let member = self.server(Some(self.own_id)).map(|server| {
            let mut member = self.member(server);
            member["Name"] = origin.node_name().into();
            member["Addr"] = origin.host.as_str().into();
            member
        });
        json!({
            "Config": {
                "Datacenter": self.datacenter,
                "PrimaryDatacenter": self.datacenter,
                "NodeName": origin.node_name(),
                "NodeID": "",
                "Revision": format!("polder-{}", self.version),
                "Server": true,
                "Version": self.api_version,
            },
            "DebugConfig": {},
            "Member": member,
            "Stats": {},
            "Meta": {},
        })
    }
}
