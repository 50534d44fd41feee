//! Imports between servers that hold strings in memory and do what a test wants: how a source or a target that fails at the wrong moment is
//! taken.

mod aof;
mod large;
mod later;
mod omissions;
mod real;
mod server;

use crate::client::Client;
use crate::origin::{Node, Origin};
use crate::report::Reason;
use crate::target::Target;
use crate::{Address, Content, Control, Error, Item, Options, Report, copy, load};
use bytes::{Bytes, BytesMut};
use command::Reply;
use protocol::resp::{ReplyDecoder, Version, encode};
use state::rdb::{Value, encode_functions};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::SystemTime;

/// DUMP payloads by key, in one database.
type Contents = Arc<Mutex<BTreeMap<Bytes, Bytes>>>;

/// Answers the commands of one connection; where there is no answer, it is closed.
type Answer = Box<dyn FnMut(&str, &[Bytes]) -> Vec<Reply> + Send>;

/// Answers commands until the process ends.
fn listen(connect: impl Fn() -> Answer + Send + 'static) -> Address {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = Address::parse(&listener.local_addr().unwrap().to_string()).unwrap();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let answer = connect();
            thread::spawn(move || converse(stream.unwrap(), answer));
        }
    });
    address
}

/// Answers all connections alike.
fn serve(answer: impl Fn(&str, &[Bytes]) -> Option<Reply> + Send + Sync + 'static) -> Address {
    let answer = Arc::new(answer);
    listen(move || {
        let answer = answer.clone();
        Box::new(move |name, words| answer(name, words).into_iter().collect())
    })
}

fn converse(mut stream: TcpStream, mut answer: Answer) {
    stream.set_nodelay(true).unwrap();
    let (mut decoder, mut buffer, mut chunk) = (ReplyDecoder::new(), BytesMut::new(), [0; 4096]);
    loop {
        // A request has the form of a reply.
        while let Some(request) = decoder.decode(&mut buffer).unwrap() {
            let Reply::Array(request) = request else { return };
            let words: Vec<Bytes> = request
                .into_iter()
                .map(|word| if let Reply::Bulk(word) = word { word } else { Bytes::new() })
                .collect();
            let replies = answer(&String::from_utf8_lossy(&words[0]), &words[1..]);
            let mut out = Vec::new();
            replies.iter().for_each(|reply| encode(reply, Version::V2, &mut out));
            if replies.is_empty() || stream.write_all(&out).is_err() {
                return;
            }
        }
        match stream.read(&mut chunk) {
            Ok(0) | Err(_) => return,
            Ok(n) => buffer.extend_from_slice(&chunk[..n]),
        }
    }
}

/// What a server with these contents answers.
fn ordinary(contents: &Contents, name: &str, words: &[Bytes]) -> Reply {
    let mut contents = contents.lock().unwrap();
    match name {
        "INFO" => {
            let keys = if contents.is_empty() { String::new() } else { format!("db0:keys={}\r\n", contents.len()) };
            Reply::bulk(format!("redis_version:7.2.4\r\nrun_id:one\r\n{keys}").as_bytes())
        }
        "SCAN" => {
            Reply::Array(vec![Reply::bulk(b"0"), Reply::Array(contents.keys().cloned().map(Reply::Bulk).collect())])
        }
        "DBSIZE" => Reply::Integer(contents.len() as i64),
        "MEMORY" => Reply::Integer(100),
        "EXISTS" => Reply::Integer(i64::from(contents.contains_key(&words[0]))),
        "DUMP" => contents.get(&words[0]).cloned().map_or(Reply::Null, Reply::Bulk),
        "PEXPIRETIME" => Reply::Integer(-1),
        "RESTORE" => {
            contents.insert(words[0].clone(), words[2].clone());
            Reply::OK
        }
        "DEL" => Reply::Integer(i64::from(contents.remove(&words[0]).is_some())),
        "PING" | "SELECT" => Reply::OK,
        "FUNCTION" => Reply::Bulk(encode_functions(&[]).into()),
        _ => Reply::error("ERR unknown command"),
    }
}

fn options(target: Address, folder: &tempfile::TempDir) -> Options {
    let state = folder.path().join("state.json");
    Options { target: vec![target], connections: 2, replace: false, follow: false, dry_run: false, state }
}

fn import(source: &Address, target: Address) -> Report {
    copy(source, &options(target, &tempfile::tempdir().unwrap()), &Control::new(None)).unwrap()
}

fn b(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

#[test]
fn all_that_differs_is_copied_however_much_it_is() {
    let (ours, theirs) = (Contents::default(), Contents::default());
    ours.lock().unwrap().extend((0..100).map(|n| (b(&format!("key {n}")), b("old"))));
    // Every key changes as soon as it was read, and nobody tells of it.
    let (changing, written) = (ours.clone(), theirs.clone());
    let source = serve(move |name, words| {
        let reply = ordinary(&changing, name, words);
        if name == "DUMP" {
            changing.lock().unwrap().insert(words[0].clone(), b("new"));
        }
        Some(reply)
    });
    let report = import(&source, serve(move |name, words| Some(ordinary(&written, name, words))));
    assert!(report.is_complete(), "{}", report.render());
    assert_eq!(*theirs.lock().unwrap(), *ours.lock().unwrap());
}

#[test]
fn a_database_that_is_filled_during_the_import_is_read() {
    let (ours, theirs) = (Contents::default(), Contents::default());
    let (filled, written) = (ours.clone(), theirs.clone());
    let source = serve(move |name, words| {
        // Asked for after the servers were looked at, and refused.
        if name == "CONFIG" {
            filled.lock().unwrap().insert(b("late"), b("value"));
        }
        Some(ordinary(&filled, name, words))
    });
    import(&source, serve(move |name, words| Some(ordinary(&written, name, words))));
    assert_eq!(theirs.lock().unwrap().len(), 1);
}

#[test]
fn a_library_that_is_refused_is_named_and_the_others_are_written() {
    let source = serve(|name, words| match name {
        "FUNCTION" => Some(Reply::Bulk(encode_functions(&[b("#!lua name=good\n"), b("#!lua name=bad\n")]).into())),
        _ => Some(ordinary(&Contents::default(), name, words)),
    });
    let target = serve(|name, words| match name {
        "FUNCTION" if words[1].windows(3).any(|three| three == b"bad") => Some(Reply::error("ERR it is bad")),
        "FUNCTION" => Some(Reply::OK),
        _ => Some(ordinary(&Contents::default(), name, words)),
    });
    let report = import(&source, target);
    assert_eq!((report.libraries, report.is_complete()), (1, false));
    assert_eq!(report.not_moved["ERR it is bad"].named, ["0: #!lua name=bad"]);
}

/// One that was started again without its data answers that nothing exists: then everything would be removed from the target.
#[test]
fn a_source_that_was_started_again_is_not_believed() {
    let starts = AtomicUsize::new(0);
    let source = serve(move |name, _| match name {
        "INFO" => Some(Reply::bulk(format!("run_id:{}\r\n", starts.load(Relaxed)).as_bytes())),
        "EXISTS" if starts.fetch_add(1, Relaxed) == 0 => None,
        "EXISTS" => Some(Reply::Integer(0)),
        _ => Some(Reply::OK),
    });
    let control = Control::new(None);
    let nodes = Node::discover(&source, &control).unwrap();
    let exist = Origin::new(&nodes[0], &control).exist(0, &[b("key")]);
    assert!(matches!(&exist, Err(Error::Server(_, why)) if why.contains("restarted")), "{exist:?}");
}

#[test]
fn what_a_source_does_not_let_us_ask_is_no_answer() {
    let source = serve(|name, words| {
        let key = words.last().map(|word| &word[..]).unwrap_or_default();
        Some(match name {
            "INFO" => Reply::bulk(b"redis_version:7.2.4\r\n"),
            "EXISTS" if key == b"elsewhere" => Reply::error("MOVED 1 other:6379"),
            "EXISTS" | "PEXPIRETIME" => Reply::error("NOPERM this user has no permissions"),
            "DUMP" => Reply::bulk(b"payload"),
            "MEMORY" => Reply::Integer(100),
            _ => Reply::OK,
        })
    });
    let control = Control::new(None);
    let nodes = Node::discover(&source, &control).unwrap();
    let mut origin = Origin::new(&nodes[0], &control);
    assert_eq!(origin.exist(0, &[b("elsewhere")]).unwrap(), [None]);
    assert!(origin.exist(0, &[b("key")]).is_err(), "whether it exists");
    assert!(origin.read(0, &[b("key")], &mut |_: Vec<Item>| Ok(())).is_err(), "when it expires");
    assert_eq!(origin.read(256, &[b("key")], &mut |_: Vec<Item>| Ok(())).unwrap(), [(256, b("key"), Reason::Database)]);
}

/// Its slot went to a server that joined later: the one that is read cannot say that it is gone.
#[test]
fn what_moved_to_another_server_is_not_removed() {
    let (ours, theirs) = (Contents::default(), Contents::default());
    ours.lock().unwrap().insert(b("key"), b("value"));
    let written = theirs.clone();
    let source = serve(move |name, words| {
        if name == "EXISTS" {
            return Some(Reply::error("MOVED 1 other:6379"));
        }
        let reply = ordinary(&ours, name, words);
        if name == "PEXPIRETIME" {
            ours.lock().unwrap().clear();
        }
        Some(reply)
    });
    let target = serve(move |name, words| Some(ordinary(&written, name, words)));
    let copied = copy(&source, &options(target, &tempfile::tempdir().unwrap()), &Control::new(None));
    assert!(matches!(copied, Err(Error::Server(..))), "{copied:?}");
    assert_eq!(theirs.lock().unwrap().len(), 1);
}

#[test]
fn keys_of_further_databases_are_named_and_the_others_are_moved() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("dump.rdb");
    fs::write(&path, b"REDIS0003\xfe\x10\x00\x01a\x01b\xfe\x00\x00\x01c\x01d\xff").unwrap();
    let options =
        Options { dry_run: true, target: Vec::new(), ..options(Address::parse("nobody:1").unwrap(), &folder) };
    let report = load(&path, &options, &Control::new(None)).unwrap();
    assert_eq!(report.keys, 1);
    assert_eq!(report.not_moved[&Reason::Database.to_string()].named, ["16: a"]);
}

#[test]
fn another_snapshot_under_the_same_path_is_another_import() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("snapshot.db");
    let mut writer = bolt::Writer::new(File::create(&path).unwrap()).unwrap();
    let mut keys = writer.bucket(bolt::schema::KEY);
    keys.put(b"revision", b"record").unwrap();
    keys.end().unwrap();
    writer.finish().unwrap();
    let options = Options { replace: true, ..options(Address::parse("nobody:1").unwrap(), &folder) };
    let control = Control::new(None);
    control.stop();
    assert!(matches!(load(&path, &options, &control), Err(Error::Interrupted)));
    // Of the same size, but written at another time.
    File::options().write(true).open(&path).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    assert!(matches!(load(&path, &options, &control), Err(Error::OtherImport { .. })));
}

fn part(value: Value, before: u64) -> Item {
    Item { db: 0, key: b("key"), content: Content::Part(value, before) }
}

/// A list as its leader has it: what is proposed counts for whatever is evaluated there, and is read when it is applied.
#[derive(Default)]
struct Led {
    applied: Vec<Bytes>,
    proposed: Vec<Bytes>,
    queued: Vec<Bytes>,
    transactions: usize,
}

#[test]
fn a_part_whose_outcome_was_unknown_is_not_written_twice() {
    let list = Arc::new(Mutex::new(Led::default()));
    let led = list.clone();
    let address = serve(move |name, words| {
        let Led { applied, proposed, queued, transactions } = &mut *led.lock().unwrap();
        if matches!(name, "WATCH" | "EXEC") {
            applied.append(proposed);
        }
        Some(match name {
            "RPUSH" => {
                queued.extend_from_slice(&words[1..]);
                Reply::OK
            }
            "EXEC" => {
                *transactions += 1;
                let is_late = *transactions == 2;
                let to = if is_late { proposed } else { applied };
                to.append(queued);
                if is_late { Reply::error("UNKNOWNOUTCOME read before retrying") } else { Reply::Array(Vec::new()) }
            }
            "LRANGE" => Reply::Array(applied.iter().skip(1).cloned().map(Reply::Bulk).collect()),
            _ => Reply::OK,
        })
    });
    let control = Control::new(None);
    let mut target = Target::new(Client::new(&[address], 0, &control));
    let parts = [part(Value::List(vec![b("a")]), 0), part(Value::List(vec![b("b"), b("c")]), 1)];
    assert!(target.put(&parts).unwrap().is_empty());
    assert_eq!(list.lock().unwrap().applied, ["a", "b", "c"]);
}

#[test]
fn a_key_that_was_refused_is_written_when_it_comes_again() {
    let transactions = Arc::new(AtomicUsize::new(0));
    let counted = transactions.clone();
    let address = serve(move |name, _| {
        let is_first = name == "EXEC" && counted.fetch_add(1, Relaxed) == 0;
        let refusal = if is_first { vec![Reply::error("ERR no")] } else { Vec::new() };
        Some(if name == "EXEC" { Reply::Array(refusal) } else { Reply::OK })
    });
    let control = Control::new(None);
    let mut target = Target::new(Client::new(&[address], 0, &control));
    let parts = [part(Value::Set(vec![b("a")]), 0), part(Value::Set(vec![b("b")]), 1)];
    assert_eq!(target.put(&parts).unwrap().len(), 1);
    assert_eq!(transactions.load(Relaxed), 1, "the rest of it is dropped");
    assert!(target.put(&parts).unwrap().is_empty());
    assert_eq!(transactions.load(Relaxed), 3);
}
