//! The JSON form, as etcd's gateway has it: one object for an answer, a line for each answer of a stream.

use super::codec::{Chunks, MethodResponse};
use super::intake::IntakeBudget;
use super::large::Answer;
use super::lenient::Lenient;
use super::splice;
use super::status::internal;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::StreamExt as _;
use host::backlog::counted;
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Deserializer, Value};
use tokio_stream::{Stream, once};
use tonic::{Code, Status};

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];
/// Requests in one body, at most: the two bytes of `{}` take some hundred in memory.
const REQUESTS_MAX: usize = 1024;

#[derive(Serialize)]
struct ErrorBody<'a> {
    error: &'a str,
    message: &'a str,
    code: i32,
}

/// The error within a stream.
#[derive(Serialize)]
struct StreamError<'a> {
    grpc_code: i32,
    http_code: u16,
    message: &'a str,
    http_status: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum Line<'a, T> {
    Result(T),
    Error(StreamError<'a>),
}

/// The first request in a body; the rest is ignored, as in etcd. An empty body is a request with default values.
pub fn request<T: DeserializeOwned + Message + Default>(body: &[u8], budget: &IntakeBudget) -> Result<T, Status> {
    each(body, budget).next().unwrap_or_else(|| Ok(T::default()))
}

/// The requests of a stream in a body, one after the other. An empty body is one with nothing but defaults.
pub fn requests<T: DeserializeOwned + Message + Default>(body: &[u8], budget: &IntakeBudget) -> Result<Vec<T>, Status> {
    let all = each(body, budget).take(REQUESTS_MAX + 1).collect::<Result<Vec<T>, _>>()?;
    match all.len() {
        0 => Ok(vec![T::default()]),
        1..=REQUESTS_MAX => Ok(all),
        _ => Err(Status::invalid_argument(format!("a body holds at most {REQUESTS_MAX} requests"))),
    }
}

fn each<T: DeserializeOwned + Message + Default>(
    mut body: &[u8],
    budget: &IntakeBudget,
) -> impl Iterator<Item = Result<T, Status>> {
    std::iter::from_fn(move || {
        let request = next::<T>(&mut body)?.map_err(|error| Status::invalid_argument(error.to_string()));
        Some(request.and_then(|request| budget.check_length(request.encoded_len()).map(|()| request)))
    })
}

/// Takes the first request off `body`. The strict parser goes first, since it is faster and nearly always enough.
fn next<T: DeserializeOwned + Default>(body: &mut &[u8]) -> Option<serde_json::Result<T>> {
    let mut strict = Deserializer::from_slice(body).into_iter::<T>();
    match strict.next()? {
        Err(error) if error.is_data() => {}
        request => {
            *body = &body[strict.byte_offset()..];
            return Some(request);
        }
    }
    let mut values = Deserializer::from_slice(body).into_iter::<Value>();
    let value = values.next()?;
    *body = &body[values.byte_offset()..];
    Some(value.and_then(|value| if value.is_null() { Ok(T::default()) } else { T::deserialize(Lenient(value)) }))
}

/// Turns each header `Grpc-Metadata-NAME` into the metadata `NAME`, as etcd's gateway does.
pub fn adopt_metadata(headers: &mut HeaderMap) {
    let metadata = |name: &HeaderName| HeaderName::try_from(name.as_str().strip_prefix("grpc-metadata-")?).ok();
    let found: Vec<_> = headers.iter().filter_map(|(name, value)| Some((metadata(name)?, value.clone()))).collect();
    // Of several values for one name, the first counts.
    for (name, value) in found.into_iter().rev() {
        // This fails only if the client has filled the map, with tens of thousands of names.
        let _ = headers.try_insert(name, value);
    }
}

/// An answer. If reading a large one fails halfway, the response is cut off.
pub fn answer(answer: impl MethodResponse, budget: &IntakeBudget) -> Response {
    match answer.into_answer() {
        Answer::Inline(answer) => match serde_json::to_vec(&answer) {
            Ok(body) => (JSON, counted(body, &budget.memory)).into_response(),
            Err(error) => refusal(&internal(&error)),
        },
        Answer::Large(large) => streamed(splice::json(*large, "", "")),
    }
}

/// An error instead of an answer.
pub fn refusal(status: &Status) -> Response {
    let body = ErrorBody { error: status.message(), message: status.message(), code: status.code() as i32 };
    let body = serde_json::to_vec(&body).unwrap_or_default();
    (http_status(status.code()), JSON, body).into_response()
}

/// One answer of a stream, or the error that ends it.
pub fn line<T: Serialize>(answer: Result<T, Status>) -> Result<Bytes, serde_json::Error> {
    let mut line = match answer {
        Ok(answer) => serde_json::to_vec(&Line::Result(answer))?,
        Err(status) => {
            let http = http_status(status.code());
            let error = StreamError {
                grpc_code: status.code() as i32,
                http_code: http.as_u16(),
                message: status.message(),
                http_status: http.canonical_reason().unwrap_or_default(),
            };
            serde_json::to_vec(&Line::<()>::Error(error))?
        }
    };
    line.push(b'\n');
    // It may wait for a slow client, and only its length is counted.
    line.shrink_to_fit();
    Ok(line.into())
}

/// A stream's answers, one per line. Only the last chunk of a line ends with a line break.
pub fn lines<A: MethodResponse>(answers: impl Stream<Item = Result<A, Status>> + Send + 'static) -> Chunks {
    Box::pin(answers.flat_map(|answer| {
        let inline = match answer.map(A::into_answer) {
            Ok(Answer::Large(large)) => return splice::json(*large, r#"{"result":"#, "}\n").right_stream(),
            Ok(Answer::Inline(answer)) => Ok(answer),
            Err(status) => Err(status),
        };
        once(line(inline).map_err(|error| internal(&error))).left_stream()
    }))
}

/// A response that is sent as it is made.
pub fn streamed(chunks: Chunks) -> Response {
    (JSON, Body::from_stream(chunks)).into_response()
}

/// The HTTP status of a gRPC code, as etcd's gateway translates it.
fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled | Code::DeadlineExceeded => StatusCode::REQUEST_TIMEOUT,
        Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::FailedPrecondition => StatusCode::PRECONDITION_FAILED,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd::etcdserverpb::{AuthenticateRequest, LeaseGrantRequest, PutRequest, RangeRequest, TxnRequest};

    fn request<T: DeserializeOwned + Message + Default>(body: &[u8]) -> Result<T, Status> {
        super::request(body, &IntakeBudget::new(Default::default(), 1 << 20))
    }

    fn requests<T: DeserializeOwned + Message + Default>(body: &[u8]) -> Result<Vec<T>, Status> {
        super::requests(body, &IntakeBudget::new(Default::default(), 1 << 20))
    }

    #[test]
    fn nulls_line_breaks_and_floats_are_read_as_etcd_reads_them() {
        let range = br#"{"key":"YW\r\nJj\n","range_end":null,"limit":null,"sort_order":null,"serializable":null}"#;
        assert_eq!(request::<RangeRequest>(range).unwrap(), RangeRequest { key: "abc".into(), ..Default::default() });
        let loose = br#"{"compare":null,"success":[{"request_range":null,"request_put":{"key":"YQ==\n","lease":7}}]}"#;
        let strict = br#"{"success":[{"request_put":{"key":"YQ==","lease":"7"}}]}"#;
        assert_eq!(request::<TxnRequest>(loose).unwrap(), request(strict).unwrap());
        assert_eq!(request::<LeaseGrantRequest>(br#"{"TTL":1e1}"#).unwrap().ttl, 10);
        assert!(request::<LeaseGrantRequest>(br#"{"TTL":1.5}"#).is_err());
        assert_eq!(request::<AuthenticateRequest>(br#"{"name":null,"password":"a\nb"}"#).unwrap().password, "a\nb");
        let leases = requests::<PutRequest>(br#"{"lease":1} {"lease":2,"key":null} null {"lease":3}"#).unwrap();
        assert_eq!(leases.iter().map(|put| put.lease).collect::<Vec<_>>(), [1, 2, 0, 3]);
    }

    #[test]
    fn a_body_holds_one_request_or_those_of_a_stream() {
        assert_eq!(request::<PutRequest>(b"").unwrap(), PutRequest::default());
        assert_eq!(requests::<PutRequest>(b"").unwrap(), [PutRequest::default()]);
        let two = b"{\"lease\":\"3\"} {}";
        assert_eq!(request::<PutRequest>(two).unwrap().lease, 3);
        assert_eq!(requests::<PutRequest>(two).unwrap().len(), 2);
        for wrong in ["{\"key\":5}", "{\"key\":\"YQ==\"", "[", "\"\\u00\"", "nonsense"] {
            assert_eq!(request::<PutRequest>(wrong.as_bytes()).unwrap_err().code(), Code::InvalidArgument, "{wrong}");
            assert_eq!(requests::<PutRequest>(wrong.as_bytes()).unwrap_err().code(), Code::InvalidArgument, "{wrong}");
        }
    }

    #[test]
    fn a_body_holds_so_many_requests_and_no_more() {
        assert_eq!(requests::<PutRequest>("{}".repeat(REQUESTS_MAX).as_bytes()).unwrap().len(), REQUESTS_MAX);
        // What is behind the limit is not even looked at.
        let more = "{}".repeat(REQUESTS_MAX + 1) + "nonsense";
        let refused = requests::<PutRequest>(more.as_bytes()).unwrap_err();
        assert_eq!((refused.code(), refused.message()), (Code::InvalidArgument, "a body holds at most 1024 requests"));
    }

    #[test]
    fn lines_of_a_stream() {
        let line = |answer: Result<PutRequest, Status>| String::from_utf8(line(answer).unwrap().to_vec()).unwrap();
        assert_eq!(line(Ok(PutRequest { lease: 1, ..Default::default() })), "{\"result\":{\"lease\":\"1\"}}\n");
        assert_eq!(
            line(Err(Status::unavailable("gone"))),
            "{\"error\":{\"grpc_code\":14,\"http_code\":503,\"message\":\"gone\",\"http_status\":\"Service Unavailable\"}}\n"
        );
    }
}
