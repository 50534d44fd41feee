//! Authorization: identifies the caller and checks its permissions.
//!
//! As in etcd, both branches of a transaction are checked, so that its outcome cannot reveal keys that the user may not
//! read. Returning previous values needs read permission. Revoking a lease deletes its keys, so using a lease needs
//! write permission on all of them.

use super::super::keyspace::Keyspace;
use super::super::refuse;
use super::super::span::Span;
use super::super::system::MAP_PREFIX;
use super::{ROOT, authority, role, user};
use crate::records::coordination::{attached_key, key_attached};
use crate::records::{Kind, successor};
use crate::reply::Outcome;
use access::Token;
use bytes::Bytes;
use command::{Auth, Caller, Coordinate, Right};
use etcd::Error;
use etcd::authpb::Permission;
use etcd::authpb::permission::Type;
use etcd::etcdserverpb::request_op::Request;
use etcd::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use std::borrow::Cow;
use std::ops::ControlFlow;
use storage::{EngineError, View};

/// As a key and as the end of a range, it names all keys.
static EVERY_KEY: Bytes = Bytes::from_static(b"\0");

/// Refuses a request that the caller may not make. While authentication is disabled, only cluster users are restricted.
pub(in super::super) fn permit(space: &Keyspace<'_>, caller: Option<&Caller>, work: &Coordinate) -> Outcome<()> {
    let is_permitted = match caller {
        _ if is_open(work) => true,
        Some(Caller::Granted(grants)) => grants.is_root || is_granted(space, &grants.permissions, work)?,
        Some(Caller::OverQuota { is_root: true }) => true,
        _ if !space.head.guarded => true,
        Some(Caller::Token(token)) => {
            let rights = Rights::identify(space, token)?;
            rights.is_root() || rights.may(work)?
        }
        None | Some(Caller::OverQuota { .. }) => return refuse(Error::UserEmpty),
    };
    if is_permitted { Ok(()) } else { refuse(Error::PermissionDenied) }
}

/// A cluster user with write permission on every key may also compact, as a Kubernetes API server does.
fn is_granted(space: &Keyspace<'_>, permissions: &[Permission], work: &Coordinate) -> Result<bool, EngineError> {
    let rights = Rights { leases: Some(space.view), name: None, roles: Vec::new(), permissions: permissions.into() };
    match work {
        Coordinate::Compact(_) => Ok(rights.has(Type::Write, &EVERY_KEY, &EVERY_KEY)),
        _ => rights.may(work),
    }
}

/// Whether a client may send this request to the system keyspace: it may only read the cluster map.
#[must_use]
pub fn is_cluster_map_read(work: &Coordinate) -> bool {
    let (key, range_end) = (MAP_PREFIX.into(), Bytes::copy_from_slice(&successor(MAP_PREFIX.as_bytes())));
    let permissions = vec![Permission { perm_type: Type::Read as i32, key, range_end }];
    let reader = Rights { leases: None, name: None, roles: Vec::new(), permissions: permissions.into() };
    let (_, work) = work.asked();
    work.is_read() && (is_open(work) || reader.may(work).unwrap_or(false))
}

/// Whether a request needs no user: logins, status, and internal requests of nodes.
fn is_open(work: &Coordinate) -> bool {
    matches!(
        work,
        Coordinate::Events { .. }
            | Coordinate::Page(_)
            | Coordinate::Status
            | Coordinate::Auth(Auth::Status | Auth::Credentials(_) | Auth::Login { .. })
    )
}

struct Rights<'s> {
    /// The view from which the keys attached to leases are read; `None` for a keyspace without leases.
    leases: Option<&'s dyn View>,
    /// `None` unless it is a user of the keyspace.
    name: Option<String>,
    roles: Vec<String>,
    /// The permissions of all its roles; empty for root.
    permissions: Cow<'s, [Permission]>,
}

impl<'s> Rights<'s> {
    /// A token is valid until its user gets another password, is deleted, or authentication is enabled anew.
    fn identify(space: &'s Keyspace<'s>, token: &Bytes) -> Outcome<Rights<'s>> {
        let Some(token) = Token::open(token, &authority(space.view)?.secret) else {
            return refuse(Error::InvalidAuthToken);
        };
        let user = user(space.view, &token.name)?.filter(|user| user.since <= token.revision);
        let Some(user) = user else { return refuse(Error::InvalidAuthToken) };
        let mut rights =
            Rights { leases: Some(space.view), name: Some(token.name), roles: user.roles, permissions: Cow::default() };
        if !rights.is_root() {
            for name in &rights.roles {
                rights.permissions.to_mut().extend(role(space.view, name)?.unwrap_or_default().permissions);
            }
        }
        Ok(rights)
    }

    fn is_root(&self) -> bool {
        self.roles.iter().any(|role| role == ROOT)
    }

    fn may(&self, work: &Coordinate) -> Result<bool, EngineError> {
        Ok(match work {
            Coordinate::Range { request, .. } => self.has(Type::Read, &request.key, &request.range_end),
            Coordinate::Put(request) => self.may_put(request)?,
            Coordinate::DeleteRange(request) => self.may_delete(request),
            Coordinate::Txn(request) => self.may_run(request)?,
            Coordinate::LeaseRevoke(request) => self.has_attached(Type::Write, Some(request.id))?,
            Coordinate::LeaseRenew(id) => self.has_attached(Type::Write, Some(*id))?,
            Coordinate::LeaseTimeToLive(request) => !request.keys || self.has_attached(Type::Read, Some(request.id))?,
            Coordinate::LeaseLeases => self.has_attached(Type::Read, None)?,
            Coordinate::LeaseGrant(_) => true,
            Coordinate::Import(_) => self.has(Type::Write, &EVERY_KEY, &EVERY_KEY),
            Coordinate::Auth(Auth::UserGet(name)) => self.name.as_ref() == Some(name),
            Coordinate::Auth(Auth::RoleGet(name)) => self.roles.contains(name),
            Coordinate::Auth(Auth::Check(Right::User)) => true,
            Coordinate::Auth(Auth::Check(Right::Watch { key, range_end })) => self.has(Type::Read, key, range_end),
            Coordinate::Compact(_)
            | Coordinate::HashKv(_)
            | Coordinate::Auth(_)
            | Coordinate::As { .. }
            | Coordinate::Outline { .. } => false,
            Coordinate::Events { .. } | Coordinate::Page(_) | Coordinate::Status => true,
        })
    }

    fn may_put(&self, request: &PutRequest) -> Result<bool, EngineError> {
        Ok(self.has(Type::Write, &request.key, &Bytes::new())
            && (!request.prev_kv || self.has(Type::Read, &request.key, &Bytes::new()))
            && (request.lease == 0 || self.has_attached(Type::Write, Some(request.lease))?))
    }

    fn may_delete(&self, request: &DeleteRangeRequest) -> bool {
        let DeleteRangeRequest { key, range_end, prev_kv } = request;
        self.has(Type::Write, key, range_end) && (!prev_kv || self.has(Type::Read, key, range_end))
    }

    fn may_run(&self, request: &TxnRequest) -> Result<bool, EngineError> {
        if !request.compare.iter().all(|compare| self.has(Type::Read, &compare.key, &compare.range_end)) {
            return Ok(false);
        }
        for RequestOp { request } in request.success.iter().chain(&request.failure) {
            let may = match request {
                Some(Request::RequestRange(request)) => self.has(Type::Read, &request.key, &request.range_end),
                Some(Request::RequestPut(request)) => self.may_put(request)?,
                Some(Request::RequestDeleteRange(request)) => self.may_delete(request),
                Some(Request::RequestTxn(request)) => self.may_run(request)?,
                None => true,
            };
            if !may {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the permissions cover every key attached to `lease`, or to any lease if that is `None`.
    fn has_attached(&self, wanted: Type, lease: Option<i64>) -> Result<bool, EngineError> {
        let Some(view) = self.leases else { return Ok(true) };
        let first = lease.map_or_else(|| Bytes::from_static(&[Kind::Attached as u8]), |id| attached_key(id, b""));
        let mut all = true;
        view.scan(&first, &successor(&first), &mut |record, _| {
            all = self.has(wanted, &Bytes::copy_from_slice(key_attached(record)), &Bytes::new());
            if all { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(all)
    }

    /// Whether permissions of a kind, taken together, cover the keys that a request names.
    fn has(&self, wanted: Type, key: &Bytes, range_end: &Bytes) -> bool {
        let permits = |p: &&Permission| p.perm_type == wanted as i32 || p.perm_type == Type::Readwrite as i32;
        let spans = self.permissions.iter().filter(permits).map(|p| Span::new(&p.key, &p.range_end));
        Span::new(key, range_end).is_covered_by(spans)
    }
}
