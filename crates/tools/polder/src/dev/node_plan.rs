//! The ports and files of one node of a development cluster.

use crate::cli::DEV_NODES_MAX;
use crate::discovery_ports::DiscoveryPort;
use crate::ports::{PORT_RANGE, etcd_port};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

/// One node: its ports on loopback and its files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodePlan {
    pub id: u64,
    pub redis: u16,
    pub redis_cluster: u16,
    pub peer: u16,
    pub http: u16,
    pub etcd: u16,
    /// `None` if it is off.
    pub consul: Option<u16>,
    /// `None` if it is off.
    pub dns: Option<u16>,
    pub dir: PathBuf,
}

impl NodePlan {
    pub fn new(dir: &Path, base_port: u16, index: u8) -> NodePlan {
        let port = |range: u16| base_port + range * PORT_RANGE + u16::from(index);
        let id = u64::from(index) + 1;
        NodePlan {
            id,
            redis: port(0),
            redis_cluster: port(1),
            peer: port(2),
            http: port(3),
            etcd: etcd_port(base_port) + u16::from(index),
            consul: None,
            dns: None,
            dir: dir.join(format!("n{id}")),
        }
    }

    /// The nodes with data, then the gateways. Those take the numbers and ports after the last possible node, so that nodes can be added.
    pub fn all(dir: &Path, base_port: u16, nodes: u8, gateways: u8) -> Vec<NodePlan> {
        let indices = (0..nodes).chain(DEV_NODES_MAX..DEV_NODES_MAX + gateways);
        indices.map(|index| NodePlan::new(dir, base_port, index)).collect()
    }

    /// Whether it has the role gateway.
    pub fn is_gateway(&self) -> bool {
        self.id > u64::from(DEV_NODES_MAX)
    }

    /// Turns on its Consul and DNS ports. Returns a warning for each that is taken, and so stays off.
    pub fn claim_discovery_ports(&mut self) -> Vec<String> {
        let mut warnings = Vec::new();
        [self.consul, self.dns] = DiscoveryPort::ALL.map(|kind| {
            let port = kind.beside(self.redis)?;
            let warn = |why| warnings.push(format!("n{} runs without its {} port: {port} {why}", self.id, kind.name()));
            kind.probe((Ipv4Addr::LOCALHOST, port).into()).map(|()| port).map_err(warn).ok()
        });
        warnings
    }

    /// The required ports, each with its purpose.
    pub fn ports(&self) -> [(&'static str, u16); 5] {
        [
            ("redis", self.redis),
            ("redis cluster", self.redis_cluster),
            ("peers", self.peer),
            ("http", self.http),
            ("etcd", self.etcd),
        ]
    }

    /// The node's configuration file.
    pub fn config(&self) -> PathBuf {
        self.dir.join("polder.toml")
    }

    /// The node's data directory.
    pub fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// The file with the node's standard error.
    pub fn log(&self) -> PathBuf {
        self.dir.join("log.txt")
    }
}

/// An address on loopback.
pub fn local(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// The addresses of a node as lines of a configuration file.
pub fn endpoints(node: &NodePlan) -> String {
    let (redis, cluster, peer) = (local(node.redis), local(node.redis_cluster), local(node.peer));
    let (http, etcd) = (local(node.http), local(node.etcd));
    format!("redis = {redis:?}\nredis_cluster = {cluster:?}\npeer = {peer:?}\nhttp = {http:?}\netcd = {etcd:?}\n")
}
