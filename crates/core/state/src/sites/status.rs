//! What a leader tells the rest of its node about its site.

use super::page::Pull;
use super::progress::{Link, Membership, Progress, Slots};
use super::records::parse_lapsed;
use super::relays::{Ack, Relays};
use crate::overlay::Overlay;
use crdt::SiteId;
use std::sync::Arc;

/// A leader's view of its exchange with the other sites.
#[derive(Clone, Debug)]
pub struct Status {
    progress: Arc<Progress>,
    relays: Relays,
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
    /// See [`super::Report::acked`]; `None` until this shard has caught up with it once.
    pub acked: Option<u64>,
    /// This shard has the other site's writes that are older than this.
    pub lag_ms: u64,
}

/// Sites that are in touch confirm an expiry within this time, which spares the key a lapse.
const LAPSE_DELAY_MS: u64 = 1_000;

impl Status {
    /// The list of sites in the shard's log, with its present slots.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        &self.progress.membership
    }

    /// Whether it is moving deadlines after a step of its time.
    #[must_use]
    pub fn is_retiming(&self) -> bool {
        self.progress.is_retiming()
    }

    /// Whether it has TTLs that a step of its time would move.
    #[must_use]
    pub fn has_provisional_ttls(&self) -> bool {
        self.progress.episode.is_some()
    }

    /// Whether it writes on branches.
    #[must_use]
    pub fn has_branches(&self) -> bool {
        self.progress.branches.are_enabled()
    }

    /// Whether it can retire for a merge of shards, or absorb another, once its proposals are applied.
    #[must_use]
    pub fn can_merge_shards(&self) -> bool {
        let has_logged_branch = self.has_branches() && self.progress.branches.tentative_after() != Some(self.last);
        has_logged_branch && self.progress.is_at_rest()
    }

    /// Whether the other sites have confirmed its branch. A merge of shards without that adds a branch for good.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        self.progress.branches.tentative_after().is_none()
    }

    /// Whether its expired keys lapse, and so outlast the commands that find them.
    #[must_use]
    pub fn keeps_expired_keys(&self) -> bool {
        self.progress.keeps_expired_keys()
    }

    /// Whether it has stopped, because it lost committed state while it had no branches.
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

    /// How much of this shard's feed another site has, also through third sites; `None` until it has reported once.
    #[must_use]
    pub fn delivered(&self, site: SiteId) -> Option<u64> {
        self.delivered_in(site, self.membership().slots)
    }

    fn delivered_in(&self, site: SiteId, slots: Slots) -> Option<u64> {
        let through = |via: &SiteId| {
            let acked = self.progress.links_in(slots).filter(|link| link.site == *via).map(|link| {
                if *via == site {
                    return link.report.map(|report| report.acked);
                }
                Some(self.relays.acked(site, *via, link.slots.overlap(slots)?)).filter(|acked| *acked > 0)
            });
            acked.min().flatten()
        };
        self.membership().peers.iter().filter_map(through).max()
    }

    /// What a page tells the sender of this pull about the sites that it does not hear from.
    #[must_use]
    pub fn acks_for(&self, pull: &Pull) -> Vec<Ack> {
        let ack = |site: &SiteId| Some(Ack { site: *site, number: self.delivered_in(*site, pull.slots)? });
        pull.unreached.iter().filter_map(ack).collect()
    }

    /// The exchange with each other site.
    pub fn peers(&self, now_ms: u64) -> impl Iterator<Item = PeerStatus> {
        let lag_ms = move |link: &Link| {
            if link.is_silent(now_ms) { now_ms } else { link.received_ms }.saturating_sub(link.synced_ms)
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
            relays: site.relays.clone(),
            last: site.numbering.last,
            is_settled: site.is_settled(),
            obstacle: site.obstacle,
        })
    }

    /// Tells the leader that the system shard has confirmed its list of sites since this process started. Returns whether that is new.
    pub fn confirm_site_list(&mut self) -> bool {
        self.numbers.site.as_mut().is_some_and(|site| !std::mem::replace(&mut site.has_current_list, true))
    }

    /// Keys whose deadline is before this time leave the visible records. Beyond the expiry horizon, they only lapse.
    #[must_use]
    pub fn sweep_limit(&self, now_ms: u64) -> u64 {
        let may_lapse = self.numbers.site.as_ref().is_some_and(|site| site.progress.keeps_expired_keys());
        self.expiry_horizon(now_ms).max(if may_lapse { now_ms.saturating_sub(LAPSE_DELAY_MS) } else { 0 })
    }

    /// The first deadline among the lapsed keys, or an earlier time.
    #[must_use]
    pub fn first_lapsed_ms(&self) -> Option<u64> {
        Some(parse_lapsed(self.numbers.site.as_ref()?.first_lapsed.as_ref()?).ok()?.0)
    }

    /// Keys whose deadline is before this time may be deleted. A site waits until no other site can have renewed them.
    #[must_use]
    pub fn expiry_horizon(&self, now_ms: u64) -> u64 {
        let Some(site) = &self.numbers.site else { return now_ms };
        // Until the other sites have read its feed, a deadline may be a stale one that has met a new key of the same name.
        // During a retiming it may still move.
        if site.progress.branches.tentative_after().is_some() || site.progress.is_retiming() {
            return 0;
        }
        now_ms.min(site.progress.reported(|report| report.time_ms))
    }
}
