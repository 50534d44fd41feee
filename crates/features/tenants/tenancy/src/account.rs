//! One tenant on one node: admits its requests and connections, and counts what they use.

use crate::limiter::{BYTES, Limiter, REQUESTS, SCRIPT_MS};
use crate::line::Place;
use crate::pacer::{Lane, Pacer};
use crate::refusal::{Cause, Refusal};
use crate::report::Spent;
use crate::usage::{Tally, Tenant, Usage, Waits};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use stdx::Mono;

/// How often a paced request checks whether its pace has risen.
const RECHECK: Duration = Duration::from_millis(100);
/// A paced request is refused after this long. Its client may be gone, and holds a connection meanwhile.
const PACED_WAIT_MAX: Duration = Duration::from_secs(30);
/// The least credit in requests and in bytes. A connection may overdraw it by one batch, which a smaller quota would feel.
const CREDIT_MIN: [u64; 2] = [1_000, 1 << 20];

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
    place: Option<(Lane, Place)>,
    /// False for `Class::Connection`. The commands pipelined behind a refused `MULTI` or `SELECT` would run outside their
    /// transaction, or in another database.
    is_refusable: bool,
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
    /// The requests and bytes that the limiters have not been charged yet, and how many those may become.
    owed: [u64; 2],
    credit: [u64; 2],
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
    has_credit: AtomicBool,
    shares_namespace: AtomicBool,
    tolerance_ns: AtomicU64,
    window: AtomicUsize,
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
        let (books, is_restricted, has_credit, shares_namespace, tolerance_ns) = Default::default();
        let window = AtomicUsize::new(usize::MAX);
        Account { tenant, limiters, books, is_restricted, has_credit, shares_namespace, tolerance_ns, window, counters }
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

    /// Whether it is far from its quotas and not paced. A request other than a script may then skip `admit`, and be counted in
    /// `Tally::requests_on_credit`.
    #[inline]
    #[must_use]
    pub fn has_credit(&self) -> bool {
        self.has_credit.load(Relaxed)
    }

    /// How many requests each of its connections may have in flight.
    #[inline]
    #[must_use]
    pub fn window(&self) -> usize {
        self.window.load(Relaxed)
    }

    /// Whether fair shares are on and another user writes to its namespace. Shards then need to know whose scripts they run.
    #[inline]
    #[must_use]
    pub fn shares_namespace(&self) -> bool {
        self.shares_namespace.load(Relaxed)
    }

    /// Adds the latency of a small request to a tally.
    #[inline]
    pub fn sample_latency(&self, tally: &mut Tally, began: Mono, now: Mono) {
        let latency_ns = now.0.saturating_sub(began.0);
        let excess_ns = latency_ns.saturating_sub(self.tolerance_ns.load(Relaxed));
        tally.waits += Waits { samples: 1, latency_ns, excess_ns };
    }

    /// Publishes what its connections read without a lock, and renews its credit.
    pub(crate) fn refresh(&self, expected_latency: Duration, shares_namespace: bool, now: Mono) {
        let (mut has_quota, mut credit) = (false, [u64::MAX; 2]);
        for shared in &self.limiters {
            // The accounts of a limiter divide half of its tokens. `Tenants` holds one more reference.
            let (parts, mut limiter) = (2.0 * (Arc::strong_count(shared) - 1) as f64, shared.lock());
            has_quota |= limiter.limits_requests();
            credit = [REQUESTS, BYTES].map(|flow| credit[flow].min((limiter.available(flow, now) / parts) as u64));
        }
        let mut books = self.books.lock();
        let is_pacing = books.pacer.is_pacing();
        let has_credit = !is_pacing && credit.iter().zip(CREDIT_MIN).all(|(credit, least)| *credit >= least);
        books.credit = if has_credit || !has_quota { credit } else { [0; 2] };
        self.has_credit.store(has_credit, Relaxed);
        self.window.store(books.pacer.window.requests().unwrap_or(usize::MAX), Relaxed);
        self.is_restricted.store(has_quota || is_pacing, Relaxed);
        self.shares_namespace.store(shares_namespace, Relaxed);
        let tolerance = books.pacer.detector.tolerance(expected_latency);
        self.tolerance_ns.store(u64::try_from(tolerance.as_nanos()).unwrap_or(u64::MAX), Relaxed);
    }

    /// Charges the limiters with what was used on credit.
    pub(crate) fn pay(&self, now: Mono) {
        let owed = std::mem::take(&mut self.books.lock().owed);
        for flow in [REQUESTS, BYTES].into_iter().filter(|flow| owed[*flow] > 0) {
            self.take(flow, owed[flow] as f64, now);
        }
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
        self.admit_received(class, 0, now)
    }

    /// The same for a request of which up to `received` bytes were charged as they arrived.
    pub fn admit_received(&self, class: Class, received: usize, now: Mono) -> Admission {
        let wait = match self.charge_quotas(class, received, now) {
            Ok(wait) => wait,
            Err(refusal) => return Admission::Refused(self.refuse(refusal)),
        };
        let place = self.books.lock().pacer.enqueue(class, now);
        let is_refusable = class != Class::Connection;
        let admission = self.resume(Ticket { until: now + wait, since: now, place, is_refusable }, now);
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
        let Some((lane, place)) = ticket.place else { return Admission::Granted };
        let wait = self.books.lock().pacer.line(lane).wait_for(place, now);
        if wait.is_zero() {
            Admission::Granted
        } else if now.since(ticket.since) < PACED_WAIT_MAX {
            Admission::Delayed(Ticket { until: now + wait.min(RECHECK), ..ticket })
        } else if !ticket.is_refusable {
            Admission::Granted
        } else {
            self.books.lock().pacer.line(lane).cancel(place);
            Admission::Refused(self.refuse(Refusal { cause: Cause::Overload, retry_after: wait.min(PACED_WAIT_MAX) }))
        }
    }

    /// A request that one quota refuses is not charged to the other.
    fn charge_quotas(&self, class: Class, received: usize, now: Mono) -> Result<Duration, Refusal> {
        let mut wait = Duration::ZERO;
        if class != Class::Connection {
            for limiter in &self.limiters {
                wait = wait.max(limiter.lock().check(class == Class::Script, received, now)?);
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
        books.pacer.record(tally, now);
        books.last_used = now;
        books.owed[REQUESTS] += tally.requests_on_credit;
        books.owed[BYTES] += tally.usage.bytes_in + tally.usage.bytes_out;
        if books.owed[REQUESTS] > books.credit[REQUESTS] || books.owed[BYTES] > books.credit[BYTES] {
            books.credit = [0; 2];
            self.has_credit.store(false, Relaxed);
            drop(books);
            self.pay(now);
        }
    }

    /// Adds the time that a shard has spent on one of its requests.
    pub fn record_spent(&self, spent: Spent, now: Mono) {
        let mut books = self.books.lock();
        books.usage.cpu_ns += spent.nanos;
        books.pacer.record_spent(spent, now);
        drop(books);
        if spent.is_script && self.is_restricted() {
            self.take(SCRIPT_MS, spent.nanos as f64 * 1e-6, now);
        }
    }
}
