//! Leases on a replica's log, for readers that follow it.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use stdx::Mono;

/// For each reader: the last entry that it has, and when its lease ends.
#[derive(Debug, Default)]
pub struct LogHolds(Mutex<BTreeMap<u64, (u64, Mono)>>);

impl LogHolds {
    /// Keeps the entries after `index` for a reader, and returns that index. With `None` its hold stays where it is, which is at first
    /// the start of the log.
    pub fn renew(&self, reader: u64, index: Option<u64>, until: Mono) -> u64 {
        let mut holds = self.0.lock();
        let hold = holds.entry(reader).or_insert((0, until));
        *hold = (index.map_or(hold.0, |index| index.max(hold.0)), until);
        hold.0
    }

    /// The entry after which some reader needs the log.
    pub(crate) fn needed(&self, now: Mono) -> Option<u64> {
        let mut holds = self.0.lock();
        holds.retain(|_, (_, until)| *until > now);
        holds.values().map(|(index, _)| *index).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slowest_reader_holds_the_log_until_its_lease_ends() {
        let holds = LogHolds::default();
        assert_eq!([None, Some(7), None, Some(5)].map(|index| holds.renew(1, index, Mono(10))), [0, 7, 7, 7]);
        holds.renew(2, Some(9), Mono(20));
        assert_eq!([9, 10, 20].map(|now| holds.needed(Mono(now))), [Some(7), Some(9), None]);
    }
}
