//! The one shard of a site: the real evaluator, with a queue in place of the log and a map in place of the engine.

use super::operation::{KEYS, Key, Type, Value, database};
use bytes::Bytes;
use command::{Command, Reply, SlotRange};
use state::records::Kind;
use state::sites::{self, Answer, Pull, Status};
use state::{
    Awaited, Directory, Env, Layout, LeaderContext, Merged, Overlay, ProposalBuilder, ScriptLimits, Scripts,
    Transaction, Watches,
};
use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, ControlFlow};
use stdx::Rng;
use stdx::codec::Reader;
use storage::{Batch, EngineError, Op, View, Visit};

/// An environment in which no key has expired.
pub const TIME_ZERO: Env = Env {
    db: 0,
    now_ms: 0,
    proven_ms: 0,
    layout: Layout::Colocated,
    slots: SlotRange::ALL,
    resp3: true,
    formats: state::Formats::LATEST,
    databases: state::DATABASES,
    storage_limit: None,
};
const INTACT: &str = "a site's records are consistent";
/// The bytes before the user's key in the record key of a cell.
const CELL_PREFIX_BYTES: usize = 15;

/// The index of lapsed keys, and the bytes before the key of the head cell in its records.
const LAPSED_INDEX: [u8; 2] = [Kind::Site as u8, 8];
const LAPSED_PREFIX_BYTES: usize = 10;

/// Applied state. `M` is what the checker knows about it.
#[derive(Clone, Default)]
pub struct Disk<M> {
    pub records: Records,
    pub stamp_ms: u64,
    pub model: M,
}

/// An engine's contents.
#[derive(Clone, Default)]
pub struct Records(pub BTreeMap<Bytes, Bytes>);

impl Records {
    fn range(&self, start: &[u8], end: &[u8]) -> impl DoubleEndedIterator<Item = (&Bytes, &Bytes)> {
        self.0.range::<[u8], _>((Bound::Included(start), Bound::Excluded(end.max(start))))
    }

    fn apply(&mut self, batch: Batch) {
        for op in batch.ops {
            match op {
                Op::Put(key, value) => drop(self.0.insert(key, value)),
                Op::Delete(key) => drop(self.0.remove(&key)),
                Op::DeleteRange(start, end) => self.0.retain(|key, _| *key < start || *key >= end),
            }
        }
    }
}

impl View for Records {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        _ = self.range(start, end).try_for_each(|(key, value)| visit(key, value));
        Ok(())
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        _ = self.range(start, end).rev().try_for_each(|(key, value)| visit(key, value));
        Ok(())
    }
}

struct Entry<M> {
    sequence: u64,
    batch: Batch,
    stamp_ms: u64,
    model: M,
}

/// See the module. The model is proposed, applied and lost together with the state that it describes.
pub struct Shard<M> {
    pub disk: Disk<M>,
    /// Describes the leader's state, with its proposals.
    pub model: M,
    pub now_ms: u64,
    directory: Directory,
    overlay: Overlay,
    scripts: Scripts,
    rng: Rng,
    sequence: u64,
    builder: ProposalBuilder,
    proposed: VecDeque<Entry<M>>,
}

impl<M: Clone> Shard<M> {
    /// A new leader over applied state.
    pub fn start(disk: Disk<M>, now_ms: u64, rng: Rng) -> Shard<M> {
        let directory = Directory::new();
        directory.load(&disk.records).expect(INTACT);
        Shard {
            model: disk.model.clone(),
            disk,
            now_ms,
            directory,
            overlay: Overlay::new(),
            scripts: Scripts::new(ScriptLimits { instructions: 0, memory_bytes: 0, time: None }),
            rng,
            sequence: 1,
            builder: ProposalBuilder::new(1),
            proposed: VecDeque::new(),
        }
    }

    /// Evaluates into the open entry.
    pub fn lead<T>(
        &mut self,
        work: impl FnOnce(&mut ProposalBuilder, &mut LeaderContext<'_>, Env) -> Result<T, EngineError>,
    ) -> T {
        let env = Env { now_ms: self.now_ms, proven_ms: self.disk.stamp_ms, ..TIME_ZERO };
        let mut on = LeaderContext {
            base: &self.disk.records,
            overlay: &mut self.overlay,
            watches: &mut Watches::new(),
            awaited: &mut Awaited::default(),
            rng: &mut self.rng,
            scripts: &mut self.scripts,
        };
        work(&mut self.builder, &mut on, env).expect(INTACT)
    }

    /// Proposes the open entry, and applies all entries but the last `lag`.
    pub fn commit(&mut self, lag: usize) {
        let next = ProposalBuilder::new(self.sequence + 1);
        self.builder.prove_time();
        let batch = self.lead(|builder, on, _| Ok(std::mem::replace(builder, next).finish(on)));
        self.proposed.push_back(Entry {
            sequence: self.sequence,
            batch,
            stamp_ms: self.now_ms,
            model: self.model.clone(),
        });
        self.sequence += 1;
        for entry in self.proposed.drain(..self.proposed.len().saturating_sub(lag)) {
            self.directory.observe(&entry.batch);
            self.disk.records.apply(entry.batch);
            self.overlay.retire(entry.sequence);
            (self.disk.stamp_ms, self.disk.model) = (entry.stamp_ms, entry.model);
        }
    }

    pub fn has_proposals(&self) -> bool {
        !self.overlay.is_empty()
    }

    pub fn status(&self) -> Option<Status> {
        self.overlay.site_status()
    }

    pub fn confirm_site_list(&mut self) {
        self.overlay.confirm_site_list();
    }

    pub fn answer(&self, pull: &Pull, cells_max: usize) -> Answer {
        sites::answer(&self.disk.records, &self.directory, self.disk.stamp_ms, pull, cells_max).expect(INTACT)
    }

    /// Runs one command, or several as a transaction.
    pub fn run(&mut self, db: u16, lines: &[String]) -> Vec<Reply> {
        let commands = Vec::from_iter(lines.iter().map(|line| parse(line)));
        let evaluated = self.lead(|builder, on, env| match &commands[..] {
            [command] => builder.evaluate(on, Env { db, ..env }, command),
            commands => builder.execute(on, Env { db, ..env }, Transaction { commands }),
        });
        match evaluated.reply {
            Reply::Array(replies) => replies,
            reply => vec![reply],
        }
    }

    /// Reads a key with commands. They run at time 0, so that a key is also compared while its deadline hides it. A lapsed key is
    /// read from a copy of the shard whose clock was set back to then.
    pub fn read(&mut self, key: Key) -> Option<Value> {
        let shown = self.read_shown(key);
        if !self.lapsed_keys().contains(&key) {
            return shown;
        }
        // An open entry has yet to log the numbers that it has used, and the copy would use them again.
        if !self.builder.is_empty() {
            self.commit(usize::MAX);
        }
        let records = Records(self.records(&[], &[u8::MAX]));
        let mut copy = Shard::start(Disk { records, stamp_ms: 0, model: () }, 0, Rng::new(0));
        while copy.lead(|builder, on, env| builder.sweep_cells(on, env, usize::MAX)) {}
        copy.read_shown(key)
    }

    /// The keys in the index of lapsed keys.
    pub fn lapsed_keys(&self) -> Vec<Key> {
        let index = self.records(&LAPSED_INDEX, &[LAPSED_INDEX[0], LAPSED_INDEX[1] + 1]);
        let name = |record: &Bytes| record.slice(LAPSED_PREFIX_BYTES + CELL_PREFIX_BYTES..);
        KEYS.into_iter().filter(|key| index.keys().any(|record| name(record) == key)).collect()
    }

    /// The leader's records in a range.
    fn records(&self, start: &[u8], end: &[u8]) -> BTreeMap<Bytes, Bytes> {
        let mut records = BTreeMap::new();
        let scanned = Merged::new(&self.disk.records, &self.overlay).scan(start, end, &mut |key, value| {
            records.insert(Bytes::copy_from_slice(key), value.clone());
            ControlFlow::Continue(())
        });
        scanned.expect(INTACT);
        records
    }

    fn read_shown(&mut self, key: Key) -> Option<Value> {
        let mut ask = |name: &str, rest: &str| {
            let (command, db) = (parse(&format!("{name} {key} {rest}")), database(key));
            words(self.lead(|builder, on, env| builder.evaluate(on, Env { db, now_ms: 0, ..env }, &command)).reply)
        };
        let (kind, pairs) = match ask("TYPE", "")[0].as_str() {
            "none" => return None,
            "string" => (Type::String, [vec!["0".to_owned()], ask("GET", "")].concat()),
            "hash" => (Type::Hash, ask("HGETALL", "")),
            "set" => (Type::Set, ask("SMEMBERS", "").into_iter().flat_map(|member| [member, String::new()]).collect()),
            _ => (Type::SortedSet, ask("ZRANGE", "0 -1 WITHSCORES")),
        };
        let members = pairs.chunks(2).map(|pair| (pair[0].parse().expect("members are numbers"), pair[1].clone()));
        Some(Value { kind, members: members.collect(), deadline: ask("PEXPIRETIME", "")[0].parse().ok() })
    }

    /// Whether a key's head cell holds anything. No command tells when the sweep removes the deadline of an absent key.
    pub fn has_head(&self, key: Key) -> bool {
        self.has_cell(Kind::HeadCell, |name| name == key.as_bytes())
    }

    /// Whether a member cell of one of a key's collections holds anything. No command shows a hidden one.
    pub fn has_members(&self, key: Key, kind: Type) -> bool {
        let prefix = [key.as_bytes(), &[kind as u8 - Type::Hash as u8]].concat();
        self.has_cell(Kind::MemberCell, |name| name.starts_with(&prefix))
    }

    fn has_cell(&self, kind: Kind, is_meant: impl Fn(&[u8]) -> bool) -> bool {
        self.records(&[kind as u8], &[kind as u8 + 1]).into_iter().any(|(record, value)| {
            let reader = &mut Reader::new(value);
            is_meant(&record[CELL_PREFIX_BYTES..])
                && !reader.varint().and_then(|_| crdt::Cell::read(reader)).expect(INTACT).is_tombstone()
        })
    }
}

fn parse(line: &str) -> Command {
    let words = line.split_ascii_whitespace().map(|word| Bytes::copy_from_slice(word.as_bytes()));
    Command::parse(words.collect()).expect("the clients send valid commands")
}

fn words(reply: Reply) -> Vec<String> {
    match reply {
        Reply::Array(items) | Reply::Set(items) => items.into_iter().flat_map(words).collect(),
        Reply::Map(pairs) => pairs.into_iter().flat_map(<[Reply; 2]>::from).flat_map(words).collect(),
        Reply::Bulk(text) => vec![String::from_utf8_lossy(&text).into_owned()],
        Reply::Simple(text) => vec![text.into_owned()],
        Reply::Integer(number) => vec![number.to_string()],
        Reply::Double(number) => vec![number.to_string()],
        other => panic!("a read is answered with {other:?}"),
    }
}
