//! Messages as frames.

use super::frame::{Frame, FrameError, Link, MAX_BODY_BYTES, check_frame, encode_frame};
use super::hello::{OLDEST_VERSION, PROTOCOL_VERSION};
use super::raft::decode_without_payload;
use super::wire::Wire;
use bytes::{Bytes, BytesMut};
use cluster::{
    Changes, ClientMessage, Eligibility, ForwardedReply, HealthSample, Pause, PeerMessage, Publication, ReadMarks,
    Request, SnapshotChunk, SnapshotId, Unblock,
};
use command::{ChangedKeys, SessionId};
use consensus::{Message, SnapshotMeta};
use std::sync::Arc;
use stdx::codec::{DecodeError, Put, Reader};
use stdx::{NodeId, ShardId};

/// Wire tags of messages, the kind in the header: never reuse one. 0 is the Hello.
mod tag {
    pub(super) const RAFT: u8 = 1;
    pub(super) const LIVENESS: u8 = 2;
    pub(super) const HIBERNATE: u8 = 3;
    pub(super) const MAP_WANTED: u8 = 4;
    pub(super) const MAP: u8 = 5;
    pub(super) const FORWARD: u8 = 6;
    pub(super) const FORWARD_REPLY: u8 = 7;
    pub(super) const SESSION_CLOSED: u8 = 8;
    pub(super) const SNAPSHOT_OFFER: u8 = 9;
    pub(super) const SNAPSHOT_FETCH: u8 = 10;
    pub(super) const SNAPSHOT_DATA: u8 = 11;
    pub(super) const SNAPSHOT_GONE: u8 = 12;
    pub(super) const SNAPSHOT_DONE: u8 = 13;
    pub(super) const UNBLOCK: u8 = 14;
    pub(super) const PUBLISH: u8 = 15;
    pub(super) const USERS_WANTED: u8 = 16;
    pub(super) const USERS: u8 = 17;
    pub(super) const LISTEN: u8 = 18;
    pub(super) const DEAF: u8 = 19;
    pub(super) const CHANGED: u8 = 20;
    pub(super) const PAUSE: u8 = 21;
    /// Sent only from `Feature::OneServer` on.
    pub(super) const CLIENTS: u8 = 30;
    // 31 is a fragment, and 32 a bundle.
    /// Sent only from `Feature::Backups` on.
    pub(super) const BACKUP: u8 = 40;
    /// Sent only for namespaces that need `Feature::Namespaces`.
    pub(super) const PAUSE_NAMESPACE: u8 = 22;
    pub(super) const MAP_DELTA_WANTED: u8 = 23;
    pub(super) const MAP_DELTA: u8 = 24;
    pub(super) const SCRIPT_RUNNING: u8 = 27;
    pub(super) const DIRECTORY: u8 = 28;
    /// Sent only from `Feature::TransactionalMessages` on.
    pub(super) const PUBLISHING: u8 = 29;
}

/// The version that added health samples to heartbeats, and two kinds of ineligibility. All other bodies keep the layout and the number
/// of version 1.
const WITH_HEALTH: u8 = 2;
/// The version that added read marks to heartbeats, and the log index to replies.
const WITH_INDEXES: u8 = 3;
/// The version that added map deltas, heartbeats without round trips, and filter leases for pub/sub.
const WITH_DELTAS: u8 = 4;
/// The version that added clocks to heartbeats, and announcements of long scripts.
const WITH_CLOCKS: u8 = 5;
/// The version that added the records of data directories.
const WITH_DIRECTORIES: u8 = 6;
/// The version that added bundles.
pub(super) const WITH_BUNDLES: u8 = 6;

/// Appends the frame of `message` to `out`; frames may follow each other in one buffer.
///
/// # Errors
/// `TooLarge`: the message cannot be sent at all. `out` is then as before.
pub fn encode_into(out: &mut Vec<u8>, message: &PeerMessage) -> Result<(), FrameError> {
    encode_for(out, message, PROTOCOL_VERSION, Link::Slow)
}

/// The same for a peer with the agreed version `spoken`, omitting fields and messages that it does not know. Large messages are
/// compressed only for a slow link.
///
/// # Errors
/// As for `encode_into`.
pub fn encode_for(out: &mut Vec<u8>, message: &PeerMessage, spoken: u8, link: Link) -> Result<(), FrameError> {
    if spoken < WITH_DELTAS && matches!(message, PeerMessage::MapDeltaWanted { .. }) {
        return encode_for(out, &PeerMessage::MapWanted, spoken, link);
    }
    let version = version_for(message, spoken);
    if version > spoken {
        return Ok(());
    }
    encode_frame(out, version, kind(message), link, |body| put_body(message, version, body))
}

/// The version in which a message's body is encoded. It exceeds `spoken` if the peer does not know the message.
pub(super) fn version_for(message: &PeerMessage, spoken: u8) -> u8 {
    match message {
        PeerMessage::Liveness { .. } => spoken,
        PeerMessage::ForwardReply { outcome: ForwardedReply::Done(_, 1..), .. } if spoken >= WITH_INDEXES => {
            WITH_INDEXES
        }
        PeerMessage::MapDeltaWanted { .. } | PeerMessage::MapDelta { .. } => WITH_DELTAS,
        PeerMessage::Clients(ClientMessage::Filter(_)) => WITH_DELTAS,
        PeerMessage::ScriptRunning { .. } => WITH_CLOCKS,
        PeerMessage::Directory { .. } => WITH_DIRECTORIES,
        _ => OLDEST_VERSION,
    }
}

/// The next message of `buffer`, whose bytes are taken out; `None` when more bytes are needed.
///
/// # Errors
/// The link has lost its framing and must be closed.
#[inline]
pub fn decode(buffer: &mut BytesMut) -> Result<Option<PeerMessage>, FrameError> {
    let versions = OLDEST_VERSION..=PROTOCOL_VERSION;
    let Some(header) = check_frame(buffer, versions, MAX_BODY_BYTES)? else { return Ok(None) };
    if header.kind == tag::RAFT
        && let Some((shard, message)) = header.take_with(buffer, decode_without_payload)
    {
        return Ok(Some(PeerMessage::Raft { shard, message }));
    }
    let Frame { version, kind, body } = header.take_frame(buffer, MAX_BODY_BYTES)?;
    decode_body(version, kind, &mut Reader::new(body), 0).map(Some)
}

/// Decodes the body that ends where `r` has `rest` bytes left.
#[inline(always)]
pub(super) fn decode_body(version: u8, kind: u8, r: &mut Reader, rest: usize) -> Result<PeerMessage, FrameError> {
    if kind != tag::RAFT {
        let body = r.take(r.remaining() - rest).map_err(|error| FrameError::Malformed { kind, error })?;
        return decode_other(version, kind, body);
    }
    let malformed = |error| FrameError::Malformed { kind, error };
    let (shard, message) = raft(r).map_err(malformed)?;
    match r.remaining().checked_sub(rest) {
        Some(0) => Ok(PeerMessage::Raft { shard, message }),
        Some(trailing) => Err(malformed(DecodeError::Trailing(trailing))),
        None => Err(malformed(DecodeError::Truncated)),
    }
}

fn raft(r: &mut Reader) -> Result<(ShardId, Box<Message>), DecodeError> {
    Wire::read(r)
}

fn decode_other(version: u8, kind: u8, body: Bytes) -> Result<PeerMessage, FrameError> {
    let mut r = Reader::new(body);
    let malformed = |error| FrameError::Malformed { kind, error };
    // The frequent kinds are decoded apart from the many others, whose function has a large stack frame.
    let message = match kind {
        tag::FORWARD => forwarded(&mut r),
        tag::FORWARD_REPLY => forwarded_reply(version, &mut r),
        _ => take_body(kind, version, &mut r).transpose().ok_or(FrameError::UnexpectedKind(kind))?,
    };
    let message = message.map_err(malformed)?;
    r.finish().map_err(malformed)?;
    Ok(message)
}

#[inline(always)]
fn forwarded_reply(version: u8, r: &mut Reader) -> Result<PeerMessage, DecodeError> {
    let (id, mut outcome) = (u64::read(r)?, ForwardedReply::read(r)?);
    if let (ForwardedReply::Done(_, index), WITH_INDEXES..) = (&mut outcome, version) {
        *index = u64::read(r)?;
    }
    Ok(PeerMessage::ForwardReply { id, outcome })
}

pub(super) fn kind(message: &PeerMessage) -> u8 {
    match message {
        PeerMessage::Raft { .. } => tag::RAFT,
        PeerMessage::Liveness { .. } => tag::LIVENESS,
        PeerMessage::Hibernate { .. } => tag::HIBERNATE,
        PeerMessage::MapWanted => tag::MAP_WANTED,
        PeerMessage::Map { .. } => tag::MAP,
        PeerMessage::MapDeltaWanted { .. } => tag::MAP_DELTA_WANTED,
        PeerMessage::MapDelta { .. } => tag::MAP_DELTA,
        PeerMessage::Forward { .. } | PeerMessage::UnknownRequest { .. } => tag::FORWARD,
        PeerMessage::ForwardReply { .. } => tag::FORWARD_REPLY,
        PeerMessage::SessionClosed { .. } => tag::SESSION_CLOSED,
        PeerMessage::SnapshotOffer { .. } => tag::SNAPSHOT_OFFER,
        PeerMessage::SnapshotFetch { .. } => tag::SNAPSHOT_FETCH,
        PeerMessage::SnapshotData { .. } => tag::SNAPSHOT_DATA,
        PeerMessage::SnapshotGone { .. } => tag::SNAPSHOT_GONE,
        PeerMessage::SnapshotDone { .. } => tag::SNAPSHOT_DONE,
        PeerMessage::Unblock { .. } => tag::UNBLOCK,
        PeerMessage::ScriptRunning { .. } => tag::SCRIPT_RUNNING,
        PeerMessage::Publishing { .. } => tag::PUBLISHING,
        PeerMessage::Directory { .. } => tag::DIRECTORY,
        PeerMessage::Publish(_) => tag::PUBLISH,
        PeerMessage::UsersWanted => tag::USERS_WANTED,
        PeerMessage::Users { .. } => tag::USERS,
        PeerMessage::TrackingOn => tag::LISTEN,
        PeerMessage::TrackingOff => tag::DEAF,
        PeerMessage::Changed(_) => tag::CHANGED,
        PeerMessage::Backup(_) => tag::BACKUP,
        PeerMessage::Clients(_) => tag::CLIENTS,
        PeerMessage::Pause(Pause { namespace: None, .. }) => tag::PAUSE,
        PeerMessage::Pause(_) => tag::PAUSE_NAMESPACE,
    }
}

pub(super) fn put_body(message: &PeerMessage, version: u8, out: &mut Vec<u8>) {
    match message {
        PeerMessage::Raft { shard, message } => {
            shard.put(out);
            message.put(out);
        }
        PeerMessage::Liveness {
            sent_at,
            echo,
            leading,
            full,
            map_version,
            users_version,
            eligibility,
            held_us,
            health_sample,
            omits_round_trips,
            marks,
            clocks,
        } => {
            sent_at.put(out);
            echo.put(out);
            leading.put(out);
            full.put(out);
            map_version.put(out);
            users_version.put(out);
            if version < WITH_HEALTH {
                match eligibility {
                    Eligibility::Stalled | Eligibility::Impaired => Eligibility::Ineligible.put(out),
                    known => known.put(out),
                }
                return;
            }
            eligibility.put(out);
            held_us.put(out);
            if version >= WITH_DELTAS {
                omits_round_trips.put(out);
            }
            put_health(health_sample.as_deref(), *omits_round_trips && version >= WITH_DELTAS, out);
            if version >= WITH_INDEXES {
                marks.applied.put(out);
                marks.wanted.put(out);
            }
            if version >= WITH_CLOCKS {
                clocks.put(out);
            }
        }
        PeerMessage::Hibernate { shards } => shards.put(out),
        PeerMessage::MapWanted | PeerMessage::UsersWanted | PeerMessage::TrackingOn | PeerMessage::TrackingOff => {}
        PeerMessage::Map { json: bytes } | PeerMessage::Users { encoded: bytes } => bytes.put(out),
        PeerMessage::MapDeltaWanted { since } => since.put(out),
        PeerMessage::MapDelta { json: bytes } | PeerMessage::Directory { record: bytes } => bytes.put(out),
        PeerMessage::Forward { id, request } => {
            id.put(out);
            request.put(out);
        }
        PeerMessage::UnknownRequest { id } => id.put(out),
        PeerMessage::ForwardReply { id, outcome } => {
            id.put(out);
            outcome.put(out);
            if let (ForwardedReply::Done(_, index), WITH_INDEXES..) = (outcome, version) {
                index.put(out);
            }
        }
        PeerMessage::SessionClosed { session } => session.put(out),
        PeerMessage::SnapshotOffer { shard, id, meta, stamp_ms, message } => {
            (*shard, id.0, *stamp_ms).put(out);
            meta.put(out);
            message.put(out);
        }
        PeerMessage::SnapshotFetch { shard, id, after, max_bytes } => {
            (*shard, id.0, *max_bytes).put(out);
            after.put(out);
        }
        PeerMessage::SnapshotData { shard, id, after, chunk } => {
            (*shard, id.0).put(out);
            after.put(out);
            chunk.put(out);
        }
        PeerMessage::SnapshotGone { shard, id } => (*shard, id.0).put(out),
        PeerMessage::SnapshotDone { shard, id, node, installed } => {
            (*shard, id.0).put(out);
            node.put(out);
            installed.put(out);
        }
        PeerMessage::Unblock { shard, session, number, how } => {
            (*shard, *number).put(out);
            session.put(out);
            how.put(out);
        }
        PeerMessage::ScriptRunning { shard } | PeerMessage::Publishing { shard } => shard.put(out),
        PeerMessage::Publish(publication) => publication.put(out),
        PeerMessage::Backup(message) => message.put(out),
        PeerMessage::Clients(message) => message.put(out),
        PeerMessage::Changed(changes) => {
            changes.namespace.put(out);
            match &changes.keys {
                ChangedKeys::Listed(keys) => Some(keys.clone()),
                ChangedKeys::Unknown => None,
                ChangedKeys::Flushed => Some(Vec::new()),
            }
            .put(out);
        }
        PeerMessage::Pause(Pause { namespace, stamp, everything, left_ms }) => {
            namespace.iter().for_each(|namespace| namespace.put(out));
            stamp.put(out);
            everything.put(out);
            left_ms.put(out);
        }
    }
}

/// The message of a body of a rarer kind; `None` for a kind that does not exist.
#[inline(never)]
fn take_body(kind: u8, version: u8, r: &mut Reader) -> Result<Option<PeerMessage>, DecodeError> {
    let has_health = version >= WITH_HEALTH;
    Ok(Some(match kind {
        tag::LIVENESS => PeerMessage::Liveness {
            sent_at: u64::read(r)?,
            echo: u64::read(r)?,
            leading: Vec::read(r)?,
            full: bool::read(r)?,
            map_version: u64::read(r)?,
            users_version: u64::read(r)?,
            eligibility: Eligibility::read(r)?,
            held_us: if has_health { Option::read(r)? } else { None },
            omits_round_trips: version >= WITH_DELTAS && bool::read(r)?,
            health_sample: if has_health { take_health(r)? } else { None },
            marks: if version >= WITH_INDEXES {
                Box::new(ReadMarks { applied: Vec::read(r)?, wanted: Vec::read(r)? })
            } else {
                Box::default()
            },
            clocks: if version >= WITH_CLOCKS { Option::read(r)? } else { None },
        },
        tag::HIBERNATE => PeerMessage::Hibernate { shards: Vec::read(r)? },
        tag::MAP_WANTED => PeerMessage::MapWanted,
        tag::MAP => PeerMessage::Map { json: Bytes::read(r)? },
        tag::MAP_DELTA_WANTED => PeerMessage::MapDeltaWanted { since: u64::read(r)? },
        tag::MAP_DELTA => PeerMessage::MapDelta { json: Bytes::read(r)? },
        tag::USERS_WANTED => PeerMessage::UsersWanted,
        tag::USERS => PeerMessage::Users { encoded: Bytes::read(r)? },
        tag::SESSION_CLOSED => PeerMessage::SessionClosed { session: SessionId::read(r)? },
        tag::SNAPSHOT_OFFER => {
            let (shard, id, stamp_ms) = Wire::read(r)?;
            let (meta, message) = (Box::new(SnapshotMeta::read(r)?), Wire::read(r)?);
            PeerMessage::SnapshotOffer { shard, id: SnapshotId(id), meta, stamp_ms, message }
        }
        tag::SNAPSHOT_FETCH => {
            let (shard, id, max_bytes) = Wire::read(r)?;
            PeerMessage::SnapshotFetch { shard, id: SnapshotId(id), after: Option::read(r)?, max_bytes }
        }
        tag::SNAPSHOT_DATA => {
            let (shard, id) = Wire::read(r)?;
            let (after, chunk) = (Option::read(r)?, SnapshotChunk::read(r)?);
            PeerMessage::SnapshotData { shard, id: SnapshotId(id), after, chunk }
        }
        tag::SNAPSHOT_GONE => {
            let (shard, id) = Wire::read(r)?;
            PeerMessage::SnapshotGone { shard, id: SnapshotId(id) }
        }
        tag::SNAPSHOT_DONE => {
            let (shard, id) = Wire::read(r)?;
            let (node, installed) = (NodeId::read(r)?, bool::read(r)?);
            PeerMessage::SnapshotDone { shard, id: SnapshotId(id), node, installed }
        }
        tag::UNBLOCK => {
            let (shard, number) = Wire::read(r)?;
            PeerMessage::Unblock { shard, number, session: SessionId::read(r)?, how: Unblock::read(r)? }
        }
        tag::PUBLISH => PeerMessage::Publish(Publication::read(r)?),
        tag::DIRECTORY => PeerMessage::Directory { record: Bytes::read(r)? },
        tag::SCRIPT_RUNNING => PeerMessage::ScriptRunning { shard: ShardId::read(r)? },
        tag::PUBLISHING => PeerMessage::Publishing { shard: ShardId::read(r)? },
        tag::LISTEN => PeerMessage::TrackingOn,
        tag::DEAF => PeerMessage::TrackingOff,
        tag::BACKUP => PeerMessage::Backup(Wire::read(r)?),
        tag::CLIENTS => PeerMessage::Clients(Wire::read(r)?),
        tag::CHANGED => {
            let namespace = u32::read(r)?;
            let keys = match Option::<Vec<_>>::read(r)? {
                None => ChangedKeys::Unknown,
                Some(keys) if keys.is_empty() => ChangedKeys::Flushed,
                Some(keys) => ChangedKeys::Listed(keys),
            };
            PeerMessage::Changed(Changes { namespace, keys })
        }
        tag::PAUSE | tag::PAUSE_NAMESPACE => {
            let namespace = if kind == tag::PAUSE { None } else { Some(u32::read(r)?) };
            PeerMessage::Pause(Pause {
                namespace,
                stamp: u64::read(r)?,
                everything: bool::read(r)?,
                left_ms: u64::read(r)?,
            })
        }
        _ => return Ok(None),
    }))
}

fn put_health(health_sample: Option<&HealthSample>, omits_round_trips: bool, out: &mut Vec<u8>) {
    health_sample.is_some().put(out);
    let Some(HealthSample { sync_us, free_bytes, reaches }) = health_sample else { return };
    (*sync_us, *free_bytes).put(out);
    let count = if omits_round_trips { 0 } else { reaches.len() };
    out.put_varint(count as u64);
    reaches.iter().take(count).for_each(|(node, us)| (*node, *us).put(out));
}

fn take_health(r: &mut Reader) -> Result<Option<Arc<HealthSample>>, DecodeError> {
    if !bool::read(r)? {
        return Ok(None);
    }
    let (sync_us, free_bytes) = Wire::read(r)?;
    let reaches: Vec<(NodeId, Option<u64>)> = Vec::read(r)?;
    Ok(Some(Arc::new(HealthSample { sync_us, free_bytes, reaches: Arc::new(reaches.into_iter().collect()) })))
}

/// A forwarded request, or `UnknownRequest` if only a later version can decode it. The checksum is valid, so that is not damage.
#[inline(never)]
fn forwarded(r: &mut Reader) -> Result<PeerMessage, DecodeError> {
    let id = u64::read(r)?;
    if let Ok(request) = Request::read(r).map(Box::new)
        && r.remaining() == 0
    {
        return Ok(PeerMessage::Forward { id, request });
    }
    r.take(r.remaining())?;
    Ok(PeerMessage::UnknownRequest { id })
}

impl Wire for Publication {
    fn put(&self, out: &mut Vec<u8>) {
        self.namespace.put(out);
        self.sharded.put(out);
        self.channel.put(out);
        self.payload.put(out);
    }

    fn read(r: &mut Reader) -> Result<Publication, DecodeError> {
        let (namespace, sharded) = (u32::read(r)?, bool::read(r)?);
        Ok(Publication { namespace, sharded, channel: Bytes::read(r)?, payload: Bytes::read(r)? })
    }
}

impl Wire for Unblock {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u8(*self as u8);
    }

    fn read(r: &mut Reader) -> Result<Unblock, DecodeError> {
        Unblock::from_number(r.u8()?).ok_or(DecodeError::Malformed("way to end a wait"))
    }
}

impl Wire for SnapshotChunk {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u32(self.checksum);
        self.last.put(out);
        self.pairs.put(out);
    }

    fn read(r: &mut Reader) -> Result<SnapshotChunk, DecodeError> {
        Ok(SnapshotChunk { checksum: r.u32()?, last: bool::read(r)?, pairs: Vec::read(r)? })
    }
}
