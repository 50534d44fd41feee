//! A shard's state as part of a site: the list of sites, its cursors in their feeds, and the numbering of its own feed.

use super::backfill;
use super::branches::Branches;
use super::evictions::EvictionShare;
use super::horizon::Horizon;
use super::provisional::{Episode, ProvisionalTtl};
use super::records::{NUMBERING_KEY, PROGRESS_KEY, epoch_key, lapsed_start};
use super::relays::Relays;
use crate::ctx::Ctx;
use crate::records::{Kind, damaged};
use crate::reply::Outcome;
use crate::split;
use crate::staging::Staging;
use bytes::Bytes;
use command::SlotRange;
use crdt::{BranchId, Dot, SiteId};
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::Rng;
use stdx::lineage::Point;
use storage::{EngineError, View};

/// A range of slots.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Slots {
    /// The first.
    #[prost(uint32, tag = "1")]
    pub start: u32,
    /// The last.
    #[prost(uint32, tag = "2")]
    pub end: u32,
}

impl From<SlotRange> for Slots {
    fn from(slots: SlotRange) -> Slots {
        Slots { start: slots.start.into(), end: slots.end.into() }
    }
}

impl From<Slots> for SlotRange {
    fn from(slots: Slots) -> SlotRange {
        SlotRange { start: slots.start as u16, end: slots.end as u16 }
    }
}

impl Slots {
    /// The slots that both have.
    #[must_use]
    pub fn overlap(self, other: Slots) -> Option<Slots> {
        Some(Slots { start: self.start.max(other.start), end: self.end.min(other.end) })
            .filter(|both| both.start <= both.end)
    }

    pub(super) fn covers(self, other: Slots) -> bool {
        self.overlap(other) == Some(other)
    }

    pub(super) fn contains(self, slot: u16) -> bool {
        (self.start..=self.end).contains(&slot.into())
    }

    /// The slots below and above `other`.
    pub(super) fn without(self, other: Slots) -> impl Iterator<Item = Slots> {
        let below = other.start.checked_sub(1).map(|end| Slots { start: 0, end });
        let above = other.end.checked_add(1).map(|start| Slots { start, end: u32::MAX });
        below.into_iter().chain(above).filter_map(move |outside| outside.overlap(self))
    }
}

/// A shard's place among the sites, from the cluster map.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Membership {
    /// Its own site.
    #[prost(uint32, tag = "1")]
    pub site: SiteId,
    /// The version of the list. Every site that was ever on it has a lower ID.
    #[prost(uint32, tag = "2")]
    pub version: u32,
    /// The sites that it exchanges changes with.
    #[prost(uint32, repeated, tag = "3")]
    pub peers: Vec<SiteId>,
    /// Its slots, unless it was split.
    #[prost(message, required, tag = "4")]
    pub slots: Slots,
    /// Whether conditional writes are allowed.
    #[prost(bool, tag = "5")]
    pub allows_conditions: bool,
    /// Whether the site is leaving or detached.
    #[prost(bool, tag = "6")]
    pub is_read_only: bool,
    /// Whether a script's test for an absent key counts as a condition.
    #[prost(bool, tag = "7")]
    pub checks_scripts: bool,
}

/// How far a shard has numbered its feed: the stored form of a [`Point`] of its lineage. Each leader begins an epoch.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct Numbering {
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    #[prost(uint64, tag = "2")]
    pub last: u64,
}

impl From<Numbering> for Point {
    fn from(numbering: Numbering) -> Point {
        Point { epoch: numbering.epoch, position: numbering.last }
    }
}

/// A position in another site's feed.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Cursor {
    /// The cells up to this number were received.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The state of the source when it sent the last of them.
    #[prost(message, required, tag = "2")]
    pub(super) seen: Numbering,
    /// The source was rolled back. Up to this number it also sends the cells that came from the asker.
    #[prost(uint64, tag = "3")]
    pub(super) resent: u64,
}

/// What a source says with a page that reaches the end of its feed.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Report {
    /// It has everything that the asker had at this number of the asker's feed.
    #[prost(uint64, tag = "1")]
    pub acked: u64,
    /// Its further writes are evaluated no earlier than this, by its own clock.
    #[prost(uint64, tag = "2")]
    pub time_ms: u64,
    /// The version of its list of sites.
    #[prost(uint32, tag = "3")]
    pub version: u32,
}

/// What was received from one site for some slots.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct Link {
    #[prost(uint32, tag = "1")]
    pub site: SiteId,
    #[prost(message, required, tag = "2")]
    pub slots: Slots,
    #[prost(message, required, tag = "3")]
    pub cursor: Cursor,
    /// The cursor's number after the last page that reached the end of the feed.
    #[prost(uint64, tag = "4")]
    pub complete: u64,
    /// That page's report. It counts only if it has the version of this shard's list.
    #[prost(message, optional, tag = "5")]
    pub report: Option<Report>,
    /// By this shard's clock: that page was made no earlier.
    #[prost(uint64, tag = "6")]
    pub synced_ms: u64,
    /// When it arrived.
    #[prost(uint64, tag = "7")]
    pub received_ms: u64,
}

impl Link {
    /// A source answers several times within this time, even if it has no changes.
    const SILENCE_MS: u64 = 1_500;

    /// Whether no page has reached the end of the feed for a while.
    pub fn is_silent(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.received_ms) >= Link::SILENCE_MS
    }

    /// One link for this one and that of the next slots, if both have read the same state of a feed to its end.
    fn extended_by(&self, next: &Link) -> Option<Link> {
        let (own, theirs) = self.report.zip(next.report)?;
        let position = |link: &Link, report: Report| {
            (link.site, link.cursor.number, link.cursor.seen, link.complete, report.version)
        };
        let is_same = position(self, own) == position(next, theirs) && self.complete == self.cursor.number;
        (is_same && self.slots.end + 1 == next.slots.start).then(|| Link {
            slots: Slots { end: next.slots.end, ..self.slots },
            report: Some(Report {
                acked: own.acked.min(theirs.acked),
                time_ms: own.time_ms.min(theirs.time_ms),
                ..own
            }),
            synced_ms: self.synced_ms.min(next.synced_ms),
            received_ms: self.received_ms.min(next.received_ms),
            ..*self
        })
    }
}

/// A flush whose tombstones are not all written.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Flush {
    #[prost(uint64, tag = "1")]
    pub marker: u64,
    /// The next head cell to visit.
    #[prost(bytes = "bytes", tag = "2")]
    pub next: Bytes,
    #[prost(uint64, tag = "3")]
    pub branch: BranchId,
    /// The unfinished flushes of earlier branches that it has replaced: their branches, by their last markers.
    #[prost(btree_map = "uint64, uint64", tag = "4")]
    pub replaced: BTreeMap<u64, BranchId>,
}

impl Flush {
    pub fn new(dot: Dot, unfinished: Option<&Flush>) -> Flush {
        let mut replaced = unfinished.map(|flush| flush.replaced.clone()).unwrap_or_default();
        replaced
            .extend(unfinished.filter(|flush| flush.branch != dot.branch).map(|flush| (flush.marker, flush.branch)));
        Flush { marker: dot.number, next: Bytes::new(), branch: dot.branch, replaced }
    }

    /// The branch of the first flush after this marker.
    pub fn branch_after(&self, marker: u64) -> BranchId {
        self.replaced.range(marker + 1..).next().map_or(self.branch, |(_, branch)| *branch)
    }
}

/// How far the visible data has been given cells.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Backfill {
    /// The next Tag or Meta record.
    #[prost(bytes = "bytes", tag = "1")]
    pub next: Bytes,
    /// The position of its next member.
    #[prost(uint32, tag = "2")]
    pub position: u32,
}

/// How far the cells of an absorbed shard have been given numbers in the feed.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Relisting {
    #[prost(message, required, tag = "1")]
    pub slots: Slots,
    /// The next cell.
    #[prost(bytes = "bytes", tag = "2")]
    pub next: Bytes,
}

/// The replicated state.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Progress {
    #[prost(message, required, tag = "1")]
    pub membership: Membership,
    /// The links of each peer partition all slots.
    #[prost(message, repeated, tag = "2")]
    pub links: Vec<Link>,
    /// By database.
    #[prost(btree_map = "uint32, message", tag = "3")]
    pub flushes: BTreeMap<u32, Flush>,
    #[prost(message, optional, tag = "4")]
    pub backfill: Option<Backfill>,
    /// Another site has seen state that this shard lacks, and it has no branches. Only a new list of sites ends this.
    #[prost(bool, tag = "5")]
    pub is_rolled_back: bool,
    /// No cell has a higher slot.
    #[prost(uint32, tag = "6")]
    pub last_slot: u32,
    #[prost(message, required, tag = "7")]
    pub branches: Branches,
    /// Kept only with branches.
    #[prost(message, required, tag = "8")]
    pub horizon: Horizon,
    /// The marks of other sites' horizons that pages have carried, and that this shard has yet to inherit.
    #[prost(message, required, tag = "9")]
    pub horizon_elsewhere: Horizon,
    #[prost(message, optional, tag = "10")]
    pub relisting: Option<Relisting>,
    #[prost(message, optional, tag = "11")]
    pub episode: Option<Episode>,
}

pub(super) fn decode<M: Message + Default>(value: Option<Bytes>) -> Result<Option<M>, EngineError> {
    value.map(M::decode).transpose().map_err(|_| damaged("a record of a site does not decode"))
}

impl Progress {
    /// The record, with the slots that the shard has now.
    pub fn read(view: &dyn View) -> Result<Option<Progress>, EngineError> {
        let Some(mut progress) = decode::<Progress>(view.get(&PROGRESS_KEY)?)? else { return Ok(None) };
        progress.membership.slots = split::held(view)?.map_or(progress.membership.slots, Slots::from);
        progress.last_slot = progress.last_slot.max(progress.membership.slots.end);
        Ok(Some(progress))
    }

    pub fn exchanges_with(&self, site: SiteId) -> bool {
        self.membership.peers.contains(&site) && self.backfill.is_none() && !self.is_rolled_back
    }

    /// Whether no background work on all cells is under way.
    pub fn is_at_rest(&self) -> bool {
        self.flushes.is_empty() && self.backfill.is_none() && self.relisting.is_none() && !self.is_retiming()
    }

    /// Whether the feed has every cell of these slots.
    pub fn lists(&self, slots: Slots) -> bool {
        self.membership.slots.covers(slots)
            && self.relisting.as_ref().is_none_or(|it| it.slots.overlap(slots).is_none())
    }

    /// The links, with those joined that now lead from one shard of a site, which has `slots`, to this one. `None` if there are none.
    pub fn coalesced_links(&self, site: SiteId, slots: Slots) -> Option<Vec<Link>> {
        let shared = slots.overlap(self.membership.slots)?;
        let is_inside = |link: &Link| link.site == site && link.slots.overlap(shared).is_some();
        self.links.iter().filter(|link| is_inside(link)).nth(1)?;
        let mut links = self.links.clone();
        links.sort_by_key(|link| (link.site, link.slots.start));
        links.dedup_by(|next, link| {
            let both = link.extended_by(next).filter(|_| is_inside(link) && is_inside(next));
            both.map(|both| *link = both).is_some()
        });
        Some(links).filter(|links| links.len() < self.links.len())
    }

    /// Whether it may write renewals, lapsed keys and abridged pages. They need the same cluster version as branches.
    pub fn has_current_format(&self) -> bool {
        self.branches.are_enabled()
    }

    /// Whether an expired key lapses, rather than being deleted for all sites.
    pub fn keeps_expired_keys(&self) -> bool {
        self.has_current_format() && self.backfill.is_none()
    }

    pub fn links_in(&self, slots: Slots) -> impl Iterator<Item = &Link> {
        self.links.iter().filter(move |link| link.slots.overlap(slots).is_some())
    }

    pub fn report(&self, link: &Link) -> Option<Report> {
        link.report.filter(|report| report.version == self.membership.version)
    }

    /// The least that the other sites have reported.
    pub fn reported(&self, field: fn(Report) -> u64) -> u64 {
        self.links_in(self.membership.slots).map(|link| self.report(link).map_or(0, field)).min().unwrap_or(u64::MAX)
    }

    /// Every other site has the cells up to this number, and this one has all that they wrote before they got them.
    pub fn stable_number(&self) -> u64 {
        self.reported(|report| report.acked)
    }

    /// The slots around this one whose writes a site numbers in one sequence, as far as this shard has them.
    pub fn numbered_with(&self, site: SiteId, slot: u16) -> Slots {
        let link = self.links.iter().find(|link| link.site == site && link.slots.contains(slot));
        link.and_then(|link| link.slots.overlap(self.membership.slots)).unwrap_or(self.membership.slots)
    }

    /// Whether this shard has had a write in this slot, or can no longer get it.
    pub fn has_seen(&self, dot: Dot, slot: u16) -> bool {
        // A cursor says nothing about the branches that its source has lost.
        if self.branches.are_enabled() {
            return self.horizon.covers(dot, slot);
        }
        let slots = Slots { start: slot.into(), end: slot.into() };
        let Membership { site, version, peers, .. } = &self.membership;
        if peers.contains(&dot.site) {
            return self.links_in(slots).all(|link| link.site != dot.site || dot.number <= link.complete);
        }
        dot.site == *site || (dot.site < *version && self.links_in(slots).all(|link| self.report(link).is_some()))
    }
}

/// A leader's state of its site, with its proposals.
#[derive(Debug)]
pub(crate) struct Site {
    pub(super) progress: Arc<Progress>,
    pub(super) numbering: Numbering,
    logged: Numbering,
    /// No Tombstone record is below this key.
    pub(super) first_tombstone: Bytes,
    /// The same for Chore records; `None` if there are none.
    pub(super) first_chore: Option<Bytes>,
    /// The same for the index of lapsed keys.
    pub(super) first_lapsed: Option<Bytes>,
    /// The same for the cells of slots that were given away.
    pub(super) first_foreign: Bytes,
    /// Why the backfill cannot go on.
    pub(super) obstacle: Option<&'static str>,
    /// The list of sites has every site that was added before this process started.
    pub(super) has_current_list: bool,
    pub(super) relays: Relays,
    pub(super) evictions: EvictionShare,
    /// Those of the current command, and of the keys that it may rename or copy.
    pub(super) provisional_ttls: Vec<ProvisionalTtl>,
}

/// What a savepoint restores.
#[derive(Debug)]
pub(crate) struct Saved(Arc<Progress>, Numbering);

impl Site {
    fn new(mut progress: Progress, logged: Numbering, rng: &mut Rng) -> Box<Site> {
        // A command that starts again repeats its random numbers, also in a later term. No epoch or branch may get a used ID.
        let epoch = Rng::new(rng.next_u64() ^ logged.last).next_u64();
        if progress.branches.are_enabled() {
            progress.branches.begin(epoch, logged.last);
        }
        Box::new(Site {
            progress: Arc::new(progress),
            numbering: Numbering { epoch, ..logged },
            logged,
            first_tombstone: Bytes::from_static(&[Kind::Tombstone as u8]),
            first_chore: Some(Bytes::from_static(&[Kind::Chore as u8])),
            first_lapsed: Some(lapsed_start(0)),
            first_foreign: Bytes::new(),
            obstacle: None,
            has_current_list: false,
            relays: Relays::default(),
            evictions: EvictionShare::default(),
            provisional_ttls: Vec::new(),
        })
    }

    pub(crate) fn save(&self) -> Saved {
        Saved(self.progress.clone(), self.numbering)
    }

    pub(crate) fn undo(&mut self, saved: Saved) {
        Saved(self.progress, self.numbering) = saved;
    }

    pub(super) fn next_dot(&mut self) -> Dot {
        storage::allow_waiting();
        self.numbering.last += 1;
        Dot {
            site: self.progress.membership.site,
            branch: self.progress.branches.current(),
            number: self.numbering.last,
        }
    }

    /// The epoch that its pulls name; 0 without branches.
    pub(super) fn pulling_epoch(&self) -> u64 {
        if self.progress.branches.are_enabled() { self.numbering.epoch } else { 0 }
    }

    /// Whether the feed reflects all writes: no marker awaits its tombstones, no key its cells, and no cell its number.
    pub(super) fn is_settled(&self) -> bool {
        self.first_chore.is_none() && self.progress.is_at_rest()
    }
}

impl Staging<'_> {
    /// Whether the shard is part of a site. That is read once per term.
    #[inline]
    pub(crate) fn is_site(&mut self, rng: &mut Rng) -> Result<bool, EngineError> {
        if !self.overlay.numbers.knows_site {
            self.load_site(rng)?;
        }
        Ok(self.overlay.numbers.site.is_some())
    }

    #[cold]
    fn load_site(&mut self, rng: &mut Rng) -> Result<(), EngineError> {
        if let Some(progress) = Progress::read(self.base)? {
            let logged = decode(self.base.get(&NUMBERING_KEY)?)?.unwrap_or_default();
            self.overlay.numbers.site = Some(Site::new(progress, logged, rng));
        }
        self.overlay.numbers.knows_site = true;
        Ok(())
    }

    pub(super) fn site(&mut self) -> &mut Site {
        self.overlay.numbers.site.as_mut().expect("only a site has cells")
    }

    pub(super) fn change_progress(&mut self, change: impl FnOnce(&mut Progress)) {
        let progress = Arc::make_mut(&mut self.site().progress);
        change(progress);
        let record = progress.encode_to_vec().into();
        self.put(Bytes::from_static(&PROGRESS_KEY), record);
    }

    /// Logs the numbering if the entry has used a number.
    pub(crate) fn seal_numbering(&mut self) {
        let Some(site) = self.overlay.numbers.site.as_mut().filter(|site| site.numbering.last > site.logged.last)
        else {
            return;
        };
        let (before, now) = (std::mem::replace(&mut site.logged, site.numbering), site.numbering);
        if before.epoch != now.epoch {
            self.put(epoch_key(before.epoch), before.encode_to_vec().into());
            // The epoch's branch is logged with its first number.
            self.change_progress(|_| {});
        }
        self.put(Bytes::from_static(&NUMBERING_KEY), now.encode_to_vec().into());
    }
}

pub(super) fn adopt(ctx: &mut Ctx<'_>, membership: &Membership) -> Outcome<()> {
    let is_new = !ctx.journal.is_recording();
    if is_new {
        let slots = split::held(ctx.staging()?)?.map_or(membership.slots, Slots::from);
        let (membership, backfill) = (Membership { slots, ..Membership::default() }, Some(Backfill::default()));
        let progress = Progress { membership, backfill, last_slot: slots.end, ..Progress::default() };
        ctx.staging()?.overlay.numbers.site = Some(Site::new(progress, Numbering::default(), ctx.rng));
    }
    let (synced_ms, staging) = (ctx.env.now_ms, ctx.staging()?);
    if membership.version > staging.site().progress.membership.version {
        staging.change_progress(|progress| {
            let new = membership.peers.iter().filter(|site| !progress.membership.peers.contains(site));
            progress.links.extend(new.map(|site| Link {
                site: *site,
                slots: SlotRange::ALL.into(),
                synced_ms,
                ..Link::default()
            }));
            progress.links.retain(|link| membership.peers.contains(&link.site));
            progress.membership = Membership { slots: progress.membership.slots, ..membership.clone() };
            progress.is_rolled_back = false;
        });
    }
    if is_new { backfill::skip_if_empty(ctx) } else { Ok(()) }
}
