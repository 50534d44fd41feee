//! The narrow waist: what a client asks (`Command`), what it is told (`Reply`), and the table that describes every
//! command once.
//!
//! ```text
//! words ─ Command::parse ─▶ Command { spec, args } ─▶ … ─▶ Reply
//!               │
//!         table: a row (`Spec`) for every command: arity, flags, keys, traits, where it runs, words about it
//!               └─ introspect: COMMAND, COMMAND INFO / DOCS / GETKEYS / LIST, HELP
//! ```
//!
//! Every protocol parses into a `Command`; everything below works on commands and never sees protocol bytes.
//!
//! Invariants: knows no connection, shard or storage, and evaluates nothing; a `Command` names a served row, has the right number of words,
//! no key longer than [`MAX_KEY_BYTES`], and no pattern longer than [`MAX_PATTERN_BYTES`]. Not here: evaluation (crate `state`).

mod args;
mod auth;
mod changed;
mod consistency;
mod coordinate;
pub mod double;
mod error;
pub mod export;
mod forwarding;
pub mod glob;
mod integer;
pub mod introspect;
mod key_hash;
mod keys;
pub mod listing;
mod merging;
mod parse;
mod reply;
mod reply_codec;
mod scope;
mod slot;
mod table;
#[cfg(test)]
mod tests;

pub use args::{Args, Words};
pub use auth::{Auth, Right};
pub use changed::ChangedKeys;
pub use consistency::{Consistency, InvalidConsistency};
pub use coordinate::{Caller, Coordinate, Grants};
pub use error::{Fault, Retry};
pub use forwarding::{Forwarding, REPLY_RETENTION, RESEND_WINDOW};
pub use integer::integer;
pub use key_hash::{KeyPosition, key_hash};
pub use keys::{InvalidKeys, KeyUse, Keys, Positions};
pub use merging::{MERGED_VALUE_BYTES_MAX, Merging};
pub use parse::{Parsed, Refused, named};
pub use reply::Reply;
pub use scope::{Scope, SessionId};
pub use slot::{Mark, put_slots, read_slots};
pub use slot::{SLOT_COUNT, Slot, SlotRange, hash_tag, slot_of};
pub use table::{
    Arity, Begin, COMMAND_COUNT, Categories, Category, CommandId, Find, Flag, Flags, Group, KeyFlag, KeyRange, KeySpec,
    Spec, lookup, specs,
};
pub use table::{Asks, ChannelKind, Channels, Combine, ServedBy, Trait};

/// Longest key, and longest name of a stream's group or consumer, in bytes. Every change of a key logs its name.
pub const MAX_KEY_BYTES: usize = 4 * 1024 * 1024;

/// Longest key, member, field or other name below cluster version 15, in bytes: older releases keep key lengths in 16 bits.
pub const SHORT_NAME_BYTES: usize = 65_000;

/// Longest string, in bytes, as in Redis. One that is longer than an argument is built by changing parts of it.
pub const MAX_STRING_BYTES: usize = 512 * 1024 * 1024;

/// Longest pattern that keys, elements, channels or names are compared with, and longest name of a channel, in bytes: one is compared with many,
/// and whoever waits for that is not whoever wrote them.
pub const MAX_PATTERN_BYTES: usize = 8 * 1024;

/// Longest argument, in bytes: a value is proposed, replicated and cached whole.
pub const MAX_VALUE_BYTES: usize = 64 * 1024 * 1024;

/// Most words of one command, as in Redis.
pub const MAX_ARGUMENTS: usize = 1024 * 1024;

/// Longest request, in bytes, with all of its words: what a connection may make this node hold before anything is decided.
pub const MAX_REQUEST_BYTES: usize = 128 * 1024 * 1024;

/// Longest command typed without the protocol's framing, in bytes, as in Redis.
pub const MAX_INLINE_BYTES: usize = 64 * 1024;

/// Replies in one another, at most: nodes that pass them on refuse what lies deeper.
pub const MAX_REPLY_DEPTH: usize = 32;

const _: () = assert!(MAX_PATTERN_BYTES < MAX_KEY_BYTES);
const _: () = assert!(MAX_KEY_BYTES < MAX_VALUE_BYTES && MAX_VALUE_BYTES < MAX_REQUEST_BYTES);

/// A command whose name is known and served, whose arity is right and whose keys and patterns are not too long.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Command {
    /// Its row in the table; for a subcommand, the subcommand's own.
    pub spec: &'static Spec,
    /// Its words, the name first.
    pub args: Args,
}

impl Command {
    /// The row's number, an index below [`COMMAND_COUNT`].
    #[inline]
    #[must_use]
    pub fn id(&self) -> CommandId {
        self.spec.id
    }

    /// The name in the table, such as `get` or `client|id`.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.spec.name
    }

    /// Whether it may change data.
    #[inline]
    #[must_use]
    pub fn is_write(&self) -> bool {
        self.spec.is_write()
    }

    /// Whether it may make its connection wait: a blocking command, unless it is one that has to be asked to.
    #[inline]
    #[must_use]
    pub fn may_wait(&self) -> bool {
        self.spec.flags.has(Flag::Blocking) && (self.spec.group != Group::Stream || self.has_block_option())
    }

    fn has_block_option(&self) -> bool {
        keys::read_options(&self.args).any(|i| self.args[i].eq_ignore_ascii_case(b"block"))
    }

    /// The size of its words, in bytes: what queues count.
    #[inline]
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.args.size_bytes()
    }
}
