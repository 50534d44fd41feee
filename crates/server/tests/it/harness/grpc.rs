//! Calls over HTTP/2, as clients of etcd make them.

use super::{Cluster, WAIT_MAX};
use axum::http::Request;
use bytes::Bytes;
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use prost::Message;
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::time::timeout;

/// Bytes before a message.
const HEAD_BYTES: usize = 5;
/// What the node may send before it is read, as in clients built on tonic. With h2's own default a connection ends
/// itself when some hundred small answers come at once.
const WINDOW_BYTES: u32 = 5 << 20;

fn frame(request: &impl Message) -> Bytes {
    let message = request.encode_to_vec();
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    [&[0_u8][..], &length, &message].concat().into()
}

fn head(method: &str) -> Request<()> {
    let head = Request::post(format!("http://127.0.0.1/{method}")).header("content-type", "application/grpc");
    head.body(()).unwrap()
}

/// A call with one request and one answer.
pub async fn call<A: Message + Default>(client: &SendRequest<Bytes>, method: &str, request: &impl Message) -> A {
    let mut client = client.clone().ready().await.unwrap();
    let (response, mut body) = client.send_request(head(method), false).unwrap();
    // The end has a frame of its own, as in clients built on tonic.
    body.send_data(frame(request), false).unwrap();
    body.send_data(Bytes::new(), true).unwrap();
    let (head, mut body) = response.await.unwrap().into_parts();
    let mut received = Vec::new();
    while let Some(data) = body.data().await {
        let data = data.unwrap();
        body.flow_control().release_capacity(data.len()).unwrap();
        received.extend_from_slice(&data);
    }
    let trailers = body.trailers().await.unwrap();
    let trailers = trailers.unwrap_or_else(|| panic!("{method} was refused: {:?}", head.headers));
    assert_eq!(trailers["grpc-status"], "0");
    A::decode(&received[HEAD_BYTES..]).unwrap()
}

/// A call with any number of requests and answers. Dropped, it is given up.
pub struct Stream {
    send: SendStream<Bytes>,
    received: RecvStream,
    buffer: Vec<u8>,
    /// Frames that have come with something in them.
    pub frames: usize,
}

impl Stream {
    /// Begins with these requests.
    pub async fn open<Q: Message>(client: &SendRequest<Bytes>, method: &str, requests: &[Q]) -> Stream {
        let mut client = client.clone().ready().await.unwrap();
        let (response, mut send) = client.send_request(head(method), false).unwrap();
        requests.iter().for_each(|request| send.send_data(frame(request), false).unwrap());
        Stream { send, received: response.await.unwrap().into_body(), buffer: Vec::new(), frames: 0 }
    }

    /// Asks for more.
    pub fn say(&mut self, request: &impl Message) {
        self.send.send_data(frame(request), false).unwrap();
    }

    /// The code and the text, as it is on the wire, with which it ends.
    pub async fn end(mut self) -> [String; 2] {
        while self.hear::<()>().await.is_some() {}
        let trailers = self.received.trailers().await.unwrap().unwrap();
        ["grpc-status", "grpc-message"].map(|name| trailers[name].to_str().unwrap().to_owned())
    }

    /// The next answer; `None` when there are no more.
    pub async fn hear<A: Message + Default>(&mut self) -> Option<A> {
        loop {
            if let Some((head, rest)) = self.buffer.split_first_chunk::<HEAD_BYTES>() {
                let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
                if let Some(message) = rest.get(..length) {
                    let answer = A::decode(message).unwrap();
                    self.buffer.drain(..HEAD_BYTES + length);
                    return Some(answer);
                }
            }
            let data = self.received.data().await?.unwrap();
            self.received.flow_control().release_capacity(data.len()).unwrap();
            self.buffer.extend_from_slice(&data);
            self.frames += 1;
        }
    }
}

/// Plays a story with a connection to a node.
pub fn play<F: Future<Output = ()>>(story: impl FnOnce(SendRequest<Bytes>, u16) -> F) {
    let cluster = Cluster::start(1, &[]);
    let port = cluster.ports[0].etcd;
    let play = async {
        let client = connect(port).await;
        timeout(WAIT_MAX, story(client, port)).await.unwrap();
    };
    Runtime::new().unwrap().block_on(play);
}

/// A connection to the node that listens there.
pub async fn connect(port: u16) -> SendRequest<Bytes> {
    let stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let mut settings = h2::client::Builder::new();
    settings.initial_connection_window_size(WINDOW_BYTES);
    let (client, connection) = settings.handshake(stream).await.unwrap();
    tokio::spawn(connection);
    client
}

/// The sum of the series of a node's metrics whose lines begin so; `None` when there is none.
pub fn metric(port: u16, series: &str) -> Option<f64> {
    let page = super::http(port, "/metrics").1;
    let values = page.lines().filter(|line| line.starts_with(series)).map(|line| line.rsplit(' ').next().unwrap());
    values.map(|value| value.parse::<f64>().unwrap()).reduce(|a, b| a + b)
}
