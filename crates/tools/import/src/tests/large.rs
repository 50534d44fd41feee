//! Large keys that change: what the target holds afterwards, what that costs, and what is said meanwhile.

use super::server::Server;
use super::{b, options, serve};
use crate::checkpoint::{Checkpoints, Place, Scan};
use crate::compare::is_same_value;
use crate::origin::{Node, Origin};
use crate::{Address, Content, Control, Item, Options, Report, copy};
use bytes::Bytes;
use command::Reply;
use state::rdb::Value;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

/// Of each large key: many parts.
const ELEMENTS: usize = 2000;

/// How long anything may take.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Fills a key with `e0`, `e1` and so on.
fn fill(server: &Server, kind: &str, key: &str) {
    let elements = || (0..ELEMENTS).map(|n| b(&format!("e{n}")));
    let numbered = || elements().enumerate().map(|(n, element)| (b(&n.to_string()), element));
    let (name, words): (_, Vec<Bytes>) = match kind {
        "list" => ("RPUSH", elements().collect()),
        "set" => ("SADD", elements().collect()),
        "hash" => ("HSET", numbered().flat_map(|(n, element)| [element, n]).collect()),
        "zset" => ("ZADD", numbered().flat_map(|(n, element)| [n, element]).collect()),
        "string" => ("SET", vec![elements().collect::<Vec<_>>().concat().into(), b("KEEPTTL")]),
        _ => {
            (1..=ELEMENTS).for_each(|n| drop(server.run(&format!("XADD {key} {n}-0 field e{n}"))));
            return;
        }
    };
    let reply = server.ask(&[vec![b(name), b(key)], words].concat());
    assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
}

fn keys(server: &Server) -> Vec<Bytes> {
    let Reply::Array(keys) = server.run("KEYS *") else { panic!("KEYS answers keys") };
    let mut keys: Vec<Bytes> =
        keys.into_iter().filter_map(|key| if let Reply::Bulk(key) = key { Some(key) } else { None }).collect();
    keys.sort();
    keys
}

fn assert_same(a: &Server, b_: &Server) {
    assert_eq!(keys(a), keys(b_));
    for key in keys(a) {
        let [ours, theirs] = [a, b_].map(|server| server.ask(&[b("DUMP"), key.clone()]));
        let (Reply::Bulk(ours), Reply::Bulk(theirs)) = (ours, theirs) else { panic!("{key:?} is gone") };
        assert!(is_same_value(&ours, &theirs), "{key:?}");
        let [ours, theirs] = [a, b_].map(|server| server.ask(&[b("PEXPIRETIME"), key.clone()]));
        assert_eq!(ours, theirs, "{key:?}");
    }
}

/// Types, what is done to a full key before it is imported, and what afterwards.
type Changes = [(&'static str, &'static str, &'static str)];

/// They cost about as much as they change.
const SLIGHT: &Changes = &[
    ("list", "", "LPOP K 70"),
    ("list", "", "RPOP K 70"),
    ("list", "", "LPUSH K new newer"),
    ("list", "", "RPUSH K new newer"),
    ("list", "", "LPOP K 3; RPUSH K new; LPUSH K newer"),
    ("list", "", "LSET K 0 new"),
    ("list", "", "LSET K 1000 new"),
    ("list", "", "LTRIM K 0 1499"),
    ("set", "", "SREM K e7; SADD K new"),
    ("hash", "", "HDEL K e7 e1700; HSET K e8 new newer 1"),
    ("hash", "", "HPEXPIREAT K 9999999999999 FIELDS 1 e7"),
    ("hash", "HPEXPIREAT K 9999999999999 FIELDS 1 e7", "HPERSIST K FIELDS 1 e7"),
    ("hash", "", "PEXPIREAT K 9999999999999"),
    ("zset", "PEXPIREAT K 9999999999999", "PERSIST K"),
    ("zset", "", "ZINCRBY K 1 e7; ZREM K e8; ZADD K -inf new"),
    ("stream", "", "XADD K 9999-0 field new"),
    ("stream", "", "XDEL K 7-0 1700-0"),
    ("stream", "", "XTRIM K MAXLEN 1500"),
    ("stream", "XGROUP CREATE K old 0", "XGROUP DESTROY K old; XGROUP CREATE K new 5-0"),
];

/// They cost more: a part of the value, or all of it.
const GREAT: &Changes = &[
    ("list", "", "LREM K 1 e700"),
    ("list", "", "LINSERT K BEFORE e700 new"),
    ("list", "", "LTRIM K 1900 -1; FILL list"),
    ("string", "", "APPEND K more"),
    ("hash", "", "DEL K; FILL list"),
    ("list", "", "DEL K; FILL stream"),
    ("stream", "XDEL K 7-0", "DEL K; FILL stream"),
    ("stream", "XADD K 9999-0 field old", "DEL K; FILL stream"),
];

fn change(server: &Server, key: &str, lines: &str) {
    for line in lines.split("; ").filter(|line| !line.is_empty()) {
        match line.strip_prefix("FILL ") {
            Some(kind) => fill(server, kind, key),
            None => {
                let reply = server.run(&line.replace(" K", &format!(" {key}")));
                assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply:?}");
            }
        }
    }
}

/// Imports keys, changes them, and imports them again over what is there; bytes written by the second import.
fn bytes_written_again(changes: &Changes) -> u64 {
    let (source, target) = (Server::new(Duration::ZERO), Server::new(Duration::ZERO));
    let folder = tempfile::tempdir().unwrap();
    let options = Options { replace: true, ..options(target.address(), &folder) };
    let import = || copy(&source.address(), &options, &Control::new(None)).unwrap();
    let named = || changes.iter().enumerate().map(|(n, change)| (format!("{}:{n}", change.0), change));
    for (key, (kind, first, _)) in named() {
        fill(&source, kind, &key);
        change(&source, &key, first);
    }
    import();
    assert_same(&source, &target);
    named().for_each(|(key, (.., then))| change(&source, &key, then));
    let report = import();
    assert!(report.is_complete(), "{}", report.render());
    assert_same(&source, &target);
    report.bytes
}

#[test]
fn a_slight_change_of_a_large_key_writes_little() {
    let bytes = bytes_written_again(SLIGHT);
    assert!(bytes < 5000, "{bytes} bytes for {} changes; a single key has more", SLIGHT.len());
}

#[test]
fn whatever_has_become_of_a_large_key_arrives() {
    bytes_written_again(GREAT);
}

/// Elements leave its head and join its end with every page that is read: none is missing in between.
#[test]
fn a_list_that_moves_is_read_without_gaps() {
    let server = Server::new(Duration::ZERO);
    fill(&server, "list", "list");
    let joined = AtomicUsize::new(ELEMENTS);
    let source = serve(move |name, words| {
        let reply = server.answer(name, words);
        if name == "LRANGE" {
            server.run("LPOP list 3");
            (0..3).for_each(|_| drop(server.run(&format!("RPUSH list e{}", joined.fetch_add(1, Relaxed)))));
        }
        Some(reply)
    });
    let control = Control::new(None);
    let nodes = Node::discover(&source, &control).unwrap();
    let mut read = Vec::new();
    let take = &mut |items: Vec<Item>| {
        for item in items {
            if let Content::Part(Value::List(part), _) = item.content {
                read.extend(part);
            }
        }
        Ok(())
    };
    assert!(Origin::new(&nodes[0], &control).read(0, &[b("list")], take).unwrap().is_empty());
    assert!(read.len() > ELEMENTS, "{}", read.len());
    let expected: Vec<_> = (0..read.len()).map(|n| b(&format!("e{n}"))).collect();
    assert_eq!(read, expected);
}

fn soon(is_true: impl Fn() -> bool) -> bool {
    let until = Instant::now() + WAIT_MAX;
    while !is_true() {
        if Instant::now() > until {
            return false;
        }
        thread::sleep(Duration::from_millis(5));
    }
    true
}

/// Follows a source until `then` has been done, which begins when the import says that it has caught up.
fn follow<T>(source: &Address, options: Options, then: impl FnOnce() -> T) -> (Option<T>, Report) {
    let (control, options) = (Control::new(None), Options { follow: true, ..options });
    thread::scope(|scope| {
        let import = scope.spawn(|| copy(source, &options, &control).unwrap());
        let is_following = soon(|| control.progress().phase.starts_with("following"));
        let done = is_following.then(then);
        control.stop();
        (done, import.join().unwrap())
    })
}

#[test]
fn a_source_whose_large_keys_change_all_the_time_is_caught_up_with() {
    // Reading the hash alone takes longer than a round that counts as short.
    let (source, target) = (Server::new(Duration::from_millis(20)), Server::new(Duration::ZERO));
    ["list", "set", "hash", "zset", "stream"].iter().for_each(|kind| fill(&source, kind, kind));
    let folder = tempfile::tempdir().unwrap();
    let (is_over, until) = (AtomicBool::new(false), Instant::now() + 3 * WAIT_MAX);
    let (arrived, report) = thread::scope(|scope| {
        let writing = scope.spawn(|| {
            for n in (0..).take_while(|_| !is_over.load(Relaxed) && Instant::now() < until) {
                let old = n * 7 % ELEMENTS;
                for line in [
                    format!("RPUSH list new{n}"),
                    "LPOP list".to_owned(),
                    format!("HSET hash e{old} new{n}"),
                    format!("HDEL hash e{}", n % ELEMENTS),
                    format!("SADD set new{n}"),
                    format!("SREM set e{old}"),
                    format!("ZINCRBY zset 1 e{old}"),
                    format!("ZREM zset e{}", n % ELEMENTS),
                    format!("XADD stream MAXLEN {ELEMENTS} * field new{n}"),
                ] {
                    source.run(&line);
                    thread::sleep(Duration::from_millis(1));
                }
            }
        });
        let then = || {
            source.run("HSET hash marker here");
            let arrived = soon(|| target.run("HGET hash marker") == Reply::bulk(b"here"));
            is_over.store(true, Relaxed);
            writing.join().unwrap();
            arrived
        };
        let followed = follow(&source.address(), options(target.address(), &folder), then);
        is_over.store(true, Relaxed);
        followed
    });
    assert_eq!(arrived, Some(true), "caught up, and a later change arrives");
    assert!(report.is_complete(), "{}", report.render());
    assert_same(&source, &target);
}

/// Nobody has heard what changed while it was interrupted.
#[test]
fn an_import_that_goes_on_has_caught_up_only_after_a_comparison() {
    let (source, target) = (Server::new(Duration::ZERO), Server::new(Duration::ZERO));
    source.run("SET key new");
    target.run("SET key old");
    let folder = tempfile::tempdir().unwrap();
    let options = options(target.address(), &folder);
    let address = source.address();
    let place = Place::Live { run_ids: vec!["one".to_owned()], scan: Scan { is_over: true, ..Scan::default() } };
    Checkpoints::new(address.to_string(), &options).save(place, Report::default()).unwrap();
    let (held, _) = follow(&address, options, || target.run("GET key"));
    assert_eq!(held, Some(Reply::bulk(b"new")));
}

#[test]
fn pending_ids_of_deleted_entries_are_dropped_with_a_note() {
    let (source, target) = (Server::new(Duration::ZERO), Server::new(Duration::ZERO));
    fill(&source, "stream", "s");
    for line in ["XGROUP CREATE s g 0", "XREADGROUP GROUP g c COUNT 6 STREAMS s >", "XTRIM s MINID 3", "XDEL s 5"] {
        source.run(line);
    }
    let report = super::import(&source.address(), target.address());
    assert!(report.is_complete(), "{}", report.render());
    assert!(report.remarks.contains(crate::groups::DELETED_PENDING_DROPPED));
    assert_eq!(source.run("XACK s g 1 2 5"), Reply::Integer(3));
    assert_same(&source, &target);
}
