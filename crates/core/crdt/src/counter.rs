//! A counter that can be reset: for each branch, the running total of its increments, and the part of it that was removed.

use crate::Amount;
use crate::dot::{BranchId, Dot, Writer};
use std::cmp::Ordering;
use stdx::codec::{DecodeError, Put, Reader};

/// The runs, in the order of their writers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Counter(Vec<Run>);

/// The sequence number of an increment, and the total up to it.
type Total = (u64, Amount);

/// A site's increments since all its earlier ones were removed. Other sites may have collected those, so no total includes them.
///
/// A new branch goes on from the totals of the branch before it, so that the two can be joined. Until then it counts only what it
/// has added, because the earlier branch may have gone on too.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Run {
    writer: Writer,
    /// The sequence number of the first increment.
    first: u64,
    /// The last increment.
    written: Total,
    /// The last removed one.
    removed: Total,
    /// The last one that belongs to an earlier branch.
    inherited: Total,
}

impl Run {
    fn is_live(&self) -> bool {
        self.written.0 > self.removed.0
    }

    fn amount(&self) -> Amount {
        self.written.1 - self.removed.max(self.inherited).1
    }

    fn merge(&mut self, other: &Run) {
        match other.first.cmp(&self.first) {
            Ordering::Greater => *self = *other,
            Ordering::Equal => {
                (self.written, self.removed) = (self.written.max(other.written), self.removed.max(other.removed));
                self.inherited = self.inherited.min(other.inherited);
            }
            Ordering::Less => {}
        }
    }
}

impl Counter {
    /// The sum of the increments that are not removed; `None` if there are none.
    pub fn sum(&self) -> Option<Amount> {
        self.0.iter().filter(|run| run.is_live()).map(Run::amount).reduce(|a, b| a + b)
    }

    pub fn add(&mut self, dot: Dot, amount: Amount, is_ancestor: impl Fn(BranchId) -> bool) {
        let (writer, number) = (dot.writer(), dot.number);
        let is_continued = |other: Writer| other == writer || (other.site == writer.site && is_ancestor(other.branch));
        let latest = self.0.iter().filter(|run| is_continued(run.writer)).max_by_key(|run| run.written.0).copied();
        let run = self.run(writer);
        if !run.is_live() {
            *run = match latest.filter(Run::is_live) {
                Some(Run { first, written, .. }) => {
                    Run { writer, first, written, inherited: written, ..Run::default() }
                }
                None => Run { writer, first: number, ..Run::default() },
            };
        }
        run.written = (number, run.written.1 + amount);
    }

    pub fn remove(&mut self) {
        self.0.iter_mut().for_each(|run| run.removed = run.written);
    }

    fn run(&mut self, writer: Writer) -> &mut Run {
        let at = self.0.partition_point(|run| run.writer < writer);
        if self.0.get(at).is_none_or(|run| run.writer != writer) {
            self.0.insert(at, Run { writer, ..Run::default() });
        }
        &mut self.0[at]
    }

    /// A run whose last increment is new here arrives as removed if `is_stale` says so.
    pub fn merge(&mut self, other: &Counter, is_stale: impl Fn(Dot) -> bool) {
        for theirs in &other.0 {
            let own = self.run(theirs.writer);
            let is_new = theirs.written.0 > own.written.0;
            own.merge(theirs);
            if is_new && is_stale(own.writer.dot(own.written.0)) {
                own.removed = own.written;
            }
        }
    }

    /// Removes the runs whose last increment `other` lacks, if `is_stale` says so.
    pub fn remove_stale(&mut self, other: &Counter, is_stale: impl Fn(Dot) -> bool) {
        for own in self.0.iter_mut().filter(|own| own.is_live()) {
            let is_known =
                other.0.iter().any(|theirs| theirs.writer == own.writer && theirs.written.0 >= own.written.0);
            if !is_known && is_stale(own.writer.dot(own.written.0)) {
                own.removed = own.written;
            }
        }
    }

    pub fn join(&mut self, from: Writer, into: Writer) {
        if let Some(at) = self.0.iter().position(|run| run.writer == from) {
            let joined = Run { writer: into, ..self.0.remove(at) };
            self.run(into).merge(&joined);
        }
    }

    pub fn dots(&self) -> impl Iterator<Item = Dot> {
        self.0.iter().map(|run| run.writer.dot(run.written.0))
    }

    pub fn put(&self, out: &mut Vec<u8>) {
        out.put_varint(self.0.len() as u64);
        for run in &self.0 {
            let is_extended = run.writer.branch != 0 || run.inherited != Total::default();
            run.writer.put(out, is_extended);
            out.put_varint(run.first);
            let totals = [run.written, run.removed].into_iter().chain(is_extended.then_some(run.inherited));
            for (number, Amount(total)) in totals {
                [number, (total >> 64) as u64, total as u64].into_iter().for_each(|word| out.put_varint(word));
            }
        }
    }

    pub fn read(r: &mut Reader) -> Result<Counter, DecodeError> {
        let total = |r: &mut Reader| -> Result<Total, DecodeError> {
            Ok((r.varint()?, Amount(i128::from(r.varint()?) << 64 | i128::from(r.varint()?))))
        };
        let mut counter = Counter::default();
        for _ in 0..r.varint()? {
            let (writer, is_extended) = Writer::read(r)?;
            let (first, written, removed) = (r.varint()?, total(r)?, total(r)?);
            let inherited = if is_extended { total(r)? } else { Total::default() };
            *counter.run(writer) = Run { writer, first, written, removed, inherited };
        }
        Ok(counter)
    }
}
