//! Reads a stream's metadata from a live server: its counters, groups, consumers and pending entries.

use crate::client::Client;
use crate::connection::{Words, on_key, word, words};
use crate::pages::parse_id;
use crate::{Error, int, now_ms};
use bytes::Bytes;
use command::Reply;
use state::rdb::{Consumer, Group, Id, Pending, Stream};
use std::collections::BTreeSet;

/// Pending entries asked for at once.
const PAGE: usize = 10_000;

/// Entries whose existence is asked for at once.
const ENTRIES_AT_ONCE: usize = 100;

/// The remark on pending IDs that are left out.
pub const DELETED_PENDING_DROPPED: &str =
    "streams above 1 MiB arrive without the pending IDs of entries that were deleted or trimmed";

/// Prefixes of the errors for a missing stream or group.
const GONE: [&str; 3] = ["ERR no such key", "WRONGTYPE", "NOGROUP"];

/// A reply of alternating names and values.
pub struct InfoReply(Vec<Reply>);

impl InfoReply {
    /// Of an array.
    pub fn of(reply: Reply) -> InfoReply {
        InfoReply(array(reply))
    }

    fn get(&self, name: &str) -> &Reply {
        let is_named = |[field, _]: &&[Reply; 2]| matches!(field, Reply::Bulk(b) if b == name);
        self.0.as_chunks().0.iter().find(is_named).map_or(&Reply::Null, |[_, value]| value)
    }

    /// The string under a name; empty if there is none.
    pub fn bytes(&self, name: &str) -> Bytes {
        if let Reply::Bulk(bytes) = self.get(name) { bytes.clone() } else { Bytes::new() }
    }

    fn id(&self, name: &str) -> Id {
        parse_id(&self.bytes(name)).unwrap_or(Id::MIN)
    }
}

fn array(reply: Reply) -> Vec<Reply> {
    if let Reply::Array(items) = reply { items } else { Vec::new() }
}

impl Client<'_> {
    /// The items of a reply; `None` if the stream or group is missing.
    fn items(&mut self, db: u32, command: Words) -> Result<Option<Vec<Reply>>, Error> {
        match self.reply(db, command)? {
            Reply::Error(text) if GONE.iter().any(|gone| text.starts_with(gone)) => Ok(None),
            Reply::Error(text) => Err(self.failed(&text)),
            reply => Ok(Some(array(reply))),
        }
    }

    /// A stream without its entries; `None` when it or one of its groups is gone.
    pub(crate) fn stream_rest(&mut self, db: u32, key: &Bytes) -> Result<Option<Stream>, Error> {
        let Some(info) = self.items(db, [words("XINFO STREAM"), vec![key.clone()]].concat())? else { return Ok(None) };
        let info = InfoReply(info);
        let added = match info.get("entries-added") {
            // Redis 6 does not count them.
            Reply::Null => int(info.get("length")),
            added => int(added),
        };
        let mut stream = Stream {
            last: info.id("last-generated-id"),
            max_deleted: info.id("max-deleted-entry-id"),
            added,
            had_producers: int(info.get("iids-tracked")) > 0,
            ..Stream::default()
        };
        let Some(groups) = self.items(db, [words("XINFO GROUPS"), vec![key.clone()]].concat())? else {
            return Ok(None);
        };
        for group in groups {
            let info = InfoReply::of(group);
            let read = if let Reply::Integer(n) = info.get("entries-read") { u64::try_from(*n).ok() } else { None };
            let (name, last) = (info.bytes("name"), info.id("last-delivered-id"));
            let Some(group) = self.with_consumers(db, key, Group { name, last, read, consumers: Vec::new() })? else {
                return Ok(None);
            };
            stream.groups.push(group);
        }
        Ok(Some(stream))
    }

    /// The source's groups without the pending IDs whose entries this server lacks. No command makes such an ID pending, and
    /// a rewritten AOF omits them too. `theirs` is what this server has, so that only IDs that it lacks are looked up.
    pub(crate) fn attainable(&mut self, db: u32, key: &Bytes, ours: &Stream, theirs: &Stream) -> Result<Stream, Error> {
        let pending = |stream: &Stream| -> BTreeSet<(Bytes, Id)> {
            let of_group = |group: &Group| -> Vec<_> {
                group.consumers.iter().flat_map(|c| &c.pending).map(|p| (group.name.clone(), p.id)).collect()
            };
            stream.groups.iter().flat_map(of_group).collect()
        };
        let lacking: Vec<(Bytes, Id)> = pending(ours).difference(&pending(theirs)).cloned().collect();
        let mut deleted = BTreeSet::new();
        for chunk in lacking.chunks(ENTRIES_AT_ONCE) {
            let ask = |(_, id): &(Bytes, Id)| [on_key("XRANGE", key), words(&format!("{id} {id}"))].concat();
            let replies = self.exchange(db, &chunk.iter().map(ask).collect::<Vec<_>>())?.unwrap_or_default();
            let is_missing = |reply: &Reply| matches!(reply, Reply::Array(entries) if entries.is_empty());
            deleted.extend(chunk.iter().zip(&replies).filter(|(_, reply)| is_missing(reply)).map(|((_, id), _)| *id));
        }
        let mut attainable = ours.clone();
        if !deleted.is_empty() {
            self.control().remark(DELETED_PENDING_DROPPED.to_owned());
            let consumers = attainable.groups.iter_mut().flat_map(|group| &mut group.consumers);
            consumers.for_each(|consumer| consumer.pending.retain(|pending| !deleted.contains(&pending.id)));
        }
        Ok(attainable)
    }

    fn with_consumers(&mut self, db: u32, key: &Bytes, mut group: Group) -> Result<Option<Group>, Error> {
        let question = [words("XINFO CONSUMERS"), vec![key.clone(), group.name.clone()]].concat();
        let Some(found) = self.items(db, question)? else { return Ok(None) };
        let consumer = |reply| Consumer { name: InfoReply::of(reply).bytes("name"), ..Consumer::default() };
        group.consumers = found.into_iter().map(consumer).collect();
        let now = now_ms();
        let mut from = word("-");
        loop {
            let range = [vec![group.name.clone(), from.clone()], words(&format!("+ {PAGE}"))].concat();
            let Some(page) = self.items(db, [on_key("XPENDING", key), range].concat())? else { return Ok(None) };
            let is_last = page.len() < PAGE;
            for entry in page {
                // ID, consumer, idle milliseconds, deliveries.
                let entry = array(entry);
                let [Reply::Bulk(id), Reply::Bulk(name), idle, count] = &entry[..] else { continue };
                let Some(parsed) = parse_id(id) else { continue };
                from = [b"(", &id[..]].concat().into();
                let pending = Pending { id: parsed, delivered_ms: now.saturating_sub(int(idle)), count: int(count) };
                if *idle == Reply::Integer(-1) {
                    // XNACK has released it.
                    group.add_released(Pending { delivered_ms: 0, ..pending });
                } else if let Some(consumer) = group.consumers.iter_mut().find(|c| c.name == *name) {
                    consumer.pending.push(pending);
                }
            }
            if is_last {
                return Ok(Some(group));
            }
        }
    }
}
