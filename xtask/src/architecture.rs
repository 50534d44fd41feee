//! The edges that the architecture allows between crates, and who may name which outside crate. A new edge is a design
//! decision: it is made here, in a change that says why.

use crate::shell::{Outcome, cargo, output};
use serde_json::Value;
use std::collections::BTreeSet;

/// Every crate of the workspace and the crates of the workspace it may depend on.
const EDGES: &[(&str, &[&str])] = &[
    ("stdx", &[]),
    ("platform", &[]),
    ("console", &[]),
    ("etcd", &[]),
    // What etcd keeps in a file, and the messages in which it does.
    ("bolt", &["etcd"]),
    ("command", &["etcd", "stdx"]),
    ("consensus", &["stdx"]),
    ("encryption", &["stdx"]),
    ("storage", &["encryption", "platform", "stdx"]),
    ("access", &["command", "stdx"]),
    ("cluster", &["access", "consensus", "command", "privacy", "stdx"]),
    ("protocol", &["access", "etcd", "command", "consensus", "cluster", "stdx"]),
    ("script", &["command", "stdx"]),
    ("state", &["access", "privacy", "script", "storage", "command", "etcd", "stdx"]),
    ("telemetry", &[]),
    ("tenancy", &["cluster", "stdx"]),
    ("privacy", &[]),
    ("tls", &["stdx"]),
    ("oidc", &["stdx"]),
    ("audit", &["stdx"]),
    ("alerts", &["stdx"]),
    // Its ledger lies beside the audit log, whose key signs its certificates.
    ("erasure", &["audit", "privacy", "stdx"]),
    // Layers are clients of a coordination namespace.
    ("layer", &["command", "etcd", "stdx"]),
    ("registry", &["etcd", "layer", "stdx"]),
    ("sessions", &["etcd", "layer", "stdx"]),
    ("metering", &["layer", "stdx"]),
    ("consul", &["layer", "registry", "stdx"]),
    ("dns", &["registry", "stdx"]),
    ("backup", &["cluster", "command", "encryption", "storage", "stdx"]),
    // It seals and rebuilds the records of a backup, so it knows their layout.
    ("shredding", &["backup", "cluster", "encryption", "privacy", "sessions", "state", "storage", "stdx"]),
    ("client", &["command", "protocol", "tls"]),
    ("remote", &["backup", "client", "encryption", "tls", "stdx"]),
    // It translates its admin commands into those of the cluster map, for the server and for nodes of an earlier release.
    ("api", &["audit", "client", "cluster", "erasure", "metering", "tls"]),
    (
        "node",
        &[
            "access",
            "audit",
            "erasure",
            "privacy",
            "sessions",
            "backup",
            "cluster",
            "consensus",
            "state",
            "storage",
            "telemetry",
            "command",
            "etcd",
            "stdx",
        ],
    ),
    (
        "gateway",
        &["access", "audit", "cluster", "node", "state", "storage", "telemetry", "tenancy", "command", "etcd", "stdx"],
    ),
    (
        "server",
        &[
            "access",
            "alerts",
            "api",
            "audit",
            "erasure",
            "privacy",
            "backup",
            "bolt",
            "console",
            "consul",
            "dns",
            "layer",
            "registry",
            "sessions",
            "metering",
            "shredding",
            "encryption",
            "remote",
            "restore",
            "tls",
            "gateway",
            "node",
            "oidc",
            "platform",
            "telemetry",
            "tenancy",
            "protocol",
            "storage",
            "state",
            "cluster",
            "consensus",
            "command",
            "etcd",
            "stdx",
        ],
    ),
    ("workload", &["command", "etcd", "stdx"]),
    // It serves watchers as the server does, who speak in the messages of `etcd`.
    (
        "sim",
        &[
            "alerts",
            "audit",
            "erasure",
            "privacy",
            "backup",
            "encryption",
            "layer",
            "registry",
            "sessions",
            "metering",
            "workload",
            "gateway",
            "node",
            "protocol",
            "storage",
            "state",
            "cluster",
            "consensus",
            "command",
            "etcd",
            "stdx",
        ],
    ),
    // A client of Polder: it speaks the protocol and reads Redis' encodings, and knows nothing of a node. It replays an
    // append-only file with the evaluator, over a temporary engine.
    ("import", &["bolt", "client", "encryption", "protocol", "state", "storage", "tls", "command", "etcd", "stdx"]),
    (
        "polder",
        &[
            "api",
            "audit",
            "erasure",
            "backup",
            "bench",
            "chaos",
            "controller",
            "encryption",
            "remote",
            "restore",
            "platform",
            "server",
            "sim",
            "import",
            "tls",
            "stdx",
        ],
    ),
    // A client of the admin API. It reads the users out of a backup's system shard as a node would.
    ("restore", &["api", "backup", "cluster", "encryption", "platform", "shredding", "state", "storage", "stdx"]),
    // A client of the data ports and of the admin API, like any other.
    ("chaos", &["api", "client", "workload", "protocol", "command", "etcd", "tls", "stdx"]),
    // A client of the data ports, like any other. It records latencies in telemetry's histogram.
    ("bench", &["protocol", "command", "etcd", "telemetry", "tls", "stdx"]),
    // A client of the admin API and of Kubernetes.
    ("controller", &["api", "platform", "tls", "stdx"]),
    ("nemesis", &["chaos", "workload", "stdx"]),
    ("protobuf-build", &[]),
    ("polder-fuzz", &["command", "dns", "import", "protocol", "registry", "script", "state", "stdx", "storage"]),
    ("load", &[]),
    ("rust-client", &[]),
    ("xtask", &[]),
];

/// Further edges, for tests only, and why.
const TEST_EDGES: &[(&str, &str, &str)] = &[
    ("shredding", "command", "its tests drive the real evaluator"),
    ("shredding", "etcd", "its tests drive the real evaluator"),
    ("state", "workload", "the evaluator is compared with the reference model that judges real clusters"),
    ("polder", "etcd", "its tests are an etcd client"),
    ("polder", "tonic", "its tests are an etcd client"),
    ("node", "encryption", "its tests of misses open the table engine"),
    ("node", "gateway", "some scenarios read through a connection"),
];

/// Outside crates that only some may name, and why.
const OWNERS: &[(&str, &[&str], &str)] = &[
    ("raft", &["consensus"], "the consensus engine is replaceable behind one crate"),
    ("protobuf", &["consensus", "protobuf-build"], "it comes with raft; nothing else speaks it"),
    ("slog", &["consensus"], "it comes with raft; everything else logs with tracing"),
    ("fjall", &["storage"], "the engine is replaceable behind one trait"),
    ("lsm-tree", &["storage"], "it comes with fjall, and is named to pin its version"),
    (
        "tokio",
        &["server", "polder", "remote", "controller", "bench", "load", "nemesis"],
        "the core is deterministic and free of IO; nemesis catches signals with it",
    ),
    ("object_store", &["remote"], "stores are reached in one place"),
    ("kube", &["controller"], "Kubernetes is reached in one place"),
    ("k8s-openapi", &["controller"], "it comes with kube"),
    ("mlua", &["script"], "scripts are run in one place, behind one sandbox"),
    ("hickory-proto", &["dns", "polder-fuzz"], "DNS messages are read and written in one place"),
    ("axum", &["server"], "HTTP belongs to the shell"),
    ("tonic", &["server"], "gRPC belongs to the shell; its messages are crate etcd's"),
    ("rand", &["polder"], "randomness is an input: stdx::Rng; the binary only enables its features"),
];

/// Compares the manifests with the tables.
pub fn check() -> Outcome {
    let text = output(&mut cargo("metadata --format-version 1 --no-deps --offline"))?;
    let metadata: Value = serde_json::from_str(&text).map_err(|e| format!("cargo metadata: {e}"))?;
    let packages = metadata["packages"].as_array().map(Vec::as_slice).unwrap_or_default();
    let mut wrong = Vec::new();
    for package in packages {
        let name = package["name"].as_str().unwrap_or_default();
        let Some((_, allowed)) = EDGES.iter().find(|(known, _)| *known == name) else {
            wrong.push(format!("{name} is not in the table of crates in xtask/src/architecture.rs"));
            continue;
        };
        for dependency in package["dependencies"].as_array().map(Vec::as_slice).unwrap_or_default() {
            let on = dependency["name"].as_str().unwrap_or_default();
            let is_ours = dependency["path"].is_string();
            let in_tests =
                dependency["kind"] == "dev" && TEST_EDGES.iter().any(|(from, to, _)| (*from, *to) == (name, on));
            if is_ours && !allowed.contains(&on) && !in_tests {
                wrong.push(format!("{name} depends on {on}; allowed are: {}", allowed.join(", ")));
            }
            if let Some((_, owners, why)) = OWNERS.iter().find(|(outside, ..)| *outside == on)
                && !is_ours
                && !in_tests
                && !owners.contains(&name)
            {
                wrong.push(format!("{name} names {on}, which only {owners:?} may: {why}"));
            }
        }
    }
    if packages.is_empty() {
        wrong.push("cargo metadata names no package".to_owned());
    }
    if wrong.is_empty() { Ok(()) } else { Err(wrong.join("\n       ")) }
}

/// The binary's dependencies have the same features in the build of the tests. Cargo unifies features over the selected
/// packages, so a difference would compile most of the workspace twice, and test another binary than users get.
pub fn check_features() -> Outcome {
    let features = |selection: &str| -> Outcome<BTreeSet<String>> {
        let tree = output(&mut cargo(&format!("tree --locked --prefix none --format {{p}}:{{f}} {selection}")))?;
        Ok(tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect())
    };
    let binary = features("--package polder --edges normal,build")?;
    let tests = features("--workspace --edges normal,build,dev")?;
    let differing: Vec<&str> = binary.difference(&tests).map(String::as_str).collect();
    if differing.is_empty() {
        return Ok(());
    }
    Err(format!("the tests enable more features than these; enable them for the binary too: {}", differing.join("; ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allowed_edges_have_no_cycle() {
        // Every crate stands below the crates it may name, so walking down always ends.
        fn depth(name: &str, seen: &mut Vec<String>) {
            assert!(!seen.iter().any(|s| s == name), "a cycle: {seen:?} and {name} again");
            seen.push(name.to_owned());
            let (_, edges) = EDGES.iter().find(|(known, _)| *known == name).expect("every edge leads to a known crate");
            edges.iter().for_each(|next| depth(next, seen));
            seen.pop();
        }
        EDGES.iter().for_each(|(name, _)| depth(name, &mut Vec::new()));
    }
}
