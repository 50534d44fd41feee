//! Which site evicts how much. An eviction deletes everywhere, so sites that each removed the whole excess would remove it several times.
//!
//! Among sites that are in touch, the oldest one evicts whatever is too much. The others evict only what their own writes add.

use crate::ctx::Ctx;
use crate::reply::Outcome;

/// An older site is out of touch this long after its last page, in milliseconds.
const SILENCE_MS: u64 = 5_000;

/// A leader's share of the evictions. It is not logged.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct EvictionShare {
    /// Until this time an older site evicts what merges and lower limits have left over.
    defers_until_ms: u64,
    /// What this site's own writes have added above the limit.
    owed_bytes: u64,
}

impl EvictionShare {
    pub fn note_older_site(&mut self, now_ms: u64) {
        self.defers_until_ms = now_ms + SILENCE_MS;
    }
}

/// Notes a write or an eviction of this site's own. Before it, the shard had this size.
pub(crate) fn note_own_change(ctx: &mut Ctx<'_>, before: u64) -> Outcome<()> {
    if ctx.journal.is_recording() {
        let staging = ctx.staging()?;
        let after = staging.budget().map(|budget| budget.is_exceeded().then(|| budget.size()))?;
        let owed = &mut staging.site().evictions.owed_bytes;
        *owed = after.map_or(0, |after| (*owed + after).saturating_sub(before));
    }
    Ok(())
}

/// Whether the rest of the excess is another site's to evict.
pub(crate) fn defers_eviction(ctx: &mut Ctx<'_>) -> Outcome<bool> {
    if !ctx.journal.is_recording() {
        return Ok(false);
    }
    let share = ctx.staging()?.site().evictions;
    Ok(share.owed_bytes == 0 && ctx.env.now_ms < share.defers_until_ms)
}
