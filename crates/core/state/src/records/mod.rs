//! The records of a shard, byte by byte: what kinds there are, how their keys sort, how their values are read.
//!
//! Drawn in docs/internals/keyspace-layout.md; the golden bytes in `tests.rs` hold both to the same truth. All numbers
//! in keys are big-endian, so that byte order is numeric order.

pub mod auth;
pub mod coordination;
mod hash;
mod key;
pub mod privacy;
pub mod replies;
mod value;

#[cfg(test)]
mod tests;

pub use hash::key_hash;
pub use key::{
    Garbage, KeyBuf, Name, Part, collection_range, count_key, count_range, directory_key, directory_range, expiry_key,
    expiry_start, function_key, garbage_collection, garbage_keyspace, garbage_range, garbage_slots, garbage_span,
    in_keyspace, keyspace_of_record, library_key, library_range, locator_of_expiry, meta_of_locator, meta_position,
    meta_range, script_key, script_range, slot_of_record, slots_range, sub_key, sub_prefix, sub_range, successor,
    system_key, user_key_of_meta,
};
pub(crate) use value::damaged;
pub use value::{FieldTimes, Flags, Head, Home, Record, Type, write_value};

/// The first byte of every record's key. Persisted: a number is never given a second meaning.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Kind {
    /// One number of the shard itself; see [`System`].
    System = 0x01,
    /// Which keyspace a database uses.
    Directory = 0x02,
    /// How many keys a keyspace, or a slot of it, holds.
    Count = 0x03,
    /// What is to be deleted in the background.
    Garbage = 0x04,
    /// A script that EVALSHA finds.
    Script = 0x05,
    /// A library of functions, or which library a function is in.
    Library = 0x06,
    /// How much the namespace may hold, and how much this shard does.
    Budget = 0x07,
    /// What the log says while replicas are compared. No shard holds one: the entry that writes it removes it.
    Check = 0x08,
    /// Which slots the shard holds, and what it gives to another one or takes from it; see `crate::split`.
    Split = 0x09,
    /// Replies to forwarded requests, kept in case those are resent; see [`replies`].
    Replies = 0x0a,
    /// How far a restore has loaded the shard, or which one is replacing it; see `crate::restore`.
    Restore = 0x0c,
    /// The shard's copy of its namespace's privacy rules; see [`privacy`].
    Privacy = 0x0d,
    /// Assigns the name of a key to a data subject. It sorts before the key, so a split copies it first.
    Tag = 0x0e,
    /// A user key: its type, its expiry, and its value or where the value is.
    Meta = 0x10,
    /// A part of a collection or of a fragmented string.
    Sub = 0x20,
    /// Keys by the time when they, or the first of their fields, expire.
    Expiry = 0x30,
    /// Keys by the data subject that a rule gives them to.
    Subject = 0x31,
    /// Tags by their subject.
    Tagged = 0x32,
    /// A coordination keyspace's own numbers.
    Head = 0x40,
    /// A key of a coordination keyspace: what it holds.
    Current = 0x41,
    /// A version that a coordination keyspace's key had before.
    Former = 0x42,
    /// What one revision of a coordination keyspace changed.
    Revision = 0x43,
    /// In which revision a key of a coordination keyspace was deleted last.
    Deleted = 0x44,
    /// A lease.
    Lease = 0x45,
    /// A key that hangs on a lease.
    Attached = 0x46,
    /// What concerns all users of a coordination keyspace.
    Auth = 0x47,
    /// A user of a coordination keyspace.
    User = 0x48,
    /// What users with a role may do.
    Role = 0x49,
    /// Which revision a coordination keyspace had when.
    Notes = 0x4a,
    /// The audit log, in the system shard; see `audit::log`.
    Audit = 0x50,
}

/// Every record of a Redis shard lies below this key.
pub const REDIS_END: [u8; 1] = [Kind::Head as u8];

/// The second byte of a [`Kind::System`] key. The value is a number, eight bytes, big-endian.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum System {
    /// The version the next collection gets; starts at 1.
    NextVersion = 0x01,
    /// The keyspace the next flush allocates; starts at [`FIRST_FLUSH_KEYSPACE`].
    NextKeyspace = 0x02,
    /// Which events of keys subscribers are told of; 0 or absent: of none.
    Notifications = 0x03,
}

/// Keyspaces below this are the databases' own; a flush allocates from here.
pub const FIRST_FLUSH_KEYSPACE: u32 = 1024;
