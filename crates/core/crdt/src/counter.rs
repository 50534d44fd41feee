//! A counter that can be reset: for each site, the running total of its increments, and the part of it that was removed.

use crate::{Amount, Dot, SiteId};
use std::cmp::Ordering;
use stdx::codec::{DecodeError, Put, Reader};

/// The runs, in the order of their sites.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Counter(Vec<Run>);

/// A site's increments since all its earlier ones were removed. Other sites may have collected those, so no total includes them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Run {
    site: SiteId,
    /// The sequence number of the first increment.
    first: u64,
    /// That of the last one, and the total up to it.
    written: (u64, Amount),
    /// The same for the last removed one.
    removed: (u64, Amount),
}

impl Run {
    fn is_live(&self) -> bool {
        self.written.0 > self.removed.0
    }
}

impl Counter {
    /// The sum of the increments that are not removed; `None` if there are none.
    pub fn sum(&self) -> Option<Amount> {
        self.0.iter().filter(|run| run.is_live()).map(|run| run.written.1 - run.removed.1).reduce(|a, b| a + b)
    }

    pub fn add(&mut self, Dot { site, number }: Dot, amount: Amount) {
        let run = self.run(site);
        if !run.is_live() {
            *run = Run { site, first: number, ..Run::default() };
        }
        run.written = (number, run.written.1 + amount);
    }

    pub fn remove(&mut self) {
        self.0.iter_mut().for_each(|run| run.removed = run.written);
    }

    fn run(&mut self, site: SiteId) -> &mut Run {
        let at = self.0.partition_point(|run| run.site < site);
        if self.0.get(at).is_none_or(|run| run.site != site) {
            self.0.insert(at, Run { site, ..Run::default() });
        }
        &mut self.0[at]
    }

    pub fn merge(&mut self, other: &Counter) {
        for theirs in &other.0 {
            let own = self.run(theirs.site);
            match theirs.first.cmp(&own.first) {
                Ordering::Greater => *own = *theirs,
                Ordering::Equal => {
                    (own.written, own.removed) = (own.written.max(theirs.written), own.removed.max(theirs.removed))
                }
                Ordering::Less => {}
            }
        }
    }

    pub fn dots(&self) -> impl Iterator<Item = Dot> {
        self.0.iter().map(|run| Dot { site: run.site, number: run.written.0 })
    }

    pub fn put(&self, out: &mut Vec<u8>) {
        out.put_varint(self.0.len() as u64);
        for run in &self.0 {
            out.put_varint(run.site.into());
            out.put_varint(run.first);
            for (number, Amount(total)) in [run.written, run.removed] {
                [number, (total >> 64) as u64, total as u64].into_iter().for_each(|word| out.put_varint(word));
            }
        }
    }

    pub fn read(r: &mut Reader) -> Result<Counter, DecodeError> {
        let total = |r: &mut Reader| -> Result<(u64, Amount), DecodeError> {
            Ok((r.varint()?, Amount(i128::from(r.varint()?) << 64 | i128::from(r.varint()?))))
        };
        let mut counter = Counter::default();
        for _ in 0..r.varint()? {
            let site = r.varint()? as SiteId;
            *counter.run(site) = Run { site, first: r.varint()?, written: total(r)?, removed: total(r)? };
        }
        Ok(counter)
    }
}
