//! A server that answers with the evaluator of a shard. On one side it stands for Polder; on the other for a Redis, whose commands it has.

use super::{b, listen};
use crate::Address;
use bytes::Bytes;
use command::{Command, Reply, SessionId};
use state::{Awaited, Directory, Env, Layout, LeaderContext, Overlay, ProposalBuilder, Scripts, Transaction, Watches};
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use stdx::{NodeId, Rng};
use storage::{Batch, EngineError, Op, View};

/// Applied state in a map.
#[derive(Default)]
struct Applied(BTreeMap<Bytes, Bytes>);

type Visit<'a> = &'a mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>;

impl Applied {
    fn apply(&mut self, batch: &Batch) {
        for op in &batch.ops {
            match op {
                Op::Put(key, value) => drop(self.0.insert(key.clone(), value.clone())),
                Op::Delete(key) => drop(self.0.remove(key)),
                Op::DeleteRange(start, end) => self.0.retain(|key, _| key < start || key >= end),
            }
        }
    }

    fn range(&self, start: &[u8], end: &[u8]) -> impl DoubleEndedIterator<Item = (&Bytes, &Bytes)> {
        self.0.range::<[u8], _>((Bound::Included(start), Bound::Excluded(end.max(start))))
    }
}

impl View for Applied {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        let _ = self.range(start, end).try_for_each(|(key, value)| visit(key, value));
        Ok(())
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        let _ = self.range(start, end).rev().try_for_each(|(key, value)| visit(key, value));
        Ok(())
    }
}

struct Shard {
    applied: Applied,
    directory: Directory,
    overlay: Overlay,
    watches: Watches,
    awaited: Awaited,
    rng: Rng,
    scripts: Scripts,
    /// Units of work; each is proposed and applied by itself.
    sequence: u64,
    connections: u64,
    /// Keys that changed and were not told to the subscriber.
    changed: Vec<Bytes>,
    /// How long it takes to read a page of a hash.
    delay: Duration,
}

impl Shard {
    fn lead<T>(
        &mut self,
        work: impl FnOnce(&mut ProposalBuilder, &mut LeaderContext<'_>, Env) -> Result<T, EngineError>,
    ) -> T {
        self.sequence += 1;
        let mut builder = ProposalBuilder::new(self.sequence);
        let mut on = LeaderContext {
            base: &self.applied,
            overlay: &mut self.overlay,
            watches: &mut self.watches,
            awaited: &mut self.awaited,
            rng: &mut self.rng,
            scripts: &mut self.scripts,
        };
        let env = Env {
            db: 0,
            now_ms: now_ms(),
            proven_ms: u64::MAX,
            layout: Layout::Colocated,
            resp3: false,
            formats: state::Formats::LATEST,
            databases: state::DATABASES,
            slots: command::SlotRange::ALL,
            storage_limit: None,
        };
        let done = work(&mut builder, &mut on, env).unwrap();
        if !builder.is_empty() {
            let batch = builder.finish(&mut on);
            self.applied.apply(&batch);
            self.directory.observe(&batch);
            self.overlay.retire(self.sequence);
        }
        done
    }
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64
}

/// The server. A clone is the same one.
#[derive(Clone)]
pub struct Server(Arc<Mutex<Shard>>);

impl Server {
    /// An empty one, which takes so long to read a page of a hash.
    pub fn new(delay: Duration) -> Server {
        Server(Arc::new(Mutex::new(Shard {
            applied: Applied::default(),
            directory: Directory::new(),
            overlay: Overlay::new(),
            watches: Watches::new(),
            awaited: Awaited::default(),
            rng: Rng::new(1),
            scripts: Scripts::default(),
            sequence: 0,
            connections: 0,
            changed: Vec::new(),
            delay,
        })))
    }

    fn lock(&self) -> MutexGuard<'_, Shard> {
        self.0.lock().unwrap()
    }

    /// The answer to a line of words.
    pub fn run(&self, line: &str) -> Reply {
        self.ask(&line.split(' ').map(b).collect::<Vec<_>>())
    }

    /// The answer to a command.
    pub fn ask(&self, words: &[Bytes]) -> Reply {
        let command = match Command::parse(words.iter().cloned().collect()) {
            Ok(command) => command,
            Err(reply) => return reply,
        };
        let mut shard = self.lock();
        let evaluated = shard.lead(|builder, on, env| builder.evaluate(on, env, &command));
        if evaluated.effects {
            let at = if words[0] == "XGROUP" { 2 } else { 1 };
            shard.changed.push(words[at].clone());
        }
        evaluated.reply
    }

    /// What it answers to a client that has said nothing before.
    pub fn answer(&self, name: &str, words: &[Bytes]) -> Reply {
        match name {
            "INFO" => {
                let Reply::Integer(keys) = self.run("DBSIZE") else { panic!("DBSIZE answers a number") };
                Reply::bulk(format!("redis_version:7.4.0\r\nrun_id:one\r\ndb0:keys={keys}\r\n").as_bytes())
            }
            "CONFIG" => Reply::Array(vec![Reply::bulk(b"notify-keyspace-events"), Reply::bulk(b"KA")]),
            "PING" | "SELECT" => Reply::OK,
            _ => self.ask(&[&[b(name)][..], words].concat()),
        }
    }

    /// Where it listens.
    pub fn address(&self) -> Address {
        let server = self.clone();
        listen(move || {
            let mut connection = ConnectionState::new(server.clone());
            Box::new(move |name, words| connection.answer(name, words))
        })
    }
}

/// A connection.
struct ConnectionState {
    server: Server,
    id: SessionId,
    watches: bool,
    queue: Option<Vec<Command>>,
    is_subscribed: bool,
}

impl ConnectionState {
    fn new(server: Server) -> ConnectionState {
        server.lock().connections += 1;
        let id = SessionId { node: NodeId(1), client: server.lock().connections };
        ConnectionState { server, id, watches: false, queue: None, is_subscribed: false }
    }

    fn answer(&mut self, name: &str, words: &[Bytes]) -> Vec<Reply> {
        let reply = match name {
            "PSUBSCRIBE" => {
                self.is_subscribed = true;
                self.server.lock().changed.clear();
                Reply::Array(vec![Reply::bulk(b"psubscribe"), Reply::Bulk(words[0].clone()), Reply::Integer(1)])
            }
            "PING" if self.is_subscribed => {
                let changed = std::mem::take(&mut self.server.lock().changed);
                let told = changed.iter().map(|key| {
                    let channel = [b"__keyspace@0__:", &key[..]].concat();
                    Reply::Array(vec![
                        Reply::bulk(b"pmessage"),
                        Reply::bulk(b"*"),
                        Reply::bulk(&channel),
                        Reply::bulk(b"set"),
                    ])
                });
                return told.chain([Reply::Array(vec![Reply::bulk(b"pong"), Reply::bulk(b"")])]).collect();
            }
            "WATCH" => {
                self.watches = true;
                self.server.lock().lead(|builder, on, env| builder.watch(on, env, self.id, words)).reply
            }
            "UNWATCH" => {
                self.watches = false;
                self.server.lock().watches.unwatch(self.id);
                Reply::OK
            }
            "MULTI" => {
                self.queue = Some(Vec::new());
                Reply::OK
            }
            "EXEC" => self.exec(),
            _ => match &mut self.queue {
                Some(queue) => {
                    queue.push(Command::parse([&[b(name)][..], words].concat().into()).unwrap());
                    Reply::Simple("QUEUED".into())
                }
                None => {
                    if name == "HSCAN" {
                        let delay = self.server.lock().delay;
                        thread::sleep(delay);
                    }
                    self.server.answer(name, words)
                }
            },
        };
        vec![reply]
    }

    fn exec(&mut self) -> Reply {
        let commands = self.queue.take().unwrap();
        let mut shard = self.server.lock();
        let is_clean = shard.watches.take(self.id, now_ms()) == state::WatchOutcome::Clean;
        if std::mem::take(&mut self.watches) && !is_clean {
            return Reply::NullArray;
        }
        shard.lead(|builder, on, env| builder.execute(on, env, Transaction { commands: &commands })).reply
    }
}
