//! Users and roles, passwords and tokens.
//!
//! The shard checks permissions. This module does what is too slow for it or needs a clock: it hashes and compares passwords on
//! blocking threads, and expires auth tokens.

use super::audit::subjects;
use super::call::Call;
use super::status::{internal, of};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use command::{Auth, Coordinate, Right};
use etcd::Error;
use etcd::etcdserverpb::*;
use host::{clock, tasks};
use prost::Message;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::thread::available_parallelism;
use std::time::Duration;
use tokio::sync::Semaphore;
use tonic::Status;

/// bcrypt's cost, as etcd's: a password takes some 50 ms.
const HASH_COST: u32 = 10;
/// etcd's error for setting a password that is longer than the 72 bytes that bcrypt reads.
const PASSWORD_TOO_LONG: &str = "bcrypt: password length exceeds 72 bytes";
/// Length of the secret that signs tokens, in bytes.
const SECRET_BYTES: usize = 32;

/// Limits concurrent password hashing to half of the cores.
#[derive(Clone, Debug)]
pub struct Hashing(Arc<Semaphore>);

impl Default for Hashing {
    fn default() -> Hashing {
        let cores = available_parallelism().map_or(1, usize::from);
        Hashing(Arc::new(Semaphore::new(cores.div_ceil(2))))
    }
}

impl Hashing {
    /// Runs CPU-bound work on a blocking thread, once a permit is free.
    pub async fn run<T: Send + 'static>(
        &self,
        call: &Call,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let permit = tokio::time::timeout(call.api.node.config.timeouts.request, self.0.clone().acquire_owned());
        let permit = permit.await.map_err(|_| of(Error::TooManyRequests))?.map_err(|e| internal(&e))?;
        let work = move || {
            let done = work();
            drop(permit);
            done
        };
        Ok(tasks::blocking(work).await)
    }
}

/// The auth token to pass to the shard. An expired one becomes empty, so that it is refused like a wrong one.
pub fn unexpired(token: &[u8], lifetime: Duration) -> Bytes {
    let is_valid = |issued_s: u64| clock::wall().0 / 1000 < issued_s.saturating_add(lifetime.as_secs());
    let valid = access::Token::issued_s(token).is_some_and(is_valid);
    if valid { Bytes::copy_from_slice(token) } else { Bytes::new() }
}

type Answering<A> = Pin<Box<dyn Future<Output = Result<A, Status>> + Send>>;

/// Wraps a method so that it requires `right`.
fn guarded<Q, A, Fut>(
    right: Right,
    method: impl Fn(Call, Q) -> Fut + Clone + Send + Sync + 'static,
) -> impl Fn(Call, Q) -> Answering<A> + Clone + Send + Sync + 'static
where
    Q: Send + 'static,
    Fut: Future<Output = Result<A, Status>> + Send + 'static,
{
    move |call, request| {
        let (right, method) = (right.clone(), method.clone());
        Box::pin(async move {
            let is_admin_command = right == Right::Root;
            call.check(right).await?;
            let answer = method(call.clone(), request);
            if is_admin_command { call.audit_command(Vec::new(), answer).await } else { answer.await }
        })
    }
}

/// Wraps a method so that it requires the root role, and is audited.
pub fn root<Q, A, Fut>(
    method: impl Fn(Call, Q) -> Fut + Clone + Send + Sync + 'static,
) -> impl Fn(Call, Q) -> Answering<A> + Clone + Send + Sync + 'static
where
    Q: Send + 'static,
    Fut: Future<Output = Result<A, Status>> + Send + 'static,
{
    guarded(Right::Root, method)
}

/// Wraps a method so that it requires a login.
pub fn user<Q, A, Fut>(
    method: impl Fn(Call, Q) -> Fut + Clone + Send + Sync + 'static,
) -> impl Fn(Call, Q) -> Answering<A> + Clone + Send + Sync + 'static
where
    Q: Send + 'static,
    Fut: Future<Output = Result<A, Status>> + Send + 'static,
{
    guarded(Right::User, method)
}

/// Reads or changes the namespace's users and roles.
pub async fn ask<A: Message + Default>(call: &Call, request: Auth) -> Result<A, Status> {
    if request.is_read() || !call.api.node.gateway.audit.is_enabled() {
        return call.ask(Coordinate::Auth(request)).await;
    }
    // Refusals are recorded at a bounded rate, unlike commands.
    call.check(Right::Root).await?;
    call.audit_command(subjects(&request), call.ask(Coordinate::Auth(request))).await
}

pub async fn enable(call: Call, _: AuthEnableRequest) -> Result<AuthEnableResponse, Status> {
    let secret: [u8; SECRET_BYTES] = host::keys::random().map_err(|error| internal(&error))?;
    ask(&call, Auth::Enable { secret: Bytes::copy_from_slice(&secret) }).await
}

pub async fn disable(call: Call, _: AuthDisableRequest) -> Result<AuthDisableResponse, Status> {
    // The namespace's users would have every permission until their calls are refused.
    if call.api.node.config.auth.required {
        call.check(Right::Root).await?;
        return Err(Status::failed_precondition("Polder: authentication stays enabled while `auth.required` is set"));
    }
    ask(&call, Auth::Disable).await
}

pub async fn status(call: Call, _: AuthStatusRequest) -> Result<AuthStatusResponse, Status> {
    ask(&call, Auth::Status).await
}

/// The hash of a password. A client may send the hash itself instead, in base64. With neither, no password matches.
async fn hash(call: &Call, password: String, hashed: &str) -> Result<String, Status> {
    if password.is_empty() {
        let hash = STANDARD.decode(hashed).ok().and_then(|hash| String::from_utf8(hash).ok());
        let is_hash = |hash: &String| hash.is_empty() || hash.parse::<bcrypt::HashParts>().is_ok();
        return hash.filter(is_hash).ok_or_else(|| of(Error::AuthFailed));
    }
    let hash = call.api.port.hashing.run(call, move || bcrypt::non_truncating_hash(password, HASH_COST)).await?;
    hash.map_err(|_| Status::unknown(PASSWORD_TOO_LONG))
}

pub async fn user_add(call: Call, request: AuthUserAddRequest) -> Result<AuthUserAddResponse, Status> {
    // Checked first, so that only root can make this node hash a password.
    call.check(Right::Root).await?;
    let AuthUserAddRequest { name, password, options, hashed_password } = request;
    let hash = match options {
        Some(options) if options.no_password => None,
        _ => Some(hash(&call, password, &hashed_password).await?),
    };
    ask(&call, Auth::UserAdd { name, hash }).await
}

pub async fn user_change_password(
    call: Call,
    request: AuthUserChangePasswordRequest,
) -> Result<AuthUserChangePasswordResponse, Status> {
    call.check(Right::Root).await?;
    let AuthUserChangePasswordRequest { name, password, hashed_password } = request;
    let hash = hash(&call, password, &hashed_password).await?;
    ask(&call, Auth::UserChangePassword { name, hash }).await
}

pub async fn user_get(call: Call, request: AuthUserGetRequest) -> Result<AuthUserGetResponse, Status> {
    ask(&call, Auth::UserGet(request.name)).await
}

pub async fn user_list(call: Call, _: AuthUserListRequest) -> Result<AuthUserListResponse, Status> {
    ask(&call, Auth::UserList).await
}

pub async fn user_delete(call: Call, request: AuthUserDeleteRequest) -> Result<AuthUserDeleteResponse, Status> {
    ask(&call, Auth::UserDelete(request.name)).await
}

pub async fn user_grant_role(
    call: Call,
    request: AuthUserGrantRoleRequest,
) -> Result<AuthUserGrantRoleResponse, Status> {
    ask(&call, Auth::UserGrantRole { name: request.user, role: request.role }).await
}

pub async fn user_revoke_role(
    call: Call,
    request: AuthUserRevokeRoleRequest,
) -> Result<AuthUserRevokeRoleResponse, Status> {
    ask(&call, Auth::UserRevokeRole { name: request.name, role: request.role }).await
}

pub async fn role_add(call: Call, request: AuthRoleAddRequest) -> Result<AuthRoleAddResponse, Status> {
    ask(&call, Auth::RoleAdd(request.name)).await
}

pub async fn role_get(call: Call, request: AuthRoleGetRequest) -> Result<AuthRoleGetResponse, Status> {
    ask(&call, Auth::RoleGet(request.role)).await
}

pub async fn role_list(call: Call, _: AuthRoleListRequest) -> Result<AuthRoleListResponse, Status> {
    ask(&call, Auth::RoleList).await
}

pub async fn role_delete(call: Call, request: AuthRoleDeleteRequest) -> Result<AuthRoleDeleteResponse, Status> {
    ask(&call, Auth::RoleDelete(request.role)).await
}

pub async fn role_grant_permission(
    call: Call,
    request: AuthRoleGrantPermissionRequest,
) -> Result<AuthRoleGrantPermissionResponse, Status> {
    let permission = request.perm.ok_or_else(|| of(Error::PermissionNotGiven))?;
    ask(&call, Auth::RoleGrantPermission { role: request.name, permission }).await
}

pub async fn role_revoke_permission(
    call: Call,
    request: AuthRoleRevokePermissionRequest,
) -> Result<AuthRoleRevokePermissionResponse, Status> {
    let AuthRoleRevokePermissionRequest { role, key, range_end } = request;
    ask(&call, Auth::RoleRevokePermission { role, key, range_end }).await
}
