//! Inbound peer connections: decodes and routes their messages.

use super::admit::{Verdict, judge};
use super::route::Router;
use super::witness::{Observer, Witness};
use crate::bootstrap::{answer_request, cluster_offer, may_request};
use crate::link::health::{PeerEvent, dead_host_timeout, detect_dead_host, is_dead_host};
use crate::link::{HELLO_TIMEOUT, LinkError, read_hello, warn_on_clock_skew};
use crate::net::{Listener, Stream, probe};
use crate::{Node, clock};
use bytes::BytesMut;
use cluster::directories::{DirectoryRecord, Testimony};
use cluster::{Incarnation, PeerMessage};
use parking_lot::Mutex;
use protocol::peer::{
    Bundle, FrameError, Hello, bytes_wanted, decode, decode_fragment, encode_into, starts_with_fragment,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stdx::NodeId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::oneshot;

/// At most one line in so long about links that were refused.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Concurrent connections on the peer port, before or after their handshake: four from every node of a large cluster.
const CONNECTIONS_MAX: usize = 256;
/// Bytes read at once. They are copied into a buffer of the size that arrived, because entries are kept as slices of it:
/// a small entry must not keep a large buffer in memory.
const READ_BYTES: usize = 128 * 1024;
/// Buffer space reserved at once for a large frame.
const RESERVE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The latest connection of each peer. A peer has one at a time, so a new one implies that the previous one has ended,
/// even if this end has not noticed.
#[derive(Default)]
struct Latest(Mutex<BTreeMap<NodeId, (Incarnation, oneshot::Sender<()>)>>);

impl Latest {
    /// Registers a connection. Returns a receiver that completes when it is replaced, and whether the previous one was
    /// still open.
    fn replace(&self, peer: NodeId, incarnation: Incarnation) -> (oneshot::Receiver<()>, bool) {
        let (replaced, is_replaced) = oneshot::channel();
        let earlier = self.0.lock().insert(peer, (incarnation, replaced));
        (is_replaced, earlier.is_some_and(|(_, earlier)| !earlier.is_closed()))
    }

    /// The incarnation behind a peer's latest connection, and whether that connection is open.
    fn of(&self, peer: NodeId) -> Option<(Incarnation, bool)> {
        self.0.lock().get(&peer).map(|(incarnation, replaced)| (*incarnation, !replaced.is_closed()))
    }
}

/// Accepts peers until the task is dropped.
pub async fn listen(node: Arc<Node>, listener: Listener, hello: Hello, witness: Option<Arc<Witness>>) {
    let refusals = Arc::new(Refusals::default());
    let latest = Arc::new(Latest::default());
    let connection = |stream: Stream| {
        let (node, hello, refusals, latest) = (node.clone(), hello.clone(), refusals.clone(), latest.clone());
        let witness = witness.clone();
        async move {
            let from = stream.remote_addr();
            if let Err(error) = serve(&node, stream, &hello, &latest, witness).await
                && refusals.may_log()
            {
                tracing::warn!(%from, %error, "a connection to the peer port was closed");
            }
        }
    };
    listener.serve(CONNECTIONS_MAX, connection).await;
}

/// Serves one connection. `Ok` if it ended normally.
async fn serve(
    node: &Arc<Node>,
    mut stream: Stream,
    hello: &Hello,
    latest: &Latest,
    witness: Option<Arc<Witness>>,
) -> Result<(), LinkError> {
    if is_probe(&stream).await? {
        probe::answer(stream, node.probe_note()).await;
        return Ok(());
    }
    detect_dead_host(stream.socket(), dead_host_timeout(node.config.raft.election_timeout))?;
    let mut buffer = BytesMut::new();
    let theirs = match read_hello(&mut stream, &mut buffer).await {
        // A port check, or a peer that got through on another address of this node first.
        Err(LinkError::NoHello) if buffer.is_empty() => return Ok(()),
        theirs => theirs?,
    };
    let is_compatible = hello.agree(&theirs).is_ok();
    let is_foreign = node.replicas.directory_status().is_foreign_to(&theirs.directory_status);
    let Verdict { member, refused } = match node.check_peer_version(&theirs) {
        _ if !is_compatible => Verdict::default(),
        _ if is_foreign => Verdict::retryable(false, LinkError::OtherCluster),
        Err(outdated) => Verdict::retryable(false, outdated),
        Ok(()) => judge(node, &theirs, latest.of(theirs.node)).await,
    };
    let mut out = Vec::new();
    let map = node.shared.table().map.clone();
    // A node of another cluster must not take this map for a later one of its own that has removed it.
    let map_version = if is_foreign { 0 } else { map.version };
    // Read after the map, so that the reported cluster version is at least the map's.
    let directory_status = node.replicas.directory_status();
    let (wall, why) = (clock::wall(), refused.as_ref().map(|refused| refused.why.clone()));
    let joined = map.nodes.get(&theirs.node.0).map_or(0, |record| record.joined);
    let testifies = witness.as_ref().filter(|_| theirs.keeps_ledger && is_compatible && !is_foreign);
    let testimony = testifies.map(|witness| Box::new(Testimony { ledger: witness.ledger(), joined }));
    Hello { directory_status, member, map_version, wall, refused, testimony, ..hello.clone() }.encode_into(&mut out)?;
    if member && why.is_none() && (theirs.applies.is_some() || theirs.wants_map) {
        encode_into(&mut out, &PeerMessage::Map { json: map.to_json() })?;
    }
    // Before the answer: the peer's next connection must not be registered first, and then be replaced by this one.
    let is_link = member && why.is_none() && !theirs.asks_only;
    let is_replaced = is_link.then(|| register(node, latest, &theirs));
    stream.write_all(&out).await?;
    stream.flush().await?;
    hello.agree(&theirs)?;
    if may_request(&theirs) {
        answer_request(&mut stream, &mut buffer, cluster_offer(node)).await;
        return Ok(());
    }
    if let Some(why) = why {
        return Err(LinkError::Refused(why));
    }
    // A gateway that has just joined may dial before the map that lists it has arrived here. It dials again.
    if theirs.asks_only || (!member && theirs.map_version > map.version) {
        return Ok(());
    }
    let is_replaced = is_replaced.ok_or(LinkError::OtherNode(theirs.node))?;
    warn_on_clock_skew(&theirs);
    let boot = theirs.boot;
    // Invalidations were lost while there was no connection.
    node.relay.invalidate_client_caches();
    let source = stream.remote_addr();
    let observer = witness.map(|witness| Observer::new(witness, theirs.node));
    let end = tokio::select! {
        biased;
        _ = is_replaced => return Ok(()),
        end = receive(node, stream, theirs.node, buffer, observer) => end,
    };
    node.return_path_down(theirs.node, Some(source));
    match end {
        LinkError::Io(error) if is_dead_host(&error) => {
            node.peers.notify(theirs.node, PeerEvent::Unreachable { boot });
            Ok(())
        }
        LinkError::Io(_) | LinkError::Closed => Ok(()),
        other => Err(other),
    }
}

/// On a port with TLS, the acceptor has answered the probes.
async fn is_probe(stream: &Stream) -> Result<bool, LinkError> {
    if stream.is_tls() {
        return Ok(false);
    }
    let mut first = [0];
    let peeked = tokio::time::timeout(HELLO_TIMEOUT, stream.socket().peek(&mut first)).await;
    Ok(peeked.map_err(|_| LinkError::HandshakeTimeout)?.is_ok() && probe::begins_with(first[0]))
}

/// Makes a connection its peer's latest. The result completes when another one replaces it.
fn register(node: &Arc<Node>, latest: &Latest, theirs: &Hello) -> oneshot::Receiver<()> {
    let boot = theirs.boot;
    let is_new_incarnation = latest.of(theirs.node).is_none_or(|(last, _)| last.boot != boot);
    let (is_replaced, was_connected) = latest.replace(theirs.node, theirs.incarnation_number());
    if was_connected {
        node.return_path_down(theirs.node, None);
    }
    if is_new_incarnation {
        node.membership.note_restart(theirs.node, clock::now());
        node.peers.notify(theirs.node, PeerEvent::Started { boot });
    }
    is_replaced
}

async fn receive(
    node: &Arc<Node>,
    mut stream: Stream,
    from: NodeId,
    mut buffer: BytesMut,
    mut observer: Option<Observer>,
) -> LinkError {
    let mut router = Router::new(node.clone(), from);
    let (mut scratch, mut unpacked) = (vec![0; READ_BYTES], Unpacked::default());
    let mut source = Some(stream.remote_addr());
    let outbox = node.peers.outboxes().remove(&from);
    loop {
        while !(buffer.is_empty() && unpacked.is_empty()) {
            match unpacked.next_message(&mut buffer) {
                Ok(Some(message)) => {
                    source.take().into_iter().for_each(|source| node.return_path_up(from, source));
                    if let Some(observer) = &mut observer {
                        observer.observe(node, &message);
                    } else if let PeerMessage::Directory { record } = &message
                        && let Ok(record) = DirectoryRecord::decode(record.clone())
                    {
                        node.peers.followed.lock().witness(from, record);
                    }
                    router.take(message);
                }
                Ok(None) => break,
                Err(error) => {
                    router.finish();
                    return error.into();
                }
            }
        }
        router.finish();
        match stream.read(&mut scratch).await {
            Ok(0) => return LinkError::Closed,
            Ok(n) => {
                if let Some(outbox) = &outbox {
                    outbox.received_bytes.fetch_add(n as u64, Relaxed);
                }
                append(&mut buffer, &scratch[..n]);
            }
            Err(error) => return error.into(),
        }
    }
}

/// Keeps a misconfigured or hostile peer from filling the log.
#[derive(Debug, Default)]
struct Refusals {
    last: Mutex<Option<stdx::Mono>>,
}

impl Refusals {
    /// Whether a line may be logged now.
    fn may_log(&self) -> bool {
        let now = clock::now();
        let mut last = self.last.lock();
        let may = last.is_none_or(|at| now.since(at) >= REFUSAL_LOG_INTERVAL);
        if may {
            *last = Some(now);
        }
        may
    }
}

/// Adds received bytes. Once a large frame has begun to arrive, it gets an allocation of its exact size.
fn append(buffer: &mut BytesMut, received: &[u8]) {
    let wanted = bytes_wanted(buffer).max(received.len());
    if buffer.len() < RESERVE_BYTES_MAX {
        // The read that completes a large frame may bring more, which must not move the frame.
        let slack = if wanted > READ_BYTES { READ_BYTES } else { 0 };
        buffer.reserve((wanted + slack).min(RESERVE_BYTES_MAX));
    } else if buffer.capacity() - buffer.len() < wanted {
        let mut whole = BytesMut::with_capacity(buffer.len() + wanted + READ_BYTES);
        whole.extend_from_slice(buffer);
        *buffer = whole;
    }
    buffer.extend_from_slice(received);
}

/// What was taken out of the receive buffer in fragments or a bundle, and is not decoded yet.
#[derive(Default)]
struct Unpacked {
    fragments: BytesMut,
    bundle: Bundle,
}

impl Unpacked {
    #[inline]
    fn is_empty(&self) -> bool {
        self.bundle.is_empty() && self.fragments.is_empty()
    }

    /// Decodes the next message that is complete, here or in `buffer`.
    #[inline]
    fn next_message(&mut self, buffer: &mut BytesMut) -> Result<Option<PeerMessage>, FrameError> {
        loop {
            if !self.bundle.is_empty() {
                return self.bundle.next_message().map(Some);
            }
            if !self.fragments.is_empty()
                && let Some(message) = next_message(&mut self.fragments)?
            {
                return Ok(Some(message));
            }
            if Bundle::starts(buffer) {
                let Some(bundle) = Bundle::decode(buffer)? else { return Ok(None) };
                self.bundle = bundle;
            } else if starts_with_fragment(buffer) {
                let Some(fragment) = decode_fragment(buffer)? else { return Ok(None) };
                append(&mut self.fragments, &fragment);
            } else {
                return next_message(buffer);
            }
        }
    }
}

/// Decodes a message. Messages share the buffer's allocation, and log entries live long, so what follows a large frame moves to a new one.
#[inline]
fn next_message(buffer: &mut BytesMut) -> Result<Option<PeerMessage>, FrameError> {
    let before = buffer.len();
    let message = decode(buffer);
    if before - buffer.len() >= RESERVE_BYTES_MAX / 4 {
        *buffer = BytesMut::from(&buffer[..]);
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn a_message_passes_the_fragments_of_a_large_one() {
        use protocol::peer::{FRAGMENT_BYTES, Link, encode_for, encode_fragment};
        let map = |bytes| PeerMessage::Map { json: Bytes::from(vec![1; bytes]) };
        let (mut frames, mut stream) = (Vec::new(), Vec::new());
        for bytes in [3 * FRAGMENT_BYTES, 2] {
            encode_for(&mut frames, &map(bytes), 1, Link::Fast).unwrap();
        }
        let mut sent = encode_fragment(&mut stream, &frames, Link::Fast);
        encode_into(&mut stream, &map(1)).unwrap();
        while sent < frames.len() {
            sent += encode_fragment(&mut stream, &frames[sent..], Link::Slow);
        }
        let (mut buffer, mut unpacked, mut sizes) = (BytesMut::new(), Unpacked::default(), Vec::new());
        for received in stream.chunks(3) {
            append(&mut buffer, received);
            while let Some(PeerMessage::Map { json }) = unpacked.next_message(&mut buffer).unwrap() {
                sizes.push(json.len());
            }
        }
        assert_eq!(sizes, [1, 3 * FRAGMENT_BYTES, 2]);
    }

    #[test]
    fn a_small_message_does_not_keep_a_large_one_in_memory() {
        let mut stream = Vec::new();
        for bytes in [9 << 20, 100] {
            protocol::peer::encode_into(&mut stream, &PeerMessage::Map { json: Bytes::from(vec![1; bytes]) }).unwrap();
        }
        let (mut buffer, mut payloads) = (BytesMut::new(), Vec::new());
        for received in stream.chunks(READ_BYTES) {
            append(&mut buffer, received);
            while let Some(PeerMessage::Map { json }) = next_message(&mut buffer).unwrap() {
                payloads.push(json);
            }
        }
        assert_eq!(payloads.iter().map(Bytes::len).collect::<Vec<_>>(), [9 << 20, 100]);
        assert!(payloads[0].is_unique());
    }
}
