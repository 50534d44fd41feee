//! Users, roles, API tokens and revoked certificates in the admin API.
//!
//! Passwords and tokens are hashed on this node, so that no secret reaches the log or a peer. A change is answered once it is
//! committed and has been sent to the reachable nodes. The change of a tenant's admin carries its namespaces, and the system shard
//! confines it to those. The credentials that it issues are confined to them too.

pub mod etcd_users;
mod rules;
mod views;

use access::{ApiToken, Change, Proof, ROOT_USER, Refused, Tenant, Users};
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

use views::Views;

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
    let caller = caller.refreshed(node);
    caller.authorize(operation.access(), Some(operation))?;
    let (scope, map) = (caller.scope(operation), node.shared.table().map.clone());
    let registries = &node.config.registry.namespaces;
    let editor = Editor { node, views: Views { users, map: &map, registries, tenant: scope.tenant() } };
    let (views, change) = (&editor.views, async |change| editor.commit(change, name, Vec::new()).await.map(|_| None));
    match operation {
        Operation::ChangePassword => change_password(node, &caller, parse_body(body)?).await.map(|()| None),
        Operation::ListUsers => Ok(json(&views.users())),
        Operation::GetUser => Ok(json(&views.user(name)?)),
        Operation::CreateUser => Ok(json(&editor.create_user(parse_body(body)?).await?)),
        Operation::UpdateUser => {
            views.stored_user(name)?;
            Ok(json(&editor.set_user(Change::UpdateUser, name, parse_body(body)?).await?))
        }
        Operation::DeleteUser => {
            views.stored_user(name)?;
            change(Change::DeleteUser).await
        }
        Operation::ListRoles => Ok(json(&views.roles())),
        Operation::GetRole => Ok(json(&views.role(name)?)),
        Operation::CreateRole => Ok(json(&editor.create_role(parse_body(body)?).await?)),
        Operation::UpdateRole => {
            let rules = rules::of_role(parse_body(body)?)?;
            views.role(name)?;
            Ok(json(&editor.commit(Change::UpdateRole, name, rules).await?.role(name)?))
        }
        Operation::DeleteRole => {
            views.role(name)?;
            change(Change::DeleteRole).await
        }
        Operation::ListApiTokens => Ok(json(&views.tokens())),
        Operation::CreateApiToken => Ok(json(&editor.create_token(parse_body(body)?).await?)),
        Operation::RevokeApiToken if access::looks_like_token(name.as_bytes()) => {
            Err(invalid("name a token by its identifier, the 16 digits after polder_api_"))
        }
        Operation::RevokeApiToken => {
            views.require_token(name)?;
            change(Change::RevokeToken).await
        }
        Operation::ListRevokedCertificates => Ok(json(&views::revoked(&views.users))),
        Operation::RevokeCertificate => {
            let RevokeCertificate { serial } = parse_body(body)?;
            editor.commit(Change::RevokeCertificate, &serial, Vec::new()).await.map(|_| None)
        }
        Operation::RestoreCertificate => change(Change::RestoreCertificate).await,
        _ => Err(Error::new(ErrorCode::Internal, format!("{operation:?} is not about users"))),
    }
}

fn json(body: &impl Serialize) -> Option<Value> {
    Some(serde_json::to_value(body).expect("numbers, strings and lists always have a JSON form"))
}

/// Makes changes on behalf of a caller.
struct Editor<'a> {
    node: &'a Arc<Node>,
    /// What the caller sees before them.
    views: Views<'a>,
}

impl<'a> Editor<'a> {
    /// The tenant to which new credentials are confined.
    fn issuer(&self) -> Option<&'a Tenant> {
        self.views.tenant.filter(|_| self.views.map.cluster_version.allows(Feature::ConfinedCredentials))
    }

    async fn create_user(&self, request: CreateUser) -> Result<api::User, Error> {
        let CreateUser { name, password, roles, home } = request;
        rules::check_new_name(&name)?;
        let settings = api::UpdateUser { enabled: Some(true), password, grant: roles, home, ..Default::default() };
        self.set_user(Change::CreateUser, &name, settings).await
    }

    async fn set_user(&self, change: Change, name: &str, request: api::UpdateUser) -> Result<api::User, Error> {
        let mut anchor = None;
        if let Some(tenant) = self.views.tenant {
            request.grant.iter().chain(&request.revoke).try_for_each(|role| self.views.role(role).map(drop))?;
            // A user without roles stays the tenant's by a namespace of its own, in which it has no permissions.
            let stored = self.views.stored_user(name).ok();
            let has_own = stored.and_then(access::User::own_namespaces).is_some_and(|mut own| own.next().is_some());
            let kept = stored.into_iter().flat_map(access::User::role_names).map(str::to_owned);
            let has_role = kept.chain(request.grant.clone()).any(|role| !request.revoke.contains(&role));
            anchor = tenant.namespaces.first().filter(|_| !has_own && !has_role && request.home.is_none());
        }
        let mut rules = rules::of_user(self.node, request, self.issuer()).await?;
        rules.extend(anchor.map(|namespace| format!("namespaces={namespace}")));
        self.commit(change, name, rules).await?.user(name)
    }

    async fn create_role(
        &self,
        CreateRole { name, rights, namespaces, rules }: CreateRole,
    ) -> Result<api::Role, Error> {
        if namespaces.is_empty() && !rules.is_empty() {
            return Err(invalid("`namespaces`: rules hold only in the role's namespaces; name some, or * for all"));
        }
        let rules =
            rules::of_role(UpdateRole { rights: Some(rights), namespaces: Some(namespaces), rules: Some(rules) })?;
        self.commit(Change::CreateRole, &name, rules).await?.role(&name)
    }

    async fn create_token(&self, CreateApiToken { user, label, ttl_ms }: CreateApiToken) -> Result<NewApiToken, Error> {
        if ttl_ms == Some(0) {
            return Err(invalid("`ttl_ms`: it is zero; leave it out for a token that does not expire"));
        }
        self.views.stored_user(&user)?;
        let random = host::keys::random().map_err(|error| Error::new(ErrorCode::Internal, error.to_string()))?;
        let now = clock::wall();
        let expires = ttl_ms.map(|ttl_ms| WallMs(now.0.saturating_add(ttl_ms)));
        let (mut token, text) =
            ApiToken::issue(&random, &label, now, expires).map_err(|why| invalid(format!("`label`: {why}")))?;
        token.tenant = self.issuer().cloned();
        self.commit(Change::UpdateUser, &user, vec![token.rule()]).await?;
        Ok(NewApiToken { token: Secret(text), stored: views::token(&user, &token) })
    }

    /// Commits a change, and returns what the caller sees after it.
    async fn commit(&self, change: Change, subject: &str, mut rules: Vec<String>) -> Result<Views<'a>, Error> {
        let needs_upgrade =
            |rule: &String| rule == "resethome" || (rule.starts_with("rights=") && rule.contains("manage"));
        if rules.iter().any(needs_upgrade) && !self.views.map.cluster_version.allows(Feature::TenantAdmins) {
            return Err((&Refusal::NotYet(Feature::TenantAdmins)).into());
        }
        rules.extend(self.views.tenant.map(Tenant::confining_rule));
        let users = commit(self.node, change, Bytes::copy_from_slice(subject.as_bytes()), rules).await?;
        Ok(Views { users, ..self.views })
    }
}

/// Only a caller that has just given its password may choose another: a token or certificate must not outlive its revocation that way.
///
/// A confined password replaces only those with the same confinement, and passes that on.
async fn change_password(node: &Arc<Node>, caller: &Caller, request: ChangePassword) -> Result<(), Error> {
    caller.require(Access::Login)?;
    let Some(identity) = caller.identity.as_ref().filter(|identity| identity.proof == Proof::Password) else {
        let why = "changing your own password needs a login with the current one; root's is in auth.root_password_file";
        return Err(Error::new(ErrorCode::PermissionDenied, why));
    };
    let tenant = identity.tenant.as_ref();
    let confined = caller.user.iter().flat_map(|user| user.confined_passwords());
    let mut rules =
        Vec::from_iter(confined.filter(|(_, own)| Some(*own) == tenant).map(|(hash, _)| format!("!{hash}")));
    let (password, keep_passwords) = (Some(request.password), Some(tenant.is_some()));
    rules.extend(
        rules::of_user(node, api::UpdateUser { password, keep_passwords, ..Default::default() }, tenant).await?,
    );
    commit(node, Change::UpdateUser, identity.name.clone(), rules).await.map(drop)
}

/// Commits a change, and returns the users after it.
async fn commit(node: &Arc<Node>, change: Change, subject: Bytes, rules: Vec<String>) -> Result<Arc<Users>, Error> {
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
        "NOPERM" => ErrorCode::PermissionDenied,
        _ if line == Refused::TenantFull.to_string() => ErrorCode::LimitExceeded,
        _ if line == Refused::DefaultUser.to_string() => ErrorCode::Conflict,
        _ if line == Refused::TooMany.to_string() => ErrorCode::LimitExceeded,
        _ => ErrorCode::InvalidArgument,
    };
    Error::new(code, message.replacen("Error in ACL SETUSER modifier ", "", 1))
}
