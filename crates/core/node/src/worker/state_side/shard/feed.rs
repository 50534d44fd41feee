//! A leader's exchange with the other sites of an available namespace.
//!
//! ```text
//!   asker ── pull at its cursor ──▶ source: holds it until it has news, or a heartbeat is due
//!     merges each page ◀── pages ──   up to the end of its feed, or a window of them
//!     pulls again after the last one, or after a silence
//! ```
//!
//! Messages may be lost, repeated or reordered. No request of a client waits for them.

use super::{IN_FLIGHT_MAX, Shard, Step};
use crate::io::{StateOutput, Task};
use crate::worker::state_side::context::Context;
use cluster::{AdminCommand, ClusterMap, Control, Feature, SiteChange, SiteMessage, SiteState, Work};
use command::{Reply, SessionId};
use prost::Message;
use state::sites::{self, Answer, Membership, Page, Pull, Status};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering::Acquire;
use std::time::Duration;
use stdx::{Mono, ShardId};
use storage::{EngineError, View};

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
/// How often a leader looks for missing pulls, and repeats its reports to the system shard.
const REVIEW: Duration = Duration::from_millis(200);

/// A pull or a page between two shards.
#[derive(Clone, PartialEq, prost::Message)]
struct Envelope {
    #[prost(uint32, tag = "1")]
    from: u32,
    /// Chosen by the asker, and repeated with each page.
    #[prost(uint64, tag = "2")]
    id: u64,
    #[prost(message, optional, tag = "3")]
    pull: Option<Pull>,
    /// With a pull: the asker's first deadline. It needs a report of a later time to sweep that key.
    #[prost(uint64, optional, tag = "4")]
    due_ms: Option<u64>,
    #[prost(message, optional, tag = "5")]
    page: Option<Page>,
    /// With a page: no further one answers the pull.
    #[prost(bool, tag = "6")]
    is_last: bool,
}

/// Another shard, and the first slot that is exchanged with it.
type Channel = (ShardId, u32);

/// A pull that this leader has yet to answer in full.
struct Held {
    id: u64,
    pull: Pull,
    since: Mono,
    due_ms: Option<u64>,
    /// The applied index at which there was no news.
    checked: Option<u64>,
    /// The pages that were sent, and their bytes.
    sent: (usize, usize),
}

/// A leader's state of the exchange.
#[derive(Default)]
pub(super) struct Feed {
    held: BTreeMap<Channel, Held>,
    /// Its own pulls, with their IDs and when to repeat them.
    asked: BTreeMap<Channel, (u64, Mono)>,
    /// Pages, with their sizes.
    inbox: VecDeque<(Envelope, usize)>,
    review_at: Mono,
    /// The first deadline among its keys.
    pub due_ms: Option<u64>,
    /// In a leaving site: a number of the feed that covers all its own writes.
    final_number: Option<u64>,
    /// A report to the system shard, to send when the proposal with this sequence is applied.
    report: Option<(u64, SiteChange)>,
}

impl<R: Clone> Shard<R> {
    /// Whether this replica leads a shard of a site.
    #[inline]
    pub fn leads_site(&self) -> bool {
        self.handle.sites_version.load(Acquire) > 0
            && self.leads()
            && !self.handle.is_restoring()
            && !self.handle.awaits_slots()
    }

    pub(super) fn reset_feed(&mut self) {
        (*self.feed, *self.handle.site_status.lock()) = (Feed::default(), None);
    }

    /// Takes a pull or a page, which never queue behind requests.
    pub(super) fn receive_from_site(&mut self, task: Task<R>, cx: &mut Context<'_, R>) {
        let (Work::Control(Control::Site(SiteMessage(encoded))), Some(_)) = (&task.request.work, self.leader_state)
        else {
            return cx.out.push(StateOutput::Bounce(task, self.leader));
        };
        let queued: usize = self.feed.inbox.iter().map(|(_, bytes)| bytes).sum();
        match Envelope::decode(encoded.clone()) {
            Ok(Envelope { from, id, pull: Some(pull), due_ms, .. }) => {
                let channel = (ShardId(from), pull.slots.start);
                self.feed.held.insert(channel, Held { id, pull, since: cx.now, due_ms, checked: None, sent: (0, 0) });
            }
            Ok(page) if queued < INBOX_BYTES_MAX => self.feed.inbox.push_back((page, encoded.len())),
            _ => {}
        }
        cx.out.push(StateOutput::Reply(task.to, Ok(Reply::OK)));
    }

    /// Does the exchange's work of one round.
    pub(super) fn step_feed(&mut self, cx: &mut Context<'_, R>) -> Step {
        if self.evaluates() && self.has_feed_work(cx.now) {
            if self.defers_background() { self.deferred.feed = true } else { self.exchange(cx)? }
        }
        *self.handle.site_status.lock() = self.overlay.site_status();
        Ok(())
    }

    fn has_feed_work(&self, now: Mono) -> bool {
        now >= self.feed.review_at || self.may_merge() || self.feed.held.values().any(|held| self.is_due(held, now))
    }

    fn may_merge(&self) -> bool {
        !self.feed.inbox.is_empty() && self.pending.len() < IN_FLIGHT_MAX && self.rationing.is_none()
    }

    fn is_due(&self, held: &Held, now: Mono) -> bool {
        now.since(held.since) >= if held.checked == Some(self.applied.index) { HEARTBEAT } else { LINGER }
    }

    fn exchange(&mut self, cx: &mut Context<'_, R>) -> Step {
        let Some(map) = self.handle.map() else { return Ok(()) };
        let mut wants_pull = cx.now >= self.feed.review_at;
        if wants_pull {
            self.feed.review_at = cx.now + REVIEW;
            self.follow_sites(&map, cx)?;
            let lacks_branches = self.overlay.site_status().is_some_and(|status| !status.has_branches());
            if lacks_branches && map.cluster_version.allows(Feature::Lineage) {
                let env = self.env(0, 2, cx.wall);
                self.build(cx.rng, |builder, on| builder.enable_branches(on, env))?;
            }
        }
        for (channel, mut held) in std::mem::take(&mut self.feed.held) {
            if !self.is_due(&held, cx.now) || self.answer_pull(channel.0, &mut held, cx)? {
                self.feed.held.insert(channel, held);
            }
        }
        // Pages are merged until one has filled an entry, whose commit brings the next round.
        let mut cells = 0;
        while cells < PAGE_CELLS
            && self.may_merge()
            && let Some((envelope, bytes)) = self.feed.inbox.pop_front()
        {
            cells +=
                envelope.page.iter().flat_map(|page| &page.keys).map(|key| key.members.len().max(1)).sum::<usize>()
                    + (bytes >> 10);
            wants_pull |= self.merge_page(envelope, cx)?;
        }
        if cells >= PAGE_CELLS {
            self.seal(cx);
        }
        if wants_pull && self.rationing.is_none() {
            self.pull(&map, cx)?;
        }
        self.drop_empty_builder();
        Ok(())
    }

    /// Logs the cluster map's list of sites, and tells the system shard what the site's state waits for.
    fn follow_sites(&mut self, map: &ClusterMap, cx: &mut Context<'_, R>) -> Step {
        let (site, env) = (self.handle.namespace, self.env(0, 2, cx.wall));
        let Some((sites, state)) = map.sites(site).zip(map.site(site).map(|site| site.state)) else { return Ok(()) };
        let Some(status) = self.overlay.site_status().filter(|status| status.membership().version >= sites.version)
        else {
            let peers = sites.attached().map(|(id, _)| id).filter(|id| *id != site && state != SiteState::Detached);
            let membership = Membership {
                site,
                version: sites.version,
                peers: peers.collect(),
                slots: self.handle.extent().slots.into(),
                allows_conditions: sites.allows_conditions,
                is_read_only: matches!(state, SiteState::Leaving | SiteState::Detached),
            };
            self.swept = None;
            return self.build(cx.rng, |builder, on| builder.adopt_sites(on, env, &membership));
        };
        let (shard, version) = (self.handle.id.0, status.membership().version);
        let change = if status.is_rolled_back() {
            SiteChange::RolledBack(shard, version)
        } else if self.has_completed(state, &status, map) {
            SiteChange::Done(shard, state)
        } else {
            return Ok(());
        };
        // The status includes proposals, so the report waits for an entry behind them.
        if self.feed.report.is_none() {
            self.build(cx.rng, |builder, _| builder.prove_time());
            self.feed.report = Some((self.next_sequence, change));
        }
        Ok(())
    }

    /// Whether a joining shard has caught up with a serving site, or a leaving one has passed all its writes to one.
    fn has_completed(&mut self, state: SiteState, status: &Status, map: &ClusterMap) -> bool {
        let serving =
            status.peers(0).filter(|peer| map.site(peer.site).is_some_and(|site| site.state == SiteState::Serving));
        // A peer with a later list may be leaving too, and would not pass these writes on.
        let acked = serving.filter(|peer| status.has_same_list(peer.site)).filter_map(|peer| peer.acked).max();
        match state {
            _ if map.site(self.handle.namespace).is_some_and(|site| site.done.contains(&self.handle.id.0)) => false,
            SiteState::Joining => acked.is_some(),
            SiteState::Leaving if status.is_settled => {
                acked >= Some(*self.feed.final_number.get_or_insert(status.last))
            }
            _ => false,
        }
    }

    /// A proposal of this leader was applied.
    pub(super) fn send_site_report(&mut self, sequence: u64, out: &mut Vec<StateOutput<R>>) {
        if let Some((_, change)) = self.feed.report.take_if(|(owed, _)| *owed <= sequence) {
            out.push(StateOutput::SendControl(ShardId::SYSTEM, AdminCommand::Sites { change }.into()));
        }
    }

    /// Sends the next pages of a pull. Returns whether it stays held.
    fn answer_pull(&mut self, to: ShardId, held: &mut Held, cx: &mut Context<'_, R>) -> Result<bool, EngineError> {
        let (env, waited) = (self.env(0, 2, cx.wall), cx.now.since(held.since));
        if held.due_ms.take().is_some_and(|due| (env.proven_ms..env.now_ms).contains(&due)) {
            self.build(cx.rng, |builder, _| builder.prove_time());
        }
        for _ in 0..PAGES_PER_ROUND {
            let mut page = match self.next_page(&held.pull)? {
                Answer::Page(page) if held.sent.0 > 0 || waited >= HEARTBEAT || held.pull.learns_from(&page) => page,
                Answer::Page(_) | Answer::Refused => {
                    held.checked = Some(self.applied.index);
                    return Ok(waited < HEARTBEAT);
                }
                Answer::RolledBack => {
                    return self
                        .build(cx.rng, |builder, on| builder.note_rollback(on, env, &held.pull))
                        .map(|()| false);
                }
            };
            page.made_ms += waited.as_millis() as u64;
            held.pull.pass(&page);
            (held.checked, held.sent) = (None, (held.sent.0 + 1, held.sent.1 + page.encoded_len()));
            let is_last = page.report.is_some() || held.sent.0 >= WINDOW_PAGES || held.sent.1 >= WINDOW_BYTES;
            self.send_to_site(to, Envelope { id: held.id, page: Some(page), is_last, ..Envelope::default() }, cx);
            if is_last {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn next_page(&self, pull: &Pull) -> Result<Answer, EngineError> {
        let Some(local) = &self.handle.local else { return Ok(Answer::Refused) };
        let view: &dyn View = if self.is_offloaded { &self.replica.long_read_view() } else { &self.replica.read() };
        sites::answer(view, &local.directory, self.applied.stamp_ms, pull, PAGE_CELLS)
    }

    /// Returns whether the page has ended its pull.
    fn merge_page(&mut self, envelope: Envelope, cx: &mut Context<'_, R>) -> Result<bool, EngineError> {
        let (Envelope { from, id, page: Some(page), is_last, .. }, env) = (envelope, self.env(0, 2, cx.wall)) else {
            return Ok(false);
        };
        self.build(cx.rng, |builder, on| {
            builder.on_behalf_of(SessionId::default());
            builder.merge_page(on, env, &page)
        })?;
        // A report may allow the collection of tombstones.
        self.swept = None;
        let asked = self.feed.asked.get_mut(&(ShardId(from), page.slots.start));
        let Some((asked, repeat_at)) = asked else { return Ok(false) };
        // While pages of any pull arrive, another pull would fetch them twice.
        *repeat_at = if is_last && *asked == id { cx.now } else { cx.now + SILENCE };
        Ok(*repeat_at == cx.now)
    }

    /// Sends a pull on each channel that has none open.
    fn pull(&mut self, map: &ClusterMap, cx: &mut Context<'_, R>) -> Step {
        let Some(status) = self.overlay.site_status() else { return Ok(()) };
        let (membership, env, due_ms) = (status.membership(), self.env(0, 2, cx.wall), self.feed.due_ms);
        self.feed.asked.retain(|_, (_, repeat_at)| cx.now < *repeat_at);
        let sources = membership.peers.iter().flat_map(|site| map.shards_of(*site));
        for (to, source) in sources.filter(|(_, source)| membership.slots.overlap(source.slots.into()).is_some()) {
            for pull in self.build(cx.rng, |builder, on| builder.pulls(on, env, source.namespace, source.slots))? {
                if let Entry::Vacant(channel) = self.feed.asked.entry((to, pull.slots.start)) {
                    let id = channel.insert((cx.rng.next_u64(), cx.now + SILENCE)).0;
                    self.send_to_site(to, Envelope { id, pull: Some(pull), due_ms, ..Envelope::default() }, cx);
                }
            }
        }
        Ok(())
    }

    fn send_to_site(&self, to: ShardId, envelope: Envelope, cx: &mut Context<'_, R>) {
        let encoded = Envelope { from: self.handle.id.0, ..envelope }.encode_to_vec();
        cx.out.push(StateOutput::SendControl(to, Control::Site(SiteMessage(encoded.into()))));
    }
}
