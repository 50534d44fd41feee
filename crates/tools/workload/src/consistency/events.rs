//! Translates the commands and replies of both protocols into events of a session.

use super::{EtcdCall, NAME};
use crate::calls::{Answer, Call, broken, calls_of};
use crate::{Operation, Violation};
use bytes::Bytes;
use command::{Consistency, Reply};
use etcd::etcdserverpb::{PutResponse, RangeResponse};
use prost::Message;

/// Part of the error for a weak level while the cluster version is too low.
const NOT_UPGRADED: &str = "consistency levels need cluster version";

/// Something that happened on a connection. Refused commands have no event.
#[derive(Clone, Debug)]
pub(super) enum Event {
    /// The connection's level was set.
    LevelSet(Consistency),
    /// The connection continues the session of this token.
    TokenAccepted(Bytes),
    /// The connection's session was given this token.
    TokenIssued(Bytes),
    /// A write that may have taken effect. It has a version if it was acknowledged, and a value if it is a put.
    Write { key: Bytes, version: Option<u64>, value: Option<Bytes> },
    /// A read, at the connection's level unless it has its own. A missing key has version 0.
    Read { key: Bytes, level: Option<Consistency>, version: u64, value: Option<Bytes> },
}

/// The events of an operation, in order.
///
/// # Errors
/// A reply is neither a result nor a documented refusal.
pub(super) fn of(position: usize, operation: &Operation) -> Result<Vec<Event>, Violation> {
    let mut events = Vec::new();
    let mut once = None;
    for call in calls_of(position, operation) {
        let level = once.take();
        let is_not_upgraded = matches!(call.reply(), Some(Reply::Error(line)) if line.contains(NOT_UPGRADED));
        if call.answer == Answer::Refused || is_not_upgraded {
            continue;
        }
        let understood = match EtcdCall::parse(call.words) {
            Some(etcd) => etcd_events(etcd, call.reply(), &mut events),
            None => redis_events(&call, level, &mut once, &mut events),
        };
        if understood.is_none() {
            return Err(broken(NAME, format!("{}, which is no valid reply", call.show()), call.key(), &[position]));
        }
    }
    Ok(events)
}

/// `level` is what `ONCE` chose for this command, and `once` receives what it chooses for the next.
fn redis_events(
    call: &Call<'_>,
    level: Option<Consistency>,
    once: &mut Option<Consistency>,
    events: &mut Vec<Event>,
) -> Option<()> {
    let words: Vec<&[u8]> = call.words.iter().map(|word| &word[..]).collect();
    let is_ok = call.reply() == Some(&Reply::OK);
    let copy = Bytes::copy_from_slice;
    match (&words[..], call.reply()) {
        ([b"INCR", key], None) => events.push(Event::Write { key: copy(key), version: None, value: None }),
        (_, None) => {}
        ([b"INCR", key], Some(Reply::Integer(count))) => {
            events.push(Event::Write { key: copy(key), version: Some(u64::try_from(*count).ok()?), value: None });
        }
        ([b"GET", key], Some(Reply::Null)) => {
            events.push(Event::Read { key: copy(key), level, version: 0, value: None })
        }
        ([b"GET", key], Some(Reply::Bulk(count))) => {
            events.push(Event::Read { key: copy(key), level, version: parse(count)?, value: None });
        }
        ([b"POLDER", b"CONSISTENCY", name], _) if is_ok => events.push(Event::LevelSet(parse(name)?)),
        ([b"POLDER", b"CONSISTENCY", name, b"ONCE"], _) if is_ok => *once = Some(parse(name)?),
        ([b"POLDER", b"TOKEN", token], _) if is_ok => events.push(Event::TokenAccepted(copy(token))),
        ([b"POLDER", b"TOKEN"], Some(Reply::Bulk(token))) => events.push(Event::TokenIssued(token.clone())),
        _ => return None,
    }
    Some(())
}

fn etcd_events(call: EtcdCall, reply: Option<&Reply>, events: &mut Vec<Event>) -> Option<()> {
    let EtcdCall { key, value, level, token } = call;
    let Some(reply) = reply else {
        events.extend(value.is_some().then_some(Event::Write { key, version: None, value }));
        return Some(());
    };
    let Reply::Array(parts) = reply else { return None };
    let [Reply::Bulk(response), Reply::Bulk(issued)] = &parts[..] else { return None };
    events.extend(token.map(Event::TokenAccepted));
    events.push(if value.is_some() {
        let revision = PutResponse::decode(response.clone()).ok()?.header?.revision;
        Event::Write { key, version: Some(u64::try_from(revision).ok()?), value }
    } else {
        let found = RangeResponse::decode(response.clone()).ok()?.kvs.pop();
        let version = u64::try_from(found.as_ref().map_or(0, |pair| pair.mod_revision)).ok()?;
        Event::Read { key, level: Some(level), version, value: found.map(|pair| pair.value) }
    });
    events.push(Event::TokenIssued(issued.clone()));
    Some(())
}

fn parse<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    std::str::from_utf8(word).ok()?.parse().ok()
}
