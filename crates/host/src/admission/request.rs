//! One request, from its first byte to its response.

use super::exemptions::Check;
use super::permit::{Admitted, Permit};
use super::{Caller, Client, Errors, Form, Operation, Refusal};
use crate::process::namespaces::Namespace;
use crate::trace::{CANCELLED, Details, Sampling, Scope, TraceContext};
use crate::{Node, clock};
use access::DEFAULT_USER;
use cluster::NamespaceId;
use gateway::{ErrorKind, Gateway, Protocol};
use node::Shared;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use stdx::Mono;
use tenancy::{Account, Admission, Class, Tally, Usage, shard_cost_ns};

/// The estimated CPU time of one HTTP or gRPC request at the gateway. Its steps are interleaved with others, and not timed.
const REQUEST_NS: u64 = 15_000;
/// A request that is cancelled after this long has failed: its client's deadline has passed.
const CANCELLED_AS_FAILURE: Duration = Duration::from_secs(1);

/// A request in progress. If it is dropped unfinished, it counts as cancelled.
///
/// Its trace gets the round trips of the [`Scope`] in which it ends.
pub struct Request {
    node: Arc<Node>,
    operation: Operation,
    began: Mono,
    sampling: Sampling,
    namespace: OnceLock<Arc<Namespace>>,
    /// The account that pays for the response's bytes.
    payer: OnceLock<Arc<Account>>,
    may_wait: AtomicBool,
    is_finished: AtomicBool,
}

/// How a request is billed, besides being counted.
#[derive(Clone, Copy, Debug)]
pub enum Cost {
    /// By a body of so many bytes, one request to a shard, and the size of its response.
    Body(usize),
    /// The port charges its connection's bytes, and each request to a shard.
    Itemized,
}

/// How a request has ended.
#[derive(Clone, Copy, Debug, Default)]
pub struct Completion {
    /// Which side caused its failure.
    pub error: Option<ErrorKind>,
    /// The failure's code in its trace. A message could quote data.
    pub code: Option<&'static str>,
    /// The status of an HTTP response.
    pub status: Option<u16>,
    /// The size of the response.
    pub bytes: usize,
}

impl Request {
    /// Starts the clock, and decides whether it is traced. `parent` is the caller's span.
    pub fn begin(node: &Arc<Node>, operation: Operation, parent: Option<TraceContext>) -> Request {
        let (tracer, began) = (&node.tracer, clock::now());
        let is_drawn = || operation.has(Check::Sampling) && tracer.draw();
        let sampling = operation.traced(None).map(|_| tracer.decide(parent, is_drawn(), began)).unwrap_or_default();
        let (namespace, payer, may_wait, is_finished) = Default::default();
        Request { node: node.clone(), operation, began, sampling, namespace, payer, may_wait, is_finished }
    }

    /// Begins a part of another request, which has the trace.
    pub fn begin_nested(node: &Arc<Node>, mut operation: Operation) -> Request {
        operation.form = Form::Untraced;
        Request::begin(node, operation, None)
    }

    /// The operation that was requested.
    pub fn operation(&self) -> &Operation {
        &self.operation
    }

    /// Names its namespace, which need not exist yet.
    pub fn enter(&self, name: &str) {
        self.namespace.get_or_init(|| self.find(name).unwrap_or_else(|| Namespace::missing(name)));
    }

    /// The same by ID. `None` stands for one that was just deleted.
    pub fn enter_id(&self, id: Option<NamespaceId>) {
        self.namespace.get_or_init(|| id.and_then(|id| self.find_id(id)).unwrap_or_else(|| Namespace::missing("")));
    }

    fn find(&self, name: &str) -> Option<Arc<Namespace>> {
        self.find_id(self.node.shared.table().map.namespace(name)?.0)
    }

    fn find_id(&self, id: NamespaceId) -> Option<Arc<Namespace>> {
        let node = &self.node;
        node.admission.namespaces.get(&node.gateway, &node.shared.table().map, self.operation.protocol, id)
    }

    /// Notes that it waits at its client's wish, so that its duration says nothing about the node.
    pub fn allow_waiting(&self) {
        self.may_wait.store(true, Relaxed);
    }

    /// Checks the caller's rights in the namespace, bills the request, and waits for its quotas and its fair share.
    ///
    /// # Errors
    /// The port's error for a [`Refusal`]. A denial is recorded in the audit log.
    pub async fn admit<E>(
        &self,
        client: &Arc<Client>,
        caller: Caller,
        cost: Cost,
        errors: &Errors<E>,
    ) -> Result<Permit, E> {
        assert!(self.namespace.get().is_some(), "a request enters its namespace before it is admitted");
        let mut admitted = self.describe(Some(client), caller);
        if let Err(refusal) = self.authorize(&admitted) {
            let error = (errors.of_refusal)(refusal);
            admitted.audit_denial(&error, errors, &[]);
            return Err(error);
        }
        if let Some(namespace) = self.billed_namespace() {
            let user = admitted.caller.cluster_user().map_or(DEFAULT_USER, |user| &user.identity.name[..]);
            let (account, unpaid) = client.switch_tenant(&self.node, namespace, user);
            self.count(&account, cost, unpaid);
            if self.operation.has(Check::Quota) {
                let limited = self.await_quota(client, &account, cost).await;
                limited.map_err(|refusal| (errors.of_refusal)(Refusal::Throttled(*refusal)))?;
            }
            self.charge_body(&account, cost);
            admitted.account = Some(account);
        }
        Ok(Permit::new(admitted))
    }

    /// Admits a request that has no connection and no user, and bills it to the default user.
    pub fn admit_exempt(&self, cost: Cost) -> Permit {
        let is_exempt = !self.operation.has(Check::Rights) && !self.operation.has(Check::Quota);
        assert!(is_exempt, "only an operation that skips rights and quotas is admitted without a client");
        let mut admitted = self.describe(None, Caller::Anonymous);
        if let Some(id) = self.billed_namespace() {
            let open = || self.node.gateway.tenants.account(id, DEFAULT_USER);
            let account = admitted.namespace.default_account.get_or_init(open).clone();
            self.count(&account, cost, Usage::default());
            self.charge_body(&account, cost);
            admitted.account = Some(account);
        }
        Permit::new(admitted)
    }

    /// Records an error that the port has found before [`Request::admit`], if it is a denial. Returns the error.
    pub fn refuse<E>(&self, client: &Arc<Client>, caller: Caller, error: E, errors: &Errors<E>) -> E {
        self.describe(Some(client), caller).audit_denial(&error, errors, &[]);
        error
    }

    fn describe(&self, client: Option<&Arc<Client>>, caller: Caller) -> Admitted {
        let namespace = self.namespace.get().cloned().unwrap_or_else(|| Namespace::missing(""));
        let (node, operation, client) = (self.node.clone(), self.operation, client.cloned());
        Admitted { node, operation, namespace, client, caller, account: None }
    }

    /// Cluster users count only with `auth.required`, because any client with the Redis password can create them.
    fn authorize<'a>(&self, admitted: &'a Admitted) -> Result<(), Refusal<'a>> {
        match &admitted.caller {
            _ if !self.node.config.auth.required || !self.operation.has(Check::Rights) => Ok(()),
            Caller::Anonymous => Err(Refusal::Unauthenticated),
            Caller::Cluster(user) if !user.has(self.operation.need) => Err(Refusal::Denied(&admitted.namespace.name)),
            Caller::Cluster(_) | Caller::NamespaceUser { .. } => Ok(()),
        }
    }

    fn billed_namespace(&self) -> Option<NamespaceId> {
        self.namespace.get().filter(|namespace| self.operation.has(Check::Usage) && !namespace.is_system)?.id
    }

    fn cpu_ns(&self, estimate: u64) -> u64 {
        if self.operation.has(Check::CpuTime) { estimate } else { 0 }
    }

    /// Bills what even a throttled request costs.
    fn count(&self, account: &Arc<Account>, cost: Cost, mut usage: Usage) {
        usage += Usage { requests: 1, cpu_ns: self.cpu_ns(REQUEST_NS), ..Usage::default() };
        account.record(&Tally::of(usage), clock::now());
        if matches!(cost, Cost::Body(_)) {
            self.payer.get_or_init(|| account.clone());
        }
    }

    fn charge_body(&self, account: &Account, cost: Cost) {
        let (Cost::Body(bytes), is_write) = (cost, self.operation.is_write) else { return };
        let written = if is_write { bytes } else { 0 };
        let usage = Usage {
            bytes_in: bytes as u64,
            bytes_between_zones: bytes_between_zones(
                &self.node.gateway,
                &self.node.shared,
                account.tenant().namespace,
                written,
            ),
            cpu_ns: self.cpu_ns(shard_cost_ns(is_write, bytes)),
            ..Usage::default()
        };
        account.record(&Tally::of(usage), clock::now());
    }

    async fn await_quota(&self, client: &Client, account: &Account, cost: Cost) -> Result<(), Box<tenancy::Refusal>> {
        client.take_seat()?;
        let received = client.take_received();
        if !account.is_restricted() {
            return Ok(());
        }
        let bytes = if let Cost::Body(bytes) = cost { bytes } else { 0 };
        let class = if self.operation.is_write { Class::Write(bytes) } else { Class::Read };
        let mut admission = account.admit_received(class, received, clock::now());
        loop {
            match admission {
                Admission::Granted => return Ok(()),
                Admission::Refused(refusal) => return Err(refusal),
                // The port refuses it, and a shutdown must not wait for its delay.
                Admission::Delayed(_) if self.node.lifecycle.is_refusing() => return Ok(()),
                Admission::Delayed(ticket) => {
                    // Boxed, so that the timer takes no space in requests that are not delayed.
                    Box::pin(tokio::time::sleep(ticket.until.since(clock::now()))).await;
                    admission = account.resume(ticket, clock::now());
                }
            }
        }
    }

    /// Bills the response, counts the request in the metrics, and reports it if it is sampled or slow. Only the first call counts.
    pub fn finish(&self, completion: Completion) {
        if self.is_finished.swap(true, Relaxed) {
            return;
        }
        let (now, may_wait) = (clock::now(), self.may_wait.load(Relaxed));
        if let Some(account) = self.payer.get() {
            account.record(&Tally::of(Usage { bytes_out: completion.bytes as u64, ..Usage::default() }), now);
        }
        // The request may have created its namespace.
        let namespace = self.namespace.get().and_then(|it| it.id.map(|_| it.clone()).or_else(|| self.find(&it.name)));
        if self.operation.has(Check::Metrics) {
            let took = if may_wait { Duration::ZERO } else { now.since(self.began) };
            self.measure(namespace.as_deref(), took, completion.error);
        }
        let Some(operation) = self.operation.traced(completion.status) else { return };
        let is_never_slow = may_wait || !self.operation.has(Check::Sampling);
        self.node.tracer.finish(self.sampling, self.began, now, is_never_slow, || {
            let Scope { legs, key } = Scope::take();
            let namespace = namespace.map(|namespace| namespace.name.clone()).unwrap_or_default();
            let query_text = key.map(|key| format!("{} {key}", operation.name()));
            Details { operation, namespace, error: completion.code, query_text, legs }
        });
    }

    fn measure(&self, namespace: Option<&Namespace>, took: Duration, error: Option<ErrorKind>) {
        let Operation { protocol, number, name, .. } = self.operation;
        let totals = self.node.admission.namespaces.totals(protocol);
        if protocol != Protocol::Admin || self.namespace.get().is_some() {
            totals.finished.add(1);
        }
        let Some(scope) = namespace.map_or(&totals.requests, |namespace| &namespace.requests) else { return };
        let command = (number, || name.to_owned());
        scope.record(command, took.as_nanos() as u64, 1);
        if let Some(kind) = error {
            scope.record_error(command, kind);
        }
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        if !*self.is_finished.get_mut() {
            let is_timed = self.namespace.get().is_some() && !*self.may_wait.get_mut();
            let has_failed = is_timed && clock::now().since(self.began) >= CANCELLED_AS_FAILURE;
            let error = has_failed.then_some(ErrorKind::Server);
            self.finish(Completion { error, code: Some(CANCELLED), ..Completion::default() });
        }
    }
}

/// The bytes that cross between zones when this node writes `bytes` to a coordination namespace.
fn bytes_between_zones(gateway: &Gateway, shared: &Shared, namespace: NamespaceId, bytes: usize) -> u64 {
    if bytes == 0 || !gateway.tenants.has_zones() {
        return 0;
    }
    let table = shared.table();
    let shard = table.shards_of(namespace).next();
    shard.map_or(0, |shard| bytes as u64 * gateway::zone_crossings(&table, shared.node, shard.id, true))
}
