//! Idempotency keys: a request runs at most once, and a repeat of it gets the first response from any node.
//!
//! ```text
//!   absent ─ claim ─▶ running ─┬─ the work ran ───────────▶ finished ─ sweep ─▶ absent
//!                              ├─ it certainly did not ───▶ absent
//!                              └─ its node died ──────────▶ running, without heartbeats ─ sweep ─▶ absent
//! ```
//!
//! The work and its record are in different shards, so they cannot be committed together. The claim comes first: a crash in between
//! costs the response, and never causes a second run.
//!
//! Invariant: work starts only after its own claim is known to be committed. A claim is removed only by its owner, after work that had
//! no effect, or by [`sweep`], after [`RETENTION`]. Clocks decide nothing else than that, and which error a repeat gets.

mod owners;
mod record;

pub use owners::{Usage, drop_responses};
pub use record::Request;

use crate::{Consistency, Error, Keyspace, Span, Txn};
use bytes::Bytes;
use record::{Claim, Progress, Record};
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

/// The built-in namespace of the records.
pub const NAMESPACE: &str = "idempotency";
/// How long a record is kept after its claim.
pub const RETENTION: Duration = Duration::from_hours(24);
/// The largest response that is stored. Of a larger one, only the fact that the request finished is.
pub const RESPONSE_BYTES_MAX: usize = 256 << 10;

/// How often work that takes long shows that its node is alive.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
/// A claim whose latest heartbeat is older counts as abandoned. It outlasts a failover and a write that times out.
pub const ABANDONED_AFTER: Duration = Duration::from_secs(10);
/// How long a repeat waits for the request that is running.
pub const REPEAT_WAIT: Duration = Duration::from_secs(2);
/// How long a write is repeated while the keyspace is unavailable.
const RETRY_LIMIT: Duration = Duration::from_secs(8);
/// The pause between two attempts, or two reads of a running request.
pub const PAUSE: Duration = Duration::from_millis(50);
/// The records that one transaction removes. Each takes three of the keyspace's 128 operations.
const SWEEP_RECORDS: usize = 32;

/// What became of the work.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Attempt<E> {
    /// It had an effect, or may have had one. Every repeat gets this response.
    Ran(Bytes),
    /// It certainly had no effect, so a repeat may run.
    NotRun(E),
}

/// How a request was answered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome<E> {
    /// This call ran the work.
    Fresh(Attempt<E>),
    /// An earlier call did, and this was its response.
    Replayed(Bytes),
}

/// Why a call neither ran the work nor has a response.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refusal {
    /// The key belongs to a request with other content.
    #[error("this idempotency key was used for a different request")]
    KeyReused,
    /// An earlier call is still running. Repeat later.
    #[error("the request with this idempotency key is still running; repeat it later")]
    InProgress,
    /// An earlier call claimed the key, and its node stopped before it stored a response.
    #[error(
        "the node that served this idempotency key stored no response: the request may have run, and will not run again"
    )]
    OutcomeUnknown,
    /// An earlier call finished with a response above [`RESPONSE_BYTES_MAX`], or [`drop_responses`] has removed it.
    #[error("the request with this idempotency key has run, but its response could not be stored, or was erased")]
    ResponseNotStored,
    /// The key could not be claimed or read.
    #[error("the idempotency key cannot be recorded, so the request was not run: {0}")]
    Keyspace(#[from] Error),
}

/// Runs `work` unless a request with the same key has run. `work` is not polled before the key is claimed.
///
/// Dropping the future is like a crash of the node: repeats get [`Refusal::OutcomeUnknown`].
///
/// # Errors
/// This call has not run the work.
pub async fn run_once<E>(
    keyspace: &Keyspace,
    request: &Request,
    work: impl Future<Output = Attempt<E>>,
) -> Result<Outcome<E>, Refusal> {
    let transport = keyspace.transport();
    let began = transport.now();
    loop {
        // A new claim each time, so that a delayed copy of an earlier one is never taken for it.
        let claim = Claim::new(request, transport.random()?, keyspace.time().await?);
        let Some(record) = acquire(keyspace, &claim).await? else {
            return Ok(Outcome::Fresh(run_claimed(keyspace, &claim, work).await));
        };
        let now = keyspace.time().await?;
        match record.progress(request)? {
            Progress::Finished(response) => return Ok(Outcome::Replayed(response)),
            Progress::Running { seen } if now.0.saturating_sub(seen.0) > millis(ABANDONED_AFTER) => {
                return Err(Refusal::OutcomeUnknown);
            }
            Progress::Running { .. } if transport.now().since(began) >= REPEAT_WAIT => return Err(Refusal::InProgress),
            Progress::Running { .. } => transport.sleep(PAUSE).await,
        }
    }
}

/// Whether a request's key has a record, so that [`run_once`] would add none.
///
/// # Errors
/// The keyspace is unavailable.
pub async fn is_recorded(keyspace: &Keyspace, request: &Request) -> Result<bool, Error> {
    Ok(keyspace.get(request.record_key(), Consistency::Linearizable).await?.0.is_some())
}

/// Removes some records that are older than [`RETENTION`], oldest first. Returns how many: call it until that is 0.
///
/// It keeps no state, and any number of nodes may call it at once.
///
/// # Errors
/// The keyspace is unavailable.
pub async fn sweep(keyspace: &Keyspace) -> Result<usize, Error> {
    let before = keyspace.time().await?.0.saturating_sub(millis(RETENTION));
    let request =
        etcd::etcdserverpb::RangeRequest { limit: SWEEP_RECORDS as i64, ..record::claimed_before(before).request() };
    let expired = keyspace.page(request, 0, Consistency::Linearizable).await?.entries;
    let mut txn = Txn::default();
    for entry in &expired {
        // Another sweeper may have been faster, and the key may have a new claim since.
        txn.if_revision(entry.key.clone(), entry.mod_revision).delete(Span::key(entry.key.clone()));
        if let Some(span) = record::indexed_by(&entry.key) {
            txn.delete(span);
        }
    }
    let is_removed = !txn.is_empty() && keyspace.commit(txn).await?.succeeded;
    Ok(if is_removed { expired.len() } else { 0 })
}

/// Claims the key. Returns the record of another call instead, if there is one.
async fn acquire(keyspace: &Keyspace, claim: &Claim) -> Result<Option<Record>, Error> {
    match commit_patiently(keyspace, &claim.acquire()).await {
        Ok(committed) if committed.succeeded => Ok(None),
        // An attempt with an unknown outcome may have stored this very claim.
        Ok(committed) => Ok(Some(Record::parse(committed.reads.concat())?).filter(|record| !record.is(claim))),
        Err(Error::OutcomeUnknown(why)) => {
            // If this fails too and the claim was stored, repeats are told that the outcome is unknown.
            let _ = keyspace.commit(claim.release()).await;
            Err(Error::Unavailable(why))
        }
        Err(error) => Err(error),
    }
}

async fn run_claimed<E>(keyspace: &Keyspace, claim: &Claim, work: impl Future<Output = Attempt<E>>) -> Attempt<E> {
    let (mut work, mut heartbeats) = (pin!(work), pin!(send_heartbeats(keyspace, claim)));
    let attempt = poll_fn(|cx| match work.as_mut().poll(cx) {
        Poll::Pending => heartbeats.as_mut().poll(cx).map(|never| match never {}),
        ready => ready,
    })
    .await;
    let txn = match &attempt {
        Attempt::Ran(response) => claim.finish(response),
        Attempt::NotRun(_) => claim.release(),
    };
    // This caller gets the true result in any case. If the write fails, repeats are told that the outcome is unknown.
    let _ = commit_patiently(keyspace, &txn).await;
    attempt
}

async fn send_heartbeats(keyspace: &Keyspace, claim: &Claim) -> std::convert::Infallible {
    loop {
        keyspace.transport().sleep(HEARTBEAT_INTERVAL).await;
        // The next one makes up for a failure.
        if let Ok(now) = keyspace.time().await {
            let _ = keyspace.commit(claim.heartbeat(now)).await;
        }
    }
}

/// Commits a transaction that is safe to repeat. The error is `OutcomeUnknown` if that of any attempt was.
async fn commit_patiently(keyspace: &Keyspace, txn: &Txn) -> Result<crate::Committed, Error> {
    let transport = keyspace.transport();
    let (began, mut unknown) = (transport.now(), None);
    loop {
        let error = match keyspace.commit(txn.clone()).await {
            Ok(committed) => return Ok(committed),
            Err(error) => error,
        };
        if matches!(error, Error::OutcomeUnknown(_)) {
            unknown = Some(error.clone());
        }
        let is_transient = matches!(error, Error::OutcomeUnknown(_) | Error::Unavailable(_));
        if !is_transient || transport.now().since(began) >= RETRY_LIMIT {
            return Err(unknown.unwrap_or(error));
        }
        transport.sleep(PAUSE).await;
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
