//! Reading and changing the cells of one key, with their records in the feed and the index of tombstones.
//!
//! Deleting a database or a large key only logs a marker. Every read of a cell applies the markers first.

use super::branches::apply_joins;
use super::progress::Progress;
use super::provisional::ProvisionalTtl;
use super::records::{self, COLLECTIONS, Place, Stored, Summary, index_key, lapsed_key};
use crate::ctx::Ctx;
use crate::records::{Kind, Name, Record, Type, damaged, successor};
use crate::reply::Outcome;
use crate::staging::Staging;
use crate::strings;
use bytes::Bytes;
use crdt::{Cell, Dot, NUMBER_BYTES_MAX, SiteId};

/// A stored head keeps this much of its winning string. A string of this length is no number, so it is the visible one.
pub(super) const KEPT_BYTES: usize = NUMBER_BYTES_MAX + 1;
/// The member cells that a deletion or a change of type visits at once. A chore visits the others.
pub(super) const VISITED_AT_ONCE: usize = 128;
/// In an entry of this size, all are left to chores.
const LARGE_ENTRY_BYTES: usize = 4 << 20;

/// In the feed: who has this state of a cell already, and need not get it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Holder(pub u32);

impl Holder {
    /// No site has this ID.
    const NOBODY: Holder = Holder(0);

    /// A site's leader of this epoch, since a later one may have lost the cell. For epoch 0, the site.
    pub fn new(site: SiteId, epoch: u64) -> Holder {
        Holder(if epoch == 0 { site } else { epoch as u32 | 1 << 31 })
    }
}

/// A member of a collection, by its position in [`COLLECTIONS`], with its cell.
pub(super) struct Member {
    pub collection: usize,
    pub name: Bytes,
    pub cell: Cell,
}

/// The cells of a key. Changes of members are written at once, and the head by `save`.
pub(super) struct KeyCells {
    pub place: Place,
    pub head: Cell,
    summary: Summary,
    stored: (Stored, Summary),
    /// The head has only the beginning of its winning string, and the visible record has all of it.
    lacks_string: bool,
}

impl KeyCells {
    pub fn open(ctx: &mut Ctx<'_>, place: Place) -> Outcome<KeyCells> {
        let progress = ctx.staging()?.site().progress.clone();
        KeyCells::read(ctx, &progress, place)
    }

    pub fn of_key(ctx: &mut Ctx<'_>, name: &Name) -> Outcome<KeyCells> {
        KeyCells::open(ctx, Place::new(name.db().into(), name.slot(), name.user()))
    }

    pub fn read(ctx: &Ctx<'_>, progress: &Progress, place: Place) -> Outcome<KeyCells> {
        let (stored, flush) = (load(ctx, &place.0, place.slot())?, progress.flushes.get(&place.db()));
        let mut cells = KeyCells { place, head: stored.0.cell.clone(), summary: stored.1, stored, lacks_string: false };
        if let Some(flush) = flush.filter(|flush| cells.summary.flushed < flush.marker) {
            let branch = flush.branch_after(std::mem::replace(&mut cells.summary.flushed, flush.marker));
            if cells.visible().is_some() {
                // A page may carry this deletion before it is stored, so its dot must not change with a later flush's marker.
                // No write has the head's number in the feed.
                let dot = Dot { site: progress.membership.site, branch, number: cells.number() };
                cells.head.delete_key(dot);
                apply_joins(ctx, &mut cells.head, cells.place.slot())?;
                cells.clear_members(Dot { number: flush.marker, ..dot }, None);
                cells.end_lapse();
            }
        }
        cells.lacks_string =
            cells.lapsed_at().is_none() && cells.head.winner_mut().is_some_and(|kept| kept.len() == KEPT_BYTES);
        Ok(cells)
    }

    /// The head's number in the feed; 0 if it is not stored.
    pub fn number(&self) -> u64 {
        self.stored.0.number
    }

    /// Whether the head's last change has a number up to `stable`.
    pub fn is_stable(&self, stable: u64) -> bool {
        self.number() <= stable && self.head == self.stored.0.cell
    }

    pub fn has_members(&self) -> bool {
        self.summary.members > 0
    }

    /// The members of a collection that are not removed.
    pub fn live(&self, collection: usize) -> u64 {
        self.summary.live[collection]
    }

    /// A bit for each collection with members that are not removed.
    pub fn live_collections(&self) -> u32 {
        (0..COLLECTIONS.len()).map(|at| u32::from(self.live(at) > 0) << at).sum()
    }

    /// The collection that clients see.
    pub fn visible_collection(&self) -> Option<usize> {
        self.summary.live.iter().position(|live| *live > 0).filter(|_| !self.head.has_value())
    }

    /// The type that clients see; `None` if the key is absent.
    pub fn visible(&self) -> Option<Type> {
        self.head.has_value().then_some(Type::String).or(self.visible_collection().map(|at| COLLECTIONS[at]))
    }

    /// The key's name, and its visible record, even if that has expired.
    pub fn record(&self, ctx: &mut Ctx<'_>) -> Outcome<(Name, Option<Record>)> {
        let name = ctx.name_in(self.place.db() as u16, &self.place.key())?;
        let record = ctx.get(name.record())?.as_ref().map(Record::decode).transpose()?;
        Ok((name, record))
    }

    /// Completes the winning string from the visible record.
    pub fn load_string(&mut self, ctx: &mut Ctx<'_>) -> Outcome<()> {
        if self.lacks_string {
            let (name, record) = self.record(ctx)?;
            self.take_string(ctx, &name, record.ok_or_else(|| damaged("a cell without its visible string"))?)?;
        }
        Ok(())
    }

    /// The string that clients see, unless only the visible record has it.
    pub fn loaded_text(&self) -> Option<Bytes> {
        debug_assert!(
            !self.lacks_string || self.head.longest_value() >= KEPT_BYTES,
            "a string is loaded before it is replaced"
        );
        self.head.text().filter(|_| !self.lacks_string)
    }

    /// The length of the longest value, also if the head keeps only its beginning.
    pub fn longest_string(&self, ctx: &mut Ctx<'_>) -> Outcome<usize> {
        let kept = self.head.longest_value();
        if !self.lacks_string {
            return Ok(kept);
        }
        let (name, record) = self.record(ctx)?;
        let value = record.map(|record| strings::Value::of(&name, record)).transpose()?;
        Ok(value.map_or(0, |value| value.len()).max(kept))
    }

    fn take_string(&mut self, ctx: &Ctx<'_>, name: &Name, record: Record) -> Outcome<()> {
        let string = strings::load(ctx, name, record)?;
        self.head.winner_mut().into_iter().for_each(|kept| kept.clone_from(&string));
        self.lacks_string = false;
        Ok(())
    }

    /// Whether the head has long values, which a site with the feed up to `number` has had.
    pub fn has_sent_values(&self, number: u64) -> bool {
        (1..=number).contains(&self.summary.values_number) && self.head.longest_value() >= KEPT_BYTES
    }

    /// The deadline of a [lapsed](super::lapsed) key.
    pub fn lapsed_at(&self) -> Option<u64> {
        Some(self.summary.lapsed_ms).filter(|at| *at > 0)
    }

    /// Keeps an expired key whose visible `record` was just deleted.
    pub fn lapse(&mut self, ctx: &Ctx<'_>, name: &Name, record: Record) -> Outcome<()> {
        if self.lacks_string {
            self.take_string(ctx, name, record)?;
            // The whole string is no news for the feed.
            self.stored.0.cell.clone_from(&self.head);
        }
        self.summary.lapsed_ms = self.head.deadline().ok_or_else(|| damaged("an expired key without a deadline"))?;
        Ok(())
    }

    /// Follows a merge of a lapsed key. Returns whether the key is still present and expired.
    pub fn stays_lapsed(&mut self, now_ms: u64) -> bool {
        let passed = self.head.deadline().filter(|at| *at < now_ms && self.visible().is_some());
        self.summary.lapsed_ms = passed.unwrap_or(0);
        passed.is_some()
    }

    pub fn end_lapse(&mut self) {
        self.summary.lapsed_ms = 0;
    }

    /// The note on the present deadline, if that is [provisional](super::provisional).
    pub fn provisional_ttl(&self) -> Option<ProvisionalTtl> {
        self.summary.provisional.filter(|ttl| self.head.deadline() == Some(ttl.at_ms))
    }

    pub fn set_provisional_ttl(&mut self, ttl: ProvisionalTtl) {
        self.summary.provisional = Some(ttl);
    }

    /// Deletes the key, if it is present.
    pub fn delete(&mut self, dot: Dot) {
        self.end_lapse();
        if self.visible().is_some() {
            self.head.delete_key(dot);
            self.clear_members(dot, None);
        }
    }

    /// Removes the members of all collections but `kept`, by markers.
    pub fn clear_members(&mut self, dot: Dot, kept: Option<usize>) {
        for at in (0..COLLECTIONS.len()).filter(|at| Some(*at) != kept) {
            if std::mem::take(&mut self.summary.live[at]) > 0 {
                self.summary.cleared[at] = dot.number;
            }
        }
    }

    fn after_marker(&self, collection: usize, stored: &Stored) -> Cell {
        let mut cell = stored.cell.clone();
        if stored.number <= self.summary.cleared[collection] {
            cell.remove();
        }
        cell
    }

    pub fn member(&self, ctx: &Ctx<'_>, collection: usize, name: &[u8]) -> Outcome<Cell> {
        Ok(self.after_marker(collection, &load(ctx, &self.place.member_key(collection, name), self.place.slot())?.0))
    }

    /// Changes a member's cell, and returns it if it differs. `change` returns who has the resulting state.
    pub fn change_member(
        &mut self,
        ctx: &mut Ctx<'_>,
        collection: usize,
        name: &[u8],
        change: impl FnOnce(&mut Cell) -> Option<Holder>,
    ) -> Outcome<Option<Cell>> {
        let key = self.place.member_key(collection, name);
        let (old, _) = load(ctx, &key, self.place.slot())?;
        let mut cell = self.after_marker(collection, &old);
        let was_live = cell.has_value();
        let holder = change(&mut cell);
        if cell == old.cell {
            return Ok(None);
        }
        self.summary.members += u64::from(old.number == 0);
        let live = &mut self.summary.live[collection];
        *live = (*live + u64::from(cell.has_value()))
            .checked_sub(was_live.into())
            .ok_or_else(|| damaged("an uncounted member cell"))?;
        Ok(Some(put_member(ctx.staging()?, key, &old, cell, holder)))
    }

    /// Gives an absorbed member cell a new number. The markers would no longer apply to that, so they are applied first.
    pub fn relist_member(&self, ctx: &mut Ctx<'_>, collection: usize, name: &[u8]) -> Outcome<()> {
        let key = self.place.member_key(collection, name);
        let (old, _) = load(ctx, &key, self.place.slot())?;
        put_member(ctx.staging()?, key, &old, self.after_marker(collection, &old), None);
        Ok(())
    }

    /// Gives an absorbed head a new number, and its record in the index of lapsed keys.
    pub fn relist(mut self, ctx: &mut Ctx<'_>) -> Outcome<()> {
        (self.stored.1.lapsed_ms, self.summary.provisional) = (0, None);
        self.write(ctx, None, true)
    }

    /// Writes the tombstones of up to `max` member cells from the key `from` on, and leaves the rest to a chore. Returns the
    /// members that are not removed.
    pub fn visit_members(&mut self, ctx: &mut Ctx<'_>, from: &[u8], max: usize) -> Outcome<Vec<Member>> {
        let (prefix, max) =
            (self.place.as_kind(Kind::MemberCell), if ctx.effects_bytes() < LARGE_ENTRY_BYTES { max } else { 0 });
        let (scanned, mut live) = (records::scan(ctx, from.max(&prefix), &successor(&prefix), max)?, Vec::new());
        for (key, value) in scanned.records {
            let (collection, name) =
                self.place.member_of(&key).ok_or_else(|| damaged("a member cell of no collection"))?;
            let (stored, _) = Stored::decode(Some(value))?;
            let cell = self.after_marker(collection, &stored);
            if cell.has_value() {
                live.push(Member { collection, name, cell });
            } else if stored.cell.has_value() {
                self.change_member(ctx, collection, &name, |_| None)?;
            }
        }
        if let Some(next) = scanned.next {
            let chore = self.place.as_kind(Kind::Chore);
            // An earlier chore of the key keeps the members that it has yet to visit.
            let (next, staging) = (ctx.get(&chore)?.into_iter().fold(next, Ord::min), ctx.staging()?);
            let first = &mut staging.site().first_chore;
            *first = Some(first.take().filter(|first| *first < chore).unwrap_or(chore.clone()));
            staging.put(chore, next);
        }
        Ok(live)
    }

    /// Removes a collection of up to [`VISITED_AT_ONCE`] cells if all its writes are stale. Returns the members that it had.
    pub fn remove_if_stale(
        &mut self,
        ctx: &mut Ctx<'_>,
        collection: usize,
        is_stale: impl Fn(Dot) -> bool,
    ) -> Outcome<Vec<Member>> {
        let prefix = self.place.member_key(collection, &[]);
        let (scanned, mut removed) = (records::scan(ctx, &prefix, &successor(&prefix), VISITED_AT_ONCE)?, Vec::new());
        for (key, _) in scanned.records {
            let name = key.slice(prefix.len()..);
            let mut cell = self.member(ctx, collection, &name)?;
            if cell.has_value() {
                cell.remove_stale(&Cell::default(), &is_stale);
                removed.push(Member { collection, name, cell });
            }
        }
        if scanned.next.is_some() || removed.iter().any(|member| member.cell.has_value()) {
            return Ok(Vec::new());
        }
        for member in &removed {
            self.change_member(ctx, collection, &member.name, |cell| {
                cell.remove();
                None
            })?;
        }
        Ok(removed)
    }

    /// Notes that a member's tombstone was deleted.
    pub fn forget_member(&mut self) {
        self.summary.members = self.summary.members.saturating_sub(1);
    }

    /// Writes the head if it has changed. `holder` has this state of it.
    pub fn save(self, ctx: &mut Ctx<'_>, holder: Option<Holder>) -> Outcome<()> {
        self.write(ctx, holder, false)
    }

    fn write(mut self, ctx: &mut Ctx<'_>, holder: Option<Holder>, is_unlisted: bool) -> Outcome<()> {
        if self.summary.cleared != self.stored.1.cleared {
            self.visit_members(ctx, &[], VISITED_AT_ONCE)?;
        }
        debug_assert!(self.summary.live.iter().sum::<u64>() <= self.summary.members, "every live member has a cell");
        if self.lapsed_at().is_none() {
            self.head.winner_mut().into_iter().for_each(|winner| winner.truncate(KEPT_BYTES));
        }
        self.summary.provisional = self.provisional_ttl();
        let (staging, (old, old_summary), key) = (ctx.staging()?, &self.stored, self.place.0.clone());
        let is_news = is_unlisted || self.head != old.cell || (old.number == 0 && self.has_members());
        if !is_news && (self.summary == *old_summary || old.number == 0) {
            return Ok(());
        }
        let number = if is_news { move_in_feed(staging, &key, old.number, holder) } else { old.number };
        self.summary.values_number = match self.summary.values_number {
            _ if self.head.longest_value() < KEPT_BYTES || !staging.site().progress.has_current_format() => 0,
            _ if self.head.has_values_beyond(&old.cell) => number,
            0 => old.number,
            known => known,
        };
        move_lapsed(staging, &self.place, old_summary.lapsed_ms, self.summary.lapsed_ms);
        let new = Stored { number, cell: self.head };
        move_tombstone(staging, &key, tombstone_number(old, *old_summary), tombstone_number(&new, self.summary));
        staging.put(key, new.encode(self.summary));
        Ok(())
    }
}

/// Reads the record of a cell.
fn load(ctx: &Ctx<'_>, key: &[u8], slot: u16) -> Outcome<(Stored, Summary)> {
    let (mut stored, summary) = Stored::decode(ctx.get(key)?)?;
    apply_joins(ctx, &mut stored.cell, slot)?;
    Ok((stored, summary))
}

/// Writes a member cell at the end of the feed, and returns it.
fn put_member(staging: &mut Staging<'_>, key: Bytes, old: &Stored, cell: Cell, holder: Option<Holder>) -> Cell {
    let new = Stored { number: move_in_feed(staging, &key, old.number, holder), cell };
    let [from, to] = [old, &new].map(|stored| tombstone_number(stored, Summary::default()));
    move_tombstone(staging, &key, from, to);
    staging.put(key, new.encode(Summary::default()));
    new.cell
}

/// A cell's number in the index of tombstones. A head is listed even with a deadline, but only after its members have gone.
fn tombstone_number(stored: &Stored, summary: Summary) -> Option<u64> {
    (stored.number > 0 && !stored.cell.has_value() && summary.members == 0).then_some(stored.number)
}

/// Moves a cell to the end of the feed, and returns its number.
fn move_in_feed(staging: &mut Staging<'_>, key: &Bytes, old: u64, holder: Option<Holder>) -> u64 {
    let number = staging.site().next_dot().number;
    assert!(old < number, "a site never uses a number twice");
    if old > 0 {
        staging.delete(index_key(Kind::Feed, old, key));
    }
    staging.put(
        index_key(Kind::Feed, number, key),
        [&holder.unwrap_or(Holder::NOBODY).0.to_be_bytes()[..], key].concat().into(),
    );
    number
}

fn move_tombstone(staging: &mut Staging<'_>, key: &Bytes, old: Option<u64>, new: Option<u64>) {
    if let Some(old) = old.filter(|_| old != new) {
        staging.delete(index_key(Kind::Tombstone, old, key));
    }
    if let Some(new) = new.filter(|_| old != new) {
        let (index, first) = (index_key(Kind::Tombstone, new, key), &mut staging.site().first_tombstone);
        if index < *first {
            first.clone_from(&index);
        }
        staging.put(index, key.clone());
    }
}

fn move_lapsed(staging: &mut Staging<'_>, place: &Place, old_ms: u64, new_ms: u64) {
    if old_ms != new_ms && old_ms > 0 {
        staging.delete(lapsed_key(old_ms, place));
    }
    if old_ms != new_ms && new_ms > 0 {
        let (index, first) = (lapsed_key(new_ms, place), &mut staging.site().first_lapsed);
        *first = Some(first.take().filter(|first| *first < index).unwrap_or(index.clone()));
        staging.put(index, Bytes::new());
    }
}

/// Deletes a cell with its records in the indexes.
pub(super) fn delete_cell(staging: &mut Staging<'_>, key: Bytes, number: u64) {
    staging.delete(index_key(Kind::Feed, number, &key));
    staging.delete(index_key(Kind::Tombstone, number, &key));
    staging.delete(key);
}
