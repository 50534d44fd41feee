//! Orders that change which shards there are, and where: given at any time, to any node, and never repeated.

use crate::fault::{Counts, Fault, Kind};
use cluster::{ClusterMap, Layout, Order, Retention, ShardRecord, SlotRange};

/// What a fault orders, if there is anything to order.
pub fn order(map: &ClusterMap, fault: Fault) -> Option<Order> {
    let dice = fault.dice;
    let pick = |fits: &dyn Fn(&ShardRecord) -> bool| {
        let shards: Vec<_> = map.shards.iter().filter(|(_, record)| fits(record)).collect();
        shards.get(dice as usize % shards.len().max(1)).map(|(shard, record)| (**shard, *record))
    };
    let has_slots = |record: &ShardRecord| map.has_layout(record, Layout::Sharded) && record.forming.is_none();
    match fault.kind {
        Kind::Move => pick(&|_| true).map(|(shard, record)| moved(map, shard, record, dice)),
        Kind::Split => pick(&has_slots).map(|(shard, record)| {
            let SlotRange { start, end } = record.slots;
            Order::Split { shard, at: Some(start + 1 + (dice >> 32) as u16 % (end - start).max(1)) }
        }),
        Kind::Merge => {
            pick(&|record| has_slots(record) && record.slots.start > 0).map(|(shard, _)| Order::Merge { shard })
        }
        Kind::Keyspace => {
            let name = format!("k{}", dice % 2);
            Some(match map.keyspace(&name) {
                Ok(_) => Order::DeleteKeyspace { name },
                Err(_) => Order::CreateKeyspace { name, retention: Retention::default() },
            })
        }
        _ => None,
    }
}

/// A replica goes to another node, or another node is to lead.
fn moved(map: &ClusterMap, shard: u32, record: &ShardRecord, dice: u64) -> Order {
    let mut replicas = record.replicas.clone();
    let others: Vec<u64> = map.nodes.keys().copied().filter(|id| !replicas.contains(id)).collect();
    let at = (dice >> 16) as usize % replicas.len();
    match others.get((dice >> 32) as usize % others.len().max(1)) {
        Some(other) => replicas[at] = *other,
        None => replicas.rotate_left(at),
    }
    Order::Place { shard, replicas, epoch: record.epoch }
}

/// Counts what a map shows to have been carried out. Gives how many splits, merges and keyspaces it shows to be no more: they were given up,
/// or deleted.
pub fn count(map: &ClusterMap, counts: &mut Counts) -> u64 {
    let present = |fits: fn(&ShardRecord) -> bool| map.shards.values().filter(|record| fits(record)).count() as u64;
    let ended = || map.retired.values().filter(|s| map.namespaces[&s.namespace].layout == Layout::Sharded);
    let (merged, split_and_merged) = (ended().count() as u64, ended().filter(|s| !s.founded).count() as u64);
    counts.add(Kind::Split, present(|s| s.split_off && s.forming.is_none()) + split_and_merged);
    counts.add(Kind::Merge, merged);
    counts.add(Kind::Keyspace, present(|s| s.created && s.forming.is_none()));
    // Each shard and each merge has drawn a number.
    u64::from(map.next_shard).saturating_sub(present(|_| true) + present(|s| s.merging.is_some()) + 2 * merged)
}
