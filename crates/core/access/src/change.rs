//! Changes of users, roles and revoked certificates.
//!
//! Every change reaches the system shard as `ACL SETUSER` or `ACL DELUSER`. Those that Redis has no command for put the
//! action in the place of the user's name: `ACL SETUSER "create role" NAME RULE...`. An action contains a space, which no
//! user's name does; the gateway refuses such names from clients.

use crate::login::normalize_serial;
use crate::role::{Role, role_name};
use crate::rules::{InvalidRule, has_blanks, merge_selectors};
use crate::tenant::Tenant;
use crate::user::User;
use crate::users::{DEFAULT_USER, Users};
use bytes::Bytes;
use std::sync::Arc;
use stdx::codec::Reader;

/// All users and roles, encoded, in bytes: they travel as one value, and every node holds them. Enough for some 8,000
/// users with a password each.
const USERS_BYTES_MAX: usize = 1 << 20;

/// Why nothing is changed. The texts are those of Redis where it has one.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refused {
    /// A name that could not stand in a line.
    #[error("ERR Usernames can't contain spaces or null characters")]
    Name,
    /// A selector that does not end.
    #[error("ERR Unmatched parenthesis in acl selector starting at '{0}'.")]
    Parenthesis(String),
    /// A word that is no rule.
    #[error("ERR Error in ACL SETUSER modifier '{0}': {1}")]
    Rule(String, InvalidRule),
    /// An invalid name, rule or serial number in another change.
    #[error("ERR '{0}': {1}")]
    Invalid(String, InvalidRule),
    /// The default user always exists.
    #[error("ERR The 'default' user cannot be removed")]
    DefaultUser,
    /// The record would be too large.
    #[error("ERR all users with their rules exceed Polder's limit of 1 MiB; nothing was changed")]
    TooMany,
    /// The result would not decode, so that no later change could be made.
    #[error("ERR these rules cannot be encoded; nothing was changed")]
    Unwritable,
    /// There is no such user.
    #[error("NOUSER there is no user '{0}'")]
    NoUser(String),
    /// There is no such role.
    #[error("NOROLE there is no role '{0}'")]
    NoRole(String),
    /// There is no such API token.
    #[error("NOTOKEN there is no API token '{0}'")]
    NoToken(String),
    /// The certificate is not on the list.
    #[error("NOTREVOKED no certificate with the serial number '{0}' is revoked")]
    NotRevoked(String),
    /// The name of a new user or role is taken.
    #[error("EXISTS {0} '{1}' exists already")]
    Exists(&'static str, String),
    /// A built-in role cannot be changed.
    #[error("BUILTIN role '{0}' is built in and cannot be changed")]
    BuiltIn(String),
    /// A tenant's admin may not make the change.
    #[error(
        "NOPERM the change concerns a user, role, right or namespace outside the namespaces that you manage, or leaves a user without one of your roles"
    )]
    BeyondTenant,
    /// The tenant's share of the record is used up.
    #[error("ERR the users and roles of your namespaces have reached their size limit; nothing was changed")]
    TenantFull,
    /// The right `manage` in a role for all namespaces, or for none.
    #[error("ERR the right manage needs a role that names its namespaces")]
    ManageNeedsNames,
}

/// A change of the admin API. It has a subject, and some have rules.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// Creates a user that does not exist.
    CreateUser,
    /// Applies rules to a user that exists.
    UpdateUser,
    /// Deletes a user that exists.
    DeleteUser,
    /// Creates a role that does not exist.
    CreateRole,
    /// Applies rules to a role that exists.
    UpdateRole,
    /// Deletes a role, and takes it from its holders.
    DeleteRole,
    /// Deletes the API token with this identifier.
    RevokeToken,
    /// Lists the client certificate with this serial number as revoked.
    RevokeCertificate,
    /// Takes a serial number off that list.
    RestoreCertificate,
    /// Sets the key that signs auth tokens, given in hexadecimal, unless there is one.
    CreateTokenKey,
    /// Adds a key of the pseudonyms in legal holds, given in hexadecimal.
    AddHoldKey,
}

const ACTIONS: [(Change, &str); 11] = [
    (Change::CreateUser, "create user"),
    (Change::UpdateUser, "update user"),
    (Change::DeleteUser, "delete user"),
    (Change::CreateRole, "create role"),
    (Change::UpdateRole, "update role"),
    (Change::DeleteRole, "delete role"),
    (Change::RevokeToken, "revoke token"),
    (Change::RevokeCertificate, "revoke certificate"),
    (Change::RestoreCertificate, "restore certificate"),
    (Change::CreateTokenKey, "create token key"),
    (Change::AddHoldKey, "add hold key"),
];

impl Change {
    /// The words of the command that carries the change to the system shard.
    pub fn words(self, subject: Bytes, rules: Vec<Bytes>) -> impl Iterator<Item = Bytes> {
        let action = ACTIONS.iter().filter(move |(change, _)| *change == self).map(|(_, action)| *action);
        ["acl", "setuser"].into_iter().chain(action).map(Bytes::from).chain([subject]).chain(rules)
    }
}

/// Validates the name of a user.
///
/// # Errors
/// It contains a blank.
pub fn check_user_name(name: &[u8]) -> Result<(), Refused> {
    if has_blanks(name) { Err(Refused::Name) } else { Ok(()) }
}

/// A client's word as an error repeats it.
fn text(word: &[u8]) -> String {
    /// Characters of it.
    const SHOWN_MAX: usize = 128;
    stdx::escape(stdx::escape::prefix(word, SHOWN_MAX)).to_string()
}

impl Users {
    /// Carries out `ACL SETUSER` on the system shard: a [`Change`], or else [`Users::set`].
    ///
    /// # Errors
    /// Nothing was changed.
    pub fn execute(&mut self, name: &Bytes, rules: &[Bytes]) -> Result<(), Refused> {
        match (ACTIONS.iter().find(|(_, action)| name == action), rules) {
            (Some((change, _)), [subject, rules @ ..]) => {
                let Some(tenant) = rules.last().and_then(|rule| Tenant::of_rule(rule)) else {
                    return self.change(*change, subject, rules);
                };
                let mut after = self.clone();
                after.change(*change, subject, &rules[..rules.len() - 1])?;
                tenant.check_change(self, &after).map(|()| *self = after)
            }
            _ => self.set(name, rules),
        }
    }

    /// `ACL SETUSER`: changes a user by `rules`, or makes one.
    ///
    /// # Errors
    /// Nothing was changed.
    pub fn set(&mut self, name: &Bytes, rules: &[Bytes]) -> Result<(), Refused> {
        self.commit(|users| users.set_user(name, rules))
    }

    /// `ACL DELUSER`: removes users, and returns how many there were.
    ///
    /// # Errors
    /// Nothing was changed.
    pub fn delete(&mut self, names: &[Bytes]) -> Result<usize, Refused> {
        if names.iter().any(|name| name == DEFAULT_USER) {
            return Err(Refused::DefaultUser);
        }
        let gone = names.iter().filter(|name| self.by_name.remove(*name).is_some()).count();
        self.version += u64::from(gone > 0);
        self.link();
        Ok(gone)
    }

    /// Carries out a change of the admin API.
    ///
    /// # Errors
    /// Nothing was changed.
    pub fn change(&mut self, change: Change, subject: &Bytes, rules: &[Bytes]) -> Result<(), Refused> {
        let is_user = self.get(subject).is_some();
        let serial = || {
            let invalid = || Refused::Invalid(text(subject), InvalidRule::Serial);
            normalize_serial(&String::from_utf8_lossy(subject)).ok_or_else(invalid)
        };
        self.commit(|users| match change {
            Change::CreateUser if is_user => Err(Refused::Exists("user", text(subject))),
            Change::UpdateUser | Change::DeleteUser if !is_user => Err(Refused::NoUser(text(subject))),
            Change::CreateUser | Change::UpdateUser => users.set_user(subject, rules),
            Change::DeleteUser if subject == DEFAULT_USER => Err(Refused::DefaultUser),
            Change::DeleteUser => users.by_name.remove(subject).map(drop).ok_or_else(|| Refused::NoUser(text(subject))),
            Change::CreateRole => users.create_role(subject, rules),
            Change::UpdateRole => users.take_role(subject).and_then(|role| users.put_role(role, rules)),
            Change::DeleteRole => users.delete_role(subject),
            Change::RevokeToken => users.revoke_token(subject),
            Change::RevokeCertificate => serial().map(|serial| users.revoked.extend([serial])),
            Change::RestoreCertificate if users.revoked.remove(&serial()?) => Ok(()),
            Change::RestoreCertificate => Err(Refused::NotRevoked(text(subject))),
            Change::AddHoldKey => {
                users.add_hold_keys(crate::Digest::parse(subject).as_slice());
                Ok(())
            }
            Change::CreateTokenKey => {
                users.token_key = users.token_key.or(crate::Digest::parse(subject));
                Ok(())
            }
        })
    }

    /// Runs `edit` on the next version, and keeps that if it succeeds and fits.
    pub(crate) fn commit(&mut self, edit: impl FnOnce(&mut Users) -> Result<(), Refused>) -> Result<(), Refused> {
        let mut next = Users { version: self.version + 1, ..self.clone() };
        edit(&mut next)?;
        if next.encode().len() > USERS_BYTES_MAX {
            return Err(Refused::TooMany);
        }
        next.link();
        *self = next;
        Ok(())
    }

    fn set_user(&mut self, name: &Bytes, rules: &[Bytes]) -> Result<(), Refused> {
        check_user_name(name)?;
        let rules = merge_selectors(rules).map_err(|word| Refused::Parenthesis(text(&word)))?;
        let mut user = self.get(name).map_or_else(|| User::new(name.clone(), self.version), |user| (**user).clone());
        user.roles.clear();
        for rule in &rules {
            // A revocation with a misspelt name must not look like a success.
            if let Some(role) = rule.strip_prefix(b"-role=")
                && self.role(&String::from_utf8_lossy(role)).is_none()
            {
                return Err(Refused::NoRole(text(role)));
            }
            user.apply(rule).map_err(|why| Refused::Rule(shown_rule(rule), why))?;
        }
        if let Some(unknown) = user.role_names().find(|role| self.role(role).is_none()) {
            return Err(Refused::NoRole(unknown.to_owned()));
        }
        let mut written = Vec::new();
        user.encode(&mut written);
        if User::decode(&mut Reader::new(written.into())).as_ref() != Ok(&user) {
            return Err(Refused::Unwritable);
        }
        self.by_name.insert(name.clone(), Arc::new(user));
        Ok(())
    }

    fn create_role(&mut self, name: &[u8], rules: &[Bytes]) -> Result<(), Refused> {
        let name = role_name(name).map_err(|why| Refused::Invalid(text(name), why))?;
        if self.role(&name).is_some() {
            return Err(Refused::Exists("role", name));
        }
        self.put_role(Role::new(name), rules)
    }

    fn take_role(&mut self, name: &[u8]) -> Result<Role, Refused> {
        let known = String::from_utf8_lossy(name);
        match self.roles.remove(known.as_ref()) {
            Some(role) => Ok(Arc::unwrap_or_clone(role)),
            None if self.role(&known).is_some() => Err(Refused::BuiltIn(text(name))),
            None => Err(Refused::NoRole(text(name))),
        }
    }

    fn put_role(&mut self, mut role: Role, rules: &[Bytes]) -> Result<(), Refused> {
        for rule in merge_selectors(rules).map_err(|word| Refused::Parenthesis(text(&word)))? {
            role.apply(&rule, false).map_err(|why| Refused::Invalid(shown_rule(&rule), why))?;
        }
        if role.manages() && role.namespaces().is_none_or(|names| names.is_empty()) {
            return Err(Refused::ManageNeedsNames);
        }
        let mut read_back = Role::new(role.name.clone());
        if role.rules().iter().any(|rule| read_back.apply(rule, true).is_err()) || read_back != role {
            return Err(Refused::Unwritable);
        }
        self.roles.insert(role.name.clone(), Arc::new(role));
        Ok(())
    }

    fn delete_role(&mut self, name: &[u8]) -> Result<(), Refused> {
        let name = self.take_role(name)?.name;
        for user in self.by_name.values_mut().filter(|user| user.role_names.contains(&name)) {
            Arc::make_mut(user).role_names.remove(&name);
        }
        Ok(())
    }

    fn revoke_token(&mut self, id: &[u8]) -> Result<(), Refused> {
        let known = String::from_utf8_lossy(id);
        self.token(&known).ok_or_else(|| Refused::NoToken(text(id)))?;
        for user in self.by_name.values_mut().filter(|user| user.tokens.contains_key(known.as_ref())) {
            Arc::make_mut(user).tokens.remove(known.as_ref());
        }
        Ok(())
    }
}

/// A rule as an error repeats it, without any password or API token.
fn shown_rule(rule: &[u8]) -> String {
    let has_password = rule.starts_with(b"(") && rule.windows(2).any(|pair| matches!(pair, [b' ' | b'(', b'>' | b'<']));
    if has_password || crate::looks_like_token(rule) { "(redacted)".to_owned() } else { text(rule) }
}
