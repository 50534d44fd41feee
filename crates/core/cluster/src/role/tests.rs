use super::Role::{All, Control, Gateway, Storage};
use super::*;
use crate::placement::{Rules, plan, shortage};
use crate::testing::{after, map, node};
use crate::upgrade::{Found, Program, advise};
use crate::{AdminCommand, Applicant, ClusterVersion, IdentityError, TOKEN_SECRET_BYTES, Token};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{Rng, WallMs};

const NOW: WallMs = WallMs(1_700_000_000_000);

fn record(id: u64, role: Role) -> NodeRecord {
    NodeRecord { role, engine: if role.is_gateway() { 0 } else { id }, ..node(id, "") }
}

fn admit(id: u64, role: Role) -> AdminCommand {
    AdminCommand::Admit { node: id, record: record(id, role) }
}

/// Bootstrapped with the first three nodes; then each node states its role.
fn cluster(roles: &[Role]) -> ClusterMap {
    let told = |map: ClusterMap, (id, role): (u64, &Role)| map.after(&admit(id, *role)).unwrap().unwrap_or(map);
    (1..).zip(roles).fold(map(&["", "", ""]), told)
}

fn unreachable(node: u64, seconds: u64) -> BTreeMap<u64, Duration> {
    BTreeMap::from([(node, Duration::from_secs(seconds))])
}

/// Carries out plans until there is nothing to do. Returns their reasons.
fn settle(map: &mut ClusterMap, silent: &BTreeMap<u64, Duration>) -> Vec<String> {
    let mut reasons = Vec::new();
    while let Some(step) = plan(map, silent, &Rules::default()).into_iter().next() {
        *map = after(map, step.order.clone());
        if let AdminCommand::Place { shard, epoch, .. } = step.order
            && map.shards[&shard].moving
        {
            *map = after(map, AdminCommand::Placed { shard, epoch: epoch + 1 });
        }
        reasons.push(step.reason);
        assert!(reasons.len() < 500, "the plan does not converge: {:?}", &reasons[490..]);
    }
    reasons
}

fn system_nodes(map: &ClusterMap) -> BTreeSet<u64> {
    map.shards[&0].replicas.iter().copied().collect()
}

fn data_holders(map: &ClusterMap) -> BTreeSet<u64> {
    map.shards.values().skip(1).flat_map(|shard| shard.replicas.clone()).collect()
}

#[test]
fn the_default_role_is_not_written_and_others_need_the_cluster_version() {
    assert!(!String::from_utf8_lossy(&record(1, All).to_json()).contains("role"));
    assert!(record(1, Gateway).to_json().ends_with(br#""role":"gateway"}"#));
    let old = ClusterMap { cluster_version: ClusterVersion(Feature::Roles as u32 - 1), ..map(&["", "", ""]) };
    for role in [Gateway, Storage, Control] {
        assert_eq!(Role::named(role.name()), Some(role));
        assert_eq!(old.after(&admit(4, role)), Err(Refusal::NotYet(Feature::Roles)));
    }
    assert_eq!(old.storable(&record(1, Storage)), record(1, All));
}

#[test]
fn three_storage_nodes_are_a_cluster() {
    let mut map = cluster(&[Storage, Storage, Storage, Gateway, Gateway]);
    assert_eq!(settle(&mut map, &BTreeMap::new()), [""; 0]);
    assert_eq!(shortage(&map, &BTreeMap::new()), None);
    assert_eq!(shortage(&map, &unreachable(3, 1)), Some((2, 3)), "gateways do not count");
}

#[test]
fn control_nodes_take_the_system_shard_and_give_up_data() {
    let mut map = cluster(&[Control, Storage, Storage]);
    assert_eq!(settle(&mut map, &BTreeMap::new()), [""; 0], "the data has nowhere to go");
    assert_eq!(shortage(&map, &BTreeMap::new()), Some((2, 3)));
    map = after(&map, admit(4, Storage));
    let reasons = settle(&mut map, &BTreeMap::new());
    assert_eq!(reasons[0], "shard 1: node 1 has the role control; node 4 takes its replica");
    assert_eq!((system_nodes(&map), data_holders(&map)), ([1, 2, 3].into(), [2, 3, 4].into()));
    map = after(&after(&map, admit(5, Control)), admit(6, Control));
    settle(&mut map, &BTreeMap::new());
    assert_eq!((system_nodes(&map), data_holders(&map)), ([1, 5, 6].into(), [2, 3, 4].into()));

    map = after(&map, AdminCommand::Drain { node: 6 });
    settle(&mut map, &BTreeMap::new());
    assert!(map.held(6) == 0 && system_nodes(&map).is_superset(&[1, 5].into()), "storage nodes substitute");
}

#[test]
fn a_single_control_node_replaces_a_storage_node_in_the_system_shard() {
    let mut map = cluster(&[Storage, Storage, Storage, Control]);
    let reasons = settle(&mut map, &BTreeMap::new());
    assert_eq!(reasons, ["shard 0: node 1 has the role storage; node 4 takes its replica"]);
    assert_eq!(map.held(4), 1);
}

#[test]
fn placement_converges_for_any_mix_of_roles_and_zones() {
    let mut rng = Rng::new(18);
    for _ in 0..40 {
        let mut roles = vec![Storage, All, Storage];
        roles.extend((0..rng.below(6)).map(|_| [All, Gateway, Storage, Control][rng.below(4) as usize]));
        let mut map = cluster(&roles);
        map.nodes.values_mut().for_each(|node| node.zone = ["", "a", "b", "c"][rng.below(4) as usize].into());
        settle(&mut map, &BTreeMap::new());
        for shard in map.shards.values() {
            assert!(
                shard.replicas.iter().all(|node| map.topology().may_hold(*node, shard.namespace)),
                "{roles:?}: {shard:?}"
            );
        }
    }
}

#[test]
fn an_unreachable_gateway_delays_nothing_and_is_removed() {
    let mut map = cluster(&[All, All, All, All, Gateway]);
    let moves = plan(&map, &BTreeMap::new(), &Rules::default());
    assert!(!moves.is_empty());
    assert_eq!(plan(&map, &unreachable(5, 29), &Rules::default()), moves);
    map = after(&after(&map, moves[0].order.clone()), AdminCommand::Pause);
    let reasons = settle(&mut map, &unreachable(5, 30));
    assert_eq!(reasons, ["gateway 5 has been unreachable for 30 s and is removed"], "also paused, and during a move");
    assert!(!map.nodes.contains_key(&5));
}

#[test]
fn admin_commands_respect_roles() {
    let map = cluster(&[Storage, Storage, Storage, Control, Gateway]);
    let place =
        |shard, node| map.after(&AdminCommand::Place { shard, replicas: vec![1, 2, node], epoch: 1 }).map(|_| ());
    assert_eq!(place(0, 5), Err(Refusal::RoleForbids { node: 5, role: Gateway, shard: 0 }));
    assert_eq!(place(1, 4), Err(Refusal::RoleForbids { node: 4, role: Control, shard: 1 }));
    assert_eq!(place(0, 4), Ok(()));
    assert_eq!(map.after(&AdminCommand::Drain { node: 5 }), Err(Refusal::DrainsGateway(5)));
    assert_eq!(map.after(&AdminCommand::Drain { node: 1 }), Err(Refusal::TooFewWithRole { left: 2, replicas: 3 }));
    let replicate =
        |name: Option<&str>| map.after(&AdminCommand::Replicate { namespace: name.map(Into::into), replicas: 4 });
    assert_eq!(replicate(None), Err(Refusal::TooFewWithRole { left: 3, replicas: 4 }));
    assert!(replicate(Some("system")).is_ok());
    assert_eq!(map.topology().first_to_leave(), None, "the autoscaler removes only data nodes");
    assert!(map.after(&AdminCommand::Split { shard: 2, at: Some(100) }).is_ok(), "a gateway has no engine to wait for");
}

#[test]
fn a_number_does_not_pass_between_a_gateway_and_another_node() {
    let map = cluster(&[All, All, All, Gateway]);
    let refusal = map.after(&admit(1, Gateway)).unwrap_err();
    assert!(refusal.is_final() && refusal == Refusal::OtherRole { node: 1, known: All, wanted: Gateway });
    assert_eq!(map.after(&admit(4, Storage)), Err(Refusal::OtherRole { node: 4, known: Gateway, wanted: Storage }));
    let derived = gateway_number("10.0.0.7:8379");
    assert!(GATEWAY_NUMBERS.contains(&derived) && derived != gateway_number("10.0.0.8:8379"));
    let admitted = after(&map, admit(derived, Gateway));
    assert_eq!(admitted.admission.next_node(&admitted.nodes, NOW), 5);
    assert!(map.gateways_at(9, &record(4, All)).eq([4]) && map.gateways_at(9, &record(3, All)).eq([0; 0]));
}

#[test]
fn recovery_and_upgrades_do_without_gateways() {
    let mut map = cluster(&[All, All, All, Gateway]);
    let program = Program { version: "1.0.0".into(), cluster_version_max: ClusterVersion::LATEST };
    let found = Found { program: program.clone(), ready: true, leads: [].into(), behind: [].into() };
    let found = (1..=3).map(|id| (id, found.clone())).collect();
    assert_eq!(advise(&map, &found, &program).obstacles, [""; 0]);
    map.shards.get_mut(&1).unwrap().replicas = vec![2, 3];
    let left = after(&map, AdminCommand::Lose { nodes: [2, 3].into(), inherited: [].into(), emptied: [1].into() });
    assert_eq!(data_holders(&left), [1].into());
}

#[test]
fn one_token_admits_gateways_until_it_expires_or_is_replaced() {
    let token = |secret| Token::for_gateways("blue.eu", [secret; TOKEN_SECRET_BYTES]);
    assert!(token(1).to_string().starts_with("gateways.blue.eu.0101"));
    assert_eq!(Token::parse(&token(1).to_string()), Some(token(1)));
    let invite = |map: &ClusterMap, secret| {
        map.after_at(&AdminCommand::InviteGateways { digest: token(secret).digest(), ttl_ms: 10, ca: None }, NOW)
            .unwrap()
            .unwrap()
    };
    let join = |map: &ClusterMap, id, role, after_ms| {
        let order = AdminCommand::Join { node: id, record: record(id, role), directory: 7, token: token(1) };
        map.after_at(&order, WallMs(NOW.0 + after_ms)).map(Option::unwrap)
    };
    let closed = invite(&after(&map(&["", "", ""]), AdminCommand::Admission { by_token: true }), 1);
    assert_eq!(closed.after(&admit(4, Gateway)), Err(Refusal::GatewayTokenNeeded));
    let both = join(&join(&closed, 4, Gateway, 0).unwrap(), 5, Gateway, 9).unwrap();
    assert!(both.is_gateway(4) && both.is_gateway(5));
    assert_eq!(join(&closed, 4, Storage, 0), Err(Refusal::TokenForOtherRole(Storage)));
    assert_eq!(join(&closed, 4, Gateway, 10), Err(Refusal::GatewayTokenExpired));
    assert_eq!(join(&invite(&closed, 2), 4, Gateway, 0), Err(Refusal::GatewayTokenUnknown));

    let restarted = Applicant { node: 4, record: record(4, Gateway), directory: 8, token: Some(token(1)) };
    assert_eq!(restarted.clone().order(both.nodes.get(&4), false), Ok(None));
    assert_eq!(restarted.order(both.nodes.get(&4), true), Err(IdentityError::Runs(4)));
}
