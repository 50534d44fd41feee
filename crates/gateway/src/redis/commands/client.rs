//! CLIENT and its subcommands.

use super::connection::is_printable;
use super::{NOT_AN_INTEGER, SYNTAX_ERROR, error, integer, word};
use crate::context::Context;
use crate::redis::clients::{Client, ClientKind, Filter, Profile};
use crate::redis::multi::Multi;
use crate::redis::requester::Requester;
use access::Users;
use bytes::Bytes;
use cluster::{NamespaceId, Unblock};
use command::{Command, Reply};
use std::sync::Arc;

/// `CLIENT SETINFO`.
pub(crate) fn set_info(who: &mut Requester, attribute: &[u8], value: &[u8]) -> Reply {
    let (field, name) = if attribute.eq_ignore_ascii_case(b"lib-name") {
        (&mut who.profile.lib_name, "lib-name")
    } else if attribute.eq_ignore_ascii_case(b"lib-ver") {
        (&mut who.profile.lib_version, "lib-ver")
    } else {
        return error(format!("ERR Unrecognized option '{}'", word(attribute)));
    };
    if !is_printable(value) {
        return error(format!(
            "ERR {name} cannot contain spaces, newlines or special characters, nor be longer than 1024 bytes."
        ));
    }
    *field = String::from_utf8_lossy(value).into_owned();
    who.profile_changed = true;
    Reply::OK
}

/// Updates this connection's registry entry, so that the reply shows the current command.
fn publish_activity(who: &mut Requester, multi: &Multi, command: &Command, cx: Context<'_>) -> Option<Arc<Client>> {
    let client = cx.gateway.clients.get(who.id.client)?;
    if let Some(profile) = who.changed_profile(multi) {
        client.publish(profile);
    }
    client.touch(cx.now, command.spec.name, request_bytes(&command.args), 0);
    Some(client)
}

/// `CLIENT INFO`.
pub(crate) fn own_line(who: &mut Requester, multi: &Multi, command: &Command, cx: Context<'_>) -> Reply {
    let Some(client) = publish_activity(who, multi, command, cx) else { return Reply::Null };
    Reply::Verbatim(*b"txt", (client.line(cx.now) + "\n").into())
}

/// `CLIENT LIST` for a client of this node.
pub(crate) fn list_for(who: &mut Requester, multi: &Multi, command: &Command, cx: Context<'_>) -> Reply {
    publish_activity(who, multi, command, cx);
    list(&command.args[2..], who.namespace.id, cx)
}

/// `CLIENT NO-EVICT` and `CLIENT NO-TOUCH`.
pub(crate) fn set_flag(who: &mut Requester, value: &[u8], field: fn(&mut Profile) -> &mut bool) -> Reply {
    let on = match value {
        v if v.eq_ignore_ascii_case(b"on") => true,
        v if v.eq_ignore_ascii_case(b"off") => false,
        _ => return SYNTAX_ERROR,
    };
    *field(who.edit_profile()) = on;
    Reply::OK
}

/// `CLIENT KILL` for a client of this node. Returns the reply, and whether the client must close its own connection.
pub(crate) fn kill_for(who: &Requester, args: &[Bytes], cx: Context<'_>) -> (Reply, bool) {
    let users = (!who.is_tenant()).then(|| cx.gateway.users.get());
    kill(args, who.namespace.id, who.id.client, users.as_deref(), cx)
}

/// Runs `CLIENT LIST`, `KILL` or `UNBLOCK` for a client of another node.
pub(crate) fn answer_client_query(command: &Command, namespace: NamespaceId, cx: Context<'_>) -> Reply {
    /// No client has this ID.
    const REMOTE_CALLER: u64 = 0;
    let args = command.args.get(2..).unwrap_or_default();
    match command.spec.name {
        "client|list" => list(args, namespace, cx),
        "client|kill" => kill(args, namespace, REMOTE_CALLER, None, cx).0,
        "client|unblock" => unblock(args, namespace, cx),
        name => error(format!("ERR '{name}' is not run for other nodes")),
    }
}

/// Returns the reply, and whether the caller must close its own connection.
fn kill(args: &[Bytes], namespace: NamespaceId, caller: u64, users: Option<&Users>, cx: Context<'_>) -> (Reply, bool) {
    // The old form selects one connection by address, possibly the caller's own, and replies OK.
    if let [addr] = args {
        let filter = Filter { namespace, addr: Some(word(addr)), ..Filter::default() };
        let (killed, own) = cx.gateway.clients.kill(&filter, caller, cx.now);
        return (if killed == 0 { Reply::error("ERR No such client") } else { Reply::OK }, own);
    }
    match kill_filter(args, caller, users) {
        Err(reply) => (reply, false),
        Ok(filter) => {
            let (killed, own) = cx.gateway.clients.kill(&Filter { namespace, ..filter }, caller, cx.now);
            (Reply::Integer(killed as i64), own)
        }
    }
}

pub(crate) fn unblock(args: &[Bytes], namespace: NamespaceId, cx: Context<'_>) -> Reply {
    let how = match args {
        [_] => Unblock::Timeout,
        [_, reason] if reason.eq_ignore_ascii_case(b"timeout") => Unblock::Timeout,
        [_, reason] if reason.eq_ignore_ascii_case(b"error") => Unblock::Error,
        [_, _] => return Reply::error("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"),
        _ => return SYNTAX_ERROR,
    };
    let Some(id) = integer(&args[0]) else { return NOT_AN_INTEGER };
    Reply::Integer(u64::try_from(id).is_ok_and(|id| cx.gateway.clients.unblock(namespace, id, how)).into())
}

/// The size of a request in RESP: an array of bulk strings.
fn request_bytes(words: &[Bytes]) -> usize {
    let head = |n: usize| "*\r\n".len() + n.checked_ilog10().map_or(1, |more| more as usize + 1);
    head(words.len()) + words.iter().map(|word| head(word.len()) + word.len() + "\r\n".len()).sum::<usize>()
}

fn list(args: &[Bytes], namespace: NamespaceId, cx: Context<'_>) -> Reply {
    let mut filter = Filter { namespace, ..Filter::default() };
    match args {
        [] => {}
        [option, kind] if option.eq_ignore_ascii_case(b"type") => match client_type(kind) {
            Ok(kind) => filter.kind = Some(kind),
            Err(reply) => return reply,
        },
        [option, ids @ ..] if option.eq_ignore_ascii_case(b"id") && !ids.is_empty() => {
            let ids: Option<Vec<u64>> = ids.iter().map(|id| positive(id)).collect();
            match ids {
                Some(ids) => filter.ids = Some(ids),
                None => return Reply::error("ERR Invalid client ID"),
            }
        }
        _ => return SYNTAX_ERROR,
    }
    let lines: String =
        cx.gateway.clients.select(&filter, cx.now).iter().map(|client| client.line(cx.now) + "\n").collect();
    Reply::Verbatim(*b"txt", lines.into())
}

fn positive(word: &[u8]) -> Option<u64> {
    integer(word).and_then(|n| u64::try_from(n).ok()).filter(|n| *n > 0)
}

fn client_type(kind: &[u8]) -> Result<ClientKind, Reply> {
    match word(kind).to_ascii_lowercase().as_str() {
        "normal" => Ok(ClientKind::Normal),
        "pubsub" => Ok(ClientKind::PubSub),
        "master" | "slave" | "replica" => Ok(ClientKind::Replication),
        other => Err(error(format!("ERR Unknown client type '{other}'"))),
    }
}

/// Whether a name is that of a user who can log in without being stored.
fn is_unstored(name: &[u8]) -> bool {
    name == access::ROOT_USER || name.starts_with(access::OIDC_PREFIX)
}

/// Without `users`, an unknown user is no error: a tenant must not learn which users exist.
fn kill_filter(args: &[Bytes], caller: u64, users: Option<&Users>) -> Result<Filter, Reply> {
    let mut filter = Filter { except: Some(caller), ..Filter::default() };
    if args.is_empty() || !args.len().is_multiple_of(2) {
        return Err(SYNTAX_ERROR);
    }
    for [name, value] in args.as_chunks().0 {
        match word(name).to_ascii_lowercase().as_str() {
            "id" => {
                let id = positive(value).ok_or(Reply::error("ERR client-id should be greater than 0"))?;
                filter.ids = Some(vec![id]);
            }
            "type" => filter.kind = Some(client_type(value)?),
            "addr" => filter.addr = Some(word(value)),
            "laddr" => filter.laddr = Some(word(value)),
            "user" if is_unstored(value) || users.is_none_or(|users| users.get(value).is_some()) => {
                filter.user = Some(value.clone())
            }
            "user" => return Err(error(format!("ERR No such user '{}'", word(value)))),
            "skipme" if value.eq_ignore_ascii_case(b"yes") => filter.except = Some(caller),
            "skipme" if value.eq_ignore_ascii_case(b"no") => filter.except = None,
            "maxage" => {
                let age = positive(value).ok_or(Reply::error("ERR maxage is not an integer or out of range"))?;
                filter.max_age_s = Some(age);
            }
            _ => return Err(SYNTAX_ERROR),
        }
    }
    Ok(filter)
}
