use super::*;
use crate::ClusterMap;
use crate::testing::{map, node};

#[test]
fn a_placement_counts_for_the_record_that_it_was_made_for() {
    let map = map(&["", "", "", "", ""]);
    let place = |epoch, replicas: &[u64]| AdminCommand::Place { shard: 2, replicas: replicas.into(), epoch };
    let moved = map.after(&place(1, &[2, 3, 4])).unwrap().unwrap();
    assert_eq!((moved.version, moved.shards[&2].epoch, moved.shards[&2].moving), (2, 2, true));
    let again = moved.after(&place(2, &[2, 3, 5])).unwrap().unwrap();
    assert_eq!(again.shards[&2].from, map.shards[&2].replicas, "the move began there");
    assert_eq!(moved.after(&place(1, &[3, 4, 5])), Err(Refusal::Outdated { shard: 2, epoch: 2 }));
    assert_eq!(moved.after(&AdminCommand::Placed { shard: 2, epoch: 1 }), Ok(None), "an earlier placement");
    let done = moved.after(&AdminCommand::Placed { shard: 2, epoch: 2 }).unwrap().unwrap();
    assert!(!done.shards[&2].moving && done.shards[&2].from.is_empty());
    let turned = done.after(&place(2, &[4, 2, 3])).unwrap().unwrap();
    assert!(!turned.shards[&2].moving, "the members are the same");
}

#[test]
fn what_cannot_be_is_refused() {
    let map = map(&["", "", "", ""]);
    let place = |replicas: &[u64]| map.after(&AdminCommand::Place { shard: 2, replicas: replicas.into(), epoch: 1 });
    assert_eq!(place(&[]), Err(Refusal::NotDistinct));
    assert_eq!(place(&[1, 1]), Err(Refusal::NotDistinct));
    assert_eq!(place(&[1, 9]), Err(Refusal::NoNode(9)));
    assert_eq!(map.after(&AdminCommand::Placed { shard: 99, epoch: 1 }), Err(Refusal::NoShard(99)));
    let drained = map.after(&AdminCommand::Drain { node: 4 }).unwrap().unwrap();
    assert_eq!(drained.after(&AdminCommand::Drain { node: 4 }), Ok(None));
    assert_eq!(drained.after(&AdminCommand::Drain { node: 3 }), Err(Refusal::TooFewNodes { left: 2, replicas: 3 }));
    assert_eq!(drained.after(&AdminCommand::Undrain { node: 4 }).unwrap().unwrap().draining, map.draining);
}

#[test]
fn nodes_come_and_go() {
    let map = map(&["", "", "", ""]);
    let admitted = map.after(&AdminCommand::Admit { node: 9, record: node(9, "b") }).unwrap().unwrap();
    assert_eq!(admitted.nodes[&9], node(9, "b"));
    assert_eq!(admitted.after(&AdminCommand::Admit { node: 9, record: node(9, "b") }), Ok(None), "it is there");
    let record = NodeRecord { peer: "elsewhere:1".into(), ..node(4, "") };
    let taken = admitted.after(&AdminCommand::Admit { node: 5, record });
    assert!(matches!(taken, Err(Refusal::AddressTaken { node: 4, .. })), "{taken:?}");
    let moved = admitted.after(&AdminCommand::Admit { node: 9, record: node(10, "b") }).unwrap().unwrap();
    assert_eq!(moved.nodes[&9].redis, "n10:2");
    assert!(matches!(map.after(&AdminCommand::RemoveNode { node: 1 }), Err(Refusal::StillHolds { node: 1, .. })));
    let gone = moved.after(&AdminCommand::RemoveNode { node: 9 }).unwrap().unwrap();
    assert_eq!((gone.nodes, gone.version), (map.nodes.clone(), 4));
    assert_eq!(map.after(&AdminCommand::RemoveNode { node: 9 }), Err(Refusal::NoNode(9)));
}

#[test]
fn a_node_is_needed_until_its_shards_have_moved() {
    let mut map = map(&["", "", "", ""]);
    map.shards.retain(|id, _| *id == 2);
    let moving = map.after(&AdminCommand::Place { shard: 2, replicas: vec![1, 2, 4], epoch: 1 }).unwrap().unwrap();
    assert_eq!((moving.held(3), moving.held(4)), (1, 1));
    let moved = moving.after(&AdminCommand::Placed { shard: 2, epoch: 2 }).unwrap().unwrap();
    assert_eq!((moved.held(3), moved.held(4)), (0, 1));
}

#[test]
fn replicas_are_as_many_as_there_can_be() {
    let map = map(&["", "", "", ""]);
    let replicate = |namespace: Option<&str>, replicas| {
        map.after(&AdminCommand::Replicate { namespace: namespace.map(str::to_owned), replicas })
    };
    assert_eq!(replicate(None, 0), Err(Refusal::Replicas(0)));
    assert_eq!(replicate(None, 5), Err(Refusal::TooFewNodes { left: 4, replicas: 5 }));
    assert_eq!(replicate(Some("none"), 3), Err(Refusal::NoNamespace("none".into())));
    let factors = |map: ClusterMap| map.namespaces.values().map(|n| n.replication_factor).collect::<Vec<_>>();
    assert!(factors(replicate(None, 1).unwrap().unwrap()).iter().all(|f| *f == 1));
    let (_, first) = map.namespaces.first_key_value().unwrap();
    let one = factors(replicate(Some(&first.name), 4).unwrap().unwrap());
    assert!(one[0] == 4 && one[1..].iter().all(|f| *f != 4), "{one:?}");
}

#[test]
fn a_policy_is_kept_if_it_can_be_followed() {
    let map = map(&["", "", "", ""]);
    let older = map.to_json();
    assert!(!String::from_utf8_lossy(&older).contains("scaling"), "a map without one is as it always was");
    assert_eq!(ClusterMap::from_json(&older).unwrap(), map);
    let policy = Some(Policy { nodes_max: 5, ..Policy::default() });
    let scaled = map.after(&AdminCommand::Scale { policy }).unwrap().unwrap();
    assert_eq!((scaled.scaling, scaled.version), (policy, 2));
    assert_eq!(ClusterMap::from_json(&scaled.to_json()).unwrap(), scaled);
    let refused = map.after(&AdminCommand::Scale { policy: Some(Policy { nodes_max: 2, ..Policy::default() }) });
    let expected = "invalid scaling policy: nodes_min = 3 is above nodes_max = 2; nodes_max = 2, and there are \
                    shards of 3 replicas";
    assert_eq!(refused.unwrap_err().to_string(), expected);
    assert_eq!(scaled.after(&AdminCommand::Scale { policy: None }).unwrap().unwrap().scaling, None);
}

#[test]
fn golden_json() {
    let json = serde_json::to_string(&AdminCommand::Place { shard: 2, replicas: vec![1, 3], epoch: 7 }).unwrap();
    assert_eq!(json, r#"{"order":"place","shard":2,"replicas":[1,3],"epoch":7}"#);
    assert_eq!(serde_json::from_str::<AdminCommand>(r#"{"order":"pause"}"#).unwrap(), AdminCommand::Pause);
    assert!(serde_json::from_str::<AdminCommand>(r#"{"order":"drain"}"#).is_err());
}
