//! Commands that name fields of a hash behind `FIELDS`, most of them for their deadlines.

use super::{Answer, Field, Hash, Model, SYNTAX, Value, Words, after, count, integer, is, may_replace};
use bytes::Bytes;
use command::Reply;

const NO_FIELD: Reply = Reply::Integer(-2);
const NO_DEADLINE: Reply = Reply::Integer(-1);

impl Model {
    pub(super) fn on_fields(&mut self, name: &str, a: Words<'_>) -> Answer {
        let at = a.iter().position(|w| is(w, "fields")).filter(|_| name.starts_with('h')).ok_or(None)?;
        let ([key, options @ ..], [_, _, fields @ ..]) = a.split_at(at) else { return Err(None) };
        let (now, mut hash) = (self.now, self.hash(key)?);
        let deadline = deadline(now, name, options)?;
        let answer = if name == "hsetex" {
            set(&mut hash, fields, options, last_moment(deadline, now))
        } else {
            let answer = |field: &Bytes| on_field(&mut hash, name, field, options, deadline, now);
            Reply::Array(fields.iter().map(answer).collect::<Result<_, _>>()?)
        };
        self.change(key, Value::Hash(hash));
        Ok(answer)
    }
}

/// The time that a command or one of its options names, in milliseconds since the epoch.
fn deadline(now: i64, name: &str, options: Words<'_>) -> Result<Option<i64>, Option<Reply>> {
    let forms = [
        ("hexpire", "ex", now, 1000),
        ("hpexpire", "px", now, 1),
        ("hexpireat", "exat", 0, 1000),
        ("hpexpireat", "pxat", 0, 1),
    ];
    for (command, option, from, unit_ms) in forms {
        if let Some(words) = if name == command { Some(options) } else { after(options, option) } {
            return Ok(Some(from + integer(words.first().ok_or(Some(SYNTAX))?)? * unit_ms));
        }
    }
    Ok(None)
}

/// Up to when a field lives that HGETEX or HSETEX gives a deadline. If that is not in the future, it is buried when the command ends.
fn last_moment(deadline: Option<i64>, now: i64) -> Option<i64> {
    deadline.map(|at| if at <= now { now - 1 } else { at })
}

/// What a command does to one of the fields that it names, and answers for it.
fn on_field(hash: &mut Hash, name: &str, field: &Bytes, options: Words<'_>, deadline: Option<i64>, now: i64) -> Answer {
    let Some(held) = hash.get_mut(field) else {
        return Ok(if name.starts_with("hget") { Reply::Null } else { NO_FIELD });
    };
    let value = Reply::Bulk(held.value.clone());
    Ok(match (name, deadline) {
        ("hpexpiretime", _) => held.dies_at.map_or(NO_DEADLINE, Reply::Integer),
        ("hexpiretime", _) => held.dies_at.map_or(NO_DEADLINE, |at| Reply::Integer((at + 999) / 1000)),
        ("hpersist", _) => held.dies_at.take().map_or(NO_DEADLINE, |_| count(1)),
        ("hgetdel", _) => {
            hash.remove(field);
            value
        }
        ("hgetex", _) => {
            if !options.is_empty() {
                held.dies_at = last_moment(deadline, now);
            }
            value
        }
        (_, Some(at)) if !may_replace(held.dies_at, at, &options[1..]) => count(0),
        (_, Some(at)) if at <= now => {
            hash.remove(field);
            count(2)
        }
        (_, Some(_)) => {
            held.dies_at = deadline;
            count(1)
        }
        (_, None) => return Err(None),
    })
}

/// HSETEX: all of the pairs or none.
fn set(hash: &mut Hash, pairs: Words<'_>, options: Words<'_>, deadline: Option<i64>) -> Reply {
    let has = |option: &str| options.iter().any(|w| is(w, option));
    let hinders = |pair: Words<'_>| has(if hash.contains_key(&pair[0]) { "fnx" } else { "fxx" });
    if pairs.chunks(2).any(hinders) {
        return count(0);
    }
    for pair in pairs.chunks(2) {
        let kept = hash.get(&pair[0]).and_then(|old| old.dies_at).filter(|_| has("keepttl"));
        hash.insert(pair[0].clone(), Field { value: pair[1].clone(), dies_at: deadline.or(kept) });
    }
    count(1)
}
