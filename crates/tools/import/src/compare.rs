//! Compares the target with the source by value, independently of encodings.

use crate::connection::{Words, on_key, word, words};
use crate::item::{Content, Item, elements};
use crate::pages::parse_id;
use crate::target::Target;
use crate::{Error, int, now_ms};
use bytes::Bytes;
use command::Reply;
use state::rdb::{Id, Stream, Value, decode};

/// The tolerance for expiry times, because some sources report only a TTL.
const EXPIRY_SLACK_MS: u64 = 5_000;

/// The length commands of all types. For a given key, all but one reply with an error.
const LENGTHS: [&str; 6] = ["STRLEN", "LLEN", "SCARD", "HLEN", "ZCARD", "XLEN"];

impl Target<'_> {
    /// Keys that the target holds differently.
    ///
    /// # Errors
    /// The target is unavailable for too long.
    pub fn differing(&mut self, items: &[Item]) -> Result<Vec<Bytes>, Error> {
        let mut differing = Vec::new();
        for run in items.chunk_by(|a, b| a.db == b.db) {
            let questions: Vec<Vec<Words>> = run.iter().map(questions).collect();
            let db = run.first().map_or(0, |item| item.db);
            let mut replies = self.client.exchange(db, &questions.concat())?.unwrap_or_default().into_iter();
            for (item, questions) in run.iter().zip(&questions) {
                let answers: Vec<Reply> = replies.by_ref().take(questions.len()).collect();
                let is_same = match &item.content {
                    Content::Part(Value::Stream(rest), _) if rest.entries.is_empty() => {
                        match self.client.stream_rest(item.db, &item.key)? {
                            Some(theirs) => {
                                settled(&self.client.attainable(item.db, &item.key, rest, &theirs)?) == settled(&theirs)
                            }
                            None => false,
                        }
                    }
                    _ => is_same(item, &answers),
                };
                if !is_same {
                    differing.push(item.key.clone());
                }
            }
        }
        Ok(differing)
    }
}

/// The commands that read an item from the target for comparison.
pub fn questions(item: &Item) -> Vec<Words> {
    let key = &item.key;
    let (value, before) = match &item.content {
        Content::Whole(..) => return vec![on_key("DUMP", key), on_key("PEXPIRETIME", key)],
        Content::Nothing => return vec![on_key("EXISTS", key)],
        Content::End(..) => return ["PEXPIRETIME"].iter().chain(&LENGTHS).map(|name| on_key(name, key)).collect(),
        Content::Part(value, before) => (value, *before),
    };
    let with =
        |name, words: &mut dyn Iterator<Item = Bytes>| vec![on_key(name, key).into_iter().chain(words).collect()];
    match value {
        Value::String(_) => vec![on_key("GET", key)],
        Value::List(all) => {
            let last = (before + all.len() as u64).saturating_sub(1);
            with("LRANGE", &mut words(&format!("{before} {last}")).into_iter())
        }
        Value::Set(all) => with("SMISMEMBER", &mut all.iter().cloned()),
        Value::Hash(pairs) => fields(key, pairs.iter().map(|(name, _)| name)),
        Value::ExpiringHash(all) => fields(key, all.iter().map(|field| &field.name)),
        Value::SortedSet(all) => with("ZMSCORE", &mut all.iter().map(|(_, member)| member.clone())),
        Value::Stream(stream) => match (stream.entries.first(), stream.entries.last()) {
            (Some((first, _)), Some((last, _))) => {
                with("XRANGE", &mut [first, last].map(|id| word(id.to_string())).into_iter())
            }
            // A stream's metadata is read separately.
            _ => Vec::new(),
        },
    }
}

/// The commands that read the values and expiry times of fields.
fn fields<'f>(key: &Bytes, names: impl ExactSizeIterator<Item = &'f Bytes> + Clone) -> Vec<Words> {
    let front = words(&format!("FIELDS {}", names.len()));
    vec![
        on_key("HMGET", key).into_iter().chain(names.clone().cloned()).collect(),
        on_key("HPEXPIRETIME", key).into_iter().chain(front).chain(names.cloned()).collect(),
    ]
}

fn is_same(item: &Item, answers: &[Reply]) -> bool {
    match (&item.content, answers) {
        (Content::Whole(payload, expire_ms), [theirs, expiry]) => match theirs {
            Reply::Bulk(theirs) => is_same_value(payload, theirs) && is_same_expiry(*expire_ms, expiry),
            // It has expired on its way.
            _ => expire_ms.is_some_and(|at| at <= now_ms()),
        },
        (Content::Nothing, [exists]) => int(exists) == 0,
        (Content::End(expire_ms, length), [expiry, lengths @ ..]) => {
            is_same_expiry(*expire_ms, expiry)
                && lengths.iter().any(|answer| matches!(answer, Reply::Integer(n) if *n as u64 == *length))
        }
        (Content::Part(value, _), answers) => lacking(value, answers).is_none(),
        _ => false,
    }
}

/// The expiry time in a reply; `None` if there is none, or the key or field is missing.
pub fn expiry(reply: &Reply) -> Option<u64> {
    if let Reply::Integer(at) = reply { u64::try_from(*at).ok() } else { None }
}

fn is_same_expiry(ours: Option<u64>, theirs: &Reply) -> bool {
    match (ours, expiry(theirs)) {
        (Some(ours), Some(theirs)) => ours.abs_diff(theirs) <= EXPIRY_SLACK_MS,
        (ours, theirs) => ours == theirs,
    }
}

/// Whether two payloads hold the same.
pub fn is_same_value(ours: &Bytes, theirs: &Bytes) -> bool {
    ours == theirs
        || match (decode(ours), decode(theirs)) {
            (Ok(ours), Ok(theirs)) => ordered(ours) == ordered(theirs),
            _ => false,
        }
}

/// The value in canonical form: unordered elements are sorted, and state that reads change is removed.
fn ordered(mut value: Value) -> Value {
    if let Value::ExpiringHash(mut fields) = value {
        // A source's DUMP holds expired fields until it has removed them.
        let now_ms = now_ms();
        fields.retain(|field| field.expire_ms.is_none_or(|at| at > now_ms));
        value = Value::hash(fields);
    }
    match &mut value {
        Value::String(_) | Value::List(_) => {}
        Value::Set(all) => all.sort_unstable(),
        Value::Hash(pairs) => pairs.sort_unstable(),
        Value::ExpiringHash(fields) => fields.sort_unstable_by(|a, b| a.name.cmp(&b.name)),
        Value::SortedSet(all) => all.sort_unstable_by(|a, b| a.1.cmp(&b.1)),
        Value::Stream(stream) => *stream = Stream { entries: std::mem::take(&mut stream.entries), ..settled(stream) },
    }
    value
}

/// A stream without its entries, and without its consumers' activity and delivery times.
pub fn settled(stream: &Stream) -> Stream {
    let mut rest = Stream { entries: Vec::new(), groups: stream.groups.clone(), had_producers: false, ..*stream };
    rest.groups.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    for consumer in rest.groups.iter_mut().flat_map(|group| &mut group.consumers) {
        (consumer.seen_ms, consumer.active_ms) = (0, None);
        consumer.pending.iter_mut().for_each(|pending| pending.delivered_ms = 0);
    }
    rest.groups.iter_mut().for_each(|group| group.consumers.sort_unstable_by(|a, b| a.name.cmp(&b.name)));
    rest
}

/// The elements of a part that the target lacks or holds differently, given the replies to [`questions`]; `None` if there are none.
pub fn lacking(value: &Value, answers: &[Reply]) -> Option<Value> {
    let answer = |question: usize, at: usize| match answers.get(question) {
        Some(Reply::Array(all)) => all.get(at).unwrap_or(&Reply::Null),
        _ => &Reply::Null,
    };
    let is = |ours: &Bytes, theirs: &Reply| matches!(theirs, Reply::Bulk(theirs) if ours == theirs);
    let is_field = |at: usize, value: &Bytes, expire_ms: Option<u64>| {
        is(value, answer(0, at)) && expiry(answer(1, at)) == expire_ms
    };
    let lacking = match value {
        Value::String(ours) => return (!answers.first().is_some_and(|theirs| is(ours, theirs))).then(|| value.clone()),
        Value::List(all) => Value::List(without(all, |at, element| is(element, answer(0, at)))),
        Value::Set(all) => Value::Set(without(all, |at, _| int(answer(0, at)) == 1)),
        Value::Hash(pairs) => Value::Hash(without(pairs, |at, (_, value)| is_field(at, value, None))),
        Value::ExpiringHash(all) => {
            Value::ExpiringHash(without(all, |at, field| is_field(at, &field.value, field.expire_ms)))
        }
        Value::SortedSet(all) => Value::SortedSet(without(all, |at, (score, _)| {
            let theirs = if let Reply::Bulk(text) = answer(0, at) { std::str::from_utf8(text).ok() } else { None };
            theirs.and_then(|text| text.parse::<f64>().ok()) == Some(*score)
        })),
        Value::Stream(stream) => {
            let theirs = if let Some(Reply::Array(theirs)) = answers.first() { &theirs[..] } else { &[] };
            Value::Stream(Stream { entries: lacking_entries(&stream.entries, theirs), ..Stream::default() })
        }
    };
    (elements(&lacking) > 0).then_some(lacking)
}

/// The elements for which `is_there` is false.
fn without<T: Clone>(all: &[T], is_there: impl Fn(usize, &T) -> bool) -> Vec<T> {
    all.iter().enumerate().filter(|(at, one)| !is_there(*at, one)).map(|(_, one)| one.clone()).collect()
}

/// The ID of an entry in a reply, with its fields and values.
pub fn entry(reply: &Reply) -> Option<(Id, &[Reply])> {
    let Reply::Array(pair) = reply else { return None };
    if let [Reply::Bulk(id), Reply::Array(fields)] = &pair[..] { Some((parse_id(id)?, fields)) } else { None }
}

/// The source's entries that the target lacks. Both lists are sorted by ID, and the target may have more.
fn lacking_entries(ours: &[(Id, Vec<Bytes>)], theirs: &[Reply]) -> Vec<(Id, Vec<Bytes>)> {
    let mut theirs = theirs.iter().filter_map(entry).peekable();
    let is_word = |(ours, theirs): (&Bytes, &Reply)| matches!(theirs, Reply::Bulk(theirs) if ours == theirs);
    let mut lacking = Vec::new();
    for (id, words) in ours {
        while theirs.next_if(|(theirs, _)| theirs < id).is_some() {}
        let is_there = theirs.peek().is_some_and(|(theirs, fields)| {
            theirs == id && fields.len() == words.len() && words.iter().zip(*fields).all(is_word)
        });
        if !is_there {
            lacking.push((*id, words.clone()));
        }
    }
    lacking
}

#[cfg(test)]
mod tests {
    use super::*;
    use state::rdb::seal;

    #[test]
    fn encodings_and_order_make_no_difference() {
        let plain = Bytes::from(seal(b"\x02\x02\x011\x015".to_vec()));
        let packed = Bytes::from(seal(b"\x0b\x0c\x02\0\0\0\x02\0\0\0\x05\0\x01\0".to_vec()));
        let other = Bytes::from(seal(b"\x02\x02\x011\x016".to_vec()));
        assert!(is_same_value(&plain, &packed));
        assert!(!is_same_value(&plain, &other));
    }

    #[test]
    fn the_order_of_a_list_does() {
        let list = |body: &[u8]| Bytes::from(seal(body.to_vec()));
        assert!(!is_same_value(&list(b"\x01\x02\x01a\x01b"), &list(b"\x01\x02\x01b\x01a")));
    }
}
