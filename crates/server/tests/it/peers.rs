//! What the peer port says to those who are no peers.

use crate::harness::grpc::metric;
use crate::harness::{Cluster, answer_to, eventually, introduction_of, said_to_peer as said};
use bytes::BytesMut;
use cluster::NodeRecord;
use protocol::peer::{DirectoryStatus, Hello};
use std::io::Write as _;
use std::net::TcpStream;
use stdx::NodeId;

fn hello(cluster: &str, node: u64) -> Hello {
    Hello::new(cluster.into(), NodeId(node), 1)
}

fn frame(hello: &Hello) -> Vec<u8> {
    let mut out = Vec::new();
    hello.encode_into(&mut out).unwrap();
    out
}

#[test]
fn strangers_are_disconnected_and_harm_nobody() {
    let cluster = Cluster::start(3, &[]);
    let port = cluster.ports[0].peer;
    let later = Hello { min_version: 200, max_version: 201, ..hello("test", 2) };
    let mut broken = frame(&hello("test", 2));
    broken[20] ^= 1;
    let mut garbage_after_hello = frame(&introduction_of(cluster.ports[1].peer));
    garbage_after_hello.extend_from_slice(&[0x9e, 0x50, 1, 1, 0, 0, 0, 0, 255, 255, 255, 255, 0, 0, 0, 0]);
    let silent: [&[u8]; 3] = [b"GET / HTTP/1.1\r\n\r\n", &[0; 4096], &broken];
    for input in silent {
        assert!(said(port, input).is_empty(), "garbage gets no answer");
    }
    for input in [
        frame(&hello("other", 2)),
        frame(&later),
        frame(&hello("test", 77)),
        frame(&hello("test", 1)),
        garbage_after_hello,
    ] {
        let mut answer = BytesMut::from(said(port, &input).as_slice());
        let ours = Hello::decode(&mut answer).unwrap().expect("the node introduces itself before it refuses");
        assert_eq!((ours.cluster.as_str(), ours.node), ("test", NodeId(1)));
        assert!(answer.is_empty(), "and says nothing else");
    }
    // The false end of a link of n2 may have cost an election: the cluster goes on all the same.
    let mut c = cluster.client(1);
    assert_eq!(c.insist("SET a 1"), "+OK");
    eventually("all nodes are ready", || {
        cluster.ports.iter().all(|p| crate::harness::http(p.http, "/readyz").0 == 200)
    });
}

/// What a node is told that comes with somebody else's number, from another cluster, or with a wrong clock.
#[test]
fn who_is_not_believed_is_told_why() {
    let cluster = Cluster::start(3, &[]);
    let port = cluster.ports[0].peer;
    let refused = |hello: Hello| answer_to(port, &hello).refused.map(|refused| refused.why).unwrap_or_default();
    let twin = Hello { incarnation_number: 9, ..hello("test", 2) };
    eventually("n1 hears n2", || refused(twin.clone()).contains("another process runs as node 2"));
    assert!(refused(hello("test", 1)).contains("another process runs as node 1"), "as itself");
    let directory_status =
        DirectoryStatus { bootstrapped: true, initial_members: [(2, 9)].into(), ..DirectoryStatus::default() };
    let foreign = answer_to(port, &Hello { directory_status, ..hello("test", 2) });
    assert!(foreign.refused.is_some_and(|refused| refused.why.contains("another cluster of the same name")));
    assert_eq!((foreign.member, foreign.map_version), (false, 0), "or it would think that it was forgotten");

    let record = |node: u64| NodeRecord::at(&format!("h{node}"), [1, 2, 3, 4, 5]);
    let applies = |node| Hello { applies: Some(record(node)), ..hello("test", node) };
    let hour = stdx::WallMs(1_000_000_000_000);
    assert!(refused(Hello { wall: hour, ..applies(7) }).contains("s behind that of n1; set it"));
    assert!(refused(applies(2)).contains("another process runs as node 2"));
    let earlier = |hello: Hello| refused(Hello { cluster_version_max: cluster::ClusterVersion::FIRST, ..hello });
    for hello in [hello("test", 2), applies(7)] {
        assert!(earlier(hello).contains("runs a release that supports cluster versions up to 1"));
    }
    let (_, map) = crate::harness::http(cluster.ports[0].http, "/cluster/map");
    assert!(!map.contains("h2:") && !map.contains("h7:"), "nothing was changed: {map}");
    let admitted = answer_to(port, &applies(7));
    assert!(admitted.member && admitted.refused.is_none());
    assert_eq!(cluster.client(1).insist("SET a 1"), "+OK");
}

/// A connection may break without a sign at one end. The peer makes another one, and what it had to say on the first is lost.
#[test]
fn a_blocking_command_is_resent_when_its_peer_connects_again() {
    let cluster = Cluster::start(3, &[]);
    let http = |path| crate::harness::http(cluster.ports[2].http, path).1;
    eventually("n1 leads the shard of the keys", || {
        let status: serde_json::Value = serde_json::from_str(&http("/status")).unwrap_or_default();
        status["shards"].as_array().is_some_and(|all| all.iter().any(|s| s["id"] == 1 && s["leader"] == 1))
    });
    let mut c = cluster.client(2);
    assert_eq!(c.say("LLEN k"), ":0", "n3 forwards to n1");
    let resends = || metric(cluster.ports[2].http, "polder_requests_resent_total").unwrap();
    c.send("BLPOP k 0");
    eventually("it is forwarded", || cluster.client(2).say("INFO clients").contains("polder_node_blocked:1"));
    let mut second = TcpStream::connect(("127.0.0.1", cluster.ports[2].peer)).unwrap();
    second.write_all(&frame(&introduction_of(cluster.ports[0].peer))).unwrap();
    eventually("it is resent", || resends() > 0.0);
    assert_eq!(cluster.client(0).say("RPUSH k first second"), ":2");
    let answer = c.next().map(|reply| crate::harness::show(&reply));
    assert!(answer.as_ref().is_some_and(|a| a.contains("first")), "{answer:?}");
    assert_eq!(c.say("LLEN k"), ":1");
    assert_eq!(resends(), 1.0, "the cancellation of the first attempt leaves the resend waiting");
}
