//! Two things go wrong at once, or Kubernetes or the cluster does not do its part.

use super::*;

#[test]
fn a_crash_moves_no_second_pod_to_a_revision_that_has_not_started() {
    let mut world = World::halted();
    world.pod(2).fault = None;
    world.stop(1, crash());
    world.rests(Progressing, "RollingOut");
    world.observed.pods.remove(&2);
    world.rests(Progressing, "RollingOut");
}

#[test]
fn only_a_lasting_fault_moves_a_second_pod_to_a_revision_that_is_not_ready() {
    let mut world = World::halted();
    world.stop(2, None);
    world.stop(1, crash());
    world.pod(1).seconds_in_state = 59;
    world.rests(Progressing, "RollingOut");
    world.pod(1).seconds_in_state = 60;
    assert_eq!(world.decision().action, Some(ADVANCE));
}

#[test]
fn a_rollback_repairs_the_broken_pod_while_another_is_down() {
    let mut world = World::halted();
    world.stop(0, crash());
    world.observed.set.update_revision = "old".into();
    assert_eq!(world.settle(), [ADVANCE, DeletePod(2), HOLD]);
}

#[test]
fn an_installation_whose_pods_never_start_takes_the_fix() {
    let mut world = World::new(3);
    (world.observed.bootstrap.was_healthy, world.observed.set.update_revision) = (false, "fixed".into());
    for ordinal in 0..3 {
        world.stop(ordinal, None);
        world.pod(ordinal).has_started = false;
    }
    assert_eq!(world.settle(), [ADVANCE, DeletePod(0), DeletePod(1), DeletePod(2), HOLD, RecordHealthy]);
}

#[test]
fn the_bootstrap_is_recorded_as_soon_as_a_node_answers() {
    let mut world = World::new(3);
    world.observed.bootstrap = Bootstrap { members: 3, is_done: false, was_healthy: false };
    world.observed.claims = (0..4).map(|ordinal| (ordinal, Claim::default())).collect();
    world.stop(2, None);
    let cluster = std::mem::replace(&mut world.observed.cluster, Err("no pod is ready".into()));
    world.rests(Progressing, "Waiting");
    world.observed.cluster = cluster;
    assert_eq!(world.settle(), [RecordBootstrap, MarkBootstrapped(0), MarkBootstrapped(1), MarkBootstrapped(2)]);
    (world.observed.bootstrap.is_done, world.observed.cluster) = (false, Err("no pod is ready".into()));
    assert_eq!(world.settle(), [RecordBootstrap], "the marks say that a cluster exists");
}

#[test]
fn neither_a_rollout_nor_an_eviction_gives_up_a_needed_volume() {
    let mut world = World::new(3);
    (world.claim(2).is_terminating, world.member(2).is_redundant) = (true, false);
    assert!(!allows_eviction(&world.observed));
    world.observed.set.update_revision = "new".into();
    assert_eq!(world.settle(), [ADVANCE, DeletePod(1), DeletePod(0), HOLD]);
    world.stop(2, crash());
    world.rests(Blocked, "VolumeNeeded");
    world.claim(2).name = "data-db-2".into();
    assert!(world.decision().report.detail.contains("`kubectl delete pvc/data-db-2 pod/db-2`"));
}

#[test]
fn a_revision_whose_pod_is_not_created_is_tried_once() {
    let mut world = World::new(3);
    (world.observed.set.update_revision, world.observed.set.strategy) = ("new".into(), Strategy::Advance);
    world.observed.pods.remove(&2);
    world.rests(Progressing, "RollingOut");
    world.observed.seconds_missing = 60;
    assert_eq!(world.settle(), [RejectRevision]);
    world.observed.pods.insert(2, pod(2, "old"));
    world.rests(Blocked, "RolloutHalted");
    world.observed.set.update_revision = "fixed".into();
    assert_eq!(world.settle()[..3], [ClearRejection, ADVANCE, DeletePod(2)]);
}

#[test]
fn an_installation_whose_pods_are_not_created_takes_the_fix() {
    let mut world = World::new(3);
    world.observed.pods.clear();
    (world.observed.seconds_missing, world.observed.cluster) = (60, Err("no pod is ready".into()));
    world.observed.set.update_revision = "fixed".into();
    world.rests(Blocked, "NodeNotReady");
    world.observed.bootstrap.was_healthy = false;
    assert_eq!(world.settle(), [ADVANCE]);
}

#[test]
fn a_pod_that_does_not_stop_is_reported_and_ends_its_restart() {
    let mut world = World::new(3);
    (world.observed.set.update_revision, world.observed.set.strategy) = ("new".into(), Strategy::Advance);
    *world.pod(2) = Pod { is_terminating: true, seconds_in_state: 600, ..pod(2, "old") };
    assert_eq!(world.settle(), [HOLD]);
    world.rests(Blocked, "NodeNotReady");
}

#[test]
fn a_pod_that_an_unproven_revision_keeps_from_its_volume_keeps_the_volume() {
    let mut world = World::halted();
    world.stop(2, Some(Fault::VolumeUnreachable("taint".into())));
    world.pod(2).seconds_in_state = 1800;
    world.rests(Blocked, "RolloutHalted");
    (world.observed.set.update_revision, world.pod(2).revision) = ("old".into(), "old".into());
    assert_eq!(world.settle(), [DeleteClaim(2), DeletePod(2)]);
}

#[test]
fn refused_actions_come_last_and_take_turns() {
    let mut world = World::new(4);
    (world.desired.replicas, world.claim(3).is_leaving, world.desired.metrics_token) = (3, true, true);
    assert_eq!(world.decision().action, Some(Drain(3)));
    world.refused = vec![Drain(3)];
    assert_eq!(world.decision().action, Some(CreateMetricsToken));
    world.refused.push(CreateMetricsToken);
    assert_eq!(world.decision().action, Some(Drain(3)));
    world.refused.reverse();
    assert_eq!(world.decision().action, Some(CreateMetricsToken));
}

#[test]
fn a_refused_action_neither_interrupts_a_restart_nor_hides_a_halt() {
    let mut world = World::new(4);
    (world.desired.replicas, world.claim(3).is_leaving, world.refused) = (3, true, vec![Drain(3)]);
    world.observed.set.update_revision = "new".into();
    assert_eq!(world.decision().action, Some(ADVANCE));
    (world.observed.set.strategy, world.pod(3).is_terminating) = (Strategy::Advance, true);
    world.rests(Progressing, "RollingOut");
    world.observed.set.strategy = Strategy::Hold;
    *world.pod(3) = pod(3, "new");
    world.stop(3, crash());
    let Decision { action, warning, .. } = world.decision();
    assert_eq!((action, warning.map(|warning| warning.reason)), (Some(Drain(3)), Some("RolloutHalted")));
}
