//! Pulls, and the pages of the feed that answer them.

use super::branches::{self, Join};
use super::cells::{Holder, KeyCells};
use super::horizon::Horizon;
use super::progress::{Cursor, Link, Numbering, Progress, Report, Slots, decode};
use super::records::{self, NUMBERING_KEY, Place, TAGS, epoch_key, index_start, lost_key, number_of_index};
use super::relays::Ack;
use super::settings::{self, Setting, Stamp};
use crate::ctx::Ctx;
use crate::directory::Directory;
use crate::env::{Env, Layout};
use crate::read::reader;
use crate::records::{Cap, Kind, Record, damaged};
use crate::reply::{Outcome, Stop};
use crate::subjects::Policy;
use bytes::Bytes;
use crdt::{Cell, SiteId};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use stdx::Rng;
use stdx::lineage::Point;
use storage::{EngineError, View};

/// A page ends at this size, in bytes; one cell may exceed it.
const PAGE_BYTES: usize = 256 << 10;
/// An omitted value counts with this fraction of its size, because the asker may have to log it again.
const OMITTED_VALUE_DIVISOR: usize = 16;
/// For each cell that a page may hold, so many records of the feed are read. Most may be the asker's own changes.
const SCANNED_PER_CELL: usize = 2;

/// Asks another site for its changes.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Pull {
    /// The asker's site.
    #[prost(uint32, tag = "1")]
    pub site: SiteId,
    /// The slots.
    #[prost(message, required, tag = "2")]
    pub slots: Slots,
    /// The asker's cursor for them.
    #[prost(message, required, tag = "3")]
    pub cursor: Cursor,
    /// The last report that it has.
    #[prost(message, optional, tag = "4")]
    pub(super) report: Option<Report>,
    /// The stamps of its settings.
    #[prost(message, repeated, tag = "5")]
    pub(super) stamps: Vec<Stamp>,
    /// The asker's time.
    #[prost(uint64, tag = "6")]
    pub sent_ms: u64,
    /// The epoch of the asker's leader; 0 if it has no branches. What an earlier leader had may be lost.
    #[prost(uint64, tag = "7")]
    pub(super) epoch: u64,
    /// It has had all that the source had at this number, and needs no long value from before again. Earlier releases send 0.
    #[prost(uint64, tag = "8")]
    pub complete: u64,
    /// The sites that it does not hear from.
    #[prost(uint32, repeated, tag = "9")]
    pub(super) unreached: Vec<SiteId>,
}

/// The cells between two cursors, in their present state.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Page {
    /// The source's site.
    #[prost(uint32, tag = "1")]
    pub site: SiteId,
    /// The slots of the pull.
    #[prost(message, required, tag = "2")]
    pub slots: Slots,
    /// The cursor before it.
    #[prost(message, required, tag = "3")]
    pub from: Cursor,
    /// The cursor after it.
    #[prost(message, required, tag = "4")]
    pub to: Cursor,
    /// The cells, by key.
    #[prost(message, repeated, tag = "5")]
    pub keys: Vec<KeyChange>,
    /// Set if it reaches the end of the feed.
    #[prost(message, optional, tag = "6")]
    pub report: Option<Report>,
    /// The settings that are newer than the asker's.
    #[prost(message, repeated, tag = "7")]
    pub(super) settings: Vec<Setting>,
    /// By the asker's clock, it was made no earlier.
    #[prost(uint64, tag = "8")]
    pub made_ms: u64,
    /// The epoch of the pull.
    #[prost(uint64, tag = "9")]
    pub(super) asker_epoch: u64,
    /// The source has lost the state of `from`, so the page begins at the start of its feed.
    #[prost(bool, tag = "10")]
    pub is_restart: bool,
    /// The joins that the source has logged since its last page.
    #[prost(message, repeated, tag = "11")]
    pub(super) joins: Vec<Join>,
    /// The source's horizon.
    #[prost(message, required, tag = "12")]
    pub(super) horizon: Horizon,
    /// The part of other sites' horizons that the source knows of, but has yet to inherit.
    #[prost(message, required, tag = "13")]
    pub(super) horizon_elsewhere: Horizon,
    /// Its cells may hold a stale deadline beside a new key of the same name.
    #[prost(bool, tag = "14")]
    pub(super) doubts_deadlines: bool,
    /// What the sites that the asker does not hear from have acknowledged to the source's leader.
    #[prost(message, repeated, tag = "15")]
    pub acks: Vec<Ack>,
}

/// Cells of one key. The head always comes along, so that no member appears without its deadline.
#[derive(Clone, PartialEq, prost::Message)]
pub struct KeyChange {
    /// The database.
    #[prost(uint32, tag = "1")]
    pub db: u32,
    /// The slot.
    #[prost(uint32, tag = "2")]
    pub slot: u32,
    /// The key.
    #[prost(bytes = "bytes", tag = "3")]
    pub key: Bytes,
    /// The encoded head cell.
    #[prost(bytes = "bytes", tag = "4")]
    pub head: Bytes,
    /// Member cells.
    #[prost(message, repeated, tag = "5")]
    pub members: Vec<MemberChange>,
    /// A bit for each collection that has members at the source, in this page or not.
    #[prost(uint32, tag = "6")]
    pub(super) live_collections: u32,
    /// The head's values are left out, because the asker has them.
    #[prost(bool, tag = "7")]
    pub is_abridged: bool,
    /// Set if the head's deadline comes from a retention rule.
    #[prost(message, optional, tag = "8")]
    pub(super) cap: Option<RetentionCap>,
}

/// A [`Cap`] in a page. With it, any site can take the deadline back when the rule is removed.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct RetentionCap {
    #[prost(uint64, tag = "1")]
    own_expire_ms: u64,
    #[prost(uint64, tag = "2")]
    max_age_ms: u64,
}

impl RetentionCap {
    fn of(cap: Cap) -> RetentionCap {
        RetentionCap { own_expire_ms: cap.own_expire_ms, max_age_ms: cap.max_age_ms.get() }
    }

    pub fn to_cap(self) -> Option<Cap> {
        Some(Cap { own_expire_ms: self.own_expire_ms, max_age_ms: self.max_age_ms.try_into().ok()? })
    }
}

/// The cell of a field or member.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MemberChange {
    /// 0 in a hash, 1 in a set, 2 in a sorted set.
    #[prost(uint32, tag = "1")]
    pub collection: u32,
    /// The field or member.
    #[prost(bytes = "bytes", tag = "2")]
    pub name: Bytes,
    /// The encoded cell.
    #[prost(bytes = "bytes", tag = "3")]
    pub cell: Bytes,
}

/// What a source makes of a pull.
#[derive(Debug)]
pub enum Answer {
    /// It does not exchange these slots with that site, or not yet.
    Refused,
    /// Its history does not contain the cursor, and it has yet to log that.
    RolledBack,
    /// The next page.
    Page(Page),
}

impl Pull {
    /// Whether a page tells the asker more than the time.
    #[must_use]
    pub fn learns_from(&self, page: &Page) -> bool {
        let news = |report: Option<Report>| report.map(|report| (report.acked, report.version));
        page.to != self.cursor || !page.settings.is_empty() || news(page.report) != news(self.report)
    }

    /// Makes it the pull for the page after this one.
    pub fn pass(&mut self, page: &Page) {
        self.cursor = page.to;
        self.stamps.clear();
        if page.is_restart {
            self.complete = 0;
        }
    }
}

pub(super) fn pulls(ctx: &mut Ctx<'_>, source: SiteId, slots: Slots) -> Outcome<Vec<Pull>> {
    let staging = ctx.staging()?;
    let site = staging.site();
    let epoch = site.pulling_epoch();
    // The other sites confirm a branch by a number of it, so even an idle leader uses one.
    if site.progress.branches.tentative_after() == Some(site.numbering.last) {
        site.next_dot();
        staging.change_progress(|_| {});
    }
    let progress = &mut staging.site().progress;
    if let Some(links) = progress.coalesced_links(source, slots) {
        // The next page logs them.
        Arc::make_mut(progress).links = links;
    }
    let (progress, stamps, sent_ms) = (ctx.staging()?.site().progress.clone(), settings::stamps(ctx)?, ctx.env.now_ms);
    let is_unreached = |site: &SiteId| {
        *site != source
            && progress.links_in(progress.membership.slots).any(|link| link.site == *site && link.is_silent(sent_ms))
    };
    let links = progress.links.iter().filter(|link| link.site == source && progress.exchanges_with(source));
    let pulls = links.filter_map(|link| {
        let slots = link.slots.overlap(slots)?.overlap(progress.membership.slots)?;
        Some(Pull {
            site: progress.membership.site,
            slots,
            cursor: link.cursor,
            report: link.report,
            stamps: stamps.clone(),
            sent_ms,
            epoch,
            complete: if epoch == 0 { 0 } else { link.complete },
            unreached: progress.membership.peers.iter().copied().filter(is_unreached).collect(),
        })
    });
    Ok(pulls.collect())
}

pub(super) fn note_rollback(ctx: &mut Ctx<'_>, pull: &Pull) -> Outcome<()> {
    let staging = ctx.staging()?;
    if staging.site().progress.branches.are_enabled() {
        staging.put(lost_key(pull.cursor.seen.into()), Bytes::new());
    } else {
        staging.change_progress(|progress| progress.is_rolled_back = true);
    }
    Ok(())
}

/// Answers a pull with at most `max` cells. `view` is applied state, and `stamp_ms` the time of its last entry.
///
/// # Errors
/// When the engine cannot read.
pub fn answer(
    view: &dyn View,
    directory: &Directory,
    stamp_ms: u64,
    pull: &Pull,
    max: usize,
) -> Result<Answer, EngineError> {
    let serves = |progress: &Progress| progress.exchanges_with(pull.site) && progress.lists(pull.slots);
    let Some(progress) = Progress::read(view)?.filter(serves) else { return Ok(Answer::Refused) };
    let (now, seen) =
        (decode::<Numbering>(view.get(&NUMBERING_KEY)?)?.unwrap_or_default(), Point::from(pull.cursor.seen));
    let ended = if seen.epoch == now.epoch { None } else { decode::<Numbering>(view.get(&epoch_key(seen.epoch))?)? };
    let is_restart = !Point::from(now).relation_of(seen, ended.map(|ended| ended.last)).is_included();
    if is_restart && view.get(&lost_key(seen))?.is_none() {
        return Ok(Answer::RolledBack);
    }
    // The asker may have collected the tombstone of any cell. It answers those with new ones.
    let cursor = if is_restart { Cursor { resent: now.last, ..Cursor::default() } } else { pull.cursor };
    let rng = &mut Rng::new(0);
    let ctx = &mut reader(view, directory, Env::at(0, Layout::Colocated), rng);
    let read = read_cells(ctx, &progress, pull, cursor, max).and_then(|(mut keys, next)| {
        if !keys.is_empty() && !Policy::read(view)?.rules.retention.is_empty() {
            keys.iter_mut().filter(|key| key.db < TAGS).try_for_each(|key| add_cap(ctx, key))?;
        }
        let joins = branches::joins_between(ctx, cursor.seen.last, now.last, pull.slots)?;
        Ok(((keys, next), joins, settings::newer(ctx, &pull.stamps)?))
    });
    let ((keys, next), joins, settings) = read.map_err(|stop| match stop {
        Stop::Engine(error) => error,
        Stop::Reply(_) => damaged("a cell does not match its visible record"),
    })?;
    // A number of an earlier epoch may belong to a history that the asker has lost.
    let complete = |link: &Link| if [0, link.cursor.seen.epoch].contains(&pull.epoch) { link.complete } else { 0 };
    let acked = progress.links_in(pull.slots).filter(|link| link.site == pull.site).map(complete).min();
    // A retiming may still move the deadlines that have passed.
    let time_ms = if progress.is_retiming() { 0 } else { stamp_ms };
    let report = Report { acked: acked.unwrap_or(0), time_ms, version: progress.membership.version };
    Ok(Answer::Page(Page {
        site: progress.membership.site,
        slots: pull.slots,
        from: pull.cursor,
        to: Cursor { number: next.map_or(now.last, |next| next - 1), seen: now, ..cursor },
        keys,
        report: next.is_none().then_some(report),
        settings,
        made_ms: pull.sent_ms,
        asker_epoch: pull.epoch,
        is_restart,
        joins,
        horizon: progress.horizon.within(pull.slots),
        horizon_elsewhere: progress.horizon_elsewhere.within(pull.slots),
        doubts_deadlines: progress.branches.doubts_deadlines,
        acks: Vec::new(),
    }))
}

/// The cells after a cursor, and the number of the next one in the feed.
fn read_cells(
    ctx: &mut Ctx<'_>,
    progress: &Progress,
    pull: &Pull,
    cursor: Cursor,
    max: usize,
) -> Outcome<(Vec<KeyChange>, Option<u64>)> {
    let (start, asker) = (index_start(Kind::Feed, cursor.number.saturating_add(1)), Holder::new(pull.site, pull.epoch));
    // A feed that starts again has another cursor than the pull.
    let complete = if cursor == pull.cursor { pull.complete } else { 0 };
    let records::Scanned { records, mut next } =
        records::scan(ctx, &start, &[Kind::Feed as u8 + 1], max * SCANNED_PER_CELL)?;
    let (mut keys, mut opened, mut count, mut bytes) = (Vec::<KeyChange>::new(), BTreeMap::new(), 0, 0);
    for (index, mut record) in records {
        if count >= max || bytes >= PAGE_BYTES {
            next = Some(index);
            break;
        }
        let holder = record.split_to(size_of::<Holder>().min(record.len()));
        let place = Place::of(&record)?;
        let is_held = *holder == asker.0.to_be_bytes() && number_of_index(&index) > cursor.resent;
        if is_held || !pull.slots.contains(place.slot()) {
            continue;
        }
        (count, bytes) = (count + 1, bytes + record.len());
        let (at, cells) = match opened.entry(place.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let mut cells = KeyCells::read(ctx, progress, place.clone())?;
                let is_abridged = cells.has_sent_values(complete);
                if is_abridged {
                    bytes += cells.longest_string(ctx)? / OMITTED_VALUE_DIVISOR;
                    cells.head.omit_values()
                } else {
                    cells.load_string(ctx)?
                }
                let head = encode(&cells.head, &mut bytes);
                keys.push(KeyChange {
                    db: place.db(),
                    slot: place.slot().into(),
                    key: place.key(),
                    head,
                    members: Vec::new(),
                    live_collections: cells.live_collections(),
                    is_abridged,
                    cap: None,
                });
                new.insert((keys.len() - 1, Box::new(cells)))
            }
        };
        if let Some((collection, name)) = place.member_of(&record) {
            let cell = encode(&cells.member(ctx, collection, &name)?, &mut bytes);
            keys[*at].members.push(MemberChange { collection: collection as u32, name, cell });
        }
    }
    Ok((keys, next.as_deref().map(number_of_index)))
}

fn add_cap(ctx: &mut Ctx<'_>, change: &mut KeyChange) -> Outcome<()> {
    let name = ctx.name_in(change.db as u16, &change.key)?;
    let record = ctx.get(name.record())?.as_ref().map(Record::decode).transpose()?;
    change.cap = record.and_then(|record| record.head.cap).map(RetentionCap::of);
    Ok(())
}

fn encode(cell: &Cell, page_bytes: &mut usize) -> Bytes {
    let mut out = Vec::with_capacity(256);
    cell.put(&mut out);
    *page_bytes += out.len();
    out.into()
}
