//! One tenant on one node: admits its requests and connections, and counts what they use.

use crate::limiter::{BYTES, Limiter, REQUESTS, SCRIPT_MS};
use crate::pacer::{Pacer, Place};
use crate::refusal::Refusal;
use crate::report::Spent;
use crate::usage::{Tally, Tenant, Usage, Waits, shard_cost_ns};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use stdx::Mono;

/// How often a paced request checks whether its pace has risen.
const RECHECK: Duration = Duration::from_millis(100);
/// A paced request is refused after this long. Its client may be gone, and holds a connection meanwhile.
const PACED_WAIT_MAX: Duration = Duration::from_secs(30);
/// The estimated CPU time of a request that is served from the local replica.
const LOCAL_NS: u64 = 1_000;

/// The kind of a request, which decides what limits it and what it is expected to cost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Class {
    /// It is paced, but no quota refuses it: a client that missed the refusal of `SELECT` or `MULTI` would go on wrongly.
    Connection,
    /// A read.
    Read,
    /// A read of all keys.
    Scan,
    /// A write of this many bytes.
    Write(usize),
    /// A script or function.
    Script,
}

/// Whether a request may run.
#[derive(Debug)]
pub enum Admission {
    /// It may.
    Granted,
    /// Call `Account::resume` at `Ticket::until`.
    Delayed(Ticket),
    /// It may not.
    Refused(Box<Refusal>),
}

/// A delayed request. It has been charged already.
#[derive(Clone, Copy, Debug)]
pub struct Ticket {
    /// When to ask again.
    pub until: Mono,
    since: Mono,
    place: Option<Place>,
}

/// Counts of all tenants of a node, for metrics.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub delayed_by_quota: AtomicU64,
    pub delayed_by_fair_share: AtomicU64,
    pub refused: AtomicU64,
}

#[derive(Debug, Default)]
pub(crate) struct Books {
    /// Since metering last took it.
    pub usage: Usage,
    pub pacer: Pacer,
    pub last_used: Mono,
    /// The recent cost of one script, and of one long read.
    script_ns: u64,
    scan_ns: u64,
}

/// See the module. Its locks are never held together.
#[derive(Debug)]
pub struct Account {
    tenant: Tenant,
    /// The namespace's and the user's.
    pub(crate) limiters: [Arc<Mutex<Limiter>>; 2],
    pub(crate) books: Mutex<Books>,
    /// Whether a limiter limits its requests, or it is paced.
    is_restricted: AtomicBool,
    counters: Arc<Counters>,
}

/// A connection's place in the quotas on connections. Dropping it frees the place.
#[derive(Debug)]
pub struct Seat(Arc<Account>);

impl Drop for Seat {
    fn drop(&mut self) {
        self.0.limiters.iter().for_each(|limiter| limiter.lock().disconnect());
    }
}

impl Account {
    pub(crate) fn new(tenant: Tenant, limiters: [Arc<Mutex<Limiter>>; 2], counters: Arc<Counters>) -> Account {
        let account = Account { tenant, limiters, books: Mutex::default(), is_restricted: false.into(), counters };
        account.refresh();
        account
    }

    /// Whose it is.
    #[must_use]
    pub fn tenant(&self) -> &Tenant {
        &self.tenant
    }

    /// Whether it is the account of this user in this namespace.
    #[must_use]
    pub fn is_of(&self, namespace: cluster::NamespaceId, user: &[u8]) -> bool {
        self.tenant.namespace == namespace && *self.tenant.user == *String::from_utf8_lossy(user)
    }

    /// If false, `admit` would grant every request and need not be called.
    #[inline]
    #[must_use]
    pub fn is_restricted(&self) -> bool {
        self.is_restricted.load(Relaxed)
    }

    /// Follows a change of its quotas or its pace.
    pub(crate) fn refresh(&self) {
        let has_quota = self.limiters.iter().any(|limiter| limiter.lock().limits_requests());
        self.is_restricted.store(has_quota || self.books.lock().pacer.is_pacing(), Relaxed);
    }

    /// Counts a connection.
    ///
    /// # Errors
    /// The namespace or the user has as many as its quota allows.
    pub fn connect(self: &Arc<Self>) -> Result<Seat, Box<Refusal>> {
        let [namespace, user] = &self.limiters;
        let admitted = namespace.lock().connect();
        admitted.map_err(|refusal| self.refuse(refusal))?;
        let admitted = user.lock().connect();
        admitted.inspect_err(|_| namespace.lock().disconnect()).map_err(|refusal| self.refuse(refusal))?;
        Ok(Seat(self.clone()))
    }

    /// Decides about a request, and charges it unless it is refused.
    pub fn admit(&self, class: Class, now: Mono) -> Admission {
        let wait = match self.charge_quotas(class, now) {
            Ok(wait) => wait,
            Err(refusal) => return Admission::Refused(self.refuse(refusal)),
        };
        let mut books = self.books.lock();
        let estimate_ns = match class {
            Class::Connection | Class::Read => LOCAL_NS,
            Class::Scan => books.scan_ns,
            Class::Write(bytes) => shard_cost_ns(true, bytes),
            Class::Script => books.script_ns,
        };
        let place = books.pacer.enqueue(estimate_ns as f64 * 1e-9, now);
        drop(books);
        let admission = self.resume(Ticket { until: now + wait, since: now, place }, now);
        if let Admission::Delayed(_) = admission {
            let Counters { delayed_by_quota, delayed_by_fair_share, .. } = &*self.counters;
            (if wait.is_zero() { delayed_by_fair_share } else { delayed_by_quota }).fetch_add(1, Relaxed);
        }
        admission
    }

    /// Decides again about a delayed request.
    pub fn resume(&self, ticket: Ticket, now: Mono) -> Admission {
        if now < ticket.until {
            return Admission::Delayed(ticket);
        }
        let Some(place) = ticket.place else { return Admission::Granted };
        let wait = self.books.lock().pacer.wait_for(place, now);
        if wait.is_zero() {
            Admission::Granted
        } else if now.since(ticket.since) < PACED_WAIT_MAX {
            Admission::Delayed(Ticket { until: now + wait.min(RECHECK), ..ticket })
        } else {
            self.books.lock().pacer.cancel(place);
            Admission::Refused(self.refuse(Refusal { quota: None, retry_after: wait.min(PACED_WAIT_MAX) }))
        }
    }

    /// A request that one quota refuses is not charged to the other.
    fn charge_quotas(&self, class: Class, now: Mono) -> Result<Duration, Refusal> {
        let mut wait = Duration::ZERO;
        if class != Class::Connection {
            for limiter in &self.limiters {
                wait = wait.max(limiter.lock().check(class == Class::Script, now)?);
            }
            self.take(REQUESTS, 1.0, now);
        }
        Ok(wait)
    }

    fn take(&self, flow: usize, amount: f64, now: Mono) {
        self.limiters.iter().for_each(|limiter| limiter.lock().take(flow, amount, now));
    }

    fn refuse(&self, refusal: Refusal) -> Box<Refusal> {
        self.books.lock().usage.refused += 1;
        self.counters.refused.fetch_add(1, Relaxed);
        Box::new(refusal)
    }

    /// Adds what a connection has used.
    pub fn record(&self, tally: &Tally, now: Mono) {
        let mut books = self.books.lock();
        books.usage += tally.usage;
        books.pacer.record(tally.usage.cpu_ns, tally.waits, now);
        books.last_used = now;
        drop(books);
        if self.is_restricted() {
            self.take(BYTES, (tally.usage.bytes_in + tally.usage.bytes_out) as f64, now);
        }
    }

    /// Adds the time that a shard has spent on one of its requests.
    pub fn record_spent(&self, Spent { is_script, nanos, .. }: Spent, now: Mono) {
        let mut books = self.books.lock();
        books.usage.cpu_ns += nanos;
        books.pacer.record(nanos, Waits::default(), now);
        let recent = if is_script { &mut books.script_ns } else { &mut books.scan_ns };
        *recent = u64::midpoint(*recent, nanos);
        drop(books);
        if is_script && self.is_restricted() {
            self.take(SCRIPT_MS, nanos as f64 * 1e-6, now);
        }
    }
}
