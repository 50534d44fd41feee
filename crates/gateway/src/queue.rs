//! MULTI, EXEC, DISCARD, WATCH, UNWATCH.
//!
//! The commands on data run on one shard as one step. Those that the gateway answers itself may stand between them, and their
//! replies are put in their places. What changes something is carried out when the shard has answered, because only then it is known
//! that nothing watched had changed (`turns`).

use super::action::{Action, Finish};
use super::commands::required_password;
use super::context::Context;
use super::session::{By, Session, Watching, served_by};
use access::Denied;
use bytes::Bytes;
use cluster::Work;
use cluster::{Layout, Slot};
use command::{Command, Fault, Flag, Reply};
use node::{Local, ShardHandle};
use state::Budget;

/// Most commands of a transaction: each holds memory until EXEC, and EXEC holds the shard while it runs.
const QUEUE_COMMANDS_MAX: usize = 65_536;
/// Most bytes that the words of a transaction take: its effects must fit into one log entry.
const QUEUE_BYTES_MAX: usize = command::MAX_VALUE_BYTES;

const CHANGES_USERS: Reply = Reply::error("ERR Polder does not serve changes of users in a transaction");

/// Commands waiting for EXEC.
#[derive(Debug, Default)]
pub(super) struct Queue {
    commands: Vec<Command>,
    bytes: usize,
    /// A command was refused: EXEC will abort.
    spoilt: bool,
    /// The database in which the next command will run, when SELECT stands in the queue.
    db: Option<u16>,
    /// The database of the commands on data.
    data_db: Option<u16>,
}

impl Queue {
    pub(super) fn len(&self) -> usize {
        self.commands.len()
    }

    pub(super) fn bytes(&self) -> usize {
        if self.commands.is_empty() { 0 } else { self.bytes }
    }

    pub(super) fn commands(&self) -> &[Command] {
        &self.commands
    }

    pub(super) fn spoil(&mut self) {
        self.spoilt = true;
    }

    fn push(&mut self, command: Command) -> Result<(), Reply> {
        if self.spoilt {
            return Ok(());
        }
        // A word takes room even if it is empty.
        self.bytes += command.size_bytes() + command.args.len() * size_of::<Bytes>();
        if self.commands.len() == QUEUE_COMMANDS_MAX || self.bytes > QUEUE_BYTES_MAX {
            self.spoilt = true;
            self.commands.clear();
            return Err(Reply::error("ERR transaction exceeds the limit of 65536 commands or 64 MiB"));
        }
        self.commands.push(command);
        Ok(())
    }

    /// All commands on data must run in one database, because the shard runs them as one step. `chosen` is what the command
    /// selects: nothing, if it is a SELECT that will be refused.
    fn note_db(&mut self, command: &Command, selected: u16, chosen: Option<u16>) -> Result<(), Reply> {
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

/// Refuses a command that needs room in a namespace that has none, so that the transaction is not begun for nothing.
fn check_room(command: &Command, shard: &ShardHandle) -> Result<(), Reply> {
    let full = |local: &Local| Budget::read(&local.replica.read()).is_ok_and(|budget| budget.is_full());
    if command.spec.flags.has(Flag::DenyOom) && shard.local.as_ref().is_some_and(full) {
        return Err(Reply::error(state::OUT_OF_MEMORY));
    }
    Ok(())
}

impl Session {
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

    /// Takes a command into the queue.
    pub(super) fn enqueue(&mut self, command: Command, cx: Context<'_>) -> Action {
        let refused = if command.spec.flags.has(Flag::NoMulti) {
            Err(Reply::error("ERR Command not allowed inside a transaction"))
        } else if self.queued_bytes() >= node::LARGE_BYTES
            && cx.gateway.memory.is_exhausted_without(self.queued_bytes())
        {
            // It cannot wait: the memory may be held by other transactions that wait, too. What it has queued is freed.
            self.queue.iter_mut().for_each(|queue| queue.commands = Vec::new());
            Err(Fault::Overloaded.into())
        } else {
            self.check_queueable(&command, cx)
        };
        let db = self.profile.db;
        let chosen = if command.spec.name == "select" { self.database(&command.args[1]).ok() } else { None };
        let Some(queue) = &mut self.queue else { return Action::Reply(Reply::error("ERR EXEC without MULTI")) };
        let taken = refused.and_then(|()| queue.note_db(&command, db, chosen)).and_then(|()| queue.push(command));
        self.profile_changed = true;
        Action::Reply(match taken {
            Ok(()) => {
                // It is counted when EXEC runs it.
                self.call = None;
                Reply::Simple("QUEUED".into())
            }
            Err(reply) => {
                self.spoil();
                self.refused = true;
                reply
            }
        })
    }

    fn check_queueable(&self, command: &Command, cx: Context<'_>) -> Result<(), Reply> {
        match served_by(command.spec) {
            By::Shard => self.route(command, cx).and_then(|routed| check_room(command, routed.shard)),
            By::Turn => self.route_channels(command, cx),
            By::System => Err(CHANGES_USERS),
            By::Gateway if required_password(command).is_some() => Err(CHANGES_USERS),
            // Who runs the commands behind them, and how those are answered, is settled before their turn comes.
            By::Gateway if matches!(command.spec.name, "auth" | "hello" | "client|reply") => {
                let name = command.spec.display_name();
                Err(Reply::Error(format!("ERR Polder does not serve '{name}' in a transaction").into()))
            }
            By::AllShards if self.layout == Layout::Sharded => Err(Reply::error(
                "ERR Polder does not serve commands on all keys in a transaction of a sharded namespace",
            )),
            _ => Ok(()),
        }
    }

    fn exec(&mut self, command: &Command, cx: Context<'_>) -> Action {
        let Some(queue) = self.queue.take() else { return Action::Reply(Reply::error("ERR EXEC without MULTI")) };
        self.profile_changed = true;
        if !queue.spoilt {
            queue.commands.iter().for_each(|command| self.show(command, cx));
        }
        self.show(command, cx);
        if queue.spoilt {
            let reply = Reply::error("EXECABORT Transaction discarded because of previous errors.");
            return self.forget_watches(reply, cx);
        }
        let shard = match self.shard_of_transaction(&queue, cx) {
            Ok(shard) => shard,
            Err(reply) => return self.forget_watches(reply, cx),
        };
        if let Some(w) = self.watching
            && cx.table.shards.get(&w.shard).is_some_and(|s| s.term() != w.term)
        {
            // Leadership changed since the first WATCH: what was watched before is not known any more.
            return self.forget_watches(Reply::NullArray, cx);
        }
        if let Some(call) = &mut self.call {
            call.runs(queue.commands.iter().map(|c| c.spec).collect());
        }
        let watched = self.watching.take().is_some();
        self.answered_bytes = 0;
        let mut local = Vec::with_capacity(queue.commands.len());
        let mut commands = Vec::with_capacity(queue.commands.len());
        for command in queue.commands {
            if let Err(denied) = self.permit(&command, true, cx) {
                local.push(Some(no_longer(denied)));
                continue;
            }
            let own = match served_by(command.spec) {
                // UNWATCH: nothing is watched any more when EXEC has begun.
                By::Transactions => Some(Reply::OK),
                By::Gateway if self.needs_no_turn(&command) => Some(self.answer_here(&command, cx)),
                By::Gateway | By::Turn => {
                    self.in_turn(Some(local.len()), command);
                    Some(Reply::Null)
                }
                _ => {
                    self.note_reads(&command, cx);
                    commands.push(command);
                    None
                }
            };
            local.push(own);
        }
        let Some(shard) = shard.filter(|_| watched || !commands.is_empty()) else {
            return Action::Reply(Reply::Array(local.into_iter().flatten().collect()));
        };
        let mut request = self.request(shard, Work::Transaction { commands, watched }, cx);
        request.db = queue.data_db.unwrap_or(request.db);
        Action::Dispatch(request, Finish::Exec(local))
    }

    /// Whether a command of a transaction can be answered before the shard is asked. Then the commands behind EXEC need not wait for it.
    fn needs_no_turn(&self, command: &Command) -> bool {
        match command.spec.name {
            // It is about the reads behind it, which are noted as they are sent.
            "client|caching" => true,
            // They change nothing, and say nothing of data. What stands before them in the transaction may change what they say.
            "ping"
            | "echo"
            | "time"
            | "wait"
            | "role"
            | "acl|whoami"
            | "client|id"
            | "client|info"
            | "client|getname"
            | "client|getredir"
            | "client|trackinginfo" => !self.unsettled,
            _ => false,
        }
    }

    /// The one shard that all keys of a transaction and its watches live in; `None` when it touches no data.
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
            shard = Some(routed.shard.id);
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
        if !self.touched.contains(&(self.namespace, slots)) {
            self.touched.push((self.namespace, slots));
        }
        let keys = command.args.into_iter().skip(1).collect();
        Action::Dispatch(self.request(shard, Work::Watch { keys, continues }, cx), Finish::Plain)
    }

    fn unwatch(&mut self, cx: Context<'_>) -> Action {
        self.profile_changed = true;
        self.forget_watches(Reply::OK, cx)
    }

    /// Answers `reply`, after telling the shard to forget the watches if there are any. Should that fail, they are
    /// gone with the leader that kept them, or make one later EXEC abort: never more than that.
    pub(super) fn forget_watches(&mut self, reply: Reply, cx: Context<'_>) -> Action {
        let Some(Watching { shard, slot, .. }) = self.watching.take() else { return Action::Reply(reply) };
        let unwatch = |shard| self.request(shard, Work::Unwatch, cx);
        // A WATCH that met its slot on the way to another shard has followed it.
        let holder = slot.and_then(|slot| cx.table.holder(self.namespace, slot)).map(|holder| holder.id);
        match holder.filter(|holder| *holder != shard) {
            None => Action::Dispatch(unwatch(shard), Finish::Always(reply)),
            Some(holder) => Action::Fan(vec![unwatch(shard), unwatch(holder)], Finish::Always(reply)),
        }
    }
}

/// What EXEC answers for a command that was allowed when it was queued.
fn no_longer(denied: Denied) -> Reply {
    let reason = match denied {
        Denied::Command => "no permission to execute the command or subcommand",
        Denied::Key(_) | Denied::Sort(_) => "no permission to touch the specified keys",
        Denied::Channel(_) => "no permission to access one of the channels used as arguments",
    };
    let since = "ACLs rules changed between the moment the transaction was accumulated and the EXEC call";
    Reply::Error(format!("NOPERM {since}. This command is no longer allowed for the following reason: {reason}").into())
}
