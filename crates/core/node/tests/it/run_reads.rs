//! The reads of a run share a lock only on the same terms, and only briefly.

use crate::support::{BEGIN, WALL, founded, request};
use cluster::{ClusterMap, Freshness};
use node::{Attempt, ReadTerms, RouteTable, RunReader};
use std::sync::Arc;
use stdx::{ShardId, ShardMap};

fn table() -> (RouteTable, ShardId) {
    let (_, handle, _) = founded::<()>();
    (RouteTable::new(Arc::new(ClusterMap::default()), ShardMap::from_iter([(handle.id, handle.clone())])), handle.id)
}

fn get(reader: &mut RunReader<'_>, shard: ShardId, freshness: Freshness) -> Result<(), Attempt> {
    reader.read(shard, &request("GET k").work, ReadTerms { db: 0, resp: 2, freshness }, BEGIN, WALL).map(drop)
}

#[test]
fn a_lock_for_a_weak_read_serves_no_stronger_read_and_no_other_shard() {
    let (table, shard) = table();
    let mut reader = RunReader::new(&table);
    let others = [(shard, Freshness::Latest), (shard, Freshness::Index(u64::MAX)), (ShardId(99), Freshness::Any)];
    for (other, freshness) in others {
        assert!(get(&mut reader, shard, Freshness::Any).is_ok() && reader.is_locked());
        assert!(matches!(get(&mut reader, other, freshness), Err(Attempt::Pass)), "{other}, {freshness:?}");
        assert!(!reader.is_locked());
    }
}

#[test]
fn the_lock_covers_a_full_run_and_little_more() {
    let (table, shard) = table();
    let mut reader = RunReader::new(&table);
    let kept = (0..1_000).take_while(|_| get(&mut reader, shard, Freshness::Any).is_ok()).count();
    assert!((64..128).contains(&kept), "{kept} reads");
    assert!(!reader.is_locked());
}
