//! Enforces this node's share of one namespace's or user's quota.

use crate::bucket::Bucket;
use crate::refusal::{Cause, Refusal};
use crate::report::{Demand, QuotaLoad};
use crate::shares::share;
use cluster::{Quota, QuotaHolder, Resource};
use std::time::Duration;
use stdx::Mono;

/// The resources that are limited per second.
pub(crate) const FLOWS: [Resource; 3] = [Resource::Rate, Resource::Bandwidth, Resource::ScriptTime];
pub(crate) const REQUESTS: usize = 0;
pub(crate) const BYTES: usize = 1;
pub(crate) const SCRIPT_MS: usize = 2;

/// A request that would wait longer is refused. It covers two divisions, so load that moves between nodes is only delayed.
const DELAY_MAX: Duration = Duration::from_millis(250);
/// When a refused connection should try again. Nobody knows when another one closes.
const RECONNECT_AFTER: Duration = Duration::from_secs(1);
/// The time constant of the mean that divisions use.
pub(crate) const SMOOTHING: Duration = Duration::from_millis(500);
/// The time constant of the mean that operators and alerts see.
const SHOWN_SMOOTHING: Duration = Duration::from_secs(5);

/// Moves an exponential mean towards `value`, which held for `elapsed`.
pub(crate) fn smooth(mean: &mut f64, value: f64, elapsed: Duration, constant: Duration) {
    *mean += (value - *mean) * (1.0 - (-elapsed.div_duration_f64(constant)).exp());
}

#[derive(Debug)]
struct Flow {
    limit: u64,
    burst: u64,
    bucket: Bucket,
    /// Taken since the last tick.
    taken: f64,
    was_throttled: bool,
    demand: Demand,
    /// The use per second on all nodes.
    shown: f64,
}

/// The state of one quota holder on one node. It exists without a quota too, to count connections.
#[derive(Debug)]
pub(crate) struct Limiter {
    holder: QuotaHolder,
    quota: Quota,
    flows: [Option<Flow>; 3],
    connections: u64,
    connections_elsewhere: u64,
}

impl Limiter {
    pub fn new(holder: QuotaHolder) -> Limiter {
        Limiter { holder, quota: Quota::new(), flows: [None, None, None], connections: 0, connections_elsewhere: 0 }
    }

    pub fn quota(&self) -> &Quota {
        &self.quota
    }

    pub fn limits_requests(&self) -> bool {
        self.flows.iter().any(Option::is_some)
    }

    /// A changed limit starts with a full bucket and an equal share for each of `nodes`.
    pub fn set_quota(&mut self, quota: &Quota, nodes: usize, now: Mono) {
        for (resource, flow) in FLOWS.iter().zip(&mut self.flows) {
            let burst = quota.get(&Resource::Burst).filter(|_| *resource == Resource::Rate);
            let wanted = quota.get(resource).map(|limit| (*limit, *burst.unwrap_or(limit)));
            if wanted != flow.as_ref().map(|flow| (flow.limit, flow.burst)) {
                *flow = wanted.map(|(limit, burst)| {
                    let bucket = Bucket::new(limit as f64 / nodes as f64, burst as f64 / nodes as f64, now);
                    Flow {
                        limit,
                        burst,
                        bucket,
                        taken: 0.0,
                        was_throttled: false,
                        demand: Demand::default(),
                        shown: 0.0,
                    }
                });
            }
        }
        self.quota.clone_from(quota);
    }

    /// How long a request has to wait. It takes nothing yet, and does not wait for its own `received` bytes.
    pub fn check(&mut self, is_script: bool, received: usize, now: Mono) -> Result<Duration, Refusal> {
        let mut longest: Option<(Duration, Resource, u64)> = None;
        for (resource, flow) in FLOWS.iter().zip(&mut self.flows) {
            let Some(flow) = flow.as_mut().filter(|_| is_script || *resource != Resource::ScriptTime) else { continue };
            let own = if *resource == Resource::Bandwidth { received as f64 } else { 0.0 };
            let mut wait = flow.bucket.wait_for(flow.bucket.end_of_line() - own, now);
            if own > 0.0 && wait > DELAY_MAX {
                // The next attempt waits for this one's bytes too.
                wait = flow.bucket.wait(now);
            }
            // Load that has just arrived meets an idle node's share, which says nothing about the whole quota.
            if *resource == Resource::Rate && !flow.demand.is_throttled {
                wait = wait.min(DELAY_MAX);
            }
            flow.was_throttled |= !wait.is_zero();
            longest = longest.max(Some((wait, *resource, flow.limit)));
        }
        match longest {
            Some((wait, resource, limit)) if wait > DELAY_MAX => Err(self.refusal(resource, limit, wait)),
            _ => Ok(longest.map_or(Duration::ZERO, |(wait, ..)| wait)),
        }
    }

    /// Charges an amount to the flow at this index of `FLOWS`.
    pub fn take(&mut self, flow: usize, amount: f64, now: Mono) {
        if let Some(flow) = &mut self.flows[flow] {
            flow.bucket.take(amount, now);
            flow.taken += amount;
        }
    }

    /// What could be taken from a flow without a wait.
    pub fn available(&mut self, flow: usize, now: Mono) -> f64 {
        self.flows[flow].as_mut().map_or(f64::INFINITY, |flow| flow.bucket.available(now))
    }

    pub fn connect(&mut self) -> Result<(), Refusal> {
        let open = self.connections + self.connections_elsewhere;
        if let Some(limit) = self.quota.get(&Resource::Connections).filter(|limit| open >= **limit) {
            return Err(self.refusal(Resource::Connections, *limit, RECONNECT_AFTER));
        }
        self.connections += 1;
        Ok(())
    }

    pub fn disconnect(&mut self) {
        self.connections = self.connections.checked_sub(1).expect("each seat is given up once");
    }

    fn refusal(&self, resource: Resource, limit: u64, retry_after: Duration) -> Refusal {
        Refusal { cause: Cause::Quota(self.holder.clone(), resource, limit), retry_after }
    }

    /// Measures the last `elapsed`, and takes this node's share given the loads of the other reachable nodes.
    pub fn tick(&mut self, others: &[QuotaLoad], elapsed: Duration, now: Mono) -> QuotaLoad {
        self.connections_elsewhere = others.iter().map(|load| load.connections).sum();
        let mut load = QuotaLoad { connections: self.connections, ..QuotaLoad::default() };
        for (index, flow) in self.flows.iter_mut().enumerate() {
            let Some(flow) = flow else { continue };
            smooth(&mut flow.demand.used, std::mem::take(&mut flow.taken) / elapsed.as_secs_f64(), elapsed, SMOOTHING);
            // Rounding ends the decay, so that an idle quota is left out of reports.
            flow.demand.used = (flow.demand.used * 1000.0).floor() / 1000.0;
            flow.demand.is_throttled = std::mem::take(&mut flow.was_throttled) || !flow.bucket.wait(now).is_zero();
            let others: Vec<Demand> = others.iter().map(|load| load.flows[index]).collect();
            let rate = share(flow.limit as f64, flow.demand, &others);
            flow.bucket.set_rate(rate, flow.burst as f64 * rate / flow.limit as f64, now);
            let total = flow.demand.used + others.iter().map(|demand| demand.used).sum::<f64>();
            smooth(&mut flow.shown, total, elapsed, SHOWN_SMOOTHING);
            load.flows[index] = flow.demand;
        }
        load
    }

    /// The use of a resource on all nodes, if this limiter measures it.
    pub fn used(&self, resource: Resource) -> Option<u64> {
        if resource == Resource::Connections {
            return Some(self.connections + self.connections_elsewhere);
        }
        let flow = self.flows[FLOWS.iter().position(|flow| *flow == resource)?].as_ref()?;
        Some(flow.shown.round() as u64)
    }
}
