//! Every node is a member of the registry, with its mirror, its membership and its keeper. Clients use all of them.
//!
//! Each submodule has one kind of client, and states the rules that it checks.

mod catalog;
mod health;
mod locks;
mod queries;

use super::{Executor, Host, Phase, Scenario};
use crate::plan::Plan;
use layer::Permissions;
use registry::{Error, Member, Origin, Registry, Service};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use stdx::Rng;

const CALLER: &Permissions = &Permissions::ALL;
const CATALOG_BYTES_MAX: usize = 64 << 20;
const THINK_MS_MAX: u64 = 200;
/// After the clients have stopped, the keepers must finish their work within this time. It exceeds a lock session's lease.
const CONVERGE_MAX: Duration = Duration::from_secs(40);

/// The scenario: what its checkers know.
#[derive(Clone)]
pub struct RegistryScenario(Rc<Checkers>);

struct Checkers {
    catalog: RefCell<catalog::Writes>,
    results: RefCell<queries::Results>,
    locks: RefCell<locks::Locks>,
    targets: Arc<health::Targets>,
}

/// A client of one member.
#[derive(Clone)]
struct Client {
    host: Host,
    registry: Arc<Registry>,
    checkers: Rc<Checkers>,
}

impl RegistryScenario {
    pub fn new(plan: &Plan, rng: &mut Rng) -> RegistryScenario {
        let (catalog, results, locks) = Default::default();
        RegistryScenario(Rc::new(Checkers {
            catalog,
            results,
            locks,
            targets: health::Targets::draw(plan, rng).into(),
        }))
    }

    /// A client of a fresh mirror.
    fn follow(&self, host: &Host, executor: &mut Executor) -> Client {
        let registry = Arc::new(Registry::new(host.keyspace(), CATALOG_BYTES_MAX));
        let client = Client { host: host.clone(), registry, checkers: self.0.clone() };
        let follower = client.clone();
        executor.spawn(async move { follower.registry.follow(|error| follower.expect_transient(error)).await });
        client
    }
}

impl Scenario for RegistryScenario {
    fn cases(&self) -> Vec<&'static str> {
        [catalog::CASES, queries::CASES, locks::CASES, health::CASES].concat()
    }

    fn start(&self, host: &Host, executor: &mut Executor) {
        let client = self.follow(host, executor);
        executor.spawn(client.clone().stay_member());
        executor.spawn(client.clone().keep());
        executor.spawn_client(client.clone().register_targets());
        executor.spawn_client(client.clone().repeat(Client::change_catalog));
        executor.spawn_client(client.clone().repeat(Client::read_catalog));
        executor.spawn_client(client.clone().repeat(Client::change_keys));
        executor.spawn_client(client.clone().repeat(Client::query));
        executor.spawn_client(client.clone().repeat(Client::query));
        executor.spawn_client(client.clone().repeat(Client::use_lock));
        executor.spawn_client(client.clone().repeat(Client::increment));
        executor.spawn_client(client.clone().repeat(Client::watch_targets));
        executor.spawn_client(client.repeat(Client::use_ttl_check));
    }

    fn conclude(&self, host: &Host, executor: &mut Executor) {
        let client = self.follow(host, executor);
        executor.spawn_client(async move {
            let deadline = client.host.time() + CONVERGE_MAX;
            while let Err(why) = client.require_converged().await {
                client.host.require(client.host.time() < deadline, || why);
                client.host.pause(THINK_MS_MAX).await;
            }
            client.read_catalog().await;
        });
    }
}

/// Whether an operation can have no effect after this answer.
fn is_final<T>(answer: &Result<T, Error>) -> bool {
    !matches!(answer, Err(Error::Store(layer::Error::OutcomeUnknown(_))))
}

fn service(name: &str, id: &str, port: u32) -> Service {
    Service { name: name.to_owned(), id: id.to_owned(), port, weight_passing: 1, ..Service::default() }
}

fn origin(host: &str) -> Origin {
    Origin { host: host.to_owned(), ..Origin::default() }
}

impl Client {
    async fn repeat(self, operation: impl AsyncFn(&Client)) {
        while self.host.phase() < Phase::Stopped {
            self.host.cancellable(operation(&self)).await;
            self.host.pause(THINK_MS_MAX).await;
        }
    }

    async fn stay_member(self) {
        let (id, ports) = (self.host.node.0, vec![("consul".to_owned(), 8500)]);
        let member = Member { id, host: format!("sim{id}"), ports, meta: Vec::new() };
        self.registry.stay_member(&member, |error| self.expect_transient(error)).await;
    }

    async fn require_converged(&self) -> Result<(), String> {
        self.require_true_statuses().await?;
        self.require_released_locks().await
    }

    /// Fails the history on an error that no fault of the cluster explains. No revision is ever lost here.
    fn expect_transient(&self, error: &layer::Error) {
        use etcd::Error::{FutureRevision, LeaseNotFound, NoSpace};
        let is_explained = match error {
            layer::Error::Unavailable(why) => !why.contains("reloaded"),
            layer::Error::OutcomeUnknown(_) | layer::Error::Contended | layer::Error::DiskFull => true,
            layer::Error::Refused(refusal) => matches!(refusal, NoSpace | LeaseNotFound | FutureRevision),
            layer::Error::Malformed(_) => false,
        };
        self.host.require(is_explained, || format!("no fault explains the error \"{error}\""));
    }

    /// The value of an answer to a valid request.
    fn answered<T>(&self, answer: Result<T, Error>) -> Option<T> {
        match &answer {
            Ok(_) => {}
            Err(Error::Store(error)) => self.expect_transient(error),
            Err(error) => self.host.fail(format!("a valid request was refused: {error}")),
        }
        answer.ok()
    }
}
