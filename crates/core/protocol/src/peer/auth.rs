//! Requests of etcd's authentication API: a tag for the kind, then its fields.

use super::wire::Wire;
use bytes::Bytes;
use command::{Auth, Right};
use etcd::authpb::Permission;
use prost::Message;
use stdx::codec::{DecodeError, Put, Reader};

const ENABLE: u8 = 1;
const DISABLE: u8 = 2;
const STATUS: u8 = 3;
const CREDENTIALS: u8 = 4;
const LOGIN: u8 = 5;
const CHECK: u8 = 6;
const USER_ADD: u8 = 7;
const USER_DELETE: u8 = 8;
const USER_GET: u8 = 9;
const USER_LIST: u8 = 10;
const USER_CHANGE_PASSWORD: u8 = 11;
const USER_GRANT_ROLE: u8 = 12;
const USER_REVOKE_ROLE: u8 = 13;
const ROLE_ADD: u8 = 14;
const ROLE_DELETE: u8 = 15;
const ROLE_GET: u8 = 16;
const ROLE_LIST: u8 = 17;
const ROLE_GRANT_PERMISSION: u8 = 18;
const ROLE_REVOKE_PERMISSION: u8 = 19;

// Rights.
const USER: u8 = 1;
const ROOT: u8 = 2;
const WATCH: u8 = 3;

impl Wire for Right {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Right::User => out.put_u8(USER),
            Right::Root => out.put_u8(ROOT),
            Right::Watch { key, range_end } => put(WATCH, &(key.clone(), range_end.clone()), out),
        }
    }

    fn read(r: &mut Reader) -> Result<Right, DecodeError> {
        Ok(match r.u8()? {
            USER => Right::User,
            ROOT => Right::Root,
            WATCH => Right::Watch { key: r.bytes()?, range_end: r.bytes()? },
            _ => return Err(DecodeError::Malformed("kind of right")),
        })
    }
}

impl Wire for Permission {
    fn put(&self, out: &mut Vec<u8>) {
        Bytes::from(self.encode_to_vec()).put(out);
    }

    fn read(r: &mut Reader) -> Result<Permission, DecodeError> {
        Permission::decode(r.bytes()?).map_err(|_| DecodeError::Malformed("permission"))
    }
}

fn put(kind: u8, fields: &impl Wire, out: &mut Vec<u8>) {
    out.put_u8(kind);
    fields.put(out);
}

impl Wire for Auth {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Auth::Enable { secret } => put(ENABLE, secret, out),
            Auth::Disable => out.put_u8(DISABLE),
            Auth::Status => out.put_u8(STATUS),
            Auth::Credentials(name) => put(CREDENTIALS, name, out),
            Auth::Login { name, hash, issued_s } => put(LOGIN, &(name.clone(), hash.clone(), *issued_s), out),
            Auth::Check(right) => put(CHECK, right, out),
            Auth::UserAdd { name, hash } => put(USER_ADD, &(name.clone(), hash.clone()), out),
            Auth::UserDelete(name) => put(USER_DELETE, name, out),
            Auth::UserGet(name) => put(USER_GET, name, out),
            Auth::UserList => out.put_u8(USER_LIST),
            Auth::UserChangePassword { name, hash } => put(USER_CHANGE_PASSWORD, &(name.clone(), hash.clone()), out),
            Auth::UserGrantRole { name, role } => put(USER_GRANT_ROLE, &(name.clone(), role.clone()), out),
            Auth::UserRevokeRole { name, role } => put(USER_REVOKE_ROLE, &(name.clone(), role.clone()), out),
            Auth::RoleAdd(name) => put(ROLE_ADD, name, out),
            Auth::RoleDelete(name) => put(ROLE_DELETE, name, out),
            Auth::RoleGet(name) => put(ROLE_GET, name, out),
            Auth::RoleList => out.put_u8(ROLE_LIST),
            Auth::RoleGrantPermission { role, permission } => {
                put(ROLE_GRANT_PERMISSION, &(role.clone(), permission.clone()), out);
            }
            Auth::RoleRevokePermission { role, key, range_end } => {
                put(ROLE_REVOKE_PERMISSION, &(role.clone(), key.clone(), range_end.clone()), out);
            }
        }
    }

    fn read(r: &mut Reader) -> Result<Auth, DecodeError> {
        Ok(match r.u8()? {
            ENABLE => Auth::Enable { secret: r.bytes()? },
            DISABLE => Auth::Disable,
            STATUS => Auth::Status,
            CREDENTIALS => Auth::Credentials(Wire::read(r)?),
            LOGIN => Auth::Login { name: Wire::read(r)?, hash: Wire::read(r)?, issued_s: Wire::read(r)? },
            CHECK => Auth::Check(Wire::read(r)?),
            USER_ADD => Auth::UserAdd { name: Wire::read(r)?, hash: Wire::read(r)? },
            USER_DELETE => Auth::UserDelete(Wire::read(r)?),
            USER_GET => Auth::UserGet(Wire::read(r)?),
            USER_LIST => Auth::UserList,
            USER_CHANGE_PASSWORD => Auth::UserChangePassword { name: Wire::read(r)?, hash: Wire::read(r)? },
            USER_GRANT_ROLE => Auth::UserGrantRole { name: Wire::read(r)?, role: Wire::read(r)? },
            USER_REVOKE_ROLE => Auth::UserRevokeRole { name: Wire::read(r)?, role: Wire::read(r)? },
            ROLE_ADD => Auth::RoleAdd(Wire::read(r)?),
            ROLE_DELETE => Auth::RoleDelete(Wire::read(r)?),
            ROLE_GET => Auth::RoleGet(Wire::read(r)?),
            ROLE_LIST => Auth::RoleList,
            ROLE_GRANT_PERMISSION => Auth::RoleGrantPermission { role: Wire::read(r)?, permission: Wire::read(r)? },
            ROLE_REVOKE_PERMISSION => {
                Auth::RoleRevokePermission { role: Wire::read(r)?, key: r.bytes()?, range_end: r.bytes()? }
            }
            _ => return Err(DecodeError::Malformed("kind of request about users")),
        })
    }
}
