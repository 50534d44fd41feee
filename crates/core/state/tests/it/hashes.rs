//! The order of fields in hashes that are too large for their META record.

use crate::support::{Pace, Shard, command, integrity};
use command::Reply;
use state::Layout;
use state::records::Kind;

fn run(shard: &mut Shard, line: &str) -> Reply {
    shard.run(&command(&Vec::from_iter(line.split(' '))).unwrap())
}

fn names(numbers: impl IntoIterator<Item = usize>) -> Reply {
    Reply::Array(numbers.into_iter().map(|n| Reply::bulk(format!("field{n}").as_bytes())).collect())
}

fn filled(extended_formats: bool, fields: usize) -> Shard {
    let mut shard = Shard::new(Layout::Colocated, Pace { group: 1, lag: 1 }, 1);
    shard.env.formats = if extended_formats { state::Formats::Extended } else { state::Formats::LargeValues };
    for n in 0..fields {
        run(&mut shard, &format!("HSET h field{n} twenty-bytes-of-text"));
    }
    shard
}

#[test]
fn fields_keep_their_order_up_to_the_size_of_a_listpack() {
    let mut shard = filled(true, 512);
    run(&mut shard, "HSET h field7 other");
    assert_eq!(shard.last_batch().unwrap().ops.len(), 1, "a new value rewrites one record");
    for line in ["HEXPIRE h 100 FIELDS 1 field9", "HDEL h field0", "HSET h field0 again", "COPY h copy"] {
        run(&mut shard, line);
    }
    let Reply::Bulk(payload) = run(&mut shard, "DUMP h") else { panic!("DUMP answers a payload") };
    shard.run(&command(&[&b"RESTORE"[..], b"restored", b"0", &payload[..]]).unwrap());
    for key in ["h", "copy", "restored"] {
        assert_eq!(run(&mut shard, &format!("HKEYS {key}")), names((1..512).chain([0])), "{key}");
    }
    run(&mut shard, "HSET h field512 v field7 last");
    assert_eq!(
        run(&mut shard, "HMGET h field7 field0"),
        Reply::Array(vec![Reply::bulk(b"last"), Reply::bulk(b"again")])
    );
    shard.settle();
    integrity::check(&shard.base, Layout::Colocated);
}

#[test]
fn a_hash_from_before_cluster_version_25_gets_no_ordinals() {
    let mut shard = filled(false, 60);
    shard.env.formats = state::Formats::Extended;
    run(&mut shard, "HSET h field60 v");
    shard.settle();
    let flags = shard.base.0.iter().filter(|(key, _)| key[0] == Kind::Sub as u8).map(|(_, value)| value[0]);
    assert_eq!(Vec::from_iter(flags), [0; 61]);
    assert!(matches!(run(&mut shard, "HKEYS h"), Reply::Array(fields) if fields.len() == 61));
}

#[test]
fn a_scan_returns_a_collection_whole_exactly_while_it_is_a_listpack() {
    for (add, scan, before, after, limit) in
        [("HSET", "HSCAN", "", " value", 512), ("SADD", "SSCAN", "", "", 128), ("ZADD", "ZSCAN", "1 ", "", 128)]
    {
        let mut shard = filled(true, 0);
        for n in 1..=limit + 1 {
            run(&mut shard, &format!("{add} c {before}member-with-a-name-of-forty-bytes-{n:06}{after}"));
            let Reply::Array(page) = run(&mut shard, &format!("{scan} c 0")) else { panic!("{scan} fails") };
            let is_listpack = run(&mut shard, "OBJECT ENCODING c") == Reply::bulk(b"listpack");
            assert_eq!((page[0] == Reply::bulk(b"0"), is_listpack), (n <= limit, n <= limit), "{scan} of {n}");
        }
    }
}
