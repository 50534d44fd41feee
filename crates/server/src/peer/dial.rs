//! The connection this node makes to a peer: keeps it standing and writes what is in the peer's queue.
//!
//! Large messages are compressed only while the link is slow, which writes tell of those that follow. On a fast network the time of both
//! processors is worth more than the bytes: entries of the log and snapshots would spend it once for each follower. On a slow one fewer
//! bytes arrive sooner.

use super::outbox::Outbox;
use super::{LinkError, Refusals, read_hello};
use crate::clock;
use crate::founding::doubt_limit;
use crate::node::{End, Node};
use bytes::BytesMut;
use cluster::{ForwardedReply, NodeRecord, PeerMessage};
use command::Fault;
use protocol::peer::{FrameError, Hello, Link, encode_for};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;
use stdx::{NodeId, Rng};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

/// Pause before the first attempt after a failure, and the longest.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// How long an attempt to connect may take.
const CONNECT_LIMIT: Duration = Duration::from_secs(2);
/// A link on which a write makes no progress for so long is given up and made anew. Slow is not down: elections do not
/// depend on this.
const WRITE_LIMIT: Duration = Duration::from_secs(15);
/// A link that takes fewer bytes a second is slow: about what a network of 1 Gbit/s carries, and less than LZ4 does.
const FAST_BYTES_PER_SECOND: u64 = 128 * 1024 * 1024;
/// A write that takes no longer did not wait for the link, but perhaps for a processor.
const WRITE_PAUSE_MIN: Duration = Duration::from_millis(2);
/// A smaller write fits into the buffers of any connection: that it did not wait says nothing of the link.
const TELLING_BYTES: usize = 64 * 1024;
/// Capacity that the encoding buffer keeps between batches.
const BUFFER_KEEP_BYTES: usize = 512 * 1024;

/// Keeps a link to every other node of the cluster, as they come and go.
pub async fn keep_links(node: Arc<Node>, hello: Hello, mut rng: Rng) {
    let mut dialled: BTreeMap<NodeId, Arc<Outbox>> = BTreeMap::new();
    loop {
        let outboxes = node.peers.outboxes();
        for (peer, outbox) in &outboxes {
            if !dialled.get(peer).is_some_and(|known| Arc::ptr_eq(known, outbox)) {
                let rng = Rng::new(rng.next_u64());
                tokio::spawn(dial(node.clone(), *peer, outbox.clone(), hello.clone(), rng));
            }
        }
        dialled = outboxes;
        node.peers.changed().await;
    }
}

/// Keeps a link to `peer` as long as it is one.
async fn dial(node: Arc<Node>, peer: NodeId, outbox: Arc<Outbox>, hello: Hello, mut rng: Rng) {
    let refusals = Refusals::default();
    let mut backoff = BACKOFF_MIN;
    let mut refused_since = None;
    let mut link = Link::Fast;
    for attempt in 0.. {
        if outbox.is_closed() {
            return;
        }
        let Some(address) = address(&node, peer, attempt) else { return };
        match connect(&node, peer, &address, &hello).await {
            Ok((stream, version)) => {
                (backoff, refused_since) = (BACKOFF_MIN, None);
                outbox.set_up(true);
                tracing::info!(%peer, "link up");
                node.link_up(peer);
                let end = carry(stream, version, &mut link, &outbox).await;
                outbox.set_up(false);
                tracing::info!(%peer, why = %end, "link down");
                node.link_down(peer);
            }
            Err(error) => {
                if let LinkError::Refused(why) = &error {
                    // One is enough, though others may accept this process.
                    let since = *refused_since.get_or_insert_with(clock::now);
                    if clock::now().since(since) >= doubt_limit(&node.config) {
                        node.end(End::Refused(why.clone()));
                    }
                } else {
                    refused_since = None;
                }
                if refusals.may_log() {
                    tracing::info!(%peer, %error, "no link");
                }
            }
        }
        // Between half and all of the pause, so that nodes that lost each other do not retry in step.
        let pause = backoff.as_micros() as u64;
        tokio::time::sleep(Duration::from_micros(rng.range(pause / 2, pause))).await;
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
}

/// Where a peer is sought: in turn where the cluster says that it is, and where the configuration does. A cluster that was moved as
/// a whole knows its new addresses from there alone. But not where the cluster says that another node is: that one would take the call
/// for a new link of this node's, and end the old one.
fn address(node: &Node, peer: NodeId, attempt: usize) -> Option<String> {
    let table = node.shared.table();
    let nodes = &table.map.nodes;
    let configured = node.config.peers.get(&peer.0);
    let is_free = |r: &&NodeRecord| nodes.iter().all(|(id, other)| *id == peer.0 || other.peer != r.peer);
    let known: Vec<&NodeRecord> = nodes.get(&peer.0).into_iter().chain(configured.filter(is_free)).collect();
    Some(known.get(attempt % known.len().max(1))?.peer.clone())
}

/// A connection to a peer, and the version in which it is spoken to.
async fn connect(node: &Node, peer: NodeId, address: &str, hello: &Hello) -> Result<(TcpStream, u8), LinkError> {
    let connecting = TcpStream::connect(address);
    let mut stream =
        tokio::time::timeout(CONNECT_LIMIT, connecting).await.unwrap_or(Err(std::io::ErrorKind::TimedOut.into()))?;
    stream.set_nodelay(true)?;
    let mut out = Vec::new();
    let standing = node.standing();
    Hello { standing: standing.clone(), wall: clock::wall(), ..hello.clone() }.encode_into(&mut out)?;
    stream.write_all(&out).await?;
    let mut buffer = BytesMut::new();
    let theirs = read_hello(&mut stream, &mut buffer).await?;
    let version = hello.agree(&theirs)?;
    if standing.is_foreign_to(&theirs.standing) {
        return Err(LinkError::Foreign);
    }
    node.keeps_up(&theirs)?;
    if theirs.node != peer {
        return Err(LinkError::OtherNode(theirs.node));
    }
    if theirs.asks_only {
        return Err(LinkError::NotYet);
    }
    if let Some(refused) = theirs.refused {
        return Err(LinkError::Refused(refused.why));
    }
    if !theirs.member && theirs.map_version > 0 {
        node.not_a_member(theirs.map_version);
        return Err(LinkError::NotYet);
    }
    Ok((stream, version))
}

/// Writes batches until the connection breaks. The peer says nothing on it after its introduction, so reading only
/// notices the end. What is found out about the link stays in `link`, for the next connection.
async fn carry(mut stream: TcpStream, version: u8, link: &mut Link, outbox: &Outbox) -> LinkError {
    let (mut reader, mut writer) = stream.split();
    let mut messages = Vec::new();
    let mut buffer = Vec::new();
    let mut ignored = [0; 64];
    loop {
        tokio::select! {
            biased;
            () = poll_fn(|cx| outbox.poll(cx, &mut messages)) => {}
            read = reader.read(&mut ignored) => return match read {
                Ok(0) => LinkError::Closed,
                Ok(_) => LinkError::Frame(FrameError::Garbage),
                Err(error) => error.into(),
            },
        }
        if messages.is_empty() {
            return LinkError::Forgotten;
        }
        for message in messages.drain(..) {
            encode(&message, version, *link, &mut buffer);
        }
        // What the connection takes at once did not wait for the link, however long the kernel kept this thread. An error is met again below.
        let taken = writer.try_write(&buffer).unwrap_or(0);
        let began = clock::now();
        if let Err(error) = write_on(&mut writer, &buffer[taken..], WRITE_LIMIT).await {
            return error;
        }
        *link = judge(*link, buffer.len(), clock::now().since(began));
        buffer.clear();
        if buffer.capacity() > BUFFER_KEEP_BYTES {
            buffer = Vec::new();
        }
        // A link that never waits leaves other tasks their turns all the same.
        tokio::task::coop::consume_budget().await;
    }
}

/// Writes everything, however long that takes, as long as some of it leaves within each `limit`.
async fn write_on(writer: &mut (impl AsyncWrite + Unpin), mut rest: &[u8], limit: Duration) -> Result<(), LinkError> {
    while !rest.is_empty() {
        match tokio::time::timeout(limit, writer.write(rest)).await {
            Ok(Ok(0)) => return Err(LinkError::Closed),
            Ok(Ok(written)) => rest = &rest[written..],
            Ok(Err(error)) => return Err(error.into()),
            Err(_) => return Err(LinkError::Stuck),
        }
    }
    Ok(())
}

/// What the link is after a write of so many bytes, given what it was `before`.
fn judge(before: Link, bytes: usize, took: Duration) -> Link {
    let fast = Duration::from_micros(bytes as u64 * 1_000_000 / FAST_BYTES_PER_SECOND);
    if took > WRITE_PAUSE_MIN.max(fast) {
        Link::Slow
    } else if bytes >= TELLING_BYTES {
        Link::Fast
    } else {
        before
    }
}

/// Appends a message. A reply that no frame can hold becomes an error, so that its waiter is not left alone; other
/// messages of that size cannot be made from requests within their limits.
fn encode(message: &PeerMessage, version: u8, link: Link, buffer: &mut Vec<u8>) {
    let Err(error) = encode_for(buffer, message, version, link) else { return };
    if let PeerMessage::ForwardReply { id, .. } = message {
        let fault = Fault::TooLarge("the reply is too large to be forwarded; connect to the shard's leader");
        let short = PeerMessage::ForwardReply { id: *id, outcome: ForwardedReply::Failed(fault) };
        if encode_for(buffer, &short, version, link).is_ok() {
            return;
        }
    }
    tracing::error!(%error, "a message for a peer cannot be encoded");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_slow_when_writes_wait_for_it() {
        const MIB: usize = 1024 * 1024;
        let ms = Duration::from_millis;
        for (before, bytes, took, expected) in [
            (Link::Fast, 10_000, ms(1), Link::Fast),
            (Link::Fast, 10_000, ms(3), Link::Slow),
            (Link::Slow, 10_000, ms(0), Link::Slow),
            (Link::Slow, 4 * MIB, ms(30), Link::Fast),
            (Link::Fast, 4 * MIB, ms(40), Link::Slow),
        ] {
            assert_eq!(judge(before, bytes, took), expected, "{bytes} bytes in {took:?} on a {before:?} link");
        }
    }

    #[tokio::test]
    async fn a_write_may_take_long_but_not_stand_still() {
        const LIMIT: Duration = Duration::from_secs(1);
        const PIECES: usize = 8;
        let (mut writer, mut reader) = tokio::io::duplex(1);
        let slowly = async {
            for _ in 0..PIECES {
                tokio::time::sleep(LIMIT / 6).await;
                reader.read_u8().await.unwrap();
            }
        };
        let began = clock::now();
        let (written, ()) = tokio::join!(write_on(&mut writer, &[7; PIECES + 1], LIMIT), slowly);
        assert!(written.is_ok() && clock::now().since(began) > LIMIT, "{written:?}");
        let stuck = write_on(&mut writer, &[7], LIMIT).await;
        assert!(matches!(stuck, Err(LinkError::Stuck)), "{stuck:?}");
    }
}
