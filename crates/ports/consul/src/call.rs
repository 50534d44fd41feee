//! One request: routing, admission, and the HTTP form of its answer.

use super::admission::{ERRORS, completion, operation};
use super::caller::{self, Client, Login};
use super::{Port, cluster, read, write};
use ::consul::{Cluster, Endpoint, Error, Query, Response, Route, canonical_path, is_stored};
use ::registry::{Origin, Permissions};
use bytes::Bytes;
use feature_discovery::{Evidence, OpenError};
use gateway::Protocol;
use host::admission::exemptions::Check;
use host::admission::{self, Caller, Cost, Operation, Permit};
use host::trace::{Scope, TraceContext};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Body as _, Incoming};
use hyper::header::{
    CONNECTION, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderName, HeaderValue, X_CONTENT_TYPE_OPTIONS,
};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Request, StatusCode, Uri};
use std::sync::Arc;
use std::time::Duration;

/// The unread body of a refused request is discarded within these bounds. Beyond them, its connection is closed.
const DISCARD_BYTES_MAX: usize = 256 * 1024;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// An admitted request.
pub struct Call<'a> {
    pub port: &'a Port,
    pub client: &'a Client,
    pub route: Route,
    pub query: Query,
    pub permit: Permit,
    pub origin: Origin,
    pub login: Option<Arc<Login>>,
}

/// A response, and for a read of the registry how recent it is.
pub struct Answer {
    pub response: Response,
    pub recency: Option<Recency>,
}

/// What the headers of a blocking query say.
pub struct Recency {
    pub index: i64,
    pub has_leader: bool,
    pub last_contact: Duration,
}

impl From<Response> for Answer {
    fn from(response: Response) -> Answer {
        Answer { response, recency: None }
    }
}

fn open_error(error: OpenError) -> Error {
    match error {
        OpenError::Store(error) => error.into(),
        OpenError::UnknownNamespace(_) => Error::not_found("The namespace is not among registry.namespaces"),
        OpenError::Off => Error::unavailable(error.to_string()),
    }
}

impl Call<'_> {
    /// The caller's current permissions.
    pub fn permissions(&self) -> Result<Permissions, Error> {
        self.client.permissions(&self.port.node, self.login.as_deref(), self.permit.namespace())
    }

    pub fn datacenter(&self) -> &str {
        &self.port.node.config.registry.datacenter
    }
}

/// Serves a request.
pub async fn answer(port: &Port, client: &Client, http: Request<Incoming>) -> hyper::Response<Full<Bytes>> {
    Scope::run(async move {
        let guarded = port.guard.check(&http).map_err(|refusal| Error::denied(refusal.to_string()));
        let route = guarded.and_then(|()| route(&http));
        let operation =
            route.as_ref().map_or_else(|_| Operation::unknown(Protocol::Consul), |to| operation(to.endpoint));
        let request = admission::Request::begin(&port.node, operation, TraceContext::from_headers(http.headers()));
        let (head, mut body) = http.into_parts();
        let answer = match route {
            Ok(route) => dispatch(port, client, route, (head, &mut body), &request).await,
            Err(error) => Err(error),
        };
        let cause = answer.as_ref().err().filter(|error| error.status != StatusCode::OK).map(|error| error.cause);
        let answer = answer.unwrap_or_else(|error| Response::from(error).into());
        request.finish(completion(&answer, cause));
        let mut response = encode(answer);
        if cause.is_some() && !Box::pin(discard(body)).await {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    })
    .await
}

/// The redirection of a URL whose path is not canonical.
fn redirection(uri: &Uri) -> Option<Error> {
    canonical_path(uri.path()).map(|path| Error::moved(&path, uri.query()))
}

fn route(http: &Request<Incoming>) -> Result<Route, Error> {
    Route::of(http.method().as_str(), http.uri().path()).map_err(|error| redirection(http.uri()).unwrap_or(error))
}

/// Reads what is left of a refused request's body. Returns whether its connection can serve another request.
async fn discard(body: Incoming) -> bool {
    if body.size_hint().lower() > DISCARD_BYTES_MAX as u64 {
        return false;
    }
    let mut body = Limited::new(body, DISCARD_BYTES_MAX);
    let read = async {
        while let Some(frame) = body.frame().await {
            frame.ok()?;
        }
        Some(())
    };
    tokio::time::timeout(DISCARD_TIMEOUT, read).await == Ok(Some(()))
}

async fn dispatch(
    port: &Port,
    client: &Client,
    route: Route,
    (head, body): (Parts, &mut Incoming),
    request: &admission::Request,
) -> Result<Answer, Error> {
    let (endpoint, query) = (route.endpoint, Query::parse(head.uri.query().unwrap_or_default())?);
    let namespace = port.registries.name(named_namespace(&head.headers, &query)).map_err(open_error)?;
    request.enter(namespace);
    let needs_login = request.operation().has(Check::Rights);
    let login = if needs_login { caller::log_in(&port.node, client, &head.headers, &query).await? } else { None };
    let caller = client.caller(&port.node, login.as_deref(), namespace);
    let caller = caller.map_err(|error| request.refuse(&client.connection, Caller::Anonymous, error, &ERRORS))?;
    // A claimed length above the limit is refused without being read.
    let cost = Cost::Body((body.size_hint().lower() as usize).min(write::body_bytes_max(&port.node, endpoint)));
    let permit = request.admit(&client.connection, caller, cost, &ERRORS).await?;
    let (address, common_name) = (client.connection.address, client.common_name());
    let evidence = Evidence { address, headers: &head.headers, common_name };
    let origin = port.registries.origin(&permit, evidence, query.text("node").map(str::to_owned));
    let is_kv = matches!(endpoint, Endpoint::KvGet | Endpoint::KvPut | Endpoint::KvDelete);
    let moved = is_kv.then(|| redirection(&head.uri)).flatten().map(Box::new);
    drop(head);
    query.require_local()?;
    let call = Call { port, client, route, query, permit, origin, login };
    if call.query.text("dc").is_some_and(|named| !named.eq_ignore_ascii_case(call.datacenter())) {
        return Err(Error::no_datacenter());
    }
    if Cluster::serves(endpoint) {
        return Ok(cluster::describe(&call).into());
    }
    let hosted = match port.registries.find(&call.permit).map_err(open_error)? {
        Some(hosted) => hosted,
        None => Box::pin(port.registries.open(&call.permit)).await.map_err(open_error)?,
    };
    // Keys such as `a//b` can be stored through a transaction or the etcd port, and stay reachable by their paths.
    if let Some(moved) = moved
        && !Box::pin(is_stored(&call.route, &call.query, &hosted.registry, &call.permissions()?)).await?
    {
        return Err(*moved);
    }
    let answer = if endpoint.is_write() {
        // Boxed, so that it does not enlarge the futures of blocking queries.
        Box::pin(write::serve(&call, &hosted, body)).await.map(Answer::from)
    } else {
        if call.query.text("index").is_some_and(|index| index != "0") || call.query.has("hash") {
            request.allow_waiting();
        }
        read::serve(&call, &hosted).await
    };
    answer.map_err(|error| if hosted.namespace.leader().is_none() { error.without_leader() } else { error })
}

fn named_namespace<'r>(headers: &'r HeaderMap, query: &'r Query) -> Option<&'r str> {
    // Bytes that are no text must not fall back to the default namespace.
    let in_header = || headers.get("x-consul-namespace").map(|value| value.to_str().unwrap_or("?"));
    query.text("ns").or_else(in_header).filter(|name| !name.is_empty())
}

fn encode(Answer { response, recency }: Answer) -> hyper::Response<Full<Bytes>> {
    let mut http = hyper::Response::new(Full::new(response.body));
    *http.status_mut() = StatusCode::from_u16(response.status).expect("the codec uses standard statuses");
    let headers = http.headers_mut();
    if let Some(content_type) = response.content_type {
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    }
    // Raw values and errors hold users' text, which a browser must not run.
    if response.content_type.is_some_and(|content_type| content_type.starts_with("text/")) {
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
    }
    if let Some((name, value)) = response.header {
        // As bytes, because a redirection repeats the request's path and query, which need not be ASCII.
        headers.insert(name, HeaderValue::try_from(value.into_bytes()).expect("a header has no control characters"));
    }
    if let Some(Recency { index, has_leader, last_contact }) = recency {
        let has_leader = HeaderValue::from_static(if has_leader { "true" } else { "false" });
        headers.insert(HeaderName::from_static("x-consul-index"), index.into());
        headers.insert(HeaderName::from_static("x-consul-knownleader"), has_leader);
        headers.insert(HeaderName::from_static("x-consul-lastcontact"), (last_contact.as_millis() as u64).into());
    }
    http
}
