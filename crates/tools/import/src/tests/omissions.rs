//! What a live source withholds is named, and leaves the import incomplete.

use super::server::Server;
use super::{Contents, b, import, ordinary, serve};
use crate::Report;
use bytes::Bytes;
use command::Reply;
use state::rdb::encode_functions;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

const LIBRARY: &str = "#!lua name=lib\nredis.register_function('f', function() return 1 end)";

/// Imports from an empty source that has other answers to some commands.
fn import_from(answer: impl Fn(&str, &[Bytes]) -> Option<Reply> + Send + Sync + 'static) -> Report {
    let source =
        serve(move |name, words| answer(name, words).or_else(|| Some(ordinary(&Contents::default(), name, words))));
    import(&source, Server::new(Duration::ZERO).address())
}

#[test]
fn function_libraries_that_are_denied_are_named() {
    for (version, denial, is_complete) in [
        ("7.2.4", "NOPERM this user has no permissions to run the 'function|dump' command", false),
        // The command was renamed.
        ("7.2.4", "ERR unknown command 'FUNCTION'", false),
        ("6.2.0", "ERR unknown command 'FUNCTION'", true),
    ] {
        let report = import_from(move |name, _| match name {
            "INFO" => Some(Reply::bulk(format!("redis_version:{version}\r\n").as_bytes())),
            "FUNCTION" => Some(Reply::error(denial)),
            _ => None,
        });
        assert_eq!((report.is_complete(), report.render().contains(denial)), (is_complete, !is_complete), "{version}");
    }
}

#[test]
fn function_libraries_are_listed_when_they_cannot_be_dumped() {
    let report = import_from(|name, words| match name {
        "FUNCTION" if words[0] == "DUMP" => Some(Reply::error("NOPERM no")),
        "FUNCTION" => {
            Some(Reply::Array(vec![Reply::Array(vec![Reply::bulk(b"library_code"), Reply::Bulk(b(LIBRARY))])]))
        }
        _ => None,
    });
    assert_eq!((report.libraries, report.is_complete()), (1, true));
}

#[test]
fn every_master_of_a_cluster_is_asked_for_its_libraries() {
    let master = |code: String| {
        serve(move |name, words| match name {
            "FUNCTION" => Some(Reply::Bulk(encode_functions(&[b(&code)]).into())),
            _ => Some(ordinary(&Contents::default(), name, words)),
        })
    };
    let codes =
        [LIBRARY.to_owned(), LIBRARY.replace("=lib", "=other").replace("'f'", "'g'"), LIBRARY.replace('1', "2")];
    let table = codes.map(|code| format!("id {}@1 master - 0 0 1 connected 0-1\n", master(code))).concat();
    let report = import_from(move |name, _| match name {
        "INFO" => Some(Reply::bulk(b"cluster_enabled:1\r\n")),
        "CLUSTER" => Some(Reply::bulk(table.as_bytes())),
        _ => None,
    });
    assert_eq!((report.libraries, report.is_complete()), (2, false));
    assert!(report.render().contains("the library `#!lua name=lib` of"), "{}", report.render());
}

#[test]
fn a_large_hash_is_named_when_the_expiry_of_its_fields_is_denied() {
    let source = Server::new(Duration::ZERO);
    (0..500).for_each(|n| drop(source.run(&format!("HSET hash {n} {n:0100}"))));
    let report = import_from(move |name, words| match name {
        "HPEXPIRETIME" => Some(Reply::error("NOPERM no")),
        "CONFIG" => None,
        _ => Some(source.answer(name, words)),
    });
    assert_eq!(report.not_moved["NOPERM no"].named, ["0: hash"]);
}

#[test]
fn a_source_that_lists_no_databases_is_scanned() {
    let source = Server::new(Duration::ZERO);
    source.run("SET k v");
    let report = import_from(move |name, words| match name {
        "INFO" | "CONFIG" => None,
        _ => Some(source.answer(name, words)),
    });
    assert_eq!((report.keys, report.is_complete()), (1, true));
}

#[test]
fn comparisons_that_never_agree_leave_the_import_incomplete() {
    // More keys than are tracked change before every comparison, and then hold still.
    let (ours, theirs, scans) = (Contents::default(), Contents::default(), AtomicUsize::new(0));
    let source = serve(move |name, words| {
        if name == "SCAN" {
            let value = b(&scans.fetch_add(1, Relaxed).to_string());
            ours.lock().unwrap().extend((0..100).map(|n| (b(&format!("key {n}")), value.clone())));
        }
        Some(ordinary(&ours, name, words))
    });
    let report = import(&source, serve(move |name, words| Some(ordinary(&theirs, name, words))));
    assert!(!report.is_complete() && report.render().contains("too many to track"), "{}", report.render());
}

#[test]
fn users_are_named_as_text_and_leave_the_import_complete() {
    let users = || Reply::Array(vec![Reply::bulk(b"default"), Reply::bulk(b"ann\x1b[2J")]);
    let report = import_from(move |name, _| (name == "ACL").then(users));
    assert!(report.is_complete() && report.render().contains("ACL SETUSER: ann\\u{1b}[2J\n"), "{}", report.render());
}
