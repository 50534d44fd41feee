//! Requests to a coordination keyspace as words, as requests of all workloads are.

use super::Listen;
use bytes::Bytes;
use command::Coordinate;
use prost::Message;

/// The first word. No command has this name.
const FIRST: &[u8] = b"COORDINATE";
/// The second word of a turn to read from a stream.
const LISTEN: &[u8] = b"listen";

/// The words of a request that this workload makes.
#[must_use]
pub fn words(work: &Coordinate) -> Vec<Bytes> {
    let numbers = |numbers: [i64; 3]| numbers.iter().flat_map(|n| n.to_be_bytes()).collect::<Vec<u8>>();
    let (kind, rest) = match work {
        Coordinate::Range { request, .. } => ("range", request.encode_to_vec()),
        Coordinate::Put(request) => ("put", request.encode_to_vec()),
        Coordinate::DeleteRange(request) => ("delete", request.encode_to_vec()),
        Coordinate::Txn(request) => ("txn", request.encode_to_vec()),
        Coordinate::Events { after, max_bytes, wait_ms, .. } => {
            ("events", numbers([*after, i64::from(*max_bytes), i64::from(*wait_ms)]))
        }
        _ => ("", Vec::new()),
    };
    vec![Bytes::from_static(FIRST), Bytes::from_static(kind.as_bytes()), rest.into()]
}

/// The request that such words are; `None` for the words of commands.
#[must_use]
pub fn request(words: &[Bytes]) -> Option<Coordinate> {
    let [first, kind, rest] = words else { return None };
    (first == FIRST).then_some(())?;
    Some(match &kind[..] {
        b"range" => Coordinate::Range { request: Message::decode(rest.clone()).ok()?, page_bytes: 0 },
        b"put" => Coordinate::Put(Message::decode(rest.clone()).ok()?),
        b"delete" => Coordinate::DeleteRange(Message::decode(rest.clone()).ok()?),
        b"txn" => Coordinate::Txn(Message::decode(rest.clone()).ok()?),
        b"events" => {
            let number = |at: usize| Some(i64::from_be_bytes(rest.get(at * 8..at * 8 + 8)?.try_into().ok()?));
            Coordinate::Events {
                after: number(0)?,
                max_bytes: number(1)? as u32,
                wait_ms: number(2)? as u32,
                inline_bytes: None,
            }
        }
        _ => return None,
    })
}

impl Listen {
    /// Its words.
    #[must_use]
    pub fn words(&self) -> Vec<Bytes> {
        vec![Bytes::from_static(FIRST), Bytes::from_static(LISTEN), self.encode_to_vec().into()]
    }

    /// The turn that such words are; `None` for any others.
    #[must_use]
    pub fn of(words: &[Bytes]) -> Option<Listen> {
        let [first, kind, rest] = words else { return None };
        (first == FIRST && kind == LISTEN).then(|| Listen::decode(rest.clone()).ok())?
    }
}
