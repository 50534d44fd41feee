//! Every file and folder of a data directory in turn is lost, emptied or cut while its node is down. The node then gives right answers,
//! from what it has or after a rebuild; or it refuses to start, names the file, and gives right answers once that is put back.
//!
//! One cluster lives through all cases, and each round overwrites and deletes what earlier ones wrote: whatever a case leaves wrong
//! in the engine meets flushes and compactions.

use crate::nodes::{Node, entries, wait_for};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Small segments and tables, so that a round fills several.
const SETTINGS: &str = "limits.log.segment = '1MiB'\nlimits.log.max = '32MiB'\nlimits.memory.active_table = '1MiB'";
/// Keys that are written once. Each round deletes one, for good.
const OLD_KEYS: usize = 200;
const BALLAST_KEYS: usize = 22;
const BALLAST_VALUE_BYTES: usize = 100_000;

#[test]
fn every_file_of_a_single_node() {
    every_file(1, &[Signal::KILL, Signal::TERM]);
}

#[test]
fn every_file_of_one_node_of_three() {
    every_file(3, &[Signal::KILL, Signal::TERM]);
}

#[test]
#[ignore = "twice as long as the tests above, in which the two kinds of stop take turns"]
fn every_file_after_each_kind_of_stop() {
    for (count, signal) in [(1, Signal::KILL), (1, Signal::TERM), (3, Signal::KILL), (3, Signal::TERM)] {
        every_file(count, &[signal]);
    }
}

#[test]
fn the_only_log_segment() {
    for (count, signal) in [(1, Signal::TERM), (1, Signal::KILL), (3, Signal::KILL)] {
        for fault in FAULTS {
            let mut cluster = Cluster::start(count);
            // More than half a segment.
            cluster.write(6);
            cluster.victim().stop(signal);
            let roles = roles(&cluster.victim().data());
            assert!(!roles.contains_key("log-0/N.log (first)"), "there is one segment");
            let is_refused = cluster.start_with(&roles["log-0/N.log (last)"], fault);
            assert_eq!(is_refused, count == 1 && fault != Fault::CutByThreeBytes, "{fault:?}");
            cluster.write(0);
        }
    }
}

/// Stops the victim with each of `signals` in turn.
fn every_file(count: usize, signals: &[Signal]) {
    let mut signals = signals.iter().copied().cycle();
    let mut cluster = Cluster::start(count);
    let (mut done, mut refused) = (BTreeSet::new(), BTreeSet::new());
    // For the log, a round fills more than two segments. For the rest, every third round causes a flush.
    for (is_log, ballast_values) in [(false, 4), (true, BALLAST_KEYS)] {
        loop {
            cluster.write(ballast_values);
            cluster.victim().stop(signals.next().unwrap());
            let mut roles = roles(&cluster.victim().data());
            roles.retain(|role, _| role.starts_with("log-") == is_log);
            let mut cases = roles.iter().flat_map(|(role, path)| FAULTS.map(|fault| (role, path, fault)));
            let is_new = |(role, path, fault): &(&String, &PathBuf, Fault)| {
                fault.changes(path) && done.insert(((*role).clone(), *fault))
            };
            if let Some((role, path, fault)) = cases.find(is_new) {
                refused.extend(cluster.start_with(path, fault).then(|| role.clone()));
                continue;
            }
            cluster.victim().start().unwrap();
            // A log that was truncated a moment ago has no middle segment.
            if !is_log || done.contains(&("log-0/N.log (middle)".to_owned(), Fault::CutByThreeBytes)) {
                break;
            }
        }
    }
    cluster.check();
    for role in [
        "identity.json (last)",
        "engine (last)",
        "engine/MANIFEST (last)",
        "engine/N.table (last)",
        "log-0/N.log (first)",
    ] {
        assert!(
            [Fault::Missing, Fault::Emptied].iter().all(|fault| done.contains(&(role.to_owned(), *fault))),
            "{role}: {done:?}"
        );
    }
    if count == 1 {
        assert!(
            refused.contains("log-0/N.log (last)")
                && refused.contains("engine/MANIFEST (last)")
                && !refused.contains("engine/LOCK (last)"),
            "{refused:?}"
        );
    } else {
        assert_eq!(Vec::from_iter(refused), ["identity.json (last)"], "everything else is rebuilt");
    }
}

/// The entries of a data directory by their role: the path without the numbers that change, and the place among its like.
fn roles(data: &Path) -> BTreeMap<String, PathBuf> {
    let mut alike: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
    for path in entries(data) {
        let name = path.strip_prefix(data).unwrap().to_str().unwrap().as_bytes();
        let runs = name.chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
        let runs =
            runs.map(|run| if run[0].is_ascii_digit() && run != b"0" { "N" } else { str::from_utf8(run).unwrap() });
        alike.entry(runs.collect()).or_default().push(path);
    }
    // Nothing reads an engine that was set aside.
    alike.retain(|pattern, _| !pattern.starts_with("engine.damaged-N/"));
    let mut roles = BTreeMap::new();
    for (pattern, mut paths) in alike {
        paths.sort_by_key(|path| path.as_os_str().len());
        let places = match paths.len() {
            1 => vec![("last", 0)],
            2 => vec![("first", 0), ("last", 1)],
            n => vec![("first", 0), ("middle", n / 2), ("last", n - 1)],
        };
        roles.extend(places.into_iter().map(|(place, at)| (format!("{pattern} ({place})"), paths[at].clone())));
    }
    roles
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Fault {
    Missing,
    Emptied,
    CutInHalf,
    CutByThreeBytes,
}

const FAULTS: [Fault; 4] = [Fault::Missing, Fault::Emptied, Fault::CutInHalf, Fault::CutByThreeBytes];

impl Fault {
    fn changes(self, path: &Path) -> bool {
        match self {
            Fault::Missing => true,
            Fault::Emptied if path.is_dir() => true,
            _ => path.is_file() && fs::metadata(path).unwrap().len() > 0,
        }
    }

    /// Moves the original to `backup`, and leaves in its place what the fault does.
    fn inflict(self, path: &Path, backup: &Path) {
        fs::rename(path, backup).unwrap();
        let keep =
            |part: fn(usize) -> usize| fs::read(backup).and_then(|bytes| fs::write(path, &bytes[..part(bytes.len())]));
        match self {
            Fault::Missing => Ok(()),
            Fault::Emptied if backup.is_dir() => fs::create_dir(path),
            Fault::Emptied => fs::write(path, ""),
            Fault::CutInHalf => keep(|length| length / 2),
            Fault::CutByThreeBytes => keep(|length| length.saturating_sub(3)),
        }
        .unwrap();
    }
}

/// Nodes, and what they have acknowledged.
struct Cluster {
    nodes: Vec<Node>,
    round: usize,
}

impl Cluster {
    /// A cluster whose victim has the old keys in tables of its engine.
    fn start(count: usize) -> Cluster {
        let mut cluster = Cluster { nodes: Node::cluster(count, SETTINGS), round: 0 };
        Node::start_all(&mut cluster.nodes);
        let old: Vec<_> = (0..OLD_KEYS).map(|key| format!("SET old{key} old")).collect();
        cluster.redis(&old);
        cluster.put("old", "written once");
        cluster.write(0);
        cluster.victim().stop(Signal::TERM);
        cluster.victim().start().unwrap();
        cluster
    }

    /// The node whose files are damaged. Of three it leads no shard, so no case waits for an election.
    fn victim(&mut self) -> &mut Node {
        self.nodes.last_mut().unwrap()
    }

    /// Starts the victim with a fault, and checks its answers. Returns whether it refused to start until the fault was undone.
    fn start_with(&mut self, path: &Path, fault: Fault) -> bool {
        eprintln!("round {}: {} {fault:?}", self.round, path.display());
        let node = self.victim();
        let backups = tempfile::tempdir_in(node.data().parent().unwrap()).unwrap();
        let backup = backups.path().join("original");
        fault.inflict(path, &backup);
        let started = node.start();
        if let Err(status) = started {
            assert_eq!(status.code(), Some(1));
            let log = node.log();
            let refusal = log.lines().find(|line| line.starts_with("polder: ")).unwrap();
            assert!(refusal.contains(path.to_str().unwrap()), "{refusal}");
            let _ = fs::remove_dir_all(path);
            fs::rename(&backup, path).unwrap();
            node.start().unwrap();
        }
        assert!(!node.log().contains("panicked"));
        self.check();
        started.is_err()
    }

    /// One more round: ballast, which fills segments and tables, and then a few changes that only the log has.
    fn write(&mut self, ballast_values: usize) {
        self.round += 1;
        let (round, value) = (self.round, "x".repeat(BALLAST_VALUE_BYTES));
        // One at a time: entries that are proposed together stay in one segment.
        for key in (0..ballast_values).map(|at| (round * ballast_values + at) % BALLAST_KEYS) {
            self.redis(&[format!("SET ballast{key} {value}")]);
        }
        self.put("new", &format!("round {round}."));
        self.redis(&[format!("DEL old{round}"), format!("SET round {round}")]);
        self.check();
    }

    /// Checks the cluster's answers, the victim's own replica, and the etcd snapshot that the victim makes.
    fn check(&self) {
        let victim = self.nodes.last().unwrap();
        let round = self.round.to_string();
        assert_eq!(self.redis(&["GET round".into()]), [round.as_str()]);
        let reads = ["READONLY".to_owned(), "GET round".to_owned()];
        let reads: Vec<_> = reads.into_iter().chain((0..OLD_KEYS).map(|key| format!("GET old{key}"))).collect();
        let replies =
            wait_for("the victim has caught up", || victim.redis(&reads).filter(|replies| replies[1] == round));
        for (key, reply) in replies[2..].iter().enumerate() {
            assert_eq!(reply, if (1..=self.round).contains(&key) { "nil" } else { "old" }, "old{key}");
        }

        let answers = wait_for("an etcd snapshot", || victim.etcd("maintenance/snapshot", "{}"));
        let blob = |line| {
            serde_json::from_str::<serde_json::Value>(line).unwrap()["result"]["blob"].as_str().map(str::to_owned)
        };
        let file: Vec<u8> = answers.lines().filter_map(blob).flat_map(|blob| BASE64.decode(blob).unwrap()).collect();
        for value in ["written once", &format!("round {round}.")] {
            assert!(String::from_utf8_lossy(&file).contains(value), "the etcd snapshot lacks {value:?}");
        }
    }

    /// Runs commands that may be repeated on the node that leads.
    fn redis(&self, commands: &[String]) -> Vec<String> {
        wait_for("a leader answers", || self.nodes.iter().find_map(|node| node.redis(commands)))
    }

    fn put(&self, key: &str, value: &str) {
        let json = serde_json::json!({ "key": BASE64.encode(key), "value": BASE64.encode(value) }).to_string();
        wait_for("etcd takes a write", || self.nodes[0].etcd("kv/put", &json));
    }
}
