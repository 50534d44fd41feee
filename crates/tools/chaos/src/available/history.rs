//! What clients wrote to available namespaces, and what a site holds.

use api::Layout;
use std::collections::BTreeMap;
use std::fmt;
use stdx::Mono;
use workload::{Namespace, Request};

/// The types that merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Type {
    String,
    Hash,
    Set,
    SortedSet,
}

/// A key in one of the two namespaces.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub is_sharded: bool,
    pub kind: Type,
    pub name: String,
}

impl Key {
    /// The request for its whole content.
    pub fn read(&self) -> Request {
        match self.kind {
            Type::String => self.request("GET", &[]),
            Type::Hash => self.request("HGETALL", &[]),
            Type::Set => self.request("SMEMBERS", &[]),
            Type::SortedSet => self.request("ZRANGE", &["0", "-1", "WITHSCORES"]),
        }
    }

    fn request(&self, command: &str, arguments: &[&str]) -> Request {
        let namespace = if self.is_sharded { Namespace::Cluster } else { Namespace::Plain };
        Request::one(namespace, [command, &self.name].iter().chain(arguments))
    }
}

/// A string, a field or a member.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Element {
    pub key: Key,
    /// Empty for a string.
    pub name: String,
}

impl Element {
    /// The key's name gets its type as a suffix. A string ignores `name`.
    pub fn new(is_sharded: bool, kind: Type, key: &str, name: &str) -> Element {
        let name = if kind == Type::String { "" } else { name }.to_owned();
        Element { key: Key { is_sharded, kind, name: format!("{key}:{kind:?}").to_lowercase() }, name }
    }

    /// The request that changes it.
    pub fn write(&self, change: Change) -> Request {
        let (key, name) = (&self.key, self.name.as_str());
        match (change, key.kind) {
            (Change::Put(value), Type::String) => key.request("SET", &[&value.to_string()]),
            (Change::Put(value), Type::Hash) => key.request("HSET", &[name, &value.to_string()]),
            (Change::Put(_), Type::Set) => key.request("SADD", &[name]),
            (Change::Put(value), Type::SortedSet) => key.request("ZADD", &[&value.to_string(), name]),
            (Change::Increment(by), Type::String) => key.request("INCRBY", &[&by.to_string()]),
            (Change::Increment(by), Type::Hash) => key.request("HINCRBY", &[name, &by.to_string()]),
            (Change::Increment(_), Type::Set) => unreachable!("a set holds no numbers"),
            (Change::Increment(by), Type::SortedSet) => key.request("ZINCRBY", &[&by.to_string(), name]),
            (Change::DeleteKey, _) | (Change::Delete, Type::String) => key.request("DEL", &[]),
            (Change::Delete, Type::Hash) => key.request("HDEL", &[name]),
            (Change::Delete, Type::Set) => key.request("SREM", &[name]),
            (Change::Delete, Type::SortedSet) => key.request("ZREM", &[name]),
        }
    }
}

impl fmt::Display for Element {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let layout = if self.key.is_sharded { Layout::Sharded } else { Layout::Single };
        let separator = if self.name.is_empty() { "" } else { " of " };
        write!(f, "{}{separator}{} ({layout})", self.name, self.key.name)
    }
}

/// An element gets either increments or values. It is deleted only by a site that has all its values, and is never written again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Put(i64),
    Increment(i64),
    Delete,
    /// Deletes a key that has no other element.
    DeleteKey,
}

/// How a write ended, with its error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Acknowledged,
    Refused(String),
    Unknown(String),
}

/// A write as its client saw it.
#[derive(Clone, Debug)]
pub(super) struct Write {
    pub site: &'static str,
    pub element: Element,
    pub change: Change,
    pub outcome: Outcome,
    pub began: Mono,
    pub ended: Mono,
    /// Whether the site was running all that time.
    pub was_running: bool,
}

impl Write {
    pub fn is_acknowledged(&self) -> bool {
        self.outcome == Outcome::Acknowledged
    }

    pub fn is_unknown(&self) -> bool {
        matches!(self.outcome, Outcome::Unknown(_))
    }

    pub fn is_deletion(&self) -> bool {
        matches!(self.change, Change::Delete | Change::DeleteKey)
    }
}

/// The values that one site holds. Those of a set's members are empty.
pub(super) type Contents = BTreeMap<Element, String>;
