//! The connections of the HTTP port, which applications share with probes, scrapers and operators.
//!
//! ```text
//!   accept ─┬─ a regular slot is free ─▶ any request, with keep-alive
//!           └─ otherwise, the reserve ─▶ one request; an application's is answered with 503
//! ```
//!
//! Invariant: an application never keeps a connection of the reserve, so all other requests get through however many it opens.

use super::v1;
use api::{Error, ErrorCode};
use axum::Router;
use axum::response::Response;
use futures_util::future::OptionFuture;
use host::Node;
use host::admin::access::Remote;
use host::admission::Client;
use host::backlog::{Backlog, Charged, Kind};
use host::net::{Listener, Stream};
use hyper::Request;
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1::Builder;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};

/// The regular slots of a node that may open few files, or does not serve yet.
pub const REGULAR_MIN: usize = 128;
/// Connections beyond the regular ones. Further clients wait to be accepted.
const RESERVE: usize = 128;
/// How long the head of the next request may take. Then the connection ends, and its slot is free.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// The same in the reserve, which a pool of idle connections must not occupy.
const RESERVE_HEAD_TIMEOUT: Duration = Duration::from_secs(1);
/// The input that one connection may buffer, and so the largest head.
const BUFFER_BYTES: usize = 64 << 10;
/// Requests at a time whose body is larger than `BUFFER_BYTES` or of unknown size. Further ones are read later.
const LARGE_BODIES_MAX: usize = 256;
/// The paths that applications use.
const APPLICATION_PATHS: [&str; 2] = ["/api/v1/data/", "/api/v1/sessions"];

/// What the connections share.
struct Port {
    app: TowerToHyperService<Router>,
    large_bodies: Semaphore,
    /// `None` while the node waits for its peers.
    node: Option<Arc<Node>>,
}

/// Accepts connections until it is dropped. They end with it, because the port's next server has other routes.
pub async fn accept(app: Router, listener: Listener, regular: usize, node: Option<Arc<Node>>) {
    let regular = regular.max(REGULAR_MIN);
    let (_serving, served) = watch::channel(());
    let slots = Arc::new(Semaphore::new(regular));
    let port =
        Arc::new(Port { app: TowerToHyperService::new(app), large_bodies: Semaphore::new(LARGE_BODIES_MAX), node });
    let serve = |stream| connection(stream, slots.clone().try_acquire_owned().ok(), port.clone(), served.clone());
    listener.serve(regular + RESERVE, serve).await;
}

/// Without a slot, the connection is one of the reserve.
async fn connection(
    mut stream: Stream,
    slot: Option<OwnedSemaphorePermit>,
    port: Arc<Port>,
    mut served: watch::Receiver<()>,
) {
    stream.close_when_stalled();
    let backlog = port.node.as_ref().map(|node| stream.open_backlog(&node.memory.backlogs, "http"));
    let evicted = OptionFuture::from(backlog.clone().map(Backlog::evicted));
    let is_regular = slot.is_some();
    let mut builder = Builder::new();
    builder.timer(TokioTimer::new()).max_buf_size(BUFFER_BYTES).keep_alive(is_regular);
    builder.header_read_timeout(if is_regular { HEAD_TIMEOUT } else { RESERVE_HEAD_TIMEOUT });
    let client = Client::new(stream.remote_addr(), audit::Port::Http);
    let remote = Remote { client, certificate: stream.client_certificate().cloned() };
    let asked = &Notify::new();
    let service = service_fn(move |mut request: Request<Incoming>| {
        asked.notify_one();
        request.extensions_mut().insert(remote.clone());
        // Boxed, so that an idle connection does not hold the space of a request.
        Box::pin(port.clone().respond(request, is_regular, remote.client.address, backlog.clone()))
    });
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        Some(()) = evicted => return,
        () = async {
            // Nothing is ever sent: the sender is gone.
            let _ = served.changed().await;
            // A shutdown would drop a first request that is still unread.
            let _ = tokio::time::timeout(RESERVE_HEAD_TIMEOUT, asked.notified()).await;
        } => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "an HTTP connection ended");
    }
}

impl Port {
    async fn respond(
        self: Arc<Port>,
        request: Request<Incoming>,
        is_regular: bool,
        client: SocketAddr,
        backlog: Option<Arc<Backlog>>,
    ) -> Result<Response, Infallible> {
        if !is_regular && APPLICATION_PATHS.iter().any(|path| request.uri().path().starts_with(path)) {
            self.node.iter().for_each(|node| node.meters.note_refused_connection("http", client));
            v1::discard(request.map(axum::body::Body::new)).await;
            let why = "this node's HTTP port has its maximum of connections; retry, or use another node";
            return Ok(v1::error_response(Error::new(ErrorCode::Unavailable, why)));
        }
        let is_large = request.body().size_hint().upper().is_none_or(|bytes| bytes > BUFFER_BYTES as u64);
        // The reserve is small enough to need no such limit, and must not wait for applications.
        let _permit = if is_large && is_regular { self.large_bodies.acquire().await.ok() } else { None };
        let response = self.app.call(request).await?;
        let Some(backlog) = backlog else { return Ok(response) };
        Ok(response.map(|body| axum::body::Body::new(Charged::new(body, backlog, Kind::Reply))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve_waiting;
    use host::bootstrap::WaitReason;
    use host::net::{BoundPort, Guard, Transport};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    /// A client that keeps its connection would hear for what the node waited as long as it asks.
    #[tokio::test]
    async fn connections_end_with_their_server_after_their_first_request() {
        let listener = BoundPort::new(([127, 0, 0, 1], 0).into(), "a test")
            .unwrap()
            .listen(&Transport::default(), tls::Service::Http)
            .unwrap();
        let address = listener.local_addr().unwrap();
        let mut late = tokio::net::TcpStream::connect(address).await.unwrap();
        let mut client = tokio::net::TcpStream::connect(address).await.unwrap();
        let guard = Guard::new(&config::load(&Default::default()).unwrap());
        let serving = tokio::spawn(serve_waiting(WaitReason::default(), guard, false, |app| app, listener));
        client.write_all(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
        assert!(client.read(&mut [0; 1024]).await.unwrap() > 0);
        serving.abort();
        let mut rest = Vec::new();
        let end = client.read_to_end(&mut rest);
        tokio::time::timeout(HEAD_TIMEOUT / 2, end).await.expect("the connection ends").unwrap();

        late.write_all(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
        let mut answer = String::new();
        late.read_to_string(&mut answer).await.unwrap();
        assert!(answer.ends_with("alive\n"), "a connection that was accepted gets its first answer: {answer}");
    }
}
