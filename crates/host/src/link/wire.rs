//! The writing end of a link: encodes messages and writes them to the socket.
//!
//! Large messages are compressed only while the link is slow, as judged by earlier writes. On a fast network CPU time
//! is worth more than bytes, since log entries and snapshots would be compressed once per follower. On a slow one,
//! compressed messages arrive sooner.
//!
//! Short messages that follow each other share a frame.
//!
//! A very large message is written in fragments, one with each batch. Until it is complete, only control messages pass it.

use super::LinkError;
use super::outbox::{is_control, size};
use crate::clock;
use crate::net::SharedStream;
use cluster::{Control, ForwardedReply, PeerMessage, Work};
use command::Fault;
use parking_lot::Mutex;
use protocol::peer::{Link, OLD_MAX_BODY_BYTES, encode_bundle, encode_for, encode_fragment, takes_bundles};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use stdx::ShardId;
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// A link whose write makes no progress for this long is reconnected. Elections do not depend on this timeout.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(15);
/// A link with less throughput is slow. This is about 1 Gbit/s, and below the speed of LZ4.
const FAST_BYTES_PER_SECOND: u64 = 128 * 1024 * 1024;
/// A shorter wait may have been for the CPU rather than for the link.
const WRITE_PAUSE_MIN: Duration = Duration::from_millis(2);
/// A smaller write fits into any socket buffer, so finishing at once does not show that the link is fast.
const SAMPLE_BYTES_MIN: usize = 64 * 1024;
/// Capacity that the encoding buffer keeps between batches.
const BUFFER_KEEP_BYTES: usize = 512 * 1024;

/// A message of this size is fragmented. It takes 35 ms at 1 Gbit/s.
const FRAGMENTED_BYTES_MIN: usize = 4 * 1024 * 1024;

/// The most messages of a bundle, and the largest one. Its receiver decodes none before all have arrived.
const BUNDLED_MAX: usize = 64;
const SHORT_BYTES_MAX: usize = 2 * 1024;

/// An allowance for the fields around a forwarded reply.
const REPLY_HEADER_BYTES: usize = 1024;

/// The frame that acknowledges a message between sites. It names no shard, so it is counted with the message.
const ACKNOWLEDGEMENT_BYTES: usize = 24;

/// By the shard that they go to, the encoded bytes of the messages between sites that metering has not taken yet.
pub type SiteBytes = Mutex<BTreeMap<ShardId, u64>>;

/// A connection to a peer, with the bytes that have yet to be written.
#[derive(Debug)]
pub struct Wire {
    writer: SharedStream,
    /// The protocol version agreed with the peer.
    version: u8,
    /// Whether the peer accepts frames above `OLD_MAX_BODY_BYTES`.
    pub takes_large_frames: bool,
    /// Whether the peer accepts fragments.
    pub takes_fragments: bool,
    /// Whether the link is fast or slow.
    pub link: Link,
    /// Counts the bytes that have been written.
    pub sent_bytes: Arc<AtomicU64>,
    /// Counts the part of them that sites exchange.
    pub site_bytes: Arc<SiteBytes>,
    buffer: Vec<u8>,
    /// The bytes of `buffer` that have been written.
    taken: usize,
    /// Frames that are being sent in fragments, and how many of their bytes have been.
    fragmented: Vec<u8>,
    fragmented_sent: usize,
}

impl Wire {
    pub fn new(writer: SharedStream, version: u8, link: Link) -> Wire {
        Wire {
            writer,
            version,
            takes_large_frames: false,
            takes_fragments: false,
            link,
            sent_bytes: Arc::default(),
            site_bytes: Arc::default(),
            buffer: Vec::new(),
            taken: 0,
            fragmented: Vec::new(),
            fragmented_sent: 0,
        }
    }

    /// Encodes messages and writes as much as the socket takes without waiting. `flush` writes the rest and reports any
    /// error.
    pub fn write(&mut self, messages: &[PeerMessage]) {
        let mut rest = messages;
        while let Some(first) = rest.first() {
            let may_bundle = rest.len() > 1 && takes_bundles(self.version) && !self.is_fragmenting();
            let short =
                if may_bundle { rest.iter().take(BUNDLED_MAX).take_while(|it| is_short(it)).count() } else { 0 };
            if short > 1 && encode_bundle(&mut self.buffer, &rest[..short], self.version, self.link).is_ok() {
                rest = &rest[short..];
            } else {
                self.encode_alone(first);
                rest = &rest[1..];
            }
        }
        if self.is_fragmenting() {
            self.fragmented_sent +=
                encode_fragment(&mut self.buffer, &self.fragmented[self.fragmented_sent..], self.link);
            if self.fragmented_sent == self.fragmented.len() {
                (self.fragmented, self.fragmented_sent) = (Vec::new(), 0);
            }
        }
        // TLS takes a large batch in parts.
        while self.taken < self.buffer.len() {
            let Ok(written @ 1..) = self.writer.try_write(&self.buffer[self.taken..]) else { return };
            self.taken += written;
        }
        self.written(Duration::ZERO);
    }

    fn encode_alone(&mut self, message: &PeerMessage) {
        let substitute = if self.takes_large_frames { None } else { for_old_release(message) };
        let message = substitute.as_ref().unwrap_or(message);
        let before = self.buffer.len() + self.fragmented.len();
        let is_large = || self.takes_fragments && size(message) >= FRAGMENTED_BYTES_MIN;
        if (self.is_fragmenting() || is_large()) && !is_control(message) {
            // Each fragment is compressed by itself.
            encode(message, self.version, Link::Fast, &mut self.fragmented);
        } else {
            encode(message, self.version, self.link, &mut self.buffer);
        }
        if let Some(shard) = site_shard(message) {
            let bytes = self.buffer.len() + self.fragmented.len() - before + ACKNOWLEDGEMENT_BYTES;
            *self.site_bytes.lock().entry(shard).or_default() += bytes as u64;
        }
    }

    /// Whether further fragments wait for the next `write`.
    pub fn is_fragmenting(&self) -> bool {
        !self.fragmented.is_empty()
    }

    /// Whether the latest batch has been written.
    pub fn is_flushed(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Waits until the latest batch has been written.
    ///
    /// # Errors
    /// The connection is broken, or makes no progress for `WRITE_TIMEOUT`.
    pub async fn flush(&mut self) -> Result<(), LinkError> {
        // Only this wait is timed. `write` never waits for the link, however long its system call takes.
        let began = clock::now();
        write_with_timeout(&mut self.writer, &self.buffer[self.taken..], WRITE_TIMEOUT).await?;
        if !self.is_flushed() {
            self.written(clock::now().since(began));
        }
        Ok(())
    }

    fn written(&mut self, waited: Duration) {
        self.link = classify(self.link, self.buffer.len(), waited);
        self.sent_bytes.fetch_add(self.buffer.len() as u64, Relaxed);
        self.taken = 0;
        self.buffer.clear();
        if self.buffer.capacity() > BUFFER_KEEP_BYTES {
            self.buffer = Vec::new();
        }
    }
}

/// Writes everything. Fails if no byte is written for `limit`; the total time is unbounded.
async fn write_with_timeout(
    writer: &mut (impl AsyncWrite + Unpin),
    mut rest: &[u8],
    limit: Duration,
) -> Result<(), LinkError> {
    while !rest.is_empty() {
        match tokio::time::timeout(limit, writer.write(rest)).await {
            Ok(Ok(0)) => return Err(LinkError::Closed),
            Ok(Ok(written)) => rest = &rest[written..],
            Ok(Err(error)) => return Err(error.into()),
            Err(_) => return Err(LinkError::WriteTimeout),
        }
    }
    Ok(())
}

/// Classifies the link by one write. An inconclusive write keeps the class `before`.
fn classify(before: Link, bytes: usize, took: Duration) -> Link {
    let fast = Duration::from_micros(bytes as u64 * 1_000_000 / FAST_BYTES_PER_SECOND);
    if took > WRITE_PAUSE_MIN.max(fast) {
        Link::Slow
    } else if bytes >= SAMPLE_BYTES_MIN {
        Link::Fast
    } else {
        before
    }
}

/// The answer in place of a reply that does not fit into a frame.
fn too_large(id: u64) -> PeerMessage {
    let fault = Fault::TooLarge("the reply is too large to be forwarded; connect to the shard's leader");
    PeerMessage::ForwardReply { id, outcome: ForwardedReply::Failed(fault) }
}

/// The substitute for a reply that would make a peer with the smaller frame limit close the link.
fn for_old_release(message: &PeerMessage) -> Option<PeerMessage> {
    let PeerMessage::ForwardReply { id, outcome: ForwardedReply::Done(reply, _) } = message else { return None };
    (reply.size_bytes() > OLD_MAX_BODY_BYTES - REPLY_HEADER_BYTES).then(|| too_large(*id))
}

/// Whether a message is of a frequent kind, and so short that a frame of its own would cost more than its bytes.
fn is_short(message: &PeerMessage) -> bool {
    matches!(message, PeerMessage::Raft { .. } | PeerMessage::Forward { .. } | PeerMessage::ForwardReply { .. })
        && size(message) <= SHORT_BYTES_MAX
        && site_shard(message).is_none()
}

/// The receiver of a message between sites. Such a message is never bundled, so that its size is known.
fn site_shard(message: &PeerMessage) -> Option<ShardId> {
    let PeerMessage::Forward { request, .. } = message else { return None };
    matches!(request.work, Work::Control(Control::Site(_))).then_some(request.shard)
}

/// Appends an encoded message. A reply that is too large for a frame becomes an error, so that its waiter gets an
/// answer. Request limits keep all other messages small enough.
fn encode(message: &PeerMessage, version: u8, link: Link, buffer: &mut Vec<u8>) {
    let Err(error) = encode_for(buffer, message, version, link) else { return };
    if let PeerMessage::ForwardReply { id, .. } = message
        && encode_for(buffer, &too_large(*id), version, link).is_ok()
    {
        return;
    }
    tracing::error!(%error, "a message for a peer cannot be encoded");
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt;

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
            assert_eq!(classify(before, bytes, took), expected, "{bytes} bytes in {took:?} on a {before:?} link");
        }
    }

    #[tokio::test]
    async fn a_write_times_out_only_without_progress() {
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
        let (written, ()) = tokio::join!(write_with_timeout(&mut writer, &[7; PIECES + 1], LIMIT), slowly);
        assert!(written.is_ok() && clock::now().since(began) > LIMIT, "{written:?}");
        let stuck = write_with_timeout(&mut writer, &[7], LIMIT).await;
        assert!(matches!(stuck, Err(LinkError::WriteTimeout)), "{stuck:?}");
    }
}
