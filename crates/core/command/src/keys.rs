//! Which words of a command are keys.

use crate::{Begin, Command, Find, Flag, KeyFlag, KeyPosition, KeySpec, Slot, Spec, slot_of};
use bytes::Bytes;
use smallvec::SmallVec;

/// A word that is a key, and what the command does to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyUse {
    /// The word's position; the name is word 0.
    pub position: usize,
    /// What happens to the key.
    pub flags: &'static [KeyFlag],
}

/// The words do not allow the keys to be found: the command itself will be answered with an error.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the keys cannot be determined from the arguments")]
pub struct InvalidKeys;

impl Command {
    /// Its keys, in the order of its words, as far as they can be found.
    #[must_use]
    pub fn keys(&self) -> Keys<'_> {
        Keys { args: &self.args, positions: self.spec.positions(&self.args) }
    }

    /// The first of its keys.
    #[inline]
    #[must_use]
    pub fn first_key(&self) -> Option<&Bytes> {
        if self.spec.has_one_key { self.args.get(self.spec.key_range.first as usize) } else { self.keys().next() }
    }

    /// Its first key, with that key's position.
    #[inline]
    #[must_use]
    pub fn locate_first_key(&self) -> Option<(&[u8], KeyPosition)> {
        self.args.located_key().or_else(|| self.first_key().map(|key| (&key[..], KeyPosition::of(key))))
    }

    /// The slot of its first key.
    #[inline]
    #[must_use]
    pub fn first_slot(&self) -> Option<Slot> {
        let known = self.args.located_key().map(|(_, position)| position.slot);
        known.or_else(|| self.first_key().map(|key| slot_of(key)))
    }

    /// Whether its arguments make a command that can add data a mere read, such as `SORT` without `STORE`.
    #[must_use]
    pub fn is_read_form(&self) -> bool {
        let only_reads = |uses: &[KeyUse]| !uses.is_empty() && uses.iter().all(|key| key.flags.contains(&KeyFlag::Ro));
        self.spec.flags.has(Flag::DenyOom) && self.spec.key_uses(&self.args).is_ok_and(|uses| only_reads(&uses))
    }
}

impl Spec {
    /// Whether the command can have keys.
    #[must_use]
    pub fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    /// The positions of the keys among `args`, ascending within each of the command's key specifications.
    #[must_use]
    pub fn positions(&self, args: &[Bytes]) -> Positions {
        let range = self.key_range;
        if range.step == 0 && self.keys.is_empty() {
            return Positions::Range { next: 1, last: 0, step: 1 };
        }
        if self.flags.has(Flag::MovableKeys) || self.keys.iter().any(|k| k.has(KeyFlag::NotKey)) {
            // A specification that does not fit hides no key of another: the last word may be a key that is called as an option is.
            let found = self.keys.iter().filter_map(|spec| self.uses_of(spec, args).ok()).flatten();
            return Positions::List { at: 0, list: found.map(|u| u.position).collect() };
        }
        let words = args.len() as i64;
        let last = if range.last < 0 { words + i64::from(range.last) } else { i64::from(range.last) };
        let last = if last < words { last.max(0) } else { 0 };
        Positions::Range { next: range.first as usize, last: last as usize, step: range.step as usize }
    }

    /// The keys among `args` with what happens to them. Words that are only routed like keys are left out.
    ///
    /// # Errors
    /// A specification does not fit the words.
    pub fn key_uses(&self, args: &[Bytes]) -> Result<SmallVec<[KeyUse; 4]>, InvalidKeys> {
        let mut uses = SmallVec::new();
        for spec in self.keys {
            uses.extend(self.uses_of(spec, args)?);
        }
        Ok(uses)
    }

    /// What one of its specifications finds.
    fn uses_of(&self, spec: &KeySpec, args: &[Bytes]) -> Result<SmallVec<[KeyUse; 4]>, InvalidKeys> {
        let mut uses = SmallVec::new();
        if spec.has(KeyFlag::NotKey) {
            return Ok(uses);
        }
        let Some(begin) = begin(spec, args)? else { return Ok(uses) };
        let (first, last, step) = find(spec, begin, args)?;
        if last >= args.len() || last < first {
            return Err(InvalidKeys);
        }
        let flags = if spec.has(KeyFlag::VariableFlags) { exact_flags(self, spec.flags, args) } else { spec.flags };
        uses.extend((first..=last).step_by(step).map(|position| KeyUse { position, flags }));
        uses.extend(given_again(spec, begin, args).map(|position| KeyUse { position, flags }));
        Ok(uses)
    }
}

/// The key of an option that is given more than once: the last one counts, and which that is depends on the other options. So all
/// of them do.
fn given_again<'a>(spec: &KeySpec, begin: usize, args: &'a [Bytes]) -> impl Iterator<Item = usize> + 'a {
    let option = match (spec.begin, spec.find) {
        (Begin::Keyword { word, start: 0.. }, Find::Range { last: 0, .. }) => Some(word),
        _ => None,
    };
    let is_option = move |i: &usize| option.is_some_and(|word| args[*i].eq_ignore_ascii_case(word.as_bytes()));
    (begin..args.len().saturating_sub(1)).filter(is_option).map(|i| i + 1)
}

/// What SET, DELEX and BITFIELD do to their key depends on the other words.
fn exact_flags(spec: &Spec, flags: &'static [KeyFlag], words: &[Bytes]) -> &'static [KeyFlag] {
    let is_get = |word: &Bytes| word.eq_ignore_ascii_case(b"get");
    let compares =
        |word: &Bytes| ["ifeq", "ifne", "ifdeq", "ifdne"].iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()));
    match spec.name {
        "set" if words.iter().skip(3).any(is_get) => &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Update],
        "set" if words.iter().skip(3).any(compares) => &[KeyFlag::Rw, KeyFlag::Update],
        "set" => &[KeyFlag::Ow, KeyFlag::Update],
        "delex" if words.len() == 2 => &[KeyFlag::Rm, KeyFlag::Delete],
        "delex" => &[KeyFlag::Rw, KeyFlag::Delete],
        // GET, a type and an offset, and again.
        "bitfield" if words[2..].chunks(3).all(|part| part.len() == 3 && is_get(&part[0])) => {
            &[KeyFlag::Ro, KeyFlag::Access]
        }
        "bitfield" => &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Update],
        _ => flags,
    }
}

/// Where the keys of `spec` begin; `None` when the command was given without them.
fn begin(spec: &KeySpec, args: &[Bytes]) -> Result<Option<usize>, InvalidKeys> {
    match spec.begin {
        Begin::Index(index) => Ok(Some(index as usize)),
        Begin::Unknown => Err(InvalidKeys),
        Begin::Keyword { word: "STREAMS", .. } => {
            Ok(read_options(args).find(|i| args[*i].eq_ignore_ascii_case(b"streams")).map(|i| i + 1))
        }
        Begin::Keyword { word, start } => {
            let is_word = |i: &usize| args[*i].eq_ignore_ascii_case(word.as_bytes());
            let found = if start >= 0 {
                (start.unsigned_abs() as usize..args.len()).find(is_word)
            } else {
                let from = args.len().saturating_sub(start.unsigned_abs() as usize);
                (1..=from).rev().filter(|i| *i < args.len()).find(is_word)
            };
            Ok(found.map(|i| i + 1))
        }
    }
}

/// The options of XREAD and XREADGROUP, and how many words each takes. STREAMS takes the rest.
const READ_OPTIONS: [(&[u8], usize); 6] =
    [(b"block", 2), (b"claim", 2), (b"count", 2), (b"group", 3), (b"noack", 1), (b"streams", usize::MAX)];

/// The positions of these options. Their values are stepped over: a group or a consumer may be called as an option is.
pub(crate) fn read_options(args: &[Bytes]) -> impl Iterator<Item = usize> {
    let mut next = 1;
    std::iter::from_fn(move || {
        let (at, word) = (next, args.get(next)?);
        let (_, width) = READ_OPTIONS.iter().find(|(name, _)| word.eq_ignore_ascii_case(name))?;
        next = at.saturating_add(*width);
        Some(at)
    })
}

/// First key, last key and the distance between keys.
fn find(spec: &KeySpec, begin: usize, args: &[Bytes]) -> Result<(usize, usize, usize), InvalidKeys> {
    match spec.find {
        Find::Unknown => Err(InvalidKeys),
        Find::Range { last, step, limit } => {
            let last = match last {
                0.. => begin + last.unsigned_abs() as usize,
                _ if limit > 1 => {
                    let share = args.len().saturating_sub(begin) / limit.unsigned_abs() as usize;
                    begin + share.checked_sub(1).ok_or(InvalidKeys)?
                }
                _ => args.len().checked_sub(last.unsigned_abs() as usize).ok_or(InvalidKeys)?,
            };
            Ok((begin, last, step.unsigned_abs().max(1) as usize))
        }
        Find::Counted { step } => {
            let step = step.unsigned_abs().max(1) as usize;
            let count = args.get(begin).and_then(|a| decimal(a)).ok_or(InvalidKeys)?;
            let last = count.checked_sub(1).and_then(|more| more.checked_mul(step)?.checked_add(begin + 1));
            Ok((begin + 1, last.ok_or(InvalidKeys)?, step))
        }
    }
}

/// A count of keys: digits without sign or leading zero.
fn decimal(word: &[u8]) -> Option<usize> {
    let canonical = word == b"0" || (word.first().is_some_and(|b| *b != b'0') && word.iter().all(u8::is_ascii_digit));
    if !canonical {
        return None;
    }
    std::str::from_utf8(word).ok()?.parse().ok()
}

/// The positions of a command's keys.
#[derive(Clone, Debug)]
pub enum Positions {
    /// Every `step`th word up to `last`.
    Range {
        /// The next position.
        next: usize,
        /// The last position that may be given.
        last: usize,
        /// The distance.
        step: usize,
    },
    /// As listed.
    List {
        /// How many were given.
        at: usize,
        /// All of them.
        list: SmallVec<[usize; 4]>,
    },
}

impl Iterator for Positions {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        match self {
            Positions::Range { next, last, step } => {
                let position = *next;
                (position <= *last).then(|| {
                    *next += *step;
                    position
                })
            }
            Positions::List { at, list } => {
                let position = list.get(*at).copied();
                *at += 1;
                position
            }
        }
    }
}

/// The keys of a command.
#[derive(Clone, Debug)]
pub struct Keys<'a> {
    args: &'a [Bytes],
    positions: Positions,
}

impl<'a> Iterator for Keys<'a> {
    type Item = &'a Bytes;

    fn next(&mut self) -> Option<&'a Bytes> {
        self.positions.next().and_then(|p| self.args.get(p))
    }
}
