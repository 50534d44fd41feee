//! Commands on streams, as maps of entries.

use super::groups::Group;
use super::{Answer, Model, NO_SUCH_KEY, SYNTAX, Value, Words, count, integer, is};
use bytes::Bytes;
use command::Reply;
use std::collections::BTreeMap;

/// Milliseconds and number.
pub(super) type Id = (u64, u64);

/// A stream, which stays when it is empty.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct Stream {
    pub entries: BTreeMap<Id, Vec<Bytes>>,
    pub last: Id,
    pub max_deleted: Id,
    pub groups: BTreeMap<Bytes, Group>,
}

/// An ID; one without a number gets `number`.
pub(super) fn id(word: &[u8], number: u64) -> Result<Id, Option<Reply>> {
    let text = std::str::from_utf8(word).map_err(|_| None)?;
    let parsed = match (text, text.split_once('-')) {
        ("-", _) => Some((0, 0)),
        ("+", _) => Some((u64::MAX, u64::MAX)),
        (_, Some((ms, number))) => ms.parse().ok().zip(number.parse().ok()),
        (ms, None) => ms.parse().ok().map(|ms| (ms, number)),
    };
    parsed.ok_or(Some(Reply::error("ERR Invalid stream ID specified as stream command argument")))
}

pub(super) fn show(id: Id) -> Reply {
    Reply::bulk(format!("{}-{}", id.0, id.1).as_bytes())
}

pub(super) fn entry((id, words): (&Id, &Vec<Bytes>)) -> Reply {
    Reply::Array(vec![show(*id), Reply::Array(words.iter().cloned().map(Reply::Bulk).collect())])
}

pub(super) fn after(id: Id) -> Id {
    if id.1 == u64::MAX { (id.0 + 1, 0) } else { (id.0, id.1 + 1) }
}

/// What XREAD and XREADGROUP answer for one stream.
pub(super) fn read(key: &Bytes, entries: Vec<Reply>) -> Reply {
    Reply::Array(vec![Reply::Array(vec![Reply::Bulk(key.clone()), Reply::Array(entries)])])
}

impl Stream {
    /// Drops entries at the front until no more than `limit` are left, or none before it. How many those were.
    fn trim(&mut self, how: &[u8], limit: &[u8]) -> Result<usize, Option<Reply>> {
        let before = self.entries.len();
        if is(how, "maxlen") {
            let most = integer(limit)? as usize;
            while self.entries.len() > most {
                self.entries.pop_first();
            }
        } else {
            self.entries = self.entries.split_off(&id(limit, 0)?);
        }
        Ok(before - self.entries.len())
    }

    /// Entries from `start` on.
    pub fn from(&self, start: Id, most: usize) -> Vec<Id> {
        self.entries.range(start..).map(|(id, _)| *id).take(most).collect()
    }

    /// The ID that XADD gives a new entry, told this one.
    fn next_id(&self, word: &[u8], now: i64) -> Result<Id, Option<Reply>> {
        let text = std::str::from_utf8(word).map_err(|_| None)?;
        let new = match text.strip_suffix("-*") {
            _ if text == "*" => after(self.last).max((u64::try_from(now).unwrap_or(0), 0)),
            Some(ms) if ms.parse() == Ok(self.last.0) => after(self.last),
            Some(ms) => id(ms.as_bytes(), 0)?,
            None => id(word, 0)?,
        };
        if new <= self.last {
            let line = "ERR The ID specified in XADD is equal or smaller than the target stream top item";
            return Err(Some(Reply::error(line)));
        }
        Ok(new)
    }
}

/// Whether XADD is told the one ID that no entry has. It sees so before it looks at the key.
fn is_zero(word: &[u8]) -> bool {
    matches!(id(word, 0), Ok((0, 0)))
}

impl Model {
    /// The stream under a key.
    pub(super) fn stream(&mut self, key: &[u8]) -> Result<Option<Stream>, Option<Reply>> {
        self.value(key, |v| if let Value::Stream(stream) = v { Some(stream) } else { None })
    }

    pub(super) fn on_streams(&mut self, name: &str, a: Words<'_>) -> Answer {
        match (name, a) {
            ("xadd", [key, option, new, _, ..]) if is(option, "nomkstream") && !self.exists(key) && !is_zero(new) => {
                Ok(Reply::Null)
            }
            ("xadd", [key, option, new, words @ ..]) if is(option, "nomkstream") => self.xadd(key, new, words, None),
            ("xadd", [key, how, limit, new, words @ ..]) if is(how, "maxlen") || is(how, "minid") => {
                self.xadd(key, new, words, Some((how, limit)))
            }
            ("xadd", [key, new, words @ ..]) => self.xadd(key, new, words, None),
            ("xsetid", [key, last]) => {
                let last = id(last, 0)?;
                let mut stream = self.stream(key)?.ok_or(Some(NO_SUCH_KEY))?;
                if last < stream.max_deleted {
                    let line = "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id";
                    return Err(Some(Reply::error(line)));
                }
                if stream.entries.last_key_value().is_some_and(|(top, _)| last < *top) {
                    let line = "ERR The ID specified in XSETID is smaller than the target stream top item";
                    return Err(Some(Reply::error(line)));
                }
                stream.last = last;
                self.change(key, Value::Stream(stream));
                Ok(Reply::OK)
            }
            ("xlen", [key]) => Ok(count(self.stream(key)?.unwrap_or_default().entries.len())),
            ("xrange", [key, from, to, most @ ..]) | ("xrevrange", [key, to, from, most @ ..]) => {
                let stream = self.stream(key)?.unwrap_or_default();
                let (from, to) = (id(from, 0)?, id(to, u64::MAX)?);
                let inside = stream.entries.iter().filter(|(id, _)| from <= **id && **id <= to);
                let mut found: Vec<Reply> = inside.map(entry).collect();
                if name == "xrevrange" {
                    found.reverse();
                }
                found.truncate(most.get(1).map_or(Ok(usize::MAX), |n| integer(n).map(|n| n as usize))?);
                Ok(Reply::Array(found))
            }
            ("xread", [_, most, _, key, last]) => {
                let stream = self.stream(key)?.unwrap_or_default();
                let ids = stream.from(after(id(last, 0)?), integer(most)? as usize);
                let found: Vec<Reply> =
                    ids.iter().filter_map(|id| stream.entries.get_key_value(id)).map(entry).collect();
                Ok(if found.is_empty() { Reply::NullArray } else { read(key, found) })
            }
            ("xdel" | "xtrim", [key, rest @ ..]) => {
                let Some(mut stream) = self.stream(key)? else { return Ok(count(0)) };
                let gone = match rest {
                    [how, limit] if name == "xtrim" => stream.trim(how, limit)?,
                    _ if name == "xtrim" => return Err(Some(SYNTAX)),
                    ids => {
                        let ids = ids.iter().map(|w| id(w, 0)).collect::<Result<Vec<_>, _>>()?;
                        let deleted: Vec<Id> =
                            ids.into_iter().filter(|id| stream.entries.remove(id).is_some()).collect();
                        stream.max_deleted = deleted.iter().copied().fold(stream.max_deleted, Id::max);
                        deleted.len()
                    }
                };
                self.change(key, Value::Stream(stream));
                Ok(count(gone))
            }
            _ => Err(None),
        }
    }

    fn xadd(&mut self, key: &Bytes, new: &[u8], words: Words<'_>, trim: Option<(&Bytes, &Bytes)>) -> Answer {
        if is_zero(new) {
            return Err(Some(Reply::error("ERR The ID specified in XADD must be greater than 0-0")));
        }
        let mut stream = self.stream(key)?.unwrap_or_default();
        stream.last = stream.next_id(new, self.now)?;
        stream.entries.insert(stream.last, words.to_vec());
        if let Some((how, limit)) = trim {
            stream.trim(how, limit)?;
        }
        let added = show(stream.last);
        self.change(key, Value::Stream(stream));
        Ok(added)
    }
}
