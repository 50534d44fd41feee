//! Writes the consumer groups of a stream to an RDB file.

use super::policy::Policy;
use super::record::{Consumer, Group};
use crate::ctx::Ctx;
use crate::export::{check_count, each_record};
use crate::rdb::ChunkWriter;
use crate::records::{KeyBuf, Part, successor};
use crate::reply::Outcome;
use crate::streams::id::Id;
use crate::streams::stream::Stream;
use bytes::Bytes;
use command::export::RdbFormat;
use std::ops::ControlFlow::Continue;

/// A consumer's pending IDs that are read at once.
const IDS_PER_PAGE: u64 = 4096;

impl Stream {
    pub(in crate::streams) fn export_groups(
        &self,
        ctx: &Ctx<'_>,
        format: RdbFormat,
        out: &mut ChunkWriter<'_>,
    ) -> Outcome<()> {
        out.length(self.group_count(ctx)?);
        each_named(ctx, self.key(Part::Group, &[]), |name, value| {
            out.string(name);
            self.export_group(ctx, &Group::decode(value)?, format, out)
        })
    }

    fn export_group(&self, ctx: &Ctx<'_>, group: &Group, format: RdbFormat, out: &mut ChunkWriter<'_>) -> Outcome<()> {
        out.summary.omitted_group_policies += u64::from(group.policy != Policy::default());
        // Later releases of Redis refuse a group that has read more than was added.
        let read = group.read.map_or(u64::MAX, |read| read.min(self.meta.added));
        for number in [group.last.ms(), group.last.seq(), read, group.pending] {
            out.length(number);
        }
        let mut pending = 0;
        self.each_pending(ctx, group, (Id::MIN, Id::MAX), false, |id, entry| {
            out.raw(&id.bytes());
            out.fixed(entry.delivered_ms);
            out.length(entry.count);
            pending += 1;
            Continue(())
        })?;
        check_count(group.pending, pending, "a group's pending entries")?;
        out.length(group.consumers);
        let mut consumers = 0;
        each_named(ctx, self.consumer_key(group, b""), |name, value| {
            let consumer = Consumer::decode(value)?;
            out.string(name);
            out.fixed(consumer.seen_ms);
            if format.has_active_times() {
                out.fixed(consumer.active_ms.unwrap_or(u64::MAX));
            } else {
                // A loader takes the seen time in its place.
                out.summary.omitted_active_times += u64::from(consumer.active_ms != Some(consumer.seen_ms));
            }
            consumers += 1;
            self.export_pending_ids(ctx, group, &consumer, out)
        })?;
        check_count(group.consumers, consumers, "a group's consumers")
    }

    fn export_pending_ids(
        &self,
        ctx: &Ctx<'_>,
        group: &Group,
        consumer: &Consumer,
        out: &mut ChunkWriter<'_>,
    ) -> Outcome<()> {
        out.length(consumer.pending);
        let (mut next, mut written) = (Some(Id::MIN), 0);
        while let Some(from) = next {
            let ids = self.owned(ctx, group, consumer, (from, Id::MAX), IDS_PER_PAGE)?;
            ids.iter().for_each(|id| out.raw(&id.bytes()));
            written += ids.len() as u64;
            next = ids.last().filter(|_| ids.len() as u64 == IDS_PER_PAGE).and_then(|last| last.next());
        }
        check_count(consumer.pending, written, "a consumer's pending entries")
    }
}

/// Visits the records under a prefix, each with the name that follows the prefix.
fn each_named(ctx: &Ctx<'_>, prefix: KeyBuf, mut visit: impl FnMut(&[u8], &Bytes) -> Outcome<()>) -> Outcome<()> {
    let (length, end) = (prefix.len(), successor(&prefix));
    each_record(ctx, (prefix, end), |key, value| visit(&key[length..], value).map(Continue)).map(drop)
}
