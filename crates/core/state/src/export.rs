//! Encodes a snapshot of a shard as a section of an RDB file.
//!
//! Invariants: memory is bounded by the largest single record, not by a collection or a string. Every count that is
//! written in front of elements is checked against the elements that follow. Data that a format cannot hold is counted
//! in the summary or is an error.

use crate::ctx::Ctx;
use crate::directory::{DATABASES, Directory};
use crate::env::{Env, Layout};
use crate::members::Members as _;
use crate::rdb::{ChunkWriter, kind};
use crate::records::{self, KeyBuf, Kind, Name, Part, Record, Type, damaged};
use crate::reply::{Outcome, Stop, shown};
use crate::{hashes, lists, read, scripting, sets, split, streams, strings, zsets};
use bytes::Bytes;
use command::SlotRange;
use command::export::{ExportOptions, RdbFormat};
use std::ops::ControlFlow::{self, Break, Continue};
use stdx::Rng;
use storage::{Batch, EngineError, View};

/// Records that one scan collects, at most, and the size at which it stops earlier.
const PAGE_RECORDS: usize = 512;
const PAGE_BYTES: usize = 1 << 20;
/// An empty plain string. In an outline it stands for a detached string that the snapshot omits.
const OMITTED_STRING: &[u8] = &[Type::String as u8];
/// With up to this many expiring keys, looking each one up is faster than reading all keys.
const EXPIRY_LOOKUPS_MAX: usize = 10_000;
/// Redis refuses a file in which a hash field expires later.
const REDIS_FIELD_EXPIRY_MS_MAX: u64 = (1 << 48) - 1;
/// Redis has no global `server`, and refuses a whole file with a library that registers its functions through it.
const VALKEY_REGISTRATION: &[u8] = b"server.register_function";

/// Why a shard cannot be exported.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The target format cannot hold this hash.
    #[error("the hash '{key}' in database {db} has fields that expire")]
    FieldExpiry {
        /// Its database.
        db: u16,
        /// Its name, escaped and shortened.
        key: String,
    },
    /// The target's servers disagree on how to encode an entry of this stream.
    #[error("the stream '{key}' in database {db} has a field or value of exactly {bytes} bytes")]
    AmbiguousLength {
        /// Its database.
        db: u16,
        /// Its name, escaped and shortened.
        key: String,
        /// The length.
        bytes: usize,
    },
    /// Only Valkey loads this library, which is shown by its first line.
    #[error("the library '{0}' calls server.register_function")]
    ValkeyLibrary(String),
    /// The snapshot cannot be read.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// One shard at one moment.
pub struct ShardExport<'a> {
    view: &'a dyn View,
    directory: Directory,
    env: Env,
    options: ExportOptions,
}

impl<'a> ShardExport<'a> {
    /// In a sharded namespace, only `slots` are exported.
    ///
    /// Keys and fields that had expired at `stamp_ms`, the time of the snapshot's last log entry, are left out. No clock is
    /// consulted, so a replica whose clock is ahead loses nothing.
    ///
    /// # Errors
    /// When the engine cannot read, as everywhere here.
    pub fn new(
        view: &'a dyn View,
        layout: Layout,
        slots: SlotRange,
        stamp_ms: u64,
        options: ExportOptions,
    ) -> Result<ShardExport<'a>, ExportError> {
        let directory = Directory::new();
        directory.load(view)?;
        directory.observe(&Batch { ops: vec![split::hold(slots)] });
        let env = Env::at(stamp_ms, layout);
        Ok(ShardExport { view, directory, env, options })
    }

    /// Checks that the target can hold the data. Returns the number of keys, including expired ones that are still stored.
    ///
    /// # Errors
    /// Also if the target cannot hold the data.
    pub fn check(&self) -> Result<u64, ExportError> {
        if self.options.target.format != RdbFormat::Valkey80
            && let Some(code) = self.read(|ctx| scripting::library_codes(ctx))?.iter().find(|code| needs_valkey(code))
        {
            return Err(ExportError::ValkeyLibrary(shown(
                code.split(|byte| *byte == b'\n').next().unwrap_or_default(),
            )));
        }
        if !self.options.keys {
            return Ok(0);
        }
        if !self.options.target.format.has_field_expiry()
            && !self.options.drop_field_expiry
            && let Some(name) = self.read(find_field_expiry)?
        {
            return Err(ExportError::FieldExpiry { db: name.db(), key: shown(name.user()) });
        }
        if self.options.target.back_lengths.is_none()
            && let Some((name, bytes)) = self.read(find_ambiguous_length)?
        {
            return Err(ExportError::AmbiguousLength { db: name.db(), key: shown(name.user()), bytes });
        }
        self.read(|ctx| ctx.databases()?.map(|db| ctx.count_keys(db)).sum())
    }

    /// Writes the function libraries, which all shards of a namespace have.
    ///
    /// # Errors
    /// As `new`.
    pub fn write_functions(&self, out: &mut ChunkWriter<'_>) -> Result<(), ExportError> {
        self.read(|ctx| scripting::library_codes(ctx))?.iter().for_each(|code| out.library(code));
        Ok(())
    }

    /// Writes the keys of all databases. `check` must have succeeded.
    ///
    /// # Errors
    /// As `new`.
    pub fn write_keys(&self, out: &mut ChunkWriter<'_>) -> Result<(), ExportError> {
        let options = self.options;
        self.read(|ctx| each_key(ctx, |ctx, name, record| write_key(ctx, name, record, options, out).map(Continue)))
    }

    /// Selects the highest database that was ever used, so that a replica without it refuses the file.
    ///
    /// # Errors
    /// As `new`.
    pub fn write_last_database(&self, out: &mut ChunkWriter<'_>) -> Result<(), ExportError> {
        let last = self.read(|ctx| Ok(ctx.databases()?.last()))?;
        last.filter(|db| *db >= DATABASES).into_iter().for_each(|db| out.select(db));
        Ok(())
    }

    /// Visits the records that a [`Translator`](crate::replication::Translator) needs in order to go on from this snapshot.
    ///
    /// # Errors
    /// As `new`.
    pub fn outline(&self, mut visit: impl FnMut(&[u8], &[u8])) -> Result<(), ExportError> {
        self.read(|ctx| {
            for kind in [Kind::Directory, Kind::Garbage, Kind::Library] {
                visit_prefix(ctx, &[kind as u8], &mut visit)?;
            }
            each_stored_key(ctx, |ctx, name, record| {
                if ctx.is_gone(&record) {
                    // A transaction that has pinned the key may still renew it.
                    if strings::Detached::decode(name, &record)?.is_some() {
                        visit(name.record(), OMITTED_STRING);
                    }
                    return Ok(Continue(()));
                }
                let is_remembered = strings::is_remembered(name, &record)?;
                let Some(home) = record.home()?.filter(|_| is_remembered) else { return Ok(Continue(())) };
                let mut value = Vec::new();
                records::write_value(&mut value, record.head, &[&record.body]);
                visit(name.record(), &value);
                if record.head.kind == Type::Stream {
                    let stream = records::sub_prefix(name.keyspace(), home.slot, home.version);
                    visit_prefix(ctx, &records::sub_key(&stream, Part::Group, &[]), &mut visit)?;
                }
                Ok(Continue(()))
            })
        })
    }

    fn read<T>(&self, work: impl FnOnce(&mut Ctx<'_>) -> Outcome<T>) -> Result<T, ExportError> {
        work(&mut read::reader(self.view, &self.directory, self.env, &mut Rng::new(0))).map_err(|stop| match stop {
            Stop::Engine(error) => error.into(),
            Stop::Reply(reply) => damaged(&format!("a record cannot be exported: {reply:?}")).into(),
        })
    }
}

/// Whether only Valkey loads a library with this code.
pub(crate) fn needs_valkey(code: &[u8]) -> bool {
    code.windows(VALKEY_REGISTRATION.len()).any(|at| at == VALKEY_REGISTRATION)
}

/// Visits the records of a range. `visit` runs between scans, so it may read other records.
pub(crate) fn each_record(
    ctx: &Ctx<'_>,
    (mut start, end): (KeyBuf, KeyBuf),
    mut visit: impl FnMut(&[u8], &Bytes) -> Outcome<ControlFlow<()>>,
) -> Outcome<ControlFlow<()>> {
    loop {
        let (mut page, mut bytes, mut next) = (Vec::new(), 0, None);
        ctx.scan(&start, &end, &mut |key, value| {
            if page.len() == PAGE_RECORDS || bytes >= PAGE_BYTES {
                next = Some(KeyBuf::from_slice(key));
                return Break(());
            }
            bytes += key.len() + value.len();
            page.push((KeyBuf::from_slice(key), value.clone()));
            Continue(())
        })?;
        for (key, value) in page {
            if visit(&key, &value)?.is_break() {
                return Ok(Break(()));
            }
        }
        let Some(next) = next else { return Ok(Continue(())) };
        start = next;
    }
}

fn visit_prefix(ctx: &Ctx<'_>, prefix: &[u8], visit: &mut impl FnMut(&[u8], &[u8])) -> Outcome<()> {
    let visited = each_record(ctx, records::collection_range(prefix), |key, value| {
        visit(key, value);
        Ok(Continue(()))
    });
    visited.map(drop)
}

/// Visits the unexpired keys in the slots that the shard holds.
fn each_key(
    ctx: &mut Ctx<'_>,
    mut visit: impl FnMut(&Ctx<'_>, &Name, Record) -> Outcome<ControlFlow<()>>,
) -> Outcome<()> {
    each_stored_key(
        ctx,
        |ctx, name, record| if ctx.is_gone(&record) { Ok(Continue(())) } else { visit(ctx, name, record) },
    )
}

/// The same with the expired keys. Slots that a split gave away may still have records.
fn each_stored_key(
    ctx: &mut Ctx<'_>,
    mut visit: impl FnMut(&Ctx<'_>, &Name, Record) -> Outcome<ControlFlow<()>>,
) -> Outcome<()> {
    let slots = ctx.held()?.unwrap_or(SlotRange::ALL);
    for db in ctx.databases()? {
        let range = records::slots_range(Kind::Meta, ctx.keyspace(db)?, slots);
        let flow = each_record(ctx, range, |key, value| {
            visit(ctx, &records::meta_of_locator(db, &key[1..]), Record::decode(value)?)
        })?;
        if flow.is_break() {
            break;
        }
    }
    Ok(())
}

/// A hash with fields that expire, if there is one. Every such hash is in the expiry index.
fn find_field_expiry(ctx: &mut Ctx<'_>) -> Outcome<Option<Name>> {
    let keyspaces = ctx.databases()?.map(|db| ctx.keyspace(db)).collect::<Outcome<Vec<_>>>()?;
    let held = ctx.held()?;
    let (mut found, mut lookups) = (None, 0);
    let index = (records::expiry_start(0), records::successor(&[Kind::Expiry as u8]));
    let flow = each_record(ctx, index, |key, _| {
        lookups += 1;
        let (_, locator) = records::locator_of_expiry(key).ok_or_else(|| damaged("an expiry record is cut short"))?;
        // Records of a flushed database belong to no current keyspace.
        let db = (0..).zip(&keyspaces).find(|(_, keyspace)| records::keyspace_of_record(key) == Some(**keyspace));
        if let Some(name) = db.map(|(db, _)| records::meta_of_locator(db, locator))
            && split::holds(held, &name)
            && ctx.read_uncounted(&name)?.is_some_and(|record| record.head.fields.is_some())
        {
            found = Some(name);
        }
        Ok(if found.is_some() || lookups > EXPIRY_LOOKUPS_MAX { Break(()) } else { Continue(()) })
    })?;
    if flow.is_break() && found.is_none() {
        each_key(ctx, |_, name, record| {
            found = record.head.fields.map(|_| name.clone());
            Ok(if found.is_some() { Break(()) } else { Continue(()) })
        })?;
    }
    Ok(found)
}

/// A stream with a field or value that servers encode differently, and its length.
fn find_ambiguous_length(ctx: &mut Ctx<'_>) -> Outcome<Option<(Name, usize)>> {
    let (mut is_possible, mut found) = (false, None);
    for db in ctx.databases()? {
        let keyspace = ctx.keyspace(db)?;
        is_possible = is_possible || streams::may_have_ambiguous_length(ctx, keyspace)?;
    }
    if is_possible {
        each_key(ctx, |ctx, name, record| {
            if record.head.kind == Type::Stream {
                found = streams::ambiguous_length(ctx, name, record)?.map(|bytes| (name.clone(), bytes));
            }
            Ok(if found.is_some() { Break(()) } else { Continue(()) })
        })?;
    }
    Ok(found)
}

/// Fails unless as many elements were written as were announced. Another number would corrupt the rest of the file.
pub(crate) fn check_count(announced: u64, written: u64, what: &str) -> Outcome<()> {
    if announced == written {
        return Ok(());
    }
    Err(damaged(&format!("the count of {what} is {announced}, but {written} are stored")).into())
}

fn write_key(
    ctx: &Ctx<'_>,
    name: &Name,
    record: Record,
    options: ExportOptions,
    out: &mut ChunkWriter<'_>,
) -> Outcome<()> {
    let expire_ms = record.head.expire_ms;
    let begin = |out: &mut ChunkWriter<'_>, kind| out.key(name.db(), name.user(), expire_ms, kind);
    match record.head.kind {
        Type::String => {
            begin(out, kind::STRING);
            write_string(ctx, &strings::Value::of(name, record)?, out)
        }
        Type::List => {
            begin(out, kind::LIST);
            write_elements(lists::len(name, &record)?, out, |write| {
                lists::each(ctx, name, &record, |element| write(element, None))
            })
        }
        Type::Set => {
            begin(out, kind::SET);
            let set = sets::Reader::of(name, &record)?;
            write_elements(set.count()?, out, |write| set.visit(ctx, 0, |_, member| write(&member, None)))
        }
        Type::SortedSet => {
            begin(out, kind::ZSET);
            let body = zsets::Body::of(name, &record)?;
            // Descending, as Redis writes it: the loader then inserts at the head of its skip list.
            write_elements(body.len(), out, |write| {
                body.each(ctx, &zsets::Span::all(), true, |entry| write(&entry.member, Some(entry.score)))
            })
        }
        Type::Hash => write_hash(ctx, name, &record, options, out),
        Type::Stream => {
            begin(out, if options.target.format.has_active_times() { kind::STREAM_3 } else { kind::STREAM_2 });
            streams::export(ctx, name, record, options.target, out)
        }
    }
}

fn write_string(ctx: &Ctx<'_>, value: &strings::Value, out: &mut ChunkWriter<'_>) -> Outcome<()> {
    out.length(value.len() as u64);
    let mut written = 0;
    value.each(ctx, 0..value.len(), &mut |at, bytes| {
        out.zeros(at - written);
        out.raw(bytes);
        written = at + bytes.len();
        Continue(())
    })?;
    out.zeros(value.len() - written);
    Ok(())
}

/// Receives an element, and its score if it has one.
type WriteElement<'w> = &'w mut dyn FnMut(&[u8], Option<f64>) -> ControlFlow<()>;

fn write_elements(
    count: u64,
    out: &mut ChunkWriter<'_>,
    each: impl FnOnce(WriteElement<'_>) -> Outcome<()>,
) -> Outcome<()> {
    out.length(count);
    let mut written = 0;
    each(&mut |element, score| {
        out.string(element);
        if let Some(score) = score {
            out.fixed(score.to_bits());
        }
        written += 1;
        Continue(())
    })?;
    check_count(count, written, "a collection's elements")
}

fn write_hash(
    ctx: &Ctx<'_>,
    name: &Name,
    record: &Record,
    options: ExportOptions,
    out: &mut ChunkWriter<'_>,
) -> Outcome<()> {
    let (mut count, mut first_expiry) = (0, None);
    if record.head.fields.is_none() {
        count = hashes::field_count(name, record)?;
    } else {
        // The stored count includes expired fields.
        hashes::each_field(ctx, name, record, |_, _, expire_ms| {
            count += 1;
            first_expiry = first_expiry.into_iter().chain(expire_ms).min();
        })?;
        if count == 0 {
            return Ok(());
        }
    }
    let first_expiry = first_expiry.filter(|_| options.target.format.has_field_expiry() && !options.drop_field_expiry);
    let kind = match first_expiry {
        None => kind::HASH,
        Some(_) if options.target.format == RdbFormat::Valkey80 => kind::VALKEY_HASH_EXPIRING,
        Some(_) => kind::HASH_EXPIRING,
    };
    out.key(name.db(), name.user(), record.head.expire_ms, kind);
    // Redis writes each expiry time relative to the first one.
    let base = first_expiry.filter(|_| kind == kind::HASH_EXPIRING).map(|at| at.min(REDIS_FIELD_EXPIRY_MS_MAX));
    base.into_iter().for_each(|base| out.fixed(base));
    out.length(count);
    let mut written = 0;
    hashes::each_field(ctx, name, record, |field, value, expire_ms| {
        if let Some(base) = base {
            out.length(expire_ms.map_or(0, |at| at.min(REDIS_FIELD_EXPIRY_MS_MAX) - base + 1));
        }
        out.string(field);
        out.string(value);
        match kind {
            kind::VALKEY_HASH_EXPIRING => out.fixed(expire_ms.unwrap_or(u64::MAX)),
            kind::HASH => out.summary.omitted_field_expiries += u64::from(expire_ms.is_some()),
            _ => {}
        }
        written += 1;
    })?;
    check_count(count, written, "a hash's fields")
}
