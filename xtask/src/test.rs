//! `cargo xtask test`: every part of the test, or those named.

use crate::setup::{self, Need, Setup};
use crate::shell::{Outcome, cargo, command, execute, execute_quoting, output};
use crate::summary::{self, Row};
use crate::verify;
use clap::Args;
use serde_json::Value;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

#[derive(Args)]
pub struct Options {
    /// Parts to run, or `e2e` for those with real clients; without any, all but the long ones
    #[arg(value_name = "PART")]
    parts: Vec<String>,
    /// Run the parts with real clients against redis-server instead: shows that they ask for what Redis does
    #[arg(long, value_name = "TARGET", value_parser = ["redis"])]
    against: Option<String>,
    /// Begin no further part after so many minutes, and end what runs 14 minutes later; both are named
    #[arg(long, value_name = "N")]
    minutes: Option<u64>,
    /// Print the parts and end
    #[arg(long)]
    list: bool,
}

/// How a part runs.
enum Body {
    /// The gate.
    Verify,
    /// The simulator.
    Simulation,
    /// The fuzz targets.
    Fuzz,
    /// Real processes in network namespaces, with these options of `nemesis`.
    Nemesis(&'static [&'static str]),
    /// A Python module below `tests/e2e`, and its words.
    Python(&'static str),
}

struct Part {
    name: &'static str,
    about: &'static str,
    body: Body,
    needs: &'static [Need],
    /// It waits for most of its time, so the parts behind it run beside it, and what it prints comes at the end.
    beside: bool,
}

const fn part(name: &'static str, body: Body, needs: &'static [Need], about: &'static str) -> Part {
    Part { name, about, body, needs, beside: false }
}

const fn e2e(name: &'static str, module: &'static str, needs: &'static [Need], about: &'static str) -> Part {
    part(name, Body::Python(module), needs, about)
}

/// All parts, in the order in which they run. Those that measure times run alone.
const PARTS: &[Part] = &[
    part("verify", Body::Verify, &[], "format, lints, architecture, documentation, tests"),
    part("sim", Body::Simulation, &[Need::Binary], "whole clusters in one thread, with faults"),
    part("fuzz", Body::Fuzz, &[], "each fuzz target for a moment"),
    e2e("harness", "e2e.harness_test", &[Need::Python], "the tests' own checkers"),
    e2e(
        "main-job",
        "e2e.main_job",
        &[Need::Python, Need::Redis, Need::Binary],
        "start, use, lose a node, stop, start again",
    ),
    e2e("kills", "e2e.kills", &[Need::Python, Need::Binary], "leaders killed and paused under load"),
    e2e("pressure", "e2e.pressure", &[Need::Python, Need::Binary], "a rolling restart, disks that stall or are slow"),
    part(
        "nemesis",
        Body::Nemesis(&[]),
        &[Need::Namespaces, Need::Binary, Need::Nemesis],
        "the simulator's workloads and checkers against real processes: three minutes with every fault",
    ),
    part(
        "nemesis-long",
        Body::Nemesis(&["--runs", "6", "--seconds", "250", "--overlap"]),
        &[Need::Namespaces, Need::Binary, Need::Nemesis],
        "the same for twenty-five minutes: clusters of three and five, faults that overlap",
    ),
    Part {
        beside: true,
        ..e2e("tcl", "e2e.tcl", &[Need::Python, Need::Tcl, Need::RedisSource, Need::Binary], "Redis's own tests")
    },
    Part {
        beside: true,
        ..e2e(
            "suites",
            "e2e.suites",
            &[Need::Python, Need::ClientSuites, Need::Etcd, Need::EtcdClientSuite, Need::Binary],
            "the own tests of redis-py, RQ, django-redis, python-etcd3 and the Rust crate etcd-client",
        )
    },
    e2e(
        "suites-all",
        "e2e.suites all",
        &[Need::Python, Need::ClientSuites, Need::Etcd, Need::EtcdClientSuite, Need::Binary],
        "the same with every protocol, and with asyncio",
    ),
    e2e(
        "suites-kills",
        "e2e.suites kills",
        &[Need::Python, Need::ClientSuites, Need::Binary],
        "those of RQ and django-redis while a leader is killed every 20 s",
    ),
    e2e(
        "bullmq",
        "e2e.bullmq",
        &[Need::Python, Need::BullMq, Need::Binary],
        "an application on BullMQ, also while leaders are killed",
    ),
    e2e(
        "queues",
        "e2e.queues",
        &[Need::Python, Need::Binary],
        "lists, streams and scripts as queues while leaders are killed: nothing is lost",
    ),
    e2e(
        "unicode",
        "e2e.unicode",
        &[Need::Python, Need::Redis, Need::UnicodeData, Need::Binary],
        "UnicodeData.txt through redis-cli --pipe, kill -9 of all nodes",
    ),
    e2e("access", "e2e.access", &[Need::Python, Need::Binary], "users across nodes, kill -9 of all nodes"),
    e2e(
        "clients",
        "e2e.clients",
        &[Need::Python, Need::PythonClients, Need::Redis, Need::RustClient, Need::Binary],
        "redis-benchmark, redis-py, the Rust crate redis",
    ),
    e2e(
        "pubsub",
        "e2e.pubsub",
        &[Need::Python, Need::PythonClients, Need::Binary],
        "channels across nodes, a subscriber that does not read",
    ),
    e2e("eviction", "e2e.eviction", &[Need::Python, Need::Binary], "a full cache whose leader is killed"),
    e2e(
        "etcd",
        "e2e.etcd",
        &[Need::Python, Need::Etcd, Need::Binary],
        "etcdctl with the answers of etcd, watchers, a lock whose holder pauses",
    ),
    e2e(
        "etcd-3.4",
        "e2e.etcd_commands",
        &[Need::Python, Need::Etcd, Need::Binary],
        "every command of etcdctl 3.4, against Polder and against etcd",
    ),
    e2e("etcd-3.5", "e2e.etcd_commands", &[Need::Python, Need::LaterEtcd, Need::Binary], "the same with version 3.5"),
    e2e(
        "etcd-bad-input",
        "e2e.etcd_bad_input",
        &[Need::Python, Need::Etcd, Need::Binary],
        "too large, wrong, silent, given up, unread; a leader that is paused, and none",
    ),
    e2e(
        "etcd-large",
        "e2e.etcd_large",
        &[Need::Python, Need::Binary, Need::Load],
        "a keyspace larger than its nodes' memory: counted and compacted beside writes, restarted, streamed",
    ),
    e2e(
        "differential",
        "e2e.differential",
        &[Need::Python, Need::Etcd, Need::Redis],
        "random requests to the evaluators and to a real etcd and Redis: the same answers",
    ),
    e2e(
        "etcd-perf",
        "e2e.etcd_perf",
        &[Need::Python, Need::Etcd, Need::Binary],
        "etcdctl check perf, for a small and for a medium deployment",
    ),
    e2e(
        "etcd-many",
        "e2e.etcd_many",
        &[Need::Python, Need::Etcd, Need::Binary, Need::Load],
        "10,000 watchers and 100,000 leases on one node: memory, latency, CPU",
    ),
    e2e(
        "patroni",
        "e2e.patroni",
        &[Need::Python, Need::Patroni, Need::Namespaces, Need::Binary],
        "PostgreSQL with Patroni on three machines that fail: never two primaries",
    ),
    e2e(
        "patroni-users",
        "e2e.patroni users",
        &[Need::Python, Need::Patroni, Need::Namespaces, Need::Binary],
        "the same where Polder has users, and Patroni logs in",
    ),
    e2e(
        "kubernetes",
        "e2e.kubernetes",
        &[Need::Python, Need::Kubernetes, Need::Binary],
        "a kube-apiserver on nothing but Polder, whose nodes are restarted: no object is lost",
    ),
    e2e(
        "etcd-snapshot",
        "e2e.etcd_snapshot",
        &[Need::Python, Need::Etcd, Need::Binary],
        "a real etcd started from a snapshot, and snapshots moved into a cluster",
    ),
    e2e(
        "etcd-users",
        "e2e.etcd_users",
        &[Need::Python, Need::Etcd, Need::Binary],
        "etcd's users and roles, and every way around their permissions",
    ),
    e2e(
        "etcd-keyspaces",
        "e2e.etcd_keyspaces",
        &[Need::Python, Need::Etcd, Need::Binary],
        "several keyspaces, each with its own users, quota and history",
    ),
    e2e(
        "import",
        "e2e.import_redis",
        &[Need::Python, Need::PythonClients, Need::Redis, Need::Binary],
        "a redis-server in use and its RDB file, moved into a cluster",
    ),
    e2e(
        "placement",
        "e2e.placement",
        &[Need::Python, Need::PythonClients, Need::Binary],
        "a node is lost for good, another one drained, a zone fails, under load",
    ),
    e2e(
        "operations",
        "e2e.operations",
        &[Need::Python, Need::PythonClients, Need::Binary],
        "more replicas, another address, a pause, a replica that differs, a scaling hook, repair by the defaults",
    ),
    e2e(
        "joining",
        "e2e.joining",
        &[Need::Python, Need::Binary],
        "nodes join with tokens; copies of nodes and nodes of other clusters are told to go",
    ),
    e2e(
        "splits",
        "e2e.splits",
        &[Need::Python, Need::PythonClients, Need::Binary],
        "shards are split and merged under redis-py, then every node is killed",
    ),
    e2e(
        "recovery",
        "e2e.recovery",
        &[Need::Python, Need::PythonClients, Need::Binary],
        "three of five nodes are gone for good, and two go on",
    ),
    e2e(
        "upgrade",
        "e2e.upgrade",
        &[Need::Python, Need::Binary, Need::OldBinary],
        "a rolling upgrade from an older revision, under load",
    ),
    e2e("pause", "e2e.pause", &[Need::Python, Need::Binary], "CLIENT PAUSE holds on every node"),
    e2e("caching", "e2e.caching", &[Need::Python, Need::Binary], "clients that keep copies hear of every change"),
    e2e("bad-input", "e2e.bad_input", &[Need::Python, Need::Binary], "malformed, oversized, foreign, misbehaving"),
    e2e("disks", "e2e.disks", &[Need::Python, Need::Binary], "disks that fill up and rot, a replica that lags"),
];

/// Parts that run only when they are named: they take too long for every run.
const NAMED_ONLY: &[&str] = &[
    "nemesis-long",
    "suites-all",
    "suites-kills",
    "etcd-3.4",
    "etcd-3.5",
    "etcd-large",
    "differential",
    "bullmq",
    "etcd-perf",
    "etcd-many",
    "patroni",
    "patroni-users",
    "kubernetes",
    "operations",
    "upgrade",
];

/// Seconds that the simulator gets for fresh seeds on each of two cores, and that each fuzz target gets.
const SIMULATION_SECONDS: u32 = 240;
const SIMULATION_THREADS: u32 = 2;
const FUZZ_SECONDS: u32 = 10;
/// How long after the last moment at which a part may begin those with real clients have to be at their end: what hangs is
/// ended then, and named.
const LAST_MINUTES: u64 = 14;
/// Seeds that are run twice, to see that they lead to the same history.
const SEEDS_RUN_TWICE: u32 = 50;

/// `cargo xtask test`.
pub fn run(options: &Options) -> Outcome {
    if options.list {
        PARTS.iter().for_each(|part| println!("{:<15} {}", part.name, part.about));
        return Ok(());
    }
    let parts = choose(&options.parts)?;
    let mut setup = Setup::default();
    let mut rows = Vec::new();
    let mut beside = Vec::new();
    let began = Instant::now();
    let end = options.minutes.map(|minutes| SystemTime::now() + Duration::from_secs(60 * (minutes + LAST_MINUTES)));
    for (at, part) in parts.iter().copied().enumerate() {
        if let Some(minutes) = options.minutes.filter(|minutes| began.elapsed() >= Duration::from_secs(60 * minutes)) {
            rows.push((at, Row::skipped(part.name, format!("{minutes} minutes had passed before its turn"))));
            continue;
        }
        println!("\n══ {}: {}", part.name, part.about);
        let against = options.against.clone();
        match provide(part, &mut setup, against.as_deref()) {
            Err(row) => rows.push((at, row)),
            Ok(needs) if part.beside && at + 1 < parts.len() => {
                println!("   it runs beside what follows");
                let printed = setup::cache().join(format!("output-{}.txt", part.name));
                let path = printed.clone();
                let body = move || perform(part, &needs, against.as_deref(), end, Some(&path));
                beside.push((at, printed, thread::spawn(body)));
            }
            Ok(needs) => rows.push((at, perform(part, &needs, against.as_deref(), end, None))),
        }
    }
    for (at, printed, running) in beside {
        let part = parts[at];
        let row = running.join().unwrap_or_else(|_| Row::of(part.name, Duration::ZERO, Err("panicked".to_owned())));
        println!("\n══ {}: {}", part.name, part.about);
        print!("{}", fs::read_to_string(&printed).unwrap_or_else(|e| format!("{}: {e}\n", printed.display())));
        rows.push((at, row));
    }
    rows.sort_by_key(|(at, _)| *at);
    let rows: Vec<Row> = rows.into_iter().map(|(_, row)| row).collect();
    if summary::print(&rows) { Ok(()) } else { Err("some checks failed".to_owned()) }
}

fn choose(names: &[String]) -> Outcome<Vec<&'static Part>> {
    let known = |name: &String| name == "e2e" || PARTS.iter().any(|part| part.name == name);
    if let Some(unknown) = names.iter().find(|name| !known(name)) {
        let all: Vec<_> = PARTS.iter().map(|part| part.name).collect();
        return Err(format!("there is no part {unknown:?}; there are e2e, {}", all.join(", ")));
    }
    let chosen = |part: &&Part| {
        let is_e2e = matches!(part.body, Body::Python(_));
        let is_ordinary = !NAMED_ONLY.contains(&part.name);
        (names.is_empty() && is_ordinary)
            || names.iter().any(|name| name == part.name || (name == "e2e" && is_e2e && is_ordinary))
    };
    Ok(PARTS.iter().filter(chosen).collect())
}

/// Makes everything available that a part needs; a row when that is not to be had.
fn provide(part: &Part, setup: &mut Setup, against: Option<&str>) -> Result<Vec<Need>, Row> {
    // The reference run needs redis-server where the product would be.
    let needs: Vec<Need> = match against {
        Some(_) => part.needs.iter().map(|need| if *need == Need::Binary { Need::Redis } else { *need }).collect(),
        None => part.needs.to_vec(),
    };
    for need in &needs {
        if let Err(reason) = setup.provide(*need) {
            // What we build ourselves has to build; only what comes from outside may be refused.
            let ours = matches!(need, Need::Binary | Need::OldBinary | Need::RustClient | Need::Load | Need::Nemesis);
            return Err(if ours {
                Row::of(part.name, Duration::ZERO, Err(reason))
            } else {
                Row::skipped(part.name, format!("{need:?} is not available: {reason}"))
            });
        }
    }
    Ok(needs)
}

/// Runs a part, which has to be at its end by `end`; what it prints goes to a file, if there is one.
fn perform(part: &Part, needs: &[Need], against: Option<&str>, end: Option<SystemTime>, printed: Option<&Path>) -> Row {
    let began = Instant::now();
    match part.body {
        Body::Verify => {
            let done = verify::run("").map(|()| verify::STEPS.len() as u64);
            Row::of(part.name, began.elapsed(), done)
        }
        Body::Simulation => simulation(part.name),
        Body::Fuzz => fuzz(part.name),
        Body::Nemesis(words) => nemesis(part.name, words),
        Body::Python(module) => {
            let program = setup::python(needs).to_string_lossy().into_owned();
            let mut child = command(&program, ["-u", "-m"].into_iter().chain(module.split(' ')));
            child.env("E2E_TARGET", against.unwrap_or("polder"));
            if needs.contains(&Need::LaterEtcd) {
                child.env("PATH", path_with(setup::LATER_ETCD));
            }
            let seconds = end.and_then(|end| end.duration_since(UNIX_EPOCH).ok()).map(|since| since.as_secs());
            child.envs(seconds.map(|seconds| ("E2E_END", seconds.to_string())));
            match printed.map(|path| redirect(&mut child, path)) {
                Some(Err(error)) => Row::of(part.name, began.elapsed(), Err(error.to_string())),
                _ => with_result(part.name, &mut child),
            }
        }
    }
}

/// What a child prints goes to a file.
fn redirect(child: &mut Command, path: &Path) -> io::Result<()> {
    fs::create_dir_all(setup::cache())?;
    let file = File::create(path)?;
    child.stdout(file.try_clone()?).stderr(file);
    Ok(())
}

/// Real processes under faults.
fn nemesis(name: &'static str, words: &[&str]) -> Row {
    let program = setup::target().join("release/nemesis").display().to_string();
    with_result(name, &mut command(&program, words))
}

/// Runs a program that is told where things are and where to write its result.
fn with_result(name: &'static str, child: &mut Command) -> Row {
    let began = Instant::now();
    let result = setup::cache().join(format!("result-{name}.json"));
    if let Err(error) = fs::create_dir_all(setup::cache()) {
        return Row::of(name, began.elapsed(), Err(format!("{}: {error}", setup::cache().display())));
    }
    let _ = fs::remove_file(&result);
    let done = execute(child.envs(setup::variables()).env("E2E_RESULT", &result));
    let written = fs::read_to_string(&result).ok().and_then(|text| serde_json::from_str::<Value>(&text).ok());
    Row::of_result(name, began.elapsed(), &written.unwrap_or_default(), done.is_ok())
}

/// Simulated clusters with faults: fresh seeds, those that once failed, and some twice. A history that fails prints its seed.
fn simulation(name: &'static str) -> Row {
    let began = Instant::now();
    let runs = [
        format!("--twice --seeds {SEEDS_RUN_TWICE} --threads {SIMULATION_THREADS}"),
        format!("--regressions --threads {SIMULATION_THREADS}"),
        "--speed".to_owned(),
        format!("--seconds {SIMULATION_SECONDS} --threads {SIMULATION_THREADS}"),
    ];
    let sim =
        |options: &String| execute_quoting(&mut cargo(&format!("run --quiet --release -- sim {options}")), &["seed "]);
    let passed = runs.len() as u64;
    let done = runs.iter().try_for_each(sim);
    Row::of(name, began.elapsed(), done.map(|()| passed))
}

/// Runs each fuzz target for a moment; needs a nightly toolchain and cargo-fuzz.
fn fuzz(name: &'static str) -> Row {
    let began = Instant::now();
    let targets = match output(&mut command("sh", ["-c", "ls fuzz/fuzz_targets/*.rs 2>/dev/null || true"])) {
        Ok(list) => list,
        Err(error) => return Row::of(name, began.elapsed(), Err(error)),
    };
    let targets: Vec<&str> = targets.lines().filter_map(|l| l.rsplit('/').next()?.strip_suffix(".rs")).collect();
    if targets.is_empty() {
        return Row::skipped(name, "there are no fuzz targets".to_owned());
    }
    if let Err(reason) = cargo_fuzz() {
        return Row::skipped(name, reason);
    }
    let mut passed = 0;
    for target in targets {
        // What it finds goes to the first folder; the seeds in the second stay the few that they are.
        let found = setup::cache().join("fuzz").join(target);
        if let Err(error) = fs::create_dir_all(&found) {
            return Row::of(name, began.elapsed(), Err(format!("{}: {error}", found.display())));
        }
        let (found, seeds) = (found.display().to_string(), format!("fuzz/corpus/{target}"));
        let mut child = command("cargo", ["+nightly", "fuzz", "run", target, &found, &seeds, "--"]);
        // The binding to Lua leaks 16 bytes with every script that it compiles; nothing here is about leaks.
        child
            .args([format!("-max_total_time={FUZZ_SECONDS}"), "-detect_leaks=0".to_owned()])
            .env("PATH", path_with("tools/bin"));
        // The toolchain of this program must not win over `+nightly`.
        child.env_remove("RUSTUP_TOOLCHAIN").env_remove("CARGO");
        if let Err(error) = execute(&mut child) {
            return Row::of(name, began.elapsed(), Err(error));
        }
        passed += 1;
    }
    Row::of(name, began.elapsed(), Ok(passed))
}

/// `PATH` with the programs of a folder of the cache in front.
fn path_with(folder: &str) -> std::ffi::OsString {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let tools = [setup::cache().join(folder)];
    std::env::join_paths(tools.into_iter().chain(std::env::split_paths(&path))).unwrap_or(path)
}

fn cargo_fuzz() -> Outcome {
    let mut nightly = command("cargo", ["+nightly", "--version"]);
    nightly.env_remove("RUSTUP_TOOLCHAIN").env_remove("CARGO");
    output(&mut nightly).map_err(|_| "fuzzing needs a nightly toolchain".to_owned())?;
    if setup::cache().join("tools/bin/cargo-fuzz").is_file() || crate::shell::is_installed("cargo-fuzz") {
        return Ok(());
    }
    let tools = setup::cache().join("tools").display().to_string();
    execute(&mut command("cargo", ["install", "--locked", "--quiet", "--debug", "cargo-fuzz", "--root", &tools]))
        .map_err(|error| format!("cargo-fuzz could not be installed: {error}"))
}
