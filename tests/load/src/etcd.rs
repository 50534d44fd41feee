//! etcd's gRPC API, as far as it is measured. The messages are those of its `rpc.proto`:
//!
//! ```text
//!   RangeRequest { bytes key = 1; bool serializable = 7; }
//!   PutRequest   { bytes key = 1; bytes value = 2; }
//!   TxnRequest   { repeated Compare compare = 1; repeated RequestOp success = 2; }
//!   Compare      { CompareResult result = 1; bytes key = 3; int64 version = 4; }      RequestOp { PutRequest request_put = 2; }
//! ```

use crate::keys::Keys;
use crate::wire::{bytes, frame, number};
use crate::{Failure, Measured};
use bytes::Bytes;
use h2::client::SendRequest;
use http::header::{CONTENT_TYPE, TE};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderValue, Request, Uri};
use std::ops::Range;
use std::time::Instant;
use tokio::net::TcpStream;

/// The paths of methods.
pub const PUT: &str = "/etcdserverpb.KV/Put";
const TXN: &str = "/etcdserverpb.KV/Txn";
const RANGE: &str = "/etcdserverpb.KV/Range";

const GREATER: i64 = 1;
/// What a server may send before it is read, as in clients built on tonic. With h2's own default of 64 KiB a connection ends itself when
/// some hundred watchers are told something at once.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 5 << 20;

/// What a client does again and again.
#[derive(Clone, Copy)]
pub enum Operation {
    /// Writes a key.
    Put,
    /// Writes a key if a condition holds, and it does.
    Txn,
    /// Reads a key, from whoever is asked if it may be old.
    Get {
        /// Whether it may be old.
        serializable: bool,
    },
}

impl Operation {
    /// The method, and a request for a key drawn at random.
    fn draw(self, keys: &mut Keys) -> (&'static str, Vec<u8>) {
        let key = keys.draw();
        match self {
            Operation::Put => (PUT, put(&key, &keys.value())),
            Operation::Txn => {
                let (mut compare, mut message) = (Vec::new(), Vec::new());
                number(&mut compare, 1, GREATER);
                bytes(&mut compare, 3, key.as_bytes());
                number(&mut compare, 4, -1);
                bytes(&mut message, 1, &compare);
                bytes(&mut message, 2, &put_in_txn(&key, &keys.value()));
                (TXN, message)
            }
            Operation::Get { serializable } => {
                let mut message = Vec::new();
                bytes(&mut message, 1, key.as_bytes());
                if serializable {
                    number(&mut message, 7, 1);
                }
                (RANGE, message)
            }
        }
    }
}

/// A connection, which any number of clients may share.
pub async fn connect(port: u16) -> Result<SendRequest<Bytes>, Failure> {
    let stream = TcpStream::connect(("127.0.0.1", port)).await?;
    stream.set_nodelay(true)?;
    let mut settings = h2::client::Builder::new();
    settings.initial_window_size(STREAM_WINDOW_BYTES).initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    let (client, connection) = settings.handshake(stream).await?;
    // The connection's own task ends with the connection; its error reaches the request that waits.
    tokio::task::spawn_local(async move { drop(connection.await) });
    Ok(client)
}

/// A PutRequest.
pub fn put(key: &str, value: &[u8]) -> Vec<u8> {
    let mut message = Vec::with_capacity(key.len() + value.len() + 8);
    bytes(&mut message, 1, key.as_bytes());
    bytes(&mut message, 2, value);
    message
}

fn put_in_txn(key: &str, value: &[u8]) -> Vec<u8> {
    let mut operation = Vec::new();
    bytes(&mut operation, 2, &put(key, value));
    operation
}

/// The head of a call of a method, by its path.
pub fn head(method: &'static str) -> Result<Request<()>, Failure> {
    let uri = Uri::builder().scheme(Scheme::HTTP).authority(Authority::from_static("127.0.0.1"));
    let request = Request::post(uri.path_and_query(PathAndQuery::from_static(method)).build()?);
    let request = request.header(CONTENT_TYPE, const { HeaderValue::from_static("application/grpc") });
    Ok(request.header(TE, const { HeaderValue::from_static("trailers") }).body(())?)
}

/// One unary call; the reply's content does not matter, its status does.
pub async fn call(client: &mut SendRequest<Bytes>, method: &'static str, message: &[u8]) -> Result<(), Failure> {
    let request = head(method)?;
    std::future::poll_fn(|cx| client.poll_ready(cx)).await?;
    let (response, mut body) = client.send_request(request, false)?;
    body.send_data(frame(message).into(), true)?;
    let (head, mut reply) = response.await?.into_parts();
    while let Some(data) = reply.data().await {
        let length = data?.len();
        reply.flow_control().release_capacity(length)?;
    }
    // A refusal comes without a body, and with its status in the head.
    let trailers = reply.trailers().await?.unwrap_or(head.headers);
    match trailers.get("grpc-status").map(|status| status.as_bytes()) {
        Some(b"0") => Ok(()),
        _ => Err(format!("etcd refused: {trailers:?}").into()),
    }
}

/// Repeats an operation until the measured time is over.
pub async fn repeat(
    mut client: SendRequest<Bytes>,
    operation: Operation,
    mut keys: Keys,
    measured: &Measured,
) -> Result<(), Failure> {
    loop {
        let (method, message) = operation.draw(&mut keys);
        let began = Instant::now();
        call(&mut client, method, &message).await?;
        if !measured.count(began) {
            return Ok(());
        }
    }
}

/// Puts every key of a range once, a transaction at a time.
pub async fn fill(port: u16, mut keys: Keys, range: Range<u64>, batch: u64) -> Result<(), Failure> {
    let mut client = connect(port).await?;
    let mut next = range.start;
    while next < range.end {
        let end = range.end.min(next + batch);
        let mut message = Vec::new();
        for key in next..end {
            bytes(&mut message, 2, &put_in_txn(&Keys::name(key), &keys.value()));
        }
        call(&mut client, TXN, &message).await?;
        next = end;
    }
    Ok(())
}
