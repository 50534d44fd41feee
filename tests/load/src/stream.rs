//! A call of etcd's API that goes on: requests and answers as they come.

use crate::Failure;
use crate::etcd::head;
use crate::wire::{frame, take_frame};
use bytes::{Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};

/// Both directions of the call. Dropped, it is given up.
pub struct Stream {
    send: SendStream<Bytes>,
    /// Until the first answer: etcd does not say before that it has heard anything.
    response: ResponseFuture,
    received: Option<RecvStream>,
    buffer: BytesMut,
}

impl Stream {
    /// Begins a call of a method, by its path.
    pub async fn open(mut client: SendRequest<Bytes>, method: &'static str) -> Result<Stream, Failure> {
        std::future::poll_fn(|cx| client.poll_ready(cx)).await?;
        let (response, send) = client.send_request(head(method)?, false)?;
        Ok(Stream { send, response, received: None, buffer: BytesMut::new() })
    }

    /// Sends a request.
    pub fn say(&mut self, message: &[u8]) -> Result<(), Failure> {
        Ok(self.send.send_data(frame(message).into(), false)?)
    }

    /// The next answer.
    pub async fn next(&mut self) -> Result<Bytes, Failure> {
        loop {
            if let Some(message) = take_frame(&mut self.buffer) {
                return Ok(message);
            }
            let received = match &mut self.received {
                Some(received) => received,
                None => self.received.insert((&mut self.response).await?.into_body()),
            };
            let data = received.data().await.ok_or("the server has ended a stream")??;
            received.flow_control().release_capacity(data.len())?;
            self.buffer.extend_from_slice(&data);
        }
    }
}
