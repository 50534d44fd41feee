//! `polder config check`.

use std::path::Path;
use std::process::Command;

/// Checks `toml` with `dir` as the working directory: the exit code, standard output and standard error.
fn check(dir: &Path, toml: &str, environment: &[(&str, &str)], arguments: &[&str]) -> (i32, String, String) {
    std::fs::write(dir.join("polder.toml"), toml).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_polder"));
    command.args(["config", "check", "--config", "polder.toml"]).args(arguments);
    let output = command.current_dir(dir).env_clear().envs(environment.iter().copied()).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

#[test]
fn effective_values_are_printed_with_their_origins() {
    let dir = tempfile::tempdir().unwrap();
    let secret = "0a".repeat(20);
    let environment = [("POLDER_TIMEOUTS_DRAIN", "1m30s"), ("POLDER_JOIN_TOKEN", &format!("7.orders.{secret}"))];
    let toml = "[listen]\nredis_cluster = 7380\n[limits.memory]\ncache = \"512mb\"";
    let (code, out, err) = check(dir.path(), toml, &environment, &["--set", "log.level=INFO"]);
    assert_eq!((code, err.as_str()), (0, ""));
    let lines: Vec<_> = out.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    assert_eq!(lines[0], "The configuration is valid: node n7 of cluster orders, alone, data in polder-data/node.");
    for expected in [
        "node = 7 # join.token",
        "# join.token is set and not shown # environment POLDER_JOIN_TOKEN",
        "listen.redis_cluster = \"127.0.0.1:7380\" # polder.toml:2",
        "limits.memory.cache = \"512MB\" # polder.toml:4, 512000000 bytes",
        "timeouts.drain = \"90s\" # environment POLDER_TIMEOUTS_DRAIN",
        "log.level = \"info\" # --set log.level",
        "raft.tick = \"50ms\" # default",
    ] {
        assert!(lines.iter().any(|line| line == expected), "{expected}\n{out}");
    }
    assert!(!out.contains(&secret));
}

#[test]
fn a_mistake_is_exit_code_2_and_no_values() {
    let dir = tempfile::tempdir().unwrap();
    let (code, out, err) = check(dir.path(), "[peers.1]\nhost = \"node1:8379\"", &[], &[]);
    assert_eq!((code, out.as_str()), (2, ""));
    assert!(err.starts_with("polder.toml:2: `peers.1.host`: \"node1:8379\" includes a port"), "{err}");
}

#[test]
fn data_in_a_directory_called_tilde_are_not_left_behind() {
    let (dir, home) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let home = home.path().to_str().unwrap();
    let check = || check(dir.path(), "data_dir = \"~/polder\"", &[("HOME", home)], &[]);
    assert!(check().1.contains(&format!("data in {home}/polder.\n")));
    std::fs::create_dir_all(dir.path().join("~/polder")).unwrap();
    let (code, out, err) = check();
    assert!(code == 0 && out.contains("data in ~/polder.\n") && err.contains("`~` is not expanded"), "{out}{err}");
}
