//! The consistency state of a Redis connection, and the `POLDER` commands that show and change it.

use super::{FutureToken, LastRead, Position, Ticket, check_level};
use crate::commands::{error, text, wrong_arguments};
use crate::context::Context;
use crate::session::Session;
use bytes::Bytes;
use cluster::Consistency;
use command::{Command, Group, Reply};

/// How a connection reads.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    pub position: Position,
    /// The default of the namespace.
    pub of_namespace: Option<Consistency>,
    of_connection: Option<Consistency>,
    /// Set by `ONCE`, for the next command.
    next: Option<Consistency>,
    /// The same while that command runs.
    current: Option<Consistency>,
    last: Option<LastRead>,
    /// Reads under way to other nodes' replicas. They are in no order with any other request.
    pub at_replicas: u32,
}

impl Reads {
    /// A command is taken up.
    pub fn begin_command(&mut self) {
        self.current = self.next.take();
    }

    /// The command is put back, to be taken up again.
    pub fn undo_command(&mut self) {
        self.next = self.current.take();
    }

    /// `RESET`: the level is the default again. The session goes on.
    pub fn reset(&mut self) {
        (self.of_connection, self.next, self.last) = (None, None, None);
    }

    /// Records a reply at `index`.
    pub fn observe(&mut self, ticket: Ticket, index: u64, is_read: bool) -> Result<(), Reply> {
        self.position.observe(ticket, index).map_err(|future: FutureToken| error(format!("BADTOKEN {future}")))?;
        if is_read {
            self.last = Some(ticket.served(index));
        }
        Ok(())
    }
}

impl Session {
    /// The level that was chosen for the current command, by whoever is closest to it.
    pub(crate) fn chosen_level(&self) -> Option<Consistency> {
        let reads = &self.reads;
        reads.current.or(reads.of_connection).or_else(|| self.user_consistency()).or(reads.of_namespace)
    }

    /// The level at which a command runs.
    pub(crate) fn level(&self, command: &Command) -> Consistency {
        let readonly = self.profile.readonly.then_some(Consistency::Eventual);
        let Some(level) = self.chosen_level().or(readonly) else { return Consistency::Linearizable };
        // Invalidations and WATCH are ordered by the leader, so reads that they guard must not be older. Scripts and waits run there.
        let needs_leader = self.tracking.is_some()
            || self.watching.is_some()
            || command.spec.group == Group::Scripting
            || command.may_wait();
        if command.spec.is_readonly() && !needs_leader { level } else { Consistency::Linearizable }
    }

    /// `POLDER` and its subcommands.
    pub(crate) fn polder(&mut self, command: &Command, cx: Context<'_>) -> Reply {
        let key = &cx.gateway.facts.token_key;
        match (command.spec.name, &command.args[2..]) {
            ("polder|namespace", _) => text(self.state.name.clone()),
            ("polder|consistency", []) => text(self.chosen_level().unwrap_or_default().to_string()),
            ("polder|consistency", words) => self.choose_level(words, cx).err().unwrap_or(Reply::OK),
            ("polder|lastread", _) => self.reads.last.map_or(Reply::Null, last_read),
            ("polder|token", []) => text(self.reads.position.token(self.namespace, key)),
            ("polder|token", [token]) => match Position::from_token(token, self.namespace, key) {
                Ok(position) => {
                    self.reads.position.merge(&position);
                    Reply::OK
                }
                Err(bad) => error(format!("BADTOKEN {bad}")),
            },
            _ => wrong_arguments(command),
        }
    }

    fn choose_level(&mut self, words: &[Bytes], cx: Context<'_>) -> Result<(), Reply> {
        let (words, is_once) = match words {
            [level @ .., last] if last.eq_ignore_ascii_case(b"once") => (level, true),
            level => (level, false),
        };
        let name = String::from_utf8_lossy(&words.join(&b' ')).into_owned();
        if name.eq_ignore_ascii_case("default") && !is_once {
            self.reads.of_connection = None;
            return Ok(());
        }
        let level: Consistency = name.parse().map_err(|invalid| error(format!("ERR {invalid}")))?;
        check_level(level, &cx.table.map).map_err(|why| error(format!("ERR {why}")))?;
        *(if is_once { &mut self.reads.next } else { &mut self.reads.of_connection }) = Some(level);
        Ok(())
    }
}

fn last_read(LastRead { level, shard, index }: LastRead) -> Reply {
    Reply::Map(vec![
        (text("level"), text(level.to_string())),
        (text("shard"), Reply::Integer(shard.0.into())),
        (text("index"), Reply::Integer(i64::try_from(index).unwrap_or(i64::MAX))),
    ])
}
