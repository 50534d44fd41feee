//! Commands on groups of consumers, as maps of pending entries.

use super::streams::{Id, Stream, after, entry, id, read, show};
use super::{Answer, Model, Value, Words, count, integer, is};
use bytes::Bytes;
use command::Reply;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Pending {
    consumer: Bytes,
    delivered: i64,
    times: i64,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct Group {
    last: Id,
    pending: BTreeMap<Id, Pending>,
    consumers: BTreeSet<Bytes>,
}

/// How a consumer takes over entries of others.
#[derive(Clone, Copy)]
struct Claim<'a> {
    consumer: &'a Bytes,
    /// Milliseconds for which nobody has been told of them.
    idle: i64,
    now: i64,
    /// Also those that are not pending.
    force: bool,
    only_ids: bool,
}

fn text(word: &[u8]) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(word)
}

impl Model {
    pub(super) fn on_groups(&mut self, name: &str, a: Words<'_>) -> Answer {
        let (key, name_of_group) = match (name, a) {
            ("xgroup", [what, key, group, rest @ ..]) => return self.xgroup(what, key, group, rest),
            ("xreadgroup", [_, group, .., key, _]) => (key, group),
            ("xack" | "xpending" | "xclaim" | "xautoclaim", [key, group, ..]) => (key, group),
            _ => return Err(None),
        };
        let found = self.stream(key)?;
        let group = found.as_ref().and_then(|stream| stream.groups.get(name_of_group).cloned());
        let Some((mut stream, mut group)) = found.zip(group) else {
            let of = format!("NOGROUP No such key '{}' or consumer group '{}'", text(key), text(name_of_group));
            return match name {
                "xack" => Ok(count(0)),
                "xreadgroup" => Err(Some(Reply::Error(format!("{of} in XREADGROUP with GROUP option").into()))),
                _ => Err(Some(Reply::Error(of.into()))),
            };
        };
        let answer = match (name, a) {
            ("xreadgroup", [_, _, consumer, _, most, options @ .., _, _, from]) => {
                let keeps = !options.iter().any(|w| is(w, "noack"));
                let found = group.read(&stream, consumer, from, integer(most)? as usize, self.now, keeps)?;
                if found.is_empty() && from == ">" { Reply::NullArray } else { read(key, found) }
            }
            ("xack", [_, _, ids @ ..]) => {
                let ids = ids.iter().map(|w| id(w, 0)).collect::<Result<Vec<_>, _>>()?;
                count(ids.iter().filter(|id| group.pending.remove(id).is_some()).count())
            }
            ("xpending", [_, _]) => group.summary(),
            ("xpending", [_, _, from, to, most, consumer @ ..]) => {
                let (from, to) = (id(from, 0)?, id(to, u64::MAX)?);
                let owned = |p: &Pending| consumer.first().is_none_or(|c| *c == p.consumer);
                let inside = group.pending.iter().filter(|(id, p)| from <= **id && **id <= to && owned(p));
                let shown = |(id, p): (&Id, &Pending)| {
                    let times = [Reply::Integer(self.now - p.delivered), Reply::Integer(p.times)];
                    Reply::Array([vec![show(*id), Reply::Bulk(p.consumer.clone())], times.to_vec()].concat())
                };
                Reply::Array(inside.take(integer(most)? as usize).map(shown).collect())
            }
            ("xclaim", [_, _, consumer, idle, rest @ ..]) => {
                let has = |option: &str| rest.iter().any(|w| is(w, option));
                let (force, only_ids) = (has("force"), has("justid"));
                let claim = Claim { consumer, idle: integer(idle)?, now: self.now, force, only_ids };
                group.consumers.insert(consumer.clone());
                let mut claimed = Vec::new();
                for word in rest.iter().filter(|w| w.first().is_some_and(u8::is_ascii_digit)) {
                    claimed.extend(group.take_over(&stream, id(word, 0)?, claim));
                }
                Reply::Array(claimed)
            }
            ("xautoclaim", [_, _, consumer, idle, from, _, most]) => {
                let claim = Claim { consumer, idle: integer(idle)?, now: self.now, force: false, only_ids: false };
                group.consumers.insert(consumer.clone());
                group.take_over_from(&stream, id(from, 0)?, integer(most)?, claim)
            }
            _ => return Err(None),
        };
        stream.groups.insert(name_of_group.clone(), group);
        self.change(key, Value::Stream(stream));
        Ok(answer)
    }

    fn xgroup(&mut self, what: &[u8], key: &Bytes, name: &Bytes, rest: Words<'_>) -> Answer {
        let found = self.stream(key)?;
        if found.is_none() && !rest.last().is_some_and(|w| is(w, "mkstream")) {
            return Err(Some(Reply::error(
                "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the \
                 MKSTREAM option to create an empty stream automatically.",
            )));
        }
        let mut stream = found.unwrap_or_default();
        let newest = stream.last;
        let last = |word: &Bytes| if word == "$" { Ok(newest) } else { id(word, 0) };
        let answer = match (stream.groups.get_mut(name), rest) {
            (group, [start, ..]) if is(what, "create") => {
                if group.is_some() {
                    return Err(Some(Reply::error("BUSYGROUP Consumer Group name already exists")));
                }
                stream.groups.insert(name.clone(), Group { last: last(start)?, ..Group::default() });
                Reply::OK
            }
            (_, []) if is(what, "destroy") => count(usize::from(stream.groups.remove(name).is_some())),
            (None, _) => {
                let line = format!("NOGROUP No such consumer group '{}' for key name '{}'", text(name), text(key));
                return Err(Some(Reply::Error(line.into())));
            }
            (Some(group), [start, ..]) if is(what, "setid") => {
                group.last = last(start)?;
                Reply::OK
            }
            (Some(group), [consumer]) if is(what, "createconsumer") => {
                count(usize::from(group.consumers.insert(consumer.clone())))
            }
            (Some(group), [consumer]) if is(what, "delconsumer") => {
                let before = group.pending.len();
                group.consumers.remove(consumer);
                group.pending.retain(|_, p| p.consumer != *consumer);
                count(before - group.pending.len())
            }
            _ => return Err(None),
        };
        self.change(key, Value::Stream(stream));
        Ok(answer)
    }
}

impl Group {
    /// What a consumer gets: entries that nobody got yet, or its own pending ones behind an ID.
    fn read(
        &mut self,
        stream: &Stream,
        consumer: &Bytes,
        from: &Bytes,
        most: usize,
        now: i64,
        keeps: bool,
    ) -> Result<Vec<Reply>, Option<Reply>> {
        self.consumers.insert(consumer.clone());
        let mut found = Vec::new();
        if from == ">" {
            for id in stream.from(after(self.last), most) {
                self.last = id;
                found.extend(stream.entries.get_key_value(&id).map(entry));
                if keeps {
                    self.pending.insert(id, Pending { consumer: consumer.clone(), delivered: now, times: 1 });
                }
            }
            return Ok(found);
        }
        let own = self.pending.range_mut(after(id(from, 0)?)..).filter(|(_, p)| p.consumer == *consumer);
        for (id, pending) in own.take(most) {
            found.push(match stream.entries.get_key_value(id) {
                Some(there) => {
                    (pending.delivered, pending.times) = (now, pending.times + 1);
                    entry(there)
                }
                None => Reply::Array(vec![show(*id), Reply::NullArray]),
            });
        }
        Ok(found)
    }

    fn summary(&self) -> Reply {
        let ends = self.pending.first_key_value().zip(self.pending.last_key_value());
        let Some(((first, _), (last, _))) = ends else {
            return Reply::Array(vec![count(0), Reply::Null, Reply::Null, Reply::NullArray]);
        };
        let own = |c: &Bytes| self.pending.values().filter(|p| p.consumer == *c).count();
        let counted = self.consumers.iter().map(|c| (c, own(c))).filter(|(_, own)| *own > 0);
        let counted =
            counted.map(|(c, own)| Reply::Array(vec![Reply::Bulk(c.clone()), Reply::Bulk(own.to_string().into())]));
        Reply::Array(vec![count(self.pending.len()), show(*first), show(*last), Reply::Array(counted.collect())])
    }

    /// Gives a pending entry to a consumer, or drops one that was deleted; what is shown of it.
    fn take_over(&mut self, stream: &Stream, id: Id, claim: Claim<'_>) -> Option<Reply> {
        let Some(there) = stream.entries.get_key_value(&id) else {
            self.pending.remove(&id);
            return None;
        };
        let times = match self.pending.get(&id) {
            Some(p) if claim.now - p.delivered < claim.idle => return None,
            Some(p) => p.times,
            None if claim.force => 1,
            None => return None,
        };
        let times = times + i64::from(!claim.only_ids);
        self.pending.insert(id, Pending { consumer: claim.consumer.clone(), delivered: claim.now, times });
        Some(if claim.only_ids { show(id) } else { entry(there) })
    }

    /// The same with up to so many pending entries from an ID on: where to go on, what was taken, and what is gone.
    fn take_over_from(&mut self, stream: &Stream, from: Id, most: i64, claim: Claim<'_>) -> Reply {
        let (mut left, mut looks, mut next) = (most, most * 10, (0, 0));
        let (mut claimed, mut gone) = (Vec::new(), Vec::new());
        let ids: Vec<Id> = self.pending.range(from..).map(|(id, _)| *id).collect();
        for id in ids {
            if left == 0 || looks == 0 {
                next = id;
                break;
            }
            looks -= 1;
            let taken = self.take_over(stream, id, claim);
            if !stream.entries.contains_key(&id) {
                gone.push(show(id));
                left -= 1;
            }
            left -= i64::from(taken.is_some());
            claimed.extend(taken);
        }
        Reply::Array(vec![show(next), Reply::Array(claimed), Reply::Array(gone)])
    }
}
