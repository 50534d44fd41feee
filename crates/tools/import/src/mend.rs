//! Updates a large value of the target in place, so that a change of one element needs no full copy.
//!
//! ```text
//! before the first part   what the source no longer has is taken out         Target::sweep
//! each part               what the target lacks of it is written             mend
//! end                     when it expires; what a list has behind its end    mend
//! ```
//!
//! Each update reads the full value on both sides, so it depends on no earlier one. Afterwards the target holds what the source
//! held, and some of the concurrent changes. A value of another type, or a replaced stream, is rewritten instead.

use crate::client::Client;
use crate::commands::{elements_of, stream_rest};
use crate::compare::{entry, expiry, lacking, questions, settled};
use crate::connection::{Words, on_key, word, words};
use crate::item::{Content, Item};
use crate::origin::Large;
use crate::pages::{Page, Pages, RUN, agreeing, end_of, strings};
use crate::target::Target;
use crate::{Control, Error, int};
use bytes::Bytes;
use command::Reply;
use state::rdb::{Id, Stream, Value};

/// How far into a list its first elements are searched for, as a multiple of the first part. That many may be popped between two
/// updates.
const HEAD_PARTS: usize = 8;

impl Target<'_> {
    /// Removes the elements that the source no longer has. It runs before the parts, which only add elements.
    ///
    /// # Errors
    /// The target or the source is unavailable for too long.
    pub fn sweep(&mut self, source: &mut Client<'_>, large: Large<'_>, control: &Control) -> Result<(), Error> {
        let Large { db, key, kind, count, .. } = large;
        let (ask, remove) = match kind {
            "set" => ("SISMEMBER", "SREM"),
            "hash" => ("HEXISTS", "HDEL"),
            "zset" => ("ZSCORE", "ZREM"),
            "stream" => ("XRANGE", "XDEL"),
            _ => return Ok(()),
        };
        let mut pages = Pages::new(&mut self.client, db, key, kind, count);
        pages.is_plain = true;
        while let Page::Part(value) = pages.next()? {
            let names = names(&value);
            // An entry of a stream is the range from its ID to its ID.
            let words_of = if kind == "stream" { 2 } else { 1 };
            let question = |name: &Bytes| [on_key(ask, key), vec![name.clone(); words_of]].concat();
            let mut questions: Vec<Words> = names.iter().map(question).collect();
            if kind == "stream" {
                questions.push([on_key("XRANGE", key), words("- + COUNT 1")].concat());
            }
            control.pace(questions.iter().flatten().map(Bytes::len).sum())?;
            let answers = source.exchange(db, &questions)?.unwrap_or_default();
            let missing = names.iter().zip(&answers).filter(|(_, answer)| is_nothing(answer));
            let missing: Vec<Bytes> = missing.map(|(name, _)| name.clone()).collect();
            if missing.is_empty() {
                continue;
            }
            // A stream remembers what was deleted, but not what was trimmed.
            let first = answers.last().and_then(|range| match range {
                Reply::Array(entries) => entry(entries.first()?),
                _ => None,
            });
            let trim = first.map(|(id, _)| [on_key("XTRIM", key), words(&format!("MINID {id}"))].concat());
            let remove = [on_key(remove, key), missing].concat();
            pages.client.exchange(db, &trim.into_iter().chain([remove]).collect::<Vec<_>>())?;
        }
        Ok(())
    }
}

/// The names or IDs of a part's elements.
fn names(value: &Value) -> Vec<Bytes> {
    match value {
        Value::String(_) => Vec::new(),
        Value::List(all) | Value::Set(all) => all.clone(),
        Value::Hash(pairs) => pairs.iter().map(|(name, _)| name.clone()).collect(),
        Value::ExpiringHash(fields) => fields.iter().map(|field| field.name.clone()).collect(),
        Value::SortedSet(all) => all.iter().map(|(_, member)| member.clone()).collect(),
        Value::Stream(stream) => stream.entries.iter().map(|(id, _)| word(id.to_string())).collect(),
    }
}

/// Whether a reply shows that an element is missing. An error does not.
fn is_nothing(answer: &Reply) -> bool {
    match answer {
        Reply::Integer(n) => *n == 0,
        Reply::Array(entries) => entries.is_empty(),
        answer => matches!(answer, Reply::Null | Reply::NullArray),
    }
}

/// The commands that read the target's state before a part is written.
pub fn look(item: &Item) -> Vec<Words> {
    let key = &item.key;
    match &item.content {
        Content::Part(Value::List(all), 0) => {
            vec![[on_key("LRANGE", key), words(&format!("0 {}", HEAD_PARTS * all.len() - 1))].concat()]
        }
        Content::End(..) => vec![on_key("PEXPIRETIME", key), on_key("LLEN", key)],
        _ => questions(item),
    }
}

/// The commands that update a part of a value, or its end, given the replies to `look`.
pub fn mend(item: &Item, answers: &[Reply]) -> Vec<Words> {
    let key = &item.key;
    match (&item.content, answers) {
        (Content::Part(Value::List(ours), before), [Reply::Array(theirs)]) => {
            mend_list(key, ours, *before, &strings(theirs.clone()))
        }
        (Content::Part(value, _), answers) => {
            lacking(value, answers).map_or_else(Vec::new, |some| elements_of(key, &some))
        }
        (Content::End(expire_ms, length), [expires, theirs]) => {
            let mut commands = match expire_ms.map(|at| at.max(1)) {
                ours if ours == expiry(expires) => Vec::new(),
                Some(at) => vec![[on_key("PEXPIREAT", key), vec![word(at.to_string())]].concat()],
                None => vec![on_key("PERSIST", key)],
            };
            if int(theirs) > *length {
                commands.push(match length.checked_sub(1) {
                    Some(last) => [on_key("LTRIM", key), words(&format!("0 {last}"))].concat(),
                    None => on_key("DEL", key),
                });
            }
            commands
        }
        _ => Vec::new(),
    }
}

/// A change at a list's head shifts all elements, so the end of the first part is located first. Other elements are replaced in
/// place, or appended.
fn mend_list(key: &Bytes, ours: &[Bytes], before: u64, theirs: &[Bytes]) -> Vec<Words> {
    let run = &ours[ours.len().saturating_sub(RUN)..];
    if before == 0
        && let Some(end) = end_of(run, theirs, ours.len())
    {
        let kept = agreeing(ours, &theirs[..end]);
        let (gone, joined) = (end - kept, ours.len() - kept);
        let trim = (gone > 0).then(|| [on_key("LTRIM", key), words(&format!("{gone} -1"))].concat());
        let push =
            (joined > 0).then(|| [on_key("LPUSH", key), ours[..joined].iter().rev().cloned().collect()].concat());
        return trim.into_iter().chain(push).collect();
    }
    let pairs = ours.iter().zip(theirs).enumerate().filter(|(_, (ours, theirs))| ours != theirs);
    let replace = pairs.map(|(at, (element, _))| {
        [on_key("LSET", key), vec![word((before + at as u64).to_string()), element.clone()]].concat()
    });
    let joined = &ours[theirs.len().min(ours.len())..];
    let push = (!joined.is_empty()).then(|| [on_key("RPUSH", key), joined.to_vec()].concat());
    replace.chain(push).collect()
}

/// The commands that give a stream the source's counters and groups. `None` if the target records a deletion that the source lacks:
/// that cannot be undone, so the stream must be rewritten.
pub fn mend_rest(key: &Bytes, ours: &Stream, theirs: &Stream, before: u64) -> Option<Vec<Words>> {
    if settled(ours) == settled(theirs) {
        return Some(Vec::new());
    }
    if ours.max_deleted == Id::MIN && theirs.max_deleted != Id::MIN {
        return None;
    }
    let extra = theirs.groups.iter().filter(|group| !ours.groups.iter().any(|ours| ours.name == group.name));
    let destroy = extra.map(|group| [words("XGROUP DESTROY"), vec![key.clone(), group.name.clone()]].concat());
    Some(destroy.chain(stream_rest(key, ours, before)).collect())
}
