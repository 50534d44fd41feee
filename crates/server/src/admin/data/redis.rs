//! `POST /data/redis`: a short pipeline or transaction.

use super::{Protocol, check_audience, decode, encode};
use crate::admin::access::Caller;
use crate::node::Node;
use crate::resp::{Batch, Replies, run_batch};
use access::Identity;
use api::{Blob, COMMANDS_MAX, Error, ErrorCode, REPLY_BYTES_MAX, RedisReply, RedisRequest, RedisResponse};
use axum::http::Request;
use bytes::Bytes;
use command::{Args, Command, Group, Reply};
use std::sync::Arc;

pub async fn run(
    node: &Arc<Node>,
    caller: &Caller,
    head: &Request<()>,
    request: RedisRequest,
) -> Result<RedisResponse, Error> {
    check_audience(node, caller, head, Protocol::Redis)?;
    let RedisRequest { namespace, db, commands, transaction } = request;
    let count = commands.len();
    if !(1..=COMMANDS_MAX).contains(&count) {
        return Err(invalid(format!("`commands` must hold 1 to {COMMANDS_MAX} commands")));
    }
    let mut commands = commands.into_iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    let words = |line: &str| line.split(' ').map(|word| Bytes::from(word.to_owned())).collect::<Args>();
    // A stage of its own: if one of these fails, the commands must not run in another database, or one by one.
    let mut setup = Vec::from_iter((db != 0).then(|| words(&format!("SELECT {db}"))));
    if transaction {
        setup.push(words("MULTI"));
        commands.push(words("EXEC"));
    }
    let setup_count = setup.len();
    let batch = Batch {
        identity: caller.identity.clone().unwrap_or(Identity::anonymous()),
        remote: caller.address,
        namespace,
        stages: vec![setup, commands],
        reply_bytes_max: REPLY_BYTES_MAX,
    };
    // A task of its own, because this future is dropped if the client leaves.
    let ran = tokio::spawn(run_batch(node.clone(), batch)).await;
    let ran = ran.map_err(|error| Error::new(ErrorCode::Internal, error.to_string()))?;
    let Replies { received, failure } = ran.map_err(|reply| refusal(&reply))?;
    let (setup, received) = received.split_at(setup_count.min(received.len()));
    if let Some(error) = setup.iter().find(|reply| reply.is_error()) {
        return Err(refusal(error));
    }
    let why = failure.unwrap_or_else(|| "the connection was closed".to_owned());
    let unknown = Reply::Error(format!("UNKNOWNOUTCOME {why}").into());
    let reply = |at: usize| if transaction { in_transaction(received, count, at) } else { received.get(at) };
    Ok(RedisResponse { replies: (0..count).map(|at| to_json(reply(at).unwrap_or(&unknown))).collect() })
}

/// The reply to one of `count` queued commands: why it was not queued, its part of `EXEC`'s reply, or why `EXEC` failed.
fn in_transaction(received: &[Reply], count: usize, at: usize) -> Option<&Reply> {
    received.get(at).filter(|queued| queued.is_error()).or_else(|| match received.get(count)? {
        Reply::Array(replies) => replies.get(at),
        failure => Some(failure),
    })
}

fn parse(words: Vec<Blob>) -> Result<Args, Error> {
    let args = words.into_iter().map(decode).collect::<Result<Args, _>>()?;
    if args.is_empty() {
        return Err(invalid("`commands` holds an empty command".to_owned()));
    }
    match Command::checked(args.clone()) {
        Ok(command) if needs_connection(&command) => Err(invalid(format!(
            "{} needs a Redis connection: commands that block, subscribe or change their connection are not served over HTTP",
            command.spec.display_name().to_uppercase()
        ))),
        // The gateway answers an unknown or malformed command.
        _ => Ok(args),
    }
}

fn needs_connection(command: &Command) -> bool {
    let spec = command.spec;
    match spec.name {
        name if name.ends_with("|help") => false,
        "ping" | "echo" | "client|list" | "client|info" | "client|id" | "client|kill" | "client|unblock" => false,
        "client|pause" | "client|unpause" => false,
        "monitor" | "sync" | "psync" | "replconf" | "wait" | "waitaof" | "asking" | "readonly" | "readwrite" => true,
        name => {
            name.ends_with("subscribe")
                || matches!(spec.group, Group::Connection | Group::Transactions)
                || command.may_wait()
        }
    }
}

fn invalid(why: String) -> Error {
    Error::new(ErrorCode::InvalidArgument, why)
}

/// The error for a reply that kept all commands from running.
fn refusal(reply: &Reply) -> Error {
    let Reply::Error(line) = reply else { return Error::new(ErrorCode::Internal, "the refusal is not an error") };
    let (code, message) = line.split_once(' ').unwrap_or(("", line));
    let code = match code {
        "NOAUTH" => ErrorCode::Unauthenticated,
        "NOPERM" => ErrorCode::PermissionDenied,
        "NONAMESPACE" => ErrorCode::NamespaceNotFound,
        "ERR" if !message.starts_with("max number of clients") => ErrorCode::InvalidArgument,
        _ => ErrorCode::Unavailable,
    };
    Error::new(code, message)
}

/// The depth is bounded by the decoder that the reply came through.
fn to_json(reply: &Reply) -> RedisReply {
    match reply {
        Reply::Null | Reply::NullArray => RedisReply::Null,
        Reply::Integer(number) => RedisReply::Integer(*number),
        Reply::Bulk(bytes) => RedisReply::Bulk(encode(bytes)),
        Reply::Simple(line) => RedisReply::Status { status: line.to_string() },
        Reply::Error(line) => RedisReply::Error { error: line.to_string() },
        Reply::Array(items) => RedisReply::Array(items.iter().map(to_json).collect()),
        _ => RedisReply::Error { error: "ERR the reply is not RESP2".to_owned() },
    }
}
