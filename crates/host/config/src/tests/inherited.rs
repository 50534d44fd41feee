//! The file of inherited settings.

use super::load_text;
use crate::{INHERITED_FILE, Raft, render_inherited};
use std::time::Duration;

fn inherited() -> String {
    render_inherited(&[("raft.lease_reads", "false".to_owned()), ("raft.election_timeout", "3s".to_owned())])
}

/// The Raft settings of a node that has inherited those, and has this configuration.
fn raft(own: &str) -> Raft {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join(INHERITED_FILE), inherited()).unwrap();
    load_text(own, &[], &[("data_dir", dir.path().to_str().unwrap())]).unwrap().raft
}

#[test]
fn lease_reads_are_inherited_apart_from_the_timings() {
    for (own, lease_reads, timeout_s) in
        [("", false, 3), ("raft.tick = '20ms'", false, 1), ("raft.lease_reads = true", true, 3)]
    {
        let raft = raft(own);
        assert_eq!((raft.lease_reads, raft.election_timeout), (lease_reads, Duration::from_secs(timeout_s)), "{own}");
    }
}

#[test]
fn release_0_2_finds_only_settings_that_it_knows() {
    let text = inherited();
    let settings = Vec::from_iter(text.lines().filter(|line| !line.starts_with('#')));
    assert_eq!(settings, [r#"raft.election_timeout = "3s""#]);
}
