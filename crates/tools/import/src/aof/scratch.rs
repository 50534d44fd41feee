//! A private, encrypted store in a temporary folder that evaluates commands as a shard does, except that nothing in it ever expires.
//!
//! Redis loads an AOF that way, too: a key whose expiry time has passed may get a later one further down in the file, and
//! where a key did expire, Redis logged a `DEL`. So the clock stands at 0, and the expiry times go to the target as they are.

use crate::client::Transport;
use crate::connection::{ConnectionError, Words, on_key};
use crate::file::FileError;
use crate::source::temporary_folder;
use bytes::{Bytes, BytesMut};
use command::{Command, Group, Reply};
use protocol::resp::{ReplyDecoder, Version, encode};
use state::{Awaited, Env, Layout, LeaderContext, Overlay, ProposalBuilder, Scripts, Watches};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::ops::ControlFlow;
use stdx::Rng;
use storage::{Change, Engine as _, EngineError, Op, Purpose, TableEngine, TableOptions, View as _};
use tempfile::TempDir;

/// Bytes of changes that are kept in memory before they go to disk.
const PENDING_BYTES_MAX: usize = if cfg!(test) { 64 << 10 } else { 32 << 20 };
/// What a change takes in memory besides its key and value, about.
const CHANGE_BYTES: usize = 256;

/// The store. `&Scratch` is a [`Transport`], so keys are written and read by the same code as on a server.
pub struct Scratch(RefCell<Store>);

struct Store {
    engine: TableEngine,
    /// Changes that the engine does not have yet, as the evaluator reads them.
    overlay: Overlay,
    /// The same changes, for the engine.
    pending: Vec<Op>,
    pending_bytes: usize,
    sequence: u64,
    watches: Watches,
    awaited: Awaited,
    rng: Rng,
    scripts: Scripts,
    /// Once the engine has failed, the store answers nothing else.
    failure: Option<EngineError>,
    /// Last, so that the engine is closed before its folder is removed.
    _folder: TempDir,
}

impl Scratch {
    /// An empty store.
    ///
    /// # Errors
    /// Its folder cannot be made or used.
    pub fn new() -> Result<Scratch, FileError> {
        let folder = temporary_folder()?;
        let key = crate::temporary::key().map_err(FileError::Temporary)?;
        let engine = TableEngine::open(&folder.path().join("engine"), &TableOptions::default(), key).map_err(failed)?;
        Ok(Scratch(RefCell::new(Store {
            engine,
            overlay: Overlay::new(),
            pending: Vec::new(),
            pending_bytes: 0,
            sequence: 0,
            watches: Watches::new(),
            awaited: Awaited::default(),
            rng: Rng::new(0),
            scripts: Scripts::default(),
            failure: None,
            _folder: folder,
        })))
    }

    /// Evaluates a command in a database.
    ///
    /// # Errors
    /// The disk fails or is full.
    pub fn run(&self, db: u32, command: &Command) -> Result<Reply, FileError> {
        let mut store = self.0.borrow_mut();
        if let Some(failure) = &store.failure {
            return Err(failed(failure.clone()));
        }
        let db = u16::try_from(db).unwrap_or(u16::MAX);
        let reply = store.clock_for(db, command).and_then(|now_ms| store.evaluate(db, now_ms, command));
        reply.inspect_err(|failure| store.failure = Some(failure.clone())).map_err(failed)
    }
}

fn failed(error: EngineError) -> FileError {
    FileError::Temporary(io::Error::other(error))
}

impl Transport for &Scratch {
    fn name(&self) -> &dyn Display {
        &"the temporary store"
    }

    /// There is no other writer, so a transaction is its commands in order, and `WATCH` can be ignored.
    fn attempt(&mut self, db: u32, commands: &[Words]) -> Result<Vec<Reply>, ConnectionError> {
        let (mut replies, mut transaction) = (Vec::<Reply>::new(), 0);
        for words in commands {
            let reply = match Command::parse(words.iter().cloned().collect()) {
                Ok(command) if command.name() == "exec" => Reply::Array(replies[transaction..].to_vec()),
                Ok(command) if command.spec.group == Group::Transactions => {
                    transaction = replies.len() + 1;
                    Reply::OK
                }
                Ok(command) => {
                    as_resp2(&self.run(db, &command).map_err(|error| ConnectionError::Refused(error.to_string()))?)?
                }
                Err(refusal) => refusal,
            };
            replies.push(reply);
        }
        Ok(replies)
    }
}

/// A reply as a connection delivers it: maps as arrays, doubles as strings.
fn as_resp2(reply: &Reply) -> Result<Reply, ConnectionError> {
    let mut bytes = Vec::new();
    encode(reply, Version::V2, &mut bytes);
    ReplyDecoder::new().decode(&mut BytesMut::from(Bytes::from(bytes))).ok().flatten().ok_or(ConnectionError::TooLarge)
}

impl Store {
    /// The time at which a command is evaluated. One that reads the clock gets the real time, but no later than the last
    /// moment at which the key that it changes was alive.
    fn clock_for(&mut self, db: u16, command: &Command) -> Result<u64, EngineError> {
        let has_option = |from: usize, names: &[&str]| {
            let options = command.args.iter().skip(from).take_while(|word| !word.eq_ignore_ascii_case(b"fields"));
            options.into_iter().any(|word| names.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes())))
        };
        let replaces_key = match command.name() {
            "setex" | "psetex" => true,
            "set" if has_option(3, &["ex", "px"]) => true,
            "restore" if !has_option(4, &["absttl"]) => true,
            "expire" | "pexpire" | "hexpire" | "hpexpire" => false,
            "getex" | "hgetex" | "hsetex" if has_option(2, &["ex", "px"]) => false,
            // IDs of entries, and times of deliveries.
            _ if command.spec.group == Group::Stream => false,
            _ => return Ok(0),
        };
        let now_ms = crate::now_ms();
        let key = command.first_key().filter(|_| !replaces_key);
        let Some(Ok(question)) = key.map(|key| Command::parse(on_key("PEXPIRETIME", key).into())) else {
            return Ok(now_ms);
        };
        Ok(match self.evaluate(db, 0, &question)? {
            Reply::Integer(expire_ms @ 1..) => now_ms.min(expire_ms.unsigned_abs() - 1),
            _ => now_ms,
        })
    }

    fn evaluate(&mut self, db: u16, now_ms: u64, command: &Command) -> Result<Reply, EngineError> {
        self.sequence += 1;
        let mut builder = ProposalBuilder::new(self.sequence);
        let mut on = LeaderContext {
            base: &self.engine,
            overlay: &mut self.overlay,
            watches: &mut self.watches,
            awaited: &mut self.awaited,
            rng: &mut self.rng,
            scripts: &mut self.scripts,
        };
        let env = Env {
            db,
            now_ms,
            proven_ms: u64::MAX,
            layout: Layout::Colocated,
            resp3: false,
            formats: state::Formats::LATEST,
            databases: state::DATABASES_MAX,
            slots: command::SlotRange::ALL,
            storage_limit: None,
        };
        let reply = builder.evaluate(&mut on, env, command)?.reply;
        if !builder.is_empty() {
            self.pending_bytes += builder.size();
            let ops = builder.finish(&mut on).ops;
            self.pending_bytes += ops.len() * CHANGE_BYTES;
            self.pending.extend(ops);
        }
        if self.pending_bytes > PENDING_BYTES_MAX {
            self.flush()?;
        }
        Ok(reply)
    }

    fn flush(&mut self) -> Result<(), EngineError> {
        let mut latest: BTreeMap<Bytes, Option<Bytes>> = BTreeMap::new();
        for op in self.pending.drain(..) {
            match op {
                Op::Put(key, value) => drop(latest.insert(key, Some(value))),
                Op::Delete(key) => drop(latest.insert(key, None)),
                Op::DeleteRange(start, end) => {
                    latest.retain(|key, _| *key < start || *key >= end);
                    self.engine.scan(&start, &end, &mut |key, _| {
                        latest.insert(Bytes::copy_from_slice(key), None);
                        ControlFlow::Continue(())
                    })?;
                }
            }
        }
        let mut changes = latest.iter().map(|(key, value)| Change { prefix: &[], key, value: value.as_deref() });
        self.engine.ingest(Purpose::State, &mut changes)?;
        self.overlay.retire(self.sequence);
        self.pending_bytes = 0;
        Ok(())
    }
}
