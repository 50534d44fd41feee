//! Reads a subject's keys, and turns them into JSON that a person can read.

use api::{Blob, Error, ErrorCode, SubjectItem};
use audit::Time;
use base64::Engine as _;
use bytes::Bytes;
use cluster::Work;
use command::{Command, Reply};
use gateway::RequestPath;
use host::Node;
use host::control::commands;
use privacy::{Found, Target};
use serde_json::{Value, json};
use stdx::{ShardId, WallMs};

/// Whether items carry their values.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Values {
    Included,
    Omitted,
}

/// An item and about its size; `None` if its key was deleted meanwhile.
pub async fn read(
    node: &Node,
    target: &Target,
    found: Found,
    values: Values,
) -> Result<Option<(SubjectItem, usize)>, Error> {
    let item = |key: &[u8], kind: &str, expires: Option<WallMs>, value| SubjectItem {
        namespace: target.namespace.clone(),
        db: None,
        key: blob(key),
        kind: kind.to_owned(),
        expires: expires.map(Time),
        value: if values == Values::Included { value } else { Value::Null },
    };
    Ok(match found {
        Found::Etcd(key, value) => {
            Some((item(&key.0, "etcd", None, json!(blob(&value.0))), key.0.len() + value.0.len()))
        }
        Found::Session(key, record, data) => sessions::session_of_record(&key.0, &record.0).map(|session| {
            let value = json!({
                "label": session.label,
                "created": Time(session.created),
                "last_used": Time(session.touched),
                "data": serde_json::from_slice(&data.0).unwrap_or_else(|_| json!(blob(&data.0))),
            });
            let handle = session.handle.to_string();
            (item(handle.as_bytes(), "session", Some(session.expires), value), record.0.len() + data.0.len())
        }),
        Found::Redis { db, key, kind, expire_ms } if values == Values::Omitted => {
            let item = item(&key.0, &kind, expire_ms.map(WallMs), Value::Null);
            Some((SubjectItem { db: Some(db), ..item }, key.0.len() + size_of::<SubjectItem>()))
        }
        Found::Redis { db, key, kind, expire_ms } => {
            let reply = read_value(node, ShardId(target.shard), db, &key.0, &kind).await?;
            let bytes = key.0.len() + reply.size_bytes();
            (reply != Reply::Null).then(|| {
                let item = item(&key.0, &kind, expire_ms.map(WallMs), contents(&kind, reply));
                (SubjectItem { db: Some(db), ..item }, bytes)
            })
        }
    })
}

/// Reads a key as a client would, so a large one holds up no writes.
async fn read_value(node: &Node, shard: ShardId, db: u16, key: &Bytes, kind: &str) -> Result<Reply, Error> {
    let (name, arguments): (_, &[_]) = match kind {
        "list" => ("LRANGE", &["0", "-1"]),
        "set" => ("SMEMBERS", &[]),
        "zset" => ("ZRANGE", &["0", "-1", "WITHSCORES"]),
        "hash" => ("HGETALL", &[]),
        "stream" => ("XRANGE", &["-", "+"]),
        _ => ("GET", &[]),
    };
    run(node, shard, db, key, (name, arguments)).await
}

/// Whether a shard has a key.
pub async fn exists(node: &Node, target: &Target, db: u16, key: &Bytes) -> Result<bool, Error> {
    Ok(run(node, ShardId(target.shard), db, key, ("EXISTS", &[])).await? == Reply::Integer(1))
}

async fn run(
    node: &Node,
    shard: ShardId,
    db: u16,
    key: &Bytes,
    (name, arguments): (&'static str, &[&'static str]),
) -> Result<Reply, Error> {
    let words = [Bytes::from(name), key.clone()].into_iter().chain(arguments.iter().copied().map(Bytes::from));
    let command = Command::parse(words.collect()).expect("these commands take any key");
    let mut request = node.gateway.own_request(shard, Work::Single(command));
    request.db = db;
    match node.call(request, RequestPath::Dispatched).await.answer.map_err(commands::unavailable)? {
        Reply::Error(why) => Err(Error::new(ErrorCode::Unavailable, format!("a key cannot be read: {why}"))),
        reply => Ok(reply),
    }
}

fn blob(bytes: &[u8]) -> Blob {
    let binary = |_| Blob::Binary { base64: base64::prelude::BASE64_STANDARD.encode(bytes) };
    str::from_utf8(bytes).map_or_else(binary, |text| Blob::Text(text.to_owned()))
}

fn contents(kind: &str, reply: Reply) -> Value {
    let pairs = |reply| elements(reply).into_iter().filter_map(|pair| <[Reply; 2]>::try_from(elements(pair)).ok());
    match kind {
        "zset" => {
            pairs(reply).map(|[member, score]| json!({"member": scalar(&member), "score": scalar(&score)})).collect()
        }
        "stream" => {
            pairs(reply).map(|[id, entry]| json!({"id": scalar(&id), "fields": fields(&elements(entry))})).collect()
        }
        "hash" => fields(&elements(reply)),
        "list" | "set" => elements(reply).iter().map(scalar).collect(),
        _ => scalar(&reply),
    }
}

fn elements(reply: Reply) -> Vec<Reply> {
    match reply {
        Reply::Array(items) | Reply::Set(items) => items,
        Reply::Map(pairs) => pairs.into_iter().flat_map(<[Reply; 2]>::from).collect(),
        other => vec![other],
    }
}

fn scalar(reply: &Reply) -> Value {
    match reply {
        Reply::Bulk(bytes) => json!(blob(bytes)),
        Reply::Double(score) if score.is_finite() => json!(score),
        Reply::Double(score) => json!(score.to_string()),
        _ => Value::Null,
    }
}

/// Alternating names and values as an object, or as a list where a name is binary or repeated.
fn fields(flat: &[Reply]) -> Value {
    let pairs = || flat.as_chunks().0.iter().map(|[name, value]| (scalar(name), scalar(value)));
    let object: serde_json::Map<_, _> =
        pairs().filter_map(|(name, value)| Some((name.as_str()?.to_owned(), value))).collect();
    if object.len() == flat.len() / 2 {
        return object.into();
    }
    pairs().map(|(field, value)| json!({"field": field, "value": value})).collect()
}
