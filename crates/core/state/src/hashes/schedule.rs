//! The expiry index of a spilled hash: one Due record per expiring field, in time order. An inline hash spills when one
//! of its fields gets an expiry.

use crate::ctx::{Ctx, owned};
use crate::members::Spilled;
use crate::records::{self, FieldTimes, Home, KeyBuf, Name, Part, Record, damaged, successor};
use crate::reply::{Outcome, Stop};
use crate::sweep::weight;
use bytes::Bytes;
use std::ops::ControlFlow;
use stdx::codec::Reader;

/// Most expired fields that HLEN subtracts. Any others are counted until they are deleted.
pub(super) const OVERDUE_COUNTED_MAX: usize = 10_000;

/// A field's expiry time and name.
pub(super) type Due = (u64, Bytes);

/// The fields of one hash that expire.
#[derive(Clone, Debug)]
pub(super) struct Schedule {
    prefix: KeyBuf,
    /// The number of expiring fields.
    pub(super) count: u64,
    /// Lower bound of their expiry times. Scans start here, to skip the tombstones of earlier Due records.
    from_ms: u64,
}

impl Schedule {
    /// The schedule of a hash without expiring fields.
    pub(super) fn new(name: &Name, home: Home) -> Schedule {
        let prefix = records::sub_prefix(name.keyspace(), home.slot, home.version);
        Schedule { prefix: records::sub_key(&prefix, Part::Due, &[]), count: 0, from_ms: u64::MAX }
    }

    /// The schedule of the hash in a record. In the body, the count of expiring fields follows the field count.
    pub(super) fn of(name: &Name, record: &Record, spilled: &Spilled) -> Outcome<Schedule> {
        let mut schedule = Schedule::new(name, spilled.home);
        if let Some(times) = record.head.fields {
            let mut body = Reader::new(record.body.slice(Home::LEN..));
            let counts = body.varint().and_then(|_| body.varint());
            schedule.count = counts.map_err(|_| broken("a hash without the number of its fields that expire"))?;
            schedule.from_ms = times.next_ms;
        }
        Ok(schedule)
    }

    fn key(&self, at_ms: u64, field: &[u8]) -> KeyBuf {
        let mut key = self.prefix.clone();
        key.extend_from_slice(&at_ms.to_be_bytes());
        key.extend_from_slice(field);
        key
    }

    /// Moves a field from one time to another; `None` is never.
    pub(super) fn change(
        &mut self,
        ctx: &mut Ctx<'_>,
        field: &[u8],
        old_ms: Option<u64>,
        new_ms: Option<u64>,
    ) -> Outcome<()> {
        if old_ms == new_ms {
            return Ok(());
        }
        if let Some(at) = old_ms {
            self.count = self.count.saturating_sub(1);
            ctx.staging()?.delete(owned(&self.key(at, field)));
        }
        if let Some(at) = new_ms {
            self.count += 1;
            self.from_ms = self.from_ms.min(at);
            ctx.staging()?.put(owned(&self.key(at, field)), Bytes::new());
        }
        Ok(())
    }

    /// The field times for the head of a hash with `fields` fields.
    pub(super) fn times(&self, ctx: &Ctx<'_>, fields: u64) -> Outcome<Option<FieldTimes>> {
        if self.count == 0 {
            return Ok(None);
        }
        let mut next = None;
        self.each(ctx, |due| {
            next = Some(due.0);
            ControlFlow::Break(())
        })?;
        let mut last = (self.count < fields).then_some(u64::MAX);
        if last.is_none() {
            ctx.scan_reverse(&self.prefix, &successor(&self.prefix), &mut |key, _| {
                last = self.split(key).map(|(at, _)| at);
                ControlFlow::Break(())
            })?;
        }
        match (next, last) {
            (Some(next_ms), Some(last_ms)) => Ok(Some(FieldTimes { next_ms, last_ms })),
            _ => Err(broken("a hash with fewer fields that expire than it counts")),
        }
    }

    /// At most `max` expired fields, earliest first. A long name counts as several (`weight`).
    pub(super) fn overdue(&self, ctx: &Ctx<'_>, max: usize) -> Outcome<Vec<Due>> {
        let mut overdue = Vec::new();
        self.each_overdue(ctx, max, |due| {
            let counts = weight(due.1.len());
            overdue.push(due);
            counts
        })?;
        Ok(overdue)
    }

    /// Visits expired fields until the results of `visit` add up to `max`.
    fn each_overdue(&self, ctx: &Ctx<'_>, max: usize, mut visit: impl FnMut(Due) -> usize) -> Outcome<usize> {
        let mut sum = 0;
        if self.count == 0 || max == 0 || !ctx.is_past(self.from_ms) {
            return Ok(0);
        }
        self.each(ctx, |due| {
            if !ctx.is_past(due.0) {
                return ControlFlow::Break(());
            }
            sum += visit(due);
            if sum < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(sum)
    }

    /// The number of expired fields that readers hide, at most `OVERDUE_COUNTED_MAX`.
    pub(super) fn hidden(&self, ctx: &Ctx<'_>) -> Outcome<u64> {
        Ok(self.each_overdue(ctx, OVERDUE_COUNTED_MAX, |_| 1)? as u64)
    }

    fn each(&self, ctx: &Ctx<'_>, mut visit: impl FnMut(Due) -> ControlFlow<()>) -> Outcome<()> {
        ctx.try_scan(&self.key(self.from_ms, &[]), &successor(&self.prefix), false, |key, _| {
            self.split(key).map(&mut visit).ok_or_else(|| broken("a field that expires at no time"))
        })
    }

    fn split(&self, key: &[u8]) -> Option<Due> {
        let (at, field) = key.get(self.prefix.len()..)?.split_first_chunk::<8>()?;
        Some((u64::from_be_bytes(*at), Bytes::copy_from_slice(field)))
    }
}

fn broken(what: &str) -> Stop {
    damaged(what).into()
}
