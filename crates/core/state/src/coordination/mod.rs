//! An etcd namespace: etcd's data model as the state of a shard.
//!
//! ```text
//!   Coordinate ─▶ evaluate ─▶ Revision: put, delete ─▶ records 40 to 46 ─▶ one entry, one revision for each request
//!       └ reads ─▶ read ─▶ Keyspace: get, walk at any revision ─▶ answer        (applied state alone)
//! ```
//!
//! Every request that changes keys increments the revision by one. Earlier revisions stay readable until compaction.
//! The reply is the encoded etcd response; a refusal is the text of an `etcd::Error`.
//!
//! Invariants:
//! - 1 ≤ `collected` ≤ max(`compacted`, 1) ≤ `revision` in the head, and none of them decreases.
//! - A refused request has no effects.
//! - No memory is held per key.
//! - Every request is authorized before it reads or changes keys.
//!
//! Not here: which member answers, and watch streams.

mod auth;
mod compaction;
mod erasure;
mod events;
mod hash;
mod import;
mod keyspace;
mod lease;
mod leases;
mod lengths;
mod maintenance;
mod outline;
mod page;
mod range;
mod retention;
mod revision;
mod span;
mod system;
mod txn;
mod write;

pub use auth::is_cluster_map_read;
pub use erasure::value_of;
pub use hash::KeyHash;
pub use maintenance::{Maintained, Watched};
pub use range::{is_in_key_order, is_plain_range};
pub use system::Document;
pub use txn::check_ops;

pub(crate) use erasure::{compact_past, delete_keys, deleted_in, oldest_changes};
pub(crate) use keyspace::Keyspace;
pub(crate) use lease::{REVOKED_BYTES_MAX, leases as lease_deadlines};
pub(crate) use leases::Leases;
pub(crate) use retention::{RetentionPass, enforce_retention};

use crate::ctx::Ctx;
use crate::env::{Env, Formats};
use crate::proposal::{Evaluated, LeaderContext, ProposalBuilder};
use crate::records::coordination::{Head, Stored};
use crate::reply::{Outcome, Stop};
use crate::staging::Staging;
use bytes::Bytes;
use command::{Caller, Coordinate, Reply};
use etcd::Error;
use etcd::etcdserverpb::{ResponseHeader, StatusResponse};
use etcd::mvccpb::KeyValue;
use outline::Outline;
use revision::Revision;
use std::time::Duration;
use storage::{EngineError, View};

/// The limits of an etcd namespace.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Bytes of a request, as it is encoded.
    pub request_bytes: usize,
    /// Operations of a transaction. A nested transaction may use the remainder of the enclosing one's limit.
    pub operations: usize,
    /// Bytes of keys, values and history at which additions are refused. A request that starts below may end above.
    pub quota_bytes: u64,
    /// The minimum TTL of a lease, in seconds.
    pub lease_ttl_s_min: i64,
    /// Leases at once: the leader keeps about 100 bytes for each.
    pub leases: u64,
    /// History that is kept, in revisions; older ones are compacted. `None`: no limit by count.
    pub keep_revisions: Option<u64>,
    /// History that is kept, in time; older revisions are compacted. `None`: no limit by age.
    pub keep_history: Option<Duration>,
    /// The number of the shard's latest recovery from a single survivor, or 0. Each one ends the sessions of a tree.
    pub recovery: u32,
}

impl Default for Limits {
    /// As etcd's defaults, but for the quota and for history, of which an hour is kept.
    fn default() -> Limits {
        Limits {
            request_bytes: 3 << 19,
            operations: 128,
            quota_bytes: 100 << 30,
            lease_ttl_s_min: 2,
            leases: 1_000_000,
            keep_revisions: None,
            keep_history: Some(Duration::from_hours(1)),
            recovery: 0,
        }
    }
}

/// Answers from applied state alone; `None` if the leader must evaluate the request. The caller has checked that the
/// view is fresh enough for the requested consistency level.
///
/// # Errors
/// When the engine cannot read.
pub fn read(view: &dyn View, work: &Coordinate) -> Result<Option<Reply>, EngineError> {
    match answer(view, work) {
        Ok(reply) => Ok(reply),
        Err(Stop::Reply(reply)) => Ok(Some(reply)),
        Err(Stop::Engine(error)) => Err(error),
    }
}

fn answer(view: &dyn View, asked: &Coordinate) -> Outcome<Option<Reply>> {
    let (caller, work) = asked.asked();
    let space = || -> Outcome<Keyspace<'_>> {
        let space = Keyspace::open(view)?;
        auth::permit(&space, caller, work)?;
        Ok(space)
    };
    Ok(Some(match work {
        Coordinate::Range { request, page_bytes } => {
            range::check(request).or_else(refuse)?;
            let space = space()?;
            let mut outline = Outline::new(asked, space.head.revision);
            let answer = range::range(&space, request, *page_bytes as usize, &mut outline)?;
            outline.reply(&answer)
        }
        Coordinate::Txn(request) if asked.inline_bytes().is_some() && work.is_read() => {
            // The sender has applied the configured limit.
            txn::check(request, &Limits { operations: usize::MAX, ..Limits::default() }).or_else(refuse)?;
            let space = space()?;
            let mut outline = Outline::new(asked, space.head.revision);
            let answer = txn::read(&space, request, &mut outline)?;
            outline.reply(&answer)
        }
        Coordinate::Page(request) => encode(page::page(&space()?, request)?),
        Coordinate::LeaseLeases => encode(lease::list(&space()?)?),
        Coordinate::Events { after, max_bytes, inline_bytes, .. } => {
            encode(events::events(&space()?, *after, *max_bytes as usize, outline::inline_limit(*inline_bytes))?)
        }
        Coordinate::HashKv(request) => encode(hash::hash_kv(&space()?, request)?),
        Coordinate::Status => encode(status(&space()?)),
        Coordinate::Auth(request) if request.is_read() => return auth::read(&space()?, request),
        Coordinate::Auth(_)
        | Coordinate::As { .. }
        | Coordinate::Outline { .. }
        | Coordinate::Put(_)
        | Coordinate::DeleteRange(_)
        | Coordinate::Txn(_)
        | Coordinate::Compact(_)
        | Coordinate::Import(_)
        | Coordinate::LeaseGrant(_)
        | Coordinate::LeaseRevoke(_)
        | Coordinate::LeaseRenew(_)
        | Coordinate::LeaseTimeToLive(_) => return Ok(None),
    }))
}

/// The revision that a keyspace has reached.
///
/// # Errors
/// When the engine cannot read.
pub fn revision(view: &dyn View) -> Result<i64, EngineError> {
    Ok(Keyspace::open(view)?.head.revision)
}

/// The size of a keyspace's keys, values and history, as its quota counts it.
///
/// # Errors
/// When the engine cannot read.
pub fn stored_bytes(view: &dyn View) -> Result<u64, EngineError> {
    Ok(Keyspace::open(view)?.head.bytes)
}

/// The ID and granted TTL in seconds of every lease. The TTL is 0 while a revoked lease's keys are being deleted.
///
/// # Errors
/// When the engine cannot read.
pub fn leases(view: &dyn View) -> Result<Vec<(i64, i64)>, EngineError> {
    Ok(lease::granted(view)?.into_iter().map(|(id, lease)| (id, lease.ttl_s)).collect())
}

fn status(space: &Keyspace<'_>) -> StatusResponse {
    let bytes = i64::try_from(space.head.bytes).unwrap_or(i64::MAX);
    StatusResponse {
        header: header(space.head.revision),
        db_size: bytes,
        db_size_in_use: bytes,
        ..StatusResponse::default()
    }
}

impl ProposalBuilder {
    /// Evaluates a request to an etcd namespace.
    ///
    /// # Errors
    /// When the engine cannot read. The caller must then quarantine the replica and drop the builder.
    pub fn coordinate(
        &mut self,
        on: &mut LeaderContext<'_>,
        env: Env,
        limits: &Limits,
        work: &Coordinate,
    ) -> Result<Evaluated, EngineError> {
        let evaluated = self.run(on, env, |ctx| evaluate(ctx, limits, work))?;
        let is_refused = matches!(evaluated.reply, Reply::Error(_));
        debug_assert!(!(is_refused && evaluated.effects), "a refused etcd request has no effects");
        Ok(evaluated)
    }

    /// Takes one step of an etcd namespace's background work.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn maintain(
        &mut self,
        on: &mut LeaderContext<'_>,
        env: Env,
        limits: &Limits,
        watched: Watched,
    ) -> Result<Maintained, EngineError> {
        let mut maintained = Maintained::default();
        self.run(on, env, |ctx| {
            maintained = maintenance::step(ctx, limits, watched)?;
            Ok(Reply::Null)
        })?;
        Ok(maintained)
    }
}

fn evaluate(ctx: &mut Ctx<'_>, limits: &Limits, asked: &Coordinate) -> Outcome {
    let (caller, work) = asked.asked();
    let head = check(ctx, limits, caller, work)?;
    let mut outline = Outline::new(asked, head.revision);
    match work {
        Coordinate::Put(request) => {
            let space = Keyspace::at(ctx.staging()?, head);
            write::check_lease(&space, request)?.or_else(refuse)?;
            write::check_kept(&space, request)?.or_else(refuse)?;
            let mut revision = Revision::after(ctx.staging()?, head);
            let answer = write::put(&mut revision, request, &mut outline)?;
            revision.commit();
            Ok(outline.reply(&answer))
        }
        Coordinate::DeleteRange(request) => {
            revise(ctx, |revision| write::delete_range(revision, request, &mut outline))
                .map(|answer| outline.reply(&answer))
        }
        Coordinate::Txn(request) => {
            revise(ctx, |revision| txn::run(revision, request, &mut outline)).map(|answer| outline.reply(&answer))
        }
        Coordinate::Compact(request) => compaction::compact(ctx.staging()?, request).map(encode),
        Coordinate::Import(request) => import::import(ctx, request, limits).map(encode),
        Coordinate::LeaseGrant(request) => lease::grant(ctx, request, limits).map(encode),
        Coordinate::LeaseRevoke(request) => lease::revoke(ctx, request.id).map(encode),
        Coordinate::LeaseRenew(id) => lease::renew(ctx, *id).map(encode),
        Coordinate::LeaseTimeToLive(request) => lease::time_to_live(ctx, request).map(encode),
        Coordinate::Auth(request) if !request.is_read() => atomically(ctx, |staging| auth::change(staging, request)),
        Coordinate::Auth(_)
        | Coordinate::As { .. }
        | Coordinate::Outline { .. }
        | Coordinate::Page(_)
        | Coordinate::Range { .. }
        | Coordinate::LeaseLeases
        | Coordinate::Events { .. }
        | Coordinate::HashKv(_)
        | Coordinate::Status => Ok(read(ctx.staging()?, asked)?.unwrap_or(Reply::Null)),
    }
}

/// Checks a request's form and size.
///
/// # Errors
/// If no keyspace with these limits would accept it.
pub fn validate(work: &Coordinate, limits: &Limits) -> Result<(), Error> {
    if work.size_bytes() > limits.request_bytes {
        return Err(Error::RequestTooLarge);
    }
    match work {
        Coordinate::Put(request) => write::check_put(request),
        Coordinate::DeleteRange(request) => write::check_delete(request),
        Coordinate::Txn(request) => txn::check(request, limits),
        _ => Ok(()),
    }
}

/// Checks a request's form, the quota and the caller's permissions. Returns the keyspace's head.
fn check(ctx: &mut Ctx<'_>, limits: &Limits, caller: Option<&Caller>, work: &Coordinate) -> Outcome<Head> {
    if !ctx.env.allows(Formats::LargeValues) {
        lengths::check(work).or_else(refuse)?;
    }
    validate(work, limits).or_else(refuse)?;
    let space = Keyspace::open(ctx.staging()?)?;
    if space.head.tree.is_some() {
        return refuse(Error::PermissionDenied);
    }
    if work.adds() && space.head.bytes >= limits.quota_bytes && !matches!(caller, Some(Caller::OverQuota { .. })) {
        return refuse(Error::NoSpace);
    }
    auth::permit(&space, caller, work)?;
    Ok(space.head)
}

/// Runs `changes` as one revision, and undoes them if they fail, as when their effects are too large.
fn revise<T>(ctx: &mut Ctx<'_>, changes: impl FnOnce(&mut Revision<'_, '_>) -> Outcome<T>) -> Outcome<T> {
    atomically(ctx, |staging| {
        let mut revision = Revision::begin(staging)?;
        let answer = changes(&mut revision)?;
        revision.commit();
        Ok(answer)
    })
}

/// Runs `changes`, and undoes them if they fail.
fn atomically<T>(ctx: &mut Ctx<'_>, changes: impl FnOnce(&mut Staging<'_>) -> Outcome<T>) -> Outcome<T> {
    let staging = ctx.staging()?;
    staging.save();
    let outcome = changes(staging);
    if outcome.is_ok() {
        staging.keep()
    } else {
        staging.undo()
    }
    outcome
}

/// Ends a request with an error that etcd's clients know.
fn refuse<T>(error: Error) -> Outcome<T> {
    Err(Stop::Reply(Reply::error(error.text())))
}

fn encode(message: impl prost::Message) -> Reply {
    Reply::Bulk(message.encode_to_vec().into())
}

/// A response header with only the revision set.
fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..ResponseHeader::default() })
}

fn key_value(key: Bytes, stored: Stored) -> KeyValue {
    let Stored { modified, created, version, lease, value } = stored;
    KeyValue { key, create_revision: created, mod_revision: modified, version, value, lease }
}
