//! `HELLO`, `AUTH`, `PING`, `SELECT` and `CLIENT SETNAME`.

use super::{error, integer, number, text, word};
use crate::context::{Context, Gateway};
use crate::redis::requester::Requester;
use access::DEFAULT_USER;
use bytes::Bytes;
use cluster::Layout;
use command::{Command, Reply};

const HELLO_WITHOUT_AUTH: Reply = Reply::error(
    "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> \
     option can be used to authenticate the client and select the RESP protocol version at the same time",
);

const BAD_NAME: Reply = Reply::error("ERR Client names cannot contain spaces, newlines or special characters.");
const LONG_NAME: Reply = Reply::error("ERR Client names cannot be longer than 1024 bytes.");

/// The longest client or library name. It is bounded because every `ACL LOG` entry repeats these names.
const NAME_BYTES_MAX: usize = 1024;

/// `PING`, whose reply to a RESP2 subscriber is an array.
pub(crate) fn ping(args: &[Bytes], in_subscriber_mode: bool) -> Reply {
    match args.get(1) {
        _ if args.len() > 2 => Reply::error("ERR wrong number of arguments for 'ping' command"),
        message if in_subscriber_mode => {
            Reply::Array(vec![text("pong"), Reply::Bulk(message.cloned().unwrap_or_default())])
        }
        Some(message) => Reply::Bulk(message.clone()),
        None => Reply::Simple("PONG".into()),
    }
}

/// `SELECT`.
pub(crate) fn select(who: &mut Requester, index: &[u8], cx: Context<'_>) -> Reply {
    match who.namespace.database(index, cx) {
        Ok(db) => {
            who.edit_profile().db = db;
            Reply::OK
        }
        Err(refused) => refused,
    }
}

/// CLIENT SETNAME.
pub(crate) fn set_name(who: &mut Requester, name: &[u8]) -> Reply {
    match client_name(name) {
        Ok(name) => {
            who.edit_profile().name = name;
            Reply::OK
        }
        Err(refused) => refused,
    }
}

/// The arguments of `HELLO`.
#[derive(Default)]
pub(crate) struct Hello<'a> {
    resp: Option<u8>,
    name: Option<String>,
    pub login: Option<(&'a [u8], &'a Bytes)>,
}

impl<'a> Hello<'a> {
    pub fn parse(args: &'a [Bytes]) -> Result<Hello<'a>, Reply> {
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

    /// Applies the protocol version and the name, after the login if there is one.
    pub(crate) fn apply(self, who: &mut Requester, is_tracking: bool, cx: Context<'_>) -> Reply {
        let Hello { resp, name, .. } = self;
        let resp = resp.unwrap_or(who.profile.resp);
        if !who.is_authenticated() {
            return HELLO_WITHOUT_AUTH;
        }
        who.profile.resp = resp;
        if let Some(name) = name {
            who.profile.name = name;
        }
        who.profile_changed = true;
        if is_tracking && let Some(client) = cx.gateway.clients.get(who.id.client) {
            // Invalidations must use the new protocol version at once.
            client.publish(&who.profile);
        }
        let mode = if who.namespace.layout == Layout::Sharded { "cluster" } else { "standalone" };
        Reply::Map(vec![
            (text("server"), text("redis")),
            (text("version"), text(cx.gateway.process.redis_version.as_str())),
            (text("proto"), Reply::Integer(resp.into())),
            (text("id"), number(who.id.client)),
            (text("mode"), text(mode)),
            (text("role"), text(if who.namespace.reported_master(cx).is_some() { "replica" } else { "master" })),
            (text("modules"), Reply::Array(Vec::new())),
            (text("polder_version"), text(cx.gateway.process.version)),
        ])
    }
}

/// The name and secret of `AUTH`. A single argument is a token, or the default user's password.
pub(crate) fn auth_words<'a>(args: &'a [Bytes], gateway: &Gateway) -> Result<(&'a [u8], &'a Bytes), Reply> {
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
