//! Runs the service registry on a node that has the Consul or the DNS port: one [`Hosted`] for each configured namespace.
//!
//! A namespace is created at its first use. Until then a node only looks for it in the cluster map.

mod history;
mod identity;
mod member;
mod member_ports;

pub use identity::Evidence;

use crate::probe::Probes;
use ::registry::Registry;
use host::admission::Permit;
use host::layers::{LayerNamespace, Layers};
use host::net::wait_until_set;
use host::{Node, clock, tasks};
use parking_lot::RwLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use stdx::{Mono, Rng};
use telemetry::{Collecting, Collector, Registry as Metrics};
use tokio::sync::watch;

/// The catalogs of all namespaces may take this fraction of the node's memory.
const MEMORY_DIVISOR: usize = 4;
/// How often the cluster map is checked for the namespaces, and each for its leader.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The registry of one incarnation of a namespace.
pub struct Hosted {
    /// The namespace's name.
    pub name: String,
    /// The coordination namespace that stores it.
    pub namespace: LayerNamespace,
    /// Its catalog, KV store and sessions.
    pub registry: Registry,
    /// DNS records, built once for each change of a service.
    pub dns_cache: dns::Cache,
    /// Set when the namespace is gone or the node drains. Blocking queries must then return.
    closed: watch::Sender<bool>,
    /// When the namespace last had a leader, as [`Mono`].
    last_contact: AtomicU64,
}

impl Hosted {
    /// Completes when the namespace is gone or the node drains.
    pub async fn closed(&self) {
        wait_until_set(&mut self.closed.subscribe()).await;
    }

    /// How long the namespace has been without a known leader.
    pub fn last_contact(&self) -> Duration {
        if self.namespace.leader().is_some() {
            Duration::ZERO
        } else {
            clock::now().since(Mono(self.last_contact.load(Relaxed)))
        }
    }
}

/// Why a request gets no registry.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OpenError {
    /// The node has neither a Consul nor a DNS port.
    #[error("this node does not serve the service registry; set listen.consul or listen.dns")]
    Off,
    /// The configuration does not list this namespace.
    #[error("namespace {0:?} is not among registry.namespaces")]
    UnknownNamespace(String),
    /// Its namespace could not be read or created.
    #[error(transparent)]
    Store(#[from] layer::Error),
}

/// All registries of this node.
pub struct Registries {
    node: Arc<Node>,
    layers: Layers,
    /// In the order of `registry.namespaces`; empty if this node takes no part.
    slots: Vec<RwLock<Option<Arc<Hosted>>>>,
    /// Sends this node's health checks.
    pub probes: Probes,
}

impl Registries {
    /// Starts each registry once its namespace exists. All are closed when `drain` is set.
    pub(super) fn start(node: &Arc<Node>, layers: &Layers, drain: &watch::Receiver<bool>) -> Arc<Registries> {
        let is_member = node.config.listen.consul.is_some() || node.config.listen.dns.is_some();
        let slots = node.config.registry.namespaces.iter().filter(|_| is_member).map(|_| RwLock::default()).collect();
        let (layers, drain) = (layers.clone(), drain.clone());
        let probes = |this: &Weak<Registries>| Probes::new(node.clone(), this.clone());
        let registries = Arc::new_cyclic(|this| Registries { probes: probes(this), node: node.clone(), layers, slots });
        node.meters.collectors.lock().push(Arc::<Self>::downgrade(&registries));
        tasks::spawn_job("registries", &registries, move |registries| registries.run(drain.clone()));
        registries
    }

    /// The name of the namespace that a request names, or of the default one.
    pub fn name(&self, named: Option<&str>) -> Result<&str, OpenError> {
        Ok(&self.node.config.registry.namespaces[self.position(named)?])
    }

    fn position(&self, named: Option<&str>) -> Result<usize, OpenError> {
        if self.slots.is_empty() {
            return Err(OpenError::Off);
        }
        let Some(named) = named else { return Ok(0) };
        let position = self.node.config.registry.namespaces.iter().position(|name| name.eq_ignore_ascii_case(named));
        // Consul's clients send `default` when they were given no namespace.
        position.or((named == "default").then_some(0)).ok_or_else(|| OpenError::UnknownNamespace(named.to_owned()))
    }

    /// The registry of a request's namespace, or `None` if that does not exist yet. Its view may still be loading.
    pub fn find(self: &Arc<Self>, permit: &Permit) -> Result<Option<Arc<Hosted>>, OpenError> {
        Ok(self.find_at(self.position(Some(permit.namespace()))?))
    }

    fn find_at(self: &Arc<Self>, position: usize) -> Option<Arc<Hosted>> {
        let current = |slot: &Option<Arc<Hosted>>| slot.clone().filter(|hosted| hosted.namespace.exists());
        if let Some(hosted) = current(&self.slots[position].read()) {
            return Some(hosted);
        }
        let mut slot = self.slots[position].write();
        if current(&slot).is_none() {
            let name = &self.node.config.registry.namespaces[position];
            *slot = self.layers.find(name).map(|namespace| self.host(name, namespace));
        }
        slot.clone()
    }

    /// The same, and the namespace is created if need be.
    pub async fn open(self: &Arc<Self>, permit: &Permit) -> Result<Arc<Hosted>, OpenError> {
        if let Some(hosted) = self.find(permit)? {
            return Ok(hosted);
        }
        self.layers.open(permit.namespace()).await?;
        self.find(permit)?.ok_or_else(|| layer::Error::Unavailable("the namespace was deleted".to_owned()).into())
    }

    /// The registries that run.
    pub fn all(&self) -> impl Iterator<Item = Arc<Hosted>> {
        self.slots.iter().filter_map(|slot| slot.read().clone())
    }

    fn host(self: &Arc<Self>, name: &str, namespace: LayerNamespace) -> Arc<Hosted> {
        let bytes_max = self.node.config.limits.memory.total_bytes / MEMORY_DIVISOR / self.slots.len();
        let hosted = Arc::new(Hosted {
            name: name.to_owned(),
            registry: Registry::new(namespace.keyspace(), bytes_max),
            namespace,
            dns_cache: dns::Cache::default(),
            closed: watch::Sender::new(self.node.lifecycle.draining()),
            last_contact: AtomicU64::new(clock::now().0),
        });
        tasks::spawn_job("registry", &(self.clone(), hosted.clone()), |(registries, hosted)| registries.serve(hosted));
        hosted
    }

    /// Follows a namespace while it exists. A node that drains leaves the registry, and still serves requests.
    async fn serve(self: Arc<Self>, hosted: Arc<Hosted>) {
        let (registry, me) = (&hosted.registry, member::describe(&self.node.config));
        let log = |error: &dyn std::fmt::Display| tracing::debug!(%error, namespace = hosted.name, "a step of the registry failed");
        let take_part = async {
            tokio::select! {
                () = registry.stay_member(&me, |error| log(error)) => {}
                () = registry.keep(me.id, &self.probes, Rng::new(clock::now().0 ^ me.id), |error| log(error)) => {}
                () = self.layers.while_leader(&hosted.name, history::compact) => {}
                () = hosted.closed() => {}
            }
            registry.leave(me.id).await.unwrap_or_else(|error| log(&error));
        };
        let exists = async {
            while hosted.namespace.exists() {
                if hosted.namespace.leader().is_some() {
                    hosted.last_contact.store(clock::now().0, Relaxed);
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            hosted.closed.send_replace(true);
        };
        // A task of its own, so that probes do not delay events.
        let follow = |hosted: Arc<Hosted>| async move {
            hosted.registry.follow(|error| tracing::debug!(%error, "the registry's events could not be read")).await;
        };
        let _following = tasks::spawn_job("registry-events", &hosted, follow).owned();
        tokio::join!(take_part, exists);
    }

    async fn run(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        let look = async {
            while !self.slots.is_empty() {
                (0..self.slots.len()).for_each(|position| drop(self.find_at(position)));
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            () = look => {}
            () = wait_until_set(&mut stop) => {}
        }
        for hosted in self.all() {
            hosted.closed.send_replace(true);
        }
    }
}

impl Collector for Registries {
    fn collect(self: Arc<Self>, metrics: &mut Metrics) -> Collecting<'_> {
        type Gauge = (&'static str, &'static str, fn(&Registry) -> usize);
        const GAUGES: [Gauge; 5] = [
            ("polder_registry_instances", "Registered instances.", |registry| registry.view().counts().0),
            ("polder_registry_checks", "Registered health checks.", |registry| registry.view().counts().1),
            ("polder_registry_members", "Nodes that share the checks.", |registry| registry.view().members().len()),
            ("polder_registry_bytes", "Estimated memory of the catalog.", |registry| registry.view().bytes()),
            ("polder_registry_blocked_queries", "Blocking queries that wait.", Registry::blocked_queries),
        ];
        for (name, help, read) in GAUGES {
            let mut gauges = metrics.gauges(name, help);
            for hosted in self.all() {
                gauges.set(&[("namespace", &hosted.name)], read(&hosted.registry));
            }
        }
        Box::pin(std::future::ready(()))
    }
}
