//! Messages to the leader of the system shard, and its answers. Tags are never reused.

use crate::chain::{Position, Record};
use crate::checkpoint::{Checkpoint, PublicKey, SEED_BYTES};
use crate::event::Event;
use crate::text::Hex;
use bytes::Bytes;
use std::fmt;
use stdx::WallMs;
use stdx::codec::{DecodeError, Put, Reader};

/// What a node asks of the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    /// Appends a batch, unless it was appended before.
    Append(Batch),
    /// Asks for a [`Page`].
    Read {
        /// Which blocks it holds; none without a cursor.
        cursor: Option<Cursor>,
        /// Asks for a checkpoint too. The log adopts this key and cluster name if it has none yet.
        sign: Option<(Seed, String)>,
    },
}

/// Events of one process, in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Batch {
    /// A random number that identifies the process.
    pub writer: u64,
    /// Counts the writer's batches from 1. One is sent only when those before it are committed.
    pub number: u64,
    /// The encoded events, each preceded by its length.
    pub events: Bytes,
}

/// Where a page begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cursor {
    /// Forwards, from the block that holds the next record after `seq`.
    After {
        /// A sequence number.
        seq: u64,
        /// Leading blocks whose events are all older than this are skipped.
        since: WallMs,
    },
    /// Backwards, from the block that holds the record before this sequence number.
    Before(u64),
}

/// An Ed25519 private key.
#[derive(Clone, PartialEq, Eq)]
pub struct Seed(pub [u8; SEED_BYTES]);

impl fmt::Debug for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Seed(..)")
    }
}

/// Consecutive records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Block {
    /// The position before its first record.
    pub previous: Position,
    /// No event in it or before it is newer than this.
    pub newest: WallMs,
    /// The encoded events, each preceded by its length.
    pub events: Bytes,
}

/// The state of the log, and some of its blocks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page {
    /// The last record that retention has removed, or 0.
    pub base_seq: u64,
    /// The last record.
    pub head_seq: u64,
    /// The size of the log.
    pub bytes: u64,
    /// In the order of the cursor.
    pub blocks: Vec<Block>,
    /// A checkpoint of this state and the public key, if they were asked for.
    pub signed: Option<(Checkpoint, PublicKey)>,
}

const APPEND: u8 = 1;
const READ: u8 = 2;

impl Message {
    /// The bytes between nodes.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        match self {
            Message::Append(Batch { writer, number, events }) => {
                out.put_u8(APPEND);
                out.put_u64(*writer);
                out.put_varint(*number);
                out.put_bytes(events);
            }
            Message::Read { cursor, sign } => {
                out.put_u8(READ);
                let (tag, seq, since) = match *cursor {
                    None => (0, 0, 0),
                    Some(Cursor::After { seq, since }) => (1, seq, since.0),
                    Some(Cursor::Before(seq)) => (2, seq, 0),
                };
                out.put_u8(tag);
                out.put_varint(seq);
                out.put_varint(since);
                sign.iter().for_each(|signer| put_signer(signer, &mut out));
            }
        }
        out.into()
    }

    /// Reads what `encode` wrote.
    ///
    /// # Errors
    /// The message is malformed, or of a later release.
    pub fn decode(bytes: Bytes) -> Result<Message, DecodeError> {
        let mut r = Reader::new(bytes);
        let message = match r.u8()? {
            APPEND => Message::Append(Batch { writer: r.u64()?, number: r.varint()?, events: r.bytes()? }),
            READ => {
                let cursor = match (r.u8()?, r.varint()?, r.varint()?) {
                    (0, ..) => None,
                    (1, seq, since) => Some(Cursor::After { seq, since: WallMs(since) }),
                    (2, seq, _) => Some(Cursor::Before(seq)),
                    _ => return Err(DecodeError::Malformed("audit cursor")),
                };
                Message::Read { cursor, sign: (r.remaining() > 0).then(|| read_signer(&mut r)).transpose()? }
            }
            _ => return Err(DecodeError::Malformed("kind of audit message")),
        };
        r.finish().map(|()| message)
    }
}

pub(crate) fn put_signer((seed, cluster): &(Seed, String), out: &mut Vec<u8>) {
    out.extend_from_slice(&seed.0);
    out.put_bytes(cluster.as_bytes());
}

pub(crate) fn read_signer(r: &mut Reader) -> Result<(Seed, String), DecodeError> {
    Ok((Seed(Hex::read(r)?.0), String::from_utf8_lossy(&r.bytes()?).into_owned()))
}

impl Block {
    /// Decodes its records and computes their hashes.
    ///
    /// # Errors
    /// The block is malformed.
    pub fn records(&self) -> Result<Vec<Record>, DecodeError> {
        let (mut r, mut position, mut records) = (Reader::new(self.events.clone()), self.previous, Vec::new());
        while r.remaining() > 0 {
            let encoded = r.bytes()?;
            position = position.next(&encoded);
            records.push(Record { position, event: Event::decode(encoded)? });
        }
        Ok(records)
    }
}

impl Page {
    /// The bytes between nodes.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        for number in [self.base_seq, self.head_seq, self.bytes, self.blocks.len() as u64] {
            out.put_varint(number);
        }
        for block in &self.blocks {
            block.previous.put(&mut out);
            out.put_varint(block.newest.0);
            out.put_bytes(&block.events);
        }
        if let Some((checkpoint, key)) = &self.signed {
            out.put_bytes(checkpoint.to_json().as_bytes());
            out.extend_from_slice(&key.0);
        }
        out.into()
    }

    /// Reads what `encode` wrote.
    ///
    /// # Errors
    /// The page is malformed.
    pub fn decode(bytes: Bytes) -> Result<Page, DecodeError> {
        let mut r = Reader::new(bytes);
        let (base_seq, head_seq, bytes) = (r.varint()?, r.varint()?, r.varint()?);
        let mut blocks = Vec::new();
        for _ in 0..r.varint()? {
            blocks.push(Block { previous: Position::read(&mut r)?, newest: WallMs(r.varint()?), events: r.bytes()? });
        }
        let mut signed = None;
        if r.remaining() > 0 {
            let checkpoint = serde_json::from_slice(&r.bytes()?).map_err(|_| DecodeError::Malformed("checkpoint"))?;
            signed = Some((checkpoint, Hex::read(&mut r)?));
        }
        r.finish().map(|()| Page { base_seq, head_seq, bytes, blocks, signed })
    }
}
