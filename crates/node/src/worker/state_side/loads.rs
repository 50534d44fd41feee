//! What shards hold and are asked, as their leaders tell the leader of the system shard, which plans by it. What they say has the form of an
//! order, whose first byte is none of those.

use bytes::Bytes;
use cluster::placement::Load;
use command::{Reply, Work};
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::{Mono, ShardId};

/// What the leader of the system shard is told, as an order, to say what it plans by: a `cluster::placement::Survey` as JSON. Earlier
/// versions say and look at the first byte only, which asks for a JSON object of the loads by number.
pub const SURVEY: &[u8] = &[ASK, 1];

// First bytes, none of which is used by `super::shard`: never reuse one.
const REPORT: u8 = 24;
const ASK: u8 = 25;

/// So long a report counts: the shard's next leader has counted its requests by then.
const LASTS: Duration = Duration::from_secs(100);

/// What was reported.
#[derive(Debug, Default)]
pub struct Loads(BTreeMap<u32, (Load, Mono)>);

impl Loads {
    /// This replica leads the system shard, and is told something or asked. The answer, if it is that.
    pub fn hear(&mut self, work: &Work, now: Mono) -> Option<Reply> {
        let Work::Order(order) = work else { return None };
        match order.split_first()? {
            (&REPORT, json) => {
                let (shard, load) = serde_json::from_slice(json).ok()?;
                self.0.insert(shard, (load, now));
                Some(Reply::OK)
            }
            (&ASK, _) => serde_json::to_vec(&self.current(now)).ok().map(|json| Reply::Bulk(json.into())),
            _ => None,
        }
    }

    /// What counts at this moment.
    pub fn current(&mut self, now: Mono) -> BTreeMap<u32, Load> {
        self.0.retain(|_, (_, at)| now.since(*at) < LASTS);
        self.0.iter().map(|(shard, (load, _))| (*shard, *load)).collect()
    }
}

/// What a shard's leader says of its load.
pub fn report(shard: ShardId, load: &Load) -> Bytes {
    let mut out = vec![REPORT];
    out.extend(serde_json::to_vec(&(shard.0, load)).expect("numbers always have a JSON form"));
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster::SlotRange;
    use cluster::placement::Measured;

    #[test]
    fn what_a_leader_reports_counts_for_a_while() {
        let mut loads = Loads::default();
        let size = Measured { amount: 7, half: Some(300) };
        let load = Load { slots: SlotRange { start: 5, end: 900 }, size, rate: Measured::default() };
        let golden =
            br#"[2,{"slots":{"start":5,"end":900},"size":{"amount":7,"half":300},"rate":{"amount":0,"half":null}}]"#;
        assert_eq!(report(ShardId(2), &load).split_first(), Some((&24, golden.as_slice())));
        let second = |s: u64| Mono(s * 1_000_000_000);
        assert_eq!(loads.hear(&Work::Order(report(ShardId(2), &load)), second(1)), Some(Reply::OK));
        let ask = Work::Order(Bytes::from_static(&[ASK]));
        let Some(Reply::Bulk(json)) = loads.hear(&ask, second(20)) else { panic!("no answer") };
        assert_eq!(serde_json::from_slice::<BTreeMap<u32, Load>>(&json).unwrap(), BTreeMap::from([(2, load)]));
        assert_eq!(loads.current(second(110)), BTreeMap::new());
        assert_eq!(loads.hear(&Work::Order(Bytes::from_static(b"{}")), second(1)), None, "that is an order");
    }
}
