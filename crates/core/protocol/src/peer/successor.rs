//! Within a bundle, the requests of one pipeline share the fields of the first, and so do their replies.
//!
//! A *successor* has the next ID after the message before it, and differs from that only in its command or reply, which is all that is sent.
//! A numbered request also has the next sequence number, follows its predecessor, is no resend, and acknowledges no blocking command.

use super::wire::Wire;
use super::work::{plain_principal, read_args};
use cluster::{ForwardedReply, Freshness, PeerMessage, Principal, Request, Work};
use command::{Command, Forwarding, Reply, SessionId};
use stdx::ShardId;
use stdx::codec::{DecodeError, Put, Reader};

/// Begins a successor, in the place of a version.
pub(super) const MARK: u8 = 0;

/// Appends `message` if it is a successor of `before`, and returns whether it is.
#[inline]
pub(super) fn put(before: &PeerMessage, message: &PeerMessage, out: &mut Vec<u8>) -> bool {
    match (before, message) {
        (PeerMessage::Forward { id: last, request: before }, PeerMessage::Forward { id, request })
            if *id == last.wrapping_add(1) && succeeds(before, request) =>
        {
            let Work::Single(command) = &request.work else { return false };
            out.put_u8(MARK);
            command.put(out);
        }
        (
            PeerMessage::ForwardReply { id: last, outcome: ForwardedReply::Done(_, last_index) },
            PeerMessage::ForwardReply { id, outcome: ForwardedReply::Done(reply, index) },
        ) if *id == last.wrapping_add(1) && index == last_index => {
            out.put_u8(MARK);
            reply.encode(out);
        }
        _ => return false,
    }
    true
}

fn succeeds(before: &Request, request: &Request) -> bool {
    let Request { shard, session, db, resp, timeout_ms, freshness, principal, work: _, forwarding } = request;
    let is_numbered_next = match (&before.forwarding, forwarding) {
        (Some(before), Some(forwarding)) => {
            let Forwarding { incarnation, sequence, epoch, is_resend, follows, acknowledged, finished_waits } =
                &**forwarding;
            (*incarnation, *epoch, *acknowledged) == (before.incarnation, before.epoch, before.acknowledged)
                && *sequence == before.sequence.wrapping_add(1)
                && *follows
                && !is_resend
                && finished_waits.is_empty()
        }
        (before, forwarding) => before.is_none() && forwarding.is_none(),
    };
    is_numbered_next
        && (*shard, *session, *db, *resp) == (before.shard, before.session, before.db, before.resp)
        && (*timeout_ms, *freshness) == (before.timeout_ms, before.freshness)
        && matches!(principal, Principal::Node | Principal::Client)
}

/// What a receiver keeps of the latest message of a bundle.
#[derive(Debug, Default)]
pub(super) enum Predecessor {
    /// It can have no successor.
    #[default]
    None,
    Request(u64, SharedFields),
    /// A request that only a later release can decode. Its successors are unknown too.
    UnknownRequest(u64),
    /// The ID and the log index.
    Reply(u64, u64),
}

/// The fields of a request that its successor takes over.
#[derive(Debug)]
pub(super) struct SharedFields {
    shard: ShardId,
    session: SessionId,
    db: u16,
    resp: u8,
    timeout_ms: u32,
    freshness: Freshness,
    forwarding: Option<Forwarding>,
}

impl Predecessor {
    pub fn of(message: &PeerMessage) -> Predecessor {
        match message {
            PeerMessage::Forward { id, request } => {
                let Request { shard, session, db, resp, timeout_ms, freshness, .. } = **request;
                let numbering = |it| Forwarding { is_resend: false, follows: true, finished_waits: Vec::new(), ..it };
                let forwarding = request.forwarding.as_deref().cloned().map(numbering);
                Predecessor::Request(*id, SharedFields { shard, session, db, resp, timeout_ms, freshness, forwarding })
            }
            PeerMessage::UnknownRequest { id } => Predecessor::UnknownRequest(*id),
            PeerMessage::ForwardReply { id, outcome: ForwardedReply::Done(_, index) } => {
                Predecessor::Reply(*id, *index)
            }
            _ => Predecessor::None,
        }
    }

    /// Reads a successor behind its mark, and becomes the predecessor of the next one.
    #[inline]
    pub fn read_successor(&mut self, r: &mut Reader) -> Result<PeerMessage, DecodeError> {
        let next = |number: &mut u64| {
            *number = number.wrapping_add(1);
            *number
        };
        Ok(match self {
            Predecessor::None => return Err(DecodeError::Malformed("a successor without a predecessor")),
            Predecessor::Request(id, shared) => {
                let id = next(id);
                let forwarding = shared.forwarding.as_mut().map(|it| {
                    Box::new(Forwarding { sequence: next(&mut it.sequence), finished_waits: Vec::new(), ..*it })
                });
                let Ok(command) = Command::checked(read_args(r)?) else {
                    return Ok(PeerMessage::UnknownRequest { id });
                };
                let SharedFields { shard, session, db, resp, timeout_ms, freshness, .. } = *shared;
                let (principal, work) = (plain_principal(session), Work::Single(command));
                let request = Request { shard, session, db, resp, timeout_ms, freshness, principal, work, forwarding };
                PeerMessage::Forward { id, request: Box::new(request) }
            }
            Predecessor::UnknownRequest(id) => read_args(r).map(|_| PeerMessage::UnknownRequest { id: next(id) })?,
            Predecessor::Reply(id, index) => {
                PeerMessage::ForwardReply { id: next(id), outcome: ForwardedReply::Done(Reply::decode(r)?, *index) }
            }
        })
    }
}
