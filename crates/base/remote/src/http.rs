//! One blocking HTTP client for all services, and its adapter for `object_store`.

use crate::proxy::{self, Proxy};
use bytes::Bytes;
use client::http::TlsError;
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use std::future::Future;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use ureq::http::{Method, Request, Response, Uri};
use ureq::{Agent, AsSendBody, Body};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// No object of a backup is larger.
const RESPONSE_BYTES_MAX: u64 = 2 << 30;

/// A client with a pool of connections. It follows no redirect, and uses no proxy but that of [`proxy`].
#[derive(Clone, Debug)]
pub struct Http {
    agent: Agent,
    proxy: Option<Proxy>,
    response_bytes_max: u64,
    other_hosts: Option<OtherHosts>,
}

/// What is also trusted for hosts other than a service's own, such as the one that issues its tokens.
#[derive(Clone, Debug)]
struct OtherHosts {
    service: Uri,
    /// `None` for the system's CAs.
    ca: Option<PathBuf>,
    timeout: Duration,
}

impl Http {
    /// A client that trusts the CAs in the file `ca`, or those of the system. `timeout` bounds each request as a whole.
    ///
    /// # Errors
    /// The file cannot be used.
    pub fn new(ca: Option<&Path>, timeout: Duration) -> Result<Http, String> {
        let config = match (tls::ClientOptions { ca: ca.map(Path::to_owned), ..Default::default() }).config() {
            Ok(config) => Some(config),
            // Plain HTTP works on a machine without CAs.
            Err(_) if ca.is_none() => client::http::trusting_nothing(),
            Err(error) => return Err(error.to_string()),
        };
        let agent = client::http::agent(config.map(Arc::new), timeout, Some(CONNECT_TIMEOUT));
        Ok(Http { agent, proxy: proxy::installed()?, response_bytes_max: RESPONSE_BYTES_MAX, other_hosts: None })
    }

    /// A client for the service at `endpoint`, which must have its certificate from `own_ca` if both are given. Its identity
    /// service may also have one from `usual_ca`, or from the system's CAs.
    pub(crate) fn for_service(
        endpoint: Option<&str>,
        own_ca: Option<&Path>,
        usual_ca: Option<&Path>,
        timeout: Duration,
    ) -> Result<Http, String> {
        let service = endpoint.filter(|_| own_ca.is_some()).and_then(|endpoint| endpoint.parse().ok());
        let other_hosts = service.map(|service| OtherHosts { service, ca: usual_ca.map(Path::to_owned), timeout });
        Ok(Http { other_hosts, ..Http::new(own_ca.or(usual_ca), timeout)? })
    }

    /// As [`Http::send`], but another host than the service's gets a second handshake, with the usual CAs.
    fn send_to_any_host(&self, request: Request<Bytes>) -> Result<Response<Bytes>, ureq::Error> {
        let is_other = |hosts: &&OtherHosts| hosts.service.authority() != request.uri().authority();
        let Some(OtherHosts { ca, timeout, .. }) = self.other_hosts.as_ref().filter(is_other) else {
            return self.send(request);
        };
        match self.send(request.clone()) {
            Err(ureq::Error::Io(error)) if TlsError::within(&error).is_some() => {
                Http::new(ca.as_deref(), *timeout).map_err(io::Error::other)?.send(request)
            }
            sent => sent,
        }
    }

    /// Makes [`Http::send`] fail on a larger response.
    #[must_use]
    pub fn with_response_limit(self, response_bytes_max: u64) -> Http {
        Http { response_bytes_max, ..self }
    }

    /// Sends a request, through the proxy unless its host is an exception.
    pub(crate) fn run(&self, request: Request<impl AsSendBody>) -> Result<Response<Body>, ureq::Error> {
        let proxy = self.proxy.as_ref().and_then(|proxy| proxy.route(request.uri()));
        let sent = match proxy {
            Some(proxy) => self.agent.run(self.agent.configure_request(request).proxy(Some(proxy.clone())).build()),
            None => self.agent.run(request),
        };
        sent.map_err(|error| match (error, proxy) {
            (error, Some(proxy)) if is_unreachable(&error) => {
                ureq::Error::ConnectProxyFailed(format!("{}:{} cannot be reached", proxy.host(), proxy.port()))
            }
            (ureq::Error::ConnectProxyFailed(why), _) => ureq::Error::ConnectProxyFailed(format!(
                "{why}; check the login in outbound.proxy, and the proxy's rules"
            )),
            (ureq::Error::Io(error), _) => ureq::Error::Io(TlsError::within(&error).map_or(error, io::Error::other)),
            (error, _) => error,
        })
    }

    /// Sends a request and reads the whole response, whatever its status.
    ///
    /// # Errors
    /// There is no complete response.
    pub fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, ureq::Error> {
        let (parts, body) = request.into_parts();
        let response = if body.is_empty() && !matches!(parts.method, Method::PUT | Method::POST) {
            self.run(Request::from_parts(parts, ()))?
        } else {
            self.run(Request::from_parts(parts, &body[..]))?
        };
        let (parts, mut body) = response.into_parts();
        let bytes = body.with_config().limit(self.response_bytes_max).read_to_vec()?;
        Ok(Response::from_parts(parts, bytes.into()))
    }
}

fn is_unreachable(error: &ureq::Error) -> bool {
    match error {
        ureq::Error::Io(error) => matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::HostUnreachable),
        other => matches!(other, ureq::Error::HostNotFound | ureq::Error::ConnectionFailed),
    }
}

/// Runs one of `object_store`'s futures on the calling thread. Its requests block that thread.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    thread_local! {
        static RUNTIME: tokio::runtime::Runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .expect("a runtime without I/O needs no resource");
    }
    RUNTIME.with(|runtime| runtime.block_on(future))
}

impl HttpConnector for Http {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Http {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (parts, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let response = self.send_to_any_host(Request::from_parts(parts, body)).map_err(|error| {
            let kind = match error {
                ureq::Error::Timeout(_) => HttpErrorKind::Timeout,
                ureq::Error::HostNotFound | ureq::Error::ConnectionFailed | ureq::Error::ConnectProxyFailed(_) => {
                    HttpErrorKind::Connect
                }
                ureq::Error::Io(_) => HttpErrorKind::Request,
                _ => HttpErrorKind::Unknown,
            };
            HttpError::new(kind, error)
        })?;
        Ok(response.map(Into::into))
    }
}
