//! The `/metrics` pages of the admin port and the etcd port.

use crate::harness::grpc::metric;
use crate::harness::{Cluster, eventually, http, post};

/// Lines of `PORT NAME TYPE` and `PORT NAME{LABEL}`.
const RELEASED: &str = include_str!("../../../../tests/release/c818b2e/interface/metrics.txt");

fn put(port: u16) -> u16 {
    post(port, "/v3/kv/put", r#"{"key": "aw==", "value": "dg=="}"#).0
}

#[test]
fn released_metrics_keep_their_types_and_the_admin_port_has_them_all() {
    let cluster = Cluster::start(1, &[]);
    let ports = &cluster.ports[0];
    eventually("a write", || put(ports.etcd) == 200);
    assert_eq!(cluster.client(0).say("XGROUP CREATE jobs g $ MKSTREAM"), "+OK");
    assert_eq!(cluster.client(0).say("XADD jobs 1-1 f v"), "1-1");
    let [admin, etcd] = [ports.http, ports.etcd].map(|port| http(port, "/metrics").1);
    let typed: Vec<_> = RELEASED.lines().filter(|line| !line.contains('{')).filter_map(|l| l.split_once(' ')).collect();
    assert!(typed.len() > 40);
    for (port, metric) in typed {
        let line = format!("\n# TYPE {metric}\n");
        assert_eq!(admin.matches(&line).count(), 1, "{metric}");
        assert_eq!(etcd.contains(&line), port == "etcd", "{metric}");
    }
    assert!(admin.contains("jobs") && !etcd.contains("jobs"), "etcd clients see no names of other namespaces");
    assert_eq!(http(ports.etcd, "/metrics?keyspace=default").0, 200);
    assert_eq!(http(ports.etcd, "/metrics?keyspace=unknown").0, 404);
}

#[test]
fn requests_are_counted_by_protocol() {
    let cluster = Cluster::start(1, &[]);
    let (ports, mut client) = (&cluster.ports[0], cluster.client(0));
    let count = |protocol| metric(ports.http, &format!("polder_requests_total{{protocol=\"{protocol}\"}}")).unwrap();
    eventually("a write", || put(ports.etcd) == 200);
    let before = ["redis", "etcd"].map(count);
    (0..3).for_each(|_| assert_eq!(client.say("PING"), "+PONG"));
    (0..2).for_each(|_| assert_eq!(put(ports.etcd), 200));
    eventually("the counts", || ["redis", "etcd"].map(count) == [before[0] + 3.0, before[1] + 2.0]);
    assert_eq!(metric(ports.http, "polder_cores "), Some(platform::cpu_limit()));
    assert_eq!(metric(ports.http, "polder_memory_bytes "), platform::memory_limit().map(|bytes| bytes as f64));
}
