//! Nodes as processes of `polder start`, and blocking clients for their Redis and HTTP ports.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

const DEADLINE: Duration = Duration::from_secs(60);
/// The names of a node's ports in its configuration.
pub const PORTS: [&str; 5] = ["redis", "redis_cluster", "peer", "http", "etcd"];
const CONSUL_VARIABLE: &str = "POLDER_LISTEN_CONSUL";

/// Polls until `probe` gives a value.
pub fn wait_for<T>(what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(found) = probe() {
            return found;
        }
        assert!(begun.elapsed() < DEADLINE, "waited {DEADLINE:?} for this: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// A free port below the range that the system gives to outgoing connections: it stays free while its node is down.
pub fn free_port() -> u16 {
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    let next = || 20_000 + ((std::process::id() % 24 * 500 + TAKEN.fetch_add(1, Ordering::Relaxed)) % 12_000) as u16;
    std::iter::repeat_with(next).find(|port| is_free(*port)).unwrap()
}

/// Whether a node could listen on the port. The probe does not listen itself: a process that another test is spawning
/// holds a copy of it until its `exec`.
pub fn is_free(port: u16) -> bool {
    let probe = tokio::net::TcpSocket::new_v4().unwrap();
    probe.set_reuseaddr(true).unwrap();
    probe.bind(([127, 0, 0, 1], port).into()).is_ok()
}

/// One node, running or not.
pub struct Node {
    id: usize,
    ports: [u16; 5],
    home: tempfile::TempDir,
    variables: BTreeMap<&'static str, OsString>,
    process: Option<Child>,
}

impl Node {
    /// Nodes 1 to `count` of one cluster, with these top-level lines in their configuration. None runs yet.
    pub fn cluster(count: usize, settings: &str) -> Vec<Node> {
        let node = |id| Node {
            id,
            ports: PORTS.map(|_| free_port()),
            home: tempfile::tempdir().unwrap(),
            variables: BTreeMap::new(),
            process: None,
        };
        let nodes: Vec<Node> = (1..=count).map(node).collect();
        nodes.iter().for_each(|node| node.configure(&nodes, settings));
        nodes
    }

    /// Writes the configuration file.
    pub fn configure(&self, peers: &[Node], settings: &str) {
        let addresses = |node: &Node| PORTS.map(|name| format!("{name} = \"{}\"\n", node.address(name))).concat();
        let peers: String = peers.iter().map(|peer| format!("[peers.{}]\n{}", peer.id, addresses(peer))).collect();
        let (id, data, listen) = (self.id, self.data(), addresses(self));
        let text = format!(
            "node = {id}\ndata_dir = {data:?}\nworkers = 1\nnamespaces.cluster.shards = 1\n{settings}\n[listen]\n{listen}{peers}"
        );
        fs::write(self.home.path().join("polder.toml"), text).unwrap();
    }

    /// Sets an environment variable for the next start.
    pub fn set_variable(&mut self, name: &'static str, value: impl Into<OsString>) {
        self.variables.insert(name, value.into());
    }

    pub fn enable_consul(&mut self) {
        self.set_variable(CONSUL_VARIABLE, format!("127.0.0.1:{}", free_port()));
    }

    pub fn consul_address(&self) -> &str {
        self.variables[CONSUL_VARIABLE].to_str().unwrap()
    }

    pub fn data(&self) -> PathBuf {
        self.home.path().join("data")
    }

    pub fn address(&self, port: &str) -> String {
        format!("127.0.0.1:{}", self.ports[PORTS.iter().position(|name| *name == port).unwrap()])
    }

    /// What the last process wrote to its standard error.
    pub fn log(&self) -> String {
        fs::read_to_string(self.home.path().join("log")).unwrap_or_default()
    }

    /// Starts the process, with a umask that withholds nothing.
    pub fn spawn(&mut self) {
        let mut command = Command::new("sh");
        command.args(["-c", "umask 0 && exec \"$@\"", "sh", env!("CARGO_BIN_EXE_polder"), "start", "--config"]);
        command.arg(self.home.path().join("polder.toml")).args(["--die-with-parent", &std::process::id().to_string()]);
        command.envs(&self.variables);
        self.process = Some(command.stderr(File::create(self.home.path().join("log")).unwrap()).spawn().unwrap());
    }

    /// Waits until the node is ready, or has ended.
    pub fn wait_ready(&mut self) -> Result<(), ExitStatus> {
        wait_for("the node is ready or ends", || match self.process.as_mut().unwrap().try_wait().unwrap() {
            Some(status) => Some(Err(status)),
            None => self.get("/readyz").map(|_| Ok(())),
        })
    }

    pub fn start(&mut self) -> Result<(), ExitStatus> {
        self.spawn();
        self.wait_ready()
    }

    /// Starts all nodes together, and waits until they are ready.
    pub fn start_all(nodes: &mut [Node]) {
        nodes.iter_mut().for_each(Node::spawn);
        nodes.iter_mut().for_each(|node| node.wait_ready().unwrap());
    }

    pub fn wait_exit(&mut self) -> ExitStatus {
        wait_for("the node ends", || self.process.as_mut().unwrap().try_wait().unwrap())
    }

    pub fn stop(&mut self, signal: Signal) {
        kill_process(Pid::from_child(self.process.as_ref().unwrap()), signal).unwrap();
        let status = self.wait_exit();
        assert!(signal == Signal::KILL || status.success(), "{status}");
    }

    /// What a command of the binary prints when it asks this node.
    pub fn admin(&self, arguments: &[&str]) -> String {
        let output = self.run_admin(arguments);
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    pub fn admin_succeeds(&self, arguments: &[&str]) {
        let output = self.run_admin(arguments);
        assert!(output.status.success(), "{arguments:?}: {output:?}");
    }

    fn run_admin(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_polder"));
        command.args(arguments).args(["--http", &self.address("http")]).output().unwrap()
    }

    /// The index of the node that leads the namespace's first shard, as soon as this node knows one.
    pub fn leader(&self, namespace: &str) -> usize {
        wait_for("a leader", || {
            let status: Value = serde_json::from_str(&self.get("/status")?).unwrap();
            let shard = status["shards"].as_array()?.iter().find(|shard| shard["namespace"] == namespace)?;
            shard["leader"].as_u64().map(|id| id as usize - 1)
        })
    }

    /// The body of a successful GET on the HTTP port.
    pub fn get(&self, path: &str) -> Option<String> {
        http(&self.address("http"), &format!("GET {path}"), "")
    }

    /// The body of a successful call of etcd's JSON gateway.
    pub fn etcd(&self, call: &str, json: &str) -> Option<String> {
        http(&self.address("etcd"), &format!("POST /v3/{call}"), json)
    }

    /// Sends commands without arrays for replies to the cluster port, in one pipeline. `None` if any fails; a null is `nil`.
    pub fn redis(&self, commands: &[String]) -> Option<Vec<String>> {
        let mut request = String::new();
        for words in commands.iter().map(|command| command.split(' ').collect::<Vec<_>>()) {
            request += &format!("*{}\r\n", words.len());
            request.extend(words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())));
        }
        let mut lines = BufReader::new(send(&self.address("redis_cluster"), &request)?).lines().map_while(Result::ok);
        let mut reply = || match lines.next()?.split_at(1) {
            ("-", _) => None,
            ("$", "-1") => Some("nil".to_owned()),
            ("$", _) => lines.next(),
            (_, rest) => Some(rest.to_owned()),
        };
        commands.iter().map(|_| reply()).collect()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill().and_then(|()| process.wait());
        }
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<_> = log.lines().collect();
            eprintln!("node {} logged:\n{}", self.id, lines[lines.len().saturating_sub(30)..].join("\n"));
        }
    }
}

/// Everything below a directory, sorted.
pub fn entries(directory: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(directory).into_iter().flatten().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths.into_iter().flat_map(|path| [vec![path.clone()], entries(&path)].concat()).collect()
}

fn send(address: &str, request: &str) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream.write_all(request.as_bytes()).ok().map(|()| stream)
}

fn http(address: &str, request: &str, body: &str) -> Option<String> {
    let head = format!("Host: {address}\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
    let mut response = String::new();
    send(address, &format!("{request} HTTP/1.0\r\n{head}\r\n\r\n{body}"))?.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    (head.split(' ').nth(1) == Some("200")).then(|| body.to_owned())
}
