//! `polder namespace`, and `--json`.

use crate::nodes::{Node, wait_for};
use serde_json::{Value, json};
use std::process::Command;

/// The exit code and the standard output. A proxy in the environment must be ignored.
fn polder(line: &str) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_polder"));
    command.args(line.split(' ')).env_clear().env("ALL_PROXY", "http://127.0.0.1:0");
    let output = command.output().unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

fn polder_json(line: &str) -> (i32, Value) {
    let (code, text) = polder(&format!("{line} --json"));
    (code, serde_json::from_str(&text).unwrap_or_else(|error| panic!("{line}: {error}: {text}")))
}

#[test]
fn a_namespace_is_created_shown_changed_and_deleted() {
    let mut nodes = Node::cluster(1, "region = 'eu'");
    Node::start_all(&mut nodes);
    let line = |words: &str| format!("namespace {words} --http {}", nodes[0].address("http"));
    let (code, text) = polder(&line("create shop --layout sharded --shards 2 --region eu --consistency bounded 500"));
    assert!(code == 0 && text.contains("--user shop/USER"), "{text}");

    let shown = polder(&line("show shop")).1.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in [
        "layout sharded",
        "regions eu",
        "consistency bounded:500",
        "8192-16383 n1 n1",
        &nodes[0].address("redis_cluster"),
    ] {
        assert!(shown.contains(part), "{part} is not in {shown}");
    }
    let (_, changed) = polder_json(&line("set shop --anywhere"));
    assert_eq!((&changed["regions"], &changed["consistency"]), (&json!([]), &json!("bounded:500")));

    for refused in ["delete shop", "set shop", "set shop --replicas 3", "show sh/op", "create shop --layout single"] {
        assert_eq!([polder(&line(refused)).0, polder(&line(&format!("{refused} --json"))).0], [2, 2], "{refused}");
    }
    assert_eq!(polder_json(&line("list")).1["namespaces"][4], changed);
    assert_eq!(polder_json(&line("delete shop --accept-data-loss")), (0, json!({ "done": true })));
    assert_eq!(polder_json(&line("show shop")).1["error"]["code"], "namespace_not_found");
}

#[test]
fn a_node_that_waits_for_its_peers_says_so_in_json() {
    let mut nodes = Node::cluster(2, "");
    nodes[0].spawn();
    wait_for("the node serves its description", || nodes[0].get("/api/v1/openapi.json"));
    let (code, answer) = polder_json(&format!("namespace list --http {}", nodes[0].address("http")));
    assert_eq!(
        (code, &answer["error"]["code"], &answer["error"]["retryable"]),
        (1, &json!("waiting_for_peers"), &json!(true))
    );
}

#[test]
fn commands_that_need_no_cluster_print_json() {
    for (line, exit_code, pointer, expected) in [
        ("config print-default", 0, "/settings/raft/heartbeat", json!("100ms")),
        ("config check --set node=7", 0, "/settings/node", json!(7)),
        ("config check --set node=x", 2, "/error/code", json!("usage")),
        ("scale simulate", 0, "/changes/0/nodes_before", json!(3)),
        ("import /absent/dump.rdb", 2, "/error/code", json!("usage")),
    ] {
        let (code, shown) = polder_json(line);
        assert_eq!((code, shown.pointer(pointer)), (exit_code, Some(&expected)), "{line}");
    }
}
