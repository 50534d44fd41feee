//! Requests about a subject to the leader of a shard. They hold personal data, so they have no `Debug`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A shard that may hold personal data, as the sender's cluster map describes it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Target {
    /// Its number.
    pub shard: u32,
    /// The name of its namespace.
    pub namespace: String,
    /// Whether it holds etcd keys.
    pub is_coordination: bool,
    /// Its first and last slot.
    pub slots: (u16, u16),
    /// The patterns of its namespace's subject rules.
    pub patterns: Vec<String>,
}

/// A request. The shard refuses it unless it holds the target's slots and has indexed the target's patterns, so no key is missed.
#[derive(Serialize, Deserialize)]
pub struct Request {
    /// The shard.
    pub target: Target,
    /// The subject's name.
    pub subject: String,
    /// What to do.
    pub action: Action,
}

/// What a shard does about a subject. Every action can be repeated.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Tells whether the shard has tags or sessions of any subject.
    Status,
    /// Lists a page of the subject's keys.
    Find(Option<Binary>),
    /// Deletes a page of them.
    Delete(Option<Binary>),
    /// Compacts etcd history as far as it names a page of the subject's deleted keys.
    Compact(Option<Binary>),
    /// Removes a page of the subject's tags.
    DropTags(Option<Binary>),
    /// Assigns a key in a database to the subject.
    Tag(u16, Binary),
    /// Takes that back.
    Untag(u16, Binary),
}

/// A shard's answer.
#[derive(Default, Serialize, Deserialize)]
pub struct Answer {
    /// The keys that were listed, each with the position of a page that begins with it.
    pub found: Vec<(Binary, Found)>,
    /// The keys, sessions or tags that were changed.
    pub count: u64,
    /// Where the next page begins.
    pub next: Option<Binary>,
    /// Why a tag was refused.
    pub conflict: Option<String>,
    /// For `Status`: whether it has tags.
    pub has_tags: bool,
    /// For `Status`: whether it has ever had a session of a user.
    pub has_sessions: bool,
}

/// Data of a subject.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Found {
    /// A Redis key. Its value may be too large for a page.
    Redis {
        /// Its database.
        db: u16,
        /// Its name.
        key: Binary,
        /// Its type, as `TYPE` names it.
        kind: String,
        /// When it expires, in milliseconds since the epoch.
        expire_ms: Option<u64>,
    },
    /// An etcd key and its value.
    Etcd(Binary, Binary),
    /// The key and the value of a session's record, and the session's data.
    Session(Binary, Binary, Binary),
}

/// Bytes, in Base64.
#[derive(Clone)]
pub struct Binary(pub Bytes);

impl From<&[u8]> for Binary {
    fn from(bytes: &[u8]) -> Binary {
        Binary(Bytes::copy_from_slice(bytes))
    }
}

impl Serialize for Binary {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Binary {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Binary, D::Error> {
        let bytes = STANDARD.decode(String::deserialize(deserializer)?).map_err(serde::de::Error::custom)?;
        Ok(Binary(bytes.into()))
    }
}
