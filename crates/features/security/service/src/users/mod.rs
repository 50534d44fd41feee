//! Users, roles, API tokens and revoked certificates in the admin API.
//!
//! Passwords and tokens are hashed on this node, so that no secret reaches the log or a peer. A change is answered once it is
//! committed and has been sent to the reachable nodes.

mod rules;
mod views;

use access::{ApiToken, Change, Proof, ROOT_USER, Refused, Users};
use api::{
    Access, ChangePassword, CreateApiToken, CreateRole, CreateUser, Error, ErrorCode, NewApiToken, Operation,
    RevokeCertificate, Secret, UpdateRole, parse_body,
};
use bytes::Bytes;
use cluster::{Feature, Refusal, Work};
use command::{Command, Fault, Reply};
use host::admin::access::Caller;
use host::admin::handlers::invalid;
use host::control::commands::unavailable;
use host::{Node, clock};
use serde::Serialize;
use serde_json::Value;
use std::sync::Arc;
use stdx::{ShardId, WallMs};

pub use views::whoami;

/// The operations of [`execute`].
pub const OPERATIONS: &[Operation] = {
    use Operation::*;
    &[
        ChangePassword,
        ListUsers,
        CreateUser,
        GetUser,
        UpdateUser,
        DeleteUser,
        ListRoles,
        CreateRole,
        GetRole,
        UpdateRole,
        DeleteRole,
        ListApiTokens,
        CreateApiToken,
        RevokeApiToken,
        ListRevokedCertificates,
        RevokeCertificate,
        RestoreCertificate,
    ]
};

/// Carries out one of this module's operations. `None` is an empty body.
pub async fn execute(
    node: &Arc<Node>,
    caller: &Caller,
    operation: Operation,
    name: &str,
    body: &[u8],
) -> Result<Option<Value>, Error> {
    // This node may have missed the change that revoked the caller, or gave the default user a password.
    let users = node.refresh_users().await.ok_or_else(|| unavailable(Fault::NoLeader))?;
    caller.refreshed(node).require(operation.access())?;
    let change = |change| commit(node, change, name, Vec::new());
    match operation {
        Operation::ChangePassword => change_password(node, caller, parse_body(body)?).await.map(|()| None),
        Operation::ListUsers => Ok(json(&views::users(&users))),
        Operation::GetUser => Ok(json(&views::user(&users, name)?)),
        Operation::CreateUser => create_user(node, parse_body(body)?).await,
        Operation::UpdateUser => {
            views::user(&users, name)?;
            let rules = rules::of_user(node, parse_body(body)?).await?;
            Ok(json(&views::user(&*commit(node, Change::UpdateUser, name, rules).await?, name)?))
        }
        Operation::DeleteUser => change(Change::DeleteUser).await.map(|_| None),
        Operation::ListRoles => Ok(json(&views::roles(&users))),
        Operation::GetRole => Ok(json(&views::role(&users, name)?)),
        Operation::CreateRole => create_role(node, parse_body(body)?).await,
        Operation::UpdateRole => {
            let rules = rules::of_role(parse_body(body)?)?;
            Ok(json(&views::role(&*commit(node, Change::UpdateRole, name, rules).await?, name)?))
        }
        Operation::DeleteRole => change(Change::DeleteRole).await.map(|_| None),
        Operation::ListApiTokens => Ok(json(&views::tokens(&users))),
        Operation::CreateApiToken => Ok(json(&create_token(node, &users, parse_body(body)?).await?)),
        Operation::RevokeApiToken if access::looks_like_token(name.as_bytes()) => {
            Err(invalid("name a token by its identifier, the 16 digits after polder_api_"))
        }
        Operation::RevokeApiToken => change(Change::RevokeToken).await.map(|_| None),
        Operation::ListRevokedCertificates => Ok(json(&views::revoked(&users))),
        Operation::RevokeCertificate => {
            let RevokeCertificate { serial } = parse_body(body)?;
            commit(node, Change::RevokeCertificate, &serial, Vec::new()).await.map(|_| None)
        }
        Operation::RestoreCertificate => change(Change::RestoreCertificate).await.map(|_| None),
        _ => Err(Error::new(ErrorCode::Internal, format!("{operation:?} is not about users"))),
    }
}

fn json(body: &impl Serialize) -> Option<Value> {
    Some(serde_json::to_value(body).expect("numbers, strings and lists always have a JSON form"))
}

async fn create_user(node: &Arc<Node>, request: CreateUser) -> Result<Option<Value>, Error> {
    let CreateUser { name, password, roles } = request;
    rules::check_new_name(&name)?;
    let settings = api::UpdateUser { enabled: Some(true), password, grant: roles, ..Default::default() };
    let users = commit(node, Change::CreateUser, &name, rules::of_user(node, settings).await?).await?;
    Ok(json(&views::user(&users, &name)?))
}

/// Only a caller that has just given its password may choose another: a token or certificate must not outlive its revocation that way.
async fn change_password(node: &Arc<Node>, caller: &Caller, request: ChangePassword) -> Result<(), Error> {
    caller.require(Access::Login)?;
    let Some(identity) = caller.identity.as_ref().filter(|identity| identity.proof == Proof::Password) else {
        let why = "changing your own password needs a login with the current one; root's is in auth.root_password_file";
        return Err(Error::new(ErrorCode::PermissionDenied, why));
    };
    let rules =
        rules::of_user(node, api::UpdateUser { password: Some(request.password), ..Default::default() }).await?;
    commit_as(node, Change::UpdateUser, identity.name.clone(), rules).await.map(drop)
}

async fn create_role(node: &Arc<Node>, request: CreateRole) -> Result<Option<Value>, Error> {
    let CreateRole { name, rights, namespaces, rules } = request;
    if namespaces.is_empty() && !rules.is_empty() {
        return Err(invalid("`namespaces`: rules hold only in the role's namespaces; name some, or * for all"));
    }
    let rules = rules::of_role(UpdateRole { rights: Some(rights), namespaces: Some(namespaces), rules: Some(rules) })?;
    Ok(json(&views::role(&*commit(node, Change::CreateRole, &name, rules).await?, &name)?))
}

async fn create_token(node: &Arc<Node>, users: &Users, request: CreateApiToken) -> Result<NewApiToken, Error> {
    let CreateApiToken { user, label, ttl_ms } = request;
    if ttl_ms == Some(0) {
        return Err(invalid("`ttl_ms`: it is zero; leave it out for a token that does not expire"));
    }
    views::user(users, &user)?;
    let random = host::keys::random().map_err(|error| Error::new(ErrorCode::Internal, error.to_string()))?;
    let now = clock::wall();
    let expires = ttl_ms.map(|ttl_ms| WallMs(now.0.saturating_add(ttl_ms)));
    let (token, text) =
        ApiToken::issue(&random, &label, now, expires).map_err(|why| invalid(format!("`label`: {why}")))?;
    commit(node, Change::UpdateUser, &user, vec![token.rule()]).await?;
    Ok(NewApiToken { token: Secret(text), stored: views::token(&user, &token) })
}

async fn commit(node: &Arc<Node>, change: Change, subject: &str, rules: Vec<String>) -> Result<Arc<Users>, Error> {
    commit_as(node, change, Bytes::copy_from_slice(subject.as_bytes()), rules).await
}

/// Commits a change, and returns the users after it.
async fn commit_as(node: &Arc<Node>, change: Change, subject: Bytes, rules: Vec<String>) -> Result<Arc<Users>, Error> {
    if !node.shared.table().map.cluster_version.allows(Feature::Identity) {
        return Err((&Refusal::NotYet(Feature::Identity)).into());
    }
    let words = change.words(subject, rules.into_iter().map(Bytes::from).collect());
    let command = Command::parse(words.collect()).map_err(|_| invalid("the change has too many rules"))?;
    let request = node.gateway.own_request(ShardId::SYSTEM, Work::Single(command));
    let users = match node.call_system(request).await.map_err(unavailable)? {
        Reply::Error(line) => return Err(refusal(&line)),
        reply => host::users_in(&reply).map(Arc::new),
    };
    let users = users.ok_or_else(|| Error::new(ErrorCode::OutcomeUnknown, "the leader's answer cannot be read"))?;
    node.spread_users(&users).await;
    Ok(users)
}

/// The error for a [`Refused`], which arrives from the leader as text.
fn refusal(line: &str) -> Error {
    let (prefix, message) = line.split_once(' ').unwrap_or(("", line));
    let code = match prefix {
        "NOUSER" if line == Refused::NoUser(String::from_utf8_lossy(ROOT_USER).into()).to_string() => {
            let why = "root is built in: it logs in by certificate or by auth.root_password_file, and cannot be \
                       changed or have API tokens; create a user with the role admin";
            return Error::new(ErrorCode::UserNotFound, why);
        }
        "NOUSER" => ErrorCode::UserNotFound,
        "NOROLE" => ErrorCode::RoleNotFound,
        "NOTOKEN" | "NOTREVOKED" => ErrorCode::CredentialNotFound,
        "EXISTS" => ErrorCode::NameTaken,
        "BUILTIN" => ErrorCode::Conflict,
        _ if line == Refused::DefaultUser.to_string() => ErrorCode::Conflict,
        _ if line == Refused::TooMany.to_string() => ErrorCode::LimitExceeded,
        _ => ErrorCode::InvalidArgument,
    };
    Error::new(code, message.replacen("Error in ACL SETUSER modifier ", "", 1))
}
