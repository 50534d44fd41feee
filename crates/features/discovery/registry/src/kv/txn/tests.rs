//! Transactions of several operations on a snapshot, and the writes that commit them.

use super::*;
use etcd::etcdserverpb::{TxnRequest, request_op::Request};

const REVISION: i64 = 7;

/// `a/1`, `a/2` and `held`, which session `s` has locked. Sessions `s` and `t` are valid, and `late` has a lock delay until time 100.
fn snapshot() -> Snapshot {
    let held = Record { session: "s".to_owned(), lock_index: 1, ..Record::default() }.to_stored();
    let stored = [
        (keys::kv("a/1"), Bytes::from("one")),
        (keys::kv("a/2"), Bytes::from("two")),
        (keys::kv("held"), held),
        (keys::session_alive("s"), Bytes::new()),
        (keys::session_alive("t"), Bytes::new()),
        (keys::lock_delay("late"), Bytes::from("100")),
    ];
    let entry = |(key, value): (String, Bytes)| KeyValue {
        key: key.into(),
        value,
        create_revision: REVISION,
        mod_revision: REVISION,
        ..KeyValue::default()
    };
    snapshot_of(vec![stored.map(entry).into()])
}

fn by(session: &str, verb: Verb, key: &str) -> Operation {
    Operation { session: session.to_owned(), ..Operation::new(verb, key) }
}

/// The writes of the commit, or the positions of the operations that fail.
fn writes(operations: &[Operation], wall: u64) -> Result<Vec<String>, Vec<usize>> {
    let snapshot = snapshot();
    let run = Evaluation::run(operations, &snapshot, WallMs(wall));
    if !run.errors.is_empty() {
        return Err(run.errors.iter().map(|(position, _)| *position).collect());
    }
    let text = |key: Bytes| key.escape_ascii().to_string();
    let describe = |request| match request {
        Request::RequestPut(put) => format!("put {}", text(put.key)),
        Request::RequestDeleteRange(delete) => format!("delete {}..{}", text(delete.key), text(delete.range_end)),
        other => panic!("{other:?} is no write"),
    };
    Ok(TxnRequest::from(run.commit(operations)).success.into_iter().filter_map(|op| op.request).map(describe).collect())
}

#[test]
fn a_tree_is_deleted_around_the_keys_that_are_written_after_it() {
    let operations = [Operation::new(Verb::DeleteTree, "a/"), Operation::new(Verb::Set, "a/2")];
    assert_eq!(writes(&operations, 0).unwrap(), ["delete kv/a/..kv/a/2", "delete kv/a/2\\x00..kv/a0", "put kv/a/2"]);
}

#[test]
fn every_failed_operation_is_reported_and_sees_the_ones_before_it() {
    let operations = [
        Operation { index: 7, ..Operation::new(Verb::DeleteCas, "a/1") },
        Operation::new(Verb::Get, "a/1"),
        Operation::new(Verb::CheckNotExists, "a/1"),
        Operation::new(Verb::Cas, "a/2"),
        Operation { index: 6, ..Operation::new(Verb::CheckIndex, "a/2") },
        by("s", Verb::CheckSession, "held"),
        by("t", Verb::CheckSession, "held"),
    ];
    assert_eq!(writes(&operations, 0), Err(vec![1, 3, 4, 6]));
}

#[test]
fn a_lock_needs_a_valid_session_a_free_key_and_no_lock_delay() {
    for refused in [by("gone", Verb::Lock, "a/1"), by("t", Verb::Lock, "held"), by("t", Verb::Lock, "late")] {
        assert_eq!(writes(&[refused], 99), Err(vec![0]));
    }
    assert_eq!(writes(&[by("t", Verb::Lock, "late")], 100).unwrap(), ["put kv/late", "put locks/held/t/late"]);
    assert_eq!(writes(&[by("s", Verb::Lock, "held")], 0), Ok(Vec::new()));
}

#[test]
fn only_the_holder_unlocks_and_its_list_of_locks_follows() {
    assert_eq!(writes(&[by("t", Verb::Unlock, "held"), by("", Verb::Unlock, "a/1")], 0), Err(vec![0, 1]));
    let handed_over = writes(&[by("s", Verb::Unlock, "held"), by("t", Verb::Lock, "held")], 0);
    assert_eq!(handed_over.unwrap(), ["put kv/held", "delete locks/held/s/held..", "put locks/held/t/held"]);
}
