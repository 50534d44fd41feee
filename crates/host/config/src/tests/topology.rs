//! Announced addresses, and how they fit the listeners.

use super::{accept, check, load_text};

const OPEN: &str = "protected_mode = false\nlisten = { redis = \"*:6379\", redis_cluster = \"*:7379\", peer = \"*:8379\", \
                    http = \"*:9379\", etcd = \"*:2379\" }\n";

fn peers(hosts: &[&str]) -> String {
    hosts.iter().zip(1..).map(|(host, id)| format!("[peers.{id}]\nhost = \"{host}\"\n")).collect()
}

/// The file must be refused for one reason.
fn refused(toml: &str, reason: &str) {
    let errors = load_text(toml, &[], &[]).expect_err(toml);
    assert!(errors.contains(reason) && errors.ends_with("\n1 configuration error"), "{errors}");
}

/// The file must be accepted with this warning.
fn warned(toml: &str, warning: &str) {
    let warnings = accept(toml).warnings;
    assert!(warnings.iter().any(|text| text.contains(warning)), "{warnings:?}");
}

#[test]
fn hosts_are_only_hosts() {
    check(
        &(OPEN.to_owned() + &peers(&["node1:8379", "http://node2", "0.0.0.0"])),
        r#"
polder.toml:4: `peers.1.host`: "node1:8379" includes a port
    write host = "node1"; the ports are those of [listen], unless a field such as peer = "node1:8379" differs
polder.toml:6: `peers.2.host`: "http://node2" includes a scheme
    write host = "node2"
polder.toml:8: `peers.3.host`: "0.0.0.0" is the wildcard for listening on every interface, not an address that others can connect to
    write the name or IP address of node 3's machine; the wildcard belongs in [listen]
3 configuration errors
"#,
    );
    for (host, reason) in [
        ("https://n3:1/x", "includes a scheme and a port and a path"),
        ("10.0.0.3/24", "write host = \"10.0.0.3\""),
        ("[fd00::3]:8379", "includes a port"),
        ("::", "is the wildcard"),
        ("10.0.0.300", "neither a valid host name nor a valid IP address"),
        ("n3 n4", "neither a valid host name"),
        ("admin@n3", "includes a user"),
        ("", "is empty"),
        ("n1", "`peers.3.redis` = n1:6379 is also `peers.1.redis`"),
        ("N1.", "`peers.3.redis` = N1.:6379 is also `peers.1.redis`"),
    ] {
        refused(&(OPEN.to_owned() + &peers(&["n1", "n2", host])), reason);
    }
    warned(&(OPEN.to_owned() + &peers(&["n1", "n2", "fd00::3:8379"])), "seems to end in a port");
    warned(&(OPEN.to_owned() + &peers(&["n1", "n2", "10.0.3"])), "is not a regular IPv4 address");
}

#[test]
fn endpoints_take_what_they_lack_from_host_and_listeners() {
    let table = OPEN.to_owned() + &peers(&["fd00::1"]);
    let record = accept(&format!("{table}redis = 6380\nhttp = \"admin.example\"\netcd = \"http://e1:1\"")).advertise;
    assert_eq!([record.peer, record.redis], ["[fd00::1]:8379", "[fd00::1]:6380"]);
    assert_eq!([record.http, record.etcd], ["admin.example:9379", "e1:1"]);
    refused(&format!("{table}peer = \"fd00::1:8379\""), "needs brackets");
    refused(&format!("{table}peer = \"0.0.0.0:8379\""), "is the wildcard");
    assert_eq!(accept("join.address = \"localhost\"").join.address.unwrap(), "localhost:8379");
}

#[test]
fn loopback_and_other_machines_do_not_mix() {
    let remote = peers(&["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
    check(
        &remote,
        r#"
polder.toml:2: `listen.peer` is 127.0.0.1:8379, on loopback, so other machines cannot reach node 1 (10.0.0.1:8379)
    use `polder init`, or set protected_mode = false and, in [listen], peer = "0.0.0.0:8379" and likewise redis, redis_cluster, http and etcd (behind a local proxy, write peer = "127.0.0.1:8379")
1 configuration error
"#,
    );
    refused(&peers(&["n1", "n2", "n3"]), "cannot reach node 1 (n1:8379)");
    refused(&format!("listen.peer = \":8379\"\n{remote}"), "cannot reach node 1");
    refused(
        &(OPEN.to_owned() + &peers(&["localhost", "n2", "n3"])),
        "node 1 (localhost:8379) is announced on loopback",
    );
    refused(
        &(OPEN.to_owned() + &peers(&["n1", "n2", "127.0.0.1"])),
        "node 3 (127.0.0.1:8379) is announced on loopback",
    );
    refused("join.address = \"10.0.0.1\"", "where `join.address` (10.0.0.1:8379) cannot reach it");
    let bound = |ip| format!("protected_mode = false\nlisten.peer = \"{ip}:8379\"\n");
    refused(&(bound("10.0.0.1") + &peers(&["localhost", "n2", "n3"])), "write host = \"10.0.0.1\" in [peers.1]");
    warned(&(bound("10.0.0.2") + &remote), "`listen.peer` is the address of node 2");
    warned(&(bound("10.0.0.1") + &remote), "`listen.redis` is 127.0.0.1:6379 but is announced as 10.0.0.1:6379");
    warned("protected_mode = false\nlisten.redis = \":6379\"", "write \"0.0.0.0:6379\" to listen on every interface");
    assert_eq!(accept(&(OPEN.to_owned() + &remote)).warnings.len(), 1, "only that protected mode is off");
}

#[test]
fn unusual_setups_that_work_are_accepted() {
    // Behind a TLS proxy on each machine.
    let proxied = "listen.peer = \"127.0.0.1:8379\"\n".to_owned() + &peers(&["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
    warned(&proxied, "other machines cannot reach node 1");
    // The others are reached through tunnels.
    let tunnels = peers(&["10.0.0.1", "10.0.0.2"]) + "peer = \"127.0.0.1:18379\"";
    warned(&(OPEN.to_owned() + &tunnels), "node 2 (127.0.0.1:18379) is announced on loopback");
    // One node in a container.
    warned(&(OPEN.to_owned() + &peers(&["0.0.0.0"])), "is the wildcard");
    warned(&peers(&["n1"]), "is announced as n1:6379");
}

#[test]
fn a_node_that_has_run_starts_again() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("engine")).unwrap();
    let toml =
        format!("data_dir = {:?}\n{}http = \"10.0.0.300:1\"", dir.path(), peers(&["node1:8379", "http://node2", "::"]));
    for mistake in ["includes a port", "includes a scheme", "is the wildcard", "on loopback", "`peers.3.http`"] {
        warned(&toml, mistake);
    }
    assert_eq!(accept(&toml).advertise.redis_cluster, "node1:7379");
}
