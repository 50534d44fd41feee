//! Stories of directories. The simulator's layer `directories` runs the same rules under Raft.

use super::*;
use crate::SlotRange;
use crate::map::{NodeRecord, ShardRecord, bootstrap};
use crate::namespace::{Layout, NamespaceRecord};
use std::sync::Arc;

const NOW: WallMs = WallMs(1_700_000_000_000);

/// Three nodes with replicas of the shards 0 to 3.
fn map() -> ClusterMap {
    bootstrap((1..=3).map(|id| (id, NodeRecord::at(&format!("n{id}"), [1, 2, 3, 4, 5]))).collect(), 1)
}

fn start(ledger: &mut Ledger, epoch: u64) {
    let next = ledger.begun(epoch);
    ledger.confirm(&next);
}

fn link(a: &mut Ledger, b: &mut Ledger) {
    a.witness(NodeId(b.node), b.own.clone());
    b.witness(NodeId(a.node), a.own.clone());
}

/// Two nodes commit an entry of a shard, and stop before they save or announce that.
fn vote(a: &mut Ledger, b: &mut Ledger, shard: u32) {
    link(a, b);
    a.note_vote(Some(NodeId(b.node)), ShardId(shard), &map());
    b.note_vote(Some(NodeId(a.node)), ShardId(shard), &map());
}

/// Two nodes commit an entry, and run on for a while.
fn commit(a: &mut Ledger, b: &mut Ledger) {
    vote(a, b, 1);
    for ledger in [&mut *a, &mut *b] {
        let next = ledger.advanced(NOW).unwrap();
        ledger.confirm(&next);
    }
    link(a, b);
}

fn cluster() -> [Ledger; 3] {
    let [mut n1, mut n2, mut n3] = [1, 2, 3].map(|id| Ledger::new(NodeId(id), 10 * id, 0, Shards::All));
    [&mut n1, &mut n2, &mut n3].into_iter().for_each(|ledger| start(ledger, ledger.node));
    commit(&mut n1, &mut n2);
    commit(&mut n1, &mut n3);
    commit(&mut n2, &mut n3);
    [n1, n2, n3]
}

fn answers(peers: &[&Ledger]) -> Vec<Testimony> {
    peers.iter().map(|ledger| Testimony { ledger: (*ledger).clone(), joined: 0 }).collect()
}

fn meet(ledger: &Ledger, peer: &Ledger) -> Meeting {
    ledger.meet(&answers(&[peer])[0])
}

fn judge(ledger: &Ledger, peers: &[&Ledger]) -> Verdict {
    ledger.judge(&answers(peers), Some(&map()), None)
}

/// The verdict if the operator accepts a rollback, and the peers run with the map `theirs`.
fn accept(ledger: &Ledger, peers: &[&Ledger], ours: &ClusterMap, theirs: &ClusterMap) -> Verdict {
    let maps = peers.iter().map(|peer| (peer.node, Arc::new(theirs.clone()))).collect();
    ledger.judge(&answers(peers), Some(ours), Some(&maps))
}

/// A map in which a node has the only replica of a shard.
fn alone(node: u64, shard: u32) -> ClusterMap {
    let mut map = map();
    map.shards.get_mut(&shard).unwrap().replicas = vec![node];
    map
}

/// The next version of a map, with a namespace of one shard.
fn with_namespace(mut map: ClusterMap, name: &str, replicas: &[u64]) -> ClusterMap {
    map.namespaces.insert(4, NamespaceRecord::new(name, Layout::Colocated, replicas.len() as u8));
    map.shards.insert(4, ShardRecord { created: true, ..ShardRecord::new(4, SlotRange::ALL, replicas.to_vec()) });
    ClusterMap { version: map.version + 1, ..map }
}

/// The original n1, and old copies of n2 and n3 that have gone on without it.
fn forked() -> [Ledger; 3] {
    let [mut n1, mut original, mut n3] = cluster();
    let mut n2 = original.clone();
    commit(&mut n1, &mut original);
    start(&mut n2, 7);
    start(&mut n3, 8);
    commit(&mut n2, &mut n3);
    [n1, n2, n3]
}

/// The kept shards of a return that starts from the map `theirs`.
#[track_caller]
fn kept_with(verdict: Verdict, theirs: &ClusterMap) -> Vec<u32> {
    let Verdict::Return(Return { kept: Shards::Only(kept), adopted, .. }) = verdict else { panic!("{verdict:?}") };
    assert_eq!(adopted.as_deref(), Some(theirs));
    kept.into_iter().collect()
}

fn replacement(node: u64, directory: u64, peer: &Ledger) -> Ledger {
    let joined = Testimony::next_joined(&answers(&[peer]), NodeId(node), 0);
    let mut ledger = Ledger::new(NodeId(node), directory, joined, Shards::NONE);
    start(&mut ledger, directory);
    ledger
}

#[track_caller]
fn take_over(ledger: &mut Ledger, verdict: Verdict) -> Shards {
    let Verdict::Return(decided) = verdict else { panic!("{verdict:?}") };
    let kept = decided.kept.clone();
    ledger.take_over(decided);
    start(ledger, 99);
    kept
}

#[test]
fn a_directory_that_never_voted_replaces_nothing() {
    let [mut n1, _, mut n3] = cluster();
    let mut empty = replacement(3, 31, &n1);
    link(&mut n1, &mut empty);
    assert_eq!(meet(&n3, &n1), Meeting::Agreed);
    let verdict = judge(&n3, &[&n1]);
    assert_eq!(take_over(&mut n3, verdict), Shards::All);
    assert!(n3.own.joined > empty.own.joined);
    assert_eq!(judge(&n3, &[&n1]), Verdict::Start);
    // The empty one has nothing to lose, so it may come back too.
    link(&mut n1, &mut n3);
    let verdict = judge(&empty, &[&n1]);
    assert_eq!(take_over(&mut empty, verdict), Shards::NONE);
}

#[test]
fn a_replacement_outdates_only_the_replicas_that_it_was_rebuilt_for() {
    let [mut n1, n2, mut n3] = cluster();
    let mut empty = replacement(3, 31, &n1);
    vote(&mut n1, &mut empty, 0);
    assert_eq!((meet(&n3, &n1), meet(&n1, &n3)), (Meeting::Outdated, Meeting::PeerOutdated));
    let (mut returned, verdict) = (n3.clone(), judge(&n3, &[&n1, &n2]));
    assert_eq!(take_over(&mut returned, verdict), Shards::Only(BTreeSet::from([1, 2, 3])));
    assert_eq!(meet(&returned, &n1), Meeting::Agreed);

    empty.review(&map(), |_| true);
    link(&mut n1, &mut empty);
    start(&mut n3, 7);
    let Verdict::Refuse(refusal @ Outdated::Replaced { witness: 1, .. }) = judge(&n3, &[&n1, &n2]) else { panic!() };
    assert!(refusal.is_redundant());
}

#[test]
fn a_replacement_that_only_the_map_knows_outdates_everything() {
    let [n1, _, n3] = cluster();
    let verdict = n3.judge(&[Testimony { ledger: n1, joined: 4 }], Some(&map()), None);
    assert!(matches!(verdict, Verdict::Refuse(Outdated::Replaced { witness: 1, .. })), "{verdict:?}");
}

#[test]
fn a_return_that_missed_a_witness_is_noticed() {
    let [mut n1, mut n2, mut n3] = cluster();
    let mut empty = replacement(3, 31, &n1);
    link(&mut n2, &mut empty);
    commit(&mut n1, &mut empty);
    let verdict = judge(&n3, &[&n2]);
    assert_eq!(take_over(&mut n3, verdict), Shards::All);
    assert_eq!((meet(&n3, &n1), meet(&n2, &n1)), (Meeting::Outdated, Meeting::Agreed));
    commit(&mut n2, &mut n3);
    assert_eq!(meet(&n2, &n1), Meeting::Forked);
}

#[test]
fn a_copy_is_refused_once_the_original_has_voted() {
    let [mut n1, n2, mut n3] = cluster();
    let mut copy = n3.clone();
    start(&mut n3, 7);
    link(&mut n1, &mut n3);
    assert_eq!(judge(&copy, &[&n1, &n2]), Verdict::Start, "the original has only started");
    vote(&mut n1, &mut n3, 1);
    // Starting more often than the original makes no copy newer.
    for epoch in 100..200 {
        let verdict = judge(&copy, &[&n1, &n2]);
        // Once it has dropped the last shared epoch, nothing shows that its own votes came before the copy was made.
        match verdict {
            Verdict::Refuse(Outdated::Copy { witness: 1, .. }) => assert!(epoch <= 164),
            Verdict::Refuse(Outdated::Fork { .. }) => assert!(epoch > 164),
            other => panic!("{epoch}: {other:?}"),
        }
        start(&mut copy, epoch);
    }
}

#[test]
fn a_copy_of_a_running_node_is_refused() {
    let [mut n1, _, mut n3] = cluster();
    let copy = n3.clone();
    commit(&mut n1, &mut n3);
    assert!(matches!(judge(&copy, &[&n1]), Verdict::Refuse(Outdated::Copy { .. })));
    assert_eq!(judge(&n3, &[&n1]), Verdict::Start);
}

#[test]
fn a_witness_that_was_away_for_long_accepts_the_original() {
    let [n1, mut n2, mut n3] = cluster();
    for epoch in 100..300 {
        start(&mut n3, epoch);
        commit(&mut n2, &mut n3);
    }
    assert_eq!((judge(&n3, &[&n1]), meet(&n1, &n2)), (Verdict::Start, Meeting::Agreed));
}

#[test]
fn histories_that_have_both_voted_never_link_and_name_each_other() {
    let [mut n1, mut n2, mut n3] = cluster();
    let mut copy = n2.clone();
    commit(&mut n2, &mut n3);
    start(&mut copy, 7);
    commit(&mut n1, &mut copy);
    assert_eq!(
        [meet(&n1, &n3), meet(&n3, &n1), meet(&copy, &n3)],
        [Meeting::Forked, Meeting::Forked, Meeting::Outdated]
    );
    assert_eq!(judge(&n3, &[&n1, &copy]), Verdict::Start, "its own directory is current");
    for (ledger, other) in [(&n2, 1), (&copy, 3)] {
        let Verdict::Refuse(refusal) = judge(ledger, &[&n1, &n3]) else { panic!() };
        assert!(matches!(&refusal, Outdated::Fork { others, .. } if *others == BTreeSet::from([other])), "{refusal}");
        assert!(!refusal.is_redundant());
    }
}

#[test]
fn the_only_replica_of_a_shard_is_rolled_back_only_with_consent() {
    let [mut n1, mut n2, mut n3] = cluster();
    let (mut map, mut copy) = (map(), n3.clone());
    map.shards.get_mut(&1).unwrap().replicas = vec![3];
    commit(&mut n1, &mut n3);
    let verdict = copy.judge(&answers(&[&n1, &n2]), Some(&map), None);
    let Verdict::Refuse(refusal) = verdict else { panic!("{verdict:?}") };
    assert!(!refusal.is_redundant() && refusal.to_string().contains("its shards of default"), "{refusal}");
    let mut shared = map.clone();
    shared.shards.get_mut(&1).unwrap().replicas = vec![2, 3];
    assert_eq!(accept(&copy, &[&n1], &shared, &shared), Verdict::Wait(BTreeSet::from([2])));
    let verdict = accept(&copy, &[&n1, &n2], &map, &map);
    assert_eq!(take_over(&mut copy, verdict), Shards::Only(BTreeSet::from([1])));
    assert_eq!(meet(&copy, &n1), Meeting::Agreed);
    commit(&mut n2, &mut copy);
    assert_eq!((meet(&n1, &n2), meet(&n3, &n2)), (Meeting::Agreed, Meeting::Outdated));
}

#[test]
fn an_old_copy_keeps_no_shard_that_has_changed_since() {
    let [mut n1, n2, mut n3] = cluster();
    let (copy, ours) = (n3.clone(), alone(3, 1));
    commit(&mut n1, &mut n3);
    let mut theirs = with_namespace(ours.clone(), "later", &[1]);
    let verdict = accept(&copy, &[&n1, &n2], &ours, &theirs);
    assert!(matches!(&verdict, Verdict::Return(Return { kept, adopted: None, .. }) if kept.contains(1)), "{verdict:?}");
    theirs.shards.get_mut(&1).unwrap().slots.end = 99;
    assert!(kept_with(accept(&copy, &[&n1, &n2], &ours, &theirs), &theirs).is_empty());
    let verdict = copy.judge(&answers(&[&n1, &n2]), Some(&ours), Some(&PeerMaps::new()));
    assert_eq!(verdict, Verdict::Wait(BTreeSet::from([1])), "the witness has not loaded its map");
}

#[test]
fn the_system_shard_never_goes_back_behind_a_peers_map() {
    let [mut n1, n2, mut n3] = cluster();
    let (copy, ours) = (n3.clone(), alone(3, 0));
    commit(&mut n1, &mut n3);
    let verdict = accept(&copy, &[&n1, &n2], &ours, &with_namespace(ours.clone(), "later", &[1]));
    assert_eq!(verdict, Verdict::Refuse(Outdated::LaterMap { node: 3, witness: 1 }));
}

#[test]
fn a_node_changes_sides_with_the_shards_that_only_it_has() {
    let ([mut n1, n2, n3], map) = (forked(), alone(1, 2));
    assert_eq!(n1.judge(&answers(&[&n2, &n3]), Some(&map), None), Verdict::Start);
    assert_eq!(accept(&n1, &[&n2], &map, &map), Verdict::Start, "n2 alone rebuilds nothing");
    let verdict = n1.judge(&answers(&[&n2, &n3]), Some(&map), Some(&PeerMaps::new()));
    assert_eq!(verdict, Verdict::Wait(BTreeSet::from([2, 3])), "neither has loaded its map");
    let verdict = accept(&n1, &[&n2, &n3], &map, &map);
    assert_eq!(take_over(&mut n1, verdict), Shards::Only(BTreeSet::from([2])));
    assert_eq!([meet(&n1, &n2), meet(&n2, &n1), meet(&n3, &n1)], [const { Meeting::Agreed }; 3]);
}

#[test]
fn a_node_changes_sides_without_its_map_and_without_shards_from_after_the_fork() {
    let ([n1, n2, n3], before) = (forked(), alone(1, 2));
    let ours = ClusterMap { version: 9, ..with_namespace(before.clone(), "discarded", &[1]) };
    let created = |replicas| with_namespace(before.clone(), "kept", replicas);
    for theirs in [before.clone(), created(&[3, 2, 1]), created(&[1])] {
        assert_eq!(kept_with(accept(&n1, &[&n2, &n3], &ours, &theirs), &theirs), [2]);
    }
    let mut regrown = before.clone();
    regrown.namespaces.get_mut(&2).unwrap().generation += 4;
    assert!(kept_with(accept(&n1, &[&n2, &n3], &regrown, &before), &before).is_empty(), "split and merged again");
    assert_eq!(accept(&n1, &[&n2, &n3], &alone(1, 0), &alone(1, 0)), Verdict::Start, "only n1 has a system shard");
}

#[test]
fn a_node_that_has_voted_on_both_sides_takes_no_replica_along() {
    let [mut n1, mut n2, mut n3] = cluster();
    let (mut copy1, mut copy2) = (n1.clone(), n2.clone());
    commit(&mut n1, &mut n2);
    start(&mut copy1, 7);
    start(&mut copy2, 8);
    commit(&mut copy1, &mut copy2);
    commit(&mut copy1, &mut n3);
    let map = with_namespace(map(), "alike", &[1]);
    assert!(kept_with(accept(&n1, &[&copy2, &n3], &map, &map), &map).is_empty());
}

#[test]
fn a_fork_is_remembered_until_the_peer_has_changed_sides() {
    let [mut n1, n2, n3] = forked();
    assert!(Testimony::are_forked(answers(&[&n1, &n2]).iter()) && !Testimony::are_forked(answers(&[&n2, &n3]).iter()));
    n1.note_side(&n2, n1.is_fork_of(&n2));
    let mut restarted = Ledger::from_json(&n1.advanced(NOW).unwrap().to_json()).unwrap();
    assert!(restarted.was_forked(NodeId(2)) && !restarted.was_forked(NodeId(3)));
    restarted.note_side(&n2, false);
    assert!(!restarted.was_forked(NodeId(2)));
}

#[test]
fn the_stored_form_is_stable() {
    let mut ledger = Ledger::new(NodeId(1), 10, 2, Shards::Only(BTreeSet::from([5])));
    start(&mut ledger, 7);
    let json = r#"{"node":1,"own":{"directory":10,"joined":2,"base":2,"lineage":{"ended":[],"head":{"epoch":7,"position":1}},"voted":0,"voted_strong":0,"used_ms":0,"replicas":{"only":[5]},"displaced":[]},"seen":{}}"#;
    assert_eq!(String::from_utf8(ledger.to_json()).unwrap(), json);
    assert_eq!(Ledger::from_json(json.as_bytes()), Ok(ledger));
}

#[test]
fn an_announcement_keeps_every_field_and_is_refused_when_cut_short() {
    let mut ledger = Ledger::new(NodeId(1), 10, 2, Shards::Only(BTreeSet::from([5, 300])));
    start(&mut ledger, 7);
    let displaced = vec![super::record::Displaced { directory: 11, joined: 3, replicas: Shards::All, at: 4 }];
    let record = DirectoryRecord { base: 1, voted: 9, voted_strong: 8, used_ms: 6, displaced, ..ledger.own().clone() };
    let bytes = record.encode();
    assert_eq!((&bytes[..7], &bytes[15..]), (&[10, 2, 1, 9, 8, 6, 0][..], &[1, 3, 5, 0xac, 2, 1, 11, 3, 4, 0][..]));
    assert!((0..bytes.len()).all(|len| DirectoryRecord::decode(bytes.slice(..len)).is_err()));
    assert_eq!(DirectoryRecord::decode([&bytes[..], b"later"].concat().into()).unwrap(), record);
}

fn follow(gateway: &mut Followed, peer: &Ledger) -> Side {
    let before = gateway.record_of(NodeId(peer.node));
    gateway.meet(before.as_ref(), peer)
}

#[test]
fn a_gateway_follows_restarts_and_replacements_but_starts_anew_when_a_peer_is_an_old_copy() {
    let ([mut n1, mut n2, n3], mut gateway) = (cluster(), Followed::default());
    let mut copy = n2.clone();
    assert_eq!([&n1, &n2, &n3].map(|peer| follow(&mut gateway, peer)), [Side::Same; 3]);
    start(&mut n1, 7);
    assert_eq!(follow(&mut gateway, &n1), Side::Same);
    assert_eq!(follow(&mut gateway, &Ledger::new(NodeId(3), 99, 5, Shards::NONE)), Side::Same);

    commit(&mut n1, &mut n2);
    gateway.witness(NodeId(2), n2.own.clone());
    start(&mut copy, 8);
    gateway.witness(NodeId(2), copy.own.clone());
    assert_eq!([&copy, &n1].map(|peer| follow(&mut gateway, peer)), [Side::Abandoned; 2]);
}

#[test]
fn a_gateway_stays_on_one_side_of_a_fork_until_that_is_given_up() {
    let ([mut n1, mut n2, mut n3], mut gateway) = (cluster(), Followed::default());
    let mut copy = n2.clone();
    commit(&mut n1, &mut n2);
    start(&mut copy, 8);
    commit(&mut copy, &mut n3);
    assert_eq!([&copy, &n1, &n3].map(|peer| follow(&mut gateway, peer)), [Side::Same, Side::Other, Side::Same]);
    assert_eq!(follow(&mut gateway, &Ledger::new(NodeId(3), 99, 5, Shards::NONE)), Side::Abandoned);
}
