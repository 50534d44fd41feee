//! The directory of a development cluster: its content, its ownership, and the nodes' configuration.
//!
//! ```text
//!   polder-data/
//!     .polder-dev     marker: this directory is ours, and how the cluster in it was created
//!     dev.lock        held while a `polder dev` runs here
//!     dev.json        endpoints and process numbers, while it runs; for tests and tools
//!     certs/          with `--secure`: the CA, the certificates and root's profile
//!     master.key      with `--secure`: the key that encrypts the nodes' data
//!     n1/polder.toml  written at every start
//!     n1/log.txt      standard error of the node; n1/log.1.txt holds what came before
//!     n1/data/        the node's own; a gateway has none
//! ```

use super::certs;
use crate::admin::Failure;
use crate::cli::{DEV_NODES_MAX, DevArgs};
use crate::discovery_ports::DiscoveryPort;
use crate::ports::{PORT_RANGE, etcd_port};
use api::http::Transport;
use serde::{Deserialize, Serialize};
use std::collections::hash_map::RandomState;
use std::fs::{self, File, TryLockError};
use std::hash::{BuildHasher, Hasher};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

const MARKER: &str = ".polder-dev";
const LOCK: &str = "dev.lock";
const ENDPOINTS: &str = "dev.json";
const MASTER_KEY: &str = "master.key";

/// Version of the marker's format.
const MARKER_FORMAT: u32 = 1;
/// The format of a secure cluster. A release without TLS refuses it, instead of starting the cluster unprotected.
const MARKER_FORMAT_SECURE: u32 = 2;
const NODES_DEFAULT: u8 = 3;
const BASE_PORT_DEFAULT: u16 = 6379;

/// How the cluster in a directory was created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Marker {
    format: u32,
    cluster: String,
    nodes: u8,
    base_port: u16,
    #[serde(default = "shards_default")]
    shards: u16,
}

/// The number of shards if the marker has none.
fn shards_default() -> u16 {
    server::config::SHARDS_DEFAULT
}

/// The locked directory of a development cluster, and the plan of its nodes.
#[derive(Debug)]
pub struct Layout {
    /// Absolute path.
    pub dir: PathBuf,
    /// As the user wrote it.
    pub shown: String,
    /// The nodes, gateways included, in the order in which they were planned.
    pub nodes: Vec<NodePlan>,
    /// Whether the data of an earlier run is there and stays.
    pub has_data: bool,
    marker: Marker,
    fresh: bool,
    wants_discovery: bool,
    /// Held until the process ends, however it ends.
    _lock: File,
}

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
    fn new(dir: &Path, base_port: u16, index: u8) -> NodePlan {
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
    fn all(dir: &Path, base_port: u16, nodes: u8, gateways: u8) -> Vec<NodePlan> {
        let indices = (0..nodes).chain(DEV_NODES_MAX..DEV_NODES_MAX + gateways);
        indices.map(|index| NodePlan::new(dir, base_port, index)).collect()
    }

    /// Whether it has the role gateway.
    pub fn is_gateway(&self) -> bool {
        self.id > u64::from(DEV_NODES_MAX)
    }

    /// Turns on its Consul and DNS ports. Returns a warning for each that is taken, and so stays off.
    fn claim_discovery_ports(&mut self) -> Vec<String> {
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

impl Layout {
    /// Locks the directory, and reads the plan of the cluster in it or creates one. Nothing else is written or deleted yet.
    pub fn open(args: &DevArgs) -> Result<Layout, Failure> {
        let shown = args.data.display().to_string();
        let failed = |what: &str, error: &dyn std::fmt::Display| Failure::failed(format!("{shown}: {what}: {error}"));
        refuse_foreign_dir(&args.data, &shown)?;
        server::create_private_dir(&args.data).map_err(|e| failed("cannot be created", &e))?;
        let dir = args.data.canonicalize().map_err(|e| failed("cannot be opened", &e))?;
        let lock = lock(&dir, &shown)?;
        // Another process may have filled the directory before it was locked.
        refuse_foreign_dir(&dir, &shown)?;
        if let Err(why) = server::make_private(&dir) {
            eprintln!("warning: other users have access to {shown}, and its mode cannot be changed: {why}");
        }
        let found = if args.fresh { None } else { read_marker(&dir, &shown)? };
        let has_data = found.is_some();
        let marker = match found {
            Some(found) => found.agree(args, &shown)?,
            None => Marker::create(args),
        };
        if marker.base_port.checked_add(3 * PORT_RANGE + u16::from(DEV_NODES_MAX + args.gateways)).is_none() {
            let what = format!("the first port {} leaves no ports for {} gateways", marker.base_port, args.gateways);
            return Err(Failure::usage(format!("{what}\n    choose a lower --base-port")));
        }
        let nodes = NodePlan::all(&dir, marker.base_port, marker.nodes, args.gateways);
        let (fresh, wants_discovery) = (args.fresh, !args.no_discovery);
        Ok(Layout { dir, shown, nodes, has_data, marker, fresh, wants_discovery, _lock: lock })
    }

    /// Turns on the Consul and DNS ports that are free. Returns a warning for each of the others.
    pub fn claim_discovery_ports(&mut self) -> Vec<String> {
        let nodes = self.nodes.iter_mut().filter(|_| self.wants_discovery);
        nodes.flat_map(NodePlan::claim_discovery_ports).collect()
    }

    /// Name of the cluster.
    pub fn cluster(&self) -> &str {
        &self.marker.cluster
    }

    /// Whether every port but DNS needs TLS and a login.
    pub fn is_secure(&self) -> bool {
        self.marker.format == MARKER_FORMAT_SECURE
    }

    /// A client of the first node; in a secure cluster it logs in as root.
    pub fn client(&self) -> Result<api::Client, Failure> {
        let client = api::Client::new(&local(NodePlan::new(&self.dir, self.marker.base_port, 0).http));
        if !self.is_secure() {
            return Ok(client);
        }
        let config = crate::cert::root_options(&self.dir.join(certs::DIRECTORY)).config();
        Ok(client.with_transport(Transport::secure(config.map_err(|error| Failure::failed(error.to_string()))?)))
    }

    /// Redis port of the first node.
    pub fn base_port(&self) -> u16 {
        self.marker.base_port
    }

    /// How many of the nodes are gateways.
    pub fn gateways(&self) -> u8 {
        self.nodes.iter().filter(|node| node.is_gateway()).count() as u8
    }

    /// Every port that the cluster would have with another base port.
    pub fn ports_at(&self, base_port: u16) -> Vec<u16> {
        let nodes = NodePlan::all(&self.dir, base_port, self.marker.nodes, self.gateways());
        nodes.iter().flat_map(NodePlan::ports).map(|(_, port)| port).collect()
    }

    /// Adds a node to a cluster that runs, and writes its files. The others learn of it when it joins. Returns it with the
    /// warnings about its ports.
    pub fn add_node(&mut self) -> Result<(NodePlan, Vec<String>), Failure> {
        if self.marker.nodes >= DEV_NODES_MAX {
            return Err(Failure::usage(format!("a development cluster has {DEV_NODES_MAX} nodes at most")));
        }
        let mut node = NodePlan::new(&self.dir, self.marker.base_port, self.marker.nodes);
        let warnings = if self.wants_discovery { node.claim_discovery_ports() } else { Vec::new() };
        self.marker.nodes += 1;
        self.nodes.push(node.clone());
        // The directory's content belongs to the running cluster.
        self.fresh = false;
        self.prepare()?;
        Ok((node, warnings))
    }

    /// With `--fresh` empties the directory; then writes the marker and every node's directory and configuration.
    pub fn prepare(&self) -> Result<(), Failure> {
        let failed = |path: &Path, error| Failure::failed(format!("{}: cannot be written: {error}", path.display()));
        if self.fresh {
            empty(&self.dir).map_err(|e| Failure::failed(format!("{}: cannot be emptied: {e}", self.shown)))?;
        }
        write_json(&self.dir.join(MARKER), &self.marker).map_err(|e| failed(&self.dir, e))?;
        if self.is_secure() {
            let ports = self.nodes.iter().filter(|node| !node.is_gateway()).map(|node| node.http);
            certs::prepare(&self.dir.join(certs::DIRECTORY), ports)?;
            self.prepare_master_key()?;
        }
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        for node in &self.nodes {
            let written =
                fs::create_dir_all(&node.dir).and_then(|()| fs::write(node.config(), self.config_of(node, cores)));
            written.map_err(|e| failed(&node.dir, e))?;
        }
        Ok(())
    }

    /// Makes the key, unless the nodes have used one or their cluster version is too low for it.
    fn prepare_master_key(&self) -> Result<(), Failure> {
        let path = self.dir.join(MASTER_KEY);
        if path.exists() {
            return Ok(());
        }
        if self.nodes.iter().any(|node| node.data().join(server::KEY_RING).exists()) {
            let what = format!("{}: {MASTER_KEY} is missing, and the data is encrypted with it", self.shown);
            return Err(Failure::usage(format!("{what}\n    put the file back, or delete the data with --fresh")));
        }
        if !self.nodes.iter().all(|node| server::allows_encryption(&node.data())) {
            eprintln!("warning: the data is encrypted only after `polder cluster upgrade --finish` and a restart");
            return Ok(());
        }
        remote::master_key::create_file(&path).map(drop).map_err(Failure::failed)
    }

    fn config_of(&self, node: &NodePlan, cores: usize) -> String {
        // The nodes share this machine, so each takes its part of the cores and of the memory.
        let memory_mib = ((server::config::default_memory_budget() / self.nodes.len()) >> 20).max(256);
        let workers = (cores / (2 * self.nodes.len())).max(1);
        let io_threads = (cores / self.nodes.len()).max(2);
        let kind =
            if node.is_gateway() { "role = \"gateway\"".to_owned() } else { format!("data_dir = {:?}", node.data()) };
        let mut text = format!(
            "# Written by `polder dev` at every start; changes are lost.\nnode = {}\ncluster = {:?}\n{kind}\n\
             workers = {workers}\nio_threads = {io_threads}\n\n[limits.memory]\ntotal = \"{memory_mib}MiB\"\n\n[log]\nformat = \"human\"\n\n[namespaces.cluster]\nshards = {}\n\n[listen]\n",
            node.id,
            self.cluster(),
            self.marker.shards,
        );
        text.push_str(&endpoints(node));
        text.extend(node.consul.map(|port| format!("consul = {:?}\n", local(port))));
        text.extend(node.dns.map(|port| format!("dns = {:?}\n", local(port))));
        text.extend(self.is_secure().then(certs::settings));
        if self.is_secure() && self.dir.join(MASTER_KEY).exists() {
            text.push_str(&format!("\n[encryption]\nkey = \"../{MASTER_KEY}\"\n"));
        }
        if node.is_gateway() {
            let first = NodePlan::new(&self.dir, self.marker.base_port, 0);
            text.push_str(&format!("\n[join]\naddress = {:?}\n", local(first.peer)));
        }
        for peer in self.nodes.iter().filter(|peer| !peer.is_gateway()) {
            text.push_str(&format!("\n[peers.{}]\n{}", peer.id, endpoints(peer)));
        }
        text
    }

    /// Writes `dev.json`: the cluster's name, and each node's endpoints and process ID.
    pub fn write_endpoints(&self, pids: &[Option<u32>]) -> std::io::Result<()> {
        let nodes = self.nodes.iter().zip(pids).map(|(node, pid)| {
            serde_json::json!({
                "id": node.id, "gateway": node.is_gateway(), "pid": pid, "redis": local(node.redis), "redis_cluster": local(node.redis_cluster),
                "peer": local(node.peer), "http": local(node.http), "etcd": local(node.etcd), "dir": node.dir, "config": node.config(), "log": node.log(),
                "consul": node.consul.map(local), "dns": node.dns.map(local),
            })
        });
        let nodes: Vec<_> = nodes.collect();
        let all = serde_json::json!({ "format": 1, "pid": std::process::id(), "cluster": self.cluster(), "dir": self.dir, "secure": self.is_secure(), "nodes": nodes });
        write_json(&self.dir.join(ENDPOINTS), &all)
    }

    /// Removes `dev.json` after the cluster has stopped.
    pub fn remove_endpoints(&self) {
        // A failure is harmless: a leftover file names a process that has ended.
        let _ = fs::remove_file(self.dir.join(ENDPOINTS));
    }
}

fn endpoints(node: &NodePlan) -> String {
    let (redis, cluster, peer) = (local(node.redis), local(node.redis_cluster), local(node.peer));
    let (http, etcd) = (local(node.http), local(node.etcd));
    format!("redis = {redis:?}\nredis_cluster = {cluster:?}\npeer = {peer:?}\nhttp = {http:?}\netcd = {etcd:?}\n")
}

impl Marker {
    fn create(args: &DevArgs) -> Marker {
        // Not a secret, only different from other clusters on this machine.
        let number = RandomState::new().build_hasher().finish() as u32;
        Marker {
            format: if args.secure { MARKER_FORMAT_SECURE } else { MARKER_FORMAT },
            cluster: format!("dev-{number:08x}"),
            nodes: args.nodes.unwrap_or(NODES_DEFAULT),
            base_port: args.base_port.unwrap_or(BASE_PORT_DEFAULT),
            shards: args.shards.unwrap_or_else(shards_default),
        }
    }

    /// Checks the flags against the existing cluster. They may add nodes, but not change its ports or shards.
    fn agree(self, args: &DevArgs, shown: &str) -> Result<Marker, Failure> {
        let start_over = format!(
            "start over with --fresh (deletes the data in {shown}), or choose another directory with --data-dir"
        );
        if let Some(nodes) = args.nodes.filter(|n| *n < self.nodes) {
            let created = self.nodes;
            let what = format!("{shown} holds a cluster of {created} nodes, not {nodes}");
            let leave = "remove nodes from the running cluster with `polder node drain N` and `polder node remove N`";
            return Err(Failure::usage(format!("{what}\n    {leave}, or {start_over}")));
        }
        if let Some(base_port) = args.base_port.filter(|p| *p != self.base_port) {
            let created = self.base_port;
            let what = format!(
                "{shown} holds a cluster whose first port is {created}, not {base_port}; its nodes know each other by it"
            );
            return Err(Failure::usage(format!("{what}\n    leave --base-port out, or {start_over}")));
        }
        if let Some(shards) = args.shards.filter(|n| *n != self.shards) {
            let created = self.shards;
            let what = format!(
                "{shown} holds a cluster of {created} shards, not {shards}; `polder cluster split` adds shards"
            );
            return Err(Failure::usage(format!("{what}\n    leave --shards out, or {start_over}")));
        }
        // New nodes join the others by themselves.
        let format = if args.secure { MARKER_FORMAT_SECURE } else { self.format };
        Ok(Marker { format, nodes: args.nodes.unwrap_or(self.nodes), ..self })
    }
}

/// Accepts only a directory that is missing, is empty, or has the marker.
fn refuse_foreign_dir(dir: &Path, shown: &str) -> Result<(), Failure> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => {
            return Err(Failure::usage(format!("{shown}: {error}\n    choose another directory with --data-dir")));
        }
    };
    let foreign = entries.flatten().any(|entry| entry.file_name() != LOCK);
    if foreign && !dir.join(MARKER).is_file() {
        let what = format!("{shown} is not empty and was not made by polder dev, so nothing in it is touched");
        return Err(Failure::usage(format!("{what}\n    choose another directory with --data-dir")));
    }
    Ok(())
}

/// Whether a development cluster is running in this directory.
pub fn is_running(dir: &Path) -> bool {
    File::open(dir.join(LOCK)).is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

fn lock(dir: &Path, shown: &str) -> Result<File, Failure> {
    let path = dir.join(LOCK);
    let open = File::options().create(true).truncate(false).read(true).write(true).open(&path);
    let file = open.map_err(|e| Failure::failed(format!("{}: {e}", path.display())))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            let what = format!("a polder dev runs in {shown} already");
            Err(Failure::usage(format!("{what}\n    stop it, or start another one with --data-dir and --base-port")))
        }
        Err(TryLockError::Error(e)) => Err(Failure::failed(format!("{}: cannot be locked: {e}", path.display()))),
    }
}

/// Deletes what a development cluster made and nothing else; the marker last, so that an interrupted deletion can be repeated.
fn empty(dir: &Path) -> std::io::Result<()> {
    let was_secure = matches!(read_marker(dir, ""), Ok(Some(Marker { format: MARKER_FORMAT_SECURE, .. })));
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let digits = name.to_str().and_then(|n| n.strip_prefix('n')).unwrap_or_default();
        let is_node = !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit());
        if (is_node || (was_secure && name == certs::DIRECTORY)) && entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else if name == ENDPOINTS || (was_secure && name == MASTER_KEY) {
            fs::remove_file(entry.path())?;
        }
    }
    match fs::remove_file(dir.join(MARKER)) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn read_marker(dir: &Path, shown: &str) -> Result<Option<Marker>, Failure> {
    let text = match fs::read_to_string(dir.join(MARKER)) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Failure::failed(format!("{shown}: {MARKER} cannot be read: {error}"))),
    };
    match serde_json::from_str::<Marker>(&text) {
        Ok(marker) if matches!(marker.format, MARKER_FORMAT | MARKER_FORMAT_SECURE) => Ok(Some(marker)),
        _ => {
            let what = format!("{shown}: {MARKER} is damaged, or of another version of Polder");
            Err(Failure::usage(format!(
                "{what}\n    use --fresh to delete the data, or choose another directory with --data-dir"
            )))
        }
    }
}

/// Replaces a file atomically.
fn write_json(path: &Path, value: &impl Serialize) -> std::io::Result<()> {
    let aside = path.with_extension("tmp");
    let mut text = serde_json::to_string_pretty(value)?;
    text.push('\n');
    fs::write(&aside, text)?;
    fs::rename(aside, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Dir(PathBuf);

    impl Dir {
        fn new(name: &str) -> Dir {
            let dir = std::env::temp_dir().join(format!("polder-dev-{}-{name}", std::process::id()));
            let _ = fs::remove_dir_all(&dir);
            Dir(dir)
        }

        fn open(&self, nodes: Option<u8>, fresh: bool, base_port: Option<u16>) -> Result<Layout, String> {
            Layout::open(&DevArgs {
                secure: false,
                no_discovery: false,
                nodes,
                gateways: 0,
                fresh,
                data: self.0.clone(),
                base_port,
                shards: None,
                scale: None,
            })
            .map_err(|e| e.message)
        }
    }

    impl Dir {
        fn make(&self, nodes: Option<u8>, fresh: bool, base_port: Option<u16>) -> Layout {
            let layout = self.open(nodes, fresh, base_port).unwrap();
            layout.prepare().unwrap();
            layout
        }
    }

    impl Drop for Dir {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn ranges_of_ports_do_not_touch() {
        let dir = Dir::new("ports");
        let layout = dir.open(Some(9), false, None).unwrap();
        let ports: std::collections::BTreeSet<_> =
            layout.nodes.iter().flat_map(|n| n.ports()).map(|(_, p)| p).collect();
        assert_eq!(ports.len(), 45);
        assert_eq!(layout.nodes[2].ports().map(|(_, p)| p), [6381, 7381, 8381, 9381, 2381]);
        assert_eq!((etcd_port(16379), etcd_port(4500), etcd_port(1)), (12379, 8500, 4001));
    }

    #[test]
    fn a_second_start_finds_the_first_cluster() {
        let dir = Dir::new("again");
        let first = dir.make(Some(5), false, Some(16379)).cluster().to_owned();
        let again = dir.make(None, false, None);
        assert_eq!((again.cluster(), again.nodes.len(), again.base_port()), (first.as_str(), 5, 16379));
        assert!(again.has_data);
        drop(again);
        assert!(dir.open(Some(3), false, None).unwrap_err().contains("holds a cluster of 5 nodes, not 3"));
        assert_eq!(dir.open(Some(7), false, None).unwrap().nodes.len(), 7);
        assert!(dir.open(None, false, Some(6379)).unwrap_err().contains("whose first port is 16379, not 6379"));
        let anew = dir.make(None, true, None);
        assert_eq!((anew.nodes.len(), anew.base_port()), (3, 6379));
        assert_ne!(anew.cluster(), first);
    }

    #[test]
    fn fresh_deletes_only_what_is_ours() {
        let dir = Dir::new("fresh");
        let layout = dir.make(None, false, None);
        fs::write(dir.0.join("notes.txt"), "mine").unwrap();
        fs::write(dir.0.join("n1/old"), "data").unwrap();
        drop(layout);
        // What is only planned deletes nothing.
        drop(dir.open(None, true, None).unwrap());
        assert!(dir.0.join("n1/old").exists());
        dir.make(None, true, None);
        assert!(dir.0.join("notes.txt").exists());
        assert!(!dir.0.join("n1/old").exists());
    }

    #[test]
    fn a_node_is_added_beside_the_others() {
        let dir = Dir::new("add");
        let mut layout = dir.make(None, true, None);
        fs::write(dir.0.join("n1/kept"), "data").unwrap();
        let (node, _) = layout.add_node().unwrap();
        assert_eq!((node.id, node.redis, layout.nodes.len()), (4, 6382, 4));
        assert!(node.config().is_file() && dir.0.join("n1/kept").exists());
        (5..=9).for_each(|_| drop(layout.add_node().unwrap()));
        assert!(layout.add_node().unwrap_err().message.contains("9 nodes at most"));
        drop(layout);
        assert_eq!(dir.open(None, false, None).unwrap().nodes.len(), 9);
    }

    #[test]
    fn a_foreign_directory_is_refused() {
        let dir = Dir::new("foreign");
        fs::create_dir_all(dir.0.join("n1")).unwrap();
        for fresh in [false, true] {
            assert!(dir.open(None, fresh, None).unwrap_err().contains("was not made by polder dev"));
        }
        assert!(dir.0.join("n1").exists());
    }

    #[test]
    fn one_at_a_time() {
        let dir = Dir::new("lock");
        let _held = dir.open(None, false, None).unwrap();
        assert!(dir.open(None, false, None).unwrap_err().contains("runs in"));
        assert!(dir.open(None, true, None).unwrap_err().contains("runs in"));
    }

    #[test]
    fn gateways_leave_room_for_more_nodes_and_are_not_initial_members() {
        let dir = Dir::new("gateways");
        let data = dir.0.clone();
        let args = DevArgs {
            nodes: None,
            gateways: 2,
            fresh: false,
            secure: false,
            no_discovery: false,
            data,
            base_port: None,
            shards: None,
            scale: None,
        };
        let mut layout = Layout::open(&args).unwrap();
        assert_eq!(layout.add_node().unwrap().0.id, 4);
        let load = |node: &NodePlan| {
            let sources = server::config::Sources { file: Some(node.config()), ..Default::default() };
            let config = server::config::load(&sources).unwrap();
            (config.node.0, config.is_gateway(), config.peers.contains_key(&10))
        };
        let loaded: Vec<_> = layout.nodes.iter().map(load).collect();
        assert_eq!(loaded[2..], [(3, false, false), (10, true, true), (11, true, false), (4, false, false)]);
    }

    #[test]
    fn written_configurations_are_valid() {
        let dir = Dir::new("config");
        let layout = dir.make(None, false, None);
        for node in &layout.nodes {
            let sources = server::config::Sources { file: Some(node.config()), ..Default::default() };
            let config = server::config::load(&sources).unwrap();
            assert_eq!(config.node.0, node.id);
            assert_eq!(config.peers.len(), 3);
            assert_eq!(config.advertise.redis, local(node.redis));
        }
    }
}
