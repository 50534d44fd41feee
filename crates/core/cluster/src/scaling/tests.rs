use super::*;
use stdx::Rng;

const MINUTE: Duration = Duration::from_secs(60);
const DISK: u64 = 1_000_000;

/// Nodes 1 to `size`, which share `total` evenly.
fn fleet(size: usize, total: &Load, replicas: usize) -> Fleet {
    let part = |n: f64| n / size as f64;
    let load = Load {
        cpu: part(total.cpu),
        memory: part(total.memory),
        requests: part(total.requests),
        disk_used: total.disk_used / size as u64,
        disk_total: DISK,
    };
    let nodes = (1..=size as u64).map(|id| (id, Some(load))).collect();
    Fleet { nodes, spare: Some(size as u64), replicas, ..Fleet::default() }
}

fn cpu(total: f64) -> Load {
    Load { cpu: total, ..Load::default() }
}

/// A policy by one target alone.
fn by_cpu() -> Policy {
    Policy { memory_percent: 0, disk_percent: 0, ..Policy::default() }
}

fn draw_policy(rng: &mut Rng) -> Policy {
    let nodes_min = rng.range(1, 6) as usize;
    Policy {
        nodes_min,
        nodes_max: nodes_min + rng.below(20) as usize,
        cpu_percent: rng.range(20, 101) as u32,
        memory_percent: rng.range(20, 101) as u32,
        disk_percent: if rng.one_in(3) { 0 } else { rng.range(20, 101) as u32 },
        requests_per_second: rng.below(1_000),
        cool_down_seconds: rng.range(1, 1_000),
    }
}

fn draw_load(rng: &mut Rng) -> Load {
    Load {
        cpu: rng.unit() * 10.0,
        memory: rng.unit() * 10.0,
        requests: rng.unit() * 10_000.0,
        disk_used: rng.below(8 * DISK),
        disk_total: DISK,
    }
}

/// Whether `size` nodes can carry `total` within the targets.
fn carries(policy: &Policy, size: usize, total: &Load) -> bool {
    // Bytes are shared in whole numbers, and sums of shares are rounded.
    let fits = |total: f64, limit: f64| limit == 0.0 || total / size as f64 <= limit * 1.001;
    fits(total.cpu, f64::from(policy.cpu_percent) / 100.0)
        && fits(total.memory, f64::from(policy.memory_percent) / 100.0)
        && fits(total.disk_used as f64 / DISK as f64, f64::from(policy.disk_percent) / 100.0)
        && fits(total.requests, policy.requests_per_second as f64)
}

/// For any policy, a steady load moves the number of nodes in one direction, and then it rests. The remaining nodes can carry the
/// load.
#[test]
fn a_steady_load_finds_its_size_and_keeps_it() {
    let mut rng = Rng::new(6);
    for round in 0..500 {
        let (policy, total) = (draw_policy(&mut rng), draw_load(&mut rng));
        let replicas = rng.range(1, 4).min(policy.nodes_max as u64) as usize;
        let least = policy.nodes_min.max(replicas);
        let mut size = rng.range(1, policy.nodes_max as u64 + 1) as usize;
        let (mut history, mut changed_at) = (History::default(), None::<Duration>);
        let (mut grew, mut shrank) = (false, false);
        // A removed node's data has to fit, whatever the policy's targets are.
        let disk_percent = if policy.disk_percent == 0 { DISK_PERCENT_MAX } else { policy.disk_percent };
        let strict = Policy { disk_percent, ..policy };
        for minute in 0..1_000 {
            let now = MINUTE * minute;
            let decision = decide(&policy, &mut history, &fleet(size, &total, replicas), now);
            let what = format!("round {round}, minute {minute}: {size} nodes, {decision:?}, {policy:?}, {total:?}");
            assert!(decision.nodes <= policy.nodes_max.max(least), "{what}");
            if decision.nodes < size {
                assert_eq!((decision.nodes, decision.remove), (size - 1, Some(size as u64)), "{what}");
                assert!(decision.nodes >= least && carries(&strict, decision.nodes, &total), "{what}");
                let rested = now - changed_at.unwrap_or_default();
                assert!(rested.as_secs() >= policy.cool_down_seconds, "{what}");
                shrank = true;
            } else {
                assert_eq!(decision.remove, None, "{what}");
                grew |= decision.nodes > size;
            }
            if decision.nodes != size {
                assert!(minute < 900, "it does not rest; {what}");
                (size, changed_at) = (decision.nodes, Some(now));
            }
        }
        assert!(!(grew && shrank), "round {round}: in and out under a steady load, {policy:?}, {total:?}");
        assert!(
            size >= least && (size == policy.nodes_max.max(least) || carries(&policy, size, &total)),
            "round {round}"
        );
    }
}

#[test]
fn several_come_at_once_and_one_leaves_after_a_cool_down() {
    let (policy, mut history) = (by_cpu(), History::default());
    let mut decide = |size: usize, total: f64, minute: u32| {
        decide(&policy, &mut history, &fleet(size, &cpu(total), 3), MINUTE * minute)
    };
    let busy = decide(3, 2.9, 0);
    assert_eq!((busy.nodes, busy.reason.as_str()), (5, "CPU at 97 % of each node, the limit is 60 %"));
    assert_eq!(decide(5, 1.0, 1).nodes, 5, "the cool-down begins with the change");
    assert_eq!(decide(5, 2.9, 9).nodes, 5, "busy again");
    assert_eq!(decide(5, 1.0, 18).nodes, 5);
    let calm = decide(5, 1.0, 19);
    assert_eq!((calm.nodes, calm.remove), (4, Some(5)));
    assert_eq!(calm.reason, "4 nodes have been enough for 600 s");
    assert_eq!(decide(4, 1.0, 20).nodes, 4, "one at a time");
    assert_eq!(decide(4, 1.0, 30).remove, Some(4));
    assert_eq!(decide(3, 0.0, 99).reason, "3 nodes are enough, and the minimum");
}

#[test]
fn nobody_leaves_while_something_is_in_doubt() {
    let policy = by_cpu();
    let reason = |change: fn(&mut Fleet)| {
        let mut fleet = fleet(5, &cpu(0.5), 3);
        change(&mut fleet);
        let mut history = History { size: fleet.nodes.len(), calm_since: Duration::ZERO };
        let decision = decide(&policy, &mut history, &fleet, MINUTE * 60);
        assert_eq!(decision.nodes >= fleet.nodes.len(), decision.remove.is_none());
        decision.reason
    };
    assert_eq!(reason(|_| ()), "4 nodes have been enough for 3600 s");
    let silent = reason(|fleet| {
        fleet.nodes.insert(2, None);
    });
    assert_eq!(silent, "node 2 reports no load, so no node is removed");
    let leaving = reason(|fleet| {
        fleet.draining.insert(6, None);
    });
    assert_eq!(leaving, "5 nodes are enough; node 6 is leaving");
    assert_eq!(reason(|fleet| fleet.replicas = 5), "5 nodes are enough, and the minimum");
    assert_eq!(reason(|fleet| fleet.spare = None), "5 nodes are enough; each is needed in its zone or region");
    let full = reason(|fleet| fleet.nodes.values_mut().flatten().for_each(|load| load.disk_used = 700_000));
    assert_eq!(full, "5 nodes are needed; with one fewer: disk at 88 % of each node, the limit is 72 %");
}

#[test]
fn a_dead_node_is_replaced_and_then_leaves() {
    let (policy, mut history) = (by_cpu(), History::default());
    let mut decide = |living: usize, minute: u32| {
        let fleet = Fleet { dead: [9].into(), ..fleet(living, &cpu(0.5), 3) };
        decide(&policy, &mut history, &fleet, MINUTE * minute)
    };
    assert_eq!(decide(2, 0), Decision { nodes: 3, remove: None, reason: "3 nodes are the minimum".into() });
    assert_eq!(
        decide(3, 1).reason,
        "3 nodes would suffice; node 9, which is dead, leaves if that holds for 600 s more"
    );
    let gone = decide(3, 11);
    assert_eq!((gone.nodes, gone.remove), (3, Some(9)));
}

/// Otherwise a node would be kept because it leaves, and leave again after the next cool-down.
#[test]
fn data_that_move_do_not_count_twice() {
    let holds = |disk_used| Some(Load { disk_used, disk_total: DISK, ..Load::default() });
    let (policy, mut history) = (Policy::default(), History::default());
    let mut fleet = Fleet { spare: Some(4), replicas: 3, ..Fleet::default() };
    fleet.nodes = (1..=4).map(|id| (id, holds(450_000))).collect();
    assert_eq!(decide(&policy, &mut history, &fleet, Duration::ZERO).remove, None);
    assert_eq!(decide(&policy, &mut history, &fleet, MINUTE * 10).remove, Some(4));
    // The others have everything, and its disk is as full as before.
    fleet.nodes = (1..=3).map(|id| (id, holds(600_000))).collect();
    fleet.draining = BTreeMap::from([(4, holds(450_000))]);
    assert_eq!(decide(&policy, &mut history, &fleet, MINUTE * 11).nodes, 3);
}

#[test]
fn everything_wrong_is_said_at_once() {
    assert_eq!(Policy::read("{}"), Ok(Policy::default()));
    let policy = Policy::read(r#"{"nodes_max": 5, "requests_per_second": 100}"#).unwrap();
    assert_eq!((policy.nodes_max, policy.requests_per_second, policy.nodes_min), (5, 100, 3));
    let errors = Policy::read(r#"{"nodes_min": 7, "nodes_max": 4, "cpu_percent": 101, "cpu": 5}"#).unwrap_err();
    let expected =
        ["cpu is not a policy setting", "nodes_min = 7 is above nodes_max = 4", "cpu_percent = 101 is above 100"];
    assert_eq!(errors, expected);
    assert_eq!(Policy::read("[").unwrap_err().len(), 1);
    let idle = Policy { cpu_percent: 0, nodes_max: 4, ..by_cpu() };
    assert_eq!(idle.errors(5).len(), 2, "no target, and fewer nodes than replicas");
}
