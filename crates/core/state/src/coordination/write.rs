//! Put and DeleteRange.

use super::keyspace::Keyspace;
use super::outline::Outline;
use super::range::{range, weight};
use super::revision::Revision;
use super::span::Span;
use super::{header, key_value, refuse};
use crate::records::coordination::{Lease, lease_key};
use crate::reply::Outcome;
use bytes::Bytes;
use etcd::Error;
use etcd::etcdserverpb::{DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest};
use std::ops::ControlFlow;
use storage::EngineError;

/// The limit on one request's effects, in bytes: with its last change they fit one log entry. A deleted key appears in
/// four records, and `etcdctl check perf` deletes 60,000 long keys at once.
pub(super) const REVISION_BYTES_MAX: usize = 96 << 20;

/// Validates a put, independently of the stored state.
pub(crate) fn check_put(request: &PutRequest) -> Result<(), Error> {
    match request {
        _ if request.key.is_empty() => Err(Error::EmptyKey),
        _ if request.ignore_value && !request.value.is_empty() => Err(Error::ValueProvided),
        _ if request.ignore_lease && request.lease != 0 => Err(Error::LeaseProvided),
        _ => Ok(()),
    }
}

/// Validates a deletion, independently of the stored state.
pub(crate) fn check_delete(request: &DeleteRangeRequest) -> Result<(), Error> {
    if request.key.is_empty() { Err(Error::EmptyKey) } else { Ok(()) }
}

/// Checks that the key exists if a put keeps its value or lease.
pub(crate) fn check_kept(space: &Keyspace<'_>, request: &PutRequest) -> Result<Result<(), Error>, EngineError> {
    let missing = (request.ignore_value || request.ignore_lease) && space.get(&request.key)?.is_none();
    Ok(if missing { Err(Error::KeyNotFound) } else { Ok(()) })
}

/// Checks that a put's lease exists.
pub(crate) fn check_lease(space: &Keyspace<'_>, request: &PutRequest) -> Result<Result<(), Error>, EngineError> {
    if request.lease == 0 {
        return Ok(Ok(()));
    }
    let lease = space.view.get(&lease_key(request.lease))?.map(|lease| Lease::decode(&lease)).transpose()?;
    // A lease with a TTL of 0 is revoked, and its keys are being deleted.
    Ok(lease.filter(|lease| lease.ttl_s > 0).map(drop).ok_or(Error::LeaseNotFound))
}

/// Sets a key, after all checks.
pub(crate) fn put(
    revision: &mut Revision<'_, '_>,
    request: &PutRequest,
    outline: &mut Outline,
) -> Outcome<PutResponse> {
    let before = revision.present(&request.key)?;
    if before.is_none() && (request.ignore_value || request.ignore_lease) {
        // The key existed when the transaction began, and the transaction deleted it.
        return refuse(Error::KeyNotFound);
    }
    // Read the old value only if needed: a large one costs another lookup.
    let old = match &before {
        Some(before) if request.prev_kv || request.ignore_value || request.ignore_lease => {
            Some(revision.with_value(&request.key, before)?)
        }
        _ => None,
    };
    let kept = |keep: bool| old.as_ref().filter(|_| keep);
    let value = kept(request.ignore_value).map_or_else(|| request.value.clone(), |old| old.value.clone());
    let lease = kept(request.ignore_lease).map_or(request.lease, |old| old.lease);
    let mut prev_kv = old.filter(|_| request.prev_kv).map(|old| key_value(request.key.clone(), old));
    let bytes = prev_kv.as_ref().map_or(0, |kv| weight(kv.key.len() + kv.value.len()));
    if outline.fits(bytes) {
        outline.spend(bytes);
    } else {
        prev_kv = None;
        outline.defer(
            &revision.keyspace(),
            &RangeRequest { key: request.key.clone(), ..RangeRequest::default() },
            1,
        )?;
    }
    revision.put(&request.key, value, lease, before.as_ref());
    Ok(PutResponse { header: header(revision.reached()), prev_kv })
}

/// Deletes the keys of a span, in their order.
pub(crate) fn delete_range(
    revision: &mut Revision<'_, '_>,
    request: &DeleteRangeRequest,
    outline: &mut Outline,
) -> Outcome<DeleteRangeResponse> {
    let space = revision.keyspace().without_values();
    let (mut keys, mut bytes) = (Vec::new(), 0);
    space.walk(&Span::new(&request.key, &request.range_end), space.head.revision, &mut |key, _| {
        bytes += key.len();
        keys.push(Bytes::copy_from_slice(key));
        if bytes > REVISION_BYTES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    if bytes > REVISION_BYTES_MAX {
        return refuse(Error::RequestTooLarge);
    }
    let mut prev_kvs = Vec::new();
    if request.prev_kv {
        let all =
            RangeRequest { key: request.key.clone(), range_end: request.range_end.clone(), ..RangeRequest::default() };
        prev_kvs = range(&revision.keyspace(), &all, 0, outline)?.kvs;
    }
    for key in &keys {
        let Some(before) = revision.present(key)? else { continue };

        revision.delete(key, &before)?;
        bounded(revision)?;
    }
    Ok(DeleteRangeResponse { header: header(revision.reached()), deleted: keys.len() as i64, prev_kvs })
}

/// Refuses a request whose effects do not fit one log entry.
pub(crate) fn bounded(revision: &Revision<'_, '_>) -> Outcome<()> {
    if revision.effects_bytes() > REVISION_BYTES_MAX { refuse(Error::RequestTooLarge) } else { Ok(()) }
}
