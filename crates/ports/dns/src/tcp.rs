//! DNS over TCP (RFC 7766): packets with a length prefix, answered in order.

use super::Responder;
use dns::{REQUEST_BYTES_MAX, Transport};
use host::net::{Listener, Stream};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use stdx::Rng;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};

/// Further clients wait in the backlog. Each connection holds at most one request and one response of 64 KiB.
const CONNECTIONS_MAX: usize = 256;
/// The time to wait for a request, read it and write its response. It closes idle and stalled connections alike.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn serve(listener: Listener, responder: Arc<Responder>) {
    listener.serve(CONNECTIONS_MAX, |stream| connection(stream, responder.clone())).await;
}

async fn connection(stream: Stream, responder: Arc<Responder>) {
    let mut stream = BufReader::with_capacity(REQUEST_BYTES_MAX, stream);
    let mut rng = super::seeded_rng();
    while let Ok(Ok(())) = tokio::time::timeout(EXCHANGE_TIMEOUT, exchange(&mut stream, &responder, &mut rng)).await {
        // Pipelined questions with large answers must not hold the thread.
        tokio::task::yield_now().await;
    }
}

async fn exchange(stream: &mut BufReader<Stream>, responder: &Responder, rng: &mut Rng) -> io::Result<()> {
    let length = usize::from(stream.read_u16().await?);
    if length > REQUEST_BYTES_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let (mut request, mut response) = (vec![0; length], Vec::new());
    stream.read_exact(&mut request).await?;
    let mut question = responder.read(&request).ok_or(io::ErrorKind::InvalidData)?;
    if let Some(place) = responder.should_wait(&question) {
        responder.wait(&mut question, place).await;
    }
    responder.respond_fully(&question, Transport::Tcp, rng, &mut response).await;
    let length = u16::try_from(response.len()).expect("a response over TCP is limited to 65,535 bytes");
    response.splice(..0, length.to_be_bytes());
    stream.write_all(&response).await
}
