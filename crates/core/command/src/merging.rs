//! Which commands an available namespace serves. Its sites write concurrently, so every write needs a rule for merging.

use crate::{Command, Group, Reply};
use bytes::Bytes;

/// Limit on a value, field or member in an available namespace, in bytes. One message holds the concurrent values of all sites.
pub const MERGED_VALUE_BYTES_MAX: usize = 8 << 20;

/// How a command behaves in an available namespace.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Merging {
    /// It only reads, or its effects merge.
    Merges,
    /// It promises a single winner, which holds only within one site.
    Conditional,
    /// It is conditional if it has a condition among its arguments from this position on.
    ConditionalFrom(usize),
    /// It is refused, for this reason.
    Refused(&'static str),
}

/// Which words after the key are fields that a script could use as a lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LockFields {
    None,
    First,
    All,
    /// Each is followed by its value.
    Pairs,
}

const CONDITIONS: &str =
    "a condition or pop, such as NX, would have a winner in each site; `--conditions site` allows that";

const CONDITION_WORDS: [&str; 9] = ["nx", "xx", "gt", "lt", "get", "ifeq", "ifne", "ifdeq", "ifdne"];

impl Merging {
    pub(crate) const QUEUES: Merging =
        Merging::Refused("lists and streams cannot merge, since two sites would hand out one element");
    pub(crate) const EDITS: Merging = Merging::Refused("concurrent edits inside a string cannot merge");
    pub(crate) const FIELD_TTLS: Merging = Merging::Refused("the TTLs of fields cannot merge");
    pub(crate) const MOVES: Merging = Merging::Refused("moves between databases cannot merge");

    /// The rule of a write whose row names this one. Some groups have no write that merges.
    pub(crate) const fn of_write_in(self, group: Group) -> Merging {
        match group {
            Group::List | Group::Stream => Merging::QUEUES,
            Group::Bitmap | Group::HyperLogLog => Merging::EDITS,
            _ => self,
        }
    }
}

impl Command {
    /// Checks that an available namespace can serve the command.
    ///
    /// # Errors
    /// The reply to send instead.
    pub fn check_merges(&self, allows_conditions: bool) -> Result<(), Reply> {
        let why = match self.spec.merging {
            Merging::Refused(why) => why,
            _ if self.may_wait() => "blocking commands would serve one element in each site",
            Merging::Conditional if !allows_conditions => CONDITIONS,
            Merging::ConditionalFrom(at) if !allows_conditions && self.has_condition(at) => CONDITIONS,
            _ => return Ok(()),
        };
        let name = self.spec.name.to_ascii_uppercase();
        Err(Reply::Error(format!("NOMERGE an available namespace refuses this {name}: {why}").into()))
    }

    /// The fields of a hash that a script could use as a lock.
    pub fn lock_fields(&self) -> impl Iterator<Item = &Bytes> {
        let (count, step) = match self.spec.lock_fields {
            LockFields::None => (0, 1),
            LockFields::First => (1, 1),
            LockFields::All => (usize::MAX, 1),
            LockFields::Pairs => (usize::MAX, 2),
        };
        self.args.iter().skip(2).step_by(step).take(count)
    }

    fn has_condition(&self, from: usize) -> bool {
        let is = |word: &[u8], names: &[&str]| names.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()));
        let pairs = if self.spec.name == "msetex" { crate::integer(&self.args[1]).unwrap_or(0) } else { 0 };
        let mut words = self.args.iter().skip(from).skip(usize::try_from(pairs).unwrap_or(0).saturating_mul(2));
        if matches!(self.spec.group, Group::SortedSet | Group::Geo) {
            // The options precede the members, which may have any name.
            return words.find(|word| !is(word, &["ch", "incr"])).is_some_and(|word| is(word, &CONDITION_WORDS));
        }
        words.any(|word| is(word, &CONDITION_WORDS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merges(line: &str, allows_conditions: bool) -> bool {
        let args = line.split(' ').map(|word| bytes::Bytes::copy_from_slice(word.as_bytes())).collect();
        Command::parse(args).unwrap().check_merges(allows_conditions).is_ok()
    }

    #[test]
    fn only_options_count_as_conditions() {
        for line in ["SET nx nx EX 5", "ZADD nx CH 1 nx", "MSETEX 1 nx nx EX 5", "DELEX ifeq", "LLEN k"] {
            assert!(merges(line, false), "{line}");
        }
        for line in ["SET k v EX 5 nx", "ZADD k CH GT 1 m", "MSETEX 1 k v NX", "DELEX k IFEQ v", "WATCH k", "SPOP k"] {
            assert!(!merges(line, false) && merges(line, true), "{line}");
        }
        for line in ["LPUSH k v", "BZPOPMIN k 1", "XREAD BLOCK 1 STREAMS k 0", "PFADD k v", "SWAPDB 0 1"] {
            assert!(!merges(line, true), "{line}");
        }
    }
}
