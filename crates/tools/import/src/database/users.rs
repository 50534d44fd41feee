//! Users and roles of a file, with the hashes of their passwords.
//!
//! They are added to those of the target, and nothing is removed: an existing user keeps the password, and also gets the file's
//! roles. So the import is idempotent, and never locks itself out.

use super::client::{Client, Refusal};
use crate::report::Reason;
use crate::{Control, Error};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bolt::{Reader, schema};
use bytes::Bytes;
use etcd::authpb::{Role, User};
use etcd::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthStatusRequest, AuthStatusResponse,
    AuthUserAddRequest, AuthUserGrantRoleRequest,
};
use prost::Message as _;
use serde::Serialize;
use std::io::{Read, Seek};

/// A response whose content is ignored.
#[derive(serde::Deserialize)]
struct Done {}

/// Imports users and roles.
pub struct Users<'c, 'a> {
    target: &'c mut Client<'a>,
    control: &'a Control,
    /// Nothing is written.
    dry_run: bool,
}

impl<'c, 'a> Users<'c, 'a> {
    /// For this target.
    pub fn new(target: &'c mut Client<'a>, control: &'a Control, dry_run: bool) -> Users<'c, 'a> {
        Users { target, control, dry_run }
    }

    /// Adds the roles of a file, then its users. Returns the names of the users that the target had already.
    ///
    /// # Errors
    /// The file is damaged, or the target does not let this client manage users.
    pub fn import<R: Read + Seek>(&mut self, file: &mut Reader<R>) -> Result<Vec<String>, Error> {
        file.pairs::<Error>(schema::ROLES, |_, record| self.role(Role::decode(record).map_err(|_| Error::Record)?))?;
        let mut existing = Vec::new();
        file.pairs::<Error>(schema::USERS, |_, record| {
            existing.extend(self.user(User::decode(record).map_err(|_| Error::Record)?)?);
            Ok(())
        })?;
        Ok(existing)
    }

    /// Enables authentication if the file has it enabled. This comes last, because the import may need a login afterwards.
    ///
    /// # Errors
    /// As [`Users::import`].
    pub fn enable_auth<R: Read + Seek>(&mut self, file: &mut Reader<R>) -> Result<(), Error> {
        let mut enabled = false;
        file.pairs::<Error>(schema::AUTH, |name, record| {
            enabled |= name == schema::AUTH_ENABLED.as_bytes() && record == [1];
            Ok(())
        })?;
        // Check first: after an attempt whose response was lost, the client may lack the right to repeat it.
        if !enabled || self.dry_run || self.is_auth_enabled()? {
            return Ok(());
        }
        match self.target.call::<Done>("auth/enable", &AuthEnableRequest {})? {
            Err(refusal) if !self.is_auth_enabled()? => {
                self.report("authentication", refusal);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn is_auth_enabled(&mut self) -> Result<bool, Error> {
        Ok(self.target.ask::<AuthStatusResponse>("auth/status", &AuthStatusRequest {})?.enabled)
    }

    fn role(&mut self, role: Role) -> Result<(), Error> {
        let name = text(&role.name)?;
        let subject = format!("role {name}");
        self.change(&subject, "auth/role/add", &AuthRoleAddRequest { name: name.clone() })?;
        for permission in role.key_permission {
            let grant = AuthRoleGrantPermissionRequest { name: name.clone(), perm: Some(permission) };
            self.change(&subject, "auth/role/grant", &grant)?;
        }
        self.count();
        Ok(())
    }

    /// The name, if the target had the user already.
    fn user(&mut self, user: User) -> Result<Option<String>, Error> {
        let name = text(&user.name)?;
        let subject = format!("user {name}");
        let add = AuthUserAddRequest {
            name: name.clone(),
            password: String::new(),
            options: user.options,
            hashed_password: STANDARD.encode(&user.password),
        };
        let existed = self.change(&subject, "auth/user/add", &add)?;
        for role in user.roles {
            self.change(&subject, "auth/user/grant", &AuthUserGrantRoleRequest { user: name.clone(), role })?;
        }
        self.count();
        Ok(existed.then_some(name))
    }

    fn count(&self) {
        self.control.note(|report| report.users += 1);
    }

    /// Sends an idempotent change. Returns whether the user or role to be added exists already.
    fn change(&mut self, subject: &str, path: &str, request: &impl Serialize) -> Result<bool, Error> {
        self.control.check_stopped()?;
        if self.dry_run {
            return Ok(false);
        }
        let is_there = |refusal: &Refusal| {
            [etcd::Error::RoleExists, etcd::Error::UserExists].iter().any(|error| error.text() == refusal.0)
        };
        match self.target.call::<Done>(path, request)? {
            Err(refusal) if refusal.is_final() => Err(self.target.failed(refusal)),
            Err(refusal) if !is_there(&refusal) => {
                self.report(subject, refusal);
                Ok(false)
            }
            answer => Ok(answer.is_err()),
        }
    }

    fn report(&self, subject: &str, Refusal(text): Refusal) {
        self.control.refuse(vec![(0, Bytes::copy_from_slice(subject.as_bytes()), Reason::Refused(text))]);
    }
}

/// A name as text. Only the file stores names as bytes.
fn text(name: &Bytes) -> Result<String, Error> {
    String::from_utf8(name.to_vec()).map_err(|_| Error::Record)
}
