use super::*;
use crate::testing::{after, map, node};
use crate::version::{ClusterVersion, Feature};
use crate::{SLOT_COUNT, SlotRange};

pub(super) const LONG: Duration = Duration::from_secs(60);

/// Carries plans out until there is nothing to do; a shard arrives at once if it has a leader, else never. Returns the number of
/// replicas that moved.
pub(super) fn settle<'a>(map: &mut ClusterMap, seen: impl Into<Seen<'a>>) -> usize {
    let (rules, seen) = (Rules::default(), seen.into());
    let silent = seen.unreachable;
    let can_lead = |nodes: &[u64]| nodes.iter().filter(|n| !silent.contains_key(n)).count() * 2 > nodes.len();
    let mut moves = 0;
    for _ in 0..1_000 {
        let steps = plan(map, seen, &rules);
        assert!(steps.len() <= rules.moves_max);
        if steps.is_empty() {
            return moves;
        }
        for step in steps {
            *map = map.after(&step.order).expect("a plan can be carried out").expect("a step changes something");
            let AdminCommand::Place { shard, epoch, .. } = step.order else { panic!("{:?}", step.order) };
            let record = &map.shards[&shard];
            assert!(can_lead(&record.replicas), "nobody would lead any more: {}", step.reason);
            if record.moving && can_lead(&record.from) {
                moves += 1;
                let done = AdminCommand::Placed { shard, epoch: epoch + 1 };
                *map = map.after(&done).expect("it moves").expect("that ends the move");
            }
        }
    }
    panic!("the plan goes round in circles");
}

/// Replicas by node.
fn loads(map: &ClusterMap) -> BTreeMap<u64, usize> {
    let mut loads: BTreeMap<u64, usize> = map.nodes.keys().map(|id| (*id, 0)).collect();
    map.shards.values().flat_map(|s| &s.replicas).for_each(|n| *loads.entry(*n).or_default() += 1);
    loads
}

/// Whether the nodes hold, and are to lead, equally much of each namespace, give or take one.
fn is_even(map: &ClusterMap, nodes: std::ops::RangeInclusive<u64>) -> bool {
    let even = |counts: Vec<usize>| counts.iter().max().unwrap_or(&0) - counts.iter().min().unwrap_or(&0) <= 1;
    map.namespaces.keys().all(|namespace| {
        let shards = || map.shards.values().filter(|s| s.namespace == *namespace);
        even(nodes.clone().map(|n| shards().filter(|s| s.replicas.contains(&n)).count()).collect())
            && even(nodes.clone().map(|n| shards().filter(|s| s.replicas[0] == n).count()).collect())
    })
}

#[test]
fn a_new_cluster_is_as_the_rules_want_it() {
    for nodes in 1..=9 {
        // Round-robin leaves sixteen shards almost evenly on any number of nodes, and evenly on up to five.
        let moves = settle(&mut map(&vec![""; nodes]), &BTreeMap::new());
        let grown = if nodes >= 5 { 2 } else { 0 };
        assert!(moves - grown <= if nodes > 5 { 2 } else { 0 }, "{moves} moves on {nodes} nodes");
    }
}

#[test]
fn a_fourth_node_gets_its_share_and_no_more_moves_than_that() {
    let mut map = map(&["", "", ""]);
    map.nodes.insert(4, node(4, ""));
    let moves = settle(&mut map, &BTreeMap::new());
    assert!(is_even(&map, 1..=4), "{:?}", loads(&map));
    assert_eq!(moves, loads(&map)[&4]);
}

#[test]
fn a_dead_node_is_replaced_only_after_a_while() {
    let mut map = map(&["", "", "", "", ""]);
    settle(&mut map, &BTreeMap::new());
    let held = loads(&map)[&5];
    assert!(held > 0);
    assert_eq!(plan(&map, &BTreeMap::from([(5, Duration::from_secs(10))]), &Rules::default()), []);
    assert_eq!(settle(&mut map, &BTreeMap::from([(5, LONG)])), held + 1, "the system shard goes back to three");
    assert_eq!(loads(&map)[&5], 0);
    assert!(is_even(&map, 1..=4));
}

#[test]
fn a_drained_node_ends_up_with_nothing() {
    let mut map = map(&["", "", "", ""]);
    settle(&mut map, &BTreeMap::new());
    map = map.after(&AdminCommand::Drain { node: 2 }).unwrap().unwrap();
    settle(&mut map, &BTreeMap::new());
    assert_eq!(loads(&map)[&2], 0);
    map = map.after(&AdminCommand::Undrain { node: 2 }).unwrap().unwrap();
    settle(&mut map, &BTreeMap::new());
    assert!(is_even(&map, 1..=4));
}

#[test]
fn zones_hold_one_replica_each_while_there_are_enough() {
    let mut map = map(&["a", "a", "a", "b", "c"]);
    settle(&mut map, &BTreeMap::new());
    for shard in map.shards.values() {
        let zones: BTreeSet<_> = shard.replicas.iter().map(|n| map.nodes[n].zone.clone()).collect();
        assert_eq!(zones.len(), 3, "{shard:?}");
    }
    // Without zone b two replicas share one: better than two replicas in all.
    settle(&mut map, &BTreeMap::from([(4, LONG)]));
    assert!(map.shards.values().all(|s| s.replicas.len() == 3 && !s.replicas.contains(&4)));
}

#[test]
fn a_new_node_shares_with_those_of_its_zone() {
    let mut map = map(&["a", "b", "c"]);
    map.nodes.insert(4, node(4, "a"));
    settle(&mut map, &BTreeMap::new());
    let held = |node| map.shards.values().filter(|s| s.namespace == 2 && s.replicas.contains(&node)).count();
    assert_eq!([1, 2, 3, 4].map(held), [8, 16, 16, 8]);
}

#[test]
fn nothing_moves_without_a_place_to_go_or_while_it_is_paused() {
    let mut map = map(&["", "", ""]);
    assert_eq!(settle(&mut map, &BTreeMap::from([(3, LONG)])), 0, "two nodes cannot hold three replicas");
    assert_eq!(shortage(&map, &BTreeMap::from([(3, LONG)])), Some((2, 3)));
    assert_eq!(shortage(&map, &BTreeMap::new()), None);
    map.nodes.insert(4, node(4, ""));
    map.placement_paused = true;
    assert_eq!(plan(&map, &BTreeMap::new(), &Rules::default()), []);
}

#[test]
fn a_shard_whose_new_replica_died_is_placed_again() {
    let mut map = map(&["", "", "", "", ""]);
    settle(&mut map, &BTreeMap::new());
    let (id, shard) = map.shards.iter().nth(1).map(|(id, s)| (*id, s.clone())).unwrap();
    let to = (1..=5).find(|n| !shard.replicas.contains(n)).unwrap();
    let order = AdminCommand::Place { shard: id, replicas: swapped(&shard, shard.replicas[2], to), epoch: shard.epoch };
    map = map.after(&order).unwrap().unwrap();
    let steps = plan(&map, &BTreeMap::from([(to, LONG)]), &Rules { moves_max: 1, ..Rules::default() });
    assert!(
        matches!(&steps[0].order, AdminCommand::Place { shard, replicas, .. } if *shard == id && !replicas.contains(&to))
    );
}

#[test]
fn a_shard_on_its_way_to_a_node_that_is_drained_is_placed_again() {
    let mut map = map(&["", "", "", "", ""]);
    let order = AdminCommand::Place { shard: 2, replicas: vec![1, 2, 4], epoch: 1 };
    map = map.after(&order).unwrap().unwrap();
    map = map.after(&AdminCommand::Drain { node: 4 }).unwrap().unwrap();
    let steps = plan(&map, &BTreeMap::new(), &Rules { moves_max: 1, ..Rules::default() });
    assert!(
        matches!(&steps[..], [Step { order: AdminCommand::Place { shard: 2, replicas, .. }, .. }] if !replicas.contains(&4))
    );
}

#[test]
fn of_too_many_replicas_the_dead_one_goes() {
    for dead in 1..=3 {
        let mut map = map(&["", "", ""]);
        map = map.after(&AdminCommand::Replicate { namespace: None, replicas: 2 }).unwrap().unwrap();
        settle(&mut map, &BTreeMap::from([(dead, LONG)]));
        assert!(
            map.shards.values().skip(1).all(|s| s.replicas.len() == 2 && !s.replicas.contains(&dead)),
            "{:?}",
            map.shards
        );
    }
}

#[test]
fn of_too_many_replicas_one_of_several_in_a_zone_goes() {
    let mut map = map(&["a", "a", "b"]);
    map = map.after(&AdminCommand::Replicate { namespace: None, replicas: 2 }).unwrap().unwrap();
    let moves = settle(&mut map, &BTreeMap::new());
    assert!(map.shards.values().all(|s| s.replicas.contains(&3)), "{:?}", map.shards);
    assert!(moves <= map.shards.len() + 1, "{moves} moves: none is made again in the zone that lost it");
}

/// These nodes are dead, and the disk of another is full or stalled.
fn troubled(dead: &[u64], node: u64, disk: Disk) -> ClusterView {
    let silent = dead.iter().map(|id| (*id, LONG)).collect();
    ClusterView { silent, disks: [(node, disk)].into(), ..ClusterView::default() }
}

/// The map while shards are on their way to these nodes.
fn moving<const N: usize>(map: ClusterMap, moves: [(u32, [u64; 3]); N]) -> ClusterMap {
    moves.into_iter().fold(map, |map, (shard, replicas)| {
        after(&map, AdminCommand::Place { shard, replicas: replicas.into(), epoch: map.shards[&shard].epoch })
    })
}

#[test]
fn a_node_whose_disk_takes_nothing_is_given_nothing() {
    for disk in [Disk::Full, Disk::Stalled] {
        let mut map = map(&["", "", ""]);
        map.nodes.insert(4, node(4, ""));
        assert_eq!(plan(&map, &troubled(&[], 4, disk), &Rules::default()), []);
        assert_eq!(shortage(&map, &troubled(&[3], 4, disk)), Some((2, 3)));
        assert!(settle(&mut map, &BTreeMap::new()) > 0, "when it is well it gets its share");
    }
}

fn three_full_nodes() -> ClusterView {
    ClusterView { disks: (1..=3).map(|id| (id, Disk::Full)).collect(), ..ClusterView::default() }
}

#[test]
fn full_nodes_are_replaced_one_by_one() {
    let mut map = map(&["", "", ""]);
    for old in 1..=3 {
        map.nodes.insert(old + 3, node(old + 3, ""));
        settle(&mut map, &three_full_nodes());
        map = after(&map, AdminCommand::Drain { node: old });
        settle(&mut map, &three_full_nodes());
        assert_eq!(loads(&map)[&old], 0);
    }
}

#[test]
fn a_new_node_relieves_full_ones_of_large_shards() {
    let mut map = map(&["", "", ""]);
    map.nodes.insert(4, node(4, ""));
    for (amount, moves) in [(16 << 20, 0), (1 << 30, 12)] {
        let (size, rate) = (Measured { amount, half: None }, Measured::default());
        let loads = map.shards.iter().map(|(id, shard)| (*id, Load { slots: shard.slots, size, rate })).collect();
        assert_eq!(settle(&mut map, &ClusterView { loads, ..three_full_nodes() }), moves);
    }
}

#[test]
fn what_a_dead_node_held_does_not_wait_for_a_disk() {
    let map = moving(map(&["", "", "", "", ""]), [(2, [1, 2, 4])]);
    let rules = Rules { moves_max: 0, ..Rules::default() };
    for (disk, said) in [(Disk::Full, "is full"), (Disk::Stalled, "is stalled")] {
        assert_eq!(plan(&map, &troubled(&[], 4, disk), &rules), [], "what is evened out does");
        let order = AdminCommand::Place { shard: 2, replicas: vec![1, 2, 5], epoch: 2 };
        let reason = format!("shard 2: the disk of node 4 {said}; node 5 takes the replica instead");
        assert_eq!(plan(&map, &troubled(&[3], 4, disk), &rules), [Step { order, reason }]);
    }
}

/// Node 4 has lacked the space for shard 2.
fn too_large_for_node_4() -> ClusterView {
    ClusterView { no_space: [(4, [2].into())].into(), ..ClusterView::default() }
}

#[test]
fn a_balancing_move_that_does_not_fit_is_taken_back() {
    let mut map = map(&["", "", ""]);
    map.nodes.insert(4, node(4, ""));
    map = moving(map, [(2, [1, 2, 4])]);
    let order = AdminCommand::Place { shard: 2, replicas: vec![1, 2, 3], epoch: 2 };
    let reason = "shard 2: node 4 lacks the disk space; node 3 takes the replica instead".to_owned();
    assert_eq!(plan(&map, &too_large_for_node_4(), &Rules::default()), [Step { order, reason }]);
    settle(&mut map, &too_large_for_node_4());
    assert_eq!(loads(&map)[&4], 0, "nor does another one begin");
}

#[test]
fn a_drained_replica_that_does_not_fit_lets_the_others_pass_and_takes_the_next_node() {
    let mut map = map(&["", "", ""]);
    map.nodes.insert(4, node(4, ""));
    map = after(&moving(map, [(2, [1, 2, 4])]), AdminCommand::Drain { node: 3 });
    let one_at_a_time = Rules { moves_max: 1, ..Rules::default() };
    assert_eq!(plan(&map, &too_large_for_node_4(), &one_at_a_time).len(), 1);
    settle(&mut map, &too_large_for_node_4());
    assert_eq!(map.held(3), 1);
    map.nodes.insert(5, node(5, ""));
    settle(&mut map, &too_large_for_node_4());
    assert!(map.held(3) == 0 && map.shards[&2].replicas.contains(&5), "{:?}", map.shards[&2]);
}

#[test]
fn moves_that_wait_for_a_disk_keep_no_other_one_waiting() {
    let map = after(&moving(map(&[""; 6]), [(2, [1, 2, 6]), (3, [2, 3, 6])]), AdminCommand::Drain { node: 5 });
    assert_eq!(plan(&map, &BTreeMap::new(), &Rules::default()), [], "two move already");
    for disk in [Disk::Full, Disk::Stalled] {
        assert_eq!(plan(&map, &troubled(&[], 6, disk), &Rules::default()).len(), 2);
    }
}

#[test]
fn repairs_wait_for_each_other_only() {
    let mut map = moving(map(&[""; 6]), [(2, [1, 2, 6]), (3, [2, 3, 6])]);
    let dead = BTreeMap::from([(5, LONG)]);
    let steps = plan(&map, &dead, &Rules::default());
    assert_eq!(steps.len(), 2);
    steps.into_iter().for_each(|step| map = after(&map, step.order));
    assert_eq!(plan(&map, &dead, &Rules::default()), []);
}

#[test]
fn repairs_that_a_stalled_voter_holds_up_keep_no_other_one_waiting() {
    // Both come from nodes 3, 4 and 5.
    let map = moving(map(&[""; 6]), [(4, [3, 4, 1]), (10, [3, 4, 2])]);
    assert_eq!(plan(&map, &BTreeMap::from([(5, LONG)]), &Rules::default()), []);
    let steps = plan(&map, &troubled(&[5], 4, Disk::Stalled), &Rules::default());
    let can_end = |step: &Step| matches!(&step.order, AdminCommand::Place { replicas, .. } if !replicas.contains(&4));
    assert!(steps.len() == 2 && steps.iter().all(can_end), "{steps:?}");
}

#[test]
fn only_a_repair_crowds_a_zone_for_a_node_that_may_soon_be_back() {
    let mut map = map(&["a", "a", "b", "b", "c", "c"]);
    settle(&mut map, &BTreeMap::new());
    let rules = Rules::default();
    let drained = after(&map, AdminCommand::Drain { node: 1 });
    assert_eq!(plan(&drained, &BTreeMap::from([(2, Duration::ZERO)]), &rules), []);
    assert_eq!(settle(&mut drained.clone(), &troubled(&[], 2, Disk::Stalled)), 0);
    assert_eq!(plan(&drained, &BTreeMap::new(), &rules).len(), 2);
    assert_eq!(plan(&map, &troubled(&[1], 2, Disk::Stalled), &rules).len(), 2);
}

#[test]
fn what_waits_for_a_pause_or_for_other_moves_is_foreseen() {
    let (nobody, rules) = (BTreeMap::new(), Rules::default());
    let mut map = after(&map(&["", "", "", ""]), AdminCommand::Drain { node: 4 });
    let first = plan(&map, &nobody, &rules);
    assert_eq!(foresee(&after(&map, AdminCommand::Pause), &nobody, &rules), first);
    first.into_iter().for_each(|step| map = after(&map, step.order));
    assert_eq!(plan(&map, &nobody, &rules), []);
    let foreseen = foresee(&map, &nobody, &rules);
    for (shard, record) in map.shards.clone().into_iter().filter(|(_, record)| record.moving) {
        map = after(&map, AdminCommand::Placed { shard, epoch: record.epoch });
    }
    assert_eq!((foreseen.len(), &foreseen), (2, &plan(&map, &nobody, &rules)));
}

#[test]
fn shards_without_a_majority_say_whom_they_miss() {
    let mut map = map(&["", "", "", "", ""]);
    // On nodes 1 2 3, 2 3 4, 3 4 5, 4 5 1 and 5 1 2.
    map.shards.retain(|id, _| (2..7).contains(id));
    let told = |map: &ClusterMap, silent: &[u64]| -> Vec<(Vec<u32>, Vec<u64>, usize)> {
        let silent = silent.iter().map(|id| (*id, Duration::ZERO)).collect();
        stuck(map, &silent).into_iter().map(|s| (s.shards, s.missing.into_iter().collect(), s.needed)).collect()
    };
    assert!(told(&map, &[4]).is_empty());
    assert_eq!(told(&map, &[4, 5]), [(vec![4, 5], vec![4, 5], 1)]);
    assert_eq!(told(&map, &[3, 4, 5])[1], (vec![4], vec![3, 4, 5], 2));
    // New replicas do not vote before the move has finished.
    map = map.after(&AdminCommand::Place { shard: 4, replicas: vec![3, 1, 2], epoch: 1 }).unwrap().unwrap();
    assert_eq!(told(&map, &[4, 5]), [(vec![4, 5], vec![4, 5], 1)]);
}

#[test]
fn shards_that_lost_their_majority_do_not_keep_others_from_repair() {
    let both = BTreeMap::from([(4, LONG), (5, LONG)]);
    // Both nodes die together, or the second one while the first two shards are on their way from the first.
    for first in [None, Some(5)] {
        let mut map = map(&["", "", "", "", ""]);
        let on_both = |s: &ShardRecord| s.replicas.contains(&4) && s.replicas.contains(&5);
        let lost: BTreeSet<u32> = map.shards.iter().filter(|(_, s)| on_both(s)).map(|(id, _)| *id).collect();
        assert!(lost.len() > Rules::default().moves_max);
        if let Some(first) = first {
            for step in plan(&map, &BTreeMap::from([(first, LONG)]), &Rules::default()) {
                assert!(matches!(step.order, AdminCommand::Place { shard, .. } if lost.contains(&shard)));
                map = map.after(&step.order).unwrap().unwrap();
            }
        }
        settle(&mut map, &both);
        let mut others = map.shards.iter().filter(|(id, _)| !lost.contains(id));
        assert!(others.all(|(_, s)| BTreeSet::from_iter(s.replicas.clone()) == BTreeSet::from([1, 2, 3])), "{map:?}");
    }
}

#[test]
fn ten_thousand_shards_on_nine_nodes_settle() {
    let mut map =
        crate::bootstrap((1..=9).map(|i| (i, node(i, ["a", "b", "c"][i as usize % 3]))).collect(), crate::SHARDS_MAX);
    let record = map.shards[&2].clone();
    map.shards.extend((0..6_000).map(|i| (10_000 + i, record.clone())));
    let steps = plan(&map, &BTreeMap::new(), &Rules { moves_max: 100, ..Rules::default() });
    assert_eq!(steps.len(), 100);
}

/// Requests a second for all slots before each one: an even load, and a few slots that have much more.
fn uses(seed: u64) -> Vec<u64> {
    let mut rng = stdx::Rng::new(seed);
    let mut uses: Vec<u64> = (0..SLOT_COUNT).map(|_| rng.below(50)).collect();
    (0..rng.below(6)).for_each(|_| uses[rng.below(SLOT_COUNT.into()) as usize] = rng.below(60_000));
    let mut before = vec![0];
    for n in uses {
        before.push(before[before.len() - 1] + n);
    }
    before
}

/// What a leader measures.
fn measured(uses: &[u64], slots: SlotRange) -> Load {
    let within = |end: u16| uses[usize::from(end)] - uses[usize::from(slots.start)];
    let amount = within(slots.end + 1);
    let smaller = |at: &u16| within(*at).min(amount - within(*at));
    let half = (slots.start + 1..=slots.end).max_by_key(smaller).filter(|at| smaller(at) * 4 >= amount);
    Load { slots, size: Measured::default(), rate: Measured { amount, half } }
}

#[test]
fn shards_are_split_until_none_is_asked_too_much_that_can_be_halved() {
    let rules = Rules { split_above_rate: 10_000, ..Rules::default() };
    for seed in 0..20 {
        let (mut map, uses, nobody) = (map(&["", "", ""]), uses(seed), BTreeMap::new());
        let before = map.shards.len();
        let loads = |map: &ClusterMap| -> BTreeMap<u32, Load> {
            map.shards_of(2).map(|(id, s)| (id.0, measured(&uses, s.slots))).collect()
        };
        loop {
            let loads = loads(&map);
            let steps = plan(&map, Seen { loads: &loads, ..Seen::from(&nobody) }, &rules);
            let Some(step) = steps.first() else { break };
            map = map.after(&step.order).unwrap().unwrap();
            match step.order {
                AdminCommand::Split { .. } => {
                    let seen = Seen { loads: &loads, ..Seen::from(&nobody) };
                    let splits = |step: &Step| matches!(step.order, AdminCommand::Split { .. });
                    assert!(!plan(&map, seen, &rules).iter().any(splits), "one at a time");
                    let (&shard, _) = map.shards.last_key_value().unwrap();
                    map = map.after(&AdminCommand::Formed { shard }).unwrap().unwrap();
                }
                AdminCommand::Place { shard, epoch, .. } => {
                    map = map.after(&AdminCommand::Placed { shard, epoch: epoch + 1 }).unwrap().unwrap_or(map);
                }
                _ => panic!("{step:?}"),
            }
        }
        let left = loads(&map);
        assert!(left.values().all(|load| load.rate.amount <= 10_000 || load.rate.half.is_none()), "{left:?}");
        let all = uses.last().unwrap();
        let most = all * 4 / 10_000;
        assert!((map.shards.len() - before) as u64 <= most, "{} of {all} requests", map.shards.len());
    }
}

#[test]
fn the_shard_that_is_farthest_above_a_limit_is_split_first() {
    let (map, nobody) = (map(&["", "", ""]), BTreeMap::new());
    let load = |shard: u32, size, rate| {
        let slots = map.shards[&shard].slots;
        let measured = |amount| Measured { amount, half: Some(slots.start + 7) };
        (shard, Load { slots, size: measured(size), rate: measured(rate) })
    };
    let loads = BTreeMap::from([load(2, 3 << 30, 0), load(3, 0, 50_000), load(4, 1 << 20, 9_999)]);
    let next = |map: &ClusterMap, split_above, split_above_rate| {
        let rules = Rules { split_above, split_above_rate, ..Rules::default() };
        let steps = plan(map, Seen { loads: &loads, ..Seen::from(&nobody) }, &rules);
        steps.into_iter().next().map(|step| step.reason)
    };
    let hot = "shard 3: it serves 50000 requests a second, more than 10000; a new one takes its slots from 1031 on";
    assert_eq!(next(&map, 1 << 30, 10_000).as_deref(), Some(hot));
    let large = "shard 2: it holds 3072 MiB, more than 1024; a new one takes its slots from 7 on";
    assert_eq!(next(&map, 1 << 30, 0).as_deref(), Some(large));
    assert_eq!(next(&map, 0, 0), None, "nobody wants that");
    let still = Rules { moves_max: 0, split_above: 1 << 30, ..Rules::default() };
    assert_eq!(plan(&map, Seen { loads: &loads, ..Seen::from(&nobody) }, &still), [], "nothing is to be copied");
    let early = ClusterMap { cluster_version: ClusterVersion(Feature::Splits as u32 - 1), ..map.clone() };
    assert_eq!(next(&early, 1 << 30, 10_000), None, "a node may not know it");
}

#[test]
fn the_system_shard_has_one_three_and_five_members_as_nodes_come() {
    let members = |zones: [&str; 6]| {
        let mut map = map(&zones[..1]);
        [1, 2, 3, 4, 5, 6].map(|id| {
            map.nodes.insert(id, node(id, zones[id as usize - 1]));
            settle(&mut map, &BTreeMap::new());
            map.shards[&0].replicas.len()
        })
    };
    assert_eq!(members([""; 6]), [1, 1, 3, 3, 5, 5]);
    assert_eq!(members(["a", "b", "c", "a", "a", "a"]), [1, 1, 3, 3, 3, 3], "of five, zone a would have most");
}

#[test]
fn a_namespace_stays_in_its_regions_also_where_that_costs_a_replica() {
    let mut map = map(&[""; 6]);
    map.nodes.iter_mut().for_each(|(id, node)| node.region = if *id > 3 { "eu" } else { "us" }.into());
    let constrain_regions = |region: &str| AdminCommand::ConstrainRegions {
        namespace: "cluster".into(),
        regions: [region.to_owned()].into(),
    };
    assert_eq!(map.after(&constrain_regions("mars")), Err(crate::Refusal::TooFewInRegions { nodes: 0, replicas: 3 }));
    map = after(&map, constrain_regions("eu"));
    let dead = BTreeMap::from([(6, LONG)]);
    for silent in [&BTreeMap::new(), &dead] {
        settle(&mut map, silent);
        assert!(map.shards_of(2).all(|(_, shard)| shard.replicas.iter().all(|node| *node > 3)));
    }
    assert_eq!(regional_shortages(&map, &dead), BTreeMap::from([("cluster".to_owned(), (2, 3))]));
    let place = AdminCommand::Place { shard: 2, replicas: vec![4, 5, 1], epoch: map.shards[&2].epoch };
    assert_eq!(map.after(&place), Err(crate::Refusal::OutsideRegions(1)));
}

/// The reported loads of the sharded namespace: bytes, and requests per second.
fn weights(map: &ClusterMap, mut of: impl FnMut(&ShardRecord) -> (u64, u64)) -> BTreeMap<u32, Load> {
    let measured = |amount| Measured { amount, half: None };
    let load = |slots, (size, rate)| Load { slots, size: measured(size), rate: measured(rate) };
    map.shards_of(2).map(|(id, shard)| (id.0, load(shard.slots, of(shard)))).collect()
}

#[test]
fn large_shards_and_busy_leaders_are_spread() {
    let (mut map, nobody) = (map(&[""; 5]), BTreeMap::new());
    settle(&mut map, &nobody);
    // Node 1 holds all the large ones, and leads all the busy ones.
    let loads = weights(&map, |s| (u64::from(s.replicas.contains(&1)) << 33, u64::from(s.replicas[0] == 1) * 9_000));
    let most = |map: &ClusterMap, weighs: fn(&ShardRecord, &Load, u64) -> bool| {
        (1..=5).map(|node| map.shards_of(2).filter(|(id, s)| weighs(s, &loads[&id.0], node)).count()).max().unwrap()
    };
    let heaviest = |map: &ClusterMap| {
        let large = most(map, |shard, load, node| load.size.amount > 0 && shard.replicas.contains(&node));
        (large, most(map, |shard, load, node| load.rate.amount > 0 && shard.replicas[0] == node))
    };
    let seen = Seen { loads: &loads, ..Seen::from(&nobody) };
    assert_eq!((settle(&mut map, seen), heaviest(&map)), (0, (10, 4)), "not before all have measured");
    settle(&mut map, Seen { measured: true, ..seen });
    assert_eq!(heaviest(&map), (6, 2), "leaders are exchanged only between nodes that share two shards");
}

#[test]
fn any_cluster_comes_to_rest_within_its_constraints() {
    for seed in 0..300 {
        let mut rng = stdx::Rng::new(seed);
        let zones: Vec<&str> = (0..rng.range(4, 10)).map(|_| ["a", "b", "c", "d"][rng.below(4) as usize]).collect();
        let mut map = map(&zones);
        let dead: BTreeMap<u64, Duration> = rng.one_in(2).then(|| (rng.range(1, 5), LONG)).into_iter().collect();
        let loads = weights(&map, |_| (rng.below(4).pow(3) << 30, rng.below(4).pow(3) * 1_000));
        settle(&mut map, Seen { loads: &loads, measured: true, ..Seen::from(&dead) });
        let zones_of = |nodes: Vec<&u64>| nodes.iter().map(|id| &map.nodes[id].zone).collect::<BTreeSet<_>>().len();
        let living = zones_of(map.nodes.keys().filter(|id| !dead.contains_key(id)).collect());
        for shard in map.shards.values() {
            assert!(shard.replicas.len() == 3 && shard.replicas.iter().all(|id| !dead.contains_key(id)), "seed {seed}");
            assert_eq!(zones_of(shard.replicas.iter().collect()), living.min(3), "seed {seed}");
        }
    }
}

#[test]
fn splits_are_undone_when_both_halves_are_cold() {
    let (founded, nobody) = (map(&["", "", ""]), BTreeMap::new());
    let mut split =
        after(&after(&founded, AdminCommand::Split { shard: 5, at: Some(3_500) }), AdminCommand::Formed { shard: 19 });
    settle(&mut split, &nobody);
    let next = |map: &ClusterMap, merge, rate| {
        let loads = weights(map, |_| (0, rate));
        let seen = Seen { loads: &loads, measured: true, ..Seen::from(&nobody) };
        plan(map, seen, &Rules { merge, ..Rules::default() }).pop().map(|step| step.order)
    };
    assert_eq!(next(&split, true, 10), Some(AdminCommand::Merge { shard: 19 }));
    assert_eq!([next(&split, false, 10), next(&split, true, 500), next(&founded, true, 10)], [None, None, None]);
}
