//! Files moved into a node that writes down what it is asked for.

use crate::{Address, Control, Options, load};
use bolt::schema::{self, Place};
use bolt::{Bucket, Writer};
use etcd::Error;
use etcd::authpb::{Permission, Role, User, UserAddOptions};
use etcd::mvccpb::KeyValue;
use prost::Message as _;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::thread;

/// Requests in their order: path, and body as it came.
type Asked = Arc<Mutex<Vec<(String, String)>>>;

/// A node that refuses with an error what `refuse` names, and answers everything else with defaults. It counts one
/// key for each transaction, and cannot keep revisions.
fn serve(refuse: impl Fn(&str, &str) -> Option<Error> + Send + Sync + 'static) -> (Address, Asked) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = Address::parse(&listener.local_addr().unwrap().to_string()).unwrap();
    let (asked, refuse) = (Asked::default(), Arc::new(refuse));
    let heard = asked.clone();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let (asked, refuse) = (asked.clone(), refuse.clone());
            thread::spawn(move || converse(stream.unwrap(), &asked, &*refuse));
        }
    });
    (address, heard)
}

fn converse(stream: TcpStream, asked: &Asked, refuse: &dyn Fn(&str, &str) -> Option<Error>) {
    let mut input = BufReader::new(stream);
    loop {
        let (mut path, mut length) = (String::new(), 0);
        loop {
            let mut line = String::new();
            if input.read_line(&mut line).unwrap_or(0) == 0 {
                return;
            }
            match line.trim_end().split_once(' ') {
                Some(("POST", rest)) => path = rest.split(' ').next().unwrap().replace("/v3/", ""),
                Some((name, value)) if name.eq_ignore_ascii_case("content-length:") => length = value.parse().unwrap(),
                _ if line.trim_end().is_empty() => break,
                _ => {}
            }
        }
        let mut body = vec![0; length];
        input.read_exact(&mut body).unwrap();
        let body = String::from_utf8(body).unwrap();
        let (status, answer) = match refuse(&path, &body) {
            Some(error) => {
                ("400 Bad Request", format!("{{\"error\":\"{}\",\"code\":{}}}", error.text(), error.code() as i32))
            }
            None if path == "polder/import" => ("404 Not Found", String::new()),
            None if body.contains("\"count_only\":true") => {
                let is_written = |(path, body): &&(String, String)| path == "kv/txn" && refuse(path, body).is_none();
                ("200 OK", format!("{{\"count\":{}}}", asked.lock().unwrap().iter().filter(is_written).count()))
            }
            None => ("200 OK", "{}".to_owned()),
        };
        asked.lock().unwrap().push((path, body));
        let head = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n", answer.len());
        input.get_mut().write_all(format!("{head}{answer}").as_bytes()).unwrap();
    }
}

fn put(mut bucket: Bucket<'_, File>, pairs: &[(&[u8], Vec<u8>)]) {
    pairs.iter().for_each(|(key, value)| bucket.put(key, value).unwrap());
    bucket.end().unwrap();
}

/// One key, and who may use it.
fn write(path: &Path) {
    let mut writer = Writer::new(File::create(path).unwrap()).unwrap();
    let kv = KeyValue { key: "k".into(), value: "v".into(), ..KeyValue::default() };
    let place = Place { revision: 2, part: 0 }.encode(false);
    put(writer.bucket(schema::KEY), &[(&place, kv.encode_to_vec())]);
    put(writer.bucket(schema::AUTH), &[(schema::AUTH_ENABLED.as_bytes(), vec![1])]);
    let permission = Permission { perm_type: 2, key: "k".into(), range_end: "l".into() };
    let role = Role { name: "r".into(), key_permission: vec![permission] };
    put(writer.bucket(schema::ROLES), &[(b"r", role.encode_to_vec())]);
    let user = |name: &'static str, password: &'static str| User {
        name: name.into(),
        password: password.into(),
        roles: vec!["r".to_owned()],
        options: Some(UserAddOptions { no_password: password.is_empty() }),
    };
    let users = [(&b"ann"[..], user("ann", "hash").encode_to_vec()), (b"bob", user("bob", "").encode_to_vec())];
    put(writer.bucket(schema::USERS), &users);
    writer.finish().unwrap();
}

fn import(target: Address, dry_run: bool) -> Result<crate::Report, crate::Error> {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("snapshot.db");
    write(&path);
    let state = folder.path().join("state.json");
    let options = Options { target: vec![target], connections: 2, replace: false, follow: false, dry_run, state };
    load(&path, &options, &Control::new(None))
}

#[test]
fn users_come_before_the_keys_and_their_guard_after_them() {
    // One of the users and the role are there already.
    let (target, asked) = serve(|path, body| match path {
        "auth/role/add" => Some(Error::RoleExists),
        "auth/user/add" if body.contains("ann") => Some(Error::UserExists),
        _ => None,
    });
    let report = import(target, false).unwrap();
    assert_eq!((report.keys, report.users, report.is_complete()), (1, 3, false), "{}", report.render());
    assert!(report.omitted.len() == 1 && report.render().contains("the password of user ann"), "{}", report.render());
    let asked = asked.lock().unwrap();
    let asked: Vec<String> = asked.iter().map(|(path, body)| format!("{path} {body}")).collect();
    let expected = [
        r#"kv/range {"#,
        r#"auth/role/add {"name":"r"}"#,
        r#"auth/role/grant {"name":"r","perm":{"permType":"READWRITE","key":"aw==","range_end":"bA=="}}"#,
        r#"auth/user/add {"name":"ann","options":{},"hashedPassword":"aGFzaA=="}"#,
        r#"auth/user/grant {"user":"ann","role":"r"}"#,
        r#"auth/user/add {"name":"bob","options":{"no_password":true}}"#,
        r#"auth/user/grant {"user":"bob","role":"r"}"#,
        r#"polder/import {"#,
        r#"kv/txn {"#,
        r#"kv/range {"key":"AA==","range_end":"AA==","count_only":true}"#,
        r#"auth/status {}"#,
        r#"auth/enable {}"#,
    ];
    assert_eq!(asked.len(), expected.len(), "{asked:#?}");
    asked.iter().zip(expected).for_each(|(asked, expected)| assert!(asked.starts_with(expected), "{asked}"));
}

#[test]
fn who_may_not_manage_users_writes_nothing() {
    let (target, asked) = serve(|path, _| path.starts_with("auth/").then_some(Error::PermissionDenied));
    assert!(matches!(import(target, false), Err(crate::Error::Server(_, why)) if why.contains("permission denied")));
    assert!(!asked.lock().unwrap().iter().any(|(path, _)| path == "kv/txn"));
}

#[test]
fn what_is_refused_of_users_is_named_and_the_rest_is_moved() {
    let (target, _) = serve(|path, _| match path {
        "auth/role/grant" => Some(Error::InvalidAuthManagement),
        "auth/enable" => Some(Error::RootUserNotExist),
        _ => None,
    });
    let report = import(target, false).unwrap();
    let named: Vec<&String> = report.not_moved.values().flat_map(|keys| &keys.named).collect();
    assert_eq!((report.keys, named), (1, vec![&"0: role r".to_owned(), &"0: authentication".to_owned()]));
}

#[test]
fn a_dry_run_asks_nobody() {
    let (target, asked) = serve(|_, _| None);
    assert_eq!(import(target, true).unwrap().users, 3);
    assert!(asked.lock().unwrap().is_empty());
}

#[test]
fn a_file_that_is_cut_extended_or_of_another_program_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let (path, state) = (folder.path().join("snapshot.db"), folder.path().join("state.json"));
    let options = Options { target: Vec::new(), connections: 1, replace: false, follow: false, dry_run: true, state };
    let import = || load(&path, &options, &Control::new(None));
    write(&path);
    assert!(import().unwrap().is_complete());
    let whole = std::fs::read(&path).unwrap();
    for bytes in [&whole[..whole.len() - 1], &[&whole[..], b"more"].concat()] {
        std::fs::write(&path, bytes).unwrap();
        assert!(matches!(import(), Err(crate::Error::Size)));
    }
    let mut writer = Writer::new(File::create(&path).unwrap()).unwrap();
    put(writer.bucket("logs"), &[(b"1", b"entry".to_vec())]);
    writer.finish().unwrap();
    assert!(matches!(import(), Err(crate::Error::Database(bolt::Error::Foreign))));
}
