//! Which blocked commands a change of another shard's key wakes, and in which order.

use super::grown::{Leader, Namespace, TICK_MS};
use crate::replica::Queue;
use command::Reply;

/// Sends a command, and waits until it has blocked.
fn block(namespace: &mut Namespace, at: usize, line: &str) -> u64 {
    let client = namespace.send(at, line);
    namespace.pass(4 * TICK_MS);
    client
}

fn popped(key: &str, element: &str) -> Reply {
    Reply::Array(vec![Reply::bulk(key.as_bytes()), Reply::bulk(element.as_bytes())])
}

fn requests(namespace: &Namespace) -> u64 {
    namespace.leaders.iter().map(|leader| leader.report().requests).sum()
}

#[test]
fn waiters_of_different_shards_are_served_in_order_of_arrival() {
    let (lines, elements) = (["BLPOP b c 0", "", "BLPOP a c 0"], ["0", "1", "2", "3", "4"]);
    for is_burst in [false, true] {
        let namespace = &mut Namespace::new();
        let clients = [2, 2, 0, 2, 0].map(|at| block(namespace, at, lines[at]));
        if is_burst {
            namespace.leaders[1].bench.execute("RPUSH c 0 1 2 3 4");
        }
        for (client, element) in clients.into_iter().zip(elements) {
            if !is_burst {
                namespace.send(1, &format!("RPUSH c {element}"));
            }
            assert_eq!(namespace.reply(client, 600), popped("c", element));
        }
    }
}

#[test]
fn a_job_runs_one_waiter_which_locks_no_later_key() {
    let namespace = &mut Namespace::new();
    let clients = [0; 5].map(|at| block(namespace, at, "BLPOP b c a 0"));
    assert_eq!(requests(namespace), 1, "the others repeat the first");
    let messages = namespace.leaders[2].report().messages;
    namespace.leaders[1].bench.execute("RPUSH c job");
    assert_eq!(namespace.reply(clients[0], 300), popped("c", "job"));
    namespace.pass(100);
    assert_eq!((requests(namespace), namespace.leaders[2].report().messages), (2, messages));
}

#[test]
fn a_later_command_does_not_take_a_waiters_element() {
    for (at, line, reply) in [(1, "LPOP c", Reply::Null), (2, "LMPOP 2 a c LEFT", Reply::NullArray)] {
        let namespace = &mut Namespace::new();
        let waiter = block(namespace, 0, "BLPOP b c 0");
        namespace.leaders[1].bench.execute("RPUSH c job");
        if at == 1 {
            namespace.tick();
        }
        let later = namespace.send(at, line);
        assert_eq!(namespace.reply(waiter, 300), popped("c", "job"));
        assert_eq!(namespace.reply(later, 300), reply);
    }
}

#[test]
fn a_deferred_command_frees_the_keys_and_the_coordinator_of_the_waiter() {
    let namespace = &mut Namespace::new();
    let waiter = block(namespace, 0, "BLPOP b c 0");
    namespace.leaders[1].bench.execute("RPUSH c job");
    let later = namespace.send(0, "DEL b c");
    assert_eq!(namespace.reply(waiter, 180), popped("c", "job"));
    assert_eq!(namespace.reply(later, 300), Reply::Integer(0));
}

#[test]
fn a_pop_from_an_earlier_key_leaves_the_element_to_the_next_waiter() {
    let namespace = &mut Namespace::new();
    let [first, second] = ["BLPOP b c a 0", "BLPOP b a 0"].map(|line| block(namespace, 0, line));
    namespace.leaders[2].bench.execute("RPUSH a low");
    namespace.tick();
    namespace.leaders[1].bench.execute("RPUSH c high");
    assert_eq!(namespace.reply(first, 300), popped("c", "high"));
    assert_eq!(namespace.reply(second, 300), popped("a", "low"));
}

#[test]
fn a_push_after_a_value_of_another_type_wakes_at_once() {
    let namespace = &mut Namespace::new();
    let waiter = block(namespace, 0, "BLPOP b c 0");
    namespace.leaders[1].bench.execute("SET c text");
    namespace.pass(3 * TICK_MS);
    assert!(namespace.call(0, "BLPOP b c 0", 200).is_error());
    namespace.leaders[1].bench.execute("DEL c");
    namespace.leaders[1].bench.execute("RPUSH c job");
    assert_eq!(namespace.reply(waiter, 200), popped("c", "job"));
}

#[test]
fn a_lost_wake_ends_its_turn_and_is_repeated() {
    let namespace = &mut Namespace::new();
    let waiter = block(namespace, 0, "BLPOP b c 0");
    namespace.leaders[1].bench.execute("RPUSH c job");
    namespace.tick();
    namespace.leaders[0].transactions.mail.inbox.clear();
    let writer = namespace.send(1, "RPUSH c more");
    namespace.pass(100);
    assert_eq!(namespace.leaders[1].report().lock_waits, 1);
    assert_eq!(namespace.reply(writer, 200), Reply::Integer(2));
    assert_eq!(namespace.reply(waiter, 1_300), popped("c", "job"));
}

#[test]
fn waiters_that_need_a_dead_shard_hold_nobody_back() {
    let namespace = &mut Namespace::new();
    let [_, _, waiter] = ["BLPOP b a c 0", "BLPOP b a c 0", "BLPOP b c 0"].map(|line| block(namespace, 0, line));
    namespace.set_dead(2, true);
    namespace.pass(200);
    namespace.leaders[1].bench.execute("RPUSH c job");
    assert_eq!(namespace.reply(waiter, 180), popped("c", "job"));
}

#[test]
fn a_wake_that_overtakes_a_grant_is_kept() {
    let namespace = &mut Namespace::new();
    namespace.send(0, "BLPOP b c 0");
    namespace.pass(2 * TICK_MS);
    let granted = std::mem::take(&mut namespace.leaders[0].transactions.mail.inbox);
    let Leader { bench, transactions, .. } = &mut namespace.leaders[1];
    transactions.drop_grants(None, &mut bench.proposer);
    bench.execute("RPUSH c job");
    namespace.pass(3 * TICK_MS);

    let Leader { bench, transactions, .. } = &mut namespace.leaders[0];
    transactions.mail.inbox = granted;
    while super::step(bench, transactions, &mut Queue::default()) {}
    assert_eq!(bench.proposer.blocked.awaited.next_touched(), Some((0, "c".into())));
}
