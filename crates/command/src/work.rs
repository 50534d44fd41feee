//! What a gateway asks a shard's leader to do in one step, and on whose behalf.

use crate::{Command, Coordinate, Group, Slot, SlotRange, slot_of};
use bytes::Bytes;
use stdx::NodeId;

/// Who asks: the node that holds the connection, and the connection's number there. The watches that a shard's leader
/// keeps are filed under it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Default)]
pub struct SessionId {
    /// The node that accepted the connection.
    pub node: NodeId,
    /// The connection, unique on that node until it restarts.
    pub client: u64,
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
        /// The slots that the shard holds as far as the gateway knows: one that holds others does not carry it out, because the
        /// gateway has asked the wrong shards.
        slots: SlotRange,
    },
    /// One command that waits when it finds nothing.
    Blocking {
        /// The command.
        command: Command,
        /// Counts the waits of the session: what ends one must not end a later one.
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
    /// Forget what the session watches.
    Unwatch,
    /// A request to a coordination keyspace.
    Coordinate(Coordinate),
    /// Change the cluster's own record. Only the system shard does; what it says is `cluster::Order`'s, as JSON. What else
    /// nodes tell the leader of any shard while its replicas are compared comes so, too: a leader that does not know it
    /// refuses it.
    Order(Bytes),
}

/// What a request is about, for a shard that holds some of the slots.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// The keys of a slot.
    Slot(Slot),
    /// Everything in these slots, which the shard is taken to hold.
    Slots(SlotRange),
    /// Everything that the shard is taken to hold, whatever that is.
    Everything,
    /// Nothing that lies in a slot.
    Nothing,
}

impl Work {
    /// What it is about. Keys of different slots do not come together.
    #[must_use]
    pub fn scope(&self) -> Scope {
        match self {
            Work::Single(command) | Work::Blocking { command, .. } => command.scope(),
            Work::Everywhere { slots, .. } => Scope::Slots(*slots),
            Work::Transaction { commands, .. } => {
                commands.iter().map(Command::scope).find(|scope| *scope != Scope::Nothing).unwrap_or(Scope::Nothing)
            }
            Work::Watch { keys, .. } => keys.first().map_or(Scope::Nothing, |key| Scope::Slot(slot_of(key))),
            Work::Unwatch | Work::Coordinate(_) | Work::Order(_) => Scope::Nothing,
        }
    }

    /// Whether it takes as long as its client likes: it compiles or runs the client's code, or passes any number of keys.
    #[must_use]
    pub fn may_take_long(&self) -> bool {
        let is_scripting = |command: &Command| command.spec.group == Group::Scripting;
        match self {
            Work::Single(command) | Work::Everywhere { command, .. } => is_scripting(command),
            Work::Transaction { commands, .. } => commands.iter().any(is_scripting),
            Work::Coordinate(request) => request.walks(),
            Work::Blocking { .. } | Work::Watch { .. } | Work::Unwatch | Work::Order(_) => false,
        }
    }

    /// Whether it changes nothing, so that carrying it out twice is the same as once.
    #[must_use]
    pub fn is_read(&self) -> bool {
        match self {
            Work::Single(command) | Work::Blocking { command, .. } | Work::Everywhere { command, .. } => {
                !command.spec.may_write()
            }
            Work::Transaction { commands, .. } => commands.iter().all(|c| !c.spec.may_write()),
            Work::Watch { .. } | Work::Unwatch | Work::Order(_) => false,
            Work::Coordinate(request) => request.is_read(),
        }
    }
}

impl Command {
    /// What it is about.
    #[must_use]
    pub fn scope(&self) -> Scope {
        if let Some(key) = self.first_key() {
            return Scope::Slot(slot_of(key));
        }
        let number = |at: usize| std::str::from_utf8(self.args.get(at)?).ok()?.parse().ok();
        match self.spec.name {
            "cluster|countkeysinslot" | "cluster|getkeysinslot" => {
                number(2).map_or(Scope::Nothing, |n| Scope::Slot(Slot(n)))
            }
            "dbsize" | "flushall" | "flushdb" | "keys" | "randomkey" | "scan" => Scope::Everything,
            // What every shard is to know.
            "config|set" | "script|load" | "script|exists" | "script|flush" => Scope::Everything,
            name if name.starts_with("function|") => Scope::Everything,
            // Among them scripts that were given no keys: they may use none.
            _ => Scope::Nothing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
