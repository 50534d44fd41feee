//! Users and roles of a file, with the hashes of their passwords.
//!
//! They are added to those of the target, from which nothing is taken away: a user who is there already keeps the password, and gets the roles
//! of the file besides its own. So an import that begins again finds what it did, and never locks itself out.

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

/// What is answered to a change: nothing that matters here.
#[derive(serde::Deserialize)]
struct Done {}

/// Brings users and roles to a target.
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

    /// Adds the roles of a file, then its users; the names of the users that the target had already.
    ///
    /// # Errors
    /// The file is damaged, or the target does not let this client manage users.
    pub fn bring<R: Read + Seek>(&mut self, file: &mut Reader<R>) -> Result<Vec<String>, Error> {
        file.pairs::<Error>(schema::ROLES, |_, record| self.role(Role::decode(record).map_err(|_| Error::Record)?))?;
        let mut existing = Vec::new();
        file.pairs::<Error>(schema::USERS, |_, record| {
            existing.extend(self.user(User::decode(record).map_err(|_| Error::Record)?)?);
            Ok(())
        })?;
        Ok(existing)
    }

    /// Lets nobody but users do anything from here on, if that was so in the file. It comes last: then the import itself may need a user.
    ///
    /// # Errors
    /// As [`Users::bring`].
    pub fn guard<R: Read + Seek>(&mut self, file: &mut Reader<R>) -> Result<(), Error> {
        let mut enabled = false;
        file.pairs::<Error>(schema::AUTH, |name, record| {
            enabled |= name == schema::AUTH_ENABLED.as_bytes() && record == [1];
            Ok(())
        })?;
        // Asked first, because whoever enabled it and did not hear the answer may not ask again.
        if !enabled || self.dry_run || self.is_guarded()? {
            return Ok(());
        }
        match self.target.call::<Done>("auth/enable", &AuthEnableRequest {})? {
            Err(refusal) if !self.is_guarded()? => {
                self.report("authentication", refusal);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn is_guarded(&mut self) -> Result<bool, Error> {
        Ok(self.target.ask::<AuthStatusResponse>("auth/status", &AuthStatusRequest {})?.enabled)
    }

    fn role(&mut self, role: Role) -> Result<(), Error> {
        let name = text(&role.name)?;
        let whom = format!("role {name}");
        self.change(&whom, "auth/role/add", &AuthRoleAddRequest { name: name.clone() })?;
        for permission in role.key_permission {
            let grant = AuthRoleGrantPermissionRequest { name: name.clone(), perm: Some(permission) };
            self.change(&whom, "auth/role/grant", &grant)?;
        }
        self.count();
        Ok(())
    }

    /// The name, if the target had the user already.
    fn user(&mut self, user: User) -> Result<Option<String>, Error> {
        let name = text(&user.name)?;
        let whom = format!("user {name}");
        let add = AuthUserAddRequest {
            name: name.clone(),
            password: String::new(),
            options: user.options,
            hashed_password: STANDARD.encode(&user.password),
        };
        let existed = self.change(&whom, "auth/user/add", &add)?;
        for role in user.roles {
            self.change(&whom, "auth/user/grant", &AuthUserGrantRoleRequest { user: name.clone(), role })?;
        }
        self.count();
        Ok(existed.then_some(name))
    }

    fn count(&self) {
        self.control.note(|report| report.users += 1);
    }

    /// Asks for a change that may have been made before; whether the user or role to be added exists already.
    fn change(&mut self, whom: &str, path: &str, request: &impl Serialize) -> Result<bool, Error> {
        if self.control.is_stopped() {
            return Err(Error::Interrupted);
        }
        if self.dry_run {
            return Ok(false);
        }
        let is_there = |refusal: &Refusal| {
            [etcd::Error::RoleExists, etcd::Error::UserExists].iter().any(|error| error.text() == refusal.0)
        };
        match self.target.call::<Done>(path, request)? {
            Err(refusal) if refusal.is_final() => Err(self.target.failed(refusal)),
            Err(refusal) if !is_there(&refusal) => {
                self.report(whom, refusal);
                Ok(false)
            }
            answer => Ok(answer.is_err()),
        }
    }

    fn report(&self, whom: &str, Refusal(text): Refusal) {
        self.control.refuse(vec![(0, Bytes::copy_from_slice(whom.as_bytes()), Reason::Refused(text))]);
    }
}

/// A name, which is text everywhere but in the file.
fn text(name: &Bytes) -> Result<String, Error> {
    String::from_utf8(name.to_vec()).map_err(|_| Error::Record)
}
