//! Large lists that are renamed from slot to slot, and read under all their names at once, by `LRANGE` or by `KEYS`.
//! [Long strings](Renames::of_strings) can take the place of the lists, and are also overwritten and renewed.
//!
//! Each list always has exactly one of its names, and its own elements. That holds in every state, and so in a restored copy of the
//! namespace too. The lists share their slots, where only versions keep their records apart.

use crate::calls::{Call, broken, calls_of};
use crate::isolation::LOGIN;
use crate::key_pool::key_prefix;
use crate::options::{Pace, words};
use crate::{ClientId, Namespace, Operation, Options, Request, Step, Violation, Workload};
use bytes::Bytes;
use command::Reply;
use stdx::{Mono, Rng};

const NAME: &str = "renames";
const LISTS: usize = 4;
/// The hash tags of a list's names: one in each quarter of the slots.
const TAGS: [&str; 4] = ["b", "c", "d", "a"];
/// With these, a list has Sub records.
const ELEMENTS: usize = 2;
const ELEMENT_BYTES: usize = 520;
/// One client in this many uses the copy.
const COPY_ONE_IN: u64 = 3;
/// Creates the lists, unless the first key exists.
const CREATE: &[u8] = b"if redis.call('SETNX',KEYS[1],1)==1 then for i,e in ipairs(ARGV) do redis.call('RPUSH',KEYS[i+1],e) end end return 1";
/// Locks every shard as a whole, and writes to every list.
const REWRITE: &[u8] =
    b"for _,k in ipairs(redis.call('KEYS',ARGV[1])) do redis.call('RPUSH',k,redis.call('RPOP',k)) end return 1";
/// With this length, a string has a Sub record.
const STRING_BYTES: usize = 8_200;
const CREATE_STRINGS: &[u8] =
    b"if redis.call('SETNX',KEYS[1],1)==1 then for i,e in ipairs(ARGV) do redis.call('SET',KEYS[i+1],e) end end return 1";
const REWRITE_STRINGS: &[u8] =
    b"for _,k in ipairs(redis.call('KEYS',ARGV[1])) do redis.call('SET',k,redis.call('GET',k)) end return 1";
/// Later than any clock of a history.
const EXPIRY_SECONDS: &[u8] = b"9000000000";

/// See the module.
#[derive(Debug)]
pub struct Renames {
    prefix: String,
    pace: Pace,
    copy: Option<&'static str>,
    has_strings: bool,
    is_created: bool,
    /// The tag under which each list was last seen, in the original and in the copy.
    tags: [[usize; LISTS]; 2],
}

impl Renames {
    /// The end of the name of a key that exists once the lists do.
    pub const MARKER: &'static str = "renames:created";

    /// `copy` is a namespace into which the shell restores states that have the marker, at least once before the conclusion.
    /// Clients enter it by [`Isolation::login`](crate::Isolation::login), and use the original until it exists.
    #[must_use]
    pub fn new(options: &Options, copy: Option<&'static str>) -> Renames {
        let (prefix, pace) = (key_prefix(options, NAME), Pace::new(options));
        Renames { prefix, pace, copy, has_strings: false, is_created: false, tags: Default::default() }
    }

    /// The same with strings in place of the lists.
    #[must_use]
    pub fn of_strings(options: &Options, copy: Option<&'static str>) -> Renames {
        Renames { has_strings: true, ..Renames::new(options, copy) }
    }

    /// The replies to a read of a list, and of a name that it does not have.
    fn replies(&self, list: usize) -> (Reply, Reply) {
        if self.has_strings {
            return (Reply::Bulk(string(list)), Reply::Null);
        }
        (Reply::Array(elements(list).map(Reply::Bulk).collect()), Reply::Array(Vec::new()))
    }

    fn rewrite(&self) -> &'static [u8] {
        if self.has_strings { REWRITE_STRINGS } else { REWRITE }
    }

    fn key(&self, list: usize, tag: usize) -> Bytes {
        format!("{}{{{}}}{list}", self.prefix, TAGS[tag]).into()
    }

    /// The list and the tag of a key.
    fn parse(&self, key: &[u8]) -> Option<(usize, usize)> {
        let list = usize::from(key.last()?.checked_sub(b'0')?);
        (0..TAGS.len()).find(|tag| list < LISTS && self.key(list, *tag) == key).map(|tag| (list, tag))
    }

    fn pattern(&self) -> Bytes {
        format!("{}{{*", self.prefix).into()
    }

    fn copy_of(&self, client: ClientId) -> Option<&'static str> {
        self.copy.filter(|_| client.0.is_multiple_of(COPY_ONE_IN))
    }

    fn create(&self) -> Vec<Bytes> {
        let (script, values) = if self.has_strings {
            (CREATE_STRINGS, Vec::from_iter((0..LISTS).map(string)))
        } else {
            (CREATE, Vec::from_iter((0..LISTS).flat_map(elements)))
        };
        let (count, marker) = ((1 + values.len()).to_string(), format!("{}created", self.prefix));
        let mut eval = words(&[b"EVAL", script, count.as_bytes(), marker.as_bytes()]);
        eval.extend((0..values.len()).map(|at| self.key(at * LISTS / values.len(), 0)));
        eval.extend(values);
        eval
    }

    fn read(&self, list: usize) -> Vec<Vec<Bytes>> {
        let ranges = (0..TAGS.len())
            .map(|tag| self.key(list, tag))
            .map(|key| if self.has_strings { words(&[b"GET", &key]) } else { words(&[b"LRANGE", &key, b"0", b"-1"]) });
        [vec![words(&[b"MULTI"])], ranges.collect(), vec![words(&[b"EXEC"])]].concat()
    }

    /// The lists that the last command of a request has shown, with their tags; `None` if its reply is wrong.
    fn sightings(&self, request: &Request, last: &Call<'_>) -> Option<Vec<(usize, usize)>> {
        match (last.name(), last.reply()) {
            (_, None) | (b"EVAL", Some(Reply::Integer(1))) => Some(Vec::new()),
            (b"SET", Some(Reply::Null)) | (b"EXPIREAT", Some(Reply::Integer(0))) => Some(Vec::new()),
            (b"SET", Some(Reply::Simple(_))) | (b"EXPIREAT", Some(Reply::Integer(1))) => {
                Some(vec![self.parse(&last.words[1])?])
            }
            (b"RENAME", Some(Reply::Error(line))) => line.contains("no such key").then(Vec::new),
            (b"RENAME", Some(Reply::Simple(_))) => Some(vec![self.parse(&last.words[2])?]),
            (b"KEYS", Some(Reply::Array(keys))) => {
                let parse = |key: &Reply| if let Reply::Bulk(key) = key { self.parse(key) } else { None };
                let mut seen = keys.iter().map(parse).collect::<Option<Vec<_>>>()?;
                seen.sort_unstable();
                seen.iter().map(|(list, _)| *list).eq(0..LISTS).then_some(seen)
            }
            (b"EXEC", Some(Reply::Array(ranges))) => {
                let (list, _) = self.parse(&request.commands.iter().nth_back(1)?[1])?;
                let (whole, absent) = self.replies(list);
                let empty = ranges.iter().filter(|range| **range == absent).count();
                let tag = ranges.iter().position(|range| *range == whole)?;
                (empty == TAGS.len() - 1).then(|| vec![(list, tag)])
            }
            _ => None,
        }
    }
}

fn elements(list: usize) -> impl Iterator<Item = Bytes> {
    (0..ELEMENTS).map(move |at| format!("{list}:{at}{}", ".".repeat(ELEMENT_BYTES)).into())
}

fn string(list: usize) -> Bytes {
    list.to_string().repeat(STRING_BYTES).into()
}

fn request(copy: Option<&str>, commands: Vec<Vec<Bytes>>) -> Request {
    let login = copy.map(|name| words(&[LOGIN, name.as_bytes()]));
    Request { namespace: Namespace::Plain, commands: login.into_iter().chain(commands).collect() }
}

impl Workload for Renames {
    fn name(&self) -> &'static str {
        NAME
    }

    fn next(&mut self, client: ClientId, _now: Mono, rng: &mut Rng) -> Step {
        if !self.is_created {
            return Step::Send(request(None, vec![self.create()]));
        }
        if let Some(step) = self.pace.idle(client, rng) {
            return step;
        }
        let (copy, list) = (self.copy_of(client), rng.below(LISTS as u64) as usize);
        let from = self.tags[usize::from(copy.is_some())][list];
        let to = (from + rng.range(1, TAGS.len() as u64) as usize) % TAGS.len();
        let commands = match rng.below(12) {
            0 => vec![words(&[b"KEYS", &self.pattern()])],
            1..5 => self.read(list),
            5 | 6 if self.has_strings => vec![words(&[b"SET", &self.key(list, from), &string(list), b"XX"])],
            7 if self.has_strings => vec![words(&[b"EXPIREAT", &self.key(list, from), EXPIRY_SECONDS])],
            _ => vec![words(&[b"RENAME", &self.key(list, from), &self.key(list, to)])],
        };
        Step::Send(request(copy, commands))
    }

    fn ended(&mut self, operation: &Operation) {
        let Some(last) = calls_of(0, operation).last() else { return };
        self.is_created |= last.reply() == Some(&Reply::Integer(1));
        for (list, tag) in self.sightings(&operation.request, &last).unwrap_or_default() {
            self.tags[usize::from(self.copy_of(operation.client).is_some())][list] = tag;
        }
    }

    fn conclusion(&mut self) -> Vec<Request> {
        let mut requests = vec![request(None, vec![self.create()])];
        for copy in [None].into_iter().chain(self.copy.map(Some)) {
            requests.push(request(copy, vec![words(&[b"EVAL", self.rewrite(), b"0", &self.pattern()])]));
            requests.extend((0..LISTS).map(|list| request(copy, self.read(list))));
        }
        requests
    }

    fn check(&self, history: &[Operation]) -> Result<(), Violation> {
        for (position, operation) in history.iter().enumerate() {
            let calls = Vec::from_iter(calls_of(position, operation));
            let own = calls.iter().flat_map(|call| call.words).find(|word| word.starts_with(self.prefix.as_bytes()));
            let Some((key, last)) = own.zip(calls.last()) else { continue };
            let wrong = |call: &Call<'_>, why| Err(broken(NAME, format!("{}, {why}", call.show()), key, &[position]));
            if self.sightings(&operation.request, last).is_none() {
                return wrong(last, "but each list has one name and its own elements");
            }
            let concludes = last.words.get(1).is_some_and(|script| script == self.rewrite());
            if concludes && calls[0].reply().is_some_and(Reply::is_error) {
                return wrong(&calls[0], "but the copy was restored");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Outcome;

    fn is_valid(renames: &Renames, commands: Vec<Vec<Bytes>>, last: Vec<Reply>) -> bool {
        let outcome = Outcome::Answered([vec![Reply::OK; commands.len() - 1], vec![Reply::Array(last)]].concat());
        let (client, request, at) = (ClientId(0), request(None, commands), Mono(0));
        renames.check(&[Operation { client, node: 1, connection: 1, request, invoked: at, ended: at, outcome }]).is_ok()
    }

    #[test]
    fn a_list_has_one_name_and_its_own_elements() {
        let renames = Renames::new(&Options::default(), None);
        let range = |list: Option<usize>| Reply::Array(list.into_iter().flat_map(elements).map(Reply::Bulk).collect());
        let reads = |(a, b)| is_valid(&renames, renames.read(1), [a, None, b, None].map(range).into());
        let cases = [(None, Some(1)), (None, None), (Some(1), Some(1)), (None, Some(2))];
        assert_eq!(cases.map(reads), [true, false, false, false]);
    }

    #[test]
    fn keys_shows_each_list_once() {
        let renames = Renames::new(&Options::default(), None);
        let shows = |lists: &[usize]| {
            let keys = lists.iter().enumerate().map(|(tag, list)| Reply::Bulk(renames.key(*list, tag)));
            is_valid(&renames, vec![words(&[b"KEYS", &renames.pattern()])], keys.collect())
        };
        assert_eq!([&[3, 0, 2, 1][..], &[0, 1, 2], &[0, 1, 2, 2]].map(shows), [true, false, false]);
    }
}
