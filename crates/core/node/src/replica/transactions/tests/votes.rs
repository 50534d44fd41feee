//! What a transaction logs at each of its shards.

use super::grown::{Leader, Namespace, TICK_MS};
use command::Reply;

fn indexes(namespace: &Namespace) -> Vec<u64> {
    namespace.leaders.iter().map(|leader| leader.bench.state.applied.index).collect()
}

/// The entries that each shard logs for a command at the first shard.
fn entries(namespace: &mut Namespace, line: &str) -> Vec<u64> {
    let before = indexes(namespace);
    namespace.send(0, line);
    namespace.pass(30 * TICK_MS);
    indexes(namespace).iter().zip(before).map(|(after, before)| after - before).collect()
}

fn is_locked(leader: &Leader) -> bool {
    !leader.bench.proposer.overlay.locks.is_empty()
}

#[test]
fn a_shard_that_is_only_read_logs_nothing_unless_the_coordinator_writes() {
    let namespace = &mut Namespace::new();
    namespace.leaders[1].bench.execute("SET c v");
    assert_eq!(entries(namespace, "COPY c a"), [2, 0, 2]);
    assert_eq!(entries(namespace, "COPY c b"), [2, 2, 0]);
    assert_eq!(namespace.call(0, "EXISTS a b", 200), Reply::Integer(2));
}

#[test]
fn a_shard_that_is_only_read_keeps_its_locks_until_the_changes_are_prepared() {
    let namespace = &mut Namespace::new();
    namespace.leaders[1].bench.execute("SET c v");
    namespace.send(0, "COPY c a");
    namespace.pass(2 * TICK_MS);
    while !namespace.leaders[2].has_records() {
        assert!(is_locked(&namespace.leaders[1]));
        namespace.tick();
    }
    assert!(is_locked(&namespace.leaders[1]));
}

#[test]
fn a_transaction_starts_over_if_a_shard_that_it_has_read_loses_its_locks() {
    let namespace = &mut Namespace::new();
    namespace.leaders[1].bench.execute("SET c old");
    let client = namespace.send(0, "COPY c a");
    while !namespace.leaders[2].has_records() {
        namespace.tick();
    }
    let Leader { bench, transactions, .. } = &mut namespace.leaders[1];
    transactions.drop_grants(None, &mut bench.proposer);
    bench.execute("SET c new");
    assert_eq!(namespace.reply(client, 800), Reply::Integer(1));
    assert_eq!(namespace.call(0, "GET a", 400), Reply::bulk(b"new"));
}

#[test]
fn a_pop_logs_at_two_shards_and_blocks_without_a_vote() {
    let namespace = &mut Namespace::new();
    namespace.leaders[2].bench.execute("RPUSH a job");
    assert_eq!(entries(namespace, "BRPOP b c a 0"), [2, 0, 2]);

    let votes = namespace.leaders[1].report().messages;
    assert_eq!(entries(namespace, "BRPOP b c a 0"), [0, 0, 0]);
    assert_eq!(namespace.leaders[1].report().messages - votes, 2, "the grant, and the wake for the first renewal");
    assert_eq!(namespace.leaders[0].bench.proposer.blocked.keys().count(), 3);
    assert!(!namespace.leaders.iter().any(is_locked));
}
