use super::*;
use crate::replica::testing::{Bench, SHARD};
use command::SlotRange;

const PEER: ShardId = ShardId(9);

#[test]
fn a_pull_lingers_and_is_then_answered_with_applied_writes() {
    let (mut bench, mut feed, site) = (Bench::new(SHARD), Feed::default(), 1);
    let member = |site, peer| Membership {
        site,
        version: 1,
        peers: [peer].into(),
        slots: SlotRange::ALL.into(),
        allows_conditions: false,
        checks_scripts: false,
        is_read_only: false,
    };
    let mut asker = Bench::new(SHARD);
    for (bench, membership) in [(&mut bench, member(site, 2)), (&mut asker, member(2, site))] {
        bench.run(|proposer, cx| {
            let env = cx.env();
            proposer.build(cx, |builder, on| builder.adopt_sites(on, env, &membership)).unwrap();
            while proposer.build(cx, |builder, on| builder.sweep_cells(on, env, PAGE_CELLS)).unwrap() {}
        });
        bench.commit();
    }
    bench.execute("SET k v");
    let pull = asker.run(|proposer, cx| {
        let env = cx.env();
        proposer.build(cx, |builder, on| builder.pulls(on, env, site, SlotRange::ALL)).unwrap().pop()
    });
    feed.receive(&Envelope { from: PEER.0, id: 5, pull, ..Envelope::default() }.encode_to_vec().into(), bench.now);

    bench.run(|proposer, cx| feed.step(None, proposer, cx)).unwrap();
    assert!(bench.sent().iter().all(|(to, _)| *to != PEER), "only the leader's own pulls leave at once");
    bench.now = bench.now + LINGER;
    bench.run(|proposer, cx| feed.step(None, proposer, cx)).unwrap();
    let sent = bench.sent();
    let [(PEER, Control::Site(SiteMessage(encoded)))] = &sent[..] else { panic!("{sent:?}") };
    let answer = Envelope::decode(encoded.clone()).unwrap();
    assert_eq!((answer.id, answer.is_last, answer.page.unwrap().keys.len()), (5, true, 1));
    assert!(feed.held.is_empty());
}

#[test]
fn a_changed_list_of_sites_is_adopted_without_waiting_for_a_review() {
    let (mut bench, mut feed) = (Bench::new(SHARD), Feed::default());
    let handle = bench.state.handle.clone();
    for (version, allows_conditions) in [(5, false), (6, true)] {
        let mut map = ClusterMap::clone(&handle.map().unwrap());
        let site = cluster::Site { name: "north".into(), state: SiteState::Serving, done: [].into() };
        let sites = cluster::Sites {
            version,
            allows_conditions,
            members: [(handle.namespace, site)].into(),
            ..Default::default()
        };
        map.namespaces.get_mut(&handle.namespace).unwrap().sites = Some(sites);
        handle.describe(handle.extent(), false, &map.into());

        assert!(feed.is_behind(&handle));
        bench.run(|proposer, cx| feed.catch_up(proposer, cx)).unwrap();
        let status = bench.proposer.overlay.site_status().unwrap();
        assert_eq!((status.membership().version, status.membership().allows_conditions), (version, allows_conditions));
        assert!(!feed.is_behind(&handle));
        bench.commit();
    }
}
