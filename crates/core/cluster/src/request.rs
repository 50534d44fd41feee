//! What a gateway asks of a shard: the work, and the context in which it runs.

use crate::control::Control;
use access::User;
use bytes::Bytes;
use command::{Command, Coordinate, Flag, Forwarding, Group, Scope, SessionId, SlotRange, Trait, slot_of};
use std::sync::Arc;
use stdx::ShardId;
use zookeeper::{TreeWork, Write};

/// A `multi` with more operations may take milliseconds.
const BRIEF_CHANGES_MAX: usize = 128;

/// Work for a shard, from whichever node the client is connected to.
#[derive(Clone, Debug)]
pub struct Request {
    /// The shard, which implies the namespace.
    pub shard: ShardId,
    /// The connection or call that it comes from.
    pub session: SessionId,
    /// The selected database, 0 to 15 (0 in sharded namespaces).
    pub db: u16,
    /// RESP version of the client, 2 or 3: a few commands nest differently.
    pub resp: u8,
    /// Milliseconds from receipt after which the sender stops waiting for the answer.
    pub timeout_ms: u32,
    /// Which replicas may answer a read.
    pub freshness: Freshness,
    /// On whose behalf it runs.
    pub principal: Principal,
    /// What to do.
    pub work: Work,
    /// Set by the dispatcher on the copy that it forwards, if that is to run exactly once.
    pub forwarding: Option<Box<Forwarding>>,
}

impl Request {
    /// Whether it may use the reserve of a queue that clients have filled. The cluster's own work, admin commands and lease
    /// renewals may.
    #[must_use]
    pub fn is_essential(&self) -> bool {
        self.shard == ShardId::SYSTEM
            || matches!(&self.work, Work::Coordinate(request) if matches!(request.asked().1, Coordinate::LeaseRenew(_)))
            || matches!(&self.work, Work::Tree(request) if matches!(**request, TreeWork::Renew(_)))
    }

    /// A request for the leader, on database 0 and with RESP3 replies.
    #[must_use]
    pub fn new(shard: ShardId, session: SessionId, principal: Principal, work: Work, timeout_ms: u32) -> Request {
        Request {
            shard,
            session,
            db: 0,
            resp: 3,
            timeout_ms,
            freshness: Freshness::Latest,
            principal,
            work,
            forwarding: None,
        }
    }

    /// Whether an earlier attempt of it, or a later request of its session, may have run.
    #[inline]
    #[must_use]
    pub fn is_resend(&self) -> bool {
        self.forwarding.as_ref().is_some_and(|forwarding| forwarding.is_resend)
    }

    /// Whether it is a read that a follower may answer. Watch events are not: they come from the local replica or from the leader.
    #[inline]
    #[must_use]
    pub fn is_replica_read(&self) -> bool {
        !matches!(self.freshness, Freshness::Latest | Freshness::Ordered) && self.work.awaited_events().is_none()
    }
}

/// On whose behalf a request runs, as far as the shard has to know.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Principal {
    /// The node itself, or an operator on its admin port.
    Node,
    /// A client that the gateway has authorised for all of the work, or whose etcd auth token is part of the work.
    Client,
    /// The user whose ACL applies to the commands of the scripts in the work, which the gateway cannot see.
    User(Arc<User>),
    /// An admin whose command the system shard records in the audit log, together with its effects. Holds the encoded `audit::Event`.
    Audited(Bytes),
}

impl Principal {
    /// The ACL that scripts run under, if any.
    #[must_use]
    pub fn script_user(&self) -> Option<&Arc<User>> {
        if let Principal::User(user) = self { Some(user) } else { None }
    }
}

/// What a replica must have applied to answer a read. The leader can always answer, by a linearizable read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Freshness {
    /// Every acknowledged write: the leader, under its lease or behind a read barrier.
    Latest,
    /// Also what followers have applied before the leader has: the leader's worker, behind all its proposals.
    Ordered,
    /// The log up to this index.
    Index(u64),
    /// Every write that was acknowledged this many milliseconds ago.
    Age(u32),
    /// Anything.
    Any,
}

/// One atomic step on one shard.
#[derive(Clone, PartialEq, Debug)]
pub enum Work {
    /// One command.
    Single(Command),
    /// One command on all keys of a shard that may be split.
    Everywhere {
        /// The command.
        command: Command,
        /// The shard's slots according to the gateway. A shard with other slots refuses, because the gateway has asked the wrong
        /// shards.
        slots: SlotRange,
    },
    /// One blocking command.
    Blocking {
        /// The command.
        command: Command,
        /// Counts the session's blocking commands, so that an unblock of one cannot end a later one.
        number: u64,
        /// Milliseconds since the client asked, when it was sent here.
        waited_ms: u64,
    },
    /// What `EXEC` runs: all of the commands with nothing in between, or none when a watched key changed.
    Transaction {
        /// The queued commands, in order.
        commands: Vec<Command>,
        /// Whether the session watches keys: then a leader that does not know its watches must abort.
        watched: bool,
    },
    /// Remember the present state of `keys` for the session.
    Watch {
        /// The keys, as the client sent them.
        keys: Vec<Bytes>,
        /// Whether the session watches others already: a leader that does not know them must abort the transaction.
        continues: bool,
    },
    /// Drops the session's watches.
    Unwatch,
    /// A request to a coordination keyspace.
    Coordinate(Coordinate),
    /// A request to a coordination keyspace that is a ZooKeeper tree. Needs `Feature::Trees`.
    Tree(Box<TreeWork>),
    /// A message from a node or an operator to the leader.
    Control(Control),
}

impl Work {
    /// Its Redis commands.
    #[inline]
    #[must_use]
    pub fn commands(&self) -> &[Command] {
        match self {
            Work::Single(command) | Work::Everywhere { command, .. } | Work::Blocking { command, .. } => {
                std::slice::from_ref(command)
            }
            Work::Transaction { commands, .. } => commands,
            Work::Coordinate(_) | Work::Tree(_) | Work::Watch { .. } | Work::Unwatch | Work::Control(_) => &[],
        }
    }

    /// Whether it holds a scripting command.
    #[inline]
    #[must_use]
    pub fn has_script(&self) -> bool {
        self.commands().iter().any(|command| command.spec.group == Group::Scripting)
    }

    /// Whether its shard may publish messages for it.
    #[must_use]
    pub fn may_publish(&self) -> bool {
        self.commands().iter().any(|command| command.spec.may_publish())
    }

    /// The slots that it touches in a sharded namespace, where keys of different slots never come together.
    #[must_use]
    pub fn scope(&self) -> Scope {
        match self {
            Work::Single(command) | Work::Blocking { command, .. } => command.scope(),
            Work::Everywhere { slots, .. } => Scope::Slots(*slots),
            Work::Transaction { commands, .. } => {
                commands.iter().map(Command::scope).find(|scope| *scope != Scope::Nothing).unwrap_or(Scope::Nothing)
            }
            Work::Watch { keys, .. } => keys.first().map_or(Scope::Nothing, |key| Scope::Slot(slot_of(key))),
            Work::Unwatch | Work::Coordinate(_) | Work::Tree(_) | Work::Control(_) => Scope::Nothing,
        }
    }

    /// Whether it may run for long and cannot run from a snapshot, so that its shard is offloaded from the worker meanwhile.
    #[inline]
    #[must_use]
    pub fn may_take_long(&self) -> bool {
        let is_long = |command: &Command| {
            let spec = command.spec;
            spec.group == Group::Scripting || spec.has(Trait::BulkWrite)
        };
        let is_slow_read = |command: &Command| command.spec.is_readonly() && !command.spec.flags.has(Flag::Fast);
        match self {
            Work::Single(command) | Work::Everywhere { command, .. } => is_long(command),
            Work::Transaction { commands, .. } => {
                commands.iter().any(|command| is_long(command) || is_slow_read(command))
            }
            Work::Coordinate(request) => request.walks(),
            Work::Tree(request) => match &**request {
                TreeWork::Write(.., Write::Multi(changes)) => changes.len() > BRIEF_CHANGES_MAX,
                TreeWork::Write(.., Write::Load(_)) => true,
                _ => false,
            },
            Work::Blocking { .. } | Work::Watch { .. } | Work::Unwatch | Work::Control(_) => false,
        }
    }

    /// The size of its payload in bytes, for queues and the memory budget.
    #[inline]
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        if let Work::Single(command) = self { command.size_bytes() } else { self.size_of_any() }
    }

    #[inline(never)]
    fn size_of_any(&self) -> usize {
        match self {
            Work::Single(command) | Work::Blocking { command, .. } | Work::Everywhere { command, .. } => {
                command.size_bytes()
            }
            Work::Transaction { commands, .. } => commands.iter().map(Command::size_bytes).sum(),
            Work::Watch { keys, .. } => keys.iter().map(Bytes::len).sum(),
            Work::Unwatch => 0,
            Work::Coordinate(request) => request.size_bytes(),
            Work::Tree(request) => request.size_bytes(),
            Work::Control(control) => control.size_bytes(),
        }
    }

    /// Whether it changes nothing, so that carrying it out twice is the same as once.
    #[inline]
    #[must_use]
    pub fn is_read(&self) -> bool {
        match self {
            Work::Single(command) | Work::Blocking { command, .. } | Work::Everywhere { command, .. } => {
                !command.spec.may_write()
            }
            Work::Transaction { commands, .. } => commands.iter().all(|c| !c.spec.may_write()),
            Work::Watch { .. } | Work::Unwatch => false,
            Work::Control(control) => matches!(control, Control::Validate(_) | Control::Echo(_)),
            Work::Coordinate(request) => request.is_read(),
            Work::Tree(request) => request.is_read(),
        }
    }

    /// Whether it is the only request of its session, and so needs no order.
    #[inline]
    #[must_use]
    pub fn is_alone(&self) -> bool {
        match self {
            Work::Coordinate(_) => true,
            Work::Tree(request) => request.is_read(),
            _ => false,
        }
    }

    /// If it asks for the events of a coordination keyspace: the last known revision, and how many milliseconds to wait for a later one.
    #[inline]
    #[must_use]
    pub fn awaited_events(&self) -> Option<(i64, u32)> {
        match self {
            Work::Coordinate(Coordinate::Events { after, wait_ms, .. }) => Some((*after, *wait_ms)),
            Work::Tree(request) => match **request {
                TreeWork::Events { after, wait_ms } => Some((after, wait_ms)),
                _ => None,
            },
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use command::Slot;

    #[test]
    fn a_request_is_about_the_slot_of_its_keys() {
        let parse = |line: &str| {
            let words = line.split(' ').map(|w| Bytes::copy_from_slice(w.as_bytes())).collect();
            Command::parse(words).unwrap()
        };
        let foo = Scope::Slot(Slot(12_182));
        for (line, scope) in [
            ("GET foo", foo),
            ("EVAL s 1 foo", foo),
            ("EVAL s 0", Scope::Nothing),
            ("DBSIZE", Scope::Everything),
            ("FUNCTION FLUSH", Scope::Everything),
            ("CLUSTER COUNTKEYSINSLOT 7", Scope::Slot(Slot(7))),
            ("CONFIG GET maxmemory", Scope::Nothing),
            ("CONFIG SET maxmemory 7", Scope::Everything),
        ] {
            assert_eq!(Work::Single(parse(line)).scope(), scope, "{line}");
        }
        let commands = vec![parse("EVAL s 0"), parse("PUBLISH c m"), parse("SET foo 1")];
        assert_eq!(Work::Transaction { commands, watched: false }.scope(), foo);
        assert_eq!(Work::Watch { keys: vec![Bytes::from_static(b"foo")], continues: false }.scope(), foo);
    }
}
