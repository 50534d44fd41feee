//! A shard's state as part of a site: the list of sites, its cursors in their feeds, and the numbering of its own feed.

use super::records::{NUMBERING_KEY, PROGRESS_KEY, epoch_key};
use crate::ctx::Ctx;
use crate::overlay::Overlay;
use crate::records::{Kind, damaged};
use crate::reply::Outcome;
use crate::split;
use crate::txn::Txn;
use bytes::Bytes;
use command::SlotRange;
use crdt::{Dot, SiteId};
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::Rng;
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
}

/// How far a shard has numbered its feed. Each leader begins an epoch with a random ID, so a state that was lost is never mistaken
/// for a later one with the same numbers.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct Numbering {
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    #[prost(uint64, tag = "2")]
    pub last: u64,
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

/// A flush whose tombstones are not all written.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Flush {
    #[prost(uint64, tag = "1")]
    pub marker: u64,
    /// The next head cell to visit.
    #[prost(bytes = "bytes", tag = "2")]
    pub next: Bytes,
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
    /// Another site has seen state that this shard lacks. Only a new list of sites ends this.
    #[prost(bool, tag = "5")]
    pub is_rolled_back: bool,
    /// No cell has a higher slot.
    #[prost(uint32, tag = "6")]
    pub last_slot: u32,
}

pub(super) fn decode<M: Message + Default>(value: Option<Bytes>) -> Result<Option<M>, EngineError> {
    value.map(M::decode).transpose().map_err(|_| damaged("a record of a site does not decode"))
}

impl Progress {
    /// The record, with the slots that the shard has now.
    pub fn read(view: &dyn View) -> Result<Option<Progress>, EngineError> {
        let Some(mut progress) = decode::<Progress>(view.get(&PROGRESS_KEY)?)? else { return Ok(None) };
        progress.membership.slots = split::held(view)?.map_or(progress.membership.slots, Slots::from);
        Ok(Some(progress))
    }

    pub fn exchanges_with(&self, site: SiteId) -> bool {
        self.membership.peers.contains(&site) && self.backfill.is_none() && !self.is_rolled_back
    }

    pub fn links_in(&self, slots: Slots) -> impl Iterator<Item = &Link> {
        self.links.iter().filter(move |link| link.slots.overlap(slots).is_some())
    }

    fn report(&self, link: &Link) -> Option<Report> {
        link.report.filter(|report| report.version == self.membership.version)
    }

    /// The least that the other sites have reported.
    fn reported(&self, field: fn(Report) -> u64) -> u64 {
        self.links_in(self.membership.slots).map(|link| self.report(link).map_or(0, field)).min().unwrap_or(u64::MAX)
    }

    /// Every other site has the cells up to this number, and this one has all that they wrote before they got them.
    pub fn stable_number(&self) -> u64 {
        self.reported(|report| report.acked)
    }

    /// Whether this shard has had a write in these slots, or can no longer get it.
    pub fn has_seen(&self, dot: Dot, slots: Slots) -> bool {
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
    numbering: Numbering,
    logged: Numbering,
    /// No Tombstone record is below this key.
    pub(super) first_tombstone: Bytes,
    /// The same for Chore records; `None` if there are none.
    pub(super) first_chore: Option<Bytes>,
    /// The same for the cells of slots that were given away.
    pub(super) first_foreign: Bytes,
    /// Why the backfill cannot go on.
    pub(super) obstacle: Option<&'static str>,
}

/// What a savepoint restores.
#[derive(Debug)]
pub(crate) struct Saved(Arc<Progress>, Numbering);

impl Site {
    fn new(progress: Progress, logged: Numbering, rng: &mut Rng) -> Box<Site> {
        Box::new(Site {
            progress: Arc::new(progress),
            numbering: Numbering { epoch: rng.next_u64(), ..logged },
            logged,
            first_tombstone: Bytes::from_static(&[Kind::Tombstone as u8]),
            first_chore: Some(Bytes::from_static(&[Kind::Chore as u8])),
            first_foreign: Bytes::new(),
            obstacle: None,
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
        Dot { site: self.progress.membership.site, number: self.numbering.last }
    }

    /// Whether the feed reflects all writes: no marker awaits its tombstones, and no key its cells.
    pub(super) fn is_settled(&self) -> bool {
        self.first_chore.is_none() && self.progress.flushes.is_empty() && self.progress.backfill.is_none()
    }
}

impl Txn<'_> {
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
        }
        self.put(Bytes::from_static(&NUMBERING_KEY), now.encode_to_vec().into());
    }
}

pub(super) fn adopt(ctx: &mut Ctx<'_>, membership: &Membership) -> Outcome<()> {
    if !ctx.journal.is_recording() {
        let slots = split::held(ctx.txn()?)?.map_or(membership.slots, Slots::from);
        let (membership, backfill) = (Membership { slots, ..Membership::default() }, Some(Backfill::default()));
        let progress = Progress { membership, backfill, last_slot: slots.end, ..Progress::default() };
        ctx.txn()?.overlay.numbers.site = Some(Site::new(progress, Numbering::default(), ctx.rng));
    }
    let (synced_ms, txn) = (ctx.env.now_ms, ctx.txn()?);
    if membership.version > txn.site().progress.membership.version {
        txn.change_progress(|progress| {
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
    Ok(())
}

/// A leader's view of its exchange with the other sites.
#[derive(Clone, Debug)]
pub struct Status {
    progress: Arc<Progress>,
    /// The last number of its feed.
    pub last: u64,
    /// Whether the feed reflects all its writes. Large deletions reach it in the background.
    pub is_settled: bool,
    /// Why its visible data cannot be passed on.
    pub obstacle: Option<&'static str>,
}

/// The exchange with one other site.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerStatus {
    /// The other site.
    pub site: SiteId,
    /// See [`Report::acked`]; `None` until this shard has caught up with it once.
    pub acked: Option<u64>,
    /// This shard has the other site's writes that are older than this.
    pub lag_ms: u64,
}

/// A source answers several times within this time, even if it has no changes.
const SILENCE_MS: u64 = 1_500;

impl Status {
    /// The list of sites in the shard's log, with its present slots.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        &self.progress.membership
    }

    /// Whether it has found that it lost committed state.
    #[must_use]
    pub fn is_rolled_back(&self) -> bool {
        self.progress.is_rolled_back
    }

    /// Whether another site's last reports were made under this shard's list of sites.
    #[must_use]
    pub fn has_same_list(&self, site: SiteId) -> bool {
        let mut links = self.progress.links_in(self.membership().slots);
        links.all(|link| link.site != site || self.progress.report(link).is_some())
    }

    /// The exchange with each other site.
    pub fn peers(&self, now_ms: u64) -> impl Iterator<Item = PeerStatus> {
        let lag_ms = move |link: &Link| {
            let is_current = now_ms.saturating_sub(link.received_ms) < SILENCE_MS;
            if is_current { link.received_ms } else { now_ms }.saturating_sub(link.synced_ms)
        };
        self.membership().peers.iter().map(move |site| {
            let links = || self.progress.links_in(self.membership().slots).filter(|link| link.site == *site);
            let acked = links().map(|link| link.report.map(|report| report.acked)).min().flatten();
            PeerStatus { site: *site, acked, lag_ms: links().map(lag_ms).max().unwrap_or(0) }
        })
    }
}

impl Overlay {
    /// The state of the shard's site, once this leader has evaluated something.
    #[must_use]
    pub fn site_status(&self) -> Option<Status> {
        let site = self.numbers.site.as_ref()?;
        Some(Status {
            progress: site.progress.clone(),
            last: site.numbering.last,
            is_settled: site.is_settled(),
            obstacle: site.obstacle,
        })
    }

    /// Keys whose deadline is before this time may be swept. A site waits until no other site can have renewed them.
    #[must_use]
    pub fn expiry_horizon(&self, now_ms: u64) -> u64 {
        self.numbers.site.as_ref().map_or(now_ms, |site| now_ms.min(site.progress.reported(|report| report.time_ms)))
    }
}
