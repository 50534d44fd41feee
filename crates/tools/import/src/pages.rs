//! A large value that is read page by page, while others may change it.
//!
//! For hashes, sets and sorted sets, SCAN returns every element that exists throughout, and a stream's IDs are stable. A list's
//! elements have only positions, which shift with pushes and pops at its head. So each page of a list overlaps the previous one, and
//! continues after the elements that were read last.

use crate::Error;
use crate::client::Client;
use crate::compare::expiry;
use crate::connection::{Words, on_key, word, words};
use crate::report::Reason;
use crate::target::error;
use bytes::Bytes;
use command::Reply;
use state::rdb::{HashField, Id, Stream, Value};
use std::cmp::Reverse;

/// The number of elements that identify a position in a list.
pub const RUN: usize = 64;

/// One in this many elements of a list's page overlaps the previous page. That many may be popped between two pages.
const OVERLAP: u64 = 4;

/// A value that is being read.
pub struct Pages<'c, 'a> {
    /// The client of the server that has the value.
    pub client: &'c mut Client<'a>,
    db: u32,
    key: &'c Bytes,
    kind: &'c str,
    /// Elements asked for at once.
    count: u64,
    /// Where the next page begins; empty behind the last.
    cursor: Bytes,
    /// The position in a list behind the last page, and the elements that were read last.
    reached: u64,
    run: Vec<Bytes>,
    /// Whether the expiry times of hash fields are not read.
    pub is_plain: bool,
}

/// What was read.
pub enum Page {
    /// Some elements; there may be none among them.
    Part(Value),
    /// There are no more.
    End,
    /// The value cannot be read.
    Refused(Reason),
}

impl<'c, 'a> Pages<'c, 'a> {
    /// Reads the value of this type under a key, so many elements at once.
    pub fn new(client: &'c mut Client<'a>, db: u32, key: &'c Bytes, kind: &'c str, count: u64) -> Pages<'c, 'a> {
        let (cursor, run) = (word("0"), Vec::new());
        Pages { client, db, key, kind, count, cursor, reached: 0, run, is_plain: false }
    }

    /// The next page.
    pub fn next(&mut self) -> Result<Page, Error> {
        if self.cursor.is_empty() {
            return Ok(Page::End);
        }
        let command = self.command();
        match self.client.exchange(self.db, &[command])?.and_then(|replies| replies.into_iter().next()) {
            Some(reply @ Reply::Error(_)) => Ok(Page::Refused(Reason::Refused(error(&reply)))),
            Some(reply) => self.page(reply),
            // Retry with single elements, because the page may be too large only as a whole.
            None if self.count > 1 => {
                self.count = 1;
                self.next()
            }
            None => Ok(Page::Refused(Reason::TooLarge)),
        }
    }

    /// Elements of a list that are read once more.
    fn overlap(&self) -> u64 {
        (self.count / OVERLAP).min(self.reached)
    }

    fn command(&self) -> Words {
        let (key, count) = (self.key, self.count);
        let scan = |name| [on_key(name, key), vec![self.cursor.clone()], words(&format!("COUNT {count}"))].concat();
        match self.kind {
            "string" => on_key("GET", key),
            "list" => {
                let range = format!("{} {}", self.reached - self.overlap(), self.reached + count - 1);
                [on_key("LRANGE", key), words(&range)].concat()
            }
            "set" => scan("SSCAN"),
            "hash" => scan("HSCAN"),
            "zset" => scan("ZSCAN"),
            _ => {
                let from = if self.cursor == "0" { word("-") } else { [b"(", &self.cursor[..]].concat().into() };
                [on_key("XRANGE", key), vec![from], words(&format!("+ COUNT {count}"))].concat()
            }
        }
    }

    fn page(&mut self, reply: Reply) -> Result<Page, Error> {
        let malformed = || Page::Refused(Reason::Malformed);
        if self.kind == "string" {
            self.cursor = Bytes::new();
            return Ok(if let Reply::Bulk(value) = reply { Page::Part(Value::String(value)) } else { malformed() });
        }
        let Reply::Array(mut items) = reply else { return Ok(malformed()) };
        if matches!(self.kind, "set" | "hash" | "zset") {
            let Some(Reply::Array(page)) = items.pop() else { return Ok(malformed()) };
            let Some(Reply::Bulk(cursor)) = items.pop() else { return Ok(malformed()) };
            self.cursor = if cursor == "0" { Bytes::new() } else { cursor };
            items = page;
        }
        if self.kind == "stream" {
            return Ok(self.entries(items).unwrap_or_else(malformed));
        }
        let all = strings(items);
        let pairs = || all.as_chunks().0.iter().map(|[name, value]| (name.clone(), value.clone()));
        Ok(Page::Part(match self.kind {
            "list" => Value::List(self.unread(all)),
            "set" => Value::Set(all),
            "hash" => return self.fields(pairs().collect()),
            _ => {
                let score = |score: &Bytes| std::str::from_utf8(score).ok()?.parse::<f64>().ok();
                match pairs().map(|(member, s)| Some((score(&s)?, member))).collect::<Option<_>>() {
                    Some(entries) => Value::SortedSet(entries),
                    None => return Ok(malformed()),
                }
            }
        }))
    }

    /// The elements of a list's page that were not read before. If the list has shifted by more than the overlap, this is a guess,
    /// which the next read of the list corrects.
    fn unread(&mut self, mut page: Vec<Bytes>) -> Vec<Bytes> {
        let (overlap, read) = (self.overlap(), page.len() as u64);
        if read < overlap + self.count {
            self.cursor = Bytes::new();
        }
        self.reached = self.reached - overlap + read;
        let expected = overlap as usize;
        let end = if overlap == 0 { 0 } else { end_of(&self.run, &page, expected).unwrap_or(expected) };
        let unread = page.split_off(end.min(page.len()));
        self.run.extend_from_slice(&unread[unread.len().saturating_sub(RUN)..]);
        self.run.drain(..self.run.len().saturating_sub(RUN));
        unread
    }

    /// Fields with when they expire, where the server lets fields expire.
    fn fields(&mut self, pairs: Vec<(Bytes, Bytes)>) -> Result<Page, Error> {
        if self.is_plain || pairs.is_empty() {
            return Ok(Page::Part(Value::Hash(pairs)));
        }
        let names = pairs.iter().map(|(name, _)| name.clone());
        let fields = words(&format!("FIELDS {}", pairs.len())).into_iter().chain(names);
        let command = on_key("HPEXPIRETIME", self.key).into_iter().chain(fields).collect();
        let replies = self.client.exchange(self.db, &[command])?.unwrap_or_default();
        let expiries = match &replies[..] {
            [Reply::Array(expiries)] => expiries,
            // Fields do not expire before Redis 7.4.
            [Reply::Error(text)] if text.starts_with("ERR unknown command") => {
                self.is_plain = true;
                return Ok(Page::Part(Value::Hash(pairs)));
            }
            [reply @ Reply::Error(_)] => return Ok(Page::Refused(Reason::Refused(error(reply)))),
            _ => return Ok(Page::Refused(Reason::Malformed)),
        };
        let expiries = expiries.iter().map(expiry);
        if !expiries.clone().any(|at| at.is_some()) {
            return Ok(Page::Part(Value::Hash(pairs)));
        }
        let field = |((name, value), expire_ms)| HashField { name, value, expire_ms };
        Ok(Page::Part(Value::ExpiringHash(pairs.into_iter().zip(expiries).map(field).collect())))
    }

    /// Entries of a stream; `None` when they are malformed.
    fn entries(&mut self, items: Vec<Reply>) -> Option<Page> {
        let mut stream = Stream::default();
        self.cursor = Bytes::new();
        for item in items {
            let Reply::Array(mut pair) = item else { return None };
            let (Some(Reply::Array(fields)), Some(Reply::Bulk(id))) = (pair.pop(), pair.pop()) else { return None };
            stream.entries.push((parse_id(&id)?, strings(fields)));
            self.cursor = id;
        }
        Some(Page::Part(Value::Stream(stream)))
    }
}

/// How many elements agree, counted from the ends.
pub fn agreeing(a: &[Bytes], b: &[Bytes]) -> usize {
    a.iter().rev().zip(b.iter().rev()).take_while(|(a, b)| a == b).count()
}

/// Where `run` ends in `page`: where it is expected if that is possible, otherwise where most of it agrees; `None` when its last element is
/// nowhere.
pub fn end_of(run: &[Bytes], page: &[Bytes], expected: usize) -> Option<usize> {
    let agreeing = |end: usize| agreeing(run, &page[..end]);
    if (1..=page.len()).contains(&expected) && agreeing(expected) == run.len().min(expected) {
        return Some(expected);
    }
    let ends = (1..=page.len()).map(|end| (agreeing(end), Reverse(end.abs_diff(expected)), end));
    ends.filter(|(agree, ..)| *agree > 0).max().map(|(.., end)| end)
}

/// The strings among replies.
pub fn strings(replies: Vec<Reply>) -> Vec<Bytes> {
    replies.into_iter().filter_map(|reply| if let Reply::Bulk(bytes) = reply { Some(bytes) } else { None }).collect()
}

/// `milliseconds-sequence`.
pub fn parse_id(text: &[u8]) -> Option<Id> {
    let (ms, seq) = std::str::from_utf8(text).ok()?.split_once('-')?;
    Some(Id::new(ms.parse().ok()?, seq.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_in_a_list_is_found_again() {
        let list = |text: &str| text.split(' ').map(word).collect::<Vec<_>>();
        let run = list("c d e");
        assert_eq!(end_of(&run, &list("c d e f"), 3), Some(3), "nothing has moved");
        assert_eq!(end_of(&run, &list("d e f"), 3), Some(2), "one has left the head");
        assert_eq!(end_of(&run, &list("x b c d e f"), 3), Some(5), "two have joined it");
        assert_eq!(end_of(&run, &list("e x c d e f"), 1), Some(1), "what stands before the page cannot disagree");
        assert_eq!(end_of(&run, &list("e x c d e f"), 2), Some(5), "one like the last is not the last");
        assert_eq!(end_of(&run, &list("f g"), 3), None);
    }
}
