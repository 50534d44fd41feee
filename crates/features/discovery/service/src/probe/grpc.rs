//! gRPC probes: one call of `grpc.health.v1.Health/Check` on a new connection.

use super::dialer::Dialer;
use super::endpoint::Endpoint;
use super::error::{Error, before};
use super::tls_client::{TlsClient, TlsOptions};
use super::{USER_AGENT, clip};
use bytes::{BufMut as _, Bytes};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{self, HeaderMap};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use percent_encoding::percent_decode;
use prost::Message;
use registry::{Probe, Status};
use std::sync::{Arc, Weak};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// A message follows a compression flag and its length as a big-endian `u32`.
const PREFIX_BYTES: usize = 5;
/// The size of an answer, in bytes. A valid one has 7.
const ANSWER_BYTES_MAX: usize = 1024;
/// The values of `HealthCheckResponse.ServingStatus`, by number.
const SERVING_STATUSES: [&str; 4] = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];
const SERVING: u32 = 1;

#[derive(Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(Message)]
struct HealthCheckResponse {
    #[prost(uint32, tag = "1")]
    status: u32,
}

/// The status that the target's answer stands for, and the answer as text.
pub(super) async fn run(
    dialer: &Dialer,
    tls: &TlsClient,
    probe: &Probe,
    deadline: Instant,
) -> Result<(Status, String), Error> {
    let (endpoint, request) = request(probe)?;
    let stream = dialer.dial(&endpoint, deadline).await?;
    let step = "waiting for the response";
    let status = if probe.use_tls {
        let (server_name, skip_verify) = (&probe.tls_server_name, probe.tls_skip_verify);
        let options = TlsOptions { server_name, skip_verify, protocol: Some(b"h2") };
        before(deadline, step, call(tls.handshake(stream, &endpoint, options, deadline).await?, request)).await?
    } else {
        before(deadline, step, call(stream, request)).await?
    };
    if status == SERVING {
        return Ok((Status::Passing, "success".to_owned()));
    }
    let name = SERVING_STATUSES.get(status as usize).map_or_else(|| status.to_string(), |name| (*name).to_owned());
    Ok((Status::Critical, format!("the serving status is {name}")))
}

/// The request for a target `host:port` or `host:port/service`.
pub(super) fn request(probe: &Probe) -> Result<(Endpoint, Request<Full<Bytes>>), Error> {
    let (endpoint, service) = probe.target.split_once('/').unwrap_or((&probe.target, ""));
    let malformed = |_| Error::Invalid(format!("{:?} is not host:port or host:port/service", clip(&probe.target)));
    let endpoint = Endpoint::parse(endpoint).map_err(malformed)?;
    let message = HealthCheckRequest { service: service.trim().to_owned() }.encode_to_vec();
    let mut body = vec![0];
    body.put_u32(message.len() as u32);
    body.extend(message);
    let scheme = if probe.use_tls { "https" } else { "http" };
    let request = Request::post(format!("{scheme}://{endpoint}/grpc.health.v1.Health/Check"))
        .header(header::CONTENT_TYPE, "application/grpc")
        .header(header::TE, "trailers")
        .header(header::USER_AGENT, USER_AGENT)
        .body(Full::new(body.into()))
        .map_err(|why| Error::Invalid(format!("the host cannot be requested: {why}")))?;
    Ok((endpoint, request))
}

/// Runs hyper's tasks for one connection. They are aborted when the set is dropped.
#[derive(Clone)]
struct ScopedExecutor(Weak<Mutex<JoinSet<()>>>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for ScopedExecutor {
    fn execute(&self, task: F) {
        if let Some(tasks) = self.0.upgrade() {
            tasks.lock().spawn(task);
        }
    }
}

/// The serving status.
async fn call(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<Full<Bytes>>,
) -> Result<u32, Error> {
    let tasks = Arc::new(Mutex::new(JoinSet::new()));
    let executor = ScopedExecutor(Arc::downgrade(&tasks));
    let (mut sender, connection) = hyper::client::conn::http2::handshake(executor, TokioIo::new(stream)).await?;
    super::driving(connection, async { serving_status(sender.send_request(request).await?).await }).await
}

async fn serving_status(response: Response<Incoming>) -> Result<u32, Error> {
    let (head, body) = response.into_parts();
    if head.status != StatusCode::OK {
        return Err(Error::Protocol(format!("HTTP status {} instead of a gRPC answer", head.status)));
    }
    let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
    let body = body.map_err(|why| Error::Protocol(format!("cannot read the answer: {why}")))?;
    // A failed call may have its status in the headers.
    check_status(body.trailers().unwrap_or(&head.headers))?;
    let body = body.to_bytes();
    let message = match body.split_first_chunk::<PREFIX_BYTES>() {
        Some(([0, length @ ..], message)) if u32::from_be_bytes(*length) as usize == message.len() => {
            HealthCheckResponse::decode(message).ok()
        }
        _ => None,
    };
    message.map(|message| message.status).ok_or_else(|| Error::Protocol("the answer is malformed".to_owned()))
}

fn check_status(trailers: &HeaderMap) -> Result<(), Error> {
    let code = trailers.get("grpc-status").ok_or_else(|| Error::Protocol("the answer is not gRPC".to_owned()))?;
    let message = trailers.get("grpc-message").map(|text| percent_decode(text.as_bytes()).decode_utf8_lossy());
    match tonic::Code::from_bytes(code.as_bytes()) {
        tonic::Code::Ok => Ok(()),
        code => Err(Error::Protocol(format!("the call failed with {code:?}: {}", message.unwrap_or_default()))),
    }
}
