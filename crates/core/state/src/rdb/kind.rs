//! The type numbers of values. Redis and Valkey share them up to 21; above that, each has its own.

pub(crate) const STRING: u8 = 0;
pub(crate) const LIST: u8 = 1;
pub(crate) const SET: u8 = 2;
pub(super) const ZSET_TEXT: u8 = 3;
pub(crate) const HASH: u8 = 4;
pub(crate) const ZSET: u8 = 5;
pub(super) const MODULE_UNDELIMITED: u8 = 6;
pub(super) const MODULE: u8 = 7;
pub(super) const HASH_ZIPMAP: u8 = 9;
pub(super) const LIST_ZIPLIST: u8 = 10;
pub(super) const SET_INTSET: u8 = 11;
pub(super) const ZSET_ZIPLIST: u8 = 12;
pub(super) const HASH_ZIPLIST: u8 = 13;
pub(super) const QUICKLIST: u8 = 14;
pub(super) const STREAM: u8 = 15;
pub(super) const HASH_LISTPACK: u8 = 16;
pub(super) const ZSET_LISTPACK: u8 = 17;
pub(super) const QUICKLIST_2: u8 = 18;
pub(crate) const STREAM_2: u8 = 19;
pub(super) const SET_LISTPACK: u8 = 20;
pub(crate) const STREAM_3: u8 = 21;
const LAST_SHARED: u8 = STREAM_3;

// Redis only. The first two come from the release candidates of 7.4.
pub(super) const HASH_EXPIRING_EARLY: u8 = 22;
pub(super) const HASH_EXPIRING_LISTPACK_EARLY: u8 = 23;
pub(crate) const HASH_EXPIRING: u8 = 24;
pub(super) const HASH_EXPIRING_LISTPACK: u8 = 25;
pub(super) const STREAM_4: u8 = 26;
pub(super) const STREAM_5: u8 = 27;
pub(super) const ARRAY: u8 = 28;

// Valkey only.
pub(crate) const VALKEY_HASH_EXPIRING: u8 = 22;

/// Not a value: the code of a function library follows.
pub(super) const FUNCTION_2: u8 = 245;

/// Valkey 9 continued its format versions here, leaving the lower ones to Redis.
pub(super) const VALKEY_VERSION: u16 = 80;

/// The owner of the type numbers in a payload or a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dialect {
    /// Redis, and Valkey up to 8.1.
    Redis,
    /// Valkey 9 and later.
    Valkey,
}

impl Dialect {
    /// The dialect of a format version.
    #[must_use]
    pub fn of_version(version: u32) -> Dialect {
        if version >= u32::from(VALKEY_VERSION) { Dialect::Valkey } else { Dialect::Redis }
    }
}

/// A type number, with the dialect that gives it its meaning.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ValueType {
    /// One of Redis' numbers, or one that both share.
    Redis(u8),
    /// One of Valkey's own.
    Valkey(u8),
}

impl ValueType {
    /// A string.
    pub const STRING: ValueType = ValueType::Redis(STRING);
    /// A module's value that marks its own end.
    pub const MODULE: ValueType = ValueType::Redis(MODULE);
    /// An array of Redis 8.8.
    pub const ARRAY: ValueType = ValueType::Redis(ARRAY);

    /// The type that a number stands for in a dialect.
    #[must_use]
    pub fn new(dialect: Dialect, number: u8) -> ValueType {
        if dialect == Dialect::Valkey && number > LAST_SHARED {
            ValueType::Valkey(number)
        } else {
            ValueType::Redis(number)
        }
    }

    /// Its number.
    #[must_use]
    pub fn number(self) -> u8 {
        let (ValueType::Redis(number) | ValueType::Valkey(number)) = self;
        number
    }
}

impl std::fmt::Display for ValueType {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match *self {
            ValueType::Redis(MODULE | MODULE_UNDELIMITED) => f.write_str("a module's type"),
            ValueType::Redis(ARRAY) => f.write_str("the type array"),
            ValueType::Redis(number) => write!(f, "Redis' type number {number}"),
            ValueType::Valkey(number) => write!(f, "Valkey's type number {number}"),
        }
    }
}
