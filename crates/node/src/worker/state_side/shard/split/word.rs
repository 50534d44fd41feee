//! What the leaders of two shards say to each other while one gives slots to the other. It has the form of an order, whose first byte is
//! none of these.

use bytes::Bytes;
use command::SlotRange;
use state::split::{Mark, put_slots, read_slots};
use stdx::ShardId;
use stdx::codec::{DecodeError, Put, Reader};
use storage::Batch;

/// What a shard's leader is told, as an order, to say where its middle is: the first slot of the second half.
pub const MIDDLE: &[u8] = &[ASK_MIDDLE];

// First bytes, none of which is used by `super::check`: never reuse one.
const PART: u8 = 16;
const HAS: u8 = 17;
const OPEN: u8 = 18;
const ASK_MIDDLE: u8 = 19;
const READY: u8 = 20;
const ESTATE: u8 = 21;

/// What is said.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Word {
    /// To the new shard: a part of a copy, which makes it complete if it is the last one.
    Part { from: ShardId, mark: Mark, is_last: bool, batch: Batch },
    /// Back: it has that part. Number 0: it still forgets an earlier copy, and is to be told again.
    Has(Mark),
    /// To the new shard: it holds these slots from here on. This was the last part, and the old one's time is so far.
    Open { last: Mark, slots: SlotRange, stamp_ms: u64 },
    /// Where is the middle?
    Middle,
    /// To a shard that is to end in the merge of this number: its neighbour would take what it has.
    Ready { number: u32 },
    /// Back, once it holds no slot any more.
    Estate(Estate),
}

/// What a shard leaves to its neighbour.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Estate {
    /// The number of the merge.
    pub number: u32,
    /// The shard's time was so far.
    pub stamp_ms: u64,
    pub records: Batch,
}

impl Word {
    /// The word in what a leader is told; `None` for anything else.
    pub fn decode(bytes: &Bytes) -> Option<Word> {
        if !(PART..=ESTATE).contains(bytes.first()?) {
            return None;
        }
        read(Reader::new(bytes.clone())).ok()
    }

    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        match self {
            Word::Part { from, mark, is_last, batch } => {
                out.reserve(batch.size() + batch.ops.len() * 8 + 64);
                out.put_u8(PART);
                out.put_varint(u64::from(from.0));
                mark.put(&mut out);
                out.put_u8(u8::from(*is_last));
                batch.encode(&mut out);
            }
            Word::Has(mark) => {
                out.put_u8(HAS);
                mark.put(&mut out);
            }
            Word::Open { last, slots, stamp_ms } => {
                out.put_u8(OPEN);
                last.put(&mut out);
                put_slots(*slots, &mut out);
                out.put_varint(*stamp_ms);
            }
            Word::Middle => out.put_u8(ASK_MIDDLE),
            Word::Ready { number } => {
                out.put_u8(READY);
                out.put_varint(u64::from(*number));
            }
            Word::Estate(Estate { number, stamp_ms, records }) => {
                out.put_u8(ESTATE);
                out.put_varint(u64::from(*number));
                out.put_varint(*stamp_ms);
                records.encode(&mut out);
            }
        }
        out.into()
    }
}

fn number(r: &mut Reader) -> Result<u32, DecodeError> {
    u32::try_from(r.varint()?).map_err(|_| DecodeError::Malformed("the number of a shard or a merge"))
}

fn read(mut r: Reader) -> Result<Word, DecodeError> {
    let word = match r.u8()? {
        PART => {
            let from = number(&mut r)?;
            let (mark, is_last) = (Mark::read(&mut r)?, r.u8()? != 0);
            Word::Part { from: ShardId(from), mark, is_last, batch: Batch::decode(&mut r)? }
        }
        HAS => Word::Has(Mark::read(&mut r)?),
        OPEN => Word::Open { last: Mark::read(&mut r)?, slots: read_slots(&mut r)?, stamp_ms: r.varint()? },
        ASK_MIDDLE => Word::Middle,
        READY => Word::Ready { number: number(&mut r)? },
        ESTATE => {
            Word::Estate(Estate { number: number(&mut r)?, stamp_ms: r.varint()?, records: Batch::decode(&mut r)? })
        }
        _ => return Err(DecodeError::Malformed("a word about a split")),
    };
    r.finish().map(|()| word)
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::Op;

    #[test]
    fn golden_bytes() {
        let mark = Mark { term: 7, copy: 1, part: 300 };
        let batch = Batch { ops: vec![Op::Delete(Bytes::from_static(b"k"))] };
        let golden: [(Word, &[u8]); 6] = [
            (Word::Ready { number: 300 }, &[20, 0xac, 2]),
            (Word::Estate(Estate { number: 5, stamp_ms: 9, records: batch.clone() }), &[21, 5, 9, 1, 2, 1, b'k']),
            (Word::Part { from: ShardId(2), mark, is_last: true, batch }, &[16, 2, 7, 1, 0xac, 2, 1, 1, 2, 1, b'k']),
            (Word::Has(mark), &[17, 7, 1, 0xac, 2]),
            (
                Word::Open { last: mark, slots: SlotRange { start: 5, end: 300 }, stamp_ms: 9 },
                &[18, 7, 1, 0xac, 2, 5, 0xac, 2, 9],
            ),
            (Word::Middle, MIDDLE),
        ];
        for (word, bytes) in golden {
            assert_eq!(word.encode(), bytes);
            assert_eq!(Word::decode(&word.encode()), Some(word));
            assert!((0..bytes.len()).all(|cut| Word::decode(&Bytes::copy_from_slice(&bytes[..cut])).is_none()));
        }
        assert_eq!(Word::decode(&Bytes::from_static(br#"{"order":"pause"}"#)), None);
    }
}
