//! Commands on hashes.

use crate::merging::{LockFields, Merging};
use crate::table::Spec;
use crate::table::flag::Flag::{DenyOom, Fast, Readonly, Write};
use crate::table::group::Group::Hash;
use crate::table::keyspec::KeyFlag::{Access, Delete, Insert, Ro, Rw, Update};
use crate::table::keyspec::at;
use crate::table::traits::Trait::{Increments, OnlyRemoves, RandomReply, TestsExistence};

#[rustfmt::skip] // One command a paragraph reads as a table.
pub(in crate::table) const ROWS: &[Spec] = &[
    Spec::new("hdel", Hash, -3, "2.0.0").doc("O(N), N fields.", "Deletes fields of a hash.")
        .syntax("key field [field ...]").flags(&[Write, Fast]).keys(&[at(1, &[Rw, Delete])])
        .traits(&[OnlyRemoves]),
    Spec::new("hexists", Hash, 3, "2.0.0").doc("O(1)", "Whether a hash has a field.")
        .syntax("key field").flags(&[Readonly, Fast]).keys(&[at(1, &[Ro])])
        .lock_fields(LockFields::First).traits(&[TestsExistence]),
    Spec::new("hexpire", Hash, -6, "7.4.0").doc("O(N), N fields.", "Sets the TTL of fields in seconds.")
        .syntax("key seconds [NX | XX | GT | LT] FIELDS numfields field [field ...]").flags(&[Write, DenyOom, Fast]).keys(&[at(1, &[Rw, Update])])
        .merging(Merging::FIELD_TTLS),
    Spec::new("hexpireat", Hash, -6, "7.4.0").doc("O(N), N fields.", "Sets the expiry of fields as a Unix time in seconds.")
        .syntax("key unix-time-seconds [NX | XX | GT | LT] FIELDS numfields field [field ...]").flags(&[Write, DenyOom, Fast]).keys(&[at(1, &[Rw, Update])])
        .merging(Merging::FIELD_TTLS),
    Spec::new("hexpiretime", Hash, -5, "7.4.0").doc("O(N), N fields.", "When fields expire, in seconds since the epoch.")
        .syntax("key FIELDS numfields field [field ...]").flags(&[Readonly, Fast]).keys(&[at(1, &[Ro, Access])]),
    Spec::new("hget", Hash, 3, "2.0.0").doc("O(1)", "The value of a field.")
        .syntax("key field").flags(&[Readonly, Fast]).keys(&[at(1, &[Ro, Access])])
        .lock_fields(LockFields::First),
    Spec::new("hgetall", Hash, 2, "2.0.0").doc("O(N), N fields of the hash.", "All fields and values of a hash.")
        .syntax("key").flags(&[Readonly]).keys(&[at(1, &[Ro, Access])]).tips(&["nondeterministic_output_order"]),
    Spec::new("hgetdel", Hash, -5, "8.0.0").doc("O(N), N fields.", "The values of fields, which are deleted.")
        .syntax("key FIELDS numfields field [field ...]").flags(&[Write, Fast]).keys(&[at(1, &[Rw, Access, Delete])])
        .merging(Merging::Conditional).traits(&[OnlyRemoves]),
    Spec::new("hgetex", Hash, -5, "8.0.0").doc("O(N), N fields.", "The values of fields, whose expiry may be changed.")
        .syntax("key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST] FIELDS numfields field [field ...]").flags(&[Write, Fast]).keys(&[at(1, &[Rw, Access, Update])])
        .merging(Merging::FIELD_TTLS),
    Spec::new("hincrby", Hash, 4, "2.0.0").doc("O(1)", "Adds to the integer in a field.")
        .syntax("key field increment").flags(&[Write, DenyOom, Fast]).keys(&[at(1, &[Rw, Access, Update])])
        .lock_fields(LockFields::First).traits(&[Increments]),
    Spec::new("hincrbyfloat", Hash, 4, "2.6.0").doc("O(1)", "Adds to the number in a field, which may have a fraction.")
        .syntax("key field increment").flags(&[Write, DenyOom, Fast]).keys(&[at(1, &[Rw, Access, Update])])
        .traits(&[Increments]),
    Spec::new("hkeys", Hash, 2, "2.0.0").doc("O(N), N fields of the hash.", "All fields of a hash.")
        .syntax("key").flags(&[Readonly]).keys(&[at(1, &[Ro, Access])]).tips(&["nondeterministic_output_order"]),
    Spec::new("hlen", Hash, 2, "2.0.0").doc("O(1)", "How many fields a hash has.")
        .syntax("key").flags(&[Readonly, Fast]).keys(&[at(1, &[Ro])]),
    Spec::new("hmget", Hash, -3, "2.0.0").doc("O(N), N fields.", "The values of several fields.")
        .syntax("key field [field ...]").flags(&[Readonly, Fast]).keys(&[at(1, &[Ro, Access])])
        .lock_fields(LockFields::All),
    Spec::new("hmset", Hash, -4, "2.0.0").doc("O(N), N fields.", "Sets several fields; the old name of HSET.")
        .syntax("key field value [field value ...]").flags(&[Write, DenyOom, Fast]).keys(&[at(1, &[Rw, Update])])
        .deprecated("4.0.0", "HSET")
        .lock_fields(LockFields::Pairs),
    Spec::new("hpersist", Hash, -5, "7.4.0").doc("O(N), N fields.", "Removes the expiry of fields.")
        .syntax("key FIELDS numfields field [field ...]").flags(&[Write, Fast]).keys(&[at(1, &[Rw, Update])])
        .merging(Merging::FIELD_TTLS),
    Spec::new("hpexpire", Hash, -6, "7.4.0").doc("O(N), N fields.", "Sets the TTL of fields in milliseconds.")
        .syntax("key milliseconds [NX | XX | GT | LT] FIELDS numfields field [field ...]").flags(&[Write, DenyOom, Fast]).keys(&[at(1, &[Rw, Update])])
        .merging(Merging::FIELD_TTLS),
    Spec::new("hpexpireat", Hash, -6, "7.4.0").doc("O(N), N fields.", "Sets the expiry of fields as a Unix time in milliseconds.")
        .syntax("key unix-time-milliseconds [NX | XX | GT | LT] FIELDS numfields field [field ...]").flags(&[Write, DenyOom, Fast]).keys(&[at(1, &[Rw, Update])])
        .merging(Merging::FIELD_TTLS),
    Spec::new("hpexpiretime", Hash, -5, "7.4.0").doc("O(N), N fields.", "When fields expire, in milliseconds since the epoch.")
        .syntax("key FIELDS numfields field [field ...]").flags(&[Readonly, Fast]).keys(&[at(1, &[Ro, Access])]),
    Spec::new("hpttl", Hash, -5, "7.4.0").doc("O(N), N fields.", "How many milliseconds fields have left.")
        .syntax("key FIELDS numfields field [field ...]").flags(&[Readonly, Fast]).keys(&[at(1, &[Ro, Access])]).tips(&["nondeterministic_output"]),
    Spec::new("hrandfield", Hash, -2, "6.2.0").doc("O(N), N fields returned.", "Fields of a hash chosen at random.")
        .syntax("key [count [WITHVALUES]]").flags(&[Readonly]).keys(&[at(1, &[Ro, Access])]).tips(&["nondeterministic_output"])
        .traits(&[RandomReply]),
    Spec::new("hscan", Hash, -3, "2.8.0")
        .doc("O(1) for a call, O(N) for a whole iteration.", "Iterates over the fields of a hash.")
        .syntax("key cursor [MATCH pattern] [COUNT count] [NOVALUES]").flags(&[Readonly]).keys(&[at(1, &[Ro, Access])])
        .tips(&["nondeterministic_output"])
        .patterns_from(2),
    Spec::new("hset", Hash, -4, "2.0.0").doc("O(N), N fields.", "Sets fields of a hash and counts those that were added.")
        .syntax("key field value [field value ...]").flags(&[Write, DenyOom, Fast]).keys(&[at(1, &[Rw, Update])])
        .lock_fields(LockFields::Pairs),
    Spec::new("hsetex", Hash, -6, "8.0.0").doc("O(N), N fields.", "Sets fields and when they expire.")
        .syntax("key [FNX | FXX] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL] FIELDS numfields field value [field value ...]").flags(&[Write, DenyOom, Fast]).keys(&[at(1, &[Rw, Update])])
        .merging(Merging::FIELD_TTLS),
    Spec::new("hsetnx", Hash, 4, "2.0.0").doc("O(1)", "Sets a field unless it exists.")
        .syntax("key field value").flags(&[Write, DenyOom, Fast]).keys(&[at(1, &[Rw, Insert])])
        .merging(Merging::Conditional),
    Spec::new("hstrlen", Hash, 3, "3.2.0").doc("O(1)", "The length of a field's value.")
        .syntax("key field").flags(&[Readonly, Fast]).keys(&[at(1, &[Ro])]),
    Spec::new("httl", Hash, -5, "7.4.0").doc("O(N), N fields.", "How many seconds fields have left.")
        .syntax("key FIELDS numfields field [field ...]").flags(&[Readonly, Fast]).keys(&[at(1, &[Ro, Access])]).tips(&["nondeterministic_output"]),
    Spec::new("hvals", Hash, 2, "2.0.0").doc("O(N), N fields of the hash.", "All values of a hash.")
        .syntax("key").flags(&[Readonly]).keys(&[at(1, &[Ro, Access])]).tips(&["nondeterministic_output_order"]),
];
