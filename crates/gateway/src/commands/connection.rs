//! HELLO, AUTH, PING, ECHO, SELECT, QUIT, RESET.

use super::{NOT_AN_INTEGER, error, integer, number, text, word};
use crate::action::Action;
use crate::clients::Profile;
use crate::connection::{ConnectionState, ReplyMode};
use crate::context::{Context, Gateway};
use access::DEFAULT_USER;
use bytes::Bytes;
use cluster::{Feature, Layout};
use command::{Command, Reply};

/// The Redis version that is reported to clients.
pub(crate) const REDIS_VERSION: &str = "7.2.4";

const HELLO_WITHOUT_AUTH: Reply = Reply::error(
    "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> \
     option can be used to authenticate the client and select the RESP protocol version at the same time",
);

const BAD_NAME: Reply = Reply::error("ERR Client names cannot contain spaces, newlines or special characters.");
const LONG_NAME: Reply = Reply::error("ERR Client names cannot be longer than 1024 bytes.");

/// The longest client or library name. It is bounded because every `ACL LOG` entry repeats these names.
const NAME_BYTES_MAX: usize = 1024;

impl ConnectionState {
    pub(super) fn connection(&mut self, command: &Command, cx: Context<'_>) -> Reply {
        let args = &command.args;
        match command.spec.name {
            "ping" => match args.get(1) {
                _ if args.len() > 2 => Reply::error("ERR wrong number of arguments for 'ping' command"),
                message if self.in_subscriber_mode() => {
                    Reply::Array(vec![text("pong"), Reply::Bulk(message.cloned().unwrap_or_default())])
                }
                Some(message) => Reply::Bulk(message.clone()),
                None => Reply::Simple("PONG".into()),
            },
            "echo" => Reply::Bulk(args[1].clone()),
            "select" => self.select(&args[1], cx),
            "auth" => {
                let login = auth_words(&args[1..], cx.gateway).and_then(|(user, _)| self.authenticate(user, cx));
                login.err().unwrap_or(Reply::OK)
            }
            "quit" => {
                self.close = true;
                Reply::OK
            }
            _ => self.hello(&args[1..], cx),
        }
    }

    fn select(&mut self, index: &[u8], cx: Context<'_>) -> Reply {
        match self.database(index, cx) {
            Ok(db) => {
                self.profile.db = db;
                self.profile_changed = true;
                Reply::OK
            }
            Err(refused) => refused,
        }
    }

    /// Parses the argument of `SELECT`.
    ///
    /// # Errors
    /// The error reply of `SELECT`.
    pub(crate) fn database(&self, index: &[u8], cx: Context<'_>) -> Result<u16, Reply> {
        match integer(index).ok_or(NOT_AN_INTEGER)? {
            db if self.layout == Layout::Sharded && db != 0 => {
                Err(Reply::error("ERR SELECT is not allowed in cluster mode"))
            }
            db if !(0..i64::from(cx.gateway.settings.databases())).contains(&db) => {
                Err(Reply::error("ERR DB index is out of range"))
            }
            db if db >= i64::from(state::DATABASES) && !cx.table.map.cluster_version.allows(Feature::ManyDatabases) => {
                Err(Reply::error("ERR DB index is out of range: databases above 15 need a finalized upgrade"))
            }
            db => Ok(db as u16),
        }
    }

    fn hello(&mut self, args: &[Bytes], cx: Context<'_>) -> Reply {
        let Hello { resp, name, login } = match Hello::parse(args) {
            Ok(hello) => hello,
            Err(refused) => return refused,
        };
        let resp = resp.unwrap_or(self.profile.resp);
        if let Some((user, _)) = login
            && let Err(reply) = self.authenticate(user, cx)
        {
            return reply;
        }
        if !self.is_authenticated() {
            return HELLO_WITHOUT_AUTH;
        }
        self.profile.resp = resp;
        if let Some(name) = name {
            self.profile.name = name;
        }
        self.profile_changed = true;
        if self.tracking.is_some()
            && let Some(client) = cx.gateway.clients.get(self.id.client)
        {
            // Invalidations must use the new protocol version at once.
            client.publish(&self.profile);
        }
        let mode = if self.layout == Layout::Sharded { "cluster" } else { "standalone" };
        Reply::Map(vec![
            (text("server"), text("redis")),
            (text("version"), text(REDIS_VERSION)),
            (text("proto"), Reply::Integer(resp.into())),
            (text("id"), number(self.id.client)),
            (text("mode"), text(mode)),
            (text("role"), text(if self.reported_master(cx).is_some() { "replica" } else { "master" })),
            (text("modules"), Reply::Array(Vec::new())),
            (text("polder_version"), text(cx.gateway.process.version)),
        ])
    }

    /// `RESET`: restores the state of a new connection, except for the library name and version.
    pub(super) fn reset(&mut self, command: &Command, cx: Context<'_>) -> Action {
        // Subscriptions end at the reply's position in the output.
        self.defer(None, command.clone());
        self.queue = None;
        // `RESET` is answered under `CLIENT REPLY OFF`, but not after `SKIP`.
        self.mute &= self.reply_mode != ReplyMode::Off;
        self.reply_mode = ReplyMode::On;
        self.login = None;
        self.reads.reset();
        let Profile { lib_name, lib_version, certificate, .. } = std::mem::take(&mut self.profile);
        self.profile = Profile { resp: 2, lib_name, lib_version, certificate, ..Profile::default() };
        self.tracking = None;
        self.sync_handshake = super::SyncHandshake::default();
        self.profile_changed = true;
        self.unwatch_all(Reply::Simple("RESET".into()), cx)
    }

    /// CLIENT SETNAME.
    pub(super) fn set_name(&mut self, name: &[u8]) -> Reply {
        match client_name(name) {
            Ok(name) => {
                self.profile.name = name;
                self.profile_changed = true;
                Reply::OK
            }
            Err(refused) => refused,
        }
    }
}

/// The arguments of `HELLO`.
#[derive(Default)]
struct Hello<'a> {
    resp: Option<u8>,
    name: Option<String>,
    login: Option<(&'a [u8], &'a Bytes)>,
}

impl<'a> Hello<'a> {
    fn parse(args: &'a [Bytes]) -> Result<Hello<'a>, Reply> {
        let mut hello = Hello::default();
        let Some((version, mut rest)) = args.split_first() else { return Ok(hello) };
        hello.resp = match integer(version) {
            Some(v @ (2 | 3)) => Some(v as u8),
            Some(_) => return Err(Reply::error("NOPROTO unsupported protocol version")),
            None => return Err(Reply::error("ERR Protocol version is not an integer or out of range")),
        };
        while let Some((option, values)) = rest.split_first() {
            if option.eq_ignore_ascii_case(b"auth") && values.len() >= 2 {
                hello.login = Some((&values[0], &values[1]));
                rest = &values[2..];
            } else if option.eq_ignore_ascii_case(b"setname") && !values.is_empty() {
                hello.name = Some(client_name(&values[0])?);
                rest = &values[1..];
            } else {
                let shown = if access::looks_like_token(option) { "(redacted)".to_owned() } else { word(option) };
                return Err(error(format!("ERR Syntax error in HELLO option '{shown}'")));
            }
        }
        Ok(hello)
    }
}

/// The name and secret of `AUTH`. A single argument is a token, or the default user's password.
fn auth_words<'a>(args: &'a [Bytes], gateway: &Gateway) -> Result<(&'a [u8], &'a Bytes), Reply> {
    let has_no_password = || {
        !gateway.process.auth_required && gateway.users.get().get(DEFAULT_USER).is_some_and(|u| u.needs_no_password())
    };
    match args {
        [secret] if !access::looks_like_token(secret) && has_no_password() => Err(Reply::error(
            "ERR AUTH <password> called without any password configured for the default user. Are you sure your \
             configuration is correct?",
        )),
        [secret] => Ok((DEFAULT_USER, secret)),
        [user, secret] => Ok((user, secret)),
        _ => Err(super::SYNTAX_ERROR),
    }
}

/// The name and secret of a valid `AUTH` or `HELLO` that logs in.
pub(crate) fn login_words<'a>(command: &'a Command, gateway: &Gateway) -> Option<(&'a [u8], &'a Bytes)> {
    match command.spec.name {
        "auth" => auth_words(&command.args[1..], gateway).ok(),
        "hello" => Hello::parse(&command.args[1..]).ok()?.login,
        _ => None,
    }
}

/// Validates a client name.
///
/// # Errors
/// The reply to a name that would break a line of `CLIENT LIST`.
fn client_name(name: &[u8]) -> Result<String, Reply> {
    match name {
        _ if is_printable(name) => Ok(String::from_utf8_lossy(name).into_owned()),
        _ if name.len() > NAME_BYTES_MAX => Err(LONG_NAME),
        _ => Err(BAD_NAME),
    }
}

/// Whether a name is safe in a line of `CLIENT LIST`: printable ASCII without spaces, and not too long.
pub(super) fn is_printable(name: &[u8]) -> bool {
    name.len() <= NAME_BYTES_MAX && name.iter().all(|b| (b'!'..=b'~').contains(b))
}
