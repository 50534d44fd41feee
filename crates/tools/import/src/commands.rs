//! The commands that write values to Polder.

use crate::connection::{Words, on_key, word, words};
use crate::item::{Content, Item};
use bytes::Bytes;
use state::rdb::{Id, Stream, Value};

/// The command that writes a key at once, or removes it.
pub fn whole(item: &Item) -> Words {
    let Content::Whole(payload, expire_ms) = &item.content else { return on_key("DEL", &item.key) };
    let mut command = on_key("RESTORE", &item.key);
    // To RESTORE, zero means no expiry; in the source, it is a time in the past.
    command.extend([word(expire_ms.map_or(0, |at| at.max(1)).to_string()), payload.clone()]);
    command.extend(words("REPLACE ABSTTL"));
    command
}

/// Commands that write elements into a large value: those that it has are replaced, and those of a list join it at its end.
pub fn elements_of(key: &Bytes, value: &Value) -> Vec<Words> {
    let with = |name, words: &mut dyn Iterator<Item = Bytes>| on_key(name, key).into_iter().chain(words).collect();
    match value {
        Value::String(value) => vec![with("SET", &mut [value.clone()].into_iter())],
        Value::List(all) => vec![with("RPUSH", &mut all.iter().cloned())],
        Value::Set(all) => vec![with("SADD", &mut all.iter().cloned())],
        Value::Hash(pairs) => vec![with("HSET", &mut pairs.iter().flat_map(|(f, v)| [f.clone(), v.clone()]))],
        Value::ExpiringHash(fields) => {
            let pairs = &mut fields.iter().flat_map(|f| [f.name.clone(), f.value.clone()]);
            let expiring = fields.iter().filter_map(|f| Some((f.expire_ms?, f.name.clone())));
            let expire = expiring.map(|(at, name): (u64, Bytes)| {
                with("HPEXPIREAT", &mut words(&format!("{at} FIELDS 1")).into_iter().chain([name]))
            });
            [with("HSET", pairs)].into_iter().chain(expire).collect()
        }
        Value::SortedSet(all) => {
            vec![with("ZADD", &mut all.iter().flat_map(|(score, member)| [word(format!("{score:?}")), member.clone()]))]
        }
        Value::Stream(stream) => {
            let entry = |(id, fields): &(Id, Vec<Bytes>)| {
                with("XADD", &mut [word(id.to_string())].into_iter().chain(fields.iter().cloned()))
            };
            stream.entries.iter().map(entry).collect()
        }
    }
}

/// Commands that write a stream's metadata and groups. Groups are re-created, so the commands are idempotent.
pub fn stream_rest(key: &Bytes, stream: &Stream, before: u64) -> Vec<Words> {
    let on = |line: String| {
        let mut command = words(&line);
        let at = if line.starts_with("XGROUP") { 2 } else { 1 };
        command.insert(at, key.clone());
        command
    };
    let mut commands = Vec::new();
    if before == 0 {
        // No entry has created the stream.
        commands.extend([
            on_key("DEL", key),
            on("XGROUP CREATE - 0 MKSTREAM".to_owned()),
            on("XGROUP DESTROY -".to_owned()),
        ]);
    }
    commands
        .push(on(format!("XSETID {} ENTRIESADDED {} MAXDELETEDID {}", stream.last, stream.added, stream.max_deleted)));
    for group in &stream.groups {
        let name = &group.name;
        let named = |line: &str, at: usize| {
            let mut command = on(line.to_owned());
            command.insert(at, name.clone());
            command
        };
        commands.push(named("XGROUP DESTROY", 3));
        let read = group.read.map_or(String::new(), |n| format!(" ENTRIESREAD {n}"));
        commands.push(named(&format!("XGROUP CREATE {}{read}", group.last), 3));
        for consumer in &group.consumers {
            let mut create = named("XGROUP CREATECONSUMER", 3);
            create.push(consumer.name.clone());
            commands.push(create);
            for p in &consumer.pending {
                let options = format!("0 {} TIME {} RETRYCOUNT {} FORCE JUSTID", p.id, p.delivered_ms, p.count);
                commands
                    .push([on_key("XCLAIM", key), vec![name.clone(), consumer.name.clone()], words(&options)].concat());
            }
        }
    }
    commands
}
