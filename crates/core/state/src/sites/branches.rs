//! Branches keep a site that starts from an old copy of its disk from giving two writes one identity.
//!
//! ```text
//!   branch 0 ──────── 40 ─────── 55           sent to another site, and then lost
//!                      └ tentative ── 48      the copy's leader; never joined to branch 0
//! ```
//!
//! No leader knows whether its state is such a copy, so each begins a *tentative* branch. Once it has all that the other sites
//! have, it knows whether the earlier branch went on without it. If not, it *joins* the two, so cells do not grow with elections.
//!
//! Invariants:
//! - A branch is joined only to one that no site has seen beyond the point where it was left. An old copy may lack the newest sites
//!   on its list, so a leader first learns that its list is current.
//! - No write is made on a branch that is joined.
//! - A page carries every join that its cells reflect, and every cell is read with the joins applied.

use super::progress::{Progress, Slots, decode};
use super::records::{self, joins_key, logged_join_key};
use crate::ctx::Ctx;
use crate::records::damaged;
use crate::reply::Outcome;
use crdt::{BranchId, Cell, Dot, SiteId};
use prost::Message;

/// Set in the ID of a tentative branch.
const TENTATIVE: BranchId = 1;
/// The branches that wait to be joined while another site is absent. Older ones stay apart for good.
const BRANCHES_MAX: usize = 256;

/// A branch that the shard's next writes continue.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct Branch {
    #[prost(uint64, tag = "1")]
    pub id: BranchId,
    /// The last number of the branch before it.
    #[prost(uint64, tag = "2")]
    pub start: u64,
}

/// In some slots, a site's tentative branch has become part of another.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct Join {
    #[prost(uint32, tag = "1")]
    pub site: SiteId,
    #[prost(uint64, tag = "2")]
    pub from: BranchId,
    #[prost(uint64, tag = "3")]
    pub into: BranchId,
    #[prost(message, required, tag = "4")]
    pub slots: Slots,
}

/// The joins of one branch. After a split, each shard joins it for its own slots.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Joins {
    #[prost(message, repeated, tag = "1")]
    pub joins: Vec<Join>,
}

/// The branches of a shard's own history, oldest first. Only the first can be other than tentative. There are none before the
/// cluster version allows them.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Branches {
    #[prost(message, repeated, tag = "1")]
    list: Vec<Branch>,
    /// The shard's last number when it first caught up with another site, which may have sent stale cells.
    #[prost(uint64, tag = "2")]
    pub caught_up_at: u64,
    /// A deadline here may be a stale one that hides a new key of the same name. The join ends this.
    #[prost(bool, tag = "3")]
    pub doubts_deadlines: bool,
}

fn is_tentative(branch: BranchId) -> bool {
    branch & TENTATIVE != 0
}

impl Branches {
    pub fn are_enabled(&self) -> bool {
        !self.list.is_empty()
    }

    /// The branch of the next write.
    pub fn current(&self) -> BranchId {
        self.list.last().map_or(0, |branch| branch.id)
    }

    /// The number after which the current branch began, if it is tentative.
    pub fn tentative_after(&self) -> Option<u64> {
        self.list.last().filter(|branch| is_tentative(branch.id)).map(|branch| branch.start)
    }

    pub fn contains(&self, id: BranchId) -> bool {
        self.list.iter().any(|branch| branch.id == id)
    }

    /// Begins a tentative branch after the number `start`.
    pub fn begin(&mut self, random: u64, start: u64) {
        // A branch without a number has nothing to join, and the next leader may draw its ID again.
        self.list.pop_if(|unused| is_tentative(unused.id) && unused.start == start);
        self.list.drain(..self.list.len().saturating_sub(BRANCHES_MAX - 1));
        debug_assert!(!self.contains(random | TENTATIVE), "no two branches have one ID");
        self.list.push(Branch { id: random | TENTATIVE, start });
    }

    /// Makes them the branches of a shard that has absorbed another, and numbers from `last` on. It continues a branch only if both
    /// had confirmed it: otherwise a lost history may have gone on with that branch in the other's slots, under lower numbers.
    pub fn absorb(&mut self, other: &Branches, last: u64) {
        if self.list != other.list || self.tentative_after().is_some() {
            // The leader replaces this unused branch with its own.
            self.list = vec![Branch { id: TENTATIVE, start: last }];
        }
        self.caught_up_at = self.caught_up_at.max(other.caught_up_at);
        self.doubts_deadlines |= other.doubts_deadlines;
    }
}

/// Lets a shard use branches from now on.
pub(super) fn enable(ctx: &mut Ctx<'_>) -> Outcome<()> {
    let staging = ctx.staging()?;
    let numbering = staging.site().numbering;
    if !staging.site().progress.branches.are_enabled() {
        staging.change_progress(|progress| {
            progress.branches.list.push(Branch::default());
            progress.branches.begin(numbering.epoch, numbering.last);
        });
    }
    Ok(())
}

/// Joins the tentative branches once every other site has read the feed of the last one, and this shard has what they had then.
/// Returns whether it did.
pub(super) fn join_confirmed(ctx: &mut Ctx<'_>) -> Outcome<bool> {
    let site = ctx.staging()?.site();
    if !site.has_current_list {
        return Ok(false);
    }
    let progress = site.progress.clone();
    let (Progress { branches, membership, .. }, stable) = (&*progress, progress.stable_number());
    if !branches.tentative_after().is_some_and(|start| start < stable && branches.caught_up_at <= stable) {
        return Ok(false);
    }
    let oldest = branches.list[0].id;
    let into = if is_tentative(oldest) { branches.current() & !TENTATIVE } else { oldest };
    for branch in branches.list.iter().filter(|branch| is_tentative(branch.id)) {
        store(ctx, Join { site: membership.site, from: branch.id, into, slots: membership.slots })?;
    }
    ctx.staging()?.change_progress(|progress| {
        (progress.branches.list, progress.branches.doubts_deadlines) = (vec![Branch { id: into, start: 0 }], false);
    });
    Ok(true)
}

/// Notes that a stale deadline may hide a new key. A shard whose branch is joined has no stale deadline.
pub(super) fn doubt_deadlines(ctx: &mut Ctx<'_>) -> Outcome<()> {
    let staging = ctx.staging()?;
    let branches = &staging.site().progress.branches;
    if branches.tentative_after().is_some() && !branches.doubts_deadlines {
        staging.change_progress(|progress| progress.branches.doubts_deadlines = true);
    }
    Ok(())
}

/// Takes a join from a page. If it is this shard's own and yet new, a lost history has made it.
pub(super) fn receive_join(ctx: &mut Ctx<'_>, join: Join) -> Outcome<()> {
    if store(ctx, join)? {
        leave_forked(ctx, join.site, |branch, _| branch == join.from || branch == join.into)?;
    }
    Ok(())
}

/// Takes note of a write that another site has had. If it is this site's own and yet new, a lost history has made it.
pub(super) fn observe(ctx: &mut Ctx<'_>, dot: Dot) -> Outcome<()> {
    leave_forked(ctx, dot.site, |branch, last| branch == dot.branch && dot.number > last)
}

/// Stops continuing the branches of `site`, if that is the shard's own, up to the last one that has gone on elsewhere.
/// `has_forked` gets a branch, and its last number here.
fn leave_forked(ctx: &mut Ctx<'_>, site: SiteId, has_forked: impl Fn(BranchId, u64) -> bool) -> Outcome<()> {
    let own = ctx.staging()?.site();
    if site != own.progress.membership.site {
        return Ok(());
    }
    let (list, last) = (&own.progress.branches.list, own.numbering.last);
    let forked = (0..list.len()).rfind(|at| has_forked(list[*at].id, list.get(at + 1).map_or(last, |next| next.start)));
    let Some(forked) = forked else { return Ok(()) };
    let random = ctx.rng.next_u64();
    ctx.staging()?.change_progress(|progress| {
        progress.branches.list.drain(..=forked);
        if progress.branches.list.is_empty() {
            progress.branches.begin(random, last);
        }
    });
    Ok(())
}

/// Logs a join under a number of the feed, unless it is known. Returns whether it was new.
fn store(ctx: &mut Ctx<'_>, join: Join) -> Outcome<bool> {
    let mut joins = joins_of(ctx, join.site, join.from)?;
    if joins.iter().any(|known| known.slots.covers(join.slots)) {
        return Ok(false);
    }
    joins.push(join);
    let staging = ctx.staging()?;
    let number = staging.site().next_dot().number;
    staging.put(joins_key(join.site, join.from), Joins { joins }.encode_to_vec().into());
    staging.put(logged_join_key(number), join.encode_to_vec().into());
    staging.change_progress(|progress| {
        progress.horizon.join(join);
        progress.horizon_elsewhere.join(join);
    });
    Ok(true)
}

/// The known joins of a branch.
pub(super) fn joins_of(ctx: &Ctx<'_>, site: SiteId, branch: BranchId) -> Outcome<Vec<Join>> {
    let record = if is_tentative(branch) { ctx.get(&joins_key(site, branch))? } else { None };
    Ok(decode::<Joins>(record)?.unwrap_or_default().joins)
}

/// The joins for these slots that were logged after the number `after`, up to `last`.
pub(super) fn joins_between(ctx: &Ctx<'_>, after: u64, last: u64, slots: Slots) -> Outcome<Vec<Join>> {
    let (start, end) = (logged_join_key(after.saturating_add(1)), logged_join_key(last.saturating_add(1)));
    let mut joins = Vec::new();
    for (_, record) in records::scan(ctx, &start, &end, usize::MAX)?.records {
        let join = Join::decode(record).map_err(|_| damaged("a join of branches does not decode"))?;
        joins.extend(join.slots.overlap(slots).map(|_| join));
    }
    Ok(joins)
}

/// Applies the known joins to a cell of this slot.
pub(super) fn apply_joins(ctx: &Ctx<'_>, cell: &mut Cell, slot: u16) -> Outcome<()> {
    let mut tentative =
        Vec::from_iter(cell.dots().filter(|dot| is_tentative(dot.branch)).map(|dot| (dot.site, dot.branch)));
    tentative.sort_unstable();
    tentative.dedup();
    for (site, branch) in tentative {
        if let Some(join) = joins_of(ctx, site, branch)?.into_iter().find(|join| join.slots.contains(slot)) {
            cell.join(site, branch, join.into);
        }
    }
    Ok(())
}
