//! What a command does and where it may run, as Redis 7.2 names it.

use strum::{IntoStaticStr, VariantArray};

/// One property of a command. The order is the order in which `COMMAND INFO` lists them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, IntoStaticStr, VariantArray)]
#[repr(u8)]
#[strum(serialize_all = "snake_case")]
pub enum Flag {
    /// May change data.
    Write,
    /// Reads data and never changes it.
    Readonly,
    /// May use more memory or disk, so it is refused when they are short.
    #[strum(serialize = "denyoom")]
    DenyOom,
    /// For operators.
    Admin,
    /// About channels.
    Pubsub,
    /// Not allowed in scripts.
    #[strum(serialize = "noscript")]
    NoScript,
    /// May make the connection wait.
    Blocking,
    /// Allowed while data is being loaded.
    Loading,
    /// Allowed on a replica that lost its leader.
    Stale,
    /// Not shown by MONITOR.
    SkipMonitor,
    /// Not shown by SLOWLOG.
    SkipSlowlog,
    /// Passes to a slot that is being imported.
    Asking,
    /// Constant or logarithmic time.
    Fast,
    /// Allowed before authentication.
    NoAuth,
    /// May send data to replicas although it does not change data. Not shown to clients.
    MayReplicate,
    /// May be called without any key although it has key positions.
    NoMandatoryKeys,
    /// Needs a setting that allows it. Not shown to clients.
    Protected,
    /// Not allowed while a replica loads data in the background.
    NoAsyncLoading,
    /// Not allowed inside MULTI.
    NoMulti,
    /// Its keys are not at fixed positions; derived from the key specifications.
    #[strum(serialize = "movablekeys")]
    MovableKeys,
    /// Allowed while a script runs for too long.
    AllowBusy,
    /// Touches keys that its words do not name. Not shown to clients.
    TouchesArbitraryKeys,
}

impl Flag {
    /// The word clients see, or `None` for a flag that Redis keeps to itself.
    #[must_use]
    pub fn name(self) -> Option<&'static str> {
        (!matches!(self, Flag::MayReplicate | Flag::Protected | Flag::TouchesArbitraryKeys)).then(|| self.into())
    }
}

/// A set of flags.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Flags(u32);

impl Flags {
    /// The set of `flags`.
    #[must_use]
    pub const fn of(flags: &[Flag]) -> Flags {
        let mut bits = 0;
        let mut i = 0;
        while i < flags.len() {
            bits |= 1 << flags[i] as u32;
            i += 1;
        }
        Flags(bits)
    }

    /// This set and `flag`.
    #[must_use]
    pub const fn with(self, flag: Flag) -> Flags {
        Flags(self.0 | 1 << flag as u32)
    }

    /// Whether `flag` is in the set.
    #[must_use]
    pub const fn has(self, flag: Flag) -> bool {
        self.0 & (1 << flag as u32) != 0
    }

    /// The flags of the set, in the order of `COMMAND INFO`.
    pub fn iter(self) -> impl Iterator<Item = Flag> {
        Flag::VARIANTS.iter().copied().filter(move |f| self.has(*f))
    }
}
