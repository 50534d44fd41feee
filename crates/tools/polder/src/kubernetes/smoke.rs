//! `helm test`: every node has caught up, and reads a key that was written through the Service.

use crate::admin::{ANSWER_LIMIT, Failure, call_all};
use crate::cli::{SmokeTestArgs, print};
use crate::upgrade::{look, unreleased};
use api::Client;
use serde_json::{Value, json};
use server::ClusterMap;
use server::upgrade::advise;
use std::process::ExitCode;
use std::time::{Duration, Instant};

const PAUSE: Duration = Duration::from_secs(1);
/// The key expires by itself if the test is interrupted.
const KEY_SECONDS: &str = "60";

pub fn run(args: &SmokeTestArgs) -> Result<ExitCode, Failure> {
    let client = args.connection.client()?;
    let map = wait_until_healthy(&client, args.timeout)?;
    print(&format!("{} nodes are ready and have caught up.\n", map.stateful_nodes().count()));
    let value = jiff::Timestamp::now().as_nanosecond().to_string();
    let key = format!("polder:helm-test:{value}");
    for namespace in ["default", "cluster"] {
        expect(&client, namespace, &["SET", &key, &value, "EX", KEY_SECONDS], &json!({ "status": "OK" }))?;
        let reads = call_all(&client, &map, |node| expect(node, namespace, &["GET", &key], &json!(value)));
        expect(&client, namespace, &["DEL", &key], &json!(1))?;
        let readers = reads.len();
        reads.into_values().collect::<Result<(), Failure>>()?;
        print(&format!("Namespace {namespace}: {readers} nodes and gateways read what {} wrote.\n", client.address()));
    }
    Ok(ExitCode::SUCCESS)
}

fn wait_until_healthy(client: &Client, timeout: Duration) -> Result<ClusterMap, Failure> {
    let begun = Instant::now();
    loop {
        let why = match look(client) {
            Ok(look) => {
                let mut obstacles = advise(&look.map, &look.found, &unreleased()).obstacles;
                let is_ready = |id: &u64| look.found.get(id).is_some_and(|node| node.ready);
                let gateways = look.map.nodes.keys().filter(|id| look.map.is_gateway(**id) && !is_ready(id));
                obstacles.extend(gateways.map(|id| format!("gateway n{id} is not ready")));
                if obstacles.is_empty() {
                    return Ok(look.map);
                }
                obstacles.join("; ")
            }
            Err(failure) => failure.message,
        };
        if begun.elapsed() >= timeout {
            return Err(Failure::failed(format!("the cluster is not healthy: {why}")));
        }
        std::thread::sleep(PAUSE);
    }
}

/// Runs one Redis command, and compares its reply.
fn expect(client: &Client, namespace: &str, command: &[&str], wanted: &Value) -> Result<(), Failure> {
    let failed = |why: String| Failure::failed(format!("{} at {}: {why}", command[0], client.address()));
    let request = json!({ "namespace": namespace, "commands": [command] }).to_string();
    let response = client.transport().post(client.address(), "/api/v1/data/redis", &request, ANSWER_LIMIT * 3);
    let body = response.map_err(|error| failed(error.to_string()))?.body;
    let is_right = serde_json::from_str::<Value>(&body).is_ok_and(|answer| answer["replies"][0] == *wanted);
    if is_right { Ok(()) } else { Err(failed(format!("expected {wanted}, got {}", body.trim_end()))) }
}
