//! Entries that a group has delivered as often as its policy allows: the group gives them up, and its dead-letter stream gets a copy that
//! says where it comes from. Both happen with the command that would have delivered them again, in one entry of the log.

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
pub(super) struct Buried {
    /// Their fields and values in turn.
    entries: Vec<Vec<Bytes>>,
    /// About what they take in the log.
    bytes: usize,
}

impl Editor<'_> {
    /// Gives up a pending entry that may not be delivered again; `commit` appends it to the dead-letter stream. It stays pending when the
    /// namespace is full, or the entry of the log: then a later command moves it.
    pub(super) fn bury(&mut self, ctx: &mut Ctx<'_>, id: Id, old: &Pending) -> Outcome<()> {
        if ctx.full || ctx.effects_bytes() + self.buried.bytes >= EFFECTS_LIMIT_BYTES {
            return Ok(());
        }
        let Some(mut words) = self.stream.entry(ctx, id)? else { return Ok(()) };
        self.take(ctx, id, old)?;
        words.extend(self.origin(id, old));
        self.buried.bytes += PENDING_EFFECT_BYTES as usize + words.iter().map(Bytes::len).sum::<usize>();
        self.buried.entries.push(words);
        Ok(())
    }

    /// What a dead letter says besides what it was.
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

    /// Appends what was buried, each entry as XADD would.
    pub(super) fn send_buried(&mut self, ctx: &mut Ctx<'_>) -> Outcome<()> {
        let entries = std::mem::take(&mut self.buried.entries);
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
