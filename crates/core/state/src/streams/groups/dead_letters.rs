//! Dead letters. An entry that has reached its group's delivery limit leaves the pending list, and the dead-letter
//! stream gets a copy with its origin. The command that would have redelivered it does both, in one log entry.

use super::editor::PENDING_EFFECT_BYTES;
use super::policy::DeadLetters;
use super::{Editor, Pending};
use crate::ctx::{Ctx, EFFECTS_LIMIT_BYTES};
use crate::reply::Outcome;
use crate::streams::id::Id;
use crate::streams::stream::Stream;
use bytes::Bytes;

/// Entries on their way to a dead-letter stream.
#[derive(Default)]
pub(super) struct DeadLetterBatch {
    /// Each entry's alternating fields and values.
    entries: Vec<Vec<Bytes>>,
    /// Their approximate size in the log.
    bytes: usize,
}

impl Editor<'_> {
    /// Removes a pending entry that has reached its delivery limit; `commit` appends it to the dead-letter stream. If
    /// the namespace or the log entry is full, it stays pending for a later command to move.
    pub(super) fn dead_letter(&mut self, ctx: &mut Ctx<'_>, id: Id, old: &Pending) -> Outcome<()> {
        if ctx.full || ctx.effects_bytes() + self.dead_letter_batch.bytes >= EFFECTS_LIMIT_BYTES {
            return Ok(());
        }
        let Some(mut words) = self.stream.entry(ctx, id)? else { return Ok(()) };
        self.remove_pending(ctx, id, old)?;
        words.extend(self.origin(id, old));
        self.dead_letter_batch.bytes += PENDING_EFFECT_BYTES as usize + words.iter().map(Bytes::len).sum::<usize>();
        self.dead_letter_batch.entries.push(words);
        Ok(())
    }

    /// The fields that are added to a dead letter to record its origin.
    fn origin(&self, id: Id, old: &Pending) -> [Bytes; 10] {
        [
            Bytes::from_static(b"deadletter.stream"),
            Bytes::copy_from_slice(self.stream.user_key()),
            Bytes::from_static(b"deadletter.group"),
            self.name.clone(),
            Bytes::from_static(b"deadletter.id"),
            id.to_string().into(),
            Bytes::from_static(b"deadletter.consumer"),
            old.consumer.clone(),
            Bytes::from_static(b"deadletter.deliveries"),
            old.count.to_string().into(),
        ]
    }

    /// Appends the collected dead letters, each as XADD would.
    pub(super) fn append_dead_letters(&mut self, ctx: &mut Ctx<'_>) -> Outcome<()> {
        let entries = std::mem::take(&mut self.dead_letter_batch.entries);
        let Some(DeadLetters { key, .. }) = self.group.policy.dead_letters.as_ref().filter(|_| !entries.is_empty())
        else {
            return Ok(());
        };
        let mut letters = match Stream::open(ctx, key)? {
            Some(stream) => stream,
            None => Stream::create(ctx, key)?,
        };
        for words in &entries {
            let id = letters.next_id(ctx.env.now_ms)?;
            letters.append(ctx, id, words)?;
        }
        letters.commit(ctx)?;
        entries.iter().try_for_each(|_| letters.notify(ctx, "xadd"))
    }
}
