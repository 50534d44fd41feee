//! Work that one node forwards to another.

use super::wire::{Wire, put_list, take_count};
use access::User;
use bytes::Bytes;
use cluster::{Control, Freshness, Principal, Request, Work};
use command::{Args, Command, Coordinate, Forwarding, MAX_ARGUMENTS, SessionId, SlotRange};
use std::sync::Arc;
use stdx::codec::{DecodeError, Put, Reader};
use stdx::{NodeId, ShardId};
use zookeeper::jute;

const SINGLE: u8 = 1;
const TRANSACTION: u8 = 2;
const WATCH: u8 = 3;
const UNWATCH: u8 = 4;
const BLOCKING: u8 = 5;
const COORDINATE: u8 = 6;
const CONTROL: u8 = 7;
/// Sent only once a shard has been split, which requires that all nodes support it.
const EVERYWHERE: u8 = 8;
/// Needs `Feature::Trees`.
const TREE: u8 = 9;

// The principal of a request.
const PLAIN: u8 = 0;
const SCRIPT_USER: u8 = 1;
/// Needs `Feature::Audit`.
const AUDITED: u8 = 2;

impl Wire for Request {
    fn put(&self, out: &mut Vec<u8>) {
        self.shard.put(out);
        self.session.put(out);
        self.db.put(out);
        self.resp.put(out);
        self.timeout_ms.put(out);
        self.freshness.put(out);
        match &self.principal {
            Principal::Node | Principal::Client => out.put_u8(PLAIN),
            Principal::User(user) => (SCRIPT_USER, user.clone()).put(out),
            Principal::Audited(event) => (AUDITED, event.clone()).put(out),
        }
        self.work.put(out);
        self.forwarding.iter().for_each(|forwarding| forwarding.put(out));
    }

    #[inline(always)]
    fn read(r: &mut Reader) -> Result<Request, DecodeError> {
        let (shard, session) = (ShardId::read(r)?, SessionId::read(r)?);
        Ok(Request {
            shard,
            session,
            db: u16::read(r)?,
            resp: u8::read(r)?,
            timeout_ms: u32::read(r)?,
            freshness: Freshness::read(r)?,
            principal: match r.u8()? {
                PLAIN => plain_principal(session),
                SCRIPT_USER => Principal::User(Wire::read(r)?),
                AUDITED => Principal::Audited(Wire::read(r)?),
                _ => return Err(DecodeError::Malformed("principal of a request")),
            },
            work: Work::read(r)?,
            // A request is the end of its frame.
            forwarding: if r.remaining() > 0 { Some(Box::new(Forwarding::read(r)?)) } else { None },
        })
    }
}

/// The principal of a request that is sent without one.
pub(super) fn plain_principal(session: SessionId) -> Principal {
    if session.client == 0 { Principal::Node } else { Principal::Client }
}

/// Needs `Feature::ExactlyOnce`.
impl Wire for Forwarding {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u64(self.incarnation);
        (self.sequence, self.epoch, self.acknowledged).put(out);
        (self.is_resend, self.follows).put(out);
        self.finished_waits.put(out);
    }

    #[inline(always)]
    fn read(r: &mut Reader) -> Result<Forwarding, DecodeError> {
        let incarnation = r.u64()?;
        let (sequence, epoch, acknowledged) = Wire::read(r)?;
        let (is_resend, follows) = Wire::read(r)?;
        let finished_waits = if r.skip_if(&[0]) { Vec::new() } else { Vec::read(r)? };
        Ok(Forwarding { incarnation, sequence, epoch, is_resend, follows, acknowledged, finished_waits })
    }
}

/// Tags above 1 need `Feature::ReadConsistency`.
impl Wire for Freshness {
    fn put(&self, out: &mut Vec<u8>) {
        match *self {
            Freshness::Latest => out.put_u8(0),
            Freshness::Any => out.put_u8(1),
            Freshness::Index(index) => (2u8, index).put(out),
            Freshness::Age(ms) => (3u8, ms).put(out),
            Freshness::Ordered => out.put_u8(4),
        }
    }

    fn read(r: &mut Reader) -> Result<Freshness, DecodeError> {
        Ok(match r.u8()? {
            0 => Freshness::Latest,
            1 => Freshness::Any,
            2 => Freshness::Index(u64::read(r)?),
            3 => Freshness::Age(u32::read(r)?),
            4 => Freshness::Ordered,
            _ => return Err(DecodeError::Malformed("freshness of a read")),
        })
    }
}

impl Wire for Arc<User> {
    fn put(&self, out: &mut Vec<u8>) {
        self.encode(out);
    }

    fn read(r: &mut Reader) -> Result<Arc<User>, DecodeError> {
        User::decode(r).map(Arc::new)
    }
}

impl Wire for SessionId {
    fn put(&self, out: &mut Vec<u8>) {
        self.node.put(out);
        self.client.put(out);
    }

    fn read(r: &mut Reader) -> Result<SessionId, DecodeError> {
        Ok(SessionId { node: NodeId::read(r)?, client: r.varint()? })
    }
}

impl Wire for Work {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Work::Single(command) => {
                out.put_u8(SINGLE);
                command.put(out);
            }
            Work::Everywhere { command, slots } => {
                out.put_u8(EVERYWHERE);
                (slots.start, slots.end).put(out);
                command.put(out);
            }
            Work::Transaction { commands, watched } => {
                out.put_u8(TRANSACTION);
                watched.put(out);
                commands.put(out);
            }
            Work::Watch { keys, continues } => {
                out.put_u8(WATCH);
                continues.put(out);
                keys.put(out);
            }
            Work::Unwatch => out.put_u8(UNWATCH),
            Work::Blocking { command, number, waited_ms } => {
                out.put_u8(BLOCKING);
                (*number, *waited_ms).put(out);
                command.put(out);
            }
            Work::Coordinate(request) => {
                out.put_u8(COORDINATE);
                request.put(out);
            }
            Work::Tree(request) => (TREE, jute::Jute::encode(&**request)).put(out),
            Work::Control(control) => {
                out.put_u8(CONTROL);
                control.encode().put(out);
            }
        }
    }

    #[inline(always)]
    fn read(r: &mut Reader) -> Result<Work, DecodeError> {
        Ok(match r.u8()? {
            SINGLE => Work::Single(Command::read(r)?),
            TRANSACTION => Work::Transaction { watched: bool::read(r)?, commands: Vec::read(r)? },
            WATCH => Work::Watch { continues: bool::read(r)?, keys: Vec::read(r)? },
            UNWATCH => Work::Unwatch,
            BLOCKING => {
                let (number, waited_ms) = Wire::read(r)?;
                Work::Blocking { command: Command::read(r)?, number, waited_ms }
            }
            COORDINATE => Work::Coordinate(Coordinate::read(r)?),
            TREE => {
                let request = jute::take(&mut r.bytes()?).map_err(|_| DecodeError::Malformed("request to a tree"))?;
                Work::Tree(Box::new(request))
            }
            CONTROL => Work::Control(Control::decode(&Bytes::read(r)?)?),
            EVERYWHERE => {
                let (start, end) = Wire::read(r)?;
                Work::Everywhere { slots: SlotRange { start, end }, command: Command::read(r)? }
            }
            _ => return Err(DecodeError::Malformed("kind of work")),
        })
    }
}

/// A command is sent as its arguments and parsed again, so that a receiver never holds a command that its own table refuses.
impl Wire for Command {
    fn put(&self, out: &mut Vec<u8>) {
        put_list::<Bytes>(&self.args, out);
    }

    fn read(r: &mut Reader) -> Result<Command, DecodeError> {
        Command::checked(read_args(r)?).map_err(|_| DecodeError::Malformed("command that this node does not serve"))
    }
}

#[inline(always)]
pub(super) fn read_args(r: &mut Reader) -> Result<Args, DecodeError> {
    let count = take_count(r)?;
    if count > MAX_ARGUMENTS {
        return Err(DecodeError::Malformed("command has too many words"));
    }
    // An iterator of a known length fills the list with one allocation.
    let mut read = Ok(());
    let args: Args = match count {
        2 => [r.bytes()?, r.bytes()?].into(),
        3 => [r.bytes()?, r.bytes()?, r.bytes()?].into(),
        _ => (0..count).map(|_| r.bytes().map_err(|error| read = Err(error)).unwrap_or_default()).collect(),
    };
    read.map(|()| args)
}
