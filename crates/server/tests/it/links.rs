//! Links to a peer that vanishes or returns.

use crate::harness::{Cluster, WAIT_MAX, eventually, http};
use bytes::BytesMut;
use protocol::peer::Hello;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Instant;
use stdx::NodeId;

/// Exchanges introductions as incarnation `boot` of n2.
fn handshake(stream: &mut TcpStream, boot: u64) -> io::Result<Hello> {
    let mut out = Vec::new();
    Hello { member: true, ..Hello::new("test".to_owned(), NodeId(2), boot) }.encode_into(&mut out).unwrap();
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(WAIT_MAX))?;
    stream.write_all(&out)?;
    let mut buffer = BytesMut::new();
    loop {
        // A link probe is no introduction.
        if let Some(theirs) = Hello::decode(&mut buffer).map_err(io::Error::other)? {
            return Ok(theirs);
        }
        let mut byte = [0];
        stream.read_exact(&mut byte)?;
        buffer.extend_from_slice(&byte);
    }
}

/// Accepts the link from n1. It stands once n1 has sent something over it.
fn accept_link(listener: &TcpListener, boot: u64) -> TcpStream {
    let mut link = None;
    eventually("n1 dials n2", || {
        link = listener.accept().ok().and_then(|(mut stream, _)| {
            handshake(&mut stream, boot).and_then(|_| stream.read_exact(&mut [0])).ok().map(|()| stream)
        });
        link.is_some()
    });
    link.unwrap()
}

/// Opens a link to n1, which refuses a new incarnation for as long as it hears the previous one.
fn open_link(port: u16, boot: u64) -> TcpStream {
    let mut link = None;
    eventually("n1 accepts n2", || {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        link = handshake(&mut stream, boot).unwrap().refused.is_none().then_some(stream);
        link.is_some()
    });
    link.unwrap()
}

/// Discards what arrives until the other end closes the connection.
fn wait_closed(what: &str, mut stream: TcpStream) {
    let begun = Instant::now();
    loop {
        match stream.read(&mut [0; 4096]) {
            Ok(0) => return,
            Ok(_) => assert!(begun.elapsed() < WAIT_MAX, "{what} is still in use"),
            Err(error) => return assert_eq!(error.kind(), ErrorKind::ConnectionReset, "{what} is still open"),
        }
    }
}

/// The test plays n2. Its first incarnation never closes its connections, like a host whose packets are dropped.
#[test]
fn a_new_incarnation_replaces_both_links_of_the_previous_one() {
    let mut cluster = Cluster::start(2, &[("timeouts.drain", "1s")]);
    cluster.stop_node(1);
    let listener = TcpListener::bind(("127.0.0.1", cluster.ports[1].peer)).unwrap();
    listener.set_nonblocking(true).unwrap();
    let stale_outbound = accept_link(&listener, 1);
    let stale_inbound = open_link(cluster.ports[0].peer, 1);

    let _inbound = open_link(cluster.ports[0].peer, 2);
    wait_closed("the link from the previous incarnation", stale_inbound);
    wait_closed("the link to the previous incarnation", stale_outbound);
    accept_link(&listener, 2);
}

#[test]
fn a_restarted_node_names_the_address_that_it_cannot_reach() {
    let mut cluster = Cluster::start(2, &[("timeouts.drain", "1s")]);
    cluster.stop_node(1);
    cluster.stop_node(0);
    cluster.start_node(0).unwrap();
    let port = cluster.ports[0].http;
    let link_error = || {
        let status: serde_json::Value = serde_json::from_str(&http(port, "/status").1).unwrap();
        status["nodes"][1]["link_error"].as_str().map(str::to_owned)
    };
    let refused = format!("127.0.0.1:{}: Connection refused", cluster.ports[1].peer);
    eventually("/readyz names n2", || http(port, "/readyz").1.contains(&format!("\ncannot reach n2 at {refused}")));
    eventually("/status names n2", || link_error().is_some_and(|error| error.starts_with(&refused)));
    cluster.start_node(1).unwrap();
    eventually("the error is cleared", || link_error().is_none());
}
