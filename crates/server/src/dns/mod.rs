//! The DNS port. It answers from this node's view of the registry, so it needs no other node.

mod local_addresses;
mod tcp;
mod udp;

use crate::clock;
use crate::net::DnsSockets;
use crate::node::Node;
use crate::registry::{Hosted, Registries};
use dns::{Catalog, Missing, Query, Transport, Verdict, Zone};
use gateway::{ErrorKind, Protocol, RequestScope, UNKNOWN_COMMAND};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, Rng};
use tenancy::{Tally, Usage};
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
        other_requests: node.gateway.requests.scope(Protocol::Dns, "", Query::RECORD_TYPES + 1),
        waiting: Arc::new(Semaphore::new(WAITING_MAX)),
        creating: Arc::new(Semaphore::new(1)),
    });
    tokio::join!(udp::serve(sockets.udp, responder.clone()), tcp::serve(sockets.tcp, responder));
}

struct Responder {
    zone: Zone,
    default_namespace: String,
    registries: Arc<Registries>,
    /// The metrics of questions that reach no namespace.
    other_requests: Option<RequestScope>,
    waiting: Arc<Semaphore>,
    /// Questions start one creation of a namespace at a time.
    creating: Arc<Semaphore>,
}

/// A question with the registry that answers it.
struct Question {
    query: Query,
    hosted: Result<Arc<Hosted>, Missing>,
    began: Mono,
    bytes: usize,
}

impl Responder {
    /// `None` for a packet that gets no response.
    fn read(&self, packet: &[u8]) -> Option<Question> {
        let began = clock::now();
        let query = self.zone.read(packet)?;
        let hosted = if query.needs_catalog() { self.find(&query) } else { Err(Missing::Unknown) };
        Some(Question { query, hosted, began, bytes: packet.len() })
    }

    fn find(&self, query: &Query) -> Result<Arc<Hosted>, Missing> {
        let hosted = self.registries.find(query.namespace()).map_err(|_| Missing::Unknown)?;
        hosted.filter(|hosted| hosted.registry.view().is_loaded()).ok_or(Missing::Unavailable)
    }

    /// A permit for [`Responder::wait`], if the question's registry is unavailable and not too many wait already.
    fn should_wait(&self, question: &Question) -> Option<OwnedSemaphorePermit> {
        let is_unavailable = matches!(question.hosted, Err(Missing::Unavailable));
        is_unavailable.then(|| self.waiting.clone().try_acquire_owned().ok()).flatten()
    }

    /// Waits for the question's registry. A new one is ready when a node has registered itself, so that `polder` is not denied.
    async fn wait(&self, question: &mut Question, _permit: OwnedSemaphorePermit) {
        if let Ok(permit) = self.creating.clone().try_acquire_owned() {
            let (registries, namespace) = (self.registries.clone(), question.query.namespace().map(str::to_owned));
            tokio::spawn(async move {
                if let Err(error) = registries.open(namespace.as_deref()).await {
                    tracing::debug!(%error, "a DNS question could not open its namespace");
                }
                drop(permit);
            });
        }
        let is_ready = |hosted: &Arc<Hosted>| !hosted.registry.view().members().is_empty();
        while !question.hosted.as_ref().is_ok_and(is_ready) && clock::now().since(question.began) < LOAD_WAIT {
            tokio::time::sleep(LOAD_POLL_INTERVAL).await;
            question.hosted = self.find(&question.query);
        }
    }

    /// Replaces the contents of `packet` with the response.
    fn respond(&self, question: &Question, transport: Transport, rng: &mut Rng, packet: &mut Vec<u8>) {
        let mut respond = |catalog| self.zone.respond(&question.query, catalog, transport, rng, packet);
        let view;
        let (verdict, requests) = match &question.hosted {
            Ok(hosted) => {
                view = hosted.registry.view();
                let is_default = hosted.name == self.default_namespace;
                (respond(Ok(Catalog { view: &view, cache: &hosted.dns_cache, is_default })), &hosted.dns_requests)
            }
            Err(missing) => (respond(Err(*missing)), &self.other_requests),
        };
        if let Some(requests) = requests {
            count(requests, question, verdict);
        }
        if let Some(account) = question.hosted.as_ref().ok().and_then(|hosted| hosted.dns_account.as_ref()) {
            // Without CPU time: DNS is never paced, so it would only slow this user's other requests.
            let (bytes_in, bytes_out) = (question.bytes as u64, packet.len() as u64);
            account.record(&Tally::of(Usage { requests: 1, bytes_in, bytes_out, ..Usage::default() }), question.began);
        }
    }
}

fn count(requests: &RequestScope, question: &Question, verdict: Verdict) {
    let (number, name) = question.query.record_type().unwrap_or((Query::RECORD_TYPES, UNKNOWN_COMMAND));
    let command = (number, || name.to_owned());
    requests.record(command, clock::now().since(question.began).as_nanos() as u64, 1);
    match verdict {
        Verdict::Answered => {}
        Verdict::Refused => requests.record_error(command, ErrorKind::Client),
        Verdict::Failed => requests.record_error(command, ErrorKind::Server),
    }
}

/// A generator for shuffling that differs from every other.
fn seeded_rng() -> Rng {
    Rng::new(RandomState::new().hash_one(()))
}
