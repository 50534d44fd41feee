//! Connections to an etcd port, and streaming calls.

use crate::{EtcdRun, Outcome, Target};
use bench::{GrpcChannel, Protocol, frame, take_message};
use bytes::{Bytes, BytesMut};
use h2::client::ResponseFuture;
use h2::{RecvStream, SendStream};
use prost::Message;
use std::rc::Rc;

/// Opens the connection with this number.
pub async fn connect(target: &Target, number: usize) -> Outcome<Rc<GrpcChannel>> {
    let (dialer, endpoint) = target.dialer(Protocol::Etcd, number)?;
    Ok(Rc::new(dialer.open_grpc(&endpoint).await?))
}

impl EtcdRun {
    pub fn connection_count(&self) -> usize {
        if self.connections == 0 { self.run.clients } else { self.connections }
    }

    /// Opens the connections that the clients share.
    pub async fn connect(&self) -> Outcome<Vec<Rc<GrpcChannel>>> {
        let mut channels = Vec::new();
        for number in 0..self.connection_count() {
            channels.push(connect(&self.run.target, number).await?);
        }
        Ok(channels)
    }
}

/// A bidirectional call. Dropping it cancels the call.
pub struct Stream {
    send: SendStream<Bytes>,
    /// Awaited with the first message, because etcd sends no headers before it.
    response: ResponseFuture,
    body: Option<RecvStream>,
    received: BytesMut,
    /// Keeps the connection open.
    _channel: Rc<GrpcChannel>,
}

impl Stream {
    /// Starts a call of the method with this path.
    pub async fn open(channel: Rc<GrpcChannel>, method: &'static str) -> Outcome<Stream> {
        let (response, send) = channel.start(method).await?;
        Ok(Stream { send, response, body: None, received: BytesMut::new(), _channel: channel })
    }

    pub fn send(&mut self, request: &impl Message) -> Outcome {
        Ok(self.send.send_data(frame(request), false)?)
    }

    pub async fn receive<M: Message + Default>(&mut self) -> Outcome<M> {
        loop {
            if let Some(message) = take_message(&mut self.received) {
                return Ok(M::decode(message)?);
            }
            let body = match &mut self.body {
                Some(body) => body,
                None => self.body.insert((&mut self.response).await?.into_body()),
            };
            let data = body.data().await.ok_or("the server has ended a stream")??;
            body.flow_control().release_capacity(data.len())?;
            self.received.extend_from_slice(&data);
        }
    }
}
