//! The development cluster as a user meets it: the real binary, real processes, loopback.

use crate::nodes::is_free;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

/// Starting and stopping takes about a second, and draining a node some more; a loaded machine may take much longer.
const WAIT_MAX: Duration = Duration::from_secs(120);

struct Dev {
    process: Child,
    dir: PathBuf,
    base_port: u16,
}

impl Dev {
    fn start(dir: &Path, base_port: u16) -> Dev {
        Dev::start_with(dir, base_port, &[])
    }

    fn start_with(dir: &Path, base_port: u16, arguments: &[&str]) -> Dev {
        let mut command = polder(dir);
        command.args(["--base-port", &base_port.to_string()]).args(arguments);
        let process = command.stdout(Stdio::null()).spawn().unwrap();
        let dev = Dev { process, dir: dir.to_owned(), base_port };
        eventually("the cluster takes a write", || dev.ask(0, "SET probe 1").as_deref() == Some("+OK"));
        dev
    }

    /// The process number of node `index`, while it runs.
    fn pid(&self, index: usize) -> Option<i32> {
        let text = std::fs::read_to_string(self.dir.join("dev.json")).ok()?;
        let json: serde_json::Value = serde_json::from_str(&text).ok()?;
        json["nodes"][index]["pid"].as_i64()?.try_into().ok()
    }

    /// Sends one inline command to node `index`; the first line of the reply, or of a bulk string its content.
    fn ask(&self, index: u16, command: &str) -> Option<String> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.base_port + index)).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(10))).ok()?;
        stream.write_all(format!("{command}\r\n").as_bytes()).ok()?;
        let mut lines = BufReader::new(stream).lines();
        let first = lines.next()?.ok()?;
        if first.starts_with('$') && first != "$-1" { lines.next()?.ok() } else { Some(first) }
    }

    /// Gives the first node some work: so many commands in one go.
    fn busy(&self, commands: usize) {
        let mut stream = TcpStream::connect(("127.0.0.1", self.base_port)).unwrap();
        stream.write_all("PING\r\n".repeat(commands).as_bytes()).unwrap();
        let answered = BufReader::new(stream).lines().map_while(Result::ok).take(commands).count();
        assert_eq!(answered, commands);
    }

    fn stop(mut self, signal: Signal) -> Option<i32> {
        send(self.process.id().try_into().unwrap(), signal);
        self.process.wait().unwrap().code()
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        // A failed test leaves no cluster behind; after a clean stop there is nothing to kill.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn polder(dir: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_polder"));
    command.args(["dev", "--data"]).arg(dir);
    command
}

fn refused(dir: &Path, arguments: &[&str]) -> String {
    let Output { status, stderr, .. } = polder(dir).args(arguments).output().unwrap();
    assert_eq!(status.code(), Some(2));
    String::from_utf8(stderr).unwrap()
}

fn send(pid: i32, signal: Signal) {
    kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
}

/// Whether the process exists. A zombie does not count: in a container, nothing may be there to reap it.
fn runs(pid: i32) -> bool {
    let state = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let is_zombie = state.rsplit(") ").next().is_some_and(|rest| rest.starts_with('Z'));
    !is_zombie && test_kill_process(Pid::from_raw(pid).unwrap()).is_ok()
}

fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < WAIT_MAX, "waited {WAIT_MAX:?} for this: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// A directory of this test, and a base port at which three nodes find every port free.
fn place(name: &str) -> (PathBuf, u16) {
    let dir = std::env::temp_dir().join(format!("polder-it-{}-{name}", std::process::id()));
    let _ = std::fs::remove_dir_all(&dir);
    // Tests that run at the same time look in different places.
    static TAKEN: AtomicU16 = AtomicU16::new(0);
    let first = 12_000 + (std::process::id() % 90) as u16 * 10 + TAKEN.fetch_add(10, Ordering::Relaxed);
    let base = (first..13_000).step_by(10).find(|base| (0..4).all(|r| (0..3).all(|i| is_free(base + r * 1000 + i))));
    (dir, base.unwrap())
}

#[test]
fn a_killed_node_comes_back_and_data_outlives_a_restart() {
    let (dir, base_port) = place("restart");
    let dev = Dev::start(&dir, base_port);
    eventually("another node takes one", || dev.ask(1, "SET kept value").as_deref() == Some("+OK"));

    for private in [dir.clone(), dir.join("n1/data")] {
        assert_eq!(std::fs::metadata(private).unwrap().permissions().mode() & 0o777, 0o700);
    }

    let killed = dev.pid(0).unwrap();
    send(killed, Signal::KILL);
    eventually("writes go on without it", || dev.ask(2, "SET during 1").as_deref() == Some("+OK"));
    eventually("it is started again", || dev.pid(0).is_some_and(|pid| pid != killed));
    eventually("it serves", || dev.ask(0, "GET kept").as_deref() == Some("value"));

    let nodes: Vec<_> = (0..3).map(|i| dev.pid(i).unwrap()).collect();
    assert_eq!(dev.stop(Signal::TERM), Some(0));
    assert!(!nodes.iter().any(|pid| runs(*pid)));
    assert!(!dir.join("dev.json").exists());

    assert!(refused(&dir, &["--nodes", "2"]).contains("holds a cluster of 3 nodes, not 2"));
    let dev = Dev::start(&dir, base_port);
    eventually("the data is there", || dev.ask(2, "GET kept").as_deref() == Some("value"));
    assert_eq!(dev.stop(Signal::INT), Some(0));
    std::fs::remove_dir_all(&dir).unwrap();
}

/// Two days of a few seconds each.
#[test]
fn nodes_come_by_day_and_leave_by_night() {
    let (dir, base_port) = place("scale");
    let policy = dir.with_extension("json");
    let by_requests = r#"{"nodes_max": 4, "cpu_percent": 0, "memory_percent": 0, "disk_percent": 0,
                          "requests_per_second": 50, "cool_down_seconds": 5}"#;
    std::fs::write(&policy, by_requests).unwrap();
    let dev = Dev::start_with(&dir, base_port, &["--scale", policy.to_str().unwrap()]);
    for day in 1..=2 {
        eventually(&format!("a fourth node serves on day {day}"), || {
            dev.busy(200);
            dev.ask(3, "GET probe").as_deref() == Some("1")
        });
        eventually(&format!("it is gone in night {day}"), || dev.pid(3).is_none());
        assert_eq!(dev.ask(2, "GET probe").as_deref(), Some("1"), "the others serve");
    }
    assert_eq!(dev.stop(Signal::TERM), Some(0));
    std::fs::remove_file(&policy).unwrap();
    std::fs::remove_dir_all(&dir).unwrap();
}

#[test]
fn a_node_joins_with_an_address_and_a_token() {
    let (dir, base_port) = place("join");
    let dev = Dev::start(&dir, base_port);
    let at = |port: u16, node: u16| format!("127.0.0.1:{}", port + node);
    let (peer, http) = (base_port + 2000, base_port + 3000);
    let polder = || Command::new(env!("CARGO_BIN_EXE_polder"));
    let made = polder().args(["cluster", "token", "--http", &at(http, 1)]).output().unwrap();
    let token = String::from_utf8(made.stdout).unwrap().trim().to_owned();
    assert!(token.starts_with("4.dev-"), "{}", String::from_utf8_lossy(&made.stderr));

    let data = dir.with_extension("joined");
    let join = |index| {
        let listeners = [
            ("redis", base_port),
            ("redis_cluster", base_port + 1000),
            ("peer", peer),
            ("http", http),
            ("etcd", base_port - 4000),
        ];
        let mut command = polder();
        command.args(["join", &at(peer, 0)]).env("POLDER_JOIN_TOKEN", &token);
        for (name, port) in listeners {
            command.args(["--set", &format!("listen.{name}={}", at(port, index))]);
        }
        command
    };
    let joined = join(3).arg("--data-dir").arg(&data).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let joined = Dev { process: joined, dir: data.clone(), base_port };
    eventually("the new node serves", || joined.ask(3, "SET joined 1").as_deref() == Some("+OK"));
    assert_eq!(dev.ask(0, "GET joined").as_deref(), Some("1"));
    drop(joined);

    let second = join(4).arg("--data-dir").arg(data.join("second")).output().unwrap();
    let said = String::from_utf8_lossy(&second.stderr).into_owned();
    assert_eq!(second.status.code(), Some(6), "{said}");
    assert!(said.contains("this token has already admitted node 4"), "{said}");
    dev.stop(Signal::TERM);
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::remove_dir_all(&dir).unwrap();
}

#[test]
fn no_node_outlives_its_supervisor() {
    let (dir, base_port) = place("orphans");
    let dev = Dev::start(&dir, base_port);
    let nodes: Vec<_> = (0..3).map(|i| dev.pid(i).unwrap()).collect();
    assert!(refused(&dir, &[]).contains("a polder dev runs in"));
    assert_eq!(dev.stop(Signal::KILL), None);
    eventually("the nodes are gone", || !nodes.iter().any(|pid| runs(*pid)));
    std::fs::remove_dir_all(&dir).unwrap();
}

#[test]
fn dev_and_bench_say_when_the_build_is_the_quick_one() {
    let (dir, base_port) = place("quick");
    let mut command = polder(&dir);
    command.args(["--nodes", "1", "--base-port", &base_port.to_string()]).stdout(Stdio::piped());
    let mut dev = Dev { process: command.spawn().unwrap(), dir: dir.clone(), base_port };
    let mut lines = BufReader::new(dev.process.stdout.take().unwrap()).lines().map_while(Result::ok);
    let greeting: String = lines.by_ref().take_while(|line| !line.contains("Ready after")).collect();

    let words = format!("bench --to 127.0.0.1:{base_port} --duration 1s --warmup 0s --keys 10 --clients 1");
    let bench = Command::new(env!("CARGO_BIN_EXE_polder")).args(words.split(' ')).output().unwrap();
    assert!(bench.status.success(), "{bench:?}");
    for text in [greeting, String::from_utf8(bench.stdout).unwrap()] {
        assert_eq!(text.contains("quick build"), cfg!(debug_assertions), "{text}");
    }
    dev.stop(Signal::TERM);
    std::fs::remove_dir_all(&dir).unwrap();
}

#[test]
fn a_taken_port_is_named_with_its_owner() {
    let (dir, base_port) = place("port taken");
    let _listener = TcpListener::bind(("127.0.0.1", base_port + 1)).unwrap();
    let message = refused(&dir, &["--base-port", &base_port.to_string()]);
    assert!(message.contains(&format!("{} (redis of n2)", base_port + 1)), "{message}");
    let names_owner = message.contains(&format!("(pid {})", std::process::id()));
    assert_eq!(names_owner, cfg!(target_os = "linux"), "{message}");
    let remedy = message.lines().last().unwrap();
    assert!(remedy.contains(env!("CARGO_BIN_EXE_polder")) && remedy.contains(" dev --base-port "), "{message}");
    assert!(remedy.ends_with(&format!("--data-dir '{}'", dir.display())), "{message}");
    std::fs::remove_dir_all(&dir).unwrap();
}

#[test]
fn an_ignored_variable_is_named() {
    let output = polder(Path::new("/dev/null/data")).env("POLDER_DATA_DIR", "elsewhere").output().unwrap();
    let message = String::from_utf8(output.stderr).unwrap();
    assert!(message.contains("warning: POLDER_DATA_DIR is ignored"), "{message}");
    assert!(message.contains(" dev --data-dir DIR"), "{message}");
}

#[test]
fn a_cluster_that_cannot_start_is_given_up() {
    let (dir, base_port) = place("failing");
    Dev::start_with(&dir, base_port, &["--nodes", "1"]).stop(Signal::TERM);
    std::fs::remove_dir_all(dir.join("n1/data/engine")).unwrap();
    std::fs::write(dir.join("n1/data/engine"), "").unwrap();
    let mut dev = Dev { process: polder(&dir).stdout(Stdio::null()).spawn().unwrap(), dir, base_port };
    eventually("the supervisor exits", || dev.process.try_wait().unwrap().is_some());
    assert_eq!(dev.process.wait().unwrap().code(), Some(1));
    std::fs::remove_dir_all(&dev.dir).unwrap();
}
