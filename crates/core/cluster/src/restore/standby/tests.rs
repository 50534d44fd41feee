use super::*;
use crate::testing::{after, map};
use crate::{AdminCommand, Layout, NamespacePlan, RestoreChange};

fn take_over(id: u64, epoch: u32, promotes: bool) -> AdminCommand {
    RestoreChange::Standby(StandbyChange::TakeOver(Follower { id, epoch, source: 9, promotes })).into()
}

fn arrange(epoch: u32, number: u64, first_slots: &[u16], kept: &[(u32, Option<u16>)]) -> AdminCommand {
    let (name, layout, first_slots) = ("shop".into(), Layout::Sharded, first_slots.into());
    let (settings, retention, privacy) = Default::default();
    let namespaces = vec![NamespacePlan { name, layout, first_slots, settings, retention, initial_shards: 1, privacy }];
    let plan = RestorePlan { request_id: 1, time_ms: 1, timeout_ms: 1, replace: false, namespaces, policies: None };
    let arrangement = Arrangement { epoch, number, plan, kept: kept.into() };
    RestoreChange::Standby(StandbyChange::Arrange(Box::new(arrangement))).into()
}

fn shards(map: &ClusterMap) -> Vec<(u32, NamespaceId, u16)> {
    let own = map.restore_shards(map.standby().unwrap().0);
    own.map(|(id, shard)| (id.0, shard.namespace, shard.slots.end)).collect()
}

fn standby() -> ClusterMap {
    after(&after(&map(&["", "", ""]), take_over(1, 1, false)), arrange(1, 1, &[0], &[]))
}

#[test]
fn kept_shards_keep_their_numbers_and_no_number_is_used_twice() {
    let first = standby();
    let (old, namespace, _) = shards(&first)[0];
    let split = after(&first, arrange(1, 2, &[0, 300], &[(old, Some(0))]));
    let new = shards(&split)[1].0;
    assert_eq!(shards(&split), [(old, namespace, 299), (new, namespace, 16_383)]);
    assert_eq!(ClusterMap::from_json(&split.to_json()).unwrap(), split);
    assert_eq!(split.after(&arrange(1, 1, &[0], &[])), Ok(None), "a delayed request");
    let merged = after(&split, arrange(1, 3, &[0], &[(old, Some(0))]));
    assert_eq!((shards(&merged), merged.next_shard), (shards(&first), new + 1));
    assert_eq!(merged.after(&arrange(1, 4, &[0], &[(0, None)])), Err(Refusal::NoShard(0)));
}

#[test]
fn only_a_promotion_without_spares_publishes_and_no_follower_takes_over_from_it() {
    let is_publishable = |map: &ClusterMap| map.restores.values().all(|restore| restore.check_publishable().is_ok());
    let following = standby();
    let promoting = after(&following, take_over(2, 2, true));
    let reloading = after(&promoting, arrange(2, 1, &[0], &[(shards(&promoting)[0].0, None)]));
    assert_eq!([&following, &promoting, &reloading].map(is_publishable), [false, true, false]);
    for refused in [take_over(1, 1, false), take_over(3, 2, true), take_over(3, 3, false), arrange(1, 2, &[0], &[])] {
        assert!(matches!(promoting.after(&refused), Err(Refusal::Standby(_))), "{refused:?}");
    }
    let released = after(&promoting, take_over(2, 2, false));
    assert!(released.after(&take_over(3, 3, false)).is_ok());
}
