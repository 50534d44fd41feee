//! The longest keys and names below cluster version 15. From then on only the size of a request limits them.

use bytes::Bytes;
use command::{Auth, Coordinate, SHORT_NAME_BYTES};
use etcd::Error;
use etcd::etcdserverpb::request_op::Request;
use etcd::etcdserverpb::{RequestOp, TxnRequest};

/// Refuses a request that looks up a key or name too long to exist. Keys of watches and permissions are only compared.
pub(super) fn check(work: &Coordinate) -> Result<(), Error> {
    let fits = match work {
        Coordinate::Range { request, .. } => span_fits(&request.key, &request.range_end),

        Coordinate::Put(request) => fits(&request.key),
        Coordinate::DeleteRange(request) => span_fits(&request.key, &request.range_end),
        Coordinate::Txn(request) => txn_fits(request),
        Coordinate::Auth(request) => names(request).into_iter().all(|name| fits(name.as_bytes())),
        _ => true,
    };
    if fits { Ok(()) } else { Err(Error::RequestTooLarge) }
}

fn fits(key: &[u8]) -> bool {
    key.len() <= SHORT_NAME_BYTES
}

/// A paging client resumes at the last key plus a zero byte.
fn span_fits(key: &Bytes, range_end: &Bytes) -> bool {
    let bound_fits = |bound: &Bytes| fits(bound.strip_suffix(b"\0").unwrap_or(bound));
    if range_end.is_empty() { fits(key) } else { bound_fits(key) && bound_fits(range_end) }
}

fn txn_fits(request: &TxnRequest) -> bool {
    let op_fits = |op: &RequestOp| match &op.request {
        Some(Request::RequestRange(request)) => span_fits(&request.key, &request.range_end),
        Some(Request::RequestPut(request)) => fits(&request.key),
        Some(Request::RequestDeleteRange(request)) => span_fits(&request.key, &request.range_end),
        Some(Request::RequestTxn(request)) => txn_fits(request),
        None => true,
    };
    request.compare.iter().all(|compare| span_fits(&compare.key, &compare.range_end))
        && request.success.iter().chain(&request.failure).all(op_fits)
}

/// The users and roles that a request names.
fn names(request: &Auth) -> Vec<&str> {
    match request {
        Auth::Credentials(name)
        | Auth::Login { name, .. }
        | Auth::UserAdd { name, .. }
        | Auth::UserDelete(name)
        | Auth::UserGet(name)
        | Auth::UserChangePassword { name, .. }
        | Auth::RoleAdd(name)
        | Auth::RoleDelete(name)
        | Auth::RoleGet(name)
        | Auth::RoleGrantPermission { role: name, .. }
        | Auth::RoleRevokePermission { role: name, .. } => vec![name],
        Auth::UserGrantRole { name, role } | Auth::UserRevokeRole { name, role } => vec![name, role],
        Auth::Enable { .. } | Auth::Disable | Auth::Status | Auth::Check(_) | Auth::UserList | Auth::RoleList => {
            Vec::new()
        }
    }
}
