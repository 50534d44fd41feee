//! Removes the data in stored replies, for an erasure. That a request ran stays recorded, so none runs twice.

use super::{Record, Replies, StoredReplies};
use bytes::Bytes;
use command::{RESEND_WINDOW, Reply};
use state::records::replies::{StoredReply, Value};
use stdx::Mono;
use storage::{EngineError, View};

/// The result of one call of [`StoredReplies::scrub`].
#[derive(PartialEq, Eq, Debug)]
pub struct Scrubbed {
    /// An entry must be sealed before anything else is evaluated.
    pub has_changes: bool,
    /// With that entry, no reply from before holds data.
    pub is_complete: bool,
}

impl StoredReplies {
    /// Drops the replies that a later write would store. As after an oversized reply, their resends get an error and
    /// have no effect.
    pub fn drop_deferred(&mut self) {
        for replies in self.senders.values_mut() {
            replies.deferred.clear();
            replies.deferred_bytes = 0;
        }
    }

    /// Of the records written up to `since`, deletes the acknowledged ones, and empties the others once their resend
    /// window has ended. `view` includes pending proposals, and no reply may be unwritten.
    pub fn scrub(&mut self, view: &dyn View, since: Mono, now: Mono) -> Result<Scrubbed, EngineError> {
        let (since, mut scrubbed) = (since.max(self.loaded_at), Scrubbed { has_changes: false, is_complete: true });
        for replies in self.senders.values_mut() {
            scrubbed.is_complete &= replies.scrub(view, since, now)?;
            scrubbed.has_changes |= !replies.unwritten.expired.is_empty() || !replies.unwritten.emptied.is_empty();
        }
        Ok(scrubbed)
    }
}

impl Replies {
    fn scrub(&mut self, view: &dyn View, since: Mono, now: Mono) -> Result<bool, EngineError> {
        let is_old = |record: &Record| record.written_at <= since;
        self.unwritten.expired.extend(self.spare.extract_if(.., |record| is_old(record)).map(|record| record.key));
        let (unacknowledged, mut is_complete) = (self.batches.iter().map(|(_, record)| record), true);
        for record in unacknowledged.chain(self.waits.values()).filter(|record| is_old(record)) {
            let Some(emptied) = view.get(&record.key)?.as_ref().map(without_data).transpose()?.flatten() else {
                continue;
            };
            if now.since(record.written_at) < RESEND_WINDOW {
                is_complete = false;
            } else {
                self.unwritten.emptied.push((record.key.clone(), emptied));
                self.index = None;
            }
        }
        Ok(is_complete)
    }
}

/// The value of a record without its replies; `None` if they hold no data.
fn without_data(stored: &Bytes) -> Result<Option<Bytes>, EngineError> {
    let (value, mut emptied, mut holds_data) = (Value::decode(stored)?, Vec::new(), false);
    for reply in value.replies()? {
        holds_data |= reply.reply()?.is_some_and(|reply| ![Reply::OK, Reply::Null, Reply::NullArray].contains(&reply));
        StoredReply::put(reply.sequence, reply.client, None, &mut Vec::new(), &mut emptied);
    }
    let emptied =
        if matches!(value, Value::Wait(_)) { Value::Wait(emptied.into()) } else { Value::Batch(emptied.into()) };
    Ok(holds_data.then(|| emptied.encode()))
}
