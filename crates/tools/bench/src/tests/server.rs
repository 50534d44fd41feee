//! A small Redis server whose replies a test can override.

use crate::Endpoint;
use bytes::BytesMut;
use command::Reply;
use parking_lot::Mutex;
use protocol::resp::{ReplyDecoder, Version, encode};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

/// The keys that exist. Servers of one cluster share them.
pub type Store = Arc<Mutex<BTreeSet<String>>>;

pub enum Action {
    Serve,
    Reply(Reply),
    Close,
    /// Never answers on this connection again.
    Hang,
}

/// Starts a server. `script` gets each command's name and first argument.
pub fn start(store: &Store, script: impl Fn(&str, &str) -> Action + Send + Sync + 'static) -> Endpoint {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = Endpoint { host: "127.0.0.1".to_owned(), port: listener.local_addr().unwrap().port() };
    let (store, script) = (store.clone(), Arc::new(script));
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let (store, script) = (store.clone(), script.clone());
            thread::spawn(move || serve(stream, &store, &*script));
        }
    });
    endpoint
}

fn serve(mut stream: TcpStream, store: &Store, script: &dyn Fn(&str, &str) -> Action) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let (mut input, mut decoder, mut chunk) = (BytesMut::new(), ReplyDecoder::new(), [0; 4096]);
    while let count @ 1.. = stream.read(&mut chunk)? {
        input.extend_from_slice(&chunk[..count]);
        while let Some(Reply::Array(words)) = decoder.decode(&mut input).unwrap() {
            let word = |index| match words.get(index) {
                Some(Reply::Bulk(word)) => String::from_utf8_lossy(word).into_owned(),
                _ => String::new(),
            };
            let reply = match script(&word(0), &word(1)) {
                Action::Serve => execute(store, &word(0), word(1)),
                Action::Reply(reply) => reply,
                Action::Close => return Ok(()),
                Action::Hang => return std::io::copy(&mut stream, &mut std::io::sink()).map(drop),
            };
            let mut output = Vec::new();
            encode(&reply, Version::V2, &mut output);
            stream.write_all(&output)?;
        }
    }
    Ok(())
}

fn execute(store: &Store, name: &str, key: String) -> Reply {
    let mut keys = store.lock();
    match name {
        "PING" | "AUTH" => Reply::Simple("OK".into()),
        "SET" => {
            keys.insert(key);
            Reply::Simple("OK".into())
        }
        "GET" if keys.contains(&key) => Reply::Bulk("value".into()),
        "GET" => Reply::Null,
        "DEL" => Reply::Integer(keys.remove(&key).into()),
        _ => Reply::error("ERR unknown command"),
    }
}
