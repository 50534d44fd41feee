//! The client's calls about the sessions of an application's users.

use super::{Client, Result, decode, encode};
use crate::{
    CreateUserSession, InspectUserSession, IssuedUserSession, Operation, RevokeAllUserSessions, RevokeUserSession,
    RevokedUserSessions, UserSessionPage, UserSessionQuery, UserSessionWithData,
};

/// The calls about the sessions of an application's users.
#[derive(Clone, Copy, Debug)]
pub struct UserSessionClient<'a>(pub(super) &'a Client);

impl UserSessionClient<'_> {
    /// Creates a session.
    pub fn create(&self, request: &CreateUserSession) -> Result<IssuedUserSession> {
        decode(&self.0.call_namespaces(Operation::CreateUserSession, "", Some(&encode(request)))?)
    }

    /// A session and its data, by handle.
    pub fn inspect(&self, request: &InspectUserSession) -> Result<UserSessionWithData> {
        decode(&self.0.call_namespaces(Operation::InspectUserSession, "", Some(&encode(request)))?)
    }

    /// A page of sessions.
    pub fn list(&self, query: &UserSessionQuery) -> Result<UserSessionPage> {
        decode(&self.0.call_namespaces(Operation::ListUserSessions, "", Some(&encode(query)))?)
    }

    /// Revokes one session.
    pub fn revoke(&self, request: &RevokeUserSession) -> Result<RevokedUserSessions> {
        decode(&self.0.call_namespaces(Operation::RevokeUserSession, "", Some(&encode(request)))?)
    }

    /// Revokes a user's sessions.
    pub fn revoke_all(&self, request: &RevokeAllUserSessions) -> Result<RevokedUserSessions> {
        decode(&self.0.call_namespaces(Operation::RevokeAllUserSessions, "", Some(&encode(request)))?)
    }
}
