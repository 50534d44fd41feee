//! A shard's part in an available namespace. Ordinary records hold the visible data, and cells beside them hold what merging needs.
//!
//! ```text
//!   command ─▶ visible records ─▶ journal ─▶ cells ─▶ feed ─ page ─▶ another site: cells ─▶ visible records
//!                                              └─ tombstones go when every other site has reported a cursor past them
//! ```
//!
//! Invariants:
//! - The visible records are a function of the cells, unless a backfill or a key's chore is under way, or the key has lapsed.
//! - Each cell is in the feed once, under the number of its last change, unless it awaits relisting after a merge of shards. A member cell implies its key's head cell.
//! - A page holds only applied state, and a cursor is logged with the cells that it covers.
//! - No site collects a tombstone before every member has it, or takes a write for new whose tombstone it has collected.
//! - No two writes have one dot, even if a site starts from an old copy of its disk.
//!
//! Not here: when pulls and pages are sent (crate `node`). docs/internals/sites.md explains the protocol.

mod absorption;
mod backfill;
mod branches;
mod cells;
mod conditions;
mod digest;
mod evictions;
mod horizon;
mod journal;
mod lapsed;
mod libraries;
mod merge;
mod page;
mod progress;
mod provisional;
mod records;
mod relays;
mod settings;
mod status;
mod sweep;
mod tombstones;
mod unconfirmed;
mod uses;
mod visible;

pub use digest::digest;
pub use page::{Answer, KeyChange, MemberChange, Page, Pull, answer};
pub use progress::{Cursor, Membership, Report, Slots};
pub use records::KINDS;
pub use relays::Ack;
pub use status::{PeerStatus, Status};
pub use tombstones::count_tombstones;
pub use unconfirmed::{SiteTime, SkippedTime, UnconfirmedTime};
pub use uses::KeyUse;

pub(crate) use absorption::{absorb, expect_cells, has_only_own_cells, is_cell, visit_payload};
pub(crate) use conditions::ReadKeys;
pub(crate) use evictions::{defers_eviction, note_own_change};
pub(crate) use journal::{
    Journal, float_increment, incremented_score, keeps_expired_keys, note_empty_flush, note_flush, note_tag, record,
    run_command,
};
pub(crate) use progress::{Saved, Site};
pub(crate) use provisional::note_ttl;
pub(crate) use tombstones::check_tombstones;
pub(crate) use unconfirmed::{check_date, check_time};

use crate::ctx::Ctx;
use crate::env::Env;
use crate::proposal::{LeaderContext, ProposalBuilder};
use crate::reply::Outcome;
use command::{Reply, SlotRange};
use crdt::SiteId;
use storage::EngineError;

impl ProposalBuilder {
    /// Logs the list of sites unless the shard has it or a newer one. The first list makes the shard part of a site.
    ///
    /// # Errors
    /// When the engine cannot read, as everywhere here.
    pub fn adopt_sites(
        &mut self,
        on: &mut LeaderContext<'_>,
        env: Env,
        membership: &Membership,
    ) -> Result<(), EngineError> {
        self.run(on, env, |ctx| progress::adopt(ctx, membership).map(|()| Reply::Null)).map(drop)
    }

    /// Lets a site write on branches, and so recover from a rollback. Every node must know their format.
    ///
    /// # Errors
    /// As `adopt_sites`.
    pub fn enable_branches(&mut self, on: &mut LeaderContext<'_>, env: Env) -> Result<(), EngineError> {
        self.in_site(on, env, branches::enable)
    }

    /// The pulls for a shard of another site that has these slots.
    ///
    /// # Errors
    /// As `adopt_sites`.
    pub fn pulls(
        &mut self,
        on: &mut LeaderContext<'_>,
        env: Env,
        source: SiteId,
        slots: SlotRange,
    ) -> Result<Vec<Pull>, EngineError> {
        self.in_site(on, env, |ctx| page::pulls(ctx, source, slots.into()))
    }

    /// Merges a page. Returns false if it is not at the cursor, or not from a member.
    ///
    /// # Errors
    /// As `adopt_sites`.
    pub fn merge_page(&mut self, on: &mut LeaderContext<'_>, env: Env, page: &Page) -> Result<bool, EngineError> {
        self.in_site(on, env, |ctx| merge::merge_page(ctx, page))
    }

    /// Logs that a pull was answered with [`Answer::RolledBack`]. A deposed leader may get that answer too, but cannot commit this.
    /// Afterwards the pull is answered from the start of the feed. A site without branches stops instead.
    ///
    /// # Errors
    /// As `adopt_sites`.
    pub fn note_rollback(&mut self, on: &mut LeaderContext<'_>, env: Env, pull: &Pull) -> Result<(), EngineError> {
        self.in_site(on, env, |ctx| page::note_rollback(ctx, pull))
    }

    /// Lets provisional TTLs follow a forward step of the shard's time. To be called before anything is evaluated by that time.
    ///
    /// # Errors
    /// As `adopt_sites`.
    pub fn review_clock(&mut self, on: &mut LeaderContext<'_>, env: Env) -> Result<(), EngineError> {
        self.in_site(on, env, |ctx| ctx.staging().map(|staging| provisional::review(staging, env.now_ms)))
    }

    /// Lets them follow a rewind, which must be in the same entry.
    ///
    /// # Errors
    /// As `adopt_sites`.
    pub fn note_rewind(&mut self, on: &mut LeaderContext<'_>, env: Env, to_ms: u64) -> Result<(), EngineError> {
        self.in_site(on, env, |ctx| ctx.staging().map(|staging| provisional::log_step(staging, env.now_ms, to_ms)))
    }

    /// Does a site's background work on about `max` cells. Returns whether more is left.
    ///
    /// # Errors
    /// As `adopt_sites`.
    pub fn sweep_cells(&mut self, on: &mut LeaderContext<'_>, env: Env, max: usize) -> Result<bool, EngineError> {
        self.in_site(on, env, |ctx| sweep::step(ctx, max))
    }

    /// The keys that clients have used since the last call, if the other sites need to know that for eviction.
    ///
    /// # Errors
    /// As `adopt_sites`.
    pub fn take_uses(&mut self, on: &mut LeaderContext<'_>, env: Env) -> Result<Vec<KeyUse>, EngineError> {
        self.in_site(on, env, uses::take)
    }

    /// Counts another site's uses of keys like this one's.
    ///
    /// # Errors
    /// As `adopt_sites`.
    pub fn adopt_uses(&mut self, on: &mut LeaderContext<'_>, env: Env, uses: &[KeyUse]) -> Result<(), EngineError> {
        self.in_site(on, env, |ctx| uses::adopt(ctx, uses))
    }

    /// Runs `work` if the shard is part of a site.
    fn in_site<T: Default>(
        &mut self,
        on: &mut LeaderContext<'_>,
        env: Env,
        work: impl FnOnce(&mut Ctx<'_>) -> Outcome<T>,
    ) -> Result<T, EngineError> {
        let mut result = T::default();
        let evaluated = self.run(on, env, |ctx| {
            if ctx.journal.is_recording() {
                result = work(ctx)?;
            }
            Ok(Reply::Null)
        })?;
        debug_assert_eq!(evaluated.reply, Reply::Null, "no write that another site has accepted is refused");
        Ok(result)
    }
}
