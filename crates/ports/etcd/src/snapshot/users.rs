//! Users, roles and permissions, in etcd's storage format.

use super::file::Out;
use super::source::Source;
use super::spool::refusal;
use bolt::{Bucket, Writer, schema};
use command::{Auth, Coordinate};
use etcd::Error;
use etcd::authpb::{Role, User, UserAddOptions};
use etcd::etcdserverpb::{
    AuthRoleGetResponse, AuthRoleListResponse, AuthStatusResponse, AuthUserGetResponse, AuthUserListResponse,
};
use prost::Message;
use tonic::Status;

/// Writes the buckets of authentication, roles and users.
///
/// # Errors
/// The disk lacks free space, or the namespace cannot be read.
pub fn write(source: &Source, out: &mut Writer<Out>) -> Result<(), Status> {
    let AuthStatusResponse { enabled, auth_revision, .. } = ask(source, Auth::Status)?;
    let mut auth = out.bucket(schema::AUTH);
    put(&mut auth, schema::AUTH_ENABLED, &[u8::from(enabled)])?;
    put(&mut auth, schema::AUTH_REVISION, &auth_revision.to_be_bytes())?;
    auth.end().map_err(|error| refusal(&error))?;

    let mut roles = out.bucket(schema::ROLES);
    for name in ask::<AuthRoleListResponse>(source, Auth::RoleList)?.roles {
        if let Some(role) = unless_gone(role(source, &name))? {
            put(&mut roles, &name, &role.encode_to_vec())?;
        }
    }
    roles.end().map_err(|error| refusal(&error))?;

    let mut users = out.bucket(schema::USERS);
    for name in ask::<AuthUserListResponse>(source, Auth::UserList)?.users {
        if let Some(user) = unless_gone(user(source, &name))? {
            put(&mut users, &name, &user.encode_to_vec())?;
        }
    }
    users.end().map_err(|error| refusal(&error))
}

/// `None` for a user or a role that was deleted since its name was read: the leader is asked for one after the other.
fn unless_gone<T>(asked: Result<T, Status>) -> Result<Option<T>, Status> {
    let is_gone = |status: &Status| {
        // `AuthFailed` is the error for the credentials of an unknown user.
        let gone = [Error::RoleNotFound, Error::UserNotFound, Error::AuthFailed];
        gone.iter().any(|error| status.message() == error.text())
    };
    match asked {
        Err(status) if is_gone(&status) => Ok(None),
        asked => asked.map(Some),
    }
}

fn role(source: &Source, name: &str) -> Result<Role, Status> {
    let AuthRoleGetResponse { perm, .. } = ask(source, Auth::RoleGet(name.to_owned()))?;
    Ok(Role { name: name.to_owned().into(), key_permission: perm })
}

fn user(source: &Source, name: &str) -> Result<User, Status> {
    let AuthUserGetResponse { roles, .. } = ask(source, Auth::UserGet(name.to_owned()))?;
    let (password, no_password) = match ask::<User>(source, Auth::Credentials(name.to_owned())) {
        Ok(User { password, .. }) => (password, false),
        Err(status) if status.message() == Error::NoPassword.text() => (Default::default(), true),
        Err(status) => return Err(status),
    };
    let options = Some(UserAddOptions { no_password });
    Ok(User { name: name.to_owned().into(), password, roles, options })
}

fn ask<T: Message + Default>(source: &Source, request: Auth) -> Result<T, Status> {
    source.ask(Coordinate::Auth(request))
}

fn put(bucket: &mut Bucket<'_, Out>, key: &str, value: &[u8]) -> Result<(), Status> {
    bucket.put(key.as_bytes(), value).map_err(|error| refusal(&error))
}
