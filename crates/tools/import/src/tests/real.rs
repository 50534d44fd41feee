//! A file that Redis 7.2 wrote: importing it leaves what the commands do that made it.

use super::options;
use super::server::Server;
use crate::file::{FileError, Found, Reader};
use crate::{Content, Control, Item, load};
use command::Reply;
use state::rdb::{Value, decode};
use std::collections::BTreeSet;
use std::time::Duration;

const FILE: &[u8] = include_bytes!("redis-7.2.rdb");
const COMMANDS: &str = include_str!("redis-7.2.txt");

/// What a key holds and when it expires, without the times at which consumers of a stream did something.
fn held(server: &Server, key: &str) -> (Value, Reply) {
    let Reply::Bulk(payload) = server.run(&format!("DUMP {key}")) else { panic!("{key} is missing") };
    let mut value = decode(&payload).unwrap();
    match &mut value {
        Value::Set(members) => members.sort(),
        Value::Hash(pairs) => pairs.sort(),
        Value::Stream(stream) => {
            for consumer in stream.groups.iter_mut().flat_map(|group| &mut group.consumers) {
                (consumer.seen_ms, consumer.active_ms) = (0, consumer.active_ms.map(|_| 0));
                consumer.pending.iter_mut().for_each(|pending| pending.delivered_ms = 0);
            }
        }
        _ => {}
    }
    (value, server.run(&format!("PEXPIRETIME {key}")))
}

#[test]
fn every_key_is_what_its_commands_make() {
    let (imported, made) = (Server::new(Duration::ZERO), Server::new(Duration::ZERO));
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("dump.rdb");
    std::fs::write(&path, FILE).unwrap();
    let report = load(&path, &options(imported.address(), &folder), &Control::new(None)).unwrap();
    assert!(report.is_complete(), "{}", report.render());

    let mut keys = BTreeSet::new();
    for line in COMMANDS.lines().filter(|line| !line.starts_with('#')) {
        assert!(!matches!(made.run(line), Reply::Error(_)), "{line}");
        keys.extend(line.split(' ').find(|word| word.contains(':')));
    }
    assert_eq!(imported.run("DBSIZE"), Reply::Integer(keys.len() as i64));
    for key in keys {
        assert_eq!(held(&imported, key), held(&made, key), "{key}");
    }
}

#[test]
fn the_file_has_every_form_that_its_version_writes() {
    let (mut reader, mut forms) = (Reader::open(FILE).unwrap(), BTreeSet::new());
    let mut note = |found| {
        let Found::Item(Item { content: Content::Whole(payload, _), .. }) = found else { panic!("{found:?}") };
        forms.insert(payload[0]);
        Ok::<_, FileError>(())
    };
    while reader.record(&mut note).unwrap() {}
    // Strings; sets, hashes and sorted sets as tables; sets of integers; hashes, sorted sets, lists and sets as listpacks; streams.
    assert_eq!(Vec::from_iter(forms), [0, 2, 4, 5, 11, 16, 17, 18, 20, 21]);
}
