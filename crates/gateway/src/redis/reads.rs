//! The consistency state of a Redis connection, and the `POLDER` commands that show and change it.

use crate::consistency::{FutureToken, LastRead, Position, Ticket, check_level};
use crate::context::Context;
use crate::redis::commands::{error, number, text, wrong_arguments};
use crate::redis::namespaces::NamespaceView;
use crate::redis::requester::Requester;
use crate::redis::sites::{self, AVAILABLE};
use bytes::Bytes;
use cluster::{Consistency, Freshness};
use command::{Command, Reply};
use stdx::ShardId;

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
    /// Set by `POLDER ORDER`.
    orders_by_key: Option<bool>,
}

impl Reads {
    /// Makes a pending `ONCE` level apply to the command that starts.
    #[inline]
    pub fn begin_command(&mut self) {
        self.current = self.next.take();
    }

    /// Undoes `begin_command` for a command that will be submitted again.
    pub fn undo_command(&mut self) {
        self.next = self.current.take();
    }

    /// `RESET`: restores the default level and order. The session's position is kept.
    pub fn reset(&mut self) {
        (self.of_connection, self.next, self.last, self.orders_by_key) = (None, None, None, None);
    }

    /// Records a reply at `index`.
    #[inline(always)]
    pub fn observe(&mut self, ticket: Ticket, index: u64, is_read: bool) -> Result<(), Reply> {
        self.position.observe(ticket, index).map_err(bad_token)?;
        if is_read {
            self.last = Some(ticket.served(index));
        }
        Ok(())
    }

    /// Records a validated read. It is linearizable, but its replica may lack the session's writes of other keys.
    pub fn observe_validated(&mut self, shard: ShardId, index: u64) -> Result<(), Reply> {
        self.last = Some(LastRead { level: Consistency::Linearizable, shard, index });
        self.observe(self.position.ticket(shard, Freshness::Any), index, false)
    }

    /// Whether pipelines keep their order only for each key: by `POLDER ORDER`, else by the user.
    pub(crate) fn orders_by_key(&self, who: &Requester) -> bool {
        self.orders_by_key.unwrap_or_else(|| !who.is_over_http && who.user_orders_by_key())
    }

    /// The level chosen for the current command: by `ONCE`, else by the connection, the user or the namespace.
    /// Commands over HTTP inherit no level, because the console's editors decide by their reads what to write.
    #[inline]
    pub(crate) fn chosen_level(&self, who: &Requester) -> Option<Consistency> {
        let own = self.current.or(self.of_connection);
        if who.is_over_http { own } else { own.or_else(|| who.user_consistency()).or(self.of_namespace) }
    }

    /// The user's default level, if it applies to the current command.
    pub(crate) fn inherited_level(&self, who: &Requester) -> Option<Consistency> {
        who.user_consistency().filter(|_| self.current.or(self.of_connection).is_none() && !who.is_over_http)
    }

    /// `POLDER CONSISTENCY`, `LASTREAD`, `ORDER` and `TOKEN`.
    pub(crate) fn command(&mut self, who: &Requester, command: &Command, cx: Context<'_>) -> Reply {
        let key = &cx.gateway.process.token_key;
        match (command.spec.name, &command.args[2..]) {
            ("polder|consistency", []) => level_name(&who.namespace, self.chosen_level(who).unwrap_or_default()),
            ("polder|consistency", words) => self.choose_level(&who.namespace, words, cx).err().unwrap_or(Reply::OK),
            ("polder|lastread", _) => {
                self.last.map_or(Reply::Null, |last| last_read(level_name(&who.namespace, last.level), last))
            }
            ("polder|order", []) => text(if self.orders_by_key(who) { "key" } else { "connection" }),
            ("polder|order", [order]) => {
                self.orders_by_key = match &order.to_ascii_lowercase()[..] {
                    b"key" => Some(true),
                    b"connection" => Some(false),
                    b"default" => None,
                    _ => return error("ERR the order is KEY, CONNECTION or DEFAULT".to_owned()),
                };
                Reply::OK
            }
            ("polder|token", []) => text(self.position.token(who.namespace.id, key)),
            ("polder|token", [token]) => match Position::from_token(token, who.namespace.id, key) {
                Ok(position) => {
                    self.position.merge(&position);
                    Reply::OK
                }
                Err(bad) => error(format!("BADTOKEN {bad}")),
            },
            _ => wrong_arguments(command),
        }
    }

    fn choose_level(&mut self, namespace: &NamespaceView, words: &[Bytes], cx: Context<'_>) -> Result<(), Reply> {
        let (words, is_once) = match words {
            [level @ .., last] if last.eq_ignore_ascii_case(b"once") => (level, true),
            level => (level, false),
        };
        let name = String::from_utf8_lossy(&words.join(&b' ')).into_owned();
        if name.eq_ignore_ascii_case("default") && !is_once {
            self.of_connection = None;
            return Ok(());
        }
        let level = if namespace.site.is_some() && name.eq_ignore_ascii_case(AVAILABLE) {
            Consistency::Linearizable
        } else {
            let level = name.parse().map_err(|invalid| error(format!("ERR {invalid}")))?;
            namespace.site.map_or(Ok(()), |_| sites::check_level(level))?;
            level
        };
        check_level(level, &cx.table.map).map_err(|why| error(format!("ERR {why}")))?;
        *(if is_once { &mut self.next } else { &mut self.of_connection }) = Some(level);
        Ok(())
    }
}

#[cold]
fn bad_token(future: FutureToken) -> Reply {
    error(format!("BADTOKEN {future}"))
}

/// A site's leader is only linearizable within the site.
fn level_name(namespace: &NamespaceView, level: Consistency) -> Reply {
    if namespace.site.is_some() && level == Consistency::Linearizable {
        text(AVAILABLE)
    } else {
        text(level.to_string())
    }
}

fn last_read(level: Reply, LastRead { shard, index, .. }: LastRead) -> Reply {
    Reply::Map(vec![
        (text("level"), level),
        (text("shard"), Reply::Integer(shard.0.into())),
        (text("index"), number(index)),
    ])
}
