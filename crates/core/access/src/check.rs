//! The decision about a command.

use crate::selector::{Selector, Use};
use crate::user::User;
use bytes::Bytes;
use command::{ChannelKind, Channels, Flag, Group, InvalidKeys, KeyFlag, KeyUse, Spec, Trait};
use smallvec::SmallVec;
use stdx::escape;

/// What a user may not, the more telling the greater. Positions are those of words, the command's name being word 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Denied {
    /// To run the command.
    Command,
    /// To use the key at this position.
    Key(usize),
    /// To read whatever keys this option of SORT leads to.
    Sort(&'static str),
    /// To read every key, as an export does.
    AllKeys,
    /// To use the channel at this position.
    Channel(usize),
}

impl Denied {
    /// What the user is told, in the words of Redis.
    #[must_use]
    pub fn explain(self, user: &User, spec: &Spec) -> String {
        match self {
            Denied::Command => {
                let name = escape(&user.name);
                format!("User {name} has no permissions to run the '{}' command", spec.name)
            }
            Denied::Key(_) => "No permissions to access a key".to_owned(),
            Denied::Sort(option) => format!("{option} option of SORT denied due to insufficient ACL permissions."),
            Denied::AllKeys => {
                let name = escape(&user.name);
                format!("User {name} has no permissions to read all keys, which the '{}' command needs", spec.name)
            }
            Denied::Channel(_) => "No permissions to access a channel".to_owned(),
        }
    }
}

impl Denied {
    /// As `explain`, for somebody else, who may know which key or channel it is.
    #[must_use]
    pub fn explain_to_others(self, user: &User, spec: &Spec, words: &[Bytes]) -> String {
        let (at, kind) = match self {
            Denied::Key(at) => (at, "key"),
            Denied::Channel(at) => (at, "channel"),
            Denied::Command | Denied::Sort(_) | Denied::AllKeys => return self.explain(user, spec),
        };
        format!("User {} has no permissions to access the '{}' {kind}", escape(&user.name), escape(&words[at]))
    }
}

type KeyUses = Result<SmallVec<[KeyUse; 4]>, InvalidKeys>;

impl User {
    /// Whether the user may run the command that `words` spell. One of its selectors has to allow all of it.
    ///
    /// # Errors
    /// What is denied.
    pub fn check(&self, spec: &Spec, words: &[Bytes]) -> Result<(), Denied> {
        if self.unrestricted {
            return Ok(());
        }
        let mut keys = None;
        let mut denied = Denied::Command;
        for selector in self.all_selectors() {
            match selector.check(spec, words, &mut keys) {
                Ok(()) => return Ok(()),
                Err(why) => denied = denied.max(why),
            }
        }
        Err(denied)
    }

    /// Whether the user may hear a channel, or all whose names match a pattern.
    #[must_use]
    pub fn may_hear(&self, name: &[u8], is_pattern: bool) -> bool {
        self.all_selectors().any(|selector| selector.allows_channel(name, is_pattern))
    }
}

impl Selector {
    fn check(&self, spec: &Spec, words: &[Bytes], keys: &mut Option<KeyUses>) -> Result<(), Denied> {
        if !spec.flags.has(Flag::NoAuth) && !self.commands.allow(spec, words) {
            return Err(Denied::Command);
        }
        if !self.keys.is_all() && spec.has(Trait::ExportsAllKeys) && !self.reads_all_keys() {
            return Err(Denied::AllKeys);
        }
        if !self.keys.is_all() && spec.has_keys() {
            match keys.get_or_insert_with(|| spec.key_uses(words)) {
                Ok(uses) => self.check_keys(uses, words)?,
                // It fails before it touches any key, and what a script does is checked by itself.
                Err(InvalidKeys) if spec.group == Group::Scripting => {}
                Err(InvalidKeys) => return Err(Denied::Key(1.min(words.len() - 1))),
            }
            if spec.has(Trait::KeysByPattern) && !self.reads_all_keys() {
                other_keys_of_sort(words).map_or(Ok(()), |option| Err(Denied::Sort(option)))?;
            }
        }
        if !self.channels.is_all() {
            let (channels, is_pattern) = channels(spec, words);
            let denied = channels.clone().find(|at| !self.allows_channel(&words[*at], is_pattern));
            denied.map_or(Ok(()), |at| Err(Denied::Channel(at)))?;
        }
        Ok(())
    }

    fn check_keys(&self, uses: &[KeyUse], words: &[Bytes]) -> Result<(), Denied> {
        let denied = uses.iter().find(|key| !self.allows_key(&words[key.position], wanted(key.flags)));
        denied.map_or(Ok(()), |key| Err(Denied::Key(key.position)))
    }
}

/// What a pattern has to permit. A key whose value is neither returned nor changed, as by EXISTS, needs any pattern.
fn wanted(flags: &[KeyFlag]) -> Use {
    let changes = |flag: &KeyFlag| matches!(flag, KeyFlag::Insert | KeyFlag::Update | KeyFlag::Delete);
    Use { read: flags.contains(&KeyFlag::Access), write: flags.iter().any(changes) }
}

/// The words that are channels, and whether they are patterns of them. To unsubscribe is always allowed.
fn channels(spec: &Spec, words: &[Bytes]) -> (std::ops::Range<usize>, bool) {
    match spec.channels {
        Channels::Publish(_) => (1..words.len().min(2), false),
        Channels::Subscribe(kind) => (1..words.len(), kind == ChannelKind::Pattern),
        Channels::Unsubscribe(_) | Channels::None => (0..0, false),
    }
}

/// The first option of SORT that reads keys which its words do not name.
fn other_keys_of_sort(words: &[Bytes]) -> Option<&'static str> {
    let is = |at: usize, name: &str| words[at].eq_ignore_ascii_case(name.as_bytes());
    let mut at = 2;
    while at + 1 < words.len() {
        at += match () {
            () if is(at, "get") => return Some("GET"),
            () if is(at, "by") && words[at + 1].contains(&b'*') => return Some("BY"),
            () if is(at, "by") || is(at, "store") => 2,
            () if is(at, "limit") => 3,
            () => 1,
        };
    }
    None
}
