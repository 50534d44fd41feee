//! Every process meters requests and flushes them, while every node folds the journal, reads totals and removes live writers' cursors.
//!
//! - No total exceeds what was recorded: nothing counts twice.
//! - No total is below what was flushed before the read began: nothing durable is lost.
//!
//! Both hold for hourly and daily records, for each process's own account and for one that all share.

use super::{Executor, Host, Phase, Scenario};
use metering::{Account, Change, Flushed, Period, Store, Usage, Writer};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use stdx::WallMs;

const RESENT: &str = "flush after an unknown outcome";
const FOLD_RACED: &str = "fold that lost or left batches";
const READ: &str = "totals checked";
const READ_AFTER_RESTART: &str = "totals checked after a restart";

const SHARED: &str = "shared";
const FLUSH_MS_MAX: u64 = 60;
const FOLD_MS_MAX: u64 = 300;
const READ_MS_MAX: u64 = 400;
/// One fold in this many is followed by the removal of all cursors.
const REMOVAL_ONE_IN: u64 = 40;
/// A millisecond of the simulation is recorded as this many, so that a history spans several days.
const TIME_LAPSE: u64 = 10_000;

/// The scenario, with the bounds of each user's total.
#[derive(Clone, Default)]
pub struct MeteringScenario(Rc<RefCell<Model>>);

#[derive(Default)]
struct Model {
    bounds: BTreeMap<String, Bounds>,
    /// The number of processes that have started on each node.
    starts: BTreeMap<u64, u64>,
}

#[derive(Clone, Copy, Default)]
struct Bounds {
    flushed: u64,
    recorded: u64,
}

impl Scenario for MeteringScenario {
    fn cases(&self) -> Vec<&'static str> {
        vec![RESENT, FOLD_RACED, READ, READ_AFTER_RESTART]
    }

    fn start(&self, host: &Host, executor: &mut Executor) {
        let incarnation = *self.0.borrow_mut().starts.entry(host.node.0).and_modify(|count| *count += 1).or_insert(1);
        executor.spawn_client(self.clone().write(host.clone(), format!("{}.{incarnation}", host.node)));
        executor.spawn_client(fold(host.clone()));
        let (scenario, host) = (self.clone(), host.clone());
        executor.spawn_client(async move {
            while host.phase() < Phase::Stopped {
                host.pause(READ_MS_MAX).await;
                scenario.check(&host, if host.one_in(2) { Period::Hour } else { Period::Day }).await;
            }
        });
    }

    fn conclude(&self, host: &Host, executor: &mut Executor) {
        let (scenario, host) = (self.clone(), host.clone());
        executor.spawn_client(async move {
            while Store::new(host.keyspace()).fold().await != Ok(false) {
                host.pause(FOLD_MS_MAX).await;
            }
            for period in [Period::Hour, Period::Day] {
                while !scenario.check(&host, period).await {
                    host.pause(READ_MS_MAX).await;
                }
            }
        });
    }
}

impl MeteringScenario {
    async fn write(self, host: Host, own: String) {
        let (store, mut writer) = (Store::new(host.keyspace()), Writer::default());
        while store.change(&Change::enabled(true)).await.is_err() {
            host.pause(FOLD_MS_MAX).await;
        }
        let (mut unflushed, mut is_in_doubt) = (0, false);
        while host.phase() < Phase::Stopped {
            let (requests, time) = (1 + host.below(100), WallMs(host.time().0 / 1_000_000 * TIME_LAPSE));
            for user in [own.as_str(), SHARED] {
                writer.record(time, Account::new("shop", user), Usage { requests, ..Usage::default() });
            }
            self.raise(&own, |bounds| bounds.recorded += requests);
            unflushed += requests;
            let outcome = host.cancellable(writer.flush(&store)).await;
            match outcome {
                Some(Ok(Flushed::Written)) => {
                    self.raise(&own, |bounds| bounds.flushed += unflushed);
                    host.cover(RESENT, is_in_doubt);
                }
                Some(Ok(Flushed::Abandoned)) => host.require(is_in_doubt, || format!("{own} gave up a fresh batch")),
                Some(Ok(Flushed::Disabled)) => host.fail(format!("{own} found metering off")),
                Some(Err(_)) | None => {}
            }
            is_in_doubt = !matches!(outcome, Some(Ok(_)));
            if !is_in_doubt {
                unflushed = 0;
            }
            host.pause(FLUSH_MS_MAX).await;
        }
    }

    fn raise(&self, own: &str, change: impl Fn(&mut Bounds)) {
        for user in [own, SHARED] {
            change(self.0.borrow_mut().bounds.entry(user.to_owned()).or_default());
        }
    }

    /// Compares all totals with their bounds. Returns whether they could be read.
    async fn check(&self, host: &Host, period: Period) -> bool {
        let (before, mut totals) = (self.0.borrow().bounds.clone(), BTreeMap::<String, u64>::new());
        let add =
            |record: metering::UsageRecord| *totals.entry(record.account.user).or_default() += record.usage.requests;
        if Store::new(host.keyspace()).read(period, 0..u64::MAX, add).await.is_err() {
            return false;
        }
        let model = self.0.borrow();
        for (user, Bounds { recorded, .. }) in &model.bounds {
            let (total, flushed) =
                (totals.get(user).copied().unwrap_or(0), before.get(user).map_or(0, |it| it.flushed));
            host.require(total <= *recorded, || format!("{user} is billed {total} of {recorded} requests"));
            host.require(total >= flushed, || format!("{user} is billed only {total} of {flushed} flushed requests"));
        }
        host.cover(READ, !totals.is_empty());
        host.cover(READ_AFTER_RESTART, model.starts.values().any(|count| *count > 1));
        true
    }
}

async fn fold(host: Host) {
    let store = Store::new(host.keyspace());
    while host.phase() < Phase::Stopped {
        host.pause(FOLD_MS_MAX).await;
        host.cover(FOLD_RACED, host.cancellable(store.fold()).await == Some(Ok(true)));
        if host.one_in(REMOVAL_ONE_IN) {
            let removed = store.remove_writers(WallMs(u64::MAX)).await;
            host.note(format!("removing all cursors: {removed:?}"));
        }
    }
}
