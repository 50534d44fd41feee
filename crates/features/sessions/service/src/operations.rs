//! Each operation: its body as arguments of the store, and the result as its answer.

use super::guard::Guard;
use super::{Stores, failure};
use api::{
    ChangedUserSession, CreateUserSession, Error, ErrorCode, InspectUserSession, IssuedUserSession, OnSessionLimit,
    ReadUserSession, RevokeAllUserSessions, RevokeUserSession, RevokedUserSessions, RotateUserSession, Secret,
    SessionData, TouchUserSession, UpdateUserSession, UserSession, UserSessionPage, UserSessionQuery,
    UserSessionWithData,
};
use bytes::Bytes;
use host::admin::handlers::invalid;
use sessions::{
    Access, Authorizer as _, Cap, Handle, Issued, NewSession, Overflow, Scope, Session, SessionId, Sessions,
};
use std::time::Duration;

const IDLE_TIMEOUT_DEFAULT: Duration = Duration::from_mins(30);
const ABSOLUTE_TIMEOUT_DEFAULT: Duration = Duration::from_hours(24);
const PAGE_DEFAULT: u32 = 100;

pub async fn create(stores: &Stores, guard: &Guard, call: CreateUserSession) -> Result<IssuedUserSession, Error> {
    let idle_timeout = call.idle_timeout_seconds.map_or(IDLE_TIMEOUT_DEFAULT, Duration::from_secs);
    let absolute_timeout = call.absolute_timeout_seconds.map(Duration::from_secs);
    let new = NewSession {
        user: call.user,
        label: call.label,
        data: encode(call.data),
        idle_timeout,
        absolute_timeout: absolute_timeout.unwrap_or(ABSOLUTE_TIMEOUT_DEFAULT.max(idle_timeout)),
        cap: cap(call.max_sessions, call.on_limit),
    };
    // A request that is refused must not create the namespace.
    new.check().map_err(failure)?;
    guard.authorize(Scope::User(new.user.as_deref().unwrap_or_default()), Access::Write).map_err(failure)?;
    let store = stores.find_or_create(&guard.permit).await?;
    let _permit = stores.login_permit(new.cap.is_some()).await;
    store.create(guard, new).await.map(issued).map_err(failure)
}

pub async fn read(stores: &Stores, guard: &Guard, call: ReadUserSession) -> Result<UserSessionWithData, Error> {
    let (store, id) = locate(stores, guard, &call.id).await?;
    let found = if call.touch == Some(false) { store.read(guard, &id).await } else { store.touch(guard, &id).await };
    with_data(found.map_err(failure)?)
}

pub async fn touch(stores: &Stores, guard: &Guard, call: TouchUserSession) -> Result<ChangedUserSession, Error> {
    let (store, id) = locate(stores, guard, &call.id).await?;
    let (session, _) = store.touch(guard, &id).await.map_err(failure)?;
    Ok(ChangedUserSession { session: describe(session) })
}

pub async fn update(stores: &Stores, guard: &Guard, call: UpdateUserSession) -> Result<ChangedUserSession, Error> {
    let (store, id) = locate(stores, guard, &call.id).await?;
    let session = store.update(guard, &id, encode(call.data), call.if_version).await.map_err(failure)?;
    Ok(ChangedUserSession { session: describe(session) })
}

pub async fn rotate(stores: &Stores, guard: &Guard, call: RotateUserSession) -> Result<IssuedUserSession, Error> {
    if call.user.is_none() && call.max_sessions.is_some() {
        return Err(invalid("`max_sessions` needs `user`"));
    }
    let (store, id) = locate(stores, guard, &call.id).await?;
    let _permit = stores.login_permit(call.max_sessions.is_some()).await;
    let rotated = match &call.user {
        Some(user) => store.rotate_to(guard, &id, user, cap(call.max_sessions, call.on_limit)).await,
        None => store.rotate(guard, &id).await,
    };
    rotated.map(issued).map_err(failure)
}

pub async fn inspect(stores: &Stores, guard: &Guard, call: InspectUserSession) -> Result<UserSessionWithData, Error> {
    let handle = parse_handle("handle", &call.handle)?;
    let store = stores.find(&guard.permit).await?.ok_or_else(not_found)?;
    with_data(store.inspect(guard, handle).await.map_err(failure)?)
}

pub async fn list(stores: &Stores, guard: &Guard, call: UserSessionQuery) -> Result<UserSessionPage, Error> {
    let (user, limit) = (call.user.as_deref(), call.limit.unwrap_or(PAGE_DEFAULT));
    let after = call.after.map(|after| parse_handle("after", &after)).transpose()?;
    sessions::check_listing(user, limit).map_err(failure)?;
    guard.authorize(user.map_or(Scope::All, Scope::User), Access::Read).map_err(failure)?;
    let Some(store) = stores.find(&guard.permit).await? else { return Ok(UserSessionPage::default()) };
    let listing = store.list(guard, user, after, limit).await.map_err(failure)?;
    let sessions = listing.sessions.into_iter().map(describe).collect();
    Ok(UserSessionPage { sessions, next: listing.next.map(|next| next.to_string()) })
}

pub async fn revoke(stores: &Stores, guard: &Guard, call: RevokeUserSession) -> Result<RevokedUserSessions, Error> {
    let existed = match (call.id.map(|id| SessionId::parse(&id.0)), call.handle) {
        (Some(None), None) => Ok(false),
        (Some(Some(id)), None) => stores.find_or_create(&guard.permit).await?.revoke(guard, &id).await,
        (None, Some(handle)) => {
            let handle = parse_handle("handle", &handle)?;
            stores.find_or_create(&guard.permit).await?.revoke_handle(guard, handle).await
        }
        _ => return Err(invalid("give either `id` or `handle`")),
    };
    Ok(RevokedUserSessions { revoked: existed.map_err(failure)?.into() })
}

pub async fn revoke_all(
    stores: &Stores,
    guard: &Guard,
    call: RevokeAllUserSessions,
) -> Result<RevokedUserSessions, Error> {
    let except = call.except.map(|except| parse_handle("except", &except)).transpose()?;
    sessions::check_user(&call.user).map_err(failure)?;
    guard.authorize(Scope::User(&call.user), Access::Write).map_err(failure)?;
    let store = stores.find_or_create(&guard.permit).await?;
    Ok(RevokedUserSessions { revoked: store.revoke_all(guard, &call.user, except).await.map_err(failure)? })
}

/// Ids come from cookies, so a malformed one is treated like an unknown one.
async fn locate(stores: &Stores, guard: &Guard, id: &Secret) -> Result<(Sessions, SessionId), Error> {
    stores.find(&guard.permit).await?.zip(SessionId::parse(&id.0)).ok_or_else(not_found)
}

fn not_found() -> Error {
    failure(sessions::Error::NotFound)
}

/// The message does not quote the text, which may be an id in the wrong field.
fn parse_handle(field: &str, text: &str) -> Result<Handle, Error> {
    Handle::parse(text).ok_or_else(|| invalid(format!("`{field}` must be 32 hexadecimal digits")))
}

fn cap(max: Option<u32>, on_limit: OnSessionLimit) -> Option<Cap> {
    let overflow = match on_limit {
        OnSessionLimit::EvictOldest => Overflow::EvictOldest,
        OnSessionLimit::Refuse => Overflow::Refuse,
    };
    max.map(|max| Cap { max, overflow })
}

fn encode(data: SessionData) -> Bytes {
    Bytes::copy_from_slice(data.0.get().as_bytes())
}

fn with_data((session, data): (Session, Bytes)) -> Result<UserSessionWithData, Error> {
    let data = SessionData::parse(&data).map_err(|_| Error::new(ErrorCode::Conflict, "the stored data is not JSON"))?;
    Ok(UserSessionWithData { session: describe(session), data })
}

fn issued(Issued { id, session, evicted }: Issued) -> IssuedUserSession {
    IssuedUserSession { id: Secret(id.expose()), session: describe(session), evicted: evicted as u64 }
}

fn describe(session: Session) -> UserSession {
    UserSession {
        handle: session.handle.to_string(),
        user: Some(session.user).filter(|user| !user.is_empty()),
        label: session.label,
        version: session.version,
        created_ms: session.created.0,
        touched_ms: session.touched.0,
        idle_timeout_seconds: session.idle_timeout.as_secs(),
        expires_ms: session.expires.0,
        absolute_deadline_ms: session.absolute_deadline.0,
    }
}
