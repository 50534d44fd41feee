//! Quotas, fair shares and metering for the ports whose requests are `async`: etcd, Consul and the data operations of the admin API.

use crate::clock;
use crate::node::Node;
use access::DEFAULT_USER;
use cluster::NamespaceId;
use parking_lot::Mutex;
use std::sync::Arc;
use tenancy::{Account, Admission, Class, Refusal, Seat, Tally, Usage};

/// The estimated CPU time of one HTTP or gRPC request at the gateway. Its steps are interleaved with others, and not timed.
const REQUEST_NS: u64 = 15_000;

/// Who pays for a connection: the tenant of its latest request.
#[derive(Default)]
pub struct Payer {
    /// Whether the connection counts against the quotas on connections.
    needs_seat: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    account: Option<Arc<Account>>,
    seat: Option<Seat>,
    /// What was used before the first request.
    unpaid: Usage,
}

/// A request as admission sees it.
#[derive(Clone, Copy)]
pub struct Charge<'a> {
    pub namespace: NamespaceId,
    /// `None` for the default user.
    pub user: Option<&'a [u8]>,
    /// `None` for a request that is only counted, because delaying it would cost its client a lease or a lock.
    pub class: Option<Class>,
}

impl Payer {
    /// The payer of a client's own connection. `Payer::default` is that of a single request.
    pub fn of_connection() -> Payer {
        Payer { needs_seat: true, ..Payer::default() }
    }

    /// Counts a request, and waits until it may run.
    pub async fn admit(&self, node: &Node, charge: Charge<'_>) -> Result<Arc<Account>, Box<Refusal>> {
        let account = self.open(node, charge)?;
        let Some(class) = charge.class.filter(|_| account.is_restricted()) else { return Ok(account) };
        let mut admission = account.admit(class, clock::now());
        loop {
            match admission {
                Admission::Granted => return Ok(account),
                Admission::Refused(refusal) => return Err(refusal),
                // The port refuses it, and a shutdown must not wait for its turn.
                Admission::Delayed(_) if node.is_refusing() => return Ok(account),
                Admission::Delayed(ticket) => {
                    // Boxed, so that the timer takes no room in requests that are not delayed.
                    Box::pin(tokio::time::sleep(ticket.until.since(clock::now()))).await;
                    admission = account.resume(ticket, clock::now());
                }
            }
        }
    }

    fn open(&self, node: &Node, Charge { namespace, user, class }: Charge<'_>) -> Result<Arc<Account>, Box<Refusal>> {
        let (user, mut state) = (user.unwrap_or(DEFAULT_USER), self.state.lock());
        let account = match state.account.clone().filter(|account| account.is_of(namespace, user)) {
            Some(account) => account,
            None => {
                state.seat = None;
                state.account.insert(node.gateway.tenants.account(namespace, user)).clone()
            }
        };
        let mut usage = std::mem::take(&mut state.unpaid);
        usage += Usage { requests: 1, cpu_ns: REQUEST_NS, ..Usage::default() };
        account.record(&Tally::of(usage), clock::now());
        if self.needs_seat && state.seat.is_none() && class.is_some() {
            state.seat = Some(account.connect()?);
        }
        Ok(account)
    }

    /// Charges usage to the latest request's tenant.
    pub fn add(&self, usage: Usage) {
        let mut state = self.state.lock();
        match &state.account {
            Some(account) => account.record(&Tally::of(usage), clock::now()),
            None => state.unpaid += usage,
        }
    }
}
