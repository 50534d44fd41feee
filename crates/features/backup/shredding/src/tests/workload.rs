//! Random writes of every type. Each name, member and value holds its subject's name.

use super::shard::{SESSION_SALT, Shard};
use command::Coordinate;
use etcd::etcdserverpb::{DeleteRangeRequest, LeaseGrantRequest, PutRequest};
use stdx::Rng;

/// What follows a prefix in the keys that are written.
pub const SUFFIXES: [&str; 7] = ["string", "list", "set", "zset", "hash", "stream", "other"];

pub fn below(rng: &mut Rng, bound: usize) -> usize {
    (rng.next_u64() % bound as u64) as usize
}

/// One entry that changes keys with a prefix.
pub fn write(shard: &mut Shard, rng: &mut Rng, prefix: &str, subject: &str) {
    if shard.is_etcd() {
        shard.coordinate(&etcd_requests(rng, prefix, subject));
    } else if below(rng, 8) == 0 {
        shard.collect(1 + below(rng, 20));
    } else {
        shard.run(&Vec::from_iter((0..=below(rng, 3)).map(|_| command(rng, prefix, subject))).join(";"));
    }
}

fn command(rng: &mut Rng, p: &str, subject: &str) -> String {
    let member = |number: usize| format!("{subject}:{number:0150}");
    // Ten members make a collection spill into Sub records.
    let (count, n, any) = ([1, 10][below(rng, 2)], below(rng, 10), SUFFIXES[below(rng, SUFFIXES.len())]);
    let many =
        |before: &str, after: &str| String::from_iter((0..count).map(|n| format!(" {before} {} {after}", member(n))));
    let (one, other) = (member(n), member(below(rng, 1_000)));
    match below(rng, 20) {
        0 => format!("SET {p}string {}", other.repeat(if n < 5 { 1 } else { 60 })),
        1 => format!("SETRANGE {p}string {} {other}", n * 2_000),
        2 => format!("RPUSH {p}list {}", many("", "")),
        3 => format!("LSET {p}list {n} {other}"),
        4 => format!("LTRIM {p}list {n} -1"),
        5 => format!("SADD {p}set {}", many("", "")),
        6 => format!("SREM {p}set {one}"),
        7 | 8 => format!("ZADD {p}zset {}", many(&n.to_string(), "")),
        9 | 10 => format!("HSET {p}hash {}", many("", &other)),
        11 => format!("HEXPIRE {p}hash {} FIELDS 1 {one}", 100 + n),
        12 => format!("XADD {p}stream MAXLEN 4 * {one} {other}; XGROUP CREATE {p}stream {subject}: 0"),
        13 => format!("XREADGROUP GROUP {subject}: {one} STREAMS {p}stream >"),
        14 => format!("XGROUP DESTROY {p}stream {subject}:"),
        15 => format!("EXPIRE {p}{any} {}", 100 + n),
        16 => format!("RENAME {p}{any} {p}other"),
        17 => format!("COPY {p}{any} {p}other REPLACE"),
        _ => format!("DEL {p}{any}"),
    }
}

fn etcd_requests(rng: &mut Rng, prefix: &str, subject: &str) -> Vec<Coordinate> {
    let put = |key: String, value: &str, lease| {
        Coordinate::Put(PutRequest { key: key.into(), value: value.to_owned().into(), lease, ..PutRequest::default() })
    };
    let delete = |key: String| Coordinate::DeleteRange(DeleteRangeRequest { key: key.into(), ..Default::default() });
    let key = format!("{prefix}{}", SUFFIXES[below(rng, SUFFIXES.len())]);
    // The longer value lies in a Former record.
    let (value, serial) = (format!("{subject}:{}", below(rng, 100)).repeat([1, 60][below(rng, 2)]), below(rng, 3));
    let [record, data] = sessions::prefixes_of_user(SESSION_SALT, subject).map(|user| format!("{user}{serial:012x}"));
    // Fields 2 and 3 of a session's record: the user, and a label, which protobuf lets repeat.
    let field = |tag: char, text: &str| format!("{tag}{}{text}", char::from(text.len() as u8));
    let session = field('\x12', subject) + &field('\x1a', &format!("{subject}:")).repeat([1, 60][below(rng, 2)]);
    match below(rng, 7) {
        0 => vec![delete(key)],
        1 => vec![Coordinate::LeaseGrant(LeaseGrantRequest { ttl: 100, id: 7 }), put(key, &value, 7)],
        2 => vec![put(data, &value, 0), put(record, &session, 0)],
        3 => vec![delete(record), delete(data)],
        _ => vec![put(key, &value, 0)],
    }
}
