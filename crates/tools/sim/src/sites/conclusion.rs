//! The end of a history: without faults and writes, the sites must become equal, fall silent and collect everything.

use super::operation::{KEYS, TALLY, database};
use super::steps::difference;
use super::{Checked, History, Parcel, SiteId, require};
use command::SlotRange;
use state::records::Kind;
use state::sites::{Answer, Pull};
use std::collections::BTreeSet;
use stdx::codec::Reader;

/// The feeds must be silent after so many rounds, in each of which every site pulls from every other.
const ROUNDS_MAX: usize = 20;
const SWEEPS_MAX: usize = 100;
const SWEPT_CELLS: usize = 64;

impl History {
    pub(super) fn conclude(&mut self) -> Checked {
        self.heal()?;
        let first = self.members[0];
        for id in self.members.clone() {
            for key in KEYS {
                let (shown, expected) = (self.shard(id).read(key), self.shard(first).read(key));
                require(shown == expected, || {
                    format!(
                        "site {id} differs from site {first} in {key:?}: {}",
                        difference(shown.as_ref(), expected.as_ref())
                    )
                })?;
            }
        }
        self.check_tally(first)?;
        self.check_branches(first, self.members[1])?;
        self.require_none(&[Kind::Tombstone, Kind::Chore])?;
        let lapsed = self.members.iter().find_map(|id| Some((id, self.sites[id].shard.lapsed_keys().pop()?)));
        require(lapsed.is_none() || self.mix.skew_ms_max > 0, || format!("a lapsed key is never deleted: {lapsed:?}"))?;
        self.flush(first, 0)?;
        self.flush(first, database(TALLY))?;
        self.settle()?;
        self.require_none(&[
            Kind::Meta,
            Kind::Sub,
            Kind::HeadCell,
            Kind::MemberCell,
            Kind::Feed,
            Kind::Tombstone,
            Kind::Chore,
        ])
    }

    /// Every increment of a member counts once, and one of a removed site or a lost history at most once.
    fn check_tally(&mut self, id: SiteId) -> Checked {
        let shown = self.shard(id).read(TALLY).and_then(|value| value.members[&0].parse().ok()).unwrap_or(0);
        let tally = |id: &SiteId| self.sites[id].shard.disk.model.tally;
        let least: u64 = self.members.iter().map(tally).sum();
        let most = self.sites.keys().map(tally).sum::<u64>() + self.snapshots.lost_tally;
        require((least..=most).contains(&shown), || format!("a counter is {shown} after {least} to {most} increments"))
    }

    /// Elections leave nothing in the cells: a member that was never rolled back has written on one branch.
    fn check_branches(&self, id: SiteId, asker: SiteId) -> Checked {
        let (mut pull, mut branches) = (Pull::default(), BTreeSet::new());
        (pull.site, pull.slots) = (asker, SlotRange::ALL.into());
        while let Answer::Page(page) = self.sites[&id].shard.answer(&pull, SWEPT_CELLS) {
            for key in &page.keys {
                for cell in key.members.iter().map(|member| &member.cell).chain([&key.head]) {
                    let cell = crdt::Cell::read(&mut Reader::new(cell.clone())).expect("a page holds cells");
                    branches.extend(cell.dots().map(|dot| (dot.site, dot.branch)));
                }
            }
            if page.report.is_some() {
                break;
            }
            pull.pass(&page);
        }
        branches
            .retain(|(site, branch)| *branch != 0 && self.members.contains(site) && !self.sites[site].was_rolled_back);
        require(branches.is_empty(), || format!("site {id} keeps the branches {branches:?} apart"))
    }

    fn require_none(&self, kinds: &[Kind]) -> Checked {
        for id in &self.members {
            let records = &self.sites[id].shard.disk.records.0;
            if let Some(kind) = kinds.iter().find(|kind| records.keys().any(|key| key[0] == **kind as u8)) {
                return Err(format!("site {id} keeps a {kind:?} record for ever"));
            }
        }
        Ok(())
    }

    pub(super) fn settle(&mut self) -> Checked {
        let mut was_busy = true;
        for _ in 0..ROUNDS_MAX {
            self.tick(0);
            self.members.clone().into_iter().try_for_each(|id| self.adopt(id))?;
            let (members, mut is_busy) = (self.members.clone(), false);
            for (id, source) in members.iter().flat_map(|id| members.iter().map(|source| (*id, *source))) {
                is_busy |= (id != source && self.exchange(id, source)?) | self.finish_sweep(id)?;
            }
            if !std::mem::replace(&mut was_busy, is_busy) && !is_busy {
                return Ok(());
            }
        }
        Err(format!("the feeds are not silent after {ROUNDS_MAX} rounds without writes"))
    }

    /// A site pulls up to the end of another's feed. Returns false if the source has answered, and had no news.
    pub(super) fn exchange(&mut self, id: SiteId, source: SiteId) -> Checked<bool> {
        let Some(pull) = self.pull(id, source) else { return Ok(true) };
        self.shard(source).commit(0);
        let parcels = self.answer(source, pull.clone(), usize::MAX)?;
        parcels.iter().try_for_each(|parcel| self.merge(id, parcel))?;
        Ok(parcels.last().is_none_or(|parcel| pull.learns_from(&parcel.page)))
    }

    /// Up to `window` pages that a source sends for a site's next pull.
    pub(super) fn fetch(&mut self, id: SiteId, source: SiteId, window: usize) -> Checked<Vec<Parcel>> {
        self.shard(source).commit(0);
        self.pull(id, source).map_or(Ok(Vec::new()), |pull| self.answer(source, pull, window))
    }

    /// Does all background work of a site. Returns whether there was any.
    pub(super) fn finish_sweep(&mut self, id: SiteId) -> Checked<bool> {
        for step in 0..SWEEPS_MAX {
            if !self.sweep(id, SWEPT_CELLS)? {
                self.shard(id).commit(0);
                return Ok(step > 0);
            }
        }
        Err(format!("the sweep of site {id} does not end"))
    }
}
