//! What the sources of the deterministic core may not name: clocks, threads, sockets, files. Such things are inputs and
//! effects there, so that the simulator can own them. And what the rest of a node may not name: unsupervised tasks.

use crate::shell::{Outcome, root};
use std::fs;
use std::path::{Path, PathBuf};

/// The crates that must stay free of the outside world, below `crates`.
const CORE: &[&str] = &[
    "base/encryption",
    "base/stdx",
    "base/telemetry",
    "core/access",
    "core/bolt",
    "core/crdt",
    "core/cluster",
    "core/command",
    "core/consensus",
    "core/etcd",
    "core/layer",
    "core/node",
    "core/protocol",
    "core/script",
    "core/state",
    "core/storage",
    "features/alerts/logic",
    "features/health/logic",
    "core/audit",
    "features/backup/logic",
    "features/backup/shredding",
    "features/discovery/registry",
    "core/erasure",
    "core/privacy",
    "features/privacy/job",
    "features/security/oidc",
    "features/sessions/logic",
    "features/tenants/metering",
    "features/tenants/tenancy",
    "gateway",
    "ports/consul/codec",
    "ports/dns/codec",
    "ports/redis/connection",
    "ports/zookeeper/connection",
    "core/zookeeper",
];

/// What gives the outside world away, and what to do instead.
const FORBIDDEN: &[(&str, &str)] = &[
    ("Instant::now", "time is an input: stdx::Mono"),
    ("time::Instant", "time is an input: stdx::Mono"),
    ("SystemTime", "time is an input: stdx::WallMs"),
    ("std::thread", "threads belong to the shell"),
    ("thread::spawn", "threads belong to the shell"),
    ("TcpStream", "sockets belong to the shell"),
    ("TcpListener", "sockets belong to the shell"),
    ("UdpSocket", "sockets belong to the shell"),
    ("std::fs", "files are behind storage's Disk"),
    ("fs::File", "files are behind storage's Disk"),
    ("std::env", "configuration is an input"),
    ("std::process", "the shell decides when a process ends"),
    ("RandomState", "randomness is an input: stdx::Rng"),
];

/// Files that are the real world's side of a seam.
const EXEMPT: &[(&str, &str)] = &[
    ("crates/core/storage/src/disk", "the real disk behind the Disk trait"),
    ("crates/core/storage/src/engine/fjall", "a real engine behind the Engine trait"),
    ("crates/core/storage/src/engine/compactor", "the background thread of both real engines"),
    (
        "crates/core/storage/src/engine/table/parallel",
        "the further threads of a real engine; the simulator asks for none",
    ),
    ("crates/core/storage/src/engine/directory", "finds and opens a real engine"),
    ("crates/core/storage/src/engine/migration", "converts one real engine's directory into the other's"),
];

const START_BY_HOST: &str = "start it through host::tasks, which names it and has a policy for its panic";
/// What starts a task or a thread without supervision.
const UNSUPERVISED: &[(&str, &str)] = &[
    ("tokio::spawn", START_BY_HOST),
    ("task::spawn", START_BY_HOST),
    ("spawn_blocking", START_BY_HOST),
    ("runtime.spawn", START_BY_HOST),
    ("thread::spawn", START_BY_HOST),
    (".into()).spawn(", START_BY_HOST),
];

/// The folders of the crates that run in a node.
const NODE: &[&str] = &["crates/host", "crates/ports", "crates/features", "crates/server"];
/// Files there that may start a task or a thread by themselves.
const SUPERVISORS: &[(&str, &str)] = &[
    ("crates/host/src/tasks.rs", "the supervisor"),
    ("crates/features/restore/logic", "a client of the admin API, with threads of its own"),
];

/// Reads every source file of the core and of the node.
pub fn check() -> Outcome {
    let mut wrong = Vec::new();
    for folder in CORE {
        wrong.extend(scan(&format!("crates/{folder}/src"), FORBIDDEN, EXEMPT)?);
    }
    for folder in NODE {
        wrong.extend(scan(folder, UNSUPERVISED, SUPERVISORS)?);
    }
    if wrong.is_empty() { Ok(()) } else { Err(wrong.join("\n       ")) }
}

/// The forbidden names in a folder's sources, except in the files whose paths begin like an exempt one.
fn scan(folder: &str, forbidden: &[(&str, &str)], exempt: &[(&str, &str)]) -> Outcome<Vec<String>> {
    let mut wrong = Vec::new();
    for file in rust_files(&root().join(folder))? {
        let text = fs::read_to_string(&file).map_err(|e| format!("{}: {e}", file.display()))?;
        let shown = file.strip_prefix(root()).unwrap_or(&file).display().to_string();
        if !exempt.iter().any(|(start, _)| shown.starts_with(start)) && !is_test_file(&file) {
            wrong.extend(findings(&text, forbidden).into_iter().map(|(line, what)| format!("{shown}:{line}: {what}")));
        }
    }
    Ok(wrong)
}

/// Forbidden names with their line, comments and the tests at a file's end left out.
fn findings(text: &str, forbidden: &[(&str, &str)]) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut lines = text.lines().enumerate().peekable();
    while let Some((number, line)) = lines.next() {
        if line.starts_with("#[cfg(test)]") {
            // `mod tests;` leads to another file; a module in place stands at the end.
            match lines.peek() {
                Some((_, next)) if next.ends_with(';') => continue,
                _ => break,
            }
        }
        let code = line.split("//").next().unwrap_or_default();
        for (word, instead) in forbidden {
            if code.contains(word) {
                found.push((number + 1, format!("names {word}; {instead}")));
            }
        }
    }
    found
}

pub fn is_test_file(file: &Path) -> bool {
    let is_test = |part: &std::ffi::OsStr| part == "tests.rs" || part == "tests" || part == "testing.rs";
    file.components().any(|part| is_test(part.as_os_str()))
}

/// The Rust files in a folder and below it.
pub fn rust_files(folder: &Path) -> Outcome<Vec<PathBuf>> {
    let mut files = Vec::new();
    let entries = fs::read_dir(folder).map_err(|e| format!("{}: {e}", folder.display()))?;
    for entry in entries {
        let path = entry.map_err(|e| format!("{}: {e}", folder.display()))?.path();
        if path.is_dir() {
            files.extend(rust_files(&path)?);
        } else if path.extension().is_some_and(|e| e == "rs") {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_in_the_code_is_found() {
        assert_eq!(findings("let x = 1;\nlet t = Instant::now();", FORBIDDEN).len(), 1);
    }

    #[test]
    fn only_platform_names_an_operating_system() {
        let crates = root().join("crates");
        let mut files = rust_files(&crates).unwrap();
        files.retain(|file| !file.starts_with(crates.join("base/platform")));
        // A test may be ignored on a system, but is compiled for all: the gate checks it for one only.
        let compiles_everywhere = |line: &str| line.contains("ignore = ") || line.contains("cfg!(");
        files.retain(|file| {
            let text = fs::read_to_string(file).unwrap();
            text.lines().any(|line| line.contains("target_os") && !(is_test_file(file) && compiles_everywhere(line)))
        });
        assert!(files.is_empty(), "{files:?}");
    }

    #[test]
    fn comments_and_tests_may_speak_of_clocks() {
        assert!(
            findings("// SystemTime is not for us\n#[cfg(test)]\nmod tests { use std::thread; }", FORBIDDEN).is_empty()
        );
        assert_eq!(findings("#[cfg(test)]\nmod tests;\nuse std::thread;", FORBIDDEN).len(), 1);
    }
}
