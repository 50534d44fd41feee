//! A command's evaluation context: key lookup, record decoding, and the bookkeeping that every change of a key entails
//! (counts, expiry index, subject index, retention, garbage, watches), so that no command can omit it.

use crate::cross_shard::{self, Speculation};
use crate::directory::Directory;
use crate::env::{Env, Formats, Layout};
use crate::eviction::{self, Accesses};
use crate::notifications::Event;
use crate::records::{self, Flags, Head, Home, KeyBuf, Name, Record, Type};
use crate::reply::{Outcome, WRONG_TYPE, fail, fail_with};
use crate::scripting::{Deadline, Scripts};
use crate::sites::Journal;
use crate::split;
use crate::staging::{Staging, split_record};
use crate::strings::{self, Detached};
use crate::subjects::retention;
use crate::wait::Wait;
use bytes::Bytes;
use command::{KeyPosition, SlotRange};
use std::cell::Cell;
use std::ops::{ControlFlow, Range};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use stdx::Rng;
use storage::{EngineError, PREFETCH_KEYS_MIN, View, Visit};

/// Effects of one command or one EXEC, in bytes: one log entry holds all of them.
pub(crate) const EFFECTS_LIMIT_BYTES: usize = command::MAX_VALUE_BYTES;

/// The size that no log entry may exceed, in bytes. One command may go beyond [`EFFECTS_LIMIT_BYTES`] up to this: a new score for a
/// member of the largest size changes three records that hold the member.
const ENTRY_LIMIT_BYTES: usize = 240 << 20;
/// The same below cluster version 15, where the frames between nodes are smaller.
const OLD_ENTRY_LIMIT_BYTES: usize = 132 << 20;

/// The overhead of one sub-record change in an entry, in bytes: its key's prefix and lengths.
pub(crate) const EFFECT_BYTES: u64 = 40;

/// The evaluation context of one command.
pub(crate) struct Ctx<'a> {
    pub(crate) env: Env,
    pub(crate) rng: &'a mut Rng,
    pub(crate) access: Access<'a>,
    /// The script runtime. `None` on the read path and while a script runs.
    pub(crate) scripts: Option<&'a mut Scripts>,
    /// Set while a script runs.
    pub(crate) deadline: Option<Deadline>,
    /// Whether a key was found expired at a time that the log does not prove yet.
    pub(crate) unproven: Cell<bool>,
    /// The wait condition of a blocking command that found nothing.
    pub(crate) wait: Option<Box<Wait>>,
    /// Whether lookups count as accesses for LRU and LFU.
    pub(crate) touches: bool,
    /// The shard is over its memory limit or quota and eviction cannot help: `denyoom` commands fail in scripts, too.
    pub(crate) full: bool,
    /// Set in a run over the fetched records of a transaction.
    pub(crate) speculation: Option<Rc<Speculation>>,
    /// In a site: the edits that its cells have yet to follow.
    pub(crate) journal: Journal,
    /// The first key of the running command, if the parser has hashed it. It is recognised by its address, which is valid
    /// while the command runs.
    pub(crate) located_key: Option<(*const [u8], KeyPosition)>,
}

pub(crate) enum Access<'a> {
    /// Applied state only.
    Read { view: &'a dyn View, directory: &'a Directory },
    /// A leader's applied state plus all proposed effects.
    Write(Staging<'a>),
}

impl<'a> Ctx<'a> {
    pub(crate) fn new(env: Env, rng: &'a mut Rng, access: Access<'a>, scripts: Option<&'a mut Scripts>) -> Ctx<'a> {
        let unproven = Cell::new(false);
        Ctx {
            env,
            rng,
            access,
            scripts,
            deadline: None,
            unproven,
            wait: None,
            touches: false,
            full: false,
            speculation: None,
            journal: Journal::Off,
            located_key: None,
        }
    }
}

// Raw records.
impl<'a> Ctx<'a> {
    #[inline]
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.deadline.as_ref().map_or(Ok(()), Deadline::count_record)?;
        match &self.access {
            Access::Read { view, .. } => view.get(key),
            Access::Write(staging) => staging.get(key),
        }
    }

    pub(crate) fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        match &self.access {
            Access::Read { view, .. } => view.scan(start, end, visit),
            Access::Write(staging) => self.until_deadline(visit, |visit| staging.scan(start, end, visit)),
        }
    }

    pub(crate) fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        match &self.access {
            Access::Read { view, .. } => view.scan_reverse(start, end, visit),
            Access::Write(staging) => self.until_deadline(visit, |visit| staging.scan_reverse(start, end, visit)),
        }
    }

    /// Scans forwards or backwards with a visitor that may fail. Its first error ends the scan.
    pub(crate) fn try_scan(
        &self,
        start: &[u8],
        end: &[u8],
        backwards: bool,
        mut visit: impl FnMut(&[u8], &Bytes) -> Outcome<ControlFlow<()>>,
    ) -> Outcome<()> {
        let mut result = Ok(());
        let visit: Visit<'_> = &mut |key, value| {
            visit(key, value).unwrap_or_else(|stop| {
                result = Err(stop);
                ControlFlow::Break(())
            })
        };
        if backwards { self.scan_reverse(start, end, visit) } else { self.scan(start, end, visit) }?;
        result
    }

    /// Runs a scan that fails once the running script's time is up.
    fn until_deadline(
        &self,
        visit: Visit<'_>,
        scan: impl FnOnce(Visit<'_>) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let Some(deadline) = &self.deadline else { return scan(visit) };
        let mut in_time = Ok(());
        scan(&mut |key, value| {
            in_time = deadline.count_record();
            if in_time.is_ok() { visit(key, value) } else { ControlFlow::Break(()) }
        })?;
        in_time
    }

    /// Announces that the reply will hold `bytes` that are not read from records.
    pub(crate) fn charge(&self, bytes: usize) -> Result<(), EngineError> {
        match &self.access {
            Access::Read { view, .. } => view.charge(bytes),
            Access::Write(_) => Ok(()),
        }
    }

    /// Bytes of effects so far, of all commands of the entry.
    pub(crate) fn effects_bytes(&self) -> usize {
        match &self.access {
            Access::Read { .. } => 0,
            Access::Write(staging) => staging.draft.size(),
        }
    }

    /// Fails if `more` bytes of effects would exceed the size limit of a log entry.
    pub(crate) fn check_entry_size(&self, more: usize) -> Outcome<()> {
        let limit = if self.env.allows(Formats::LargeValues) { ENTRY_LIMIT_BYTES } else { OLD_ENTRY_LIMIT_BYTES };
        if self.effects_bytes() + more <= limit {
            return Ok(());
        }
        fail_with(format!(
            "ERR the effects of this command would exceed Polder's limit of {} MiB; change less at once",
            limit >> 20
        ))
    }

    /// Whether a script calls the command that is evaluated.
    pub(crate) fn in_script(&self) -> bool {
        self.scripts.is_none() && matches!(self.access, Access::Write(_))
    }

    /// The writing side. Dispatch never runs a writing command on a reader; if it did, the client would get this error.
    pub(crate) fn staging(&mut self) -> Outcome<&mut Staging<'a>> {
        match &mut self.access {
            Access::Write(staging) => Ok(staging),
            Access::Read { .. } => fail("ERR Polder cannot write on a read-only path"),
        }
    }
}

// Keys.
impl Ctx<'_> {
    #[inline]
    pub(crate) fn keyspace(&mut self, db: u16) -> Outcome<u32> {
        match &mut self.access {
            Access::Read { directory, .. } => Ok(directory.keyspace(db)),
            Access::Write(staging) => Ok(staging.keyspace(db)?),
        }
    }

    /// The databases that may hold keys.
    pub(crate) fn databases(&mut self) -> Outcome<Range<u16>> {
        Ok(0..match (&mut self.access, self.env.layout) {
            (_, Layout::Sharded) => 1,
            (Access::Read { directory, .. }, _) => directory.databases(),
            (Access::Write(staging), _) => staging.keyspaces()?.databases(),
        })
    }

    /// Locates a key of the connection's database.
    #[inline(always)]
    pub(crate) fn name(&mut self, user: &[u8]) -> Outcome<Name> {
        self.name_in(self.env.db, user)
    }

    /// Locates a key of any database.
    #[inline(always)]
    pub(crate) fn name_in(&mut self, db: u16, user: &[u8]) -> Outcome<Name> {
        let position = match self.located_key {
            Some((key, position)) if std::ptr::eq(key, user) => position,
            _ => KeyPosition::of(user),
        };
        debug_assert_eq!(position, KeyPosition::of(user), "the located key is the running command's");
        let name = Name::at(db, self.keyspace(db)?, user, position);
        cross_shard::check_key(self, &name)?;
        Ok(name)
    }

    /// Whether a transaction has locked the key, so that background work must leave it alone.
    pub(crate) fn is_locked(&self, name: &Name) -> bool {
        matches!(&self.access, Access::Write(staging) if staging.overlay.locks.blocks(name, true))
    }

    /// The slots that the shard owns; `None` means every slot in which it has records. Slots that a split gave away may
    /// still have records that await deletion.
    pub(crate) fn held(&self) -> Outcome<Option<SlotRange>> {
        match (&self.access, self.env.layout) {
            (Access::Read { directory, .. }, _) => Ok(directory.held()),
            (Access::Write(_), Layout::Colocated) => Ok(self.env.is_partial().then_some(self.env.slots)),
            (Access::Write(staging), Layout::Sharded) => Ok(split::held(staging)?),
        }
    }

    /// The range of a keyspace's keys from a SCAN position on, limited to the shard's slots.
    pub(crate) fn keys_from(&self, keyspace: u32, position: u64) -> Outcome<(KeyBuf, KeyBuf)> {
        let (start, end) = records::meta_range(keyspace, position);
        let end = match self.held()? {
            Some(held) => records::meta_range(keyspace, u64::from(held.end + 1) << 32).0,
            None => end,
        };
        Ok((start.min(end.clone()), end))
    }

    /// Whether a time has passed. Marks the reply as unproven if the log does not prove that yet.
    pub(crate) fn is_past(&self, at_ms: u64) -> bool {
        let past = self.env.now_ms > at_ms;
        if past && self.env.proven_ms <= at_ms {
            self.unproven.set(true);
        }
        past
    }

    /// Whether a key has expired. May mark the reply as unproven, like `is_past`.
    pub(crate) fn is_gone(&self, record: &Record) -> bool {
        record.head.gone_ms().is_some_and(|at| self.is_past(at))
    }

    /// The record of a key as a reader sees it: expired keys are hidden.
    #[inline]
    pub(crate) fn read(&self, name: &Name) -> Outcome<Option<Record>> {
        let record = self.read_uncounted(name)?;
        self.count_lookup(record.is_some());
        Ok(record)
    }

    /// Locates and reads a key of the connection's database; `WRONGTYPE` unless it is absent or of type `kind`.
    pub(crate) fn read_typed(&mut self, user: &[u8], kind: Type) -> Outcome<Option<(Name, Record)>> {
        let name = self.name(user)?;
        let Some(record) = self.read(&name)? else { return Ok(None) };
        Ok(Some((name, typed(record, kind)?)))
    }

    /// Counts a keyspace hit or miss.
    #[inline]
    pub(crate) fn count_lookup(&self, is_hit: bool) {
        if !matches!(&self.access, Access::Write(staging) if staging.overlay.repeats_read) {
            let counters = &self.accesses().counters;
            if is_hit { &counters.hits } else { &counters.misses }.fetch_add(1, Relaxed);
        }
    }

    /// Like `read`, but counts neither a hit nor a miss.
    #[inline(always)]
    pub(crate) fn read_uncounted(&self, name: &Name) -> Outcome<Option<Record>> {
        let Some(value) = self.get(name.record())? else { return Ok(None) };
        let record = Record::of(value)?;
        if self.is_gone(&record) {
            return Ok(None);
        }
        self.note_use(name);
        Ok(Some(record))
    }

    /// The record of a key for a command that may write it. An expired key is deleted first.
    #[inline]
    pub(crate) fn open(&mut self, name: &Name) -> Outcome<Option<Record>> {
        self.open_value(name, self.get(name.record())?)
    }

    /// Like `open`, for a command that does not use the old value: a string's body may be missing. That often spares a disk read.
    #[inline(always)]
    pub(crate) fn open_to_replace(&mut self, name: &Name) -> Outcome<Option<Record>> {
        let value = self.staging()?.get_to_replace(name.record())?;
        self.open_value(name, value)
    }

    /// Like `open`, for a record that was just read.
    #[inline(always)]
    pub(crate) fn open_value(&mut self, name: &Name, value: Option<Bytes>) -> Outcome<Option<Record>> {
        let Some(value) = value else { return Ok(None) };
        let record = Record::of(value)?;
        if !record.expired(self.env.now_ms) {
            self.note_use(name);
            return Ok(Some(record));
        }
        self.remove_expired(name, &record)?;
        Ok(None)
    }

    /// Loads the records of keys that are about to be opened into the CPU cache.
    pub(crate) fn prefetch(&self, names: &[Name]) {
        if let Access::Write(staging) = &self.access
            && names.len() >= PREFETCH_KEYS_MIN
        {
            staging.base.prefetch(&Vec::from_iter(names.iter().map(Name::record)));
            self.accesses().prefetch(names.iter().map(Name::keyspace_and_hash));
        }
    }

    /// This node's record of key accesses.
    pub(crate) fn accesses(&self) -> &Accesses {
        match &self.access {
            Access::Read { directory, .. } => directory.accesses(),
            Access::Write(staging) => &staging.overlay.accesses,
        }
    }

    fn note_use(&self, name: &Name) {
        if self.touches {
            let (keyspace, hash) = name.keyspace_and_hash();
            self.accesses().note(keyspace, hash, self.env.now_ms);
        }
    }

    /// Overwrites a key. The sub-records of the old value become garbage.
    #[inline(always)]
    pub(crate) fn replace(&mut self, name: &Name, old: Option<&Record>, head: Head, body: &[&[u8]]) -> Outcome<()> {
        if let Some(old) = old {
            self.discard(name, old)?;
        }
        self.journal.rewritten(name);
        self.update(name, old, head, body)
    }

    /// Writes a key and keeps its sub-records, if any.
    pub(crate) fn update(&mut self, name: &Name, old: Option<&Record>, mut head: Head, body: &[&[u8]]) -> Outcome<()> {
        let (now_ms, is_merging) = (self.env.now_ms, matches!(self.journal, Journal::Merging));
        if old.is_none() {
            self.note_use(name);
            self.journal.created(name);
            self.staging()?.register_database(name.db())?;
            self.count_change(name, 1)?;
            let staging = self.staging()?;
            staging.notify(Event::NEW, name.db(), name.user())?;
            if let Some(index_key) = staging.matcher()?.index_key(name.record()) {
                staging.put(index_key, Bytes::new());
            }
        }
        let (staging, mut was_due_ms) = (self.staging()?, old.and_then(|r| r.head.due_ms()));
        let max_age_ms = staging.matcher()?.max_age_ms(name.user());
        if max_age_ms.is_some() || old.is_some_and(|old| old.head.cap.is_some()) {
            let stored = if old.is_some() { stored_head(staging, name)? } else { None };
            // A merge keeps the deadline that its writer chose.
            head = retention::on_write(head, stored, max_age_ms.filter(|_| !is_merging), now_ms);
            was_due_ms = stored.and_then(|stored| stored.due_ms());
        } else {
            head.cap = None;
        }
        self.store(name, was_due_ms, head, body)
    }

    /// Writes a key's record as it is given. `was_due_ms` is its time in the expiry index.
    pub(crate) fn store(
        &mut self,
        name: &Name,
        was_due_ms: Option<u64>,
        mut head: Head,
        body: &[&[u8]],
    ) -> Outcome<()> {
        head.cap = head.cap.filter(|_| self.env.allows(Formats::Extended));
        self.journal.stored(name);
        let staging = self.staging()?;
        index_expiry(staging, name, was_due_ms, head.due_ms());
        // Key and value share one allocation: both live exactly as long as the overlay and the batch need them.
        let key_len = name.record().len();
        let mut buf = Vec::with_capacity(key_len + HEAD_BYTES_MAX + body.iter().map(|b| b.len()).sum::<usize>());
        buf.extend_from_slice(name.record());
        records::write_value(&mut buf, head, body);
        staging.put_joined(buf, key_len);
        staging.touch(name.db(), name.user());
        Ok(())
    }

    /// Writes a sub-record. Key and value share one allocation, as in `update`.
    pub(crate) fn put_part(&mut self, mut key: KeyBuf, value: &[u8]) -> Outcome<()> {
        let key_len = key.len();
        key.extend_from_slice(value);
        let (key, value) = split_record(Bytes::from_owner(key), key_len);
        self.staging()?.put(key, value);
        Ok(())
    }

    /// Signals the change of a key when only its sub-records were written.
    pub(crate) fn touch(&mut self, name: &Name) -> Outcome<()> {
        self.staging()?.touch(name.db(), name.user());
        Ok(())
    }

    /// Emits a keyspace notification.
    #[inline]
    pub(crate) fn notify(&mut self, event: Event, name: &Name) -> Outcome<()> {
        Ok(self.staging()?.notify(event, name.db(), name.user())?)
    }

    /// Deletes a key and its sub-records, and emits `del`.
    pub(crate) fn remove(&mut self, name: &Name, record: &Record) -> Outcome<()> {
        self.discard(name, record)?;
        self.detach(name, record)?;
        self.notify(Event::generic("del"), name)
    }

    /// Like `remove`, but the caller emits the notification: the key was moved or evicted.
    pub(crate) fn vacate(&mut self, name: &Name, record: &Record) -> Outcome<()> {
        self.discard(name, record)?;
        self.detach(name, record)
    }

    /// Removes a key but leaves its sub-records, which another key has taken over.
    pub(crate) fn detach(&mut self, name: &Name, record: &Record) -> Outcome<()> {
        self.erase(name, record)?;
        self.staging()?.touch(name.db(), name.user());
        Ok(())
    }

    /// Deletes an expired key.
    pub(crate) fn remove_expired(&mut self, name: &Name, record: &Record) -> Outcome<()> {
        // The caller's record may lack its string.
        let stored = if self.journal.is_recording() { self.get(name.record())? } else { None };
        let whole = stored.map(|stored| strings::outlasting(self, name, Record::of(stored)?)).transpose()?;
        self.discard(name, record)?;
        self.erase(name, record)?;
        if let Some(whole) = whole {
            self.journal.expired(name, whole);
        }
        self.staging()?.touch_expired(name.db(), name.user());
        self.accesses().counters.expired.fetch_add(1, Relaxed);
        if record.head.gone_ms() != record.head.expire_ms {
            // The key ended with the last field of its hash, before a TTL of its own.
            self.notify(Event::hash("hexpired"), name)?;
            return self.notify(Event::generic("del"), name);
        }
        self.notify(Event::EXPIRED, name)
    }

    fn erase(&mut self, name: &Name, record: &Record) -> Outcome<()> {
        self.count_change(name, -1)?;
        self.journal.deleted(name);
        let staging = self.staging()?;
        let is_retained = staging.matcher()?.max_age_ms(name.user()).is_some();
        let due_ms =
            if is_retained { stored_head(staging, name)?.and_then(|head| head.due_ms()) } else { record.head.due_ms() };
        index_expiry(staging, name, due_ms, None);
        if let Some(index_key) = staging.matcher()?.index_key(name.record()) {
            staging.delete(index_key);
        }
        staging.delete(Bytes::copy_from_slice(name.record()));
        Ok(())
    }

    /// Gives up the sub-records of a value, if it has any.
    #[inline]
    pub(crate) fn discard(&mut self, name: &Name, record: &Record) -> Outcome<()> {
        record.home()?.map_or(Ok(()), |home| self.discard_parts(name, record, home))
    }

    fn discard_parts(&mut self, name: &Name, record: &Record, home: Home) -> Outcome<()> {
        if let Some(string) = Detached::decode(name, record)? {
            return string.delete(self);
        }
        eviction::discarded(self, name, record, None)?;
        let prefix = records::sub_prefix(name.keyspace(), home.slot, home.version);
        self.staging()?.put_garbage(records::garbage_collection(&prefix));
        Ok(())
    }
}

/// The longest head of a META value: tag, expiry and times of fields, bytes.
const HEAD_BYTES_MAX: usize = 25;

/// A key's stored head. A command that writes a key twice does not know that a retention rule has capped it.
fn stored_head(staging: &Staging<'_>, name: &Name) -> Result<Option<Head>, EngineError> {
    Ok(staging.get(name.record())?.as_ref().map(Record::decode).transpose()?.map(|record| record.head))
}

/// Moves a key's record in the expiry index.
#[inline]
fn index_expiry(staging: &mut Staging<'_>, name: &Name, old: Option<u64>, fresh: Option<u64>) {
    if old != fresh {
        move_expiry(staging, name, old, fresh);
    }
}

fn move_expiry(staging: &mut Staging<'_>, name: &Name, old: Option<u64>, fresh: Option<u64>) {
    if let Some(at) = old {
        staging.delete(Bytes::copy_from_slice(&name.expiry_key(at)));
    }
    if let Some(at) = fresh {
        let key = Bytes::copy_from_slice(&name.expiry_key(at));
        let head = &mut staging.overlay.numbers.expiry_head;
        if key < *head {
            *head = key.clone();
        }
        staging.put(key, Bytes::new());
    }
}

/// The record if it is of type `kind`; `WRONGTYPE` otherwise.
pub(crate) fn typed(record: Record, kind: Type) -> Outcome<Record> {
    if record.head.kind == kind { Ok(record) } else { fail(WRONG_TYPE) }
}

/// The head of a plain string.
pub(crate) fn string_head(expire_ms: Option<u64>) -> Head {
    Head::new(Type::String, Flags::NONE, expire_ms)
}

/// An owned copy of a key.
pub(crate) fn owned(key: &KeyBuf) -> Bytes {
    Bytes::copy_from_slice(key)
}
