//! Changes of users and roles. Each increments the auth revision. The caller undoes the writes of a refused change.

use super::super::keyspace::Keyspace;
use super::super::revision::size;
use super::super::{encode, header, refuse};
use super::{ROOT, authority, names, role, user};
use crate::ctx::EFFECTS_LIMIT_BYTES;
use crate::records::Kind;
use crate::records::auth::{AUTH_KEY, Authority, Role, User, role_record_key, user_record_key};
use crate::records::coordination::{HEAD_KEY, Head};
use crate::reply::Outcome;
use crate::staging::Staging;
use bytes::Bytes;
use command::Auth;
use etcd::Error;
use etcd::authpb::{Permission, permission::Type};
use etcd::etcdserverpb::AuthEnableResponse;

/// The shortest secret that signs tokens, in bytes: as long as the signature.
const SECRET_BYTES_MIN: usize = 32;
/// The size limit of a user or role record, in bytes. Requests read these records.
const RECORD_BYTES_MAX: usize = 1 << 20;

struct Change<'t, 'a> {
    staging: &'t mut Staging<'a>,
    head: Head,
    authority: Authority,
}

/// Applies a change. All of etcd's mutating auth methods respond with only a header, so one response type serves all.
pub(in super::super) fn change(staging: &mut Staging<'_>, request: &Auth) -> Outcome {
    let (head, authority) = (Keyspace::open(staging)?.head, authority(staging)?);
    let mut change = Change { staging, head, authority };
    // Incremented first, because user records store the revision of their change.
    change.authority.revision += 1;
    let changed = match request {
        Auth::Enable { secret } => change.enable(secret)?,
        Auth::Disable => std::mem::take(&mut change.head.guarded),
        Auth::UserAdd { name, hash } => change.add_user(name, hash.as_ref())?,
        Auth::UserDelete(name) => change.delete_user(name)?,
        Auth::UserChangePassword { name, hash } => change.change_password(name, hash)?,
        Auth::UserGrantRole { name, role } => change.grant_role(name, role)?,
        Auth::UserRevokeRole { name, role } => change.revoke_role(name, role)?,
        Auth::RoleAdd(name) => change.add_role(name)?,
        Auth::RoleDelete(name) => change.delete_role(name)?,
        Auth::RoleGrantPermission { role, permission } => change.grant_permission(role, permission)?,
        Auth::RoleRevokePermission { role, key, range_end } => change.revoke_permission(role, key, range_end)?,
        _ => false,
    };
    if changed {
        change.staging.put(Bytes::from_static(&AUTH_KEY), change.authority.encode());
        change.staging.put(Bytes::from_static(&HEAD_KEY), change.head.encode());
    }
    Ok(encode(AuthEnableResponse { header: header(change.head.revision) }))
}

/// Whether there was anything to change.
type Changed = Outcome<bool>;

impl Change<'_, '_> {
    fn enable(&mut self, secret: &Bytes) -> Changed {
        if self.head.guarded {
            return Ok(false);
        }
        match user(self.staging, ROOT)? {
            None => return refuse(Error::RootUserNotExist),
            Some(root) if !root.roles.iter().any(|role| role == ROOT) => return refuse(Error::RootRoleNotExist),
            Some(_) if secret.len() < SECRET_BYTES_MIN => return refuse(Error::InvalidAuthManagement),
            Some(_) => {}
        }
        // As in etcd, this alone does not count as a change.
        self.authority.revision -= 1;
        self.authority.secret = secret.clone();
        self.head.guarded = true;
        Ok(true)
    }

    fn add_user(&mut self, name: &str, hash: Option<&String>) -> Changed {
        match name.len() {
            0 => return refuse(Error::UserEmpty),
            _ if user(self.staging, name)?.is_some() => return refuse(Error::UserExists),
            _ => {}
        }
        self.put_user(name, &User { since: self.authority.revision, hash: hash.cloned(), roles: Vec::new() })
    }

    fn delete_user(&mut self, name: &str) -> Changed {
        if self.head.guarded && name == ROOT {
            return refuse(Error::InvalidAuthManagement);
        }
        self.user(name)?;
        self.store(user_record_key(name), None)
    }

    fn change_password(&mut self, name: &str, hash: &str) -> Changed {
        let mut user = self.user(name)?;
        user.since = self.authority.revision;
        user.hash = user.hash.map(|_| hash.to_owned());
        self.put_user(name, &user)
    }

    fn grant_role(&mut self, name: &str, granted: &str) -> Changed {
        let mut user = self.user(name)?;
        if granted != ROOT {
            self.role(granted)?;
        }
        let Err(at) = user.roles.binary_search_by(|role| role.as_str().cmp(granted)) else { return Ok(false) };
        user.roles.insert(at, granted.to_owned());
        self.put_user(name, &user)
    }

    fn revoke_role(&mut self, name: &str, revoked: &str) -> Changed {
        if self.head.guarded && name == ROOT && revoked == ROOT {
            return refuse(Error::InvalidAuthManagement);
        }
        let mut user = self.user(name)?;
        let Some(at) = user.roles.iter().position(|role| role == revoked) else {
            return refuse(Error::RoleNotGranted);
        };
        user.roles.remove(at);
        self.put_user(name, &user)
    }

    fn add_role(&mut self, name: &str) -> Changed {
        match name.len() {
            0 => refuse(Error::RoleEmpty),
            _ if role(self.staging, name)?.is_some() => refuse(Error::RoleExists),
            _ => self.put_role(name, &Role::default()),
        }
    }

    fn delete_role(&mut self, name: &str) -> Changed {
        if self.head.guarded && name == ROOT {
            return refuse(Error::InvalidAuthManagement);
        }
        self.role(name)?;
        for member in names(self.staging, Kind::User)? {
            let mut user = self.user(&member)?;
            if let Some(at) = user.roles.iter().position(|role| role == name) {
                user.roles.remove(at);
                self.put_user(&member, &user)?;
            }
        }
        self.store(role_record_key(name), None)
    }

    fn grant_permission(&mut self, name: &str, permission: &Permission) -> Changed {
        let Permission { perm_type, key, range_end } = permission;
        let is_range = range_end.is_empty() || key < range_end || range_end == &b"\0"[..];
        if key.is_empty() || !is_range || Type::try_from(*perm_type).is_err() {
            return refuse(Error::InvalidAuthManagement);
        }
        let mut role = self.role(name)?;
        match role.permissions.iter_mut().find(|p| p.key == key && p.range_end == range_end) {
            Some(held) => held.perm_type = *perm_type,
            None => {
                let at = role.permissions.partition_point(|p| p.key <= key);
                role.permissions.insert(at, permission.clone());
            }
        }
        self.put_role(name, &role)
    }

    fn revoke_permission(&mut self, name: &str, key: &Bytes, range_end: &Bytes) -> Changed {
        let mut role = self.role(name)?;
        let Some(at) = role.permissions.iter().position(|p| p.key == key && p.range_end == range_end) else {
            return refuse(Error::PermissionNotGranted);
        };
        role.permissions.remove(at);
        self.put_role(name, &role)
    }

    fn user(&self, name: &str) -> Outcome<User> {
        user(self.staging, name)?.map_or_else(|| refuse(Error::UserNotFound), Ok)
    }

    fn role(&self, name: &str) -> Outcome<Role> {
        role(self.staging, name)?.map_or_else(|| refuse(Error::RoleNotFound), Ok)
    }

    fn put_user(&mut self, name: &str, user: &User) -> Changed {
        self.store(user_record_key(name), Some(user.encode()))
    }

    fn put_role(&mut self, name: &str, role: &Role) -> Changed {
        self.store(role_record_key(name), Some(role.encode()))
    }

    /// Writes or deletes a record, which counts against the keyspace's quota.
    fn store(&mut self, key: Bytes, record: Option<Bytes>) -> Changed {
        let too_large = record.as_ref().is_some_and(|record| record.len() > RECORD_BYTES_MAX);
        if too_large || self.staging.draft.size() > EFFECTS_LIMIT_BYTES {
            return refuse(Error::RequestTooLarge);
        }
        let before = self.staging.get(&key)?.map_or(0, |old| size(&key, &old));
        let after = record.as_ref().map_or(0, |record| size(&key, record));
        self.head.bytes = (self.head.bytes + after).saturating_sub(before);
        match record {
            Some(record) => self.staging.put(key, record),
            None => self.staging.delete(key),
        }
        Ok(true)
    }
}
