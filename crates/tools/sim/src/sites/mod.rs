//! The protocol between the sites of an available namespace, without nodes or consensus: `polder sim --layer sites`.
//!
//! ```text
//!   schedule ─▶ a step of one site ─┬─▶ Shard: the real evaluator ─▶ reads of all keys ─┬─▶ equal?
//!                                   └─▶ Oracle: sets of writes ─────▶ their values ─────┘
//! ```
//!
//! The oracle takes only timing from the product: which elements a page names, whether background work is left, and when a sweep
//! deletes an expired key or a deadline.
//!
//! Not here: splits and merges of shards, and the leader's handling of pulls. The layer `available` has those.

mod conclusion;
mod operation;
mod oracle;
mod repairs;
mod rollbacks;
mod schedule;
mod shard;
mod snapshots;
mod steps;

pub(crate) use shard::{Disk, Shard, TIME_ZERO};

use crate::layers::Cases;
use crate::random::pick;
use crate::run::{Failure, Outcome, words_of};
use crate::world::Note;
use crdt::SiteId;
use operation::{KEYS, Key};
use oracle::Oracle;
use snapshots::{Snapshots, Staleness};
use state::sites::{Page, Pull};
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::Duration;
use stdx::crc::crc32c;
use stdx::{Mono, Rng};
use strum::{IntoStaticStr, VariantArray};

const STEPS: u64 = 600;
const START_MS: u64 = 1_700_000_000_000;
const HOUR_MS: u64 = 3_600_000;

/// An error is a violation, in words.
type Checked<T = ()> = Result<T, String>;

/// What must occur in a batch of seeds.
#[derive(Clone, Copy, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
enum Case {
    AllSitesRolledBack,
    Backfill,
    DeadlineRemoved,
    FeedRestarted,
    Flush,
    HiddenKeySpared,
    KeyExpired,
    KeyLapsed,
    KeyRevived,
    LargeTypeUncovered,
    PageAwayFromCursor,
    PageOfRemovedSite,
    ProposalsLost,
    ScriptedJoin,
    ScriptedRepairs,
    ScriptedRollback,
    SiteAdded,
    SiteRemoved,
    TypeUncovered,
    UnnoticedRollback,
    Upgrade,
    ValueOmitted,
    WriteOnOldCopy,
}

/// What the checker knows about one state of a site.
#[derive(Clone, Default)]
struct Model {
    oracle: Oracle,
    peers: Vec<SiteId>,
    /// The time up to which it has each other site's writes, by that site's clock.
    heard_ms: BTreeMap<SiteId, u64>,
    /// Large keys whose hidden collection is becoming visible in steps.
    uncovering: BTreeSet<Key>,
    /// Its own increments of [`operation::TALLY`].
    tally: u64,
    staleness: Staleness,
    is_settled: bool,
    is_joining: bool,
    is_backfilling: bool,
}

struct Site {
    shard: Shard<Model>,
    /// The generator that its leader began with.
    first_rng: Rng,
    skew_ms: u64,
    was_rolled_back: bool,
    /// Whether it has heard from the system shard since its last rollback.
    has_current_list: bool,
}

/// A page, with the state of its source when it was made.
struct Parcel {
    page: Page,
    source: Model,
    stamp_ms: u64,
}

#[derive(Clone)]
enum Message {
    Pull(Pull),
    Page(Rc<Parcel>),
}

/// What a seed emphasizes.
struct Mix {
    /// Writes for every 100 other steps.
    writes: u64,
    hot_key: Key,
    flush_one_in: u64,
    skew_ms_max: u64,
    has_large_keys: bool,
    changes_members: bool,
    rolls_back: bool,
    opens_with_repairs: bool,
}

struct History {
    mix: Mix,
    rng: Rng,
    /// Also the removed ones.
    sites: BTreeMap<SiteId, Site>,
    /// The system shard's list of sites, and its version.
    members: Vec<SiteId>,
    version: u32,
    /// Each with its sender and receiver, as are the cuts.
    messages: Vec<(SiteId, SiteId, Message)>,
    cuts: BTreeSet<(SiteId, SiteId)>,
    snapshots: Snapshots,
    /// The step from which the cluster version allows branches.
    upgrade_step: u64,
    steps: u64,
    commands: u64,
    outcome: Outcome,
}

/// Runs the history of a seed.
pub(crate) fn run(seed: u64) -> Outcome {
    let mut history = History::new(seed);
    let ran = catch_unwind(AssertUnwindSafe(|| {
        history.open()?;
        (0..STEPS).try_for_each(|_| history.step())?;
        history.conclude()
    }));
    let failure = match ran {
        Ok(checked) => checked.err().map(|why| Failure::Invariant(format!("sites: {why}"))),
        Err(payload) => Some(Failure::Panic(words_of(payload.as_ref()))),
    };
    Outcome { failure, ..history.outcome }
}

fn require(holds: bool, violation: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err(violation()) }
}

impl History {
    fn new(seed: u64) -> History {
        let mut rng = Rng::new(seed);
        let mix = Mix {
            writes: pick(&mut rng, &[8, 25, 60]),
            hot_key: pick(&mut rng, &KEYS[..KEYS.len() - 1]),
            flush_one_in: pick(&mut rng, &[12, 40, 200]),
            skew_ms_max: pick(&mut rng, &[0, 50, 2_000, 5 * HOUR_MS]),
            has_large_keys: rng.one_in(6),
            changes_members: rng.one_in(2),
            rolls_back: rng.one_in(6) || seed % 2 == 1,
            opens_with_repairs: seed % 16 == 11,
        };
        let upgrade_step = match seed % 8 {
            _ if mix.rolls_back => 0,
            4 => u64::MAX,
            6 => seed / 8 * 97 % STEPS,
            _ => 0,
        };
        let cases = Cases::from_iter(Case::VARIANTS.iter().map(|case| (case.into(), 0)));
        History {
            mix,
            rng,
            sites: BTreeMap::new(),
            members: Vec::new(),
            version: 1,
            messages: Vec::new(),
            cuts: BTreeSet::new(),
            snapshots: Snapshots::new(seed),
            upgrade_step,
            steps: 0,
            commands: 0,
            outcome: Outcome { cases, ..Outcome::default() },
        }
    }

    fn site(&mut self, id: SiteId) -> &mut Site {
        self.sites.get_mut(&id).expect("no site is forgotten")
    }

    fn shard(&mut self, id: SiteId) -> &mut Shard<Model> {
        &mut self.site(id).shard
    }

    /// Advances the clocks. A backfill happens in the past, so that the times which it gives to its cells decide nothing.
    fn tick(&mut self, passed_ms: u64) {
        self.outcome.simulated += Duration::from_millis(passed_ms);
        let now_ms = START_MS + self.outcome.simulated.as_millis() as u64;
        for Site { shard, skew_ms, .. } in self.sites.values_mut() {
            let is_early = shard.model.is_backfilling || shard.disk.model.is_backfilling;
            shard.now_ms = if is_early { now_ms - HOUR_MS } else { now_ms + *skew_ms };
        }
    }

    fn cover(&mut self, case: Case, has_occurred: bool) {
        *self.outcome.cases.entry(case.into()).or_default() += u64::from(has_occurred);
    }

    fn note(&mut self, id: SiteId, what: impl std::fmt::Display) {
        let (text, outcome) = (format!("site {id} {what}"), &mut self.outcome);
        outcome.trace = outcome.trace.rotate_left(7) ^ u64::from(crc32c(text.as_bytes()));
        outcome.notes.push(Note { at: Mono::default() + outcome.simulated, text });
    }
}
