//! Commands that are sent ahead are answered, however large the replies before them are.

use crate::harness::{Cluster, eventually, show};
use command::Reply;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

#[test]
fn a_command_behind_a_wait_with_a_large_answer_is_answered() {
    let cluster = Cluster::start(1, &[]);
    let (mut reader, mut writer) = (cluster.client(0), cluster.client(0));
    for kib in [64, 300, 1024] {
        reader.send("BLPOP q 0\nPING");
        eventually("it waits", || writer.say("INFO clients").contains("blocked_clients:1"));
        assert_eq!(writer.say(&format!("RPUSH q {}", "x".repeat(kib * 1024))), ":1");
        assert!(reader.next().is_some());
        assert_eq!(reader.next().map(|reply| show(&reply)).as_deref(), Some("+PONG"), "behind {kib} KiB");
    }
}

/// They would be more than a client may leave unread, though it reads all the while.
#[test]
fn long_answers_that_wait_for_a_write_do_not_pile_up() {
    let cluster = Cluster::start(1, &[("limits.client_output_buffer", "4MiB")]);
    let mut c = cluster.client(0);
    c.send(&format!("SET a 1\n{}", "COMMAND\n".repeat(60)));
    assert_eq!(std::iter::from_fn(|| c.next()).take(61).count(), 61);
}

/// Reads share the replica's lock. Any other command that took it again would deadlock with the write that is being applied.
#[test]
fn reads_between_other_commands_see_their_database_and_never_go_back() {
    const BETWEEN: [&str; 12] = [
        "PING",
        "DBSIZE",
        "KEYS n*",
        "SCAN 0",
        "RANDOMKEY",
        "INFO keyspace",
        "MEMORY USAGE n",
        "OBJECT ENCODING n",
        "EVAL_RO return(1) 1 n",
        "POLDER CONSISTENCY linearizable ONCE",
        "GET",
        "INCR n",
    ];
    let cluster = Cluster::start(1, &[]);
    let (mut reader, mut writer, is_done) = (cluster.client(0), cluster.client(0), AtomicBool::new(false));
    assert_eq!(["SELECT 1", "SET n 0", "SELECT 0", "SET n 1"].map(|line| reader.say(line)), ["+OK"; 4]);
    let mut read = || {
        let mut latest = 1;
        for between in BETWEEN.repeat(20) {
            reader.send(&format!("{}{between}\nGET n\nSELECT 1\nGET n\nSELECT 0", "GET n\n".repeat(40)));
            let replies = Vec::from_iter((0..45).map(|_| reader.next().unwrap()));
            let number = |at: usize| match &replies[at] {
                Reply::Bulk(digits) => String::from_utf8_lossy(digits).parse::<u64>().unwrap(),
                other => panic!("{other:?} beside {between}"),
            };
            for value in (0..40).chain([41]).map(number) {
                assert!(value >= std::mem::replace(&mut latest, value), "beside {between}");
            }
            assert!(between != "INCR n" || number(41) > number(39), "a connection reads its own write");
            assert_eq!(number(43), 0, "database 1");
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Relaxed) {
                assert!(writer.say("INCR n").starts_with(':'));
            }
        });
        let outcome = scope.spawn(&mut read).join();
        is_done.store(true, Relaxed);
        outcome.unwrap();
    });
}
