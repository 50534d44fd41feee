//! Gets the stamps of a job's rounds from the cluster's lineage. [`crate::fork`] says why a new term needs a new stamp.

use super::REPEAT;
use crate::agent::{Output, Surroundings};
use crate::catalog::Track;
use cluster::{HistoryChange, HistoryId};
use std::collections::BTreeMap;
use stdx::lineage::{EPOCHS_MAX, Point};
use stdx::{Mono, Rng};

/// By shard, the term of its newest archived entry.
type Terms = BTreeMap<u32, u64>;

/// A stamp that is proposed to the system shard.
#[derive(Debug)]
pub struct Proposal {
    after: Point,
    epoch: u64,
    fork: Option<HistoryId>,
    send_at: Mono,
}

/// What the cluster map says about a [`Proposal`].
pub enum Fate {
    Open,
    Committed(Point),
    /// Another stamp came first.
    Overtaken,
}

/// A random number of 53 bits, which JSON keeps exactly. The clocks set copies of one process's memory apart.
pub fn draw(cx: &Surroundings<'_>, rng: &mut Rng) -> u64 {
    Rng::new(rng.next_u64() ^ cx.now.0 ^ cx.wall.0.rotate_left(32)).next_u64() >> 11
}

impl Proposal {
    pub fn new(after: Point, epoch: u64, fork: Option<HistoryId>) -> Proposal {
        Proposal { after, epoch, fork, send_at: Mono(0) }
    }

    /// Sends it when that is due, until the map decides.
    pub fn pursue(&mut self, cx: &Surroundings<'_>, out: &mut Vec<Output>) -> Fate {
        let Proposal { after, epoch, fork, .. } = *self;
        let (lineage, stamp) = (&cx.map.backups.histories.lineage, Point { epoch, position: after.position + 1 });
        if lineage.relation_of(stamp).is_included() {
            return Fate::Committed(stamp);
        }
        if lineage.head() != after {
            return Fate::Overtaken;
        }
        if cx.now >= self.send_at {
            self.send_at = cx.now + REPEAT;
            out.push(Output::AdminCommand(HistoryChange::Stamp { after, epoch, fork }.into()));
        }
        Fate::Open
    }
}

/// See the module.
#[derive(Debug, Default)]
pub struct Stamps {
    /// The newest committed stamp, and the terms that had begun before it was proposed.
    current: Option<(Point, Terms)>,
    proposed: Option<(Proposal, Terms)>,
    /// The latest committed stamps, oldest first.
    pub used: Vec<Point>,
}

impl Stamps {
    /// The stamp for a round with these tracks; `None` while one is being committed.
    pub fn for_round(
        &mut self,
        cx: &Surroundings<'_>,
        tracks: &BTreeMap<u32, Track>,
        rng: &mut Rng,
        out: &mut Vec<Output>,
    ) -> Option<Point> {
        let terms: Terms =
            tracks.iter().map(|(shard, track)| (*shard, track.newest().map_or(0, |at| at.term))).collect();
        loop {
            if let Some((stamp, covered)) = &self.current
                && terms.iter().all(|(shard, term)| covered.get(shard) >= Some(term))
            {
                return Some(*stamp);
            }
            let head = cx.map.backups.histories.lineage.head();
            let (proposal, covered) =
                self.proposed.get_or_insert_with(|| (Proposal::new(head, draw(cx, rng), None), terms.clone()));
            match proposal.pursue(cx, out) {
                Fate::Open => return None,
                Fate::Committed(stamp) => {
                    self.current = Some((stamp, std::mem::take(covered)));
                    self.used.drain(..self.used.len().saturating_sub(EPOCHS_MAX));
                    self.used.push(stamp);
                }
                Fate::Overtaken => {}
            }
            self.proposed = None;
        }
    }
}
