//! The command table: one row per command, the only place that knows its arity, flags and keys, where it runs
//! (`columns`), and how the rest of Polder must treat it (`traits`). Other code uses a name only to find the handler, or to
//! read the arguments of that one command.
//!
//! The rows are constants, a file for each group; they are joined, numbered and indexed while compiling, so the table
//! costs nothing at start and a lookup neither allocates nor locks.

mod acl;
mod columns;
mod flag;
mod group;
mod index;
mod keyspec;
mod rows;
#[cfg(test)]
mod tests;
mod traits;

pub use acl::{Categories, Category};
pub use columns::{Asks, ChannelKind, Channels, Combine, ServedBy};
pub use flag::{Flag, Flags};
pub use group::Group;
pub(crate) use index::find_command;
pub use index::{COMMAND_COUNT, lookup, specs};
pub use keyspec::{Begin, Find, KeyFlag, KeyRange, KeySpec};
pub use traits::Trait;

use crate::merging::{LockFields, Merging};
use std::fmt;
use traits::Traits;

/// A command's number: dense from 0 to [`COMMAND_COUNT`], so that a dispatcher can be an array. It is stable only within
/// one build and is never written down.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct CommandId(pub(crate) u16);

impl CommandId {
    /// The number as an index.
    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

/// How many words a command takes, its name (and its subcommand's) included.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Arity {
    /// Exactly this many.
    Exact(usize),
    /// This many or more.
    AtLeast(usize),
}

impl Arity {
    /// Whether a command of `words` words is complete.
    #[must_use]
    pub const fn allows(self, words: usize) -> bool {
        match self {
            Arity::Exact(n) => words == n,
            Arity::AtLeast(n) => words >= n,
        }
    }

    /// The number by which Redis writes it: negative for "at least".
    #[must_use]
    pub const fn number(self) -> i64 {
        match self {
            Arity::Exact(n) => n as i64,
            Arity::AtLeast(n) => -(n as i64),
        }
    }

    const fn of(number: i32) -> Arity {
        if number < 0 { Arity::AtLeast(number.unsigned_abs() as usize) } else { Arity::Exact(number as usize) }
    }
}

/// One row of the table.
#[derive(Clone, Copy)]
pub struct Spec {
    /// Its number.
    pub id: CommandId,
    /// In lower case; a subcommand's is `container|name`.
    pub name: &'static str,
    /// How many words it takes.
    pub arity: Arity,
    /// What it does and where it may run.
    pub flags: Flags,
    /// See [`Spec::has`].
    traits: Traits,
    /// The component that runs it.
    pub served_by: ServedBy,
    /// How the replies of several shards become one.
    pub combine: Combine,
    /// What the gateway asks of the other nodes for it.
    pub asks: Asks,
    /// What it does with channels.
    pub channels: Channels,
    /// How it behaves in an available namespace.
    pub merging: Merging,
    /// The fields of a hash that a script could use as a lock.
    pub(crate) lock_fields: LockFields,
    /// The first word that may be a glob pattern. Rows of the group `PubSub` need none.
    pub(crate) patterns_from: Option<u8>,
    /// Whether Polder serves it; parsing any other gives an error.
    pub served: bool,
    /// Where its keys are.
    pub keys: &'static [KeySpec],
    /// The plain form of `keys`, which is exact unless the command has [`Flag::MovableKeys`].
    pub key_range: KeyRange,
    /// Whether its only key is the word `key_range.first`.
    pub has_one_key: bool,
    /// Its chapter.
    pub group: Group,
    /// Its access categories.
    pub categories: Categories,
    /// The Redis release that introduced it; Polder's, for one that Redis does not have.
    pub since: &'static str,
    /// The words it takes after its name; empty for none, or where the row is only planned.
    pub syntax: &'static str,
    /// What it costs.
    pub complexity: &'static str,
    /// What it is for, in one sentence.
    pub summary: &'static str,
    /// Hints for clients that route and merge (redis.io, "Command tips").
    pub tips: &'static [&'static str],
    /// The release that deprecated it, and what to use.
    pub deprecated: Option<(&'static str, &'static str)>,
    /// Whether it is for the system and not for applications.
    pub system: bool,
    /// The cluster version from which every node can parse it. It is refused until the cluster has that version.
    pub cluster_version: u32,
    /// The command it is a subcommand of.
    pub container: Option<CommandId>,
    /// How many subcommands follow it in the table.
    pub(crate) children: u16,
}

impl Spec {
    /// A command that is served.
    const fn new(name: &'static str, group: Group, arity: i32, since: &'static str) -> Spec {
        Spec {
            id: CommandId(0),
            name,
            arity: Arity::of(arity),
            flags: Flags::of(&[]),
            traits: Traits::of(&[]),
            served_by: ServedBy::of_group(group),
            combine: Combine::Succeeded,
            asks: Asks::Nothing,
            channels: Channels::None,
            merging: Merging::Merges,
            lock_fields: LockFields::None,
            patterns_from: None,
            served: true,
            keys: &[],
            key_range: KeyRange { first: 0, last: 0, step: 0 },
            has_one_key: false,
            group,
            categories: Categories::of(Category::of_group(group)),
            since,
            syntax: "",
            complexity: "",
            summary: "",
            tips: &[],
            deprecated: None,
            system: false,
            cluster_version: 1,
            container: None,
            children: 0,
        }
    }

    /// A command of Redis that Polder knows and does not serve yet.
    const fn planned(name: &'static str, group: Group, arity: i32, since: &'static str) -> Spec {
        let mut spec = Spec::new(name, group, arity, since);
        spec.served = false;
        spec
    }

    const fn doc(mut self, complexity: &'static str, summary: &'static str) -> Spec {
        self.complexity = complexity;
        self.summary = summary;
        self
    }

    const fn syntax(mut self, words: &'static str) -> Spec {
        self.syntax = words;
        self
    }

    const fn flags(mut self, flags: &[Flag]) -> Spec {
        self.flags = Flags::of(flags);
        self
    }

    const fn traits(mut self, traits: &[Trait]) -> Spec {
        self.traits = Traits::of(traits);
        self
    }

    /// A component other than the group's own.
    const fn served_by(mut self, served_by: ServedBy) -> Spec {
        self.served_by = served_by;
        self
    }

    const fn combine(mut self, combine: Combine) -> Spec {
        self.combine = combine;
        self
    }

    const fn asks(mut self, asks: Asks) -> Spec {
        self.asks = asks;
        self
    }

    const fn channels(mut self, channels: Channels) -> Spec {
        self.channels = channels;
        self
    }

    const fn lock_fields(mut self, fields: LockFields) -> Spec {
        self.lock_fields = fields;
        self
    }

    const fn merging(mut self, merging: Merging) -> Spec {
        self.merging = merging;
        self
    }

    const fn patterns_from(mut self, word: u8) -> Spec {
        self.patterns_from = Some(word);
        self
    }

    /// Categories other than the group's own.
    const fn acl(mut self, categories: &[Category]) -> Spec {
        self.categories = Categories::of(categories);
        self
    }

    const fn keys(mut self, keys: &'static [KeySpec]) -> Spec {
        self.keys = keys;
        self
    }

    const fn tips(mut self, tips: &'static [&'static str]) -> Spec {
        self.tips = tips;
        self
    }

    const fn deprecated(mut self, since: &'static str, instead: &'static str) -> Spec {
        self.deprecated = Some((since, instead));
        self
    }

    const fn needs_cluster_version(mut self, version: u32) -> Spec {
        self.cluster_version = version;
        self
    }

    const fn syscmd(mut self) -> Spec {
        self.system = true;
        self
    }

    /// What follows from the rest of the row.
    const fn finish(mut self, id: u16) -> Spec {
        let (range, movable) = keyspec::plain_range(self.keys);
        self.id = CommandId(id);
        self.key_range = range;
        self.has_one_key =
            !movable && range.first == range.last && matches!(self.keys, [key] if !key.has(KeyFlag::NotKey));
        if movable {
            self.flags = self.flags.with(Flag::MovableKeys);
        }
        self.categories = self.categories.implied_by(self.flags);
        if self.is_write() {
            self.merging = self.merging.of_write_in(self.group);
        }
        if matches!(self.name.as_bytes(), [.., b'|', b'h', b'e', b'l', b'p']) {
            self.traits = self.traits.union(Traits::of(&[Trait::Help]));
            self.served_by = ServedBy::Gateway;
        }
        self
    }

    /// Whether the row or its container has a trait.
    #[inline]
    #[must_use]
    pub const fn has(&self, wanted: Trait) -> bool {
        self.traits.has(wanted)
    }

    /// Whether it may change data.
    #[must_use]
    pub const fn is_write(&self) -> bool {
        self.flags.has(Flag::Write)
    }

    /// Whether it may change data, or have others change or see something: a script, a message. Carried out twice it is not
    /// the same as once.
    #[must_use]
    pub const fn may_write(&self) -> bool {
        self.is_write() || (self.flags.has(Flag::MayReplicate) && !self.is_readonly())
    }

    /// Whether it publishes a message, or runs a script that may.
    #[must_use]
    pub const fn may_publish(&self) -> bool {
        self.channels.publishes() || (matches!(self.group, Group::Scripting) && self.may_write())
    }

    /// Whether it reads data and never changes it.
    #[must_use]
    pub const fn is_readonly(&self) -> bool {
        self.flags.has(Flag::Readonly)
    }

    /// Its subcommands, served or not, in alphabetical order.
    #[must_use]
    pub fn subcommands(&self) -> &'static [Spec] {
        let first = self.id.index() + 1;
        &specs()[first..first + usize::from(self.children)]
    }

    /// The subcommand named `name` in any case, served or not.
    #[must_use]
    pub fn subcommand(&self, name: &[u8]) -> Option<&'static Spec> {
        index::find_subcommand(self, name)
    }

    /// The name as a user types it: `CLIENT ID`.
    #[must_use]
    pub fn display_name(&self) -> String {
        self.name.replace('|', " ").to_uppercase()
    }
}

/// Rows are equal when they are the same row.
impl PartialEq for Spec {
    fn eq(&self, other: &Spec) -> bool {
        self.id == other.id
    }
}

impl Eq for Spec {}

impl fmt::Debug for Spec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}
