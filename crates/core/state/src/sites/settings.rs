//! What a namespace stores beside its keys: its function libraries, and its CONFIG parameters. Each of the two travels as a whole
//! to the sites with an older stamp. The later change of the parameters wins, and [libraries](super::libraries) merge one by one.

use super::libraries::{self, Ledger, Libraries, Pair};
use super::progress::decode;
use super::records::stamp_key;
use crate::ctx::Ctx;
use crate::eviction::{self, BUDGET_KEY, Budget};
use crate::notifications::NotifyFlags;
use crate::records::{System, system_key};
use crate::reply::Outcome;
use crate::staging::decode_number;
use bytes::Bytes;
use command::{Spec, Trait};
use crdt::SiteId;
use prost::Message;

// Persisted.
const FUNCTIONS: u8 = 0;
const CONFIG: u8 = 1;

/// Orders the changes of a setting.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub(super) struct Stamp {
    #[prost(uint64, tag = "1")]
    pub time_ms: u64,
    #[prost(uint32, tag = "2")]
    pub site: SiteId,
}

/// A setting in a page.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Setting {
    #[prost(uint32, tag = "1")]
    pub which: u32,
    #[prost(message, required, tag = "2")]
    pub stamp: Stamp,
    /// The keys and values of its records, in turn.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub records: Vec<Bytes>,
    /// With libraries.
    #[prost(message, optional, tag = "4")]
    pub ledger: Option<Ledger>,
}

impl Setting {
    fn pairs(&self) -> Vec<Pair> {
        self.records.as_chunks().0.iter().map(|[key, value]| (key.clone(), value.clone())).collect()
    }
}

/// The setting that a command changes.
pub(super) fn changed_by(spec: &Spec) -> Option<u8> {
    spec.has(Trait::Libraries).then_some(FUNCTIONS).or(spec.has(Trait::Configures).then_some(CONFIG))
}

fn stamp(ctx: &Ctx<'_>, which: u8) -> Outcome<Stamp> {
    Ok(decode(ctx.get(&stamp_key(which))?)?.unwrap_or_default())
}

pub(super) fn stamps(ctx: &Ctx<'_>) -> Outcome<Vec<Stamp>> {
    Ok(vec![stamp(ctx, FUNCTIONS)?, stamp(ctx, CONFIG)?])
}

/// Gives a setting a later stamp, and returns that.
fn advance(ctx: &mut Ctx<'_>, which: u8) -> Outcome<Stamp> {
    let (time_ms, staging) = (ctx.env.now_ms.max(stamp(ctx, which)?.time_ms + 1), ctx.staging()?);
    let stamp = Stamp { time_ms, site: staging.site().progress.membership.site };
    staging.put(stamp_key(which), stamp.encode_to_vec().into());
    Ok(stamp)
}

/// Stamps a setting that a command has changed. `before` is what [`read`] gave before the command.
pub(super) fn note_change(ctx: &mut Ctx<'_>, which: u8, before: Vec<Pair>) -> Outcome<()> {
    let (old, new) = (stamp(ctx, which)?, advance(ctx, which)?);
    let has_current_format = ctx.staging()?.site().progress.has_current_format();
    if which == FUNCTIONS && (has_current_format || libraries::ledger(ctx)?.is_some()) {
        let mut libraries = Libraries::read(ctx, old)?;
        libraries.note_changes(before, new);
        libraries.save(ctx)?;
    }
    Ok(())
}

/// Stamps the settings that the shard had before it became part of a site.
pub(super) fn note_existing(ctx: &mut Ctx<'_>) -> Outcome<()> {
    let (budget, usual) = (eviction::budget(ctx)?, Budget::default());
    let is_limited = (budget.limit, budget.policy, budget.samples) != (usual.limit, usual.policy, usual.samples);
    if is_limited || ctx.staging()?.notified()? != NotifyFlags::default() {
        advance(ctx, CONFIG)?;
    }
    if read(ctx, FUNCTIONS)?.is_empty() { Ok(()) } else { note_change(ctx, FUNCTIONS, Vec::new()) }
}

/// The records of a setting.
pub(super) fn read(ctx: &Ctx<'_>, which: u8) -> Outcome<Vec<Pair>> {
    if which == FUNCTIONS {
        return libraries::records(ctx);
    }
    let notified = Bytes::copy_from_slice(&system_key(System::Notifications));
    let budget = ctx.get(&BUDGET_KEY)?.unwrap_or_else(|| Budget::default().encode());
    Ok(vec![
        (Bytes::from_static(&BUDGET_KEY), budget),
        (notified.clone(), ctx.get(&notified)?.unwrap_or(Bytes::from_static(&[0; 8]))),
    ])
}

/// The settings that are newer than these stamps.
pub(super) fn newer(ctx: &Ctx<'_>, known: &[Stamp]) -> Outcome<Vec<Setting>> {
    let mut newer = Vec::new();
    for (which, known) in [FUNCTIONS, CONFIG].into_iter().zip(known) {
        let stamp = stamp(ctx, which)?;
        if stamp > *known {
            let records = read(ctx, which)?.into_iter().flat_map(<[Bytes; 2]>::from).collect();
            let ledger = if which == FUNCTIONS { libraries::ledger(ctx)? } else { None };
            newer.push(Setting { which: which.into(), stamp, records, ledger });
        }
    }
    Ok(newer)
}

pub(super) fn merge(ctx: &mut Ctx<'_>, setting: &Setting) -> Outcome<()> {
    let which = setting.which as u8;
    let own_stamp = stamp(ctx, which)?;
    if setting.stamp <= own_stamp {
        return Ok(());
    }
    ctx.staging()?.put(stamp_key(which), setting.stamp.encode_to_vec().into());
    match (which, &setting.records[..]) {
        (FUNCTIONS, _) => merge_libraries(ctx, setting, own_stamp),
        (CONFIG, [_, budget, _, notified]) => {
            let (theirs, mut own, staging) = (Budget::decode(budget.clone())?, eviction::budget(ctx)?, ctx.staging()?);
            let slots = staging.site().progress.membership.slots;
            staging.set_notified(NotifyFlags(decode_number(notified)?));
            (own.policy, own.samples) = (theirs.policy, theirs.samples);
            own.set_limit(theirs.limit, 1);
            own.share_by(slots.into());
            eviction::set_budget(ctx, own)
        }
        _ => Ok(()),
    }
}

fn merge_libraries(ctx: &mut Ctx<'_>, setting: &Setting, own_stamp: Stamp) -> Outcome<()> {
    if setting.ledger.is_none() && libraries::ledger(ctx)?.is_none() {
        return libraries::replace(ctx, setting.pairs());
    }
    let theirs = Libraries::new(setting.pairs(), setting.ledger.clone(), setting.stamp);
    let merged = Libraries::read(ctx, own_stamp)?.merged(&theirs);
    // The source asks only for a setting with a later stamp than its own.
    if merged != theirs {
        advance(ctx, FUNCTIONS)?;
    }
    merged.save(ctx)
}
