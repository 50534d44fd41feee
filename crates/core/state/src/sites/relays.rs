//! What a leader learns through third sites about the sites that it cannot reach, for `POLDER WAITSITES`.
//!
//! A source's report says how much of the asker's feed it had at some number of its own feed. Once another site has acknowledged that
//! number to the source, that site has those writes too. This is not logged, and no collection relies on it.

use super::page::Page;
use super::progress::Slots;
use crdt::SiteId;

/// A site has everything that a page's source had at this number of the source's feed.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Ack {
    #[prost(uint32, tag = "1")]
    pub(super) site: SiteId,
    #[prost(uint64, tag = "2")]
    pub(super) number: u64,
}

/// The path to one site through another.
#[derive(Clone, Copy, Debug)]
struct Relay {
    via: SiteId,
    site: SiteId,
    slots: Slots,
    /// The site has this shard's feed up to this number.
    acked: u64,
    /// It has `pending` once it has the feed of `via` up to `awaited`.
    pending: u64,
    awaited: u64,
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Relays(Vec<Relay>);

impl Relays {
    /// Takes note of a merged page.
    pub fn follow(&mut self, page: &Page) {
        let is_replaced = |relay: &mut Relay| relay.via == page.site && relay.slots.overlap(page.slots).is_some();
        if !page.is_restart && page.report.is_none() {
            return;
        }
        let mut earlier = Vec::from_iter(self.0.extract_if(.., is_replaced));
        earlier.retain(|relay| !page.is_restart && relay.slots == page.slots);
        let Some(report) = page.report else { return };
        for Ack { site, number } in page.acks.iter().copied() {
            let (via, slots, pending, awaited) = (page.site, page.slots, report.acked, page.to.seen.last);
            let new = Relay { via, site, slots, acked: 0, pending, awaited };
            self.0.push(match earlier.iter().find(|relay| relay.site == site) {
                _ if number >= awaited => Relay { acked: pending, ..new },
                Some(old) if number >= old.awaited => Relay { acked: old.pending, ..new },
                Some(old) => *old,
                None => new,
            });
        }
    }

    /// How much of this shard's feed a site has got through `via`, for slots that one of its shards has.
    pub fn acked(&self, site: SiteId, via: SiteId, slots: Slots) -> u64 {
        let is_meant = |relay: &&Relay| (relay.site, relay.via) == (site, via) && relay.slots.covers(slots);
        self.0.iter().find(is_meant).map_or(0, |relay| relay.acked)
    }
}
