//! `polder status`: a node that waits for its peers, shards on other nodes, and answers that contain control characters.

use crate::nodes::free_port;
use serde_json::json;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, Instant};
use stdx::escape::is_unprintable;

const DEADLINE: Duration = Duration::from_secs(60);

/// The exit code, and both output streams.
fn polder(arguments: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_polder")).args(arguments).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Waits until `text` contains all that is `expected`.
#[track_caller]
fn wait_for(expected: &[String], text: impl Fn() -> String) {
    let begun = Instant::now();
    loop {
        let text = text();
        let Some(missing) = expected.iter().find(|part| !text.contains(*part)) else { return };
        assert!(begun.elapsed() < DEADLINE, "{missing}\nis not in\n{text}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn listener() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// An HTTP server that gives every request the same answer.
fn serve(code: u16, body: String) -> String {
    let (listener, address) = listener();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = write!(stream, "HTTP/1.0 {code} \r\n\r\n{body}");
            let _ = stream.shutdown(std::net::Shutdown::Write);
            // Unread bytes would reset the connection.
            let _ = stream.read_to_end(&mut Vec::new());
        }
    });
    address.to_string()
}

/// Node 1 of a cluster that has yet to be bootstrapped.
struct Node {
    process: Child,
    dir: PathBuf,
    peer: SocketAddr,
    http: String,
}

impl Node {
    /// `others` are the peer addresses of the nodes from 2 on.
    fn start(cluster: &str, others: &[String]) -> Node {
        let dir = std::env::temp_dir().join(format!("polder-it-{}-waiting-{cluster}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let [peer, http, redis, redis_cluster, etcd] =
            [(); 5].map(|()| SocketAddr::from(([127, 0, 0, 1], free_port())));
        let own = format!(
            "peer = '{peer}'\nhttp = '{http}'\nredis = '{redis}'\nredis_cluster = '{redis_cluster}'\netcd = '{etcd}'\n"
        );
        let mut config = format!("node = 1\ncluster = '{cluster}'\ndata_dir = 'data'\n[listen]\n{own}[peers.1]\n{own}");
        for (id, peer) in (2..).zip(others) {
            // Nobody connects to the other addresses of a node that never answers.
            config += &format!("[peers.{id}]\nhost = '127.0.0.{id}'\npeer = '{peer}'\n");
        }
        std::fs::write(dir.join("polder.toml"), config).unwrap();
        let log = std::fs::File::create(dir.join("log")).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_polder"));
        let process = command.args(["start", "--config", "polder.toml"]).current_dir(&dir).stderr(log).spawn().unwrap();
        Node { process, dir, peer, http: http.to_string() }
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.join("log")).unwrap()
    }

    fn readyz(&self) -> String {
        let mut stream = std::net::TcpStream::connect(&self.http).unwrap();
        stream.write_all(b"GET /readyz HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
        BufReader::new(stream).lines().map(|line| line.unwrap() + "\n").collect()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            eprintln!("the node at {} logged:\n{}", self.peer, self.log());
        }
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

#[test]
fn a_waiting_node_names_each_address_and_why_it_failed() {
    // Bound but not listening: it refuses connections, and nobody else gets the port.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let refusing = closed.local_addr().unwrap().to_string();
    let (_never_accepts, silent) = listener();
    let foreign = Node::start("blue", std::slice::from_ref(&refusing));
    let peers = [
        // A label that is too long fails without a query to a name server.
        (format!("{}:8379", "n".repeat(64)), "the name does not resolve"),
        (refusing, "Connection refused"),
        (silent.to_string(), "connected, but the handshake timed out"),
        (serve(400, String::new()), "the other end does not speak Polder's peer protocol"),
        (foreign.peer.to_string(), "the peer belongs to cluster"),
    ];
    let node = Node::start("green", &peers.each_ref().map(|(address, _)| address.clone()));
    let expected: Vec<_> =
        (2..).zip(&peers).map(|(id, (address, why))| format!("cannot reach n{id} at {address}: {why}")).collect();

    let status = |options: &[&str]| polder(&[&["status", "--http", &node.http], options].concat());
    wait_for(&expected, || node.log());
    wait_for(&expected, || status(&[]).1);
    wait_for(&expected, || node.readyz());
    wait_for(&expected, || polder(&["cluster", "--http", &node.http, "plan"]).1);
    let (code, text) = status(&[]);
    assert!(code == Some(1) && text.contains("is waiting for its peers"), "{code:?} {text}");
    let json: serde_json::Value = serde_json::from_str(&status(&["--json"]).1).unwrap();
    assert_eq!((&json["waiting"], &json["ready"]), (&json!(true), &json!(false)));
}

#[test]
fn a_shard_on_other_nodes_is_unavailable_without_its_majority() {
    let status = |replicas: &[u64]| {
        let nodes = [1, 2, 3, 4, 5].map(|id| json!({"id": id, "alive": id < 4}));
        let body = json!({"node": 1, "nodes": nodes, "shards": [{"id": 1, "hosted": false, "replicas": replicas}]});
        polder(&["status", "--http", &serve(200, body.to_string())])
    };
    let (code, text) = status(&[2, 3, 4]);
    assert!(code == Some(0) && text.contains("1 with an unknown leader"), "{code:?} {text}");
    // Node 6 has been removed.
    for replicas in [&[3, 4, 5][..], &[3, 4], &[4], &[3, 4, 6]] {
        let (code, text) = status(replicas);
        assert!(code == Some(3) && text.contains("1 WITHOUT A LEADER"), "{replicas:?}: {code:?} {text}");
    }
}

/// A cluster map may hold such names from a release that did not validate them.
#[test]
fn output_escapes_control_characters() {
    let (name, shown) = ("é\x1b[2J\n\u{9b}\u{202e}", r"é\x1b[2J\x0a\xc2\x9b\xe2\x80\xae");
    let node = json!({"id": 1, "zone": name, "http": name, "evidence": [{"state": "slow", "why": name}]});
    let body = json!({"cluster": name, "nodes": [node], "unready": [name], "next": [{"reason": name}]});
    let address = serve(200, body.to_string());
    let printed = |arguments: &[&str]| {
        let text = polder(arguments).1;
        assert!(!text.contains(|c| c != '\n' && is_unprintable(c)), "{arguments:?}: {text:?}");
        text
    };
    assert_eq!(printed(&["status", "--http", &address]).matches(shown).count(), 5);
    assert_eq!(printed(&["cluster", "--http", &address, "plan"]), format!("next: {shown}\n"));
    let json = printed(&["status", "--json", "--http", &address]);
    assert_eq!(serde_json::from_str::<serde_json::Value>(&json).unwrap(), body);

    let failing = serve(500, name.to_owned());
    assert!(printed(&["status", "--http", &failing]).contains(r"é\x1b[2J"));
    assert!(printed(&["keyspace", "--http", &failing, "list"]).contains(r"é\x1b[2J"));
}
