//! Bundles: several short messages in one frame, under one checksum.
//!
//! ```text
//! body:  ├ ver u8 ┼ knd u8 ┼ length u32 LE ┼ the body of a message ┤ … for each message, in order
//!    or  ├ 0 u8 ┼ a command or a reply ┤ for a successor of the message before it (`successor`)
//! ```

use super::frame::{FrameError, Link, MAX_BODY_BYTES, decode_frame, encode_frame};
use super::hello::PROTOCOL_VERSION;
use super::message::{WITH_BUNDLES, decode_body, kind, put_body, version_for};
use super::successor::{self, Predecessor};
use bytes::{Bytes, BytesMut};
use cluster::PeerMessage;
use stdx::codec::{DecodeError, Reader};

/// Its tag, which no message has.
const KIND: u8 = 32;
const KIND_OFFSET: usize = 3;

/// Whether a peer with the agreed version `spoken` accepts bundles.
#[must_use]
pub fn takes_bundles(spoken: u8) -> bool {
    spoken >= WITH_BUNDLES
}

/// Appends one frame with all `messages`.
///
/// # Errors
/// `TooLarge`; `out` is then as before.
pub fn encode_bundle(out: &mut Vec<u8>, messages: &[PeerMessage], spoken: u8, link: Link) -> Result<(), FrameError> {
    debug_assert!(takes_bundles(spoken), "the peer knows bundles");
    encode_frame(out, WITH_BUNDLES, KIND, link, |body| {
        let mut latest = None;
        for message in messages {
            if latest.replace(message).is_some_and(|before| successor::put(before, message, body)) {
                continue;
            }
            let version = version_for(message, spoken);
            body.extend_from_slice(&[version, kind(message), 0, 0, 0, 0]);
            let start = body.len();
            put_body(message, version, body);
            let length = (body.len() - start) as u32;
            body[start - 4..start].copy_from_slice(&length.to_le_bytes());
        }
    })
}

/// The messages of a received bundle that have yet to be decoded.
#[derive(Debug)]
pub struct Bundle {
    rest: Reader,
    latest: Predecessor,
}

impl Default for Bundle {
    fn default() -> Bundle {
        Bundle::of(Bytes::new())
    }
}

impl Bundle {
    fn of(body: Bytes) -> Bundle {
        Bundle { rest: Reader::new(body), latest: Predecessor::None }
    }

    /// Whether `buffer` begins with a bundle.
    #[must_use]
    pub fn starts(buffer: &[u8]) -> bool {
        buffer.get(KIND_OFFSET) == Some(&KIND)
    }

    /// Takes the bundle with which `buffer` begins; `None` when more bytes are needed.
    ///
    /// # Errors
    /// The link has lost its framing and must be closed.
    pub fn decode(buffer: &mut BytesMut) -> Result<Option<Bundle>, FrameError> {
        let frame = decode_frame(buffer, WITH_BUNDLES..=PROTOCOL_VERSION, MAX_BODY_BYTES)?;
        Ok(frame.map(|frame| Bundle::of(frame.body)))
    }

    /// Whether all its messages were taken.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rest.remaining() == 0
    }

    /// Takes the next message of a bundle that is not empty.
    ///
    /// # Errors
    /// The link has lost its framing and must be closed.
    pub fn next_message(&mut self) -> Result<PeerMessage, FrameError> {
        let malformed = |error| FrameError::Malformed { kind: KIND, error };
        let version = self.rest.u8().map_err(malformed)?;
        let message = if version == successor::MARK {
            self.latest.read_successor(&mut self.rest).map_err(malformed)?
        } else {
            let (kind, rest) = self.next_header(version).map_err(malformed)?;
            let message = decode_body(version, kind, &mut self.rest, rest)?;
            self.latest = Predecessor::of(&message);
            message
        };
        if self.is_empty() {
            // An idle link must not keep its last frame in memory.
            *self = Bundle::default();
        }
        Ok(message)
    }

    /// The kind of the next message, and the bytes behind its body.
    #[inline]
    fn next_header(&mut self, version: u8) -> Result<(u8, usize), DecodeError> {
        let (kind, length) = (self.rest.u8()?, self.rest.u32()?);
        if !(1..=PROTOCOL_VERSION).contains(&version) {
            return Err(DecodeError::Malformed("version of a message in a bundle"));
        }
        Ok((kind, self.rest.remaining().checked_sub(length as usize).ok_or(DecodeError::Truncated)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::encode_into;
    use cluster::{ForwardedReply, Freshness, Principal, Request, Work};
    use command::{Command, Forwarding, Reply, SessionId};
    use stdx::{NodeId, ShardId};

    fn replies() -> Vec<PeerMessage> {
        let reply = |id| PeerMessage::ForwardReply { id, outcome: ForwardedReply::Done(Reply::Integer(7), id) };
        (0..3).map(reply).collect()
    }

    fn messages(frame: &[u8]) -> Result<Vec<PeerMessage>, FrameError> {
        let mut bundle = Bundle::decode(&mut frame.into())?.expect("the frame is complete");
        std::iter::from_fn(|| (!bundle.is_empty()).then(|| bundle.next_message())).collect()
    }

    fn frames(messages: &[PeerMessage]) -> Vec<u8> {
        let mut frames = Vec::new();
        messages.iter().for_each(|message| encode_into(&mut frames, message).unwrap());
        frames
    }

    #[test]
    fn a_bundle_holds_the_bodies_of_its_messages() {
        let mut frame = Vec::new();
        encode_bundle(&mut frame, &replies(), PROTOCOL_VERSION, Link::Fast).unwrap();
        assert!(Bundle::starts(&frame) && Bundle::decode(&mut frame[..frame.len() - 1].into()).unwrap().is_none());
        assert_eq!(frames(&messages(&frame).unwrap()), frames(&replies()));
        let first = frames(&replies()[..1]);
        let header = [first[2], first[3], first.len() as u8 - 16, 0, 0, 0];
        assert!(frame[16..].starts_with(&[&header[..], &first[16..]].concat()));
    }

    fn pipeline() -> Vec<(u64, Request)> {
        let request = |sequence| {
            let work = Work::Single(Command::parse(["GET", "k"].map(Bytes::from).into()).unwrap());
            let forwarding = Forwarding { incarnation: 5, sequence, follows: sequence > 1, ..Forwarding::default() };
            let session = SessionId { node: NodeId(2), client: 9 };
            let request = Request::new(ShardId(1), session, Principal::Client, work, 5_000);
            (100 + sequence, Request { forwarding: Some(Box::new(forwarding)), ..request })
        };
        (1..=4).map(request).collect()
    }

    fn forwards(requests: Vec<(u64, Request)>) -> Vec<PeerMessage> {
        requests.into_iter().map(|(id, request)| PeerMessage::Forward { id, request: Box::new(request) }).collect()
    }

    /// The bundle of `sent`, which must decode to the same messages.
    fn round_trip(sent: &[PeerMessage]) -> Vec<u8> {
        let mut frame = Vec::new();
        encode_bundle(&mut frame, sent, PROTOCOL_VERSION, Link::Fast).unwrap();
        assert_eq!(format!("{:?}", messages(&frame).unwrap()), format!("{sent:?}"));
        frame
    }

    #[test]
    fn successors_carry_only_their_command_or_reply() {
        assert!(round_trip(&forwards(pipeline())).ends_with(&b"\x00\x02\x03GET\x01k".repeat(3)));
        let reply = |(id, index)| PeerMessage::ForwardReply { id, outcome: ForwardedReply::Done(Reply::OK, index) };
        let ok = [&[successor::MARK][..], &frames(&[reply((1, 0))])[18..]].concat();
        assert!(round_trip(&[(u64::MAX, 8), (0, 8), (1, 8)].map(reply)).ends_with(&ok.repeat(2)));
        round_trip(&[(1, 8), (2, 9), (4, 9), (5, 0), (6, 0), (6, 0)].map(reply));
    }

    #[test]
    fn a_request_keeps_each_field_in_which_it_differs_from_its_predecessor() {
        fn numbering(request: &mut Request) -> &mut Forwarding {
            request.forwarding.get_or_insert_default()
        }
        let changes: [fn(&mut u64, &mut Request); 18] = [
            |id, _| *id += 7,
            |_, request| request.shard = ShardId(2),
            |_, request| request.session.client = 8,
            |_, request| request.session.node = NodeId(3),
            |_, request| request.db = 3,
            |_, request| request.resp = 2,
            |_, request| request.timeout_ms = 1,
            |_, request| request.freshness = Freshness::Ordered,
            |_, request| request.principal = Principal::Audited("event".into()),
            |_, request| request.work = Work::Unwatch,
            |_, request| request.forwarding = None,
            |_, request| numbering(request).incarnation = 6,
            |_, request| numbering(request).sequence += 7,
            |_, request| numbering(request).epoch = 2,
            |_, request| numbering(request).is_resend = true,
            |_, request| numbering(request).follows = false,
            |_, request| numbering(request).acknowledged = 1,
            |_, request| numbering(request).finished_waits = vec![4],
        ];
        for (change, changed) in changes.into_iter().flat_map(|change| [0..1, 1..2, 1..3, 0..4].map(|at| (change, at)))
        {
            let mut requests = pipeline();
            requests[changed].iter_mut().for_each(|(id, request)| change(id, request));
            round_trip(&forwards(requests));
        }
    }

    #[test]
    fn an_unknown_command_keeps_its_id_and_those_behind_it() {
        let body = round_trip(&forwards(pipeline())).split_off(16);
        let names = Vec::from_iter((0..body.len()).filter(|at| body[*at..].starts_with(b"GET")));
        for (renamed, unknown) in [(0, vec![101, 102, 103, 104]), (2, vec![103])] {
            let (mut body, mut frame) = (body.clone(), Vec::new());
            body[names[renamed]] = b'?';
            encode_frame(&mut frame, WITH_BUNDLES, KIND, Link::Fast, |out| out.extend_from_slice(&body)).unwrap();
            for (decoded, sent) in messages(&frame).unwrap().iter().zip(forwards(pipeline())) {
                let PeerMessage::Forward { id, .. } = sent else { unreachable!() };
                let expected = if unknown.contains(&id) { PeerMessage::UnknownRequest { id } } else { sent };
                assert_eq!(format!("{decoded:?}"), format!("{expected:?}"));
            }
        }
    }

    #[test]
    fn a_malformed_bundle_is_refused() {
        let cut = [1, 7, 9, 0, 0, 0, 1];
        for body in [&cut[..], &cut[..3], &[0, 4, 0, 0, 0, 0], &[99, 4, 0, 0, 0, 0], &[1, KIND, 0, 0, 0, 0]] {
            let mut frame = Vec::new();
            encode_frame(&mut frame, WITH_BUNDLES, KIND, Link::Fast, |out| out.extend_from_slice(body)).unwrap();
            assert!(messages(&frame).is_err(), "{body:?}");
        }
    }
}
