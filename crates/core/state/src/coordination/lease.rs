//! Granting, renewing and revoking leases. Revoking a lease deletes its keys.

use super::keyspace::Keyspace;
use super::leases::Leases;
use super::outline::ANSWER_BYTES_MAX;
use super::range::weight;
use super::revision::Revision;
use super::{Limits, header, refuse};
use crate::ctx::Ctx;
use crate::records::coordination::{HEAD_KEY, Lease, attached_key, key_attached, lease_key, lease_of};
use crate::records::{Kind, damaged, successor};
use crate::reply::Outcome;
use bytes::Bytes;
use etcd::Error;
use etcd::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseRevokeResponse,
    LeaseStatus, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use std::ops::ControlFlow;
use storage::{EngineError, View};

/// The maximum TTL of a lease, in seconds, as in etcd.
pub(super) const TTL_S_MAX: i64 = 9_000_000_000;
/// Bytes of effects after which the rest of a lease's keys is left to another revision: some 10,000 keys.
pub(crate) const REVOKED_BYTES_MAX: usize = 8 << 20;
/// Bytes of keys that are read for one revision: deleting a key writes it at least five times, so more would not fit.
const REVOKED_KEYS_BYTES_MAX: usize = REVOKED_BYTES_MAX / 2;

/// The leader's lease deadlines, loaded on first use.
pub(crate) fn leases<'c>(ctx: &'c mut Ctx<'_>) -> Outcome<&'c mut Leases> {
    let staging = ctx.staging()?;
    if staging.overlay.numbers.leases.is_none() {
        let loaded = Leases::load(&Keyspace::open(staging)?)?;
        staging.overlay.numbers.leases = Some(loaded);
    }
    Ok(staging.overlay.numbers.leases.get_or_insert_default())
}

pub(crate) fn grant(ctx: &mut Ctx<'_>, request: &LeaseGrantRequest, limits: &Limits) -> Outcome<LeaseGrantResponse> {
    if request.ttl > TTL_S_MAX {
        return refuse(Error::LeaseTtlTooLarge);
    }
    let ttl = request.ttl.max(limits.lease_ttl_s_min);
    let mut id = request.id;
    while id == 0 {
        let drawn = (ctx.rng.next_u64() >> 1) as i64;
        id = if ctx.get(&lease_key(drawn))?.is_none() { drawn } else { 0 };
    }
    if ctx.get(&lease_key(id))?.is_some() {
        return refuse(Error::LeaseExists);
    }
    let mut head = Keyspace::open(ctx.staging()?)?.head;
    if head.leases >= limits.leases {
        return refuse(Error::TooManyRequests);
    }
    leases(ctx)?.insert(id, ttl);
    let staging = ctx.staging()?;
    head.leases += 1;
    staging.put(Bytes::copy_from_slice(&lease_key(id)), Lease { ttl_s: ttl }.encode());
    staging.put(Bytes::from_static(&HEAD_KEY), head.encode());
    Ok(LeaseGrantResponse { header: header(head.revision), id, ttl, error: String::new() })
}

/// Resets a lease to its full TTL. The response for an unknown lease has a TTL of 0.
pub(crate) fn renew(ctx: &mut Ctx<'_>, id: i64) -> Outcome<LeaseKeepAliveResponse> {
    let revision = Keyspace::open(ctx.staging()?)?.head.revision;
    let ttl = leases(ctx)?.renew(id).unwrap_or(0);
    Ok(LeaseKeepAliveResponse { header: header(revision), id, ttl })
}

pub(crate) fn time_to_live(ctx: &mut Ctx<'_>, request: &LeaseTimeToLiveRequest) -> Outcome<LeaseTimeToLiveResponse> {
    let remaining = leases(ctx)?.remaining_s(request.id);
    let space = Keyspace::open(ctx.staging()?)?;
    let mut answer = LeaseTimeToLiveResponse {
        header: header(space.head.revision),
        id: request.id,
        ttl: remaining.unwrap_or(-1),
        granted_ttl: 0,
        keys: Vec::new(),
    };
    if let Some(lease) = space.view.get(&lease_key(request.id))? {
        answer.granted_ttl = Lease::decode(&lease)?.ttl_s;
        if request.keys {
            let (keys, is_complete) = attached(&space, request.id, ANSWER_BYTES_MAX)?;
            if !is_complete {
                return refuse(Error::RequestTooLarge);
            }
            answer.keys = keys;
        }
    }
    Ok(answer)
}

/// All leases with their granted TTLs, ordered by ID as an unsigned number.
pub(crate) fn granted(view: &dyn View) -> Result<Vec<(i64, Lease)>, EngineError> {
    let mut leases = Vec::new();
    let mut damage = None;
    view.scan(&[Kind::Lease as u8], &[Kind::Lease as u8 + 1], &mut |key, value| {
        match (lease_of(key), Lease::decode(value)) {
            (Some(id), Ok(lease)) => leases.push((id, lease)),
            (_, Err(error)) => damage = Some(error),
            (None, _) => damage = Some(damaged("a lease's key is cut")),
        }
        ControlFlow::Continue(())
    })?;
    damage.map_or(Ok(leases), Err)
}

/// All leases.
pub(crate) fn list(space: &Keyspace<'_>) -> Result<LeaseLeasesResponse, EngineError> {
    let leases = granted(space.view)?.into_iter().map(|(id, _)| LeaseStatus { id }).collect();
    Ok(LeaseLeasesResponse { header: header(space.head.revision), leases })
}

/// The keys of a lease, in order, that fit a response of `bytes_max`, and whether the list is complete.
fn attached(space: &Keyspace<'_>, id: i64, bytes_max: usize) -> Result<(Vec<Bytes>, bool), EngineError> {
    let (mut keys, mut bytes) = (Vec::new(), 0);
    let first = attached_key(id, b"");
    space.view.scan(&first, &successor(&first), &mut |record, _| {
        let key = key_attached(record);
        bytes += weight(key.len());
        // One key is always taken, so that a revocation makes progress.
        if bytes > bytes_max && !keys.is_empty() {
            return ControlFlow::Break(());
        }
        keys.push(Bytes::copy_from_slice(key));
        ControlFlow::Continue(())
    })?;
    Ok((keys, bytes <= bytes_max))
}

/// Revokes a lease and deletes its keys, in order and in one revision. If they do not fit, the lease stays with a TTL
/// of 0, and `maintain` deletes the rest in later revisions.
pub(crate) fn revoke(ctx: &mut Ctx<'_>, id: i64) -> Outcome<LeaseRevokeResponse> {
    if ctx.get(&lease_key(id))?.is_none() {
        return refuse(Error::LeaseNotFound);
    }
    let mut revision = Revision::begin(ctx.staging()?)?;
    let limit = revision.effects_bytes() + REVOKED_BYTES_MAX;
    let (keys, mut is_complete) = attached(&revision.keyspace(), id, REVOKED_KEYS_BYTES_MAX)?;
    for key in keys {
        if revision.effects_bytes() >= limit {
            is_complete = false;
            break;
        }
        if let Some(before) = revision.present(&key)? {
            revision.delete(&key, &before)?;
        }
    }
    let reached = revision.commit();
    leases(ctx)?.remove(id);
    let staging = ctx.staging()?;
    let at = Bytes::copy_from_slice(&lease_key(id));
    if is_complete {
        let mut head = Keyspace::open(staging)?.head;
        head.leases = head.leases.saturating_sub(1);
        staging.delete(at);
        staging.put(Bytes::from_static(&HEAD_KEY), head.encode());
    } else {
        staging.put(at, Lease { ttl_s: 0 }.encode());
        leases(ctx)?.insert(id, 0);
    }
    Ok(LeaseRevokeResponse { header: header(reached) })
}
