use super::*;
use crate::Port;
use cluster::{ClusterMap, Layout, Principal};
use command::SessionId;
use std::collections::BTreeMap;
use stdx::Mono;

const HERE: NodeId = NodeId(1);

fn request(shard: u32) -> Request {
    Request::new(ShardId(shard), SessionId { node: HERE, client: 1 }, Principal::Client, Work::Unwatch, 1_000)
}

fn table() -> RouteTable {
    let handle = ShardHandle::new(ShardId(1), 1, Layout::Colocated, 0, None, Mono(0));
    RouteTable::new(Arc::new(ClusterMap::default()), BTreeMap::from([(ShardId(1), Arc::new(handle))]))
}

#[test]
fn replies_are_emitted_in_command_order() {
    let (mut connection, table) = (ConnectionState::new(SessionId::default(), Port::Plain), table());
    let mut p = Pipeline::<()>::default();
    let [a, b] = [(); 2].map(|()| p.send_one(&request(1), Finish::Plain, (), &mut connection, &table).1);
    p.ready(Reply::OK, None, ());
    let (_, c) = p.fan_out(&[request(2), request(3)], Finish::Sum, (), &mut connection, &table);
    let counts: Vec<_> = p.paths.iter().map(|w| (w.shard.0, w.count)).collect();
    assert_eq!(counts, [(1, 2), (2, 1), (3, 1)]);
    let mut deliver = |p: &mut Pipeline<()>, slot, part, n| {
        p.deliver((slot, part), Ok(Reply::Integer(n)), 0, &mut connection, &table);
    };
    deliver(&mut p, b, 0, 2);
    deliver(&mut p, c, 1, 30);
    assert!(p.pop().is_none());
    deliver(&mut p, a, 0, 1);
    let popped: Vec<_> = std::iter::from_fn(|| p.pop()).map(|(reply, ..)| reply).collect();
    assert_eq!(popped, [Reply::Integer(1), Reply::Integer(2), Reply::OK]);
    deliver(&mut p, c, 0, 4);
    // A duplicate answer, or one for an unknown slot, is ignored.
    deliver(&mut p, c, 0, 5);
    deliver(&mut p, 99, 0, 5);
    assert_eq!(p.pop().map(|(r, ..)| r), Some(Reply::Integer(34)));
    assert!(p.is_empty() && p.paths.is_empty() && p.ready_bytes() == 0);
}

#[test]
fn a_leader_change_makes_the_other_path_stale() {
    let (shard, table) = (ShardId(1), table());
    for (path, led_here) in [(RequestPath::Local(0), true), (RequestPath::Dispatched, false)] {
        let mut p = Pipeline::<()>::default();
        p.sent(shard, path, false);
        for leader in [None, Some(HERE), Some(NodeId(2))] {
            table.shards[&shard].set_leader(leader, 1, Mono(0));
            let strands = (leader == Some(HERE)) != led_here;
            assert_eq!(p.has_stale_path(&table, HERE), strands, "{path:?}, then {leader:?} leads");
        }
        answered(&mut p.paths, shard);
        assert!(!p.has_stale_path(&table, HERE), "nothing is in flight");
    }
}
