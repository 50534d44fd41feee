//! The JSON form, as etcd's gateway has it: one object for an answer, a line for each answer of a stream.

use super::intake::check_length;
use axum::body::Body;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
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

/// The request in a body; what stands behind it is not read, as in etcd. An empty body asks with nothing but defaults.
pub fn request<T: DeserializeOwned + Message + Default>(body: &[u8]) -> Result<T, Status> {
    each(body).next().unwrap_or_else(|| Ok(T::default()))
}

/// The requests of a stream in a body, one after the other. An empty body is one with nothing but defaults.
pub fn requests<T: DeserializeOwned + Message + Default>(body: &[u8]) -> Result<Vec<T>, Status> {
    let all = each(body).take(REQUESTS_MAX + 1).collect::<Result<Vec<T>, _>>()?;
    match all.len() {
        0 => Ok(vec![T::default()]),
        1..=REQUESTS_MAX => Ok(all),
        _ => Err(Status::invalid_argument(format!("a body holds at most {REQUESTS_MAX} requests"))),
    }
}

fn each<T: DeserializeOwned + Message>(body: &[u8]) -> impl Iterator<Item = Result<T, Status>> {
    let all = serde_json::Deserializer::from_slice(body).into_iter::<T>();
    all.map(|request| {
        let request = request.map_err(|error| Status::invalid_argument(error.to_string()))?;
        check_length(request.encoded_len()).map(|()| request)
    })
}

/// An answer.
pub fn answer(answer: &impl Serialize) -> Response {
    match serde_json::to_vec(answer) {
        Ok(body) => (JSON, body).into_response(),
        Err(error) => refusal(&Status::internal(error.to_string())),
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
    Ok(line.into())
}

/// A stream of lines.
pub fn lines(lines: Body) -> Response {
    (JSON, lines).into_response()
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
    use etcd::etcdserverpb::PutRequest;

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
