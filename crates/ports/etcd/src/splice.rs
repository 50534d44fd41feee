//! Encodes a large answer as a stream of chunks: fixed bytes, with the pages of its lists spliced in.

use super::codec::Chunks;
use super::large::{Large, List, MESSAGE_BYTES_MAX, Outlined, too_large};
use super::status::internal;
use bytes::{BufMut as _, Bytes};
use etcd::etcdserverpb::WatchResponse;
use etcd::etcdserverpb::response_op::Response;
use etcd::mvccpb::KeyValue;
use futures_util::stream;
use host::backlog::counted;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, message};
use std::collections::VecDeque;
use std::iter::Peekable;
use std::mem::take;
use std::vec::IntoIter;
use tonic::Status;

/// Field numbers in etcd's messages: the lists of keys,
const RANGE_KVS: u32 = 2;
const PUT_PREV_KV: u32 = 2;
const DELETE_PREV_KVS: u32 = 3;
const EVENT_PREV_KV: u32 = 3;
/// and the fields that lead to them.
const TXN_RESPONSES: u32 = 3;
const WATCH_EVENTS: u32 = 11;

/// The JSON of the key that marks a list's place. No real key has this version, and strings in the message are base64.
const MARKER: &str = r#"{"version":"-1"}"#;

enum Piece {
    Fixed(Bytes),
    /// A list as the protobuf field with this number.
    Field(u32, Box<List>),
    /// A list as JSON objects, and whether any has been written.
    Objects(bool, Box<List>),
}

/// The lists that have no place yet, and the position of the next operation or event.
struct Unplaced {
    lists: Peekable<IntoIter<List>>,
    position: u32,
}

impl Unplaced {
    /// The list of the next operation or event, if it has one.
    fn next(&mut self) -> Option<Box<List>> {
        let position = self.position;
        self.position += 1;
        self.lists.next_if(|list| list.position() == position).map(Box::new)
    }
}

/// The answer as one gRPC message. In protobuf a field may follow any other, so each list is appended to its message.
pub fn grpc(large: Large) -> Chunks {
    let mut unplaced = Unplaced { lists: large.lists.into_iter().peekable(), position: 0 };
    let mut pieces = match large.message {
        Outlined::Operation(response) => operation(response, &mut unplaced),
        Outlined::Watch(response) => events(response, &mut unplaced),
    };
    let bytes = encoded_bytes(&pieces);
    if bytes > MESSAGE_BYTES_MAX {
        return Box::pin(tokio_stream::once(Err(too_large(bytes))));
    }
    let mut head = vec![0];
    head.put_u32(bytes as u32);
    pieces.push_front(Piece::Fixed(head.into()));
    chunks(pieces)
}

fn encoded_bytes(pieces: &VecDeque<Piece>) -> u64 {
    let bytes = |piece: &Piece| match piece {
        Piece::Fixed(bytes) => bytes.len() as u64,
        Piece::Field(_, list) | Piece::Objects(_, list) => list.encoded_bytes,
    };
    pieces.iter().map(bytes).sum()
}

fn fixed(message: &impl Message) -> VecDeque<Piece> {
    VecDeque::from([Piece::Fixed(message.encode_to_vec().into())])
}

/// A message, followed by its list if it has one.
fn with_list(message: &impl Message, field: u32, unplaced: &mut Unplaced) -> VecDeque<Piece> {
    let mut pieces = fixed(message);
    pieces.extend(unplaced.next().map(|list| Piece::Field(field, list)));
    pieces
}

/// A message as a field of another.
fn nested(field: u32, mut pieces: VecDeque<Piece>) -> VecDeque<Piece> {
    let mut head = Vec::new();
    encode_key(field, WireType::LengthDelimited, &mut head);
    encode_varint(encoded_bytes(&pieces), &mut head);
    pieces.push_front(Piece::Fixed(head.into()));
    pieces
}

fn operation(response: Response, unplaced: &mut Unplaced) -> VecDeque<Piece> {
    match response {
        Response::ResponseRange(range) => with_list(&range, RANGE_KVS, unplaced),
        Response::ResponsePut(put) => with_list(&put, PUT_PREV_KV, unplaced),
        Response::ResponseDeleteRange(delete) => with_list(&delete, DELETE_PREV_KVS, unplaced),
        Response::ResponseTxn(mut txn) => {
            let responses = take(&mut txn.responses);
            let mut pieces = fixed(&txn);
            for response in responses.into_iter().filter_map(|op| op.response) {
                // The fields of `ResponseOp`.
                let field = match response {
                    Response::ResponseRange(_) => 1,
                    Response::ResponsePut(_) => 2,
                    Response::ResponseDeleteRange(_) => 3,
                    Response::ResponseTxn(_) => 4,
                };
                pieces.extend(nested(TXN_RESPONSES, nested(field, operation(response, unplaced))));
            }
            pieces
        }
    }
}

fn events(mut response: WatchResponse, unplaced: &mut Unplaced) -> VecDeque<Piece> {
    let events = take(&mut response.events);
    let mut pieces = fixed(&response);
    for event in events {
        pieces.extend(nested(WATCH_EVENTS, with_list(&event, EVENT_PREV_KV, unplaced)));
    }
    pieces
}

/// The answer as JSON, between `before` and `after`. It is serialised with a marker in the place of each list.
pub fn json(large: Large, before: &'static str, after: &'static str) -> Chunks {
    let mut positions = large.lists.iter().map(List::position).peekable();
    let mut position = 0;
    let mut marker = || {
        position += 1;
        positions.next_if_eq(&(position - 1)).map(|_| KeyValue { version: -1, ..KeyValue::default() })
    };
    let text = match large.message {
        Outlined::Operation(mut response) => {
            mark(&mut response, &mut marker);
            match &response {
                Response::ResponseRange(range) => serde_json::to_string(range),
                Response::ResponsePut(put) => serde_json::to_string(put),
                Response::ResponseDeleteRange(delete) => serde_json::to_string(delete),
                Response::ResponseTxn(txn) => serde_json::to_string(txn),
            }
        }
        Outlined::Watch(mut response) => {
            response.events.iter_mut().for_each(|event| event.prev_kv = marker().or(event.prev_kv.take()));
            serde_json::to_string(&response)
        }
    };
    let text = match text {
        Ok(text) => text,
        Err(error) => return Box::pin(tokio_stream::once(Err(internal(&error)))),
    };
    let (mut pieces, mut lists) = (VecDeque::from([Piece::Fixed(before.into())]), large.lists.into_iter());
    for part in text.split(MARKER) {
        pieces.push_back(Piece::Fixed(Bytes::copy_from_slice(part.as_bytes())));
        pieces.extend(lists.next().map(|list| Piece::Objects(false, Box::new(list))));
    }
    pieces.push_back(Piece::Fixed(after.into()));
    chunks(pieces)
}

/// Asks `marker` for each operation in turn, and puts what it gives in the place of the operation's list.
fn mark(response: &mut Response, marker: &mut dyn FnMut() -> Option<KeyValue>) {
    match response {
        Response::ResponseRange(range) => range.kvs.extend(marker()),
        Response::ResponsePut(put) => put.prev_kv = marker().or(put.prev_kv.take()),
        Response::ResponseDeleteRange(delete) => delete.prev_kvs.extend(marker()),
        Response::ResponseTxn(txn) => {
            txn.responses.iter_mut().filter_map(|op| op.response.as_mut()).for_each(|inner| mark(inner, marker));
        }
    }
}

/// Reads each page when the client is ready for it. An error ends the stream.
fn chunks(pieces: VecDeque<Piece>) -> Chunks {
    Box::pin(stream::try_unfold(pieces, |mut pieces| async move {
        while let Some(piece) = pieces.front_mut() {
            match piece.next_chunk().await? {
                Some(chunk) => return Ok(Some((chunk, pieces))),
                None => pieces.pop_front(),
            };
        }
        Ok(None)
    }))
}

impl Piece {
    async fn next_chunk(&mut self) -> Result<Option<Bytes>, Status> {
        let mut chunk = Vec::new();
        let list = match self {
            Piece::Fixed(bytes) => return Ok(Some(take(bytes)).filter(|bytes| !bytes.is_empty())),
            Piece::Field(field, list) => {
                let Some(kvs) = list.next_page().await? else { return Ok(None) };
                chunk.reserve_exact(message::encoded_len_repeated(*field, &kvs));
                message::encode_repeated(*field, &kvs, &mut chunk);
                list
            }
            Piece::Objects(has_begun, list) => {
                let Some(kvs) = list.next_page().await? else { return Ok(None) };
                for kv in kvs {
                    chunk.extend(std::mem::replace(has_begun, true).then_some(b','));
                    serde_json::to_writer(&mut chunk, &kv).map_err(|e| internal(&e))?;
                }
                list
            }
        };
        Ok(Some(counted(chunk, &list.api().node.memory.budget)))
    }
}
