//! Tags and node names. They may hold dots, and so form a tree of DNS names.

use std::collections::BTreeMap;
use std::ops::Bound;

/// Values by name, ignoring case. A key has its labels in reverse order, so that the names below one name are adjacent.
pub(crate) struct Tree<T>(BTreeMap<String, T>);

/// The result of looking up a name.
pub(crate) enum Found<T> {
    Value(T),
    /// The name has no value, but other names end with it.
    EmptyNonTerminal,
    Nothing,
}

fn key(name: &str) -> String {
    name.rsplit('.').collect::<Vec<_>>().join(".").to_ascii_lowercase()
}

impl<T: Default> Tree<T> {
    pub fn new() -> Tree<T> {
        Tree(BTreeMap::new())
    }

    pub fn entry(&mut self, name: &str) -> &mut T {
        self.0.entry(key(name)).or_default()
    }

    pub fn find(&self, name: &str) -> Found<&T> {
        let key = key(name);
        if let Some(value) = self.0.get(&key) {
            return Found::Value(value);
        }
        let prefix = key + ".";
        match self.0.range::<str, _>((Bound::Included(prefix.as_str()), Bound::Unbounded)).next() {
            Some((below, _)) if below.starts_with(&prefix) => Found::EmptyNonTerminal,
            _ => Found::Nothing,
        }
    }
}
