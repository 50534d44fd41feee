//! The outbound connection to a peer: keeps it open, and writes the peer's outbox to it.

use super::Witness;
use crate::bootstrap::identity_grace;
use crate::link::{HELLO_TIMEOUT, LinkError, Outbox, RetryLog, WRITE_TIMEOUT, Wire, handshake};
use crate::net::{ConnectError, SharedStream, Stream, connect, connect_to, or_last_known};
use crate::{End, Node, clock, tasks};
use bytes::BytesMut;
use cluster::directories::Side;
use cluster::{ClusterVersion, Feature, NodeRecord, PeerMessage};
use protocol::peer::{FrameError, Hello, Link};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Backoff, NodeId, Rng};
use tokio::net::TcpStream;

/// Pause before the first attempt after a failure, and the longest.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// How long resolving a name may take, and connecting to one of its addresses.
const CONNECT_LIMIT: Duration = Duration::from_secs(2);

/// Keeps a link to every other node of the cluster, as they come and go.
pub async fn keep_links(node: Arc<Node>, hello: Hello, witness: Option<Arc<Witness>>, mut rng: Rng) {
    let mut dialled: BTreeMap<NodeId, Arc<Outbox>> = BTreeMap::new();
    loop {
        let outboxes = node.peers.outboxes();
        for (peer, outbox) in &outboxes {
            if !dialled.get(peer).is_some_and(|known| Arc::ptr_eq(known, outbox)) {
                let rng = Rng::new(rng.next_u64());
                let dial = dial(node.clone(), *peer, outbox.clone(), hello.clone(), witness.clone(), rng);
                node.lifecycle.spawn_essential("peer-dialer", dial);
            }
        }
        dialled = outboxes;
        node.peers.changed().await;
    }
}

/// Keeps a link to `peer` as long as it is one.
async fn dial(
    node: Arc<Node>,
    peer: NodeId,
    outbox: Arc<Outbox>,
    hello: Hello,
    witness: Option<Arc<Witness>>,
    mut rng: Rng,
) {
    let witness = witness.as_deref();
    let mut log = RetryLog::default();
    let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
    let mut refused_since = None;
    let mut link = Link::Fast;
    for attempt in 0.. {
        if outbox.is_closed() {
            return;
        }
        let Some(address) = address(&node, peer, attempt) else { return };
        // Earlier events concern earlier links.
        let mut events = outbox.health.events();
        match open(&node, peer, &address, &hello, witness).await {
            Ok((stream, theirs, version)) => {
                (log, refused_since) = (RetryLog::default(), None);
                backoff.reset();
                outbox.health.set_failure(None);
                *outbox.health.address.lock() = Some(stream.remote_addr());
                outbox.set_up(true);
                tracing::info!(%peer, %address, "link up");
                node.link_up(peer);
                remember(&node, peer, &address, stream.remote_addr());
                let first = witness.map(Witness::announcement);
                let end = tokio::select! {
                    biased;
                    () = outdated(witness) => LinkError::OutdatedDirectory,
                    end = events.stale(theirs.boot) => end,
                    end = carry(stream, version, theirs.cluster_version_max, first, &mut link, &outbox) => end,
                };
                outbox.set_up(false);
                tracing::info!(%peer, why = %end, "link down");
                node.link_down(peer);
            }
            Err(error) => {
                if let DialError::Declined(LinkError::Refused(why)) = &error {
                    // One is enough, though others may accept this process.
                    let since = *refused_since.get_or_insert_with(clock::now);
                    if clock::now().since(since) >= identity_grace(&node.config) {
                        node.lifecycle.end(End::Refused(why.clone()));
                    }
                } else {
                    refused_since = None;
                }
                let error = explain(&error, witness.is_some_and(|witness| witness.was_forked(peer)));
                let failure = format!("{address}: {error}");
                if log.should_log(&failure, clock::now()) {
                    tracing::warn!(%peer, %address, %error, "no link");
                }
                outbox.health.set_failure(Some(failure));
            }
        }
        // Between half and all of the pause, so that nodes that lost each other do not retry in step.
        let pause = backoff.next_pause().as_micros() as u64;
        tokio::select! {
            () = tokio::time::sleep(Duration::from_micros(rng.range(pause / 2, pause))) => {}
            // A peer that has returned is dialled at once.
            Some(_) = events.next() => backoff.reset(),
        }
    }
}

/// Keeps the address at which `endpoint` has led to the peer. The link does not wait for the disk.
fn remember(node: &Node, peer: NodeId, endpoint: &str, address: SocketAddr) {
    let (last_known, peers) = (node.transport.last_known.clone(), node.peers.outboxes());
    last_known.note(peer, endpoint, address, |id| peers.contains_key(&id));
    tasks::spawn("peer-addresses", async move {
        if let Err(error) = tasks::blocking(move || last_known.save()).await {
            tracing::warn!(%error, "the peers' addresses could not be saved; they are written with the next link");
        }
    });
}

/// Why there is no link. A fork stays in the text while the other side is down.
fn explain(error: &DialError, was_forked: bool) -> String {
    if was_forked && !matches!(error, DialError::Declined(LinkError::Forked)) {
        return format!("{error}; when it last answered, {}", LinkError::Forked);
    }
    error.to_string()
}

/// Completes once this node's directory is known to be outdated: it must send no further vote.
async fn outdated(witness: Option<&Witness>) {
    match witness {
        Some(witness) => witness.outdated().await,
        None => std::future::pending().await,
    }
}

/// The address for an attempt. It alternates between the cluster map's and the configured one, which is all that a
/// cluster has after all its nodes were moved. A configured address that the map gives to another node is skipped: that
/// node would take the connection for a new link, and close the existing one.
fn address(node: &Node, peer: NodeId, attempt: usize) -> Option<String> {
    let table = node.shared.table();
    let nodes = &table.map.nodes;
    let configured = node.config.peers.get(&peer.0);
    let is_free = |r: &&NodeRecord| nodes.iter().all(|(id, other)| *id == peer.0 || other.peer != r.peer);
    let known: Vec<&NodeRecord> = nodes.get(&peer.0).into_iter().chain(configured.filter(is_free)).collect();
    Some(known.get(attempt % known.len().max(1))?.peer.clone())
}

#[derive(Debug, thiserror::Error)]
enum DialError {
    /// No address leads to the peer.
    #[error("{0}")]
    Unreachable(ConnectError<LinkError>),
    /// The peer answered, but there is to be no link.
    #[error("{0}")]
    Declined(#[from] LinkError),
}

/// Exchanges `Hello`s with `peer` at an address of `endpoint`, or else at its last known one.
async fn reach(
    node: &Node,
    peer: NodeId,
    endpoint: &str,
    hello: &Hello,
) -> Result<(Stream, Hello, u8), ConnectError<LinkError>> {
    let greet = |socket: TcpStream, asks_only: bool| async move {
        platform::set_tcp_user_timeout(&socket, WRITE_TIMEOUT)?;
        let mut stream = node.transport.dial(socket, endpoint, HELLO_TIMEOUT).await?;
        // A gateway asks for the peer's ledger too.
        let (directory_status, keeps_ledger) = (node.replicas.directory_status(), !asks_only);
        let ours = Hello { directory_status, wall: clock::wall(), keeps_ledger, asks_only, ..hello.clone() };
        let (theirs, version) = handshake(&mut stream, &mut BytesMut::new(), &ours, Some(peer)).await?;
        Ok::<_, LinkError>((stream, theirs, version))
    };
    // The address may have passed to another node, which would close its link from this one for a new link. A query shows who is there.
    let ask_and_greet = |address| async move {
        greet(connect_to(address, CONNECT_LIMIT).await?, true).await?;
        greet(connect_to(address, CONNECT_LIMIT).await?, false).await
    };
    let connected = connect(endpoint, CONNECT_LIMIT, |socket| greet(socket, false)).await;
    or_last_known(connected, node.transport.last_known.get(peer, endpoint), ask_and_greet).await
}

/// Returns a connection that the peer has accepted as this node's link, the peer's `Hello`, and the agreed protocol version.
async fn open(
    node: &Node,
    peer: NodeId,
    address: &str,
    hello: &Hello,
    witness: Option<&Witness>,
) -> Result<(Stream, Hello, u8), DialError> {
    let before = witness.map(|witness| (witness, witness.ledger()));
    let followed = node.peers.followed.lock().record_of(peer);
    let (stream, theirs, version) = reach(node, peer, address, hello).await.map_err(DialError::Unreachable)?;
    node.check_peer_version(&theirs)?;
    if let Some(refused) = theirs.refused {
        return Err(LinkError::Refused(refused.why).into());
    }
    if let Some(((witness, before), answer)) = before.zip(theirs.testimony.as_deref()) {
        witness.meet(node, before, answer)?;
    }
    if theirs.asks_only {
        return Err(LinkError::NotReady.into());
    }
    if !theirs.member && theirs.map_version > 0 {
        node.not_a_member(theirs.map_version);
        return Err(LinkError::NotReady.into());
    }
    if let Some(answer) = theirs.testimony.as_deref().filter(|_| witness.is_none()) {
        let side = node.peers.followed.lock().meet(followed.as_ref(), &answer.ledger);
        if side == Side::Abandoned {
            node.lifecycle.end(End::Outdated);
        }
        if side != Side::Same {
            return Err(LinkError::Forked.into());
        }
    }
    Ok((stream, theirs, version))
}

/// Writes `first`, and then batches until the connection breaks. The peer sends nothing after its handshake, so reading only detects the
/// end. The link's measured speed stays in `link`, for the next connection.
async fn carry(
    stream: Stream,
    version: u8,
    cluster_version_max: ClusterVersion,
    first: Option<PeerMessage>,
    link: &mut Link,
    outbox: &Outbox,
) -> LinkError {
    let reader = SharedStream::new(stream);
    let mut wire = Box::new(Wire::new(reader.clone(), version, *link));
    wire.takes_large_frames = cluster_version_max.allows(Feature::LargeFrames);
    wire.takes_fragments = cluster_version_max.allows(Feature::Fragments);
    wire.sent_bytes = outbox.sent_bytes.clone();
    wire.site_bytes = outbox.site_bytes.clone();
    wire.write(first.as_slice());
    if let Err(error) = wire.flush().await {
        return error;
    }
    let mut messages = Vec::new();
    let mut ignored = [0; 64];
    loop {
        outbox.return_wire(wire);
        wire = tokio::select! {
            biased;
            taken = outbox.next_batch(&mut messages) => match taken {
                Some(wire) => wire,
                None => return LinkError::Removed,
            },
            read = reader.read(&mut ignored) => return match read {
                Ok(0) => LinkError::Closed,
                Ok(_) => LinkError::Frame(FrameError::Garbage),
                Err(error) => error.into(),
            },
        };
        wire.write(&messages);
        messages.clear();
        if let Err(error) = wire.flush().await {
            return error;
        }
        *link = wire.link;
        // A link that never waits must still yield to other tasks.
        tokio::task::coop::consume_budget().await;
    }
}
