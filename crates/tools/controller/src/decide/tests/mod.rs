mod faults;
mod sizes;

use super::*;
use crate::observed::{Bootstrap, Claim, Fault, Member, Membership, Pod, Recommendation, StatefulSet};
use Action::*;
use State::*;

const ADVANCE: Action = SetStrategy(Strategy::Advance);
const HOLD: Action = SetStrategy(Strategy::Hold);

/// Values and a cluster that agree, until a test changes either.
struct World {
    desired: Desired,
    observed: Observed,
    refused: Vec<Action>,
}

fn pod(ordinal: u32, revision: &str) -> Pod {
    let (name, revision) = (format!("db-{ordinal}"), revision.to_owned());
    Pod {
        name,
        revision,
        is_scheduled: true,
        has_started: true,
        is_ready: true,
        seconds_in_state: 60,
        ..Pod::default()
    }
}

fn claim() -> Claim {
    Claim { is_bootstrapped: true, ..Claim::default() }
}

fn member() -> Member {
    Member { is_healthy: true, is_redundant: true, replicas: 5, is_draining: false }
}

fn crash() -> Option<Fault> {
    Some(Fault::Other("it exited with code 1".to_owned()))
}

impl World {
    fn new(nodes: u32) -> World {
        let desired = Desired {
            replicas: nodes,
            replication_factor: 3,
            min_ready_seconds: 10,
            ready_timeout_seconds: 600,
            replace_volume_after_seconds: 1800,
            ..Desired::default()
        };
        let set = StatefulSet {
            name: "db".into(),
            replicas: nodes,
            strategy: Strategy::Hold,
            is_observed: true,
            current_revision: "old".into(),
            update_revision: "old".into(),
            ..StatefulSet::default()
        };
        let cluster = Membership {
            members: (0..nodes).map(|ordinal| (ordinal, member())).collect(),
            restart_order: (0..nodes).rev().collect(),
            replication_factors: [("default".to_owned(), 3)].into(),
            ..Membership::default()
        };
        let observed = Observed {
            set,
            pods: (0..nodes).map(|ordinal| (ordinal, pod(ordinal, "old"))).collect(),
            seconds_missing: 0,
            claims: (0..nodes).map(|ordinal| (ordinal, claim())).collect(),
            cluster: Ok(cluster),
            bootstrap: Bootstrap { members: 3, is_done: true, was_healthy: true },
            applied_backup: None,
            has_metrics_token: false,
        };
        World { desired, observed, refused: Vec::new() }
    }

    /// Three nodes, of which the last runs the new revision and crashes.
    fn halted() -> World {
        let mut world = World::new(3);
        world.observed.set.update_revision = "new".into();
        world.pod(2).revision = "new".into();
        world.stop(2, crash());
        world
    }

    fn pod(&mut self, ordinal: u32) -> &mut Pod {
        self.observed.pods.get_mut(&ordinal).unwrap()
    }

    fn claim(&mut self, ordinal: u32) -> &mut Claim {
        self.observed.claims.get_mut(&ordinal).unwrap()
    }

    fn cluster(&mut self) -> &mut Membership {
        self.observed.cluster.as_mut().unwrap()
    }

    fn member(&mut self, ordinal: u32) -> &mut Member {
        self.cluster().members.get_mut(&ordinal).unwrap()
    }

    fn stop(&mut self, ordinal: u32, fault: Option<Fault>) {
        let pod = self.pod(ordinal);
        (pod.is_ready, pod.has_started, pod.fault) = (false, fault.is_none(), fault);
        self.member(ordinal).is_healthy = false;
    }

    fn decision(&self) -> Decision {
        decide(&self.desired, &self.observed, &self.refused).unwrap()
    }

    /// Asserts that nothing is done, and why.
    #[track_caller]
    fn rests(&self, state: State, reason: &str) {
        let Decision { action, report, .. } = self.decision();
        assert_eq!((action, report.state, report.reason), (None, state, reason));
    }

    /// Carries out actions as Kubernetes and the cluster would if nothing took time, until there is none.
    fn settle(&mut self) -> Vec<Action> {
        let mut actions = Vec::new();
        while let Some(action) = self.decision().action {
            self.apply(&action);
            actions.push(action);
            assert!(actions.len() < 50, "it never settles: {actions:?}");
        }
        actions
    }

    fn apply(&mut self, action: &Action) {
        let set = self.observed.set.clone();
        if matches!(action, SetStrategy(_) | RejectRevision) {
            self.observed.seconds_missing = 0;
        }
        match *action {
            Action::SetReplicas(replicas) => {
                self.observed.set.replicas = replicas;
                self.observed.pods.retain(|ordinal, _| *ordinal < replicas);
                for ordinal in set.replicas..replicas {
                    self.observed.pods.insert(ordinal, pod(ordinal, &set.current_revision));
                    self.observed.claims.entry(ordinal).or_insert_with(claim);
                    self.cluster().members.entry(ordinal).or_insert_with(member);
                }
            }
            Action::SetStrategy(strategy) => self.observed.set.strategy = strategy,
            Action::DeletePod(ordinal) => {
                let revision =
                    if set.strategy == Strategy::Advance { &set.update_revision } else { &set.current_revision };
                *self.pod(ordinal) = pod(ordinal, revision);
                self.cluster().members.insert(ordinal, member());
                if self.claim(ordinal).is_terminating {
                    *self.claim(ordinal) = claim();
                }
                if self.observed.outdated().next().is_none() {
                    self.observed.set.current_revision = set.update_revision;
                }
            }
            Action::DeleteClaim(ordinal) if ordinal < set.replicas => self.claim(ordinal).is_terminating = true,
            Action::DeleteClaim(ordinal) => drop(self.observed.claims.remove(&ordinal)),
            Action::MarkLeaving(ordinal, is_leaving) => self.claim(ordinal).is_leaving = is_leaving,
            Action::MarkBootstrapped(ordinal) => self.claim(ordinal).is_bootstrapped = true,
            Action::MarkGrowth(ordinal, size) => self.claim(ordinal).grow_to = Some(size),
            Action::GrowClaim(ordinal, size) => {
                let claim = self.claim(ordinal);
                assert!(claim.is_bound, "Kubernetes resizes only bound claims");
                (claim.request, claim.grow_to) = (size, None);
            }
            Action::RecordBootstrap => self.observed.bootstrap.is_done = true,
            Action::RecordHealthy => self.observed.bootstrap.was_healthy = true,
            Action::RejectRevision => {
                self.observed.set.rejected_revision = Some(set.update_revision);
                self.observed.set.strategy = Strategy::Hold;
            }
            Action::ClearRejection => self.observed.set.rejected_revision = None,
            Action::Drain(ordinal) => self.member(ordinal).is_draining = true,
            Action::Undrain(ordinal) => self.member(ordinal).is_draining = false,
            Action::RemoveNode(ordinal) => drop(self.cluster().members.remove(&ordinal)),
            Action::RaiseVersion(_) => self.cluster().next_version = None,
            Action::SetBackup(ref backup) => {
                self.cluster().has_backup_schedule = backup.is_some();
                self.observed.applied_backup.clone_from(backup);
            }
            _ => panic!("{action:?} is not simulated"),
        }
    }
}

#[test]
fn a_new_set_is_held_before_it_grows() {
    let mut world = World::new(1);
    (world.desired.replicas, world.observed.set.strategy) = (3, Strategy::Unmanaged);
    assert_eq!(world.settle(), [HOLD, SetReplicas(3)]);
    world.rests(Ready, "Ready");
    world.observed.set.is_observed = false;
    assert_eq!(decide(&world.desired, &world.observed, &[]), None);
}

#[test]
fn nodes_are_drained_and_removed_before_their_pods_and_claims_go() {
    let mut world = World::new(5);
    world.desired.replicas = 3;
    assert_eq!(world.settle(), [MarkLeaving(4, true), Drain(4), MarkLeaving(3, true), Drain(3)]);
    world.member(3).replicas = 0;
    world.rests(Progressing, "Draining");
    world.member(4).replicas = 0;
    let steps = [RemoveNode(4), SetReplicas(4), DeleteClaim(4), RemoveNode(3), SetReplicas(3), DeleteClaim(3)];
    assert_eq!(world.settle(), steps);
    world.rests(Ready, "Ready");
}

#[test]
fn a_change_of_mind_undoes_only_the_controllers_own_drains() {
    let mut world = World::new(4);
    world.desired.replicas = 3;
    world.settle();
    (world.desired.replicas, world.member(0).is_draining) = (4, true);
    assert_eq!(world.settle(), [Undrain(3), MarkLeaving(3, false)]);
}

#[test]
fn a_removed_node_that_is_wanted_again_gets_a_new_volume() {
    let mut world = World::new(4);
    world.stop(3, Some(Fault::Refused("forgotten".into())));
    world.cluster().members.remove(&3);
    world.claim(3).is_leaving = true;
    assert_eq!(world.settle(), [DeleteClaim(3), DeletePod(3)]);
}

#[test]
fn no_node_leaves_below_the_replication_factor_or_while_another_is_down() {
    let mut world = World::new(5);
    world.desired.replicas = 3;
    world.cluster().replication_factors.insert("shop".into(), 4);
    world.rests(Blocked, "ScaleRefused");
    assert!(world.decision().report.message.contains("namespace shop has a replication factor of 4"));
    world.desired.replicas = 4;
    world.stop(1, None);
    world.rests(Progressing, "ScaleWaiting");
}

#[test]
fn scaling_by_hand_is_reverted_and_costs_no_claim() {
    let mut world = World::new(5);
    world.apply(&SetReplicas(4));
    assert_eq!(world.settle(), [SetReplicas(5)]);
    world.apply(&SetReplicas(0));
    (world.desired.replicas, world.observed.cluster) = (3, Err("no pod is ready".into()));
    assert_eq!(world.decision().action, Some(SetReplicas(5)), "the claims say how many members there may be");
}

#[test]
fn a_claim_that_the_controller_did_not_mark_stays() {
    let mut world = World::new(3);
    world.observed.claims.insert(4, Claim::default());
    world.rests(Ready, "Ready");
}

#[test]
fn the_scaling_policy_overrides_replicas() {
    let mut world = World::new(3);
    world.cluster().recommendation = Some(Recommendation { pods: 6, reason: "CPU".into() });
    assert_eq!(world.settle(), [SetReplicas(6)]);
}

#[test]
fn a_rollout_follows_the_advised_order_and_waits_for_each_node() {
    let mut world = World::new(3);
    (world.observed.set.update_revision, world.cluster().restart_order) = ("new".into(), vec![1, 0, 2]);
    world.cluster().obstacles = vec!["n1 has not caught up in s4".into()];
    world.rests(Progressing, "RollingOut");
    assert!(!allows_eviction(&world.observed));
    world.cluster().obstacles.clear();
    world.pod(0).seconds_in_state = 9;
    world.rests(Progressing, "RollingOut");
    world.pod(0).seconds_in_state = 10;
    assert_eq!(world.settle(), [ADVANCE, DeletePod(1), DeletePod(0), DeletePod(2), HOLD]);
    assert!(allows_eviction(&world.observed));
}

#[test]
fn the_latest_revision_is_on_offer_only_until_the_pod_is_back() {
    let mut world = World::new(3);
    (world.observed.set.update_revision, world.observed.set.strategy) = ("new".into(), Strategy::Advance);
    world.pod(2).is_terminating = true;
    world.rests(Progressing, "RollingOut");
    world.observed.pods.insert(2, Pod { is_ready: false, ..pod(2, "new") });
    assert_eq!(world.settle(), [HOLD]);
}

#[test]
fn a_rollout_halts_at_a_pod_that_fails_or_stays_unready() {
    let mut world = World::halted();
    world.rests(Blocked, "RolloutHalted");
    world.stop(0, crash());
    world.stop(1, None);
    world.rests(Blocked, "RolloutHalted");
    let mut world = World::halted();
    world.pod(2).fault = None;
    world.rests(Progressing, "RollingOut");
    world.pod(2).seconds_in_state = 600;
    world.rests(Blocked, "RolloutHalted");
}

#[test]
fn a_rollback_or_a_fix_begins_with_the_broken_pod() {
    for (revision, pods) in [("old", &[2, 1][..]), ("fixed", &[2, 0, 1])] {
        let mut world = World::halted();
        (world.pod(1).revision, world.observed.set.update_revision) = ("new".into(), revision.into());
        world.cluster().restart_order = vec![0, 1, 2];
        let deleted = world.settle().into_iter().filter(|action| matches!(action, DeletePod(_)));
        assert_eq!(Vec::from_iter(deleted), Vec::from_iter(pods.iter().copied().map(DeletePod)));
    }
}

#[test]
fn a_pod_that_fails_on_the_current_revision_gets_the_fix_first() {
    let mut world = World::new(3);
    world.observed.set.update_revision = "new".into();
    world.stop(0, None);
    world.rests(Progressing, "RollingOut");
    world.pod(0).is_forced = true;
    assert_eq!(world.decision().action, Some(ADVANCE));
    (world.pod(0).is_forced, world.pod(0).fault) = (false, crash());
    assert_eq!(world.settle()[..2], [ADVANCE, DeletePod(0)]);
}

#[test]
fn a_lost_volume_is_replaced_only_if_the_others_have_its_data() {
    let mut world = World::new(3);
    world.stop(1, Some(Fault::VolumeUnreachable("affinity".into())));
    world.rests(Progressing, "Waiting");
    (world.pod(1).seconds_in_state, world.member(1).is_redundant) = (1800, false);
    world.rests(Blocked, "VolumeNeeded");
    (world.member(1).is_redundant, world.desired.replace_volume_after_seconds) = (true, 0);
    world.rests(Blocked, "NodeNotReady");
    world.claim(1).is_lost = true;
    assert_eq!(world.settle(), [DeleteClaim(1), DeletePod(1)]);
}

#[test]
fn deleted_claims_are_given_up_one_at_a_time() {
    let mut world = World::new(3);
    (0..3).for_each(|ordinal| world.claim(ordinal).is_terminating = true);
    assert_eq!(world.decision().action, Some(DeletePod(0)));
    world.apply(&DeletePod(0));
    world.cluster().obstacles = vec!["n1 has not caught up in s0".into()];
    world.rests(Progressing, "Waiting");
    world.observed.cluster = Err("no pod is ready".into());
    world.rests(Blocked, "VolumeNeeded");
}

#[test]
fn an_old_volume_is_reported_and_kept() {
    let mut world = World::new(3);
    world.stop(1, Some(Fault::Refused("node 2 has run since this copy was made".into())));
    world.rests(Blocked, "NodeRefused");
    world.claim(1).is_terminating = true;
    assert_eq!(world.settle(), [DeletePod(1)]);
}

#[test]
fn an_upgrade_is_finalized_on_request_once_no_pod_can_come_back_old() {
    let mut world = World::new(3);
    world.cluster().next_version = Some(Ok(23));
    world.rests(Ready, "Ready");
    (world.desired.finalize, world.desired.checksum) = (true, "later".into());
    world.rests(Progressing, "Waiting");
    (world.observed.set.checksum, world.observed.set.current_revision) = ("later".into(), "older".into());
    world.rests(Progressing, "RollingOut");
    world.observed.set.current_revision = "old".into();
    assert_eq!(world.settle(), [RaiseVersion(23)]);
}

#[test]
fn the_backup_schedule_follows_the_values_and_a_users_own_is_left_alone() {
    let mut world = World::new(3);
    world.cluster().has_backup_schedule = true;
    world.rests(Ready, "Ready");
    let backup = Backup {
        destination: "s3://b".into(),
        full_every_seconds: 60,
        keep_seconds: 600,
        namespaces: vec![],
        subject_keys: None,
    };
    world.desired.backup = Some(backup.clone());
    assert_eq!(world.settle(), [SetBackup(Some(backup.clone()))]);
    world.cluster().has_backup_schedule = false;
    assert_eq!(world.settle(), [SetBackup(Some(backup.clone()))]);
    world.desired.backup = Some(Backup { subject_keys: Some("s3://keys".into()), ..backup });
    assert_eq!(world.settle(), [SetBackup(world.desired.backup.clone())]);
    world.desired.backup = None;
    assert_eq!(world.settle(), [SetBackup(None)]);
}
