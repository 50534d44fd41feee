//! Databases above 15, on a leader whose setting `databases` need not be that of the client's node.

use crate::support::{Pace, Shard, command, integrity, text};
use state::{DataStats, ExpiryCount, Layout};

fn shard() -> Shard {
    Shard::new(Layout::Colocated, Pace { group: 2, lag: 1 }, 1)
}

fn run(shard: &mut Shard, db: u16, line: &str) -> String {
    shard.env.db = db;
    text::show(&shard.run(&command(&text::words(line)).unwrap()))
}

/// The databases that `INFO keyspace` lists.
fn listed(shard: &mut Shard) -> Vec<u16> {
    shard.settle();
    integrity::check(&shard.base, Layout::Colocated);
    let stats = DataStats::read(&shard.base, &shard.directory, shard.env, Some(&ExpiryCount::default())).unwrap();
    stats.databases.iter().map(|database| database.db).collect()
}

#[test]
fn arguments_name_the_databases_of_the_setting() {
    let mut shard = shard();
    run(&mut shard, 0, "MSET a 1 b 2");
    for line in ["MOVE a 30", "COPY b c DB 63", "SWAPDB 0 40"] {
        shard.env.databases = 16;
        assert_eq!(run(&mut shard, 0, line), "!ERR DB index is out of range");
        shard.env.databases = 64;
        assert!(["1", "OK"].contains(&run(&mut shard, 0, line).as_str()), "{line}");
    }
    assert_eq!(listed(&mut shard), [30, 40, 63]);
    shard.failover();
    assert_eq!(listed(&mut shard), [30, 40, 63]);
    assert_eq!(run(&mut shard, 40, "GET b"), "\"2\"");
}

#[test]
fn keys_beyond_the_leaders_setting_expire_and_are_flushed() {
    let mut shard = shard();
    run(&mut shard, 20, "SET k v");
    run(&mut shard, 255, "SET k v PX 10");
    shard.failover();
    assert_eq!(listed(&mut shard), [20, 255]);
    shard.env.now_ms += 20;
    shard.expire(10);
    assert_eq!(listed(&mut shard), [20]);
    assert_eq!(run(&mut shard, 0, "FLUSHALL"), "OK");
    assert!(listed(&mut shard).is_empty());
}

#[test]
fn a_database_is_listed_again_after_its_first_write_was_undone() {
    let mut shard = shard();
    assert!(run(&mut shard, 30, "EVAL \"redis.call('set', 'k', 1) while true do end\" 0").starts_with("!ERR"));
    run(&mut shard, 30, "SET k v");
    shard.failover();
    assert_eq!(listed(&mut shard), [30]);
}
