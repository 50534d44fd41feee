//! A leader's exchange with the other sites of an available namespace.
//!
//! ```text
//!   asker ── pull at its cursor ──▶ source: holds it until it has news, or a heartbeat is due
//!     merges each page ◀── pages ──   up to the end of its feed, or a window of them
//!     pulls again after the last one, or after a silence
//! ```
//!
//! Messages may be lost, repeated or reordered. No request of a client waits for them.
//!
//! Invariants: pages are made from applied state only. A report to the system shard leaves only after the state that it reports is applied.
//! A task is evaluated under a list of sites that is at least as new as this node's cluster map.

#[cfg(test)]
mod tests;

use super::{Context, Proposer, Step};
use crate::shared::ShardHandle;
use bytes::Bytes;
use cluster::{AdminCommand, ClusterMap, Control, Feature, ShardRecord, SiteChange, SiteMessage, SiteState};
use command::SessionId;
use prost::Message;
use state::sites::{self, Answer, KeyUse, Membership, Page, Pull, Status};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering::Acquire;
use std::time::Duration;
use stdx::{Mono, ShardId};
use storage::EngineError;

/// Cells of one page: a millisecond or two of both leaders' time.
const PAGE_CELLS: usize = 256;
/// The pages that answer one pull, so that a long round trip does not limit the rate.
const WINDOW_PAGES: usize = 64;
/// The same limit in bytes.
const WINDOW_BYTES: usize = 4 << 20;
/// Pages that are made for one pull in a round.
const PAGES_PER_ROUND: usize = 4;
/// Pages that wait to be merged, in bytes. Further ones are dropped.
const INBOX_BYTES_MAX: usize = 8 * WINDOW_BYTES;
/// A pull is held for this long, so that a busy site sends few large pages, and a hot key once in each.
const LINGER: Duration = Duration::from_millis(10);
/// A pull is answered after this long even without news.
const HEARTBEAT: Duration = Duration::from_millis(500);
/// A pull is repeated after this long without a page.
const SILENCE: Duration = Duration::from_millis(1_500);
/// Nodes that have come into touch have compared their clocks after this long.
const CLOCK_EXCHANGE: Duration = Duration::from_secs(5);
/// How often a leader looks for missing pulls, and repeats its reports to the system shard.
const REVIEW: Duration = Duration::from_millis(200);

/// A pull, a page or a report of used keys between two shards.
#[derive(Clone, PartialEq, prost::Message)]
struct Envelope {
    #[prost(uint32, tag = "1")]
    from: u32,
    /// Chosen by the asker, and repeated with each page.
    #[prost(uint64, tag = "2")]
    id: u64,
    #[prost(message, optional, tag = "3")]
    pull: Option<Pull>,
    /// With a pull: the asker's first deadline. The asker needs a report of a later time to sweep that key.
    #[prost(uint64, optional, tag = "4")]
    due_ms: Option<u64>,
    #[prost(message, optional, tag = "5")]
    page: Option<Page>,
    /// With a page: no further one answers the pull.
    #[prost(bool, tag = "6")]
    is_last: bool,
    /// Earlier releases ignore these.
    #[prost(message, repeated, tag = "7")]
    uses: Vec<KeyUse>,
}

/// Another shard, and the first slot that is exchanged with it.
type Channel = (ShardId, u32);

/// A pull that this leader has yet to answer in full.
struct Held {
    id: u64,
    pull: Pull,
    since: Mono,
    /// Since when the asker's pulls have arrived without a long break.
    contact_since: Mono,
    due_ms: Option<u64>,
    /// The applied index at which there was no news.
    checked: Option<u64>,
    /// The pages that were sent, and their bytes.
    sent: (usize, usize),
}

/// A leader's state of the exchange.
#[derive(Default)]
pub struct Feed {
    held: BTreeMap<Channel, Held>,
    /// For each asker: its `Held::contact_since`, and when its last pull arrived.
    contacts: BTreeMap<u32, (Mono, Mono)>,
    /// This leader's pulls, with their IDs and when to repeat them.
    asked: BTreeMap<Channel, (u64, Mono)>,
    /// Pages and reports of used keys, with their sizes.
    inbox: VecDeque<(Envelope, usize)>,
    review_at: Mono,
    /// The version of the map's list of sites when `catch_up` last ran.
    followed_version: u32,
    /// In a leaving site: a number of the feed that covers all its own writes.
    final_number: Option<u64>,
    /// A report to the system shard, to send when the proposal with this sequence is applied.
    report: Option<(u64, SiteChange)>,
    /// This step has changed the shard's sites or cells, so a sweep may find work.
    wants_sweep: bool,
    /// A step is due, and waits for the replica to be offloaded.
    pub is_deferred: bool,
}

/// Whether the shard belongs to a site, and is complete.
#[inline]
pub fn is_site(handle: &ShardHandle) -> bool {
    handle.sites_version.load(Acquire) > 0 && !handle.is_restoring() && !handle.awaits_slots()
}

/// Tells the evaluator how far the site's time is confirmed, and lets it look for a step.
pub fn review_time<R: Clone>(proposer: &mut Proposer<R>, cx: &mut Context<'_, R>) -> Step {
    proposer.overlay.site_time = cx.handle().time.site_time(proposer.term, cx.now, cx.time_ms());
    if proposer.overlay.may_have_provisional_ttls() {
        let env = cx.env();
        proposer.build(cx, |builder, on| builder.review_clock(on, env))?;
        proposer.drop_empty_entry();
    }
    Ok(())
}

impl Feed {
    pub fn reset(&mut self, handle: &ShardHandle) {
        (*self, *handle.site_status.lock()) = (Feed::default(), None);
    }

    /// Takes a pull or a page.
    pub fn receive(&mut self, encoded: &Bytes, now: Mono) {
        let queued: usize = self.inbox.iter().map(|(_, bytes)| bytes).sum();
        match Envelope::decode(encoded.clone()) {
            Ok(Envelope { from, id, pull: Some(pull), due_ms, .. }) => {
                let channel = (ShardId(from), pull.slots.start);
                let known = self.contacts.get(&from).filter(|(_, last)| now.since(*last) < CLOCK_EXCHANGE);
                let contact_since = known.map_or(now, |(since, _)| *since);
                self.contacts.insert(from, (contact_since, now));
                let held = Held { id, pull, since: now, contact_since, due_ms, checked: None, sent: (0, 0) };
                self.held.insert(channel, held);
            }
            Ok(page) if queued < INBOX_BYTES_MAX => self.inbox.push_back((page, encoded.len())),
            _ => {}
        }
    }

    /// Does the exchange's work of one round. `due_ms` is the first deadline among the shard's keys. Returns whether a sweep may
    /// find work.
    pub fn step<R: Clone>(
        &mut self,
        due_ms: Option<u64>,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Result<bool, EngineError> {
        if cx.now >= self.review_at || self.may_merge(proposer, cx) || self.held.values().any(|held| held.is_due(cx)) {
            if cx.conditions.defers_background() {
                self.is_deferred = true
            } else {
                self.exchange(due_ms, proposer, cx)?
            }
        }
        Ok(std::mem::take(&mut self.wants_sweep))
    }

    /// Whether the cluster map's list of sites has changed since `catch_up`.
    #[inline]
    pub fn is_behind(&self, handle: &ShardHandle) -> bool {
        handle.sites_version.load(Acquire) > self.followed_version && is_site(handle)
    }

    /// Adopts a changed list of sites before a task is evaluated, so that an acknowledged admin command is in force at once.
    #[inline]
    pub fn catch_up<R: Clone>(&mut self, proposer: &mut Proposer<R>, cx: &mut Context<'_, R>) -> Step {
        if !self.is_behind(cx.handle()) {
            return Ok(());
        }
        // The version is read first, so that it is that of this map or an older one.
        self.followed_version = cx.handle().sites_version.load(Acquire);
        let Some(map) = cx.handle().map() else { return Ok(()) };
        self.follow_sites(&map, proposer, cx)?;
        proposer.drop_empty_entry();
        Ok(())
    }

    fn may_merge<R: Clone>(&self, proposer: &Proposer<R>, cx: &Context<'_, R>) -> bool {
        !self.inbox.is_empty() && !proposer.is_busy() && !cx.conditions.is_disk_full()
    }

    fn exchange<R: Clone>(&mut self, due_ms: Option<u64>, proposer: &mut Proposer<R>, cx: &mut Context<'_, R>) -> Step {
        // The flag is read first, so that it is about this map or an older one.
        let is_confirmed = cx.handle().has_confirmed_map.load(Acquire);
        let Some(map) = cx.handle().map() else { return Ok(()) };
        let mut wants_pull = cx.now >= self.review_at;
        if wants_pull {
            self.review_at = cx.now + REVIEW;
            self.follow_sites(&map, proposer, cx)?;
            self.wants_sweep |= is_confirmed && proposer.overlay.confirm_site_list();
            let lacks_branches = proposer.overlay.site_status().is_some_and(|status| !status.has_branches());
            if lacks_branches && map.cluster_version.allows(Feature::Lineage) {
                let env = cx.env();
                proposer.build(cx, |builder, on| builder.enable_branches(on, env))?;
            }
            report_uses(&map, proposer, cx)?;
        }
        for (channel, mut held) in std::mem::take(&mut self.held) {
            if !held.is_due(cx) || held.answer(channel.0, proposer, cx)? {
                self.held.insert(channel, held);
            }
        }
        // Pages are merged until one has filled an entry, whose commit brings the next round.
        let mut cells = 0;
        while cells < PAGE_CELLS
            && self.may_merge(proposer, cx)
            && let Some((envelope, bytes)) = self.inbox.pop_front()
        {
            cells +=
                envelope.page.iter().flat_map(|page| &page.keys).map(|key| key.members.len().max(1)).sum::<usize>()
                    + (bytes >> 10);
            wants_pull |= self.merge_page(envelope, proposer, cx)?;
        }
        if cells >= PAGE_CELLS {
            proposer.seal(cx);
        }
        if wants_pull && !cx.conditions.is_disk_full() {
            self.pull(&map, due_ms, proposer, cx)?;
        }
        proposer.drop_empty_entry();
        Ok(())
    }

    /// Logs the cluster map's list of sites, and tells the system shard what the site's state waits for.
    fn follow_sites<R: Clone>(
        &mut self,
        map: &ClusterMap,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Step {
        let (site, env) = (cx.handle().namespace, cx.env());
        let Some((sites, state)) = map.sites(site).zip(map.site(site).map(|site| site.state)) else { return Ok(()) };
        let Some(status) = proposer.overlay.site_status().filter(|status| status.membership().version >= sites.version)
        else {
            let peers = sites.attached().map(|(id, _)| id).filter(|id| *id != site && state != SiteState::Detached);
            let membership = Membership {
                site,
                version: sites.version,
                peers: peers.collect(),
                slots: cx.handle().extent().slots.into(),
                allows_conditions: sites.allows_conditions,
                checks_scripts: sites.checks_scripts,
                is_read_only: matches!(state, SiteState::Leaving | SiteState::Detached),
            };
            self.wants_sweep = true;
            return proposer.build(cx, |builder, on| builder.adopt_sites(on, env, &membership));
        };
        let (shard, version) = (cx.handle().id.0, status.membership().version);
        let change = if status.is_rolled_back() {
            SiteChange::RolledBack(shard, version)
        } else if self.has_completed(state, &status, map, cx.handle()) {
            SiteChange::Done(shard, state)
        } else {
            return Ok(());
        };
        // The status includes proposals, so the report waits for an entry behind them.
        if self.report.is_none() {
            proposer.force_entry(cx);
            self.report = Some((proposer.next_sequence(), change));
        }
        Ok(())
    }

    /// Whether a joining shard has caught up with a serving site, or a leaving one has passed all its writes to one.
    fn has_completed(&mut self, state: SiteState, status: &Status, map: &ClusterMap, handle: &ShardHandle) -> bool {
        let serving =
            status.peers(0).filter(|peer| map.site(peer.site).is_some_and(|site| site.state == SiteState::Serving));
        // A peer with a later list may be leaving too, and would not pass these writes on.
        let acked = serving.filter(|peer| status.has_same_list(peer.site)).filter_map(|peer| peer.acked).max();
        match state {
            // A shard that is done may not absorb one that is not.
            _ if map.shards_of(handle.namespace).any(|(_, shard)| shard.merging.is_some()) => false,
            _ if map.site(handle.namespace).is_some_and(|site| site.done.contains(&handle.id.0)) => false,
            SiteState::Joining => acked.is_some(),
            SiteState::Leaving if status.is_settled => acked >= Some(*self.final_number.get_or_insert(status.last)),
            _ => false,
        }
    }

    /// A proposal of this leader was applied.
    pub fn applied<R>(&mut self, sequence: u64, cx: &mut Context<'_, R>) {
        if let Some((_, change)) = self.report.take_if(|(awaited, _)| *awaited <= sequence) {
            cx.send(ShardId::SYSTEM, AdminCommand::Sites { change });
        }
    }

    /// Returns whether the page has ended its pull.
    fn merge_page<R: Clone>(
        &mut self,
        envelope: Envelope,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Result<bool, EngineError> {
        let (Envelope { from, id, page, is_last, uses, .. }, env) = (envelope, cx.env());
        let Some(page) = page else {
            return proposer.build(cx, |builder, on| builder.adopt_uses(on, env, &uses)).map(|()| false);
        };
        proposer.build(cx, |builder, on| {
            builder.on_behalf_of(SessionId::default());
            builder.merge_page(on, env, &page)
        })?;
        // A report may allow the collection of tombstones.
        self.wants_sweep = true;
        let asked = self.asked.get_mut(&(ShardId(from), page.slots.start));
        let Some((asked, repeat_at)) = asked else { return Ok(false) };
        // While pages of any pull arrive, another pull would fetch them twice.
        *repeat_at = if is_last && *asked == id { cx.now } else { cx.now + SILENCE };
        Ok(*repeat_at == cx.now)
    }

    /// Sends a pull on each channel that has none open.
    fn pull<R: Clone>(
        &mut self,
        map: &ClusterMap,
        due_ms: Option<u64>,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Step {
        let Some(status) = proposer.overlay.site_status() else { return Ok(()) };
        let (membership, env) = (status.membership(), cx.env());
        self.asked.retain(|_, (_, repeat_at)| cx.now < *repeat_at);
        for (to, source) in counterparts(map, membership) {
            for pull in proposer.build(cx, |builder, on| builder.pulls(on, env, source.namespace, source.slots))? {
                if let Entry::Vacant(channel) = self.asked.entry((to, pull.slots.start)) {
                    let id = channel.insert((cx.rng.next_u64(), cx.now + SILENCE)).0;
                    send(to, Envelope { id, pull: Some(pull), due_ms, ..Envelope::default() }, cx);
                }
            }
        }
        Ok(())
    }
}

impl Held {
    fn is_due<R>(&self, cx: &Context<'_, R>) -> bool {
        cx.now.since(self.since) >= if self.checked == Some(cx.state.applied.index) { HEARTBEAT } else { LINGER }
    }

    /// Sends the next pages of the pull. Returns whether the pull stays held.
    fn answer<R: Clone>(
        &mut self,
        to: ShardId,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Result<bool, EngineError> {
        let (env, waited) = (cx.env(), cx.now.since(self.since));
        if self.due_ms.take().is_some_and(|due| (env.proven_ms..env.now_ms).contains(&due)) {
            proposer.force_entry(cx);
        }
        // The other sites are to get the corrected deadlines. A new contact may bring the true time.
        let is_new_contact = cx.now.since(self.contact_since) < CLOCK_EXCHANGE;
        let may_move = |status: Status| status.is_retiming() || is_new_contact && status.has_provisional_ttls();
        if proposer.overlay.site_status().is_some_and(may_move) {
            self.checked = Some(cx.state.applied.index);
            return Ok(waited < HEARTBEAT);
        }
        for _ in 0..PAGES_PER_ROUND {
            let mut page = match next_page(&self.pull, cx)? {
                Answer::Page(page) if self.sent.0 > 0 || waited >= HEARTBEAT || self.pull.learns_from(&page) => page,
                Answer::Page(_) | Answer::Refused => {
                    self.checked = Some(cx.state.applied.index);
                    return Ok(waited < HEARTBEAT);
                }
                Answer::RolledBack => {
                    return proposer
                        .build(cx, |builder, on| builder.note_rollback(on, env, &self.pull))
                        .map(|()| false);
                }
            };
            page.made_ms += waited.as_millis() as u64;
            page.acks = proposer.overlay.site_status().map(|status| status.acks_for(&self.pull)).unwrap_or_default();
            self.pull.pass(&page);
            (self.checked, self.sent) = (None, (self.sent.0 + 1, self.sent.1 + page.encoded_len()));
            let is_last = page.report.is_some() || self.sent.0 >= WINDOW_PAGES || self.sent.1 >= WINDOW_BYTES;
            send(to, Envelope { id: self.id, page: Some(page), is_last, ..Envelope::default() }, cx);
            if is_last {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// The shards of the other sites that have some of this one's slots.
fn counterparts<'a>(
    map: &'a ClusterMap,
    membership: &'a Membership,
) -> impl Iterator<Item = (ShardId, &'a ShardRecord)> {
    let shards = membership.peers.iter().flat_map(|site| map.shards_of(*site));
    shards.filter(|(_, shard)| membership.slots.overlap(shard.slots.into()).is_some())
}

/// Tells the other sites which keys were used here.
fn report_uses<R: Clone>(map: &ClusterMap, proposer: &mut Proposer<R>, cx: &mut Context<'_, R>) -> Step {
    let env = cx.env();
    let uses = proposer.build(cx, |builder, on| builder.take_uses(on, env))?;
    let Some(status) = proposer.overlay.site_status().filter(|_| !uses.is_empty()) else { return Ok(()) };
    for (to, _) in counterparts(map, status.membership()) {
        send(to, Envelope { uses: uses.clone(), ..Envelope::default() }, cx);
    }
    Ok(())
}

fn next_page<R>(pull: &Pull, cx: &Context<'_, R>) -> Result<Answer, EngineError> {
    let Some(local) = &cx.handle().local else { return Ok(Answer::Refused) };
    let stamp_ms = cx.state.applied.stamp_ms;
    cx.state.read(cx.conditions.is_offloaded, |view| sites::answer(view, &local.directory, stamp_ms, pull, PAGE_CELLS))
}

fn send<R>(to: ShardId, envelope: Envelope, cx: &mut Context<'_, R>) {
    let encoded = Envelope { from: cx.handle().id.0, ..envelope }.encode_to_vec();
    cx.send(to, Control::Site(SiteMessage(encoded.into())));
}
