//! Reads, and blocking queries.

use super::admission::ERRORS;
use super::cache::Rendered;
use super::call::{Answer, Call, Recency};
use ::consul::{Blocking, CONTENT_HASH, Endpoint, Error, KvRead, Reader, Response, Selection};
use ::registry::kv::LIST_BYTES_MAX;
use ::registry::{Consistency, Indexed, Permissions, Topic, View};
use feature_discovery::Hosted;
use host::clock;
use hyper::StatusCode;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use stdx::Rng;

/// A waiting query keeps a body up to this size. A larger one is read again at the end, so waiting holds little memory.
const KEPT_BYTES_MAX: usize = 4 << 10;
/// A wait is extended by up to this fraction, so that clients which began together drift apart.
const JITTER_DIVISOR: u64 = 16;
/// How long a filter may hold the view, which cannot follow changes meanwhile.
const FILTER_TIME_MAX: Duration = Duration::from_secs(1);
/// Unless a setting says otherwise, one KV listing may hold this fraction of the node's memory.
const LISTING_DIVISOR: usize = 4;

enum Source<'r> {
    View(Selection<'r>),
    Kv(KvRead<'r>),
}

struct Read<'r> {
    call: &'r Call<'r>,
    hosted: &'r Arc<Hosted>,
    source: Source<'r>,
    topic: Topic,
}

/// What a waiting query remembers of a result.
#[derive(Clone)]
struct Seen {
    digest: u128,
    /// `None` if it is large.
    response: Option<Response>,
}

impl PartialEq for Seen {
    fn eq(&self, other: &Seen) -> bool {
        self.digest == other.digest
    }
}

impl From<Rendered> for Seen {
    fn from(Rendered { response, digest }: Rendered) -> Seen {
        Seen { digest, response: (response.body.len() <= KEPT_BYTES_MAX).then_some(response) }
    }
}

pub async fn serve(call: &Call<'_>, hosted: &Arc<Hosted>) -> Result<Answer, Error> {
    let blocking = call.query.blocking()?;
    let (topic, source) = match Selection::parse(&call.route, &call.query)? {
        Some(selection) => (selection.topic(), Source::View(selection)),
        None => KvRead::parse(&call.route, &call.query).map(|read| (read.topic(), Source::Kv(read)))?,
    };
    let accesses = call.accesses(|| match &source {
        Source::View(selection) => selection.resources(),
        Source::Kv(read) => vec![read.resource()],
    });
    let is_local = matches!(&source, Source::View(selection) if selection.is_local());
    let read = Read { call, hosted, source, topic };
    if is_local {
        return call.permit.audited(&accesses, &ERRORS, Box::pin(read.local(blocking))).await.map(Answer::from);
    }
    let Indexed { value: response, index, .. } =
        call.permit.audited(&accesses, &ERRORS, read.indexed(blocking)).await?;
    let (has_leader, last_contact) = (hosted.namespace.leader().is_some(), hosted.last_contact());
    Ok(Answer { response, recency: Some(Recency { index, has_leader, last_contact }) })
}

fn with_jitter(wait: Duration) -> Duration {
    let most = wait.as_nanos() as u64 / JITTER_DIVISOR;
    wait + Duration::from_nanos(Rng::new(clock::now().0).below(most + 1))
}

impl Read<'_> {
    /// A read of the agent API. It has no index; one instance can be awaited by its content hash.
    async fn local(&self, blocking: Blocking) -> Result<Response, Error> {
        let Indexed { value: Rendered { response, .. }, index, .. } = self.once(blocking.consistency).await?;
        let known = self.call.query.get("hash").filter(|_| self.call.route.endpoint == Endpoint::AgentService);
        if known.is_none_or(|known| response.header != Some((CONTENT_HASH, known.to_owned()))) {
            return Ok(response);
        }
        drop(response);
        Ok(self.indexed(Blocking { index: index.unsigned_abs(), ..blocking }).await?.value)
    }

    async fn indexed(&self, blocking: Blocking) -> Result<Indexed<Response>, Error> {
        if blocking.index == 0 {
            return Ok(self.once(blocking.consistency).await?.map(|rendered| rendered.response));
        }
        let Indexed { value: seen, index, revision } = self.wait(blocking).await?;
        if let Some(value) = seen.response {
            return self.call.permissions().map(|_| Indexed { value, index, revision });
        }
        let again = self.once(Consistency::Eventual).await?;
        Ok(Indexed { value: again.value.response, index: again.index.max(index), revision: again.revision })
    }

    /// Waits until the result changes, the time is up, or the node drains.
    async fn wait(&self, Blocking { index, wait, consistency }: Blocking) -> Result<Indexed<Seen>, Error> {
        let (is_closed, latest) = (AtomicBool::new(false), Mutex::new(None::<Indexed<Seen>>));
        let until = async {
            tokio::select! {
                () = tokio::time::sleep(with_jitter(wait)) => {}
                () = self.hosted.closed() => is_closed.store(true, Relaxed),
            }
        };
        let (is_closed, latest) = (&is_closed, &latest);
        let read = |consistency| async move {
            // A node that drains refuses new reads.
            if let Some(known) = latest.lock().clone().filter(|_| is_closed.load(Relaxed)) {
                return Ok(known);
            }
            let mut seen = Box::pin(self.once(consistency)).await?.map(Seen::from);
            // Clients wait on the list of services to learn that an instance has changed, although its body may stay the same.
            if self.call.route.endpoint == Endpoint::CatalogServices {
                seen.value.digest ^= u128::from(seen.index.unsigned_abs());
            }
            *latest.lock() = Some(seen.clone());
            Ok(seen)
        };
        let after = i64::try_from(index).unwrap_or(i64::MAX);
        self.hosted.registry.block(&self.topic, consistency, after, until, read).await
    }

    /// Reads the current result, under the caller's current permissions.
    async fn once(&self, consistency: Consistency) -> Result<Indexed<Rendered>, Error> {
        let (registry, permissions) = (&self.hosted.registry, self.call.permissions()?);
        let Indexed { value, index, revision } = match &self.source {
            Source::View(selection) => {
                let render = |view: &View, index| self.render(selection, &permissions, view, index);
                registry.read(&self.topic, consistency, render).await?
            }
            Source::Kv(read) => self.keys(read, &permissions, consistency).await?,
        };
        Ok(Indexed { value: value?, index, revision })
    }

    async fn keys(
        &self,
        read: &KvRead<'_>,
        permissions: &Permissions,
        consistency: Consistency,
    ) -> Result<Indexed<Result<Rendered, Error>>, Error> {
        let (port, registry) = (self.call.port, &self.hosted.registry);
        let by_memory = (port.node.config.limits.memory.total_bytes / LISTING_DIVISOR).max(LIST_BYTES_MAX);
        let bytes_max = port.node.config.registry.list_bytes_max.unwrap_or(by_memory);
        let is_listing = matches!(self.topic, Topic::Prefix(_));
        let mut _permit = if is_listing { port.listings.acquire().await.ok() } else { None };
        let found = match read.read(registry, permissions, consistency, bytes_max.min(LIST_BYTES_MAX)).await {
            Err(error) if error.status == StatusCode::PAYLOAD_TOO_LARGE && bytes_max > LIST_BYTES_MAX => {
                drop(_permit.take());
                _permit = port.large_listing.acquire().await.ok();
                Box::pin(read.read(registry, permissions, consistency, bytes_max)).await?
            }
            found => found?,
        };
        Ok(found.map(|response| Rendered::new(&port.node, response)))
    }

    fn render(
        &self,
        selection: &Selection<'_>,
        permissions: &Permissions,
        view: &View,
        index: i64,
    ) -> Result<Rendered, Error> {
        let Call { port, route, query, origin, .. } = self.call;
        let started = clock::now();
        let is_late = || clock::now().since(started) > FILTER_TIME_MAX;
        let reader = Reader { permissions, origin, datacenter: self.call.datacenter(), is_late: &is_late };
        let render = || Rendered::new(&port.node, selection.render(view, reader)?);
        if selection.is_shared_with(permissions, origin) {
            port.cache.get((self.hosted, route, query), (view.generation(), index), render)
        } else {
            render()
        }
    }
}
