//! What the sources of the deterministic core may not name: clocks, threads, sockets, files. Such things are inputs and
//! effects there, so that the simulator can own them. And what the modules of the server may not name: unsupervised tasks, and the
//! layers above or beside them.

use crate::shell::{Outcome, root};
use std::fs;
use std::path::{Path, PathBuf};

/// The crates that must stay free of the outside world.
const CORE: &[&str] = &[
    "stdx",
    "bolt",
    "command",
    "access",
    "alerts",
    "audit",
    "erasure",
    "backup",
    "encryption",
    "oidc",
    "privacy",
    "protocol",
    "cluster",
    "consensus",
    "storage",
    "script",
    "state",
    "node",
    "gateway",
    "telemetry",
    "tenancy",
    "layer",
    "registry",
    "sessions",
    "metering",
    "shredding",
    "consul",
    "dns",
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

const START_BY_HOST: &str = "start it through server::tasks, which names it and has a policy for its panic";
/// What starts a task or a thread without supervision.
const UNSUPERVISED: &[(&str, &str)] = &[
    ("tokio::spawn", START_BY_HOST),
    ("task::spawn", START_BY_HOST),
    ("spawn_blocking", START_BY_HOST),
    ("runtime.spawn", START_BY_HOST),
    ("thread::spawn", START_BY_HOST),
    (".into()).spawn(", START_BY_HOST),
];

/// The modules of the server that the host may not name, and the crates of features.
const FEATURES: &[&str] =
    &["crate::features", "crate::admin::", "crate::layers", "backup::", "erasure::", "alerts::", "restore::"];
/// The ports. The admin port runs Redis commands and etcd calls for its clients, through those ports' code.
const PORTS: &[&str] = &["resp", "etcd", "consul", "dns"];

/// Reads every source file of the core and of the server.
pub fn check() -> Outcome {
    let mut wrong = Vec::new();
    for name in CORE {
        wrong.extend(scan(&format!("crates/{name}/src"), FORBIDDEN, EXEMPT)?);
    }
    wrong.extend(scan("crates/server/src", UNSUPERVISED, &[("crates/server/src/tasks.rs", "the supervisor")])?);
    let ports: Vec<String> = PORTS.iter().map(|port| format!("crate::{port}")).collect();
    let above_host = FEATURES.iter().copied().chain(ports.iter().map(String::as_str));
    let above_host: Vec<_> = above_host.map(|name| (name, "ports and features register with the host")).collect();
    for folder in ["host", "admission", "worker", "peer", "link", "trace"] {
        wrong.extend(scan(&format!("crates/server/src/{folder}"), &above_host, &[])?);
    }
    for port in PORTS {
        let others = ports.iter().map(String::as_str).filter(|other| !other.ends_with(port)).chain(["crate::admin::"]);
        let others: Vec<_> = others.map(|name| (name, "no port uses another")).collect();
        wrong.extend(scan(&format!("crates/server/src/{port}"), &others, &[])?);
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

fn is_test_file(file: &Path) -> bool {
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
        files.retain(|file| !file.starts_with(crates.join("platform")) && !is_test_file(file));
        files.retain(|file| fs::read_to_string(file).unwrap().contains("target_os"));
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
