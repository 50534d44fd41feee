//! The sessions of an application's users, under `/sessions`. The console's own login is in `session`.

use crate::Secret;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// The namespace of requests that name none.
pub const SESSIONS_NAMESPACE: &str = "sessions";
const HANDLE_PATTERN: &str = "^[0-9a-fA-F]{32}$";

/// Any JSON value of up to 64 KiB. It is returned exactly as it was sent.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct SessionData(#[schemars(with = "serde_json::Value")] pub Box<RawValue>);

impl SessionData {
    /// Wraps a JSON text.
    ///
    /// # Errors
    /// It is not JSON.
    pub fn parse(text: &[u8]) -> Result<SessionData, serde_json::Error> {
        serde_json::from_slice(text).map(SessionData)
    }
}

impl Default for SessionData {
    fn default() -> SessionData {
        SessionData::parse(b"{}").expect("an empty object is JSON")
    }
}

impl std::fmt::Debug for SessionData {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SessionData")
    }
}

/// A live session, without its id and data.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UserSession {
    /// Names the session in listings and revocations. It is not secret, and cannot be used as an id.
    pub handle: String,
    /// Its user, unless it is anonymous.
    pub user: Option<String>,
    /// Its description.
    pub label: String,
    /// The version of its data. It starts at 1, and only updates raise it.
    pub version: u64,
    /// When it was created, in milliseconds since 1970.
    pub created_ms: u64,
    /// Its last use, to within a tenth of the idle timeout.
    pub touched_ms: u64,
    /// How long it lasts at least after a touch.
    pub idle_timeout_seconds: u64,
    /// When it ends unless it is touched.
    pub expires_ms: u64,
    /// When it ends at the latest.
    pub absolute_deadline_ms: u64,
}

/// A session and its data.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UserSessionWithData {
    /// The session.
    pub session: UserSession,
    /// Its data.
    pub data: SessionData,
}

/// A session after a change.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ChangedUserSession {
    /// The session.
    pub session: UserSession,
}

/// A session with a fresh id.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct IssuedUserSession {
    /// The secret for the user's cookie. It cannot be read again.
    pub id: Secret,
    /// The session.
    pub session: UserSession,
    /// How many of the user's sessions were revoked to stay within `max_sessions`.
    pub evicted: u64,
}

/// What happens to a user who has `max_sessions` already.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OnSessionLimit {
    /// The oldest sessions are revoked.
    #[default]
    EvictOldest,
    /// The request fails with `session_limit_reached`.
    Refuse,
}

/// A session to create.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateUserSession {
    /// A coordination namespace. By default `sessions`, which is created when it is first needed.
    pub namespace: Option<String>,
    /// The application's name for the user, of up to 256 bytes. Without one, the session is anonymous.
    #[schemars(length(min = 1, max = 256))]
    pub user: Option<String>,
    /// A description for listings, such as the device, of up to 512 bytes.
    #[serde(default)]
    #[schemars(length(max = 512))]
    pub label: String,
    /// Its data.
    #[serde(default)]
    pub data: SessionData,
    /// It ends this long after its last use. By default, 30 minutes.
    #[schemars(range(min = 1, max = 34_560_000))]
    pub idle_timeout_seconds: Option<u64>,
    /// It ends this long after its creation. By default, 24 hours or the idle timeout, whichever is longer.
    #[schemars(range(min = 1, max = 34_560_000))]
    pub absolute_timeout_seconds: Option<u64>,
    /// The most live sessions that the user may have afterwards.
    #[schemars(range(min = 1, max = 1000))]
    pub max_sessions: Option<u32>,
    /// What happens at that limit.
    #[serde(default)]
    pub on_limit: OnSessionLimit,
}

/// A session to read.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReadUserSession {
    /// The namespace. By default, `sessions`.
    pub namespace: Option<String>,
    /// Its id.
    pub id: Secret,
    /// Whether the read restarts the idle timeout. By default, it does.
    pub touch: Option<bool>,
}

/// A session whose idle timeout restarts.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TouchUserSession {
    /// The namespace. By default, `sessions`.
    pub namespace: Option<String>,
    /// Its id.
    pub id: Secret,
}

/// Replaces a session's data, and touches the session.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UpdateUserSession {
    /// The namespace. By default, `sessions`.
    pub namespace: Option<String>,
    /// Its id.
    pub id: Secret,
    /// The data.
    pub data: SessionData,
    /// Fails with `version_mismatch` unless the data has this version.
    pub if_version: Option<u64>,
}

/// Replaces a session's id, and touches the session.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateUserSession {
    /// The namespace. By default, `sessions`.
    pub namespace: Option<String>,
    /// Its id, which stops working.
    pub id: Secret,
    /// Gives the session to this user, as at a login. Its handle then changes too.
    #[schemars(length(min = 1, max = 256))]
    pub user: Option<String>,
    /// The most live sessions that `user` may have afterwards.
    #[schemars(range(min = 1, max = 1000))]
    pub max_sessions: Option<u32>,
    /// What happens at that limit.
    #[serde(default)]
    pub on_limit: OnSessionLimit,
}

/// A session to read by its handle, without touching it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct InspectUserSession {
    /// The namespace. By default, `sessions`.
    pub namespace: Option<String>,
    /// Its handle.
    #[schemars(regex(pattern = HANDLE_PATTERN))]
    pub handle: String,
}

/// Selects a page of sessions.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserSessionQuery {
    /// The namespace. By default, `sessions`.
    pub namespace: Option<String>,
    /// Only this user's sessions.
    #[schemars(length(min = 1, max = 256))]
    pub user: Option<String>,
    /// The `next` of the previous page.
    #[schemars(regex(pattern = HANDLE_PATTERN))]
    pub after: Option<String>,
    /// The most sessions of the page. By default, 100.
    #[schemars(range(min = 1, max = 1000))]
    pub limit: Option<u32>,
}

/// Live sessions, in the order of their handles.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct UserSessionPage {
    /// The sessions. There may be fewer than the limit although more follow.
    pub sessions: Vec<UserSession>,
    /// Where the next page begins, if there is one.
    pub next: Option<String>,
}

/// A session to revoke, by either its id or its handle.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeUserSession {
    /// The namespace. By default, `sessions`.
    pub namespace: Option<String>,
    /// Its id.
    pub id: Option<Secret>,
    /// Its handle.
    #[schemars(regex(pattern = HANDLE_PATTERN))]
    pub handle: Option<String>,
}

/// A user whose sessions are revoked.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeAllUserSessions {
    /// The namespace. By default, `sessions`.
    pub namespace: Option<String>,
    /// The user.
    #[schemars(length(min = 1, max = 256))]
    pub user: String,
    /// The handle of a session that stays.
    #[schemars(regex(pattern = HANDLE_PATTERN))]
    pub except: Option<String>,
}

/// The result of a revocation.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RevokedUserSessions {
    /// How many sessions were deleted. That includes expired ones that were still stored.
    pub revoked: u64,
}
