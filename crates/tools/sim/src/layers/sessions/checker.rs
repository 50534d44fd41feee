//! What is certain about each session, and the rules that an answer must obey.

use bytes::Bytes;
use sessions::{Handle, Session, SessionId};
use std::collections::BTreeMap;
use stdx::{Mono, WallMs};

/// The acknowledged operation after which an id must not work.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    Revocation,
    RevokeAll,
    Rotation,
}

/// An id that was issued.
pub struct Credential {
    pub id: SessionId,
    pub end: Option<End>,
    /// A rotation of it has begun.
    pub may_be_rotated: bool,
}

/// A session, by its handle.
pub struct Known {
    pub user: String,
    /// When the operation that added it began.
    added: Mono,
    pub end: Option<End>,
    /// A revocation of it has begun.
    pub may_be_revoked: bool,
    /// The highest version and the latest deadline in any answer.
    version: u64,
    expires: WallMs,
    data: BTreeMap<u64, Bytes>,
}

/// What was certain about an id when an operation began.
#[derive(Clone)]
pub struct Expectation {
    pub number: usize,
    pub id: SessionId,
    pub end: Option<End>,
    pub version: u64,
    pub expires: WallMs,
}

/// Operations that remove a user's sessions without naming them: revoke-alls, or creations that evict.
#[derive(Default)]
struct Removals {
    /// How many of them it takes to remove a session.
    needed: usize,
    /// When each ended; `None` while it may still take effect.
    ends: Vec<Option<Mono>>,
}

/// The knowledge of all clients together.
#[derive(Default)]
pub struct Checker {
    pub credentials: Vec<Credential>,
    sessions: BTreeMap<Handle, Known>,
    removals: BTreeMap<String, Removals>,
}

impl Checker {
    /// Records an id from an operation that began at `began`.
    pub fn issued(&mut self, id: SessionId, session: &Session, began: Mono) {
        self.sessions.entry(session.handle).or_insert_with(|| Known {
            user: session.user.clone(),
            added: began,
            end: None,
            may_be_revoked: false,
            version: session.version,
            expires: session.expires,
            data: BTreeMap::new(),
        });
        self.credentials.push(Credential { id, end: None, may_be_rotated: false });
    }

    /// The session of an issued id.
    pub fn session(&mut self, handle: Handle) -> &mut Known {
        self.sessions.get_mut(&handle).expect("clients use only ids that were issued")
    }

    /// The sessions that a user is known to have had.
    pub fn handles_of(&self, user: &str) -> Vec<Handle> {
        self.sessions.iter().filter(|(_, known)| known.user == user).map(|(handle, _)| *handle).collect()
    }

    /// The sessions that no listing may show from now on.
    pub fn ended(&self) -> Vec<Handle> {
        self.sessions.iter().filter(|(_, known)| known.end.is_some()).map(|(handle, _)| *handle).collect()
    }

    /// What an operation that begins now may rely on.
    pub fn expect(&self, number: usize) -> Expectation {
        let Credential { id, end, .. } = &self.credentials[number];
        let known = &self.sessions[&id.handle()];
        Expectation { number, id: id.clone(), end: known.end.or(*end), version: known.version, expires: known.expires }
    }

    /// An operation begins of which `needed` remove any earlier session of the user. Returns its number.
    pub fn begin_removal(&mut self, user: &str, needed: usize) -> usize {
        let removals = self.removals.entry(user.to_owned()).or_default();
        removals.needed = needed;
        removals.ends.push(None);
        removals.ends.len() - 1
    }

    /// That operation can have no later effect.
    pub fn end_removal(&mut self, user: &str, number: usize, now: Mono) {
        self.removals.entry(user.to_owned()).or_default().ends[number] = Some(now);
    }

    /// Judges an answer that shows the session. `data` is that of its version, if the answer tells it.
    pub fn found(&mut self, expected: &Expectation, session: &Session, data: Option<Bytes>) -> Result<(), String> {
        let (number, version) = (expected.number, session.version);
        expected.require_not_ended()?;
        if version < expected.version {
            return Err(format!("id {number} showed version {version} after version {}", expected.version));
        }
        let known = self.session(expected.id.handle());
        (known.version, known.expires) = (known.version.max(version), known.expires.max(session.expires));
        match data {
            Some(data) if *known.data.entry(version).or_insert_with(|| data.clone()) != data => {
                Err(format!("id {number} has both {:?} and {data:?} as version {version}", known.data[&version]))
            }
            _ => Ok(()),
        }
    }

    /// Whether any operation so far may have ended the id.
    pub fn may_have_ended(&self, number: usize) -> bool {
        let credential = &self.credentials[number];
        let known = &self.sessions[&credential.id.handle()];
        let may_be_removed = self.removals.get(&known.user).is_some_and(|removals| {
            removals.ends.iter().filter(|end| end.is_none_or(|end| end >= known.added)).count() >= removals.needed
        });
        credential.may_be_rotated || known.may_be_revoked || may_be_removed
    }
}

impl Expectation {
    /// Judges any answer that only a live session can give.
    pub fn require_not_ended(&self) -> Result<(), String> {
        let what = match self.end {
            None => return Ok(()),
            Some(End::Revocation) => "revocation",
            Some(End::RevokeAll) => "revoke-all",
            Some(End::Rotation) => "rotation",
        };
        Err(format!("id {} was accepted by a request that began after its {what} was acknowledged", self.number))
    }
}
