//! The load reports that the system shard's leader uses for placement.

use cluster::placement::Load;
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::{Mono, ShardId};

/// How long a report is valid. By then a shard's next leader has measured it.
const LASTS: Duration = Duration::from_secs(100);

/// The latest report of each shard.
#[derive(Debug, Default)]
pub struct Loads(BTreeMap<u32, (Load, Mono)>);

impl Loads {
    /// Records a report.
    pub fn report(&mut self, shard: ShardId, load: Load, now: Mono) {
        self.0.insert(shard.0, (load, now));
    }

    /// The reports that have not expired.
    pub fn current(&mut self, now: Mono) -> BTreeMap<u32, Load> {
        self.0.retain(|_, (_, at)| now.since(*at) < LASTS);
        self.0.iter().map(|(shard, (load, _))| (*shard, *load)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster::SlotRange;
    use cluster::placement::Measured;

    #[test]
    fn a_report_expires() {
        let mut loads = Loads::default();
        let load =
            Load { slots: SlotRange::ALL, size: Measured { amount: 7, half: Some(300) }, rate: Measured::default() };
        let second = |s: u64| Mono(s * 1_000_000_000);
        loads.report(ShardId(2), load, second(1));
        assert_eq!(loads.current(second(20)), BTreeMap::from([(2, load)]));
        assert_eq!(loads.current(second(110)), BTreeMap::new());
    }
}
