//! Transactions: `MULTI`, `EXEC`, `DISCARD`, `WATCH`, `UNWATCH`.
//!
//! The data commands run atomically on one shard. Commands that the gateway serves may be mixed in, and their replies
//! are spliced into the result. Those with side effects are deferred until the shard has answered, because only then is
//! it known that no watched key changed (`deferred`).

use super::action::{Action, Finish};
use super::commands::required_password;
use super::connection::{ConnectionState, ServedBy, Watching, served_by};
use super::context::Context;
use access::Denied;
use bytes::Bytes;
use cluster::{Layout, Slot, Work};
use command::{Command, Fault, Flag, Reply};
use node::ShardHandle;

/// The most commands per transaction: each holds memory until `EXEC`, and `EXEC` occupies the shard while it runs.
const QUEUE_COMMANDS_MAX: usize = 65_536;
/// The total size of a transaction's arguments: its effects must fit into one log entry.
const QUEUE_BYTES_MAX: usize = command::MAX_VALUE_BYTES;

const CHANGES_USERS: Reply = Reply::error("ERR Polder does not serve changes of users in a transaction");

/// Commands waiting for EXEC.
#[derive(Debug, Default)]
pub(super) struct Queue {
    commands: Vec<Command>,
    bytes: usize,
    /// A command was refused: EXEC will abort.
    failed: bool,
    /// The database of the next command, if a `SELECT` is queued.
    db: Option<u16>,
    /// The database of the data commands.
    data_db: Option<u16>,
}

impl Queue {
    pub(super) fn len(&self) -> usize {
        self.commands.len()
    }

    /// The memory of the commands.
    pub(super) fn bytes(&self) -> usize {
        if self.commands.is_empty() { 0 } else { self.bytes + size_of_val(&self.commands[..]) }
    }

    pub(super) fn commands(&self) -> &[Command] {
        &self.commands
    }

    /// The commands and the database of their data, unless `EXEC` will abort. `selected` is the connection's database.
    pub(super) fn runnable(&self, selected: u16) -> Option<(&[Command], u16)> {
        (!self.failed).then(|| (&self.commands[..], self.data_db.unwrap_or(selected)))
    }

    pub(super) fn fail_transaction(&mut self) {
        self.failed = true;
    }

    /// Fails the transaction for lack of memory, and frees its commands.
    pub(super) fn abandon(&mut self) {
        (self.failed, self.commands) = (true, Vec::new());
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
        if !served_by(command.spec).is_data() {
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
fn check_maxmemory(command: &Command, shard: &ShardHandle) -> Result<(), Reply> {
    if command.spec.flags.has(Flag::DenyOom) && shard.budget().is_some_and(|budget| budget.is_full()) {
        return Err(Reply::error(state::OUT_OF_MEMORY));
    }
    Ok(())
}

impl ConnectionState {
    pub(super) fn transaction(&mut self, command: Command, cx: Context<'_>) -> Action {
        match command.spec.name {
            "multi" if self.queue.is_some() => Action::Reply(Reply::error("ERR MULTI calls can not be nested")),
            "multi" => {
                self.queue = Some(Queue::default());
                self.profile_changed = true;
                Action::Reply(Reply::OK)
            }
            "exec" => self.exec(&command, cx),
            "discard" => match self.queue.take() {
                None => Action::Reply(Reply::error("ERR DISCARD without MULTI")),
                Some(_) => self.unwatch(cx),
            },
            "watch" => self.watch(command, cx),
            _ => self.unwatch(cx),
        }
    }

    /// Queues a command for `EXEC`.
    pub(super) fn enqueue(&mut self, command: Command, cx: Context<'_>) -> Action {
        let refused = if command.spec.flags.has(Flag::NoMulti) {
            Err(Reply::error("ERR Command not allowed inside a transaction"))
        } else if self.queued_bytes() >= node::LARGE_BYTES
            && cx.gateway.memory.refuses_without(self.queued_bytes() * node::WRITE_COPIES)
        {
            // Waiting could deadlock with other transactions that hold the memory. Free the queued commands instead.
            self.queue.iter_mut().for_each(Queue::abandon);
            Err(Fault::Overloaded.into())
        } else {
            self.check_queueable(&command, cx)
        };
        // The context must be known before `EXEC` runs.
        if command.spec.name == "polder|trace" {
            self.set_trace_parent(&command);
        }
        let db = self.profile.db;
        let chosen = if command.spec.name == "select" { self.database(&command.args[1], cx).ok() } else { None };
        let Some(queue) = &mut self.queue else { return Action::Reply(Reply::error("ERR EXEC without MULTI")) };
        let taken = refused.and_then(|()| queue.check_db(&command, db, chosen)).and_then(|()| queue.push(command));
        self.profile_changed = true;
        Action::Reply(match taken {
            Ok(()) => {
                // It is counted when EXEC runs it.
                self.call = None;
                Reply::Simple("QUEUED".into())
            }
            Err(reply) => {
                self.fail_transaction();
                self.refused = true;
                reply
            }
        })
    }

    fn check_queueable(&self, command: &Command, cx: Context<'_>) -> Result<(), Reply> {
        match served_by(command.spec) {
            ServedBy::Shard => self.route(command, cx).and_then(|routed| check_maxmemory(command, routed.shard)),
            ServedBy::Deferred => self.route_channels(command, cx),
            ServedBy::System => Err(CHANGES_USERS),
            ServedBy::Gateway if required_password(command).is_some() => Err(CHANGES_USERS),
            // The user and reply format of later commands are fixed before a deferred command runs.
            ServedBy::Gateway if matches!(command.spec.name, "auth" | "hello" | "client|reply") => {
                let name = command.spec.display_name();
                Err(Reply::Error(format!("ERR Polder does not serve '{name}' in a transaction").into()))
            }
            ServedBy::AllShards if self.layout == Layout::Sharded => Err(Reply::error(
                "ERR Polder does not serve commands on all keys in a transaction of a sharded namespace",
            )),
            _ => Ok(()),
        }
    }

    /// Discards the transaction of an `EXEC` that was refused. Clients assume that any reply to `EXEC` ends it.
    pub(super) fn abort_exec(&mut self, mut refusal: Reply, cx: Context<'_>) -> Action {
        (self.queue, self.profile_changed) = (None, true);
        if let Reply::Error(line) = &mut refusal {
            let cause = line.strip_prefix("ERR ").unwrap_or(line);
            *line = format!("EXECABORT Transaction discarded because of: {cause}").into();
        }
        self.unwatch_all(refusal, cx)
    }

    fn exec(&mut self, command: &Command, cx: Context<'_>) -> Action {
        let Some(queue) = self.queue.take() else { return Action::Reply(Reply::error("ERR EXEC without MULTI")) };
        self.profile_changed = true;
        if !queue.failed {
            queue.commands.iter().for_each(|command| self.feed_monitors(command, cx));
        }
        self.feed_monitors(command, cx);
        if queue.failed {
            let reply = Reply::error("EXECABORT Transaction discarded because of previous errors.");
            return self.unwatch_all(reply, cx);
        }
        let shard = match self.shard_of_transaction(&queue, cx) {
            Ok(shard) => shard,
            Err(reply) => return self.unwatch_all(reply, cx),
        };
        if let Some(w) = self.watching
            && cx.table.shards.get(&w.shard).is_some_and(|s| s.term() != w.term)
        {
            // The leader changed since the first `WATCH`, and the watches were lost with it.
            return self.unwatch_all(Reply::NullArray, cx);
        }
        if let Some(call) = &mut self.call {
            call.set_inner(queue.commands.iter().map(|c| c.spec).collect());
        }
        let watched = self.watching.take().is_some();
        self.local_reply_bytes = 0;
        let mut local = Vec::with_capacity(queue.commands.len());
        let mut commands = Vec::with_capacity(queue.commands.len());
        for command in queue.commands {
            if let Err(denied) = self.permit(&command, true, cx) {
                local.push(Some(permission_revoked(denied)));
                continue;
            }
            let own = match served_by(command.spec) {
                // `UNWATCH` does nothing: `EXEC` clears the watches.
                ServedBy::Transactions => Some(Reply::OK),
                // It took effect when it was queued.
                ServedBy::Gateway if command.spec.name == "polder|trace" => Some(Reply::OK),
                ServedBy::Gateway if self.can_answer_early(&command) => Some(self.answer_locally(&command, cx)),
                ServedBy::Gateway | ServedBy::Deferred => {
                    self.defer(Some(local.len()), command);
                    Some(Reply::Null)
                }
                _ => {
                    self.track_reads(&command, cx);
                    commands.push(command);
                    None
                }
            };
            local.push(own);
        }
        let Some(shard) = shard.filter(|_| watched || !commands.is_empty()) else {
            return Action::Reply(Reply::Array(local.into_iter().flatten().collect()));
        };
        self.sample_hot(shard, || commands.iter().find_map(Command::first_key), cx.gateway);
        let mut request = self.request(shard, Work::Transaction { commands, watched }, cx);
        request.db = queue.data_db.unwrap_or(request.db);
        Action::Dispatch(request, Finish::Exec(local))
    }

    /// Whether a queued command can be answered before the shard is asked, so that commands after `EXEC` need not wait.
    fn can_answer_early(&self, command: &Command) -> bool {
        match command.spec.name {
            // It applies to the following reads, which are tracked as they are sent.
            "client|caching" => true,
            // These have no side effects and read no data, but an earlier deferred command may change their reply.
            "ping"
            | "echo"
            | "time"
            | "wait"
            | "waitaof"
            | "acl|whoami"
            | "client|id"
            | "client|info"
            | "client|getname"
            | "client|getredir"
            | "client|trackinginfo" => !self.state_change_pending,
            _ => false,
        }
    }

    /// The shard that holds all keys of a transaction and its watches; `None` if it touches no data.
    fn shard_of_transaction(&self, queue: &Queue, cx: Context<'_>) -> Result<Option<stdx::ShardId>, Reply> {
        let mut shard = self.watching.map(|w| w.shard);
        let mut slot: Option<Slot> = self.watching.and_then(|w| w.slot);
        for command in queue.commands.iter().filter(|c| served_by(c.spec).is_data()) {
            let routed = self.route(command, cx)?;
            match (slot, routed.slot) {
                (Some(a), Some(b)) if a != b => return Err(super::route::cross_slot()),
                (None, b) => slot = b,
                _ => {}
            }
            // In a grown namespace, the shard with the watches or else the first key coordinates.
            shard = shard.filter(|_| self.is_grown).or(Some(routed.shard.id));
        }
        Ok(shard)
    }

    fn watch(&mut self, command: Command, cx: Context<'_>) -> Action {
        if self.queue.is_some() {
            return Action::Reply(Reply::error("ERR WATCH inside MULTI is not allowed"));
        }
        let (handle, slot) = match self.route(&command, cx) {
            Ok(routed) => (routed.shard, routed.slot),
            Err(reply) => return Action::Reply(reply),
        };
        if self.watching.is_some_and(|w| w.slot != slot) {
            return Action::Reply(super::route::cross_slot());
        }
        let continues = self.watching.is_some();
        let (shard, slots) = (handle.id, handle.extent().slots);
        let term = self.watching.map_or_else(|| handle.term(), |w| w.term);
        self.watching = Some(Watching { shard, slot, term });
        self.profile_changed = true;
        if !self.watched_slots.contains(&(self.namespace, slots)) {
            self.watched_slots.push((self.namespace, slots));
        }
        let keys = command.args.iter().skip(1).cloned().collect();
        Action::Dispatch(self.request(shard, Work::Watch { keys, continues }, cx), Finish::Plain)
    }

    fn unwatch(&mut self, cx: Context<'_>) -> Action {
        self.profile_changed = true;
        self.unwatch_all(Reply::OK, cx)
    }

    /// Tells the shard to drop the connection's watches, if any, then replies with `reply`. A failure is ignored: the
    /// watches either vanish with their leader, or at worst abort one later `EXEC`.
    pub(super) fn unwatch_all(&mut self, reply: Reply, cx: Context<'_>) -> Action {
        let Some(Watching { shard, slot, .. }) = self.watching.take() else { return Action::Reply(reply) };
        let unwatch = |shard| self.request(shard, Work::Unwatch, cx);
        // A `WATCH` that arrived while its slot was moving has followed the slot to its new shard.
        let holder = slot.and_then(|slot| cx.table.holder(self.namespace, slot)).map(|holder| holder.id);
        match holder.filter(|holder| *holder != shard) {
            None => Action::Dispatch(unwatch(shard), Finish::Always(reply)),
            Some(holder) => Action::FanOut(vec![unwatch(shard), unwatch(holder)], Finish::Always(reply)),
        }
    }
}

/// The reply within `EXEC` to a command whose permission was revoked after it was queued.
fn permission_revoked(denied: Denied) -> Reply {
    let reason = match denied {
        Denied::Command => "no permission to execute the command or subcommand",
        Denied::Key(_) | Denied::Sort(_) | Denied::AllKeys => "no permission to touch the specified keys",
        Denied::Channel(_) => "no permission to access one of the channels used as arguments",
    };
    let since = "ACLs rules changed between the moment the transaction was accumulated and the EXEC call";
    Reply::Error(format!("NOPERM {since}. This command is no longer allowed for the following reason: {reason}").into())
}
