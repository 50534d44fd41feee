//! The values of `consensus`.

use super::wire::{Wire, from_zigzag};
use bytes::Bytes;
use consensus::{Entry, EntryKind, Membership, Message, MessageKind, SnapshotMeta};
use stdx::codec::{DecodeError, Put, Reader, take_varints};
use stdx::{NodeId, ShardId};

const REJECT: u8 = 1;
const HAS_SNAPSHOT: u8 = 2;
const PAIR: u8 = 4;

/// The encodings of the most frequent lengths.
const EMPTY: &[u8] = &[0];
const ONE: &[u8] = &[1];
/// The end of a message with neither a context nor entries.
const NO_PAYLOAD: &[u8] = &[0, 0];

const ENTRY_NORMAL: u8 = 1;
const ENTRY_MEMBERSHIP: u8 = 2;

impl Wire for Box<Message> {
    fn put(&self, out: &mut Vec<u8>) {
        let flags = [(self.reject, REJECT), (self.snapshot.is_some(), HAS_SNAPSHOT), (self.pair, PAIR)];
        out.extend_from_slice(&[self.kind as u8, flags.into_iter().map(|(set, flag)| u8::from(set) * flag).sum()]);
        let Message { from, to, term, log_term, index, commit, commit_term, reject_hint, .. } = **self;
        put_small([from.0, to.0, term, log_term], out);
        index.put(out);
        commit.put(out);
        put_small([commit_term, reject_hint], out);
        self.priority.put(out);
        self.sent_at.put(out);
        if self.context.is_empty() {
            out.put_u8(0)
        } else {
            self.context.put(out)
        }
        self.entries.put(out);
        if let Some(snapshot) = &self.snapshot {
            snapshot.put(out);
        }
    }

    #[inline]
    fn read(r: &mut Reader) -> Result<Box<Message>, DecodeError> {
        let (mut message, has_snapshot) = r.read_with(take_numbers)?;
        if !r.skip_if(EMPTY) {
            message.context = Bytes::read(r)?;
        }
        if r.skip_if(ONE) {
            message.entries = vec![Entry::read(r)?];
        } else if !r.skip_if(EMPTY) {
            message.entries = Vec::read(r)?;
        }
        if has_snapshot {
            message.snapshot = Some(Box::new(SnapshotMeta::read(r)?));
        }
        Ok(message)
    }
}

/// Appends numbers that usually take one byte each.
#[inline(always)]
fn put_small<const N: usize>(numbers: [u64; N], out: &mut Vec<u8>) {
    if numbers.iter().fold(0, |all, number| all | number) < 0x80 {
        out.extend_from_slice(&numbers.map(|number| number as u8));
    } else {
        numbers.iter().for_each(|number| number.put(out));
    }
}

/// Takes the fields before a message's context, and whether it has a snapshot. It fills the box in place, because a message is too large
/// to be moved cheaply.
#[inline(always)]
fn take_numbers(bytes: &mut &[u8]) -> Result<(Box<Message>, bool), DecodeError> {
    let &[tag, flags, ref rest @ ..] = *bytes else { return Err(DecodeError::Truncated) };
    let kind = message_kind(tag)?;
    if flags & !(REJECT | HAS_SNAPSHOT | PAIR) != 0 {
        return Err(DecodeError::Malformed("flags of a Raft message"));
    }
    *bytes = rest;
    let [from, to, term, log_term] = take_small(bytes)?;
    let [index, commit] = take_varints(bytes)?;
    let [commit_term, reject_hint] = take_small(bytes)?;
    let [priority, sent_at] = take_varints(bytes)?;
    let (reject, pair, priority) = (flags & REJECT != 0, flags & PAIR != 0, from_zigzag(priority));
    let plain = Message::new(kind, NodeId(from), NodeId(to), term);
    let message = Box::write(
        Box::new_uninit(),
        Message { log_term, index, commit, commit_term, reject, reject_hint, priority, sent_at, pair, ..plain },
    );
    Ok((message, flags & HAS_SNAPSHOT != 0))
}

/// The inverse of `put_small`.
#[inline(always)]
fn take_small<const N: usize>(bytes: &mut &[u8]) -> Result<[u64; N], DecodeError> {
    match bytes.split_first_chunk::<N>() {
        Some((small, rest)) if small.is_ascii() => {
            *bytes = rest;
            Ok(small.map(u64::from))
        }
        _ => take_varints(bytes),
    }
}

/// Decodes the body of a message without a payload, such as an acknowledgement, which needs no share of the receive buffer. `None` for any
/// other body.
#[inline]
pub(super) fn decode_without_payload(body: &[u8]) -> Option<(ShardId, Box<Message>)> {
    let mut numbers = body.strip_suffix(NO_PAYLOAD)?;
    let [shard] = take_varints(&mut numbers).ok()?;
    let (message, has_snapshot) = take_numbers(&mut numbers).ok()?;
    (numbers.is_empty() && !has_snapshot).then_some((ShardId(shard.try_into().ok()?), message))
}

/// The kind whose wire tag is its value in `consensus`.
fn message_kind(tag: u8) -> Result<MessageKind, DecodeError> {
    const KINDS: [MessageKind; 15] = [
        MessageKind::Append,
        MessageKind::AppendResponse,
        MessageKind::RequestVote,
        MessageKind::RequestVoteResponse,
        MessageKind::Snapshot,
        MessageKind::Heartbeat,
        MessageKind::HeartbeatResponse,
        MessageKind::TimeoutNow,
        MessageKind::RequestPreVote,
        MessageKind::RequestPreVoteResponse,
        MessageKind::TransferLeader,
        MessageKind::Joining,
        MessageKind::Leaving,
        MessageKind::Released,
        MessageKind::Repair,
    ];
    KINDS.into_iter().find(|k| *k as u8 == tag).ok_or(DecodeError::Malformed("kind of a Raft message"))
}

impl Wire for Entry {
    #[inline(always)]
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u8(match self.kind {
            EntryKind::Normal => ENTRY_NORMAL,
            EntryKind::Membership => ENTRY_MEMBERSHIP,
        });
        self.term.put(out);
        self.index.put(out);
        self.data.put(out);
    }

    #[inline(always)]
    fn read(r: &mut Reader) -> Result<Entry, DecodeError> {
        let kind = match r.u8()? {
            ENTRY_NORMAL => EntryKind::Normal,
            ENTRY_MEMBERSHIP => EntryKind::Membership,
            _ => return Err(DecodeError::Malformed("kind of an entry")),
        };
        let [term, index] = r.varints()?;
        Ok(Entry { kind, term, index, data: r.bytes()? })
    }
}

impl Wire for SnapshotMeta {
    fn put(&self, out: &mut Vec<u8>) {
        self.index.put(out);
        self.term.put(out);
        self.membership.put(out);
    }

    fn read(r: &mut Reader) -> Result<SnapshotMeta, DecodeError> {
        Ok(SnapshotMeta { index: r.varint()?, term: r.varint()?, membership: Membership::read(r)? })
    }
}

impl Wire for Membership {
    fn put(&self, out: &mut Vec<u8>) {
        self.voters.put(out);
        self.learners.put(out);
        self.voters_outgoing.put(out);
        self.learners_next.put(out);
        self.auto_leave.put(out);
    }

    fn read(r: &mut Reader) -> Result<Membership, DecodeError> {
        Ok(Membership {
            voters: Vec::read(r)?,
            learners: Vec::read(r)?,
            voters_outgoing: Vec::read(r)?,
            learners_next: Vec::read(r)?,
            auto_leave: bool::read(r)?,
        })
    }
}
