//! One set of permissions: commands on keys and channels.

use crate::commands::Commands;
use bytes::Bytes;
use command::glob;

/// What is done to a key, or may be done to the keys of a pattern.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Use {
    /// What is stored there is returned, or decides the reply.
    pub(crate) read: bool,
    /// What is stored there is changed.
    pub(crate) write: bool,
}

impl Use {
    pub(crate) const BOTH: Use = Use { read: true, write: true };

    fn covers(self, other: Use) -> bool {
        (self.read || !other.read) && (self.write || !other.write)
    }
}

/// Names: all of them, or those that match a pattern.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Patterns<P> {
    All,
    These(Vec<P>),
}

impl<P> Patterns<P> {
    pub(crate) const NONE: Patterns<P> = Patterns::These(Vec::new());

    pub(crate) fn is_all(&self) -> bool {
        matches!(self, Patterns::All)
    }
}

/// What may be done to keys whose names match.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct KeyPattern {
    pub(crate) pattern: Bytes,
    pub(crate) may: Use,
}

/// Commands that are allowed on keys and channels. Permissions of different selectors do not add up.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Selector {
    pub(crate) commands: Commands,
    pub(crate) keys: Patterns<KeyPattern>,
    pub(crate) channels: Patterns<Bytes>,
}

impl Selector {
    /// Nothing is allowed.
    pub(crate) fn none() -> Selector {
        Selector { commands: Commands::none(), keys: Patterns::NONE, channels: Patterns::NONE }
    }

    /// Everything is allowed.
    pub(crate) fn all() -> Selector {
        Selector { commands: Commands::all(), keys: Patterns::All, channels: Patterns::All }
    }

    pub(crate) fn allows_everything(&self) -> bool {
        self.commands.every() && self.keys.is_all() && self.channels.is_all()
    }

    /// Whether a key may be used so.
    pub(crate) fn allows_key(&self, key: &[u8], wanted: Use) -> bool {
        match &self.keys {
            Patterns::All => true,
            Patterns::These(these) => these.iter().any(|p| p.may.covers(wanted) && glob::matches(&p.pattern, key)),
        }
    }

    /// Whether every key may be read.
    pub(crate) fn reads_all_keys(&self) -> bool {
        match &self.keys {
            Patterns::All => true,
            Patterns::These(these) => these.iter().any(|p| p.may.read && p.pattern.as_ref() == b"*"),
        }
    }

    /// Whether a channel may be published to and heard, or a pattern of channels heard: that has to be allowed literally.
    pub(crate) fn allows_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        match &self.channels {
            Patterns::All => true,
            Patterns::These(these) if is_pattern => these.iter().any(|p| p == name),
            Patterns::These(these) => these.iter().any(|p| glob::matches(p, name)),
        }
    }
}
