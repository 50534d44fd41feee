//! The consistency state of a Redis connection, and the `POLDER` commands that show and change it.

use super::{FutureToken, LastRead, Position, Ticket, check_level};
use crate::commands::{error, number, text, wrong_arguments};
use crate::connection::ConnectionState;
use crate::context::Context;
use crate::sites::{self, AVAILABLE};
use bytes::Bytes;
use cluster::Consistency;
use command::{Command, Group, Reply};

/// The consistency settings and session position of a connection.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    pub position: Position,
    /// The default of the namespace.
    pub of_namespace: Option<Consistency>,
    of_connection: Option<Consistency>,
    /// Set by `ONCE`, for the next command.
    next: Option<Consistency>,
    /// The level that `ONCE` set for the current command.
    current: Option<Consistency>,
    last: Option<LastRead>,
    /// Reads in flight to other nodes' replicas. They are not ordered with any other request.
    pub at_replicas: u32,
}

impl Reads {
    /// Makes a pending `ONCE` level apply to the command that starts.
    pub fn begin_command(&mut self) {
        self.current = self.next.take();
    }

    /// Undoes `begin_command` for a command that will be submitted again.
    pub fn undo_command(&mut self) {
        self.next = self.current.take();
    }

    /// `RESET`: restores the default level. The session's position is kept.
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

impl ConnectionState {
    /// The level chosen for the current command: by `ONCE`, else by the connection, the user or the namespace.
    /// Commands over HTTP inherit no level, because the console's editors decide by their reads what to write.
    pub(crate) fn chosen_level(&self) -> Option<Consistency> {
        let reads = &self.reads;
        let own = reads.current.or(reads.of_connection);
        if self.is_over_http() { own } else { own.or_else(|| self.user_consistency()).or(reads.of_namespace) }
    }

    /// The user's default level, if it applies to the current command.
    pub(crate) fn inherited_level(&self) -> Option<Consistency> {
        self.user_consistency()
            .filter(|_| self.reads.current.or(self.reads.of_connection).is_none() && !self.is_over_http())
    }

    /// The level at which a command runs.
    pub(crate) fn level(&self, command: &Command) -> Consistency {
        let readonly = self.profile.readonly.then_some(Consistency::Eventual);
        let Some(level) = self.chosen_level().or(readonly) else { return Consistency::Linearizable };
        // The leader orders invalidations and WATCH, so the reads that they guard must not be older. Scripts and
        // blocking commands run on the leader.
        let needs_leader = self.tracking.is_some()
            || self.watching.is_some()
            || command.spec.group == Group::Scripting
            || command.may_wait();
        if command.spec.is_readonly() && !needs_leader { level } else { Consistency::Linearizable }
    }

    /// `POLDER` and its subcommands.
    pub(crate) fn polder(&mut self, command: &Command, cx: Context<'_>) -> Reply {
        let key = &cx.gateway.process.token_key;
        match (command.spec.name, &command.args[2..]) {
            ("polder|namespace", _) => text(self.namespace_state.name.clone()),
            ("polder|consistency", []) => self.level_name(self.chosen_level().unwrap_or_default()),
            ("polder|site", _) => self.site_name(cx),
            ("polder|waitsites", _) => self.wait(command, cx),
            ("polder|consistency", words) => self.choose_level(words, cx).err().unwrap_or(Reply::OK),
            ("polder|lastread", _) => {
                self.reads.last.map_or(Reply::Null, |last| last_read(self.level_name(last.level), last))
            }
            ("polder|token", []) => text(self.reads.position.token(self.namespace, key)),
            ("polder|token", [token]) => match Position::from_token(token, self.namespace, key) {
                Ok(position) => {
                    self.reads.position.merge(&position);
                    Reply::OK
                }
                Err(bad) => error(format!("BADTOKEN {bad}")),
            },
            ("polder|trace", _) => self.set_trace_parent(command),
            _ => wrong_arguments(command),
        }
    }

    /// A site's leader is only linearizable within the site.
    fn level_name(&self, level: Consistency) -> Reply {
        if self.site.is_some() && level == Consistency::Linearizable {
            text(AVAILABLE)
        } else {
            text(level.to_string())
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
        let level = if self.site.is_some() && name.eq_ignore_ascii_case(AVAILABLE) {
            Consistency::Linearizable
        } else {
            let level = name.parse().map_err(|invalid| error(format!("ERR {invalid}")))?;
            self.site.map_or(Ok(()), |_| sites::check_level(level))?;
            level
        };
        check_level(level, &cx.table.map).map_err(|why| error(format!("ERR {why}")))?;
        *(if is_once { &mut self.reads.next } else { &mut self.reads.of_connection }) = Some(level);
        Ok(())
    }
}

fn last_read(level: Reply, LastRead { shard, index, .. }: LastRead) -> Reply {
    Reply::Map(vec![
        (text("level"), level),
        (text("shard"), Reply::Integer(shard.0.into())),
        (text("index"), number(index)),
    ])
}
