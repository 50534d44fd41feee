//! Tests of the data directory.

use super::*;
use cluster::ClusterVersion;
use config::{Sources, load};

fn open(path: &Path, secret: u64) -> DataDir {
    let data_dir = ("data_dir".to_owned(), path.display().to_string());
    let sources = Sources { overrides: vec![data_dir], ..Sources::default() };
    DataDir::open(&load(&sources).unwrap(), 1, secret).unwrap()
}

#[test]
fn logs_are_known_by_the_secret_of_their_directory() {
    let (one, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let identity = open(one.path(), 5).log_identity(0);
    assert_ne!(identity, open(other.path(), 6).log_identity(0));
    assert_eq!(identity, open(one.path(), 7).log_identity(0), "drawn once");

    // A directory from before there were secrets.
    let file = other.path().join(IDENTITY);
    let mut json: serde_json::Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    json.as_object_mut().unwrap().remove("secret").unwrap();
    std::fs::write(&file, json.to_string()).unwrap();
    assert_eq!(open(other.path(), 6).log_identity(0), 0xc948_b829_670d_a524, "FNV-1a of polder/1/0");
}

#[test]
fn a_level_is_noted_for_good() {
    let dir = tempfile::tempdir().unwrap();
    let known = open(dir.path(), 5);
    assert_eq!(known.cluster_version(), ClusterVersion::FIRST);
    drop(known);
    let file = dir.path().join(IDENTITY);
    let later = std::fs::read_to_string(&file).unwrap().replacen('{', "{\"later\": 7,", 1);
    std::fs::write(&file, later).unwrap();
    for (noted, level) in [(2, 2), (1, 2), (ClusterVersion::LATEST.0, ClusterVersion::LATEST.0)] {
        save_cluster_version(dir.path(), ClusterVersion(noted)).unwrap();
        let mut known = open(dir.path(), 5);
        assert_eq!(known.cluster_version(), ClusterVersion(level));
        assert_ne!(known.begin_incarnation(), 0, "that writes the identity");
    }
    assert!(std::fs::read_to_string(&file).unwrap().contains("\"later\": 7"));
    save_cluster_version(dir.path(), ClusterVersion(ClusterVersion::LATEST.0 + 1)).unwrap();
    let data_dir = ("data_dir".to_owned(), dir.path().display().to_string());
    let sources = Sources { overrides: vec![data_dir], ..Sources::default() };
    let refused = DataDir::open(&load(&sources).unwrap(), 1, 5).unwrap_err();
    assert!(refused.to_string().contains("its cluster was upgraded"), "{refused}");
}

#[test]
fn the_last_engine_set_aside_is_kept_whenever_the_process_ends() {
    let dir = tempfile::tempdir().unwrap();
    let data = open(dir.path(), 5);
    let set_aside = |contents: &str| {
        std::fs::create_dir(data.engine()).unwrap();
        std::fs::write(data.engine().join("contents"), contents).unwrap();
        data.set_aside_engine("as a test").unwrap();
    };
    let kept = || {
        let all = std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
        let damaged = all.filter(|path| path.display().to_string().contains(ENGINE_DAMAGED));
        damaged.map(|path| std::fs::read_to_string(path.join("contents")).unwrap()).collect::<Vec<_>>()
    };
    set_aside("first");
    set_aside("second");
    assert_eq!(kept(), ["second"]);
    // As after a kill between renaming and forgetting the note.
    std::fs::write(data.engine_mark(), "as a test").unwrap();
    data.set_aside_engine("as a test").unwrap();
    assert_eq!(kept(), ["second"]);
    assert_eq!(data.marked_engine(), None);
}
