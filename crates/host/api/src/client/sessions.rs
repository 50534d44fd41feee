//! The client's calls about the sessions of an application's users.

use super::{Client, Result, decode, encode};
use crate::{
    CreateUserSession, InspectUserSession, IssuedUserSession, Operation, RevokeAllUserSessions, RevokeUserSession,
    RevokedUserSessions, UserSessionPage, UserSessionQuery, UserSessionWithData,
};

impl Client {
    /// Creates a session.
    pub fn create_user_session(&self, request: &CreateUserSession) -> Result<IssuedUserSession> {
        decode(&self.call_namespaces(Operation::CreateUserSession, "", Some(&encode(request)))?)
    }

    /// A session and its data, by handle.
    pub fn inspect_user_session(&self, request: &InspectUserSession) -> Result<UserSessionWithData> {
        decode(&self.call_namespaces(Operation::InspectUserSession, "", Some(&encode(request)))?)
    }

    /// A page of sessions.
    pub fn list_user_sessions(&self, query: &UserSessionQuery) -> Result<UserSessionPage> {
        decode(&self.call_namespaces(Operation::ListUserSessions, "", Some(&encode(query)))?)
    }

    /// Revokes one session.
    pub fn revoke_user_session(&self, request: &RevokeUserSession) -> Result<RevokedUserSessions> {
        decode(&self.call_namespaces(Operation::RevokeUserSession, "", Some(&encode(request)))?)
    }

    /// Revokes a user's sessions.
    pub fn revoke_all_user_sessions(&self, request: &RevokeAllUserSessions) -> Result<RevokedUserSessions> {
        decode(&self.call_namespaces(Operation::RevokeAllUserSessions, "", Some(&encode(request)))?)
    }
}
