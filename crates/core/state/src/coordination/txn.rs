//! Txn: compares decide which operations run; all of them are one revision, or nothing happens.
//!
//! As in etcd, the compares of nested transactions see the state before any write. The path through the tree is
//! decided, and all its operations are checked, before the first change.

use super::keyspace::Keyspace;
use super::outline::Outline;
use super::range::{self, revision_at};
use super::revision::Revision;
use super::span::{Cover, Span};
use super::{Limits, header, refuse, write};
use crate::records::coordination::Stored;
use crate::reply::Outcome;
use bytes::Bytes;
use etcd::Error;
use etcd::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd::etcdserverpb::request_op::Request;
use etcd::etcdserverpb::response_op::Response;
use etcd::etcdserverpb::{Compare, RequestOp, ResponseOp, TxnRequest, TxnResponse};
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use storage::EngineError;

/// Validates a transaction, independently of the stored state.
pub(crate) fn check(request: &TxnRequest, limits: &Limits) -> Result<(), Error> {
    check_ops(request, limits.operations)?;
    writes_of(&request.success)?;
    writes_of(&request.failure)?;
    Ok(())
}

/// Checks the number and the form of a transaction's operations. A nested one may use the remainder of the enclosing one's limit.
///
/// # Errors
/// etcd's.
pub fn check_ops(request: &TxnRequest, allowed: usize) -> Result<(), Error> {
    let most = request.compare.len().max(request.success.len()).max(request.failure.len());
    let left = allowed.checked_sub(most).ok_or(Error::TooManyOps)?;
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(Error::EmptyKey);
    }
    request.success.iter().chain(&request.failure).try_for_each(|op| match &op.request {
        Some(Request::RequestRange(request)) => range::check(request),
        Some(Request::RequestPut(request)) => write::check_put(request),
        Some(Request::RequestDeleteRange(request)) => write::check_delete(request),
        Some(Request::RequestTxn(request)) => check_ops(request, left),
        None => Err(Error::KeyNotFound),
    })
}

/// The keys that a branch puts and deletes. It may not put a key twice, nor put a key that it deletes. Mutually
/// exclusive branches may name the same keys.
fn writes_of(branch: &[RequestOp]) -> Result<(BTreeSet<Bytes>, Cover), Error> {
    let (mut puts, mut deletes) = (BTreeSet::new(), Cover::default());
    for op in branch {
        if let Some(Request::RequestDeleteRange(request)) = &op.request {
            deletes.add(Span::new(&request.key, &request.range_end));
        }
    }
    for op in branch {
        let Some(Request::RequestTxn(request)) = &op.request else { continue };
        let (then_puts, then_deletes) = writes_of(&request.success)?;
        let (else_puts, else_deletes) = writes_of(&request.failure)?;
        let all: BTreeSet<Bytes> = then_puts.union(&else_puts).cloned().collect();
        for key in all {
            add_put(&mut puts, &deletes, key)?;
        }
        deletes.extend(then_deletes);
        deletes.extend(else_deletes);
    }
    for op in branch {
        if let Some(Request::RequestPut(request)) = &op.request {
            add_put(&mut puts, &deletes, request.key.clone())?;
        }
    }
    Ok((puts, deletes))
}

fn add_put(puts: &mut BTreeSet<Bytes>, deletes: &Cover, key: Bytes) -> Result<(), Error> {
    if deletes.has(&key) || !puts.insert(key) { Err(Error::DuplicateKey) } else { Ok(()) }
}

/// The branch that a transaction takes, and the paths of its nested transactions, in order.
struct Path {
    succeeded: bool,
    inner: Vec<Path>,
}

fn branch(request: &TxnRequest, succeeded: bool) -> &[RequestOp] {
    if succeeded { &request.success } else { &request.failure }
}

/// Runs a transaction that passed [`check`].
pub(crate) fn run(
    revision: &mut Revision<'_, '_>,
    request: &TxnRequest,
    outline: &mut Outline,
) -> Outcome<TxnResponse> {
    let path = plan(&revision.keyspace(), request)?;
    let mut answer = run_path(request, &path, &mut |op| {
        let (response, wrote) = match op {
            Request::RequestPut(request) => {
                (Response::ResponsePut(write::put(revision, request, outline)?), (&request.key, &Bytes::new()))
            }
            Request::RequestDeleteRange(request) => {
                let response = Response::ResponseDeleteRange(write::delete_range(revision, request, outline)?);
                (response, (&request.key, &request.range_end))
            }
            op => return read_one(&revision.keyspace(), op, outline),
        };
        outline.end_operation(Some(wrote));
        write::bounded(revision)?;
        Ok(response)
    })?;
    answer.header = header(revision.reached());
    Ok(answer)
}

/// Runs a transaction that only reads.
pub(crate) fn read(space: &Keyspace<'_>, request: &TxnRequest, outline: &mut Outline) -> Outcome<TxnResponse> {
    let answer = run_path(request, &plan(space, request)?, &mut |op| read_one(space, op, outline))?;
    Ok(TxnResponse { header: header(space.head.revision), ..answer })
}

fn read_one(space: &Keyspace<'_>, op: &Request, outline: &mut Outline) -> Outcome<Response> {
    let Request::RequestRange(request) = op else { unreachable!("the callers run writes and nested transactions") };
    let answer = range::range(space, request, 0, outline)?;
    outline.end_operation(None);
    Ok(Response::ResponseRange(answer))
}

/// Decides the path, and checks the operations on it.
fn plan(space: &Keyspace<'_>, request: &TxnRequest) -> Outcome<Path> {
    let path = decide(space, request)?;
    // As in etcd, errors of puts take precedence over errors of ranges.
    check_taken(space, request, &path, &|space, op| match op {
        Request::RequestPut(request) => match write::check_kept(space, request)? {
            Ok(()) => write::check_lease(space, request),
            refused => Ok(refused),
        },
        _ => Ok(Ok(())),
    })?;
    check_taken(space, request, &path, &|space, op| match op {
        Request::RequestRange(request) if request.revision < 0 => Ok(Err(Error::Compacted)),
        Request::RequestRange(request) => Ok(revision_at(space, request.revision).map(drop)),
        _ => Ok(Ok(())),
    })?;
    Ok(path)
}

fn decide(space: &Keyspace<'_>, request: &TxnRequest) -> Result<Path, EngineError> {
    let mut succeeded = true;
    for compare in &request.compare {
        succeeded = succeeded && holds(space, compare)?;
    }
    let mut inner = Vec::new();
    for op in branch(request, succeeded) {
        if let Some(Request::RequestTxn(request)) = &op.request {
            inner.push(decide(space, request)?);
        }
    }
    Ok(Path { succeeded, inner })
}

type Check<'c> = &'c dyn Fn(&Keyspace<'_>, &Request) -> Result<Result<(), Error>, EngineError>;

fn check_taken(space: &Keyspace<'_>, request: &TxnRequest, path: &Path, check: Check<'_>) -> Outcome<()> {
    let mut inner = path.inner.iter();
    for op in branch(request, path.succeeded).iter().filter_map(|op| op.request.as_ref()) {
        match (op, inner.as_slice().first()) {
            (Request::RequestTxn(request), Some(path)) => {
                inner.next();
                check_taken(space, request, path, check)?;
            }
            _ => check(space, op)?.or_else(refuse)?,
        }
    }
    Ok(())
}

/// Follows a path, and gives each range, put and deletion on it to `run`.
fn run_path(
    request: &TxnRequest,
    path: &Path,
    run: &mut dyn FnMut(&Request) -> Outcome<Response>,
) -> Outcome<TxnResponse> {
    let mut inner = path.inner.iter();
    let mut responses = Vec::new();
    for op in branch(request, path.succeeded).iter().filter_map(|op| op.request.as_ref()) {
        let response = match op {
            Request::RequestTxn(request) => match inner.next() {
                Some(path) => Response::ResponseTxn(run_path(request, path, run)?),
                None => continue,
            },
            op => run(op)?,
        };
        responses.push(ResponseOp { response: Some(response) });
    }
    Ok(TxnResponse { header: header(0), succeeded: path.succeeded, responses })
}

/// Whether a compare holds for every key in its range. A missing key has all numbers 0, and fails every value compare.
fn holds(space: &Keyspace<'_>, compare: &Compare) -> Result<bool, EngineError> {
    let by_value = compare.target == CompareTarget::Value as i32;
    let space = if by_value { *space } else { space.without_values() };
    let (mut any, mut all) = (false, true);
    space.walk(&Span::new(&compare.key, &compare.range_end), space.head.revision, &mut |_, stored| {
        (any, all) = (true, holds_for(compare, &stored));
        if all { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    if any {
        return Ok(all);
    }
    let absent = Stored { modified: 0, created: 0, version: 0, lease: 0, value: Bytes::new() };
    Ok(!by_value && holds_for(compare, &absent))
}

fn holds_for(compare: &Compare, stored: &Stored) -> bool {
    let Ok(target) = CompareTarget::try_from(compare.target) else { return compares(compare, Ordering::Equal) };
    let wanted = match (target, &compare.target_union) {
        (CompareTarget::Version, Some(TargetUnion::Version(n)))
        | (CompareTarget::Create, Some(TargetUnion::CreateRevision(n)))
        | (CompareTarget::Mod, Some(TargetUnion::ModRevision(n)))
        | (CompareTarget::Lease, Some(TargetUnion::Lease(n))) => *n,
        // A missing operand is zero.
        _ => 0,
    };
    let order = match (target, &compare.target_union) {
        (CompareTarget::Version, _) => stored.version.cmp(&wanted),
        (CompareTarget::Create, _) => stored.created.cmp(&wanted),
        (CompareTarget::Mod, _) => stored.modified.cmp(&wanted),
        (CompareTarget::Lease, _) => stored.lease.cmp(&wanted),
        (CompareTarget::Value, Some(TargetUnion::Value(value))) => stored.value.cmp(value),
        (CompareTarget::Value, _) => stored.value.cmp(&Bytes::new()),
    };
    compares(compare, order)
}

fn compares(compare: &Compare, order: Ordering) -> bool {
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => order == Ordering::Equal,
        Ok(CompareResult::NotEqual) => order != Ordering::Equal,
        Ok(CompareResult::Greater) => order == Ordering::Greater,
        Ok(CompareResult::Less) => order == Ordering::Less,
        Err(_) => true,
    }
}
