//! What the packages hold besides the program: systemd unit, example configuration, man pages and completions.

use std::path::Path;
use std::process::{Command, Output};

const UNIT: &str = include_str!("../../../../../deploy/systemd/polder.service");
const EXAMPLE: &str = include_str!("../../../../../deploy/polder.toml");

/// The value that systemd uses for a key of the unit: the last one in its section.
fn unit(section: &str, key: &str) -> Option<&'static str> {
    let header = format!("[{section}]");
    let lines = UNIT.lines().skip_while(|line| *line != header).skip(1).take_while(|line| !line.starts_with('['));
    lines.filter_map(|line| line.strip_prefix(key)?.strip_prefix('=')).last()
}

fn polder(words: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_polder")).args(words).output().unwrap()
}

/// Loads it with /var/lib moved into a temporary folder, because the data directory must be writable.
fn load(text: &str) -> server::config::Config {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("polder.toml");
    let moved = format!("\"{}/var/lib/", dir.path().display());
    std::fs::write(&file, text.replace("\"/var/lib/", &moved)).unwrap();
    server::config::load(&server::config::Sources { file: Some(file), ..Default::default() }).unwrap()
}

#[test]
fn the_unit_keeps_restarting_a_node_that_fails() {
    assert_eq!(unit("Unit", "StartLimitIntervalSec"), Some("0"));
    assert_eq!(unit("Service", "Restart"), Some("always"));
    // Neither 1, the exit code for a busy port or a full disk, nor 2, that for a key file that is mounted late.
    assert_eq!(unit("Service", "RestartPreventExitStatus"), Some("5 6"));
}

#[test]
fn the_unit_keeps_the_data_private() {
    assert_eq!(unit("Service", "User"), Some("polder"));
    assert_eq!(unit("Service", "StateDirectoryMode"), Some("0700"));
    assert_eq!(unit("Service", "UMask"), Some("0077"));
}

#[test]
fn the_example_runs_one_node_in_the_directory_of_the_unit() {
    let config = load(EXAMPLE);
    let directory = Path::new("/var/lib").join(unit("Service", "StateDirectory").unwrap());
    assert!(EXAMPLE.lines().any(|line| line == format!("data_dir = {directory:?}")));
    assert_eq!(config.peers.len(), 1);
}

#[test]
fn the_example_uncommented_is_a_cluster_of_three() {
    let is_prose = |line: &&str| line.starts_with("# ");
    let lines: Vec<_> =
        EXAMPLE.lines().filter(|line| !is_prose(line)).map(|line| line.trim_start_matches('#')).collect();
    assert_eq!(load(&lines.join("\n")).peers.len(), 3);
}

#[test]
fn completions_know_nested_commands_and_their_flags() {
    for shell in ["bash", "zsh", "fish"] {
        let done = polder(&["completions", shell]);
        let script = String::from_utf8(done.stdout).unwrap();
        assert!(
            done.status.success() && script.contains("print-default") && script.contains("accept-data-loss"),
            "{shell}"
        );
        for hidden in ["keyspace", "reside", "die-with-parent"] {
            assert!(!script.contains(hidden), "{shell} completes {hidden}");
        }
    }
    assert_eq!(polder(&["completions", "tcsh"]).status.code(), Some(2));
}

#[test]
fn each_command_has_a_man_page() {
    let dir = tempfile::tempdir().unwrap();
    let pages = dir.path().join("man/man1");
    assert!(polder(&["man", pages.to_str().unwrap()]).status.success());
    let page = |name: &str| std::fs::read_to_string(pages.join(name)).unwrap();
    assert!(page("polder.1").contains(r"polder\-cluster(1)"));
    assert!(page("polder-node-drain.1").contains(r"\-\-http"));
    assert!(page("polder-start.1").contains("POLDER_CONFIG") && !page("polder-start.1").contains("parent"));

    let refused = polder(&["man", pages.join("polder.1").to_str().unwrap()]);
    assert_eq!(refused.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("polder.1"));
}
