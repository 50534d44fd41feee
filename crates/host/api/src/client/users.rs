//! The client's calls about users, roles, API tokens and revoked certificates.

use super::{Client, Result, decode, encode};
use crate::{
    ApiTokenList, ChangePassword, CreateApiToken, CreateRole, CreateUser, NewApiToken, Operation, RevokeCertificate,
    RevokedCertificates, Role, RoleList, UpdateRole, UpdateUser, User, UserList, WhoAmI,
};

/// The calls about users, roles, API tokens and revoked certificates.
#[derive(Clone, Copy, Debug)]
pub struct AccessClient<'a>(pub(super) &'a Client);

impl AccessClient<'_> {
    /// The users that were made through etcd's auth API.
    pub fn etcd_users(&self) -> Result<crate::EtcdUserList> {
        decode(&self.0.call_namespaces(Operation::ListEtcdUsers, "", None)?)
    }

    /// Who the credentials belong to.
    pub fn whoami(&self) -> Result<WhoAmI> {
        decode(&self.0.call_namespaces(Operation::WhoAmI, "", None)?)
    }

    /// Replaces the caller's password.
    pub fn change_password(&self, request: &ChangePassword) -> Result<()> {
        self.0.call_namespaces(Operation::ChangePassword, "", Some(&encode(request))).map(drop)
    }

    /// All stored users.
    pub fn users(&self) -> Result<UserList> {
        decode(&self.0.call_namespaces(Operation::ListUsers, "", None)?)
    }

    /// One user.
    pub fn user(&self, name: &str) -> Result<User> {
        decode(&self.0.call_namespaces(Operation::GetUser, name, None)?)
    }

    /// Creates a user.
    pub fn create_user(&self, request: &CreateUser) -> Result<User> {
        decode(&self.0.call_namespaces(Operation::CreateUser, "", Some(&encode(request)))?)
    }

    /// Changes a user.
    pub fn update_user(&self, name: &str, request: &UpdateUser) -> Result<User> {
        decode(&self.0.call_namespaces(Operation::UpdateUser, name, Some(&encode(request)))?)
    }

    /// Deletes a user with its API tokens.
    pub fn delete_user(&self, name: &str) -> Result<()> {
        self.0.call_namespaces(Operation::DeleteUser, name, None).map(drop)
    }

    /// All roles.
    pub fn roles(&self) -> Result<RoleList> {
        decode(&self.0.call_namespaces(Operation::ListRoles, "", None)?)
    }

    /// One role.
    pub fn role(&self, name: &str) -> Result<Role> {
        decode(&self.0.call_namespaces(Operation::GetRole, name, None)?)
    }

    /// Creates a role.
    pub fn create_role(&self, request: &CreateRole) -> Result<Role> {
        decode(&self.0.call_namespaces(Operation::CreateRole, "", Some(&encode(request)))?)
    }

    /// Changes a role.
    pub fn update_role(&self, name: &str, request: &UpdateRole) -> Result<Role> {
        decode(&self.0.call_namespaces(Operation::UpdateRole, name, Some(&encode(request)))?)
    }

    /// Deletes a role, and takes it from its holders.
    pub fn delete_role(&self, name: &str) -> Result<()> {
        self.0.call_namespaces(Operation::DeleteRole, name, None).map(drop)
    }

    /// All API tokens.
    pub fn api_tokens(&self) -> Result<ApiTokenList> {
        decode(&self.0.call_namespaces(Operation::ListApiTokens, "", None)?)
    }

    /// Creates an API token.
    pub fn create_api_token(&self, request: &CreateApiToken) -> Result<NewApiToken> {
        decode(&self.0.call_namespaces(Operation::CreateApiToken, "", Some(&encode(request)))?)
    }

    /// Revokes an API token.
    pub fn revoke_api_token(&self, id: &str) -> Result<()> {
        self.0.call_namespaces(Operation::RevokeApiToken, id, None).map(drop)
    }

    /// The revoked client certificates.
    pub fn revoked_certificates(&self) -> Result<RevokedCertificates> {
        decode(&self.0.call_namespaces(Operation::ListRevokedCertificates, "", None)?)
    }

    /// Revokes a client certificate.
    pub fn revoke_certificate(&self, serial: &str) -> Result<()> {
        let body = encode(&RevokeCertificate { serial: serial.to_owned() });
        self.0.call_namespaces(Operation::RevokeCertificate, "", Some(&body)).map(drop)
    }

    /// Undoes the revocation of a client certificate.
    pub fn restore_certificate(&self, serial: &str) -> Result<()> {
        self.0.call_namespaces(Operation::RestoreCertificate, serial, None).map(drop)
    }
}
