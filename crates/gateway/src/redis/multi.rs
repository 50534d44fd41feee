//! The queue of `MULTI`, and the watches that guard it. `connection::exec` runs the commands.

use crate::redis::route::{Routed, cross_slot};
use bytes::Bytes;
use cluster::{NamespaceId, Slot, SlotRange};
use command::{Command, Fault, Flag, Reply};
use node::{MemoryBudget, RouteTable, ShardHandle};
use smallvec::SmallVec;
use stdx::ShardId;

/// The most commands per transaction: each holds memory until `EXEC`, and `EXEC` occupies the shard while it runs.
const QUEUE_COMMANDS_MAX: usize = 65_536;
/// The total size of a transaction's arguments: its effects must fit into one log entry.
const QUEUE_BYTES_MAX: usize = command::MAX_VALUE_BYTES;

/// Commands waiting for EXEC.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    pub commands: Vec<Command>,
    bytes: usize,
    /// A command was refused: EXEC will abort.
    pub failed: bool,
    /// The database of the next command, if a `SELECT` is queued.
    db: Option<u16>,
    /// The database of the data commands.
    pub data_db: Option<u16>,
}

impl Queue {
    pub(super) fn len(&self) -> usize {
        self.commands.len()
    }

    /// The memory of the commands.
    pub(super) fn bytes(&self) -> usize {
        if self.commands.is_empty() { 0 } else { self.bytes + size_of_val(&self.commands[..]) }
    }

    /// The commands and the database of their data, unless `EXEC` will abort. `selected` is the connection's database.
    pub(super) fn runnable(&self, selected: u16) -> Option<(&[Command], u16)> {
        (!self.failed).then(|| (&self.commands[..], self.data_db.unwrap_or(selected)))
    }

    fn push(&mut self, command: Command) -> Result<(), Reply> {
        if self.failed {
            return Ok(());
        }
        // Even an empty argument takes memory.
        self.bytes += command.size_bytes() + command.args.len() * size_of::<Bytes>();
        if self.commands.len() == QUEUE_COMMANDS_MAX || self.bytes > QUEUE_BYTES_MAX {
            self.failed = true;
            self.commands.clear();
            return Err(Reply::error("ERR transaction exceeds the limit of 65536 commands or 64 MiB"));
        }
        self.commands.push(command);
        Ok(())
    }

    /// Checks that all data commands use one database, because the shard runs them as one step. `chosen` is the
    /// database that the command selects, if it is a valid `SELECT`.
    fn check_db(&mut self, command: &Command, selected: u16, chosen: Option<u16>) -> Result<(), Reply> {
        self.db = chosen.or(self.db);
        if !command.spec.served_by.is_data() {
            return Ok(());
        }
        let db = self.db.unwrap_or(selected);
        if *self.data_db.get_or_insert(db) == db {
            Ok(())
        } else {
            Err(Reply::error("ERR Polder does not serve transactions over several databases"))
        }
    }
}

/// Refuses to queue a `DenyOom` command while the namespace is at `maxmemory`, so that the transaction fails early.
pub(super) fn check_maxmemory(command: &Command, shard: &ShardHandle) -> Result<(), Reply> {
    if command.spec.flags.has(Flag::DenyOom) && shard.budget().is_some_and(|budget| budget.is_full()) {
        return Err(Reply::error(state::OUT_OF_MEMORY));
    }
    Ok(())
}

/// Keys watched since the last EXEC.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Watching {
    pub(crate) shard: ShardId,
    pub(crate) slot: Option<Slot>,
    /// The shard's term at the first `WATCH`. A later leader does not know the watches.
    pub(crate) term: u64,
}

/// A connection's open transaction and its watches.
#[derive(Debug, Default)]
pub(crate) struct Multi {
    /// Set from `MULTI` until `EXEC` or `DISCARD`.
    pub queue: Option<Queue>,
    pub watching: Option<Watching>,
    /// The slot ranges of every shard that was ever sent a `WATCH`. Their owners are notified when the connection
    /// closes.
    watched_slots: SmallVec<[(NamespaceId, SlotRange); 2]>,
}

impl Multi {
    /// Whether commands are being queued for `EXEC`.
    #[inline]
    pub fn is_open(&self) -> bool {
        self.queue.is_some()
    }

    /// The bytes of the commands that `MULTI` has queued.
    #[must_use]
    pub(crate) fn queued_bytes(&self) -> usize {
        self.queue.as_ref().map_or(0, Queue::bytes)
    }

    /// Makes the open transaction, if any, abort at `EXEC`.
    pub fn fail(&mut self) {
        self.queue.iter_mut().for_each(|queue| queue.failed = true);
    }

    /// Fails the open transaction, if any, for lack of memory, and frees its commands.
    pub fn abandon(&mut self) {
        self.queue.iter_mut().for_each(|queue| (queue.failed, queue.commands) = (true, Vec::new()));
    }

    /// Checks that `MULTI` allows the command, and that the node has the memory to run the queue.
    pub fn admit(&mut self, command: &Command, memory: &MemoryBudget) -> Result<(), Reply> {
        if command.spec.flags.has(Flag::NoMulti) {
            return Err(Reply::error("ERR Command not allowed inside a transaction"));
        }
        if self.queued_bytes() >= node::LARGE_BYTES && memory.refuses_without(self.queued_bytes() * node::WRITE_COPIES)
        {
            // Waiting could deadlock with other transactions that hold the memory. Free the queued commands instead.
            self.abandon();
            return Err(Fault::Overloaded.into());
        }
        Ok(())
    }

    /// Queues a command. `selected` is the connection's database, and `chosen` the one that the command selects.
    pub fn push(&mut self, command: Command, selected: u16, chosen: Option<u16>) -> Result<(), Reply> {
        let queue = self.queue.as_mut().ok_or(Reply::error("ERR EXEC without MULTI"))?;
        queue.check_db(&command, selected, chosen)?;
        queue.push(command)
    }

    /// Records a `WATCH` that goes to `routed`. Returns whether it adds to earlier watches.
    pub fn watch(&mut self, namespace: NamespaceId, routed: Routed<'_>) -> Result<bool, Reply> {
        let Routed { shard, slot } = routed;
        if self.watching.is_some_and(|watching| watching.slot != slot) {
            return Err(cross_slot());
        }
        let slots = shard.extent().slots;
        let term = self.watching.map_or_else(|| shard.term(), |watching| watching.term);
        if !self.watched_slots.contains(&(namespace, slots)) {
            self.watched_slots.push((namespace, slots));
        }
        Ok(self.watching.replace(Watching { shard: shard.id, slot, term }).is_some())
    }

    /// Whether the leader changed since the first `WATCH`, so that the watches were lost with it.
    pub fn has_lost_watches(&self, table: &RouteTable) -> bool {
        self.watching.is_some_and(|w| table.shards.get(&w.shard).is_some_and(|shard| shard.term() != w.term))
    }

    /// The shards to notify when the connection closes: those that were sent a `WATCH`, and those that took over their
    /// slots.
    #[must_use]
    pub(crate) fn watched_shards(&self, table: &RouteTable) -> Vec<ShardId> {
        if self.watched_slots.is_empty() {
            return Vec::new();
        }
        let is_touched = |shard: &ShardHandle| {
            let overlaps =
                |watched: &SlotRange, slots: SlotRange| watched.start <= slots.end && slots.start <= watched.end;
            self.watched_slots
                .iter()
                .any(|(namespace, watched)| *namespace == shard.namespace && overlaps(watched, shard.extent().slots))
        };
        table.shards.values().filter(|shard| is_touched(shard)).map(|shard| shard.id).collect()
    }
}
