//! What clients write, and what they can read.

use crate::random::pick;
use std::collections::BTreeMap;
use stdx::Rng;

/// Whoever creates this key gives it a TTL, and nobody removes that.
pub const SESSION: Key = "session";
/// This key is only incremented by 1, in a database that is not flushed.
pub const TALLY: Key = "tally";
/// All keys. The first two mostly keep to one type.
pub const KEYS: [Key; 6] = ["string", "hash", "mixed", "other", SESSION, TALLY];
/// A site deletes and uncovers a key with more members in steps.
pub const MEMBERS_AT_ONCE: usize = 128;
/// A string of this length lies in a sub-record.
const DETACHED_BYTES: usize = 4_100;
/// One command in so many names a member twice.
const REPEATS_ONE_IN: u64 = 4;

/// The name of a key.
pub type Key = &'static str;
/// The name of a field or member. A string has the one member 0.
pub type Member = u16;

/// The types. Of several under one name, the first is visible.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Type {
    String,
    Hash,
    Set,
    SortedSet,
}

/// A key as clients read it.
#[derive(Clone, PartialEq, Debug)]
pub struct Value {
    pub kind: Type,
    pub members: BTreeMap<Member, String>,
    pub deadline: Option<u64>,
}

/// A write to one key. Amounts are multiples of a quarter, so doubles hold their sums exactly.
#[derive(Clone, Debug)]
pub enum Operation {
    /// Sets a string with its deadline.
    Set(String, Option<u64>),
    /// Gives members a value, and keeps the deadline.
    Put(Type, Vec<Member>, String),
    Add(Type, Member, f64),
    Remove(Type, Vec<Member>),
    Expire(Option<u64>),
    Delete,
    /// Replaces the key by a copy of this one.
    Copy(Key),
}

/// The database of a key.
pub fn database(key: Key) -> u16 {
    (key == TALLY).into()
}

impl Operation {
    /// The command, with spaces between its words.
    pub fn line(&self, key: Key) -> String {
        let each = |members: &[Member]| String::from_iter(members.iter().map(|member| format!(" {member}")));
        let float = |by: f64| if by.fract() == 0.0 { "" } else { "FLOAT" };
        match self {
            Operation::Set(text, None) => format!("SET {key} {text}"),
            Operation::Set(text, Some(at)) => format!("SET {key} {text} PXAT {at}"),
            Operation::Put(Type::String, _, text) => format!("SET {key} {text} KEEPTTL"),
            Operation::Put(Type::Hash, members, text) => {
                format!("HSET {key}{}", with_values(members, text, |member, value| format!(" {member} {value}")))
            }
            Operation::Put(Type::Set, members, _) => format!("SADD {key}{}", each(members)),
            Operation::Put(Type::SortedSet, members, score) => {
                format!("ZADD {key}{}", with_values(members, score, |member, score| format!(" {score} {member}")))
            }
            Operation::Add(Type::String, _, by) => format!("INCRBY{} {key} {by}", float(*by)),
            Operation::Add(Type::Hash, member, by) => format!("HINCRBY{} {key} {member} {by}", float(*by)),
            Operation::Add(_, member, by) => format!("ZINCRBY {key} {by} {member}"),
            Operation::Remove(Type::Hash, members) => format!("HDEL {key}{}", each(members)),
            Operation::Remove(Type::Set, members) => format!("SREM {key}{}", each(members)),
            Operation::Remove(_, members) => format!("ZREM {key}{}", each(members)),
            Operation::Expire(Some(at)) => format!("PEXPIREAT {key} {at}"),
            Operation::Expire(None) => format!("PERSIST {key}"),
            Operation::Delete => format!("DEL {key}"),
            Operation::Copy(from) => format!("COPY {from} {key} REPLACE"),
        }
    }

    /// A random write to a key.
    pub fn draw(rng: &mut Rng, key: Key, now_ms: u64, has_large_keys: bool) -> Operation {
        let kind = match key {
            TALLY => return Operation::Add(Type::String, 0, 1.0),
            "string" => Type::String,
            "hash" => Type::Hash,
            SESSION => pick(rng, &[Type::String, Type::Hash, Type::Hash]),
            _ => pick(rng, &[Type::String, Type::Hash, Type::Set, Type::SortedSet]),
        };
        let mut members = match kind {
            Type::String => vec![0],
            _ if has_large_keys && rng.one_in(3) => (rng.below(3) as Member..MEMBERS_AT_ONCE as Member + 12).collect(),
            _ => (rng.below(3) as Member..3).take(rng.range(1, 3) as usize).collect(),
        };
        let number = rng.below(1_000);
        if kind != Type::String && number.is_multiple_of(REPEATS_ONE_IN) {
            members.push(members[0]);
        }
        let text = match (kind, rng.below(6)) {
            (Type::Set, _) => String::new(),
            (Type::SortedSet, _) | (_, 0..4) => number.to_string(),
            (_, 4) => format!("v{number}"),
            _ => {
                let longest = if kind == Type::String && number.is_multiple_of(2) { DETACHED_BYTES } else { 90 };
                format!("{number:x>width$}", width = pick(rng, &[64, 65, 66, longest]))
            }
        };
        let deadline = (key == SESSION || rng.one_in(2)).then(|| draw_deadline(rng, now_ms));
        match rng.below(14) {
            0..3 => Operation::Delete,
            3..5 => Operation::Expire(deadline),
            5 if key != SESSION && key != "other" => Operation::Copy("other"),
            6..9 if kind != Type::Set => Operation::Add(kind, members[0], pick(rng, &[1.0, 2.0, 7.0, -3.0, 0.25])),
            9..13 if kind == Type::String => Operation::Set(text, deadline),
            9..11 => Operation::Remove(kind, members),
            _ => Operation::Put(kind, members, text),
        }
    }
}

/// The pairs of a command that gives members a value. A member that is named again gets another value first.
fn with_values(members: &[Member], value: &str, pair: impl Fn(Member, &str) -> String) -> String {
    let value_at = |at: usize| if members[at + 1..].contains(&members[at]) { "-1" } else { value };
    (0..members.len()).map(|at| pair(members[at], value_at(at))).collect()
}

/// A deadline after `now_ms`. It is rounded, so that a key sometimes gets the one that it has.
pub fn draw_deadline(rng: &mut Rng, now_ms: u64) -> u64 {
    (now_ms + 1).next_multiple_of(pick(rng, &[100, 1_000, 5_000, 1_000_000_000]))
}
