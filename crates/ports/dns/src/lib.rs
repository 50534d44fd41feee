//! The DNS port. It answers from this node's view of the registry, so it needs no other node.
//!
//! Invariants: a question needs no login, and never reads from a shard. Only a question whose namespace is not loaded waits, or one
//! whose answer is a host name that a recursor resolves; the number of these and their wait are bounded.
//!
//! Not here: the wire format and the zone's records (crate `dns`), and the registry's rules (crate `registry`).

mod local_addresses;
mod recursors;
mod tcp;
mod udp;

use dns::{Catalog, Missing, Query, Recursion, Transport, Verdict, Zone};
use feature_discovery::{Hosted, Registries};
use gateway::{ErrorKind, Protocol};
use host::admission::{Completion, Cost, Form, Operation, Permit, Request};
use host::net::{DnsSockets, Proxies};
use host::{Node, clock, tasks};
use recursors::Recursors;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;
use stdx::Rng;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How long a question waits for its namespace to be created or loaded. Resolvers usually give up after 2 to 5 seconds.
const LOAD_WAIT: Duration = Duration::from_millis(1500);
const LOAD_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Questions that may wait so. Further ones get SERVFAIL at once.
const WAITING_MAX: usize = 64;

/// Serves UDP and TCP until the future is dropped.
pub async fn serve(node: Arc<Node>, registries: Arc<Registries>, sockets: DnsSockets) {
    let settings = &node.config.registry;
    let responder = Arc::new(Responder {
        zone: Zone::new(&settings.domain, &settings.datacenter, settings.dns_ttl).expect("the domain was validated"),
        default_namespace: settings.namespaces[0].clone(),
        registries,
        recursors: Recursors::new(&settings.recursors),
        proxies: sockets.tcp.proxies().clone(),
        waiting: Arc::new(Semaphore::new(WAITING_MAX)),
        creating: Arc::new(Semaphore::new(1)),
        node,
    });
    tokio::join!(udp::serve(sockets.udp, responder.clone()), tcp::serve(sockets.tcp, responder));
}

struct Responder {
    zone: Zone,
    default_namespace: String,
    registries: Arc<Registries>,
    recursors: Recursors,
    proxies: Proxies,
    node: Arc<Node>,
    waiting: Arc<Semaphore>,
    /// Questions start one creation of a namespace at a time.
    creating: Arc<Semaphore>,
}

/// A question with the registry that answers it.
struct Question {
    query: Query,
    hosted: Result<Arc<Hosted>, Missing>,
    request: Request,
    /// `None` if it is about no registry.
    permit: Option<Permit>,
}

impl Responder {
    /// `None` for a packet that gets no response.
    fn read(&self, packet: &[u8]) -> Option<Question> {
        let query = self.zone.read(packet)?;
        let known = |(number, name)| Operation::new(Protocol::Dns, number, name, Form::Untraced);
        let operation = query.record_type().map_or_else(|| Operation::unknown(Protocol::Dns), known);
        let request = Request::begin(&self.node, operation, None);
        let namespace = self.registries.name(query.namespace()).ok().filter(|_| query.needs_catalog());
        let permit = namespace.map(|namespace| {
            request.enter(namespace);
            request.admit_exempt(Cost::Body(packet.len()))
        });
        Some(Question { query, hosted: self.find(permit.as_ref()), request, permit })
    }

    fn find(&self, permit: Option<&Permit>) -> Result<Arc<Hosted>, Missing> {
        let hosted = self.registries.find(permit.ok_or(Missing::Unknown)?).map_err(|_| Missing::Unknown)?;
        hosted.filter(|hosted| hosted.registry.view().is_loaded()).ok_or(Missing::Unavailable)
    }

    /// A permit for [`Responder::wait`], if the question's registry is unavailable and not too many wait already.
    fn should_wait(&self, question: &Question) -> Option<OwnedSemaphorePermit> {
        let is_unavailable = matches!(question.hosted, Err(Missing::Unavailable));
        is_unavailable.then(|| self.waiting.clone().try_acquire_owned().ok()).flatten()
    }

    /// Waits for the question's registry. A new one is ready when a node has registered itself, so that `polder` is not denied.
    async fn wait(&self, question: &mut Question, _place: OwnedSemaphorePermit) {
        let began = clock::now();
        if let (Ok(creation), Some(permit)) = (self.creating.clone().try_acquire_owned(), question.permit.clone()) {
            let registries = self.registries.clone();
            tasks::spawn("create-namespace", async move {
                if let Err(error) = registries.open(&permit).await {
                    tracing::debug!(%error, "a DNS question could not open its namespace");
                }
                drop(creation);
            });
        }
        let is_ready = |hosted: &Arc<Hosted>| !hosted.registry.view().members().is_empty();
        while !question.hosted.as_ref().is_ok_and(is_ready) && clock::now().since(began) < LOAD_WAIT {
            tokio::time::sleep(LOAD_POLL_INTERVAL).await;
            question.hosted = self.find(question.permit.as_ref());
        }
    }

    /// Replaces the contents of `packet` with the response. Returns a permit if [`Responder::recurse`] should complete it.
    fn respond(
        &self,
        question: &Question,
        transport: Transport,
        rng: &mut Rng,
        packet: &mut Vec<u8>,
    ) -> Option<OwnedSemaphorePermit> {
        let mut respond = |catalog| self.zone.respond(&question.query, catalog, transport, rng, packet);
        let view;
        let verdict = match &question.hosted {
            Ok(hosted) => {
                view = hosted.registry.view();
                let is_default = hosted.name == self.default_namespace;
                respond(Ok(Catalog { view: &view, cache: &hosted.dns_cache, is_default }))
            }
            Err(missing) => respond(Err(*missing)),
        };
        let error = match verdict {
            Verdict::Answered | Verdict::NamesHost => None,
            Verdict::Refused => Some(ErrorKind::Client),
            Verdict::Failed => Some(ErrorKind::Server),
        };
        question.request.finish(Completion { error, bytes: packet.len(), ..Completion::default() });
        (verdict == Verdict::NamesHost).then(|| self.recursors.admit()).flatten()
    }

    /// Adds the addresses of the host names in a response.
    async fn recurse(&self, query: &Query, transport: Transport, packet: &mut Vec<u8>, _place: OwnedSemaphorePermit) {
        if let Some((recursion, targets)) = Recursion::of(&self.zone, query, transport, packet) {
            self.recursors.complete(recursion, &targets, packet).await;
        }
    }

    /// Responds after all the waiting that a question needs.
    async fn respond_fully(&self, question: &Question, transport: Transport, rng: &mut Rng, packet: &mut Vec<u8>) {
        if let Some(place) = self.respond(question, transport, rng, packet) {
            self.recurse(&question.query, transport, packet, place).await;
        }
    }
}

/// A generator for shuffling that differs from every other.
fn seeded_rng() -> Rng {
    Rng::new(RandomState::new().hash_one(()))
}
