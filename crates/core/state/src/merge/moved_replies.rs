//! Bounds the stored replies that a merge moves. A split copies all of them, so each split and merge would otherwise double them, and
//! they travel in the merge's one entry.

use crate::records::replies::{RANGE, Sender, StoredReply, Value};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use storage::{EngineError, View};

/// So many bytes of records move without being compared.
const UNCOMPARED_BYTES_MAX: usize = 256 << 10;
/// Beyond this, a record only says which requests have run, and the outcome of their resends is unknown.
const COMPLETE_BYTES_MAX: usize = 16 << 20;

/// The records that the target will have.
#[derive(Default)]
pub(super) struct MovedReplies {
    known: BTreeSet<(Sender, Bytes)>,
    bytes: usize,
}

impl MovedReplies {
    /// Begins with the records that a shard has.
    pub(super) fn beside(view: &dyn View) -> Result<MovedReplies, EngineError> {
        let mut moved = MovedReplies::default();
        view.scan(&RANGE.0, &RANGE.1, &mut |key, value| {
            moved.known.extend(Sender::of_key(key).map(|(sender, _)| (sender, value.clone())));
            ControlFlow::Continue(())
        })?;
        Ok(moved)
    }

    /// The value with which a record moves; `None` if the target needs no further copy of it.
    pub(super) fn admit(&mut self, key: &[u8], value: &Bytes) -> Result<Option<Bytes>, EngineError> {
        let is_new = self.known.insert((Sender::of_key(key)?.0, value.clone()));
        let bytes = self.bytes + key.len() + value.len();
        if !is_new && bytes > UNCOMPARED_BYTES_MAX {
            return Ok(None);
        }
        if bytes > COMPLETE_BYTES_MAX {
            return emptied(value).map(Some);
        }
        self.bytes = bytes;
        Ok(Some(value.clone()))
    }
}

fn emptied(value: &Bytes) -> Result<Bytes, EngineError> {
    let (value, mut ran) = (Value::decode(value)?, Vec::new());
    for stored in value.replies()? {
        StoredReply::put(stored.sequence, stored.client, None, &mut Vec::new(), &mut ran);
    }
    let emptied = match value {
        Value::Batch(_) => Value::Batch(ran.into()),
        Value::Wait(_) => Value::Wait(ran.into()),
        fence @ Value::Fence(_) => fence,
    };
    Ok(emptied.encode())
}

#[cfg(test)]
mod tests {
    use super::*;
    use command::Reply;
    use stdx::NodeId;

    fn key(node: u64, number: u64) -> Bytes {
        Sender { node: NodeId(node), incarnation: 1 }.key(number)
    }

    fn record(sequence: u64, bytes: usize) -> Bytes {
        let mut replies = Vec::new();
        StoredReply::put(sequence, 7, Some(&Reply::Bulk(vec![b'v'; bytes].into())), &mut Vec::new(), &mut replies);
        Value::Batch(replies.into()).encode()
    }

    #[test]
    fn a_large_record_moves_once_for_each_sender() {
        let (mut moved, large) = (MovedReplies::default(), record(1, UNCOMPARED_BYTES_MAX));
        let keys = [key(1, 0), key(1, 5), key(2, 0)];
        assert_eq!(keys.map(|key| moved.admit(&key, &large).unwrap().is_some()), [true, false, true]);
    }

    #[test]
    fn records_beyond_the_limit_still_name_their_requests() {
        let mut moved = MovedReplies::default();
        let replies = [1, 2, 3].map(|sequence| {
            let value = moved.admit(&key(1, sequence), &record(sequence, COMPLETE_BYTES_MAX / 3)).unwrap().unwrap();
            let [stored] = &Value::decode(&value).unwrap().replies().unwrap()[..] else { panic!() };
            (stored.sequence, stored.client, stored.reply().unwrap().is_some())
        });
        assert_eq!(replies, [(1, 7, true), (2, 7, true), (3, 7, false)]);
    }
}
