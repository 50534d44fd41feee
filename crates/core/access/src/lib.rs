//! Who may do what: users, roles, credentials, and the decision about a command.
//!
//! ```text
//!   password, API token, certificate ─▶ Users::check_* ─▶ Identity ─▶ Users::resolve ─▶ User, with its roles
//!                                                                                        │ within(namespace)
//!                                                             Command ─▶ User::check ◀───┘
//!
//!   Users: users, roles and revoked certificates as one versioned value, which the system shard keeps and every node holds
//!   Token: the auth token of an etcd client
//! ```
//!
//! The rules are those of Redis 7.2 (redis.io, "ACL"). A user may do what any one of its selectors allows as a whole.
//!
//! Invariants: pure data and functions; no clock, no I/O. A user that may do everything is decided on without looking at the
//! command. Passwords and API tokens are kept only as hashes. `Users` is replaced only by one with a higher version.
//!
//! Not here: which user a connection is and the log of denials (`gateway`), throttling (`host::login_limits`), where users are kept (`state`).

mod api_token;
mod auth_token;
mod change;
mod check;
mod commands;
mod confinement;
mod describe;
mod effective;
mod identity;
#[cfg(test)]
mod identity_tests;
mod import;
mod landing;
mod login;
mod password;
mod role;
mod rules;
mod scope;
mod selector;
mod slow_hash;
mod tenant;
#[cfg(test)]
mod tests;
mod token;
mod user;
mod users;

pub use api_token::{API_TOKEN_PREFIX, API_TOKEN_RANDOM_BYTES, ApiToken};
pub use auth_token::is_auth_token;
pub use change::{Change, Refused, check_user_name};
pub use check::Denied;
pub use confinement::{confined_credential, is_confined_rule};
pub use identity::{ClientCertificate, Identity, Proof};
pub use import::{ImportReport, Imported};
pub use login::{OIDC_PREFIX, ROOT_USER, Rejection, looks_like_jwt, looks_like_token, normalize_serial};
pub use password::Digest;
pub use role::{ADMIN_ROLE, Right, Role};
pub use rules::{InvalidRule, is_identity_rule};
pub use scope::{is_order_rule, is_scope_rule};
pub use selector::Selector;
pub use slow_hash::{SALT_BYTES, SlowHash};
pub use tenant::Tenant;
pub use token::{Token, signature};
pub use user::User;
pub use users::{DEFAULT_USER, Users};
