//! One request: routing, admission, and the HTTP form of its answer.

use super::caller::{self, Client, Login};
use super::observe::Observation;
use super::{Port, cluster, read, tenant, write};
use crate::registry::{Hosted, OpenError};
use crate::trace::Scope;
use ::consul::{Cluster, Endpoint, Error, Query, Response, Route};
use ::registry::{Origin, Permissions};
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::{Body as _, Incoming};
use hyper::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderName, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::{HeaderMap, Request, StatusCode};
use std::sync::Arc;
use std::time::Duration;
use tenancy::Usage;

/// A request whose credentials have been checked.
pub struct Call<'a> {
    pub port: &'a Port,
    pub client: &'a Client,
    pub route: Route,
    pub query: Query,
    pub namespace: &'a str,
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
    /// What the caller may do now.
    pub fn permissions(&self) -> Result<Permissions, Error> {
        self.client.permissions(&self.port.node, self.login.as_deref(), self.namespace)
    }

    pub fn datacenter(&self) -> &str {
        &self.port.node.config.registry.datacenter
    }
}

/// Serves a request.
pub async fn answer(port: &Port, client: &Client, request: Request<Incoming>) -> hyper::Response<Full<Bytes>> {
    Scope::run(async move {
        let mut observation = Observation::begin(port, request.headers());
        let answer = dispatch(port, client, request, &mut observation).await;
        observation.end(&answer);
        let answer = answer.unwrap_or_else(|error| Response::from(error).into());
        client.payer.add(Usage { bytes_out: answer.response.body.len() as u64, ..Usage::default() });
        encode(answer)
    })
    .await
}

async fn dispatch(
    port: &Port,
    client: &Client,
    request: Request<Incoming>,
    observation: &mut Observation<'_>,
) -> Result<Answer, Error> {
    port.guard.check(&request).map_err(|refusal| Error::denied(refusal.to_string()))?;
    let (head, body) = request.into_parts();
    let route = Route::of(head.method.as_str(), head.uri.path())?;
    let (endpoint, query) = (route.endpoint, Query::parse(head.uri.query().unwrap_or_default())?);
    observation.endpoint = Some(endpoint);
    let namespace = port.registries.name(named_namespace(&head.headers, &query)).map_err(open_error)?;
    observation.hosted = port.registries.find(Some(namespace)).map_err(open_error)?;
    let origin = port.registries.origin(client.address.ip(), query.text("node").map(str::to_owned));
    let mut call = Call { port, client, route, query, namespace, origin, login: None };
    // Health indicators of clients ask for the leader without a token.
    if endpoint != Endpoint::StatusLeader {
        call.login = caller::log_in(&port.node, client, &head.headers, &call.query).await?;
        call.permissions().inspect_err(|error| call.audit_refusal(error, &[]))?;
    }
    drop(head);
    if call.query.text("dc").is_some_and(|named| !named.eq_ignore_ascii_case(call.datacenter())) {
        return Err(Error::no_datacenter());
    }
    if Cluster::serves(endpoint) {
        return Ok(cluster::describe(&call).into());
    }
    // A claimed length above the limit is refused without being read.
    tenant::admit(&call, (body.size_hint().lower() as usize).min(write::JSON_BYTES_MAX)).await?;
    let hosted: Arc<Hosted> = match &observation.hosted {
        Some(hosted) => hosted.clone(),
        None => observation
            .hosted
            .insert(Box::pin(port.registries.open(Some(namespace))).await.map_err(open_error)?)
            .clone(),
    };
    if endpoint.is_write() {
        // Boxed, so that blocking queries hold no room for it.
        return Box::pin(write::serve(&call, &hosted, body)).await.map(Answer::from);
    }
    observation.may_wait = call.query.text("index").is_some_and(|index| index != "0") || call.query.has("hash");
    read::serve(&call, &hosted).await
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
        headers.insert(name, HeaderValue::try_from(value).expect("the codec's headers hold no users' text"));
    }
    if let Some(Recency { index, has_leader, last_contact }) = recency {
        let has_leader = HeaderValue::from_static(if has_leader { "true" } else { "false" });
        headers.insert(HeaderName::from_static("x-consul-index"), index.into());
        headers.insert(HeaderName::from_static("x-consul-knownleader"), has_leader);
        headers.insert(HeaderName::from_static("x-consul-lastcontact"), (last_contact.as_millis() as u64).into());
    }
    http
}
