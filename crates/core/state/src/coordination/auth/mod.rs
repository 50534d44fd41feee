//! etcd's access control: users with passwords and roles, and roles with permissions on key ranges.
//!
//! ```text
//!   token ─▶ Rights: user ─▶ roles ─▶ permissions ┬▶ Coordinate: allowed, or the error that etcd gives
//!   Auth  ─▶ change: records 47 to 49 ────────────┘
//! ```
//!
//! Users are part of the keyspace's state. A request is authorized and evaluated on the same state, so no change of
//! users can intervene. While authentication is disabled, the only cost is a flag in the head, which every request
//! reads.
//!
//! A cluster user's permissions come with the request (`Caller::Granted`). They apply whether or not authentication is
//! enabled.
//!
//! Not here: password verification, which is slow, and token expiry (crate `port-etcd`).

mod asker;
mod change;

pub use asker::is_cluster_map_read;
pub(super) use asker::permit;
pub(super) use change::change;

use super::keyspace::Keyspace;
use super::{encode, header, refuse};
use crate::records::Kind;
use crate::records::auth::{AUTH_KEY, Authority, Role, User, name_of, role_record_key, user_record_key};
use crate::reply::Outcome;
use access::Token;
use command::{Auth, Reply};
use etcd::etcdserverpb::{
    AuthRoleGetResponse, AuthRoleListResponse, AuthStatusResponse, AuthUserGetResponse, AuthUserListResponse,
    AuthenticateResponse,
};
use etcd::{Error, authpb};
use std::ops::ControlFlow;
use storage::{EngineError, View};

/// The name of the required user, and of the role that permits everything.
const ROOT: &str = "root";

fn authority(view: &dyn View) -> Result<Authority, EngineError> {
    view.get(&AUTH_KEY)?.map_or_else(|| Ok(Authority::default()), |record| Authority::decode(&record))
}

fn user(view: &dyn View, name: &str) -> Result<Option<User>, EngineError> {
    view.get(&user_record_key(name))?.map(|record| User::decode(&record)).transpose()
}

fn role(view: &dyn View, name: &str) -> Result<Option<Role>, EngineError> {
    view.get(&role_record_key(name))?.map(|record| Role::decode(&record)).transpose()
}

/// The names of all users, or of all roles, in order.
fn names(view: &dyn View, kind: Kind) -> Result<Vec<String>, EngineError> {
    let (mut names, mut damage) = (Vec::new(), None);
    view.scan(&[kind as u8], &[kind as u8 + 1], &mut |key, _| {
        match name_of(key) {
            Ok(name) => names.push(name),
            Err(error) => damage = Some(error),
        }
        ControlFlow::Continue(())
    })?;
    damage.map_or(Ok(names), Err)
}

/// Answers a read-only auth request; `None` for a change. The request is already authorized.
pub(super) fn read(space: &Keyspace<'_>, request: &Auth) -> Outcome<Option<Reply>> {
    let (view, header) = (space.view, header(space.head.revision));
    Ok(Some(match request {
        Auth::Status | Auth::Check(_) => {
            let auth_revision = authority(view)?.revision;
            encode(AuthStatusResponse { header, enabled: space.head.guarded, auth_revision })
        }
        Auth::Credentials(name) => encode(authpb::User { password: hash(view, name)?.into(), ..Default::default() }),
        Auth::Login { .. } if !space.head.guarded => return refuse(Error::AuthNotEnabled),
        Auth::Login { name, hash: compared, issued_s } => {
            if hash(view, name)? != *compared {
                return refuse(Error::AuthOldRevision);
            }
            let Authority { revision, secret } = authority(view)?;
            let token = Token { name: name.clone(), revision, issued_s: *issued_s }.sign(&secret);
            encode(AuthenticateResponse { header, token })
        }
        Auth::UserGet(name) => match user(view, name)? {
            Some(User { roles, .. }) => encode(AuthUserGetResponse { header, roles }),
            None => return refuse(Error::UserNotFound),
        },
        Auth::UserList => encode(AuthUserListResponse { header, users: names(view, Kind::User)? }),
        Auth::RoleGet(name) => match role(view, name)? {
            Some(Role { permissions: perm }) => encode(AuthRoleGetResponse { header, perm }),
            None => return refuse(Error::RoleNotFound),
        },
        Auth::RoleList => encode(AuthRoleListResponse { header, roles: names(view, Kind::Role)? }),
        _ => return Ok(None),
    }))
}

/// A user's password hash.
fn hash(view: &dyn View, name: &str) -> Outcome<String> {
    match user(view, name)? {
        Some(User { hash: Some(hash), .. }) => Ok(hash),
        Some(_) => refuse(Error::NoPassword),
        None => refuse(Error::AuthFailed),
    }
}
