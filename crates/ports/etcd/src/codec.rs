//! Answers as gRPC messages.
//!
//! A node may have tens of thousands of streams, most of them idle, so a stream keeps no buffer between its messages.

use super::header::Headed;
use super::intake::HEAD_BYTES;
use super::large::Answer;
use super::splice;
use bytes::{BufMut as _, Bytes};
use futures_util::stream;
use prost::Message;
use serde::Serialize;

use std::pin::Pin;
use std::task::{Poll, ready};
use tokio_stream::Stream;
use tonic::Status;

/// Messages that are ready together are sent together, up to about so many bytes.
const TOGETHER_BYTES: usize = 32 << 10;

/// The bytes of a response body, or the error that ends it.
pub type Chunks = Pin<Box<dyn Stream<Item = Result<Bytes, Status>> + Send>>;

/// A message, or something that stands for one and is cheaper to write.
pub trait Encode {
    /// The bytes that `write` appends.
    fn length(&self) -> usize;
    /// Appends it as protobuf.
    fn write(&self, out: &mut Vec<u8>);
}

impl<A: Message> Encode for A {
    fn length(&self) -> usize {
        self.encoded_len()
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.encode_raw(out);
    }
}

/// The response type of a method.
pub trait MethodResponse: Headed + Send + 'static {
    /// Its form in memory.
    type Inline: Encode + Serialize;
    /// That form, unless it is too large for it.
    fn into_answer(self) -> Answer<Self::Inline>;
}

impl<T: Message + Headed + Serialize + 'static> MethodResponse for T {
    type Inline = T;

    fn into_answer(self) -> Answer<T> {
        Answer::Inline(self)
    }
}

impl<T: Encode + Headed + Serialize + Send + 'static> MethodResponse for Answer<T> {
    type Inline = T;

    fn into_answer(self) -> Answer<T> {
        self
    }
}

/// Appends a message with its head.
pub fn frame(message: &impl Encode, out: &mut Vec<u8>) {
    let length = message.length();
    out.reserve(HEAD_BYTES + length);
    out.put_u8(0);
    out.put_u32(u32::try_from(length).expect("a whole answer fits into a frame between nodes"));
    message.write(out);
}

/// The messages of a stream. An error comes after all messages before it.
pub fn frames<A: MethodResponse>(answers: impl Stream<Item = Result<A, Status>> + Send + 'static) -> Chunks {
    let mut answers = Box::pin(answers);
    // What follows the buffered messages.
    let mut following: Option<Chunks> = None;
    Box::pin(stream::poll_fn(move |cx| {
        loop {
            if let Some(chunks) = &mut following {
                match ready!(chunks.as_mut().poll_next(cx)) {
                    None => following = None,
                    chunk => return Poll::Ready(chunk),
                }
            }
            let mut buffer = Vec::new();
            while buffer.len() < TOGETHER_BYTES && following.is_none() {
                match answers.as_mut().poll_next(cx).map_ok(A::into_answer) {
                    Poll::Ready(Some(Ok(Answer::Inline(message)))) => frame(&message, &mut buffer),
                    Poll::Ready(Some(Ok(Answer::Large(large)))) => following = Some(splice::grpc(*large)),
                    Poll::Ready(Some(Err(status))) => following = Some(Box::pin(tokio_stream::once(Err(status)))),
                    Poll::Ready(None) if buffer.is_empty() => return Poll::Ready(None),
                    Poll::Pending if buffer.is_empty() => return Poll::Pending,
                    Poll::Ready(None) | Poll::Pending => break,
                }
            }
            if !buffer.is_empty() {
                return Poll::Ready(Some(Ok(buffer.into())));
            }
        }
    }))
}
