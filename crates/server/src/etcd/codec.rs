//! The messages of streams over gRPC.
//!
//! A node may have tens of thousands of streams, most of which say something now and then. tonic's own codec keeps 16 KiB for each; here a
//! stream keeps no more than it has said.

use prost::{EncodeError, Message};
use std::marker::PhantomData;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, EncodeBuf, Encoder};
use tonic_prost::ProstDecoder;

/// Messages that are ready together are sent together, up to about so many bytes.
const TOGETHER_BYTES: usize = 32 << 10;

fn buffers() -> BufferSettings {
    BufferSettings::new(0, TOGETHER_BYTES)
}

/// What can be sent: a message, or what stands for one and is cheaper to write.
pub trait Encode {
    /// Writes it. Room is made for it at once, instead of piece by piece.
    fn write(&self, out: &mut EncodeBuf<'_>) -> Result<(), EncodeError>;
}

impl<A: Message> Encode for A {
    fn write(&self, out: &mut EncodeBuf<'_>) -> Result<(), EncodeError> {
        out.reserve(self.encoded_len());
        self.encode(out)
    }
}

/// Answers `A` to requests `Q`.
pub struct Frugal<A, Q>(PhantomData<(A, Q)>);

impl<A, Q> Default for Frugal<A, Q> {
    fn default() -> Frugal<A, Q> {
        Frugal(PhantomData)
    }
}

impl<A: Encode + Send + 'static, Q: Message + Default + 'static> Codec for Frugal<A, Q> {
    type Encode = A;
    type Decode = Q;
    type Encoder = Exact<A>;
    type Decoder = ProstDecoder<Q>;

    fn encoder(&mut self) -> Exact<A> {
        Exact(PhantomData)
    }

    fn decoder(&mut self) -> ProstDecoder<Q> {
        ProstDecoder::new(buffers())
    }
}

/// Lets answers write themselves.
pub struct Exact<A>(PhantomData<A>);

impl<A: Encode> Encoder for Exact<A> {
    type Item = A;
    type Error = Status;

    fn encode(&mut self, answer: A, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        answer.write(out).map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffers()
    }
}
