//! From a site's own writes to its cells. The writers of all types note their edits in a journal, which is recorded after each command.

use super::cells::{KEPT_BYTES, KeyCells};
use super::progress::Flush;
use super::records::{COLLECTIONS, Place, TAGS};
use super::{provisional, settings, visible};
use crate::ctx::Ctx;
use crate::dispatch::{self, Row};
use crate::records::privacy::Tag;
use crate::records::{Name, Record, Type};
use crate::reply::{Outcome, Stop, fail};
use crate::strings::Value;
use bytes::Bytes;
use command::{Command, Group, MERGED_VALUE_BYTES_MAX, Trait, slot_of};
use crdt::{Amount, Cell, Dot};

const TOO_LARGE: &str = "NOMERGE an available namespace holds values, fields and members of at most 8 MiB";
const OTHER_TYPE: &str = "NOMERGE an available namespace holds no lists, streams or fields with a TTL";
const OUT_OF_RANGE: &str = "NOMERGE an available namespace counts only with decimal numbers below 10^19";
const TOO_MANY_MEMBERS: &str = "NOMERGE an available namespace renames, copies or stores collections of at most 150,000 members; write larger ones in parts";
const DOUBTFUL_EXPIRY: &str = "TRYAGAIN this key may have expired by a TTL from a site's old disk; nothing was written, retry once all sites are in touch";
const READ_ONLY: &str = "READONLY this site no longer takes writes; connect again to reach another";

/// A command with fewer bytes of arguments cannot fill a log entry with the cells that it names.
const SMALL_COMMAND_BYTES: usize = 2048;
/// Each member of a rewritten collection gets a cell. More would keep the shard busy for about as long as a request may take.
const REWRITTEN_MEMBERS_MAX: u64 = 150_000;
/// The members of a rewritten collection that are read at a time.
const REWRITE_STEP: usize = 1024;

/// The edits that are not yet in the cells.
#[derive(Debug, Default)]
pub(crate) enum Journal {
    /// The shard is not part of a site.
    #[default]
    Off,
    /// The visible records follow the cells.
    Merging,
    /// The cells follow the visible records.
    Recording(Vec<Edit>),
}

/// What a command has done to one key. Its final record tells the rest.
#[derive(Debug)]
pub(crate) struct Edit {
    pub(super) name: Name,
    /// The key was deleted or absent, before all else here.
    pub(super) is_deleted: bool,
    /// Its record, if it was only found expired.
    expired: Option<Record>,
    /// Its whole value was replaced.
    is_rewritten: bool,
    keeps_deadline: bool,
    /// Members with their new values; `None` for a removal.
    members: Vec<(Bytes, Option<Bytes>)>,
    /// The string, or the only member, has got its value by this increment.
    increment: Option<Amount>,
}

impl Edit {
    /// Whether the command gave the key both its whole value and its deadline.
    pub(super) fn replaces_key(&self) -> bool {
        self.is_rewritten && !self.keeps_deadline
    }
}

impl Journal {
    pub(crate) fn is_off(&self) -> bool {
        matches!(self, Journal::Off)
    }

    pub(crate) fn is_recording(&self) -> bool {
        matches!(self, Journal::Recording(_))
    }

    #[inline]
    fn edit(&mut self, name: &Name) -> Option<&mut Edit> {
        if let Journal::Recording(edits) = self { Journal::last_edit(edits, name) } else { None }
    }

    #[inline(never)]
    fn last_edit<'e>(edits: &'e mut Vec<Edit>, name: &Name) -> Option<&'e mut Edit> {
        if edits.last().is_none_or(|last| last.name != *name) {
            edits.push(Edit {
                name: name.clone(),
                is_deleted: false,
                expired: None,
                is_rewritten: false,
                keeps_deadline: false,
                members: Vec::new(),
                increment: None,
            });
        }
        edits.last_mut()
    }

    /// The key's record was written, perhaps with another deadline.
    pub(crate) fn stored(&mut self, name: &Name) {
        self.edit(name);
    }

    /// The key was absent. Its cells may still have a collection that a chore has yet to show, which the write replaces.
    pub(crate) fn created(&mut self, name: &Name) {
        self.edit(name).into_iter().for_each(|edit| edit.is_deleted = true);
    }

    pub(crate) fn deleted(&mut self, name: &Name) {
        if let Some(edit) = self.edit(name) {
            (edit.is_deleted, edit.expired, edit.is_rewritten, edit.members) = (true, None, false, Vec::new());
        }
    }

    /// The deletion was only the key's expiry, by this site's clock.
    pub(crate) fn expired(&mut self, name: &Name, record: Record) {
        self.edit(name).into_iter().for_each(|edit| edit.expired = Some(record.clone()));
    }

    pub(crate) fn rewritten(&mut self, name: &Name) {
        if let Some(edit) = self.edit(name) {
            (edit.is_rewritten, edit.members) = (true, Vec::new());
        }
    }

    /// The rewriting was no change of the deadline.
    pub(crate) fn kept_deadline(&mut self, name: &Name) {
        self.edit(name).into_iter().for_each(|edit| edit.keeps_deadline = true);
    }

    /// A member was set, even to the value that it had, or removed.
    pub(crate) fn member(&mut self, name: &Name, member: &[u8], value: Option<&[u8]>) {
        if let Some(edit) = self.edit(name) {
            edit.members.push((Bytes::copy_from_slice(member), value.map(Bytes::copy_from_slice)));
        }
    }

    /// The last value that was noted is the result of an increment.
    pub(crate) fn incremented(&mut self, amount: impl Into<Amount>) {
        if let Journal::Recording(edits) = self
            && let Some(edit) = edits.last_mut()
        {
            (edit.increment, edit.keeps_deadline) = (Some(amount.into()), true);
        }
    }

    fn take(&mut self) -> Vec<Edit> {
        if let Journal::Recording(edits) = self { std::mem::take(edits) } else { Vec::new() }
    }
}

/// Evaluates a command that may write.
pub(crate) fn run_command(ctx: &mut Ctx<'_>, row: &Row, cmd: &Command) -> Outcome {
    let unconfirmed = ctx.staging()?.overlay.site_time.unconfirmed;
    let (progress, setting) = (&ctx.staging()?.site().progress, settings::changed_by(cmd.spec));
    // A script's commands come here one by one.
    if row.led && setting.is_none() {
        return dispatch::run_row(ctx, row, cmd);
    }
    if progress.membership.is_read_only || progress.is_rolled_back {
        return fail(READ_ONLY);
    }
    cmd.check_merges(progress.membership.allows_conditions).map_err(Stop::Reply)?;
    let names_its_cells = matches!(cmd.spec.group, Group::String | Group::Hash) || cmd.spec.has(Trait::NamesItsCells);
    let doubts_expiry = progress.branches.doubts_deadlines || unconfirmed.is_some();
    provisional::begin_command(ctx, cmd)?;
    unconfirmed.map_or(Ok(()), |time| time.check_sources(ctx, cmd))?;
    let is_guarded = !names_its_cells || cmd.size_bytes() > SMALL_COMMAND_BYTES || doubts_expiry;
    let setting = setting.map(|which| settings::read(ctx, which).map(|before| (which, before))).transpose()?;
    if is_guarded {
        ctx.staging()?.save();
    }
    let size = setting.is_none().then_some(ctx.staging()?.budget()?.size());
    let (outcome, edits) = (dispatch::run_row(ctx, row, cmd), ctx.journal.take());
    let recorded = match (&outcome, setting) {
        (Err(Stop::Engine(_)), _) => Ok(()),
        (Ok(_), Some((which, before))) => settings::note_change(ctx, which, before),
        _ => edits.into_iter().try_for_each(|edit| {
            unconfirmed.map_or(Ok(()), |time| time.check(ctx, cmd, &edit))?;
            record_edit(ctx, edit, is_guarded)
        }),
    };
    if is_guarded {
        if recorded.is_ok() { ctx.staging()?.keep() } else { ctx.staging()?.undo() }
    }
    size.into_iter().try_for_each(|before| super::note_own_change(ctx, before))?;
    recorded.and(outcome)
}

/// Records edits that are no command's own: expiry, eviction, erasure and retention.
pub(crate) fn record(ctx: &mut Ctx<'_>) -> Outcome<()> {
    ctx.journal.take().into_iter().try_for_each(|edit| record_edit(ctx, edit, false))
}

/// Only a guarded edit can be undone, and so be refused.
fn record_edit(ctx: &mut Ctx<'_>, edit: Edit, is_guarded: bool) -> Outcome<()> {
    let (mut cells, sets_deadline) = (KeyCells::of_key(ctx, &edit.name)?, edit.replaces_key());
    let record = ctx.get(edit.name.record())?.as_ref().map(Record::decode).transpose()?;
    let (now, site) = (ctx.env.now_ms, ctx.staging()?.site());
    if let Some(expired) = edit.expired.filter(|_| record.is_none() && site.progress.keeps_expired_keys()) {
        cells.lapse(ctx, &edit.name, expired)?;
        return cells.save(ctx, None);
    }
    // During the backfill, a cell may lack the value that an increment builds on.
    let (dot, increment) = (site.next_dot(), edit.increment.filter(|_| site.progress.backfill.is_none()));
    let progress = site.progress.clone();
    let is_ancestor = |branch| progress.branches.contains(branch);
    if edit.is_deleted {
        let may_refuse = is_guarded && progress.branches.doubts_deadlines;
        if may_refuse && cells.visible().is_some() && cells.head.is_expiry_disputed(now) {
            return fail(DOUBTFUL_EXPIRY);
        }
        cells.delete(dot);
    }
    let Some(record) = record else { return cells.save(ctx, None) };
    let (is_new, deadline) = (cells.visible().is_none(), record.head.expire_ms);
    provisional::mark(ctx, &mut cells, record.head)?;
    let collection = COLLECTIONS.iter().position(|kind| *kind == record.head.kind);
    cells.clear_members(dot, collection.filter(|_| !edit.is_rewritten));
    match (collection, increment) {
        (None, Some(amount)) => cells.head.add(dot, amount, is_ancestor),
        (None, None) if edit.is_rewritten => {
            let kept = kept_string(ctx, &edit.name, record)?.or_else(fail)?;
            if sets_deadline {
                cells.head.set_with_deadline(dot, now, kept, deadline);
                return cells.save(ctx, None);
            }
            cells.head.set(dot, now, kept);
        }
        (None, None) => {}
        (Some(collection), _) if edit.is_rewritten => {
            if is_guarded && visible::count_members(&edit.name, &record)? > REWRITTEN_MEMBERS_MAX {
                return fail(TOO_MANY_MEMBERS);
            }
            cells.head.remove();
            let mut position = Some(0);
            while let Some(from) = position {
                position =
                    copy_members(ctx, &mut cells, dot, (collection, &edit.name, &record), from)?.or_else(fail)?;
                ctx.check_entry_size(0)?;
            }
        }
        (Some(collection), _) => {
            for (member, value) in edit.members {
                if is_guarded {
                    value.iter().try_for_each(|value| check_size(&member, value)).or_else(fail)?;
                    ctx.check_entry_size(0)?;
                }
                cells.change_member(ctx, collection, &member, |cell| {
                    match (value, increment) {
                        (None, _) => cell.remove(),
                        (_, Some(amount)) => cell.add(dot, amount, is_ancestor),
                        (Some(value), None) => cell.set(dot, now, value),
                    }
                    None
                })?;
            }
        }
    }
    if is_new && deadline.is_none() && !sets_deadline {
        cells.head.create_key(dot);
    } else if is_new || sets_deadline {
        cells.head.set_deadline(dot, now, deadline);
    } else if deadline != cells.head.deadline() {
        let change = if progress.has_current_format() { Cell::renew_deadline } else { Cell::set_deadline };
        change(&mut cells.head, dot, now, deadline);
    }
    cells.save(ctx, None)
}

fn check_size(member: &[u8], value: &[u8]) -> Result<(), &'static str> {
    if member.len().max(value.len()) > MERGED_VALUE_BYTES_MAX { Err(TOO_LARGE) } else { Ok(()) }
}

/// What a head keeps of a visible string, or why the record cannot merge.
pub(super) fn kept_string(ctx: &Ctx<'_>, name: &Name, record: Record) -> Outcome<Result<Bytes, &'static str>> {
    if record.head.kind != Type::String {
        return Ok(Err(OTHER_TYPE));
    }
    let value = Value::of(name, record)?;
    Ok(if value.len() > MERGED_VALUE_BYTES_MAX {
        Err(TOO_LARGE)
    } else {
        Ok(value.slice(ctx, 0..value.len().min(KEPT_BYTES))?)
    })
}

/// Writes some visible members, from a position on, to their cells. Returns the next position, or why they cannot merge.
pub(super) fn copy_members(
    ctx: &mut Ctx<'_>,
    cells: &mut KeyCells,
    dot: Dot,
    (collection, name, record): (usize, &Name, &Record),
    from: u32,
) -> Outcome<Result<Option<u32>, &'static str>> {
    if record.head.fields.is_some() {
        return Ok(Err(OTHER_TYPE));
    }
    let (now, (members, next)) = (ctx.env.now_ms, visible::members(ctx, name, record, from, REWRITE_STEP)?);
    if let Err(why) = members.iter().try_for_each(|(member, value)| check_size(member, value)) {
        return Ok(Err(why));
    }
    for (member, value) in members {
        cells.change_member(ctx, collection, &member, |cell| {
            cell.set(dot, now, value);
            None
        })?;
    }
    Ok(Ok(next))
}

/// The text to store for the `sum` of a float increment, and in a site the amount that leads there from `old`.
pub(crate) fn float_increment(ctx: &Ctx<'_>, old: Option<&[u8]>, sum: String) -> Outcome<(String, Amount)> {
    if !ctx.journal.is_recording() {
        return Ok((sum, Amount::default()));
    }
    let Some((old, sum)) = Amount::parse(old.unwrap_or(b"0")).zip(Amount::parse(sum.as_bytes())) else {
        return fail(OUT_OF_RANGE);
    };
    Ok((sum.to_string(), sum - old))
}

/// A member's score after an increment, and in a site the amount. There, the cell decides how the sum is rounded.
pub(crate) fn incremented_score(
    ctx: &mut Ctx<'_>,
    key: &[u8],
    member: &[u8],
    old: Option<f64>,
    by: f64,
) -> Outcome<(f64, Amount)> {
    if !ctx.journal.is_recording() || ctx.staging()?.site().progress.backfill.is_some() {
        return Ok((old.unwrap_or(0.0) + by, Amount::default()));
    }
    let Some(amount) = Amount::from_float(old.unwrap_or(0.0) + by).and(Amount::from_float(by)) else {
        return fail(OUT_OF_RANGE);
    };
    // The cell of an absent member may belong to a key that has just expired, or to a hidden collection.
    if old.is_none() {
        return Ok((amount.to_float(), amount));
    }
    let name = ctx.name(key)?;
    let collection = COLLECTIONS.iter().position(|kind| *kind == Type::SortedSet).expect("sorted sets are collections");
    let mut cell = KeyCells::of_key(ctx, &name)?.member(ctx, collection, member)?;
    cell.add(Dot { site: 0, branch: 0, number: u64::MAX }, amount, |_| false);
    Ok((cell.score().unwrap_or(by), amount))
}

/// Whether the cells may hold keys without a visible record, so that a deletion has an effect even if it finds none.
pub(crate) fn keeps_expired_keys(ctx: &mut Ctx<'_>) -> Outcome<bool> {
    Ok(ctx.journal.is_recording() && ctx.staging()?.site().progress.keeps_expired_keys())
}

/// Logs the markers of a flushed database: for its keys and its tags.
pub(crate) fn note_flush(ctx: &mut Ctx<'_>, db: u16) -> Outcome<()> {
    mark_flushed(ctx, [0, TAGS].map(|offset| u32::from(db) + offset))
}

/// The same for a database without visible keys. It keeps its tags, and loses only the keys that have lapsed.
pub(crate) fn note_empty_flush(ctx: &mut Ctx<'_>, db: u16) -> Outcome<()> {
    if keeps_expired_keys(ctx)? { mark_flushed(ctx, [db.into()]) } else { Ok(()) }
}

fn mark_flushed<const N: usize>(ctx: &mut Ctx<'_>, databases: [u32; N]) -> Outcome<()> {
    if ctx.journal.is_recording() {
        let site = ctx.staging()?.site();
        let dot = site.next_dot();
        let markers = databases.map(|db| (db, Flush::new(dot, site.progress.flushes.get(&db))));
        ctx.staging()?.change_progress(|progress| progress.flushes.extend(markers));
    }
    Ok(())
}

/// Records that a privacy tag was added or removed.
pub(crate) fn note_tag(ctx: &mut Ctx<'_>, db: u16, tag: &Tag, is_added: bool) -> Outcome<()> {
    if !ctx.journal.is_recording() {
        return Ok(());
    }
    let mut cells = KeyCells::open(ctx, Place::new(u32::from(db) + TAGS, slot_of(&tag.key).0, &tag.encode()))?;
    if is_added {
        cells.head.set(ctx.staging()?.site().next_dot(), ctx.env.now_ms, Bytes::new())
    } else {
        cells.head.remove()
    }
    cells.save(ctx, None)
}
