//! The sessions of an application's users, as a layer over one coordination namespace.
//!
//! ```text
//!   id = handle + secret          handle = user tag + serial          user tag = SHA-256(salt, user), shortened
//!
//!   \0sessions/salt                          random, written once
//!   \0sessions/record/HANDLE                 SHA-256 of the id, user, deadlines, version
//!   \0sessions/data/HANDLE                   the application's data
//!   \0sessions/deadline/MILLISECONDS/HANDLE  when the sweeper looks at the session next
//! ```
//!
//! An id names its keys, so a read is one request. A user's sessions are adjacent, so revoking them all is one unconditional
//! deletion of a range, which no concurrent creation or rotation can escape or delay.
//!
//! Invariants:
//! - No id is stored, and no type prints one with `Debug`.
//! - Every read is linearizable, and every write to a session requires the revision at which its record was read. A revoked session
//!   therefore never returns.
//! - A record and its data are created and deleted together, and a record has an index entry that is due no later than it expires.
//!
//! Not here: HTTP, JSON and the audit log (`feature-sessions`), and the lock sessions of Consul's API (`registry`).

mod authorize;
mod create;
mod error;
mod flights;
mod id;
mod keys;
mod list;
mod record;
mod revoke;
mod store;
mod stored;
mod sweep;

pub use authorize::{Access, Authorizer, Scope};
pub use create::{CAP_MAX, Cap, Issued, NewSession, Overflow};
pub use error::Error;
pub use id::SessionId;
pub use keys::{RECORD as RECORD_PREFIX, SALT as SALT_KEY, prefixes_of_user};
pub use layer::session_keys::{Handle, keys_of_session};
pub use list::{Listing, PAGE_MAX, check_listing};
pub use record::{DATA_BYTES_MAX, LABEL_BYTES_MAX, Session, TIMEOUT_MAX, USER_BYTES_MAX, check_user};
pub use store::Sessions;
pub use stored::{session_of_record, user_of_record};
pub use sweep::SWEEP_GRACE;
