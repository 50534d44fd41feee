//! Keepers probe targets that fail and recover, while one member may be unable to reach any of them. Clients keep a TTL check alive.
//!
//! - No view shows a target as down before it has failed, unless the member that cannot reach it was the only member.
//! - A TTL check passes for its TTL after a heartbeat began.
//! - In the end, every status is true.

use super::{CALLER, Client, THINK_MS_MAX, origin, service};
use crate::layers::Host;
use crate::layers::executor::lock;
use crate::plan::Plan;
use layer::{BoxFuture, Transport};
use registry::{
    Check, CheckKey, Consistency, Error, Health, Outcome, Probe, ProbeKind, Prober, Registration, Registry, Status,
    View,
};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use stdx::{Mono, NodeId, Rng};

const FALSE_ALARM: &str = "healthy target failed a probe";
const MARKED_DOWN: &str = "failed target marked down";
const RECOVERED: &str = "target marked up again";
const TTL_HELD: &str = "TTL check within its TTL";
const TTL_EXPIRED: &str = "TTL check expired";
pub const CASES: &[&str] = &[FALSE_ALARM, MARKED_DOWN, RECOVERED, TTL_HELD, TTL_EXPIRED];

pub const SERVICE: &str = "checked";
const HOST: &str = "targets.example";
/// A third stays healthy, a third fails for good, and a third recovers.
const TARGETS: usize = 9;
/// The ID of the instance with the TTL check. Those of the targets are their numbers.
const TTL_INSTANCE: &str = "ttl";
const TTL: Duration = Duration::from_secs(2);
/// The part of the TTL that drifting clocks cannot shorten.
const TTL_CERTAIN: Duration = Duration::from_millis(1_990);
/// One operation in this many is a heartbeat, so that the TTL sometimes expires.
const HEARTBEAT_ONE_IN: u64 = 30;
const PROBE_INTERVAL_MS: u64 = 1_000;
const PROBE_TIMEOUT_MS: u64 = 300;

/// The probed instances and their truth.
pub struct Targets {
    outages: Vec<Outage>,
    /// The member that reaches no target.
    blind: Option<NodeId>,
    failures_before_critical: u32,
    state: Mutex<State>,
}

#[derive(Clone, Copy)]
struct Outage {
    from: Mono,
    until: Mono,
}

#[derive(Default)]
struct State {
    is_registered: bool,
    /// The blind member has probed this target as the only member.
    is_unconfirmed: [bool; TARGETS],
    was_down: [bool; TARGETS],
    /// When the latest acknowledged heartbeat began.
    heartbeat: Option<Mono>,
}

impl Targets {
    pub fn draw(plan: &Plan, rng: &mut Rng) -> Targets {
        const NEVER: Mono = Mono(u64::MAX);
        let half = plan.faulty.as_nanos() as u64 / 2;
        let outage = |number| {
            let (from, until) = (Mono(rng.range(half / 2, half)), Mono(rng.range(half, 2 * half)));
            [Outage { from: NEVER, until: NEVER }, Outage { from, until: NEVER }, Outage { from, until }][number % 3]
        };
        Targets {
            outages: (0..TARGETS).map(outage).collect(),
            blind: {
                let node = NodeId(1 + rng.below(plan.shape.nodes));
                (!rng.one_in(4)).then_some(node)
            },
            failures_before_critical: rng.range(1, 3) as u32,
            state: Mutex::default(),
        }
    }

    fn is_up(&self, target: usize, now: Mono) -> bool {
        !(self.outages[target].from..self.outages[target].until).contains(&now)
    }

    fn registrations(&self) -> impl Iterator<Item = Registration> {
        let passing = || Check { health: Some(Health::new(Status::Passing, "")), ..Check::default() };
        let probed = (0..TARGETS).map(move |target| {
            let probe = Probe {
                kind: ProbeKind::Tcp as i32,
                target: format!("{HOST}:{target}"),
                interval_ms: PROBE_INTERVAL_MS,
                timeout_ms: PROBE_TIMEOUT_MS,
                failures_before_critical: self.failures_before_critical,
                ..Probe::default()
            };
            (target.to_string(), Check { probe: Some(Box::new(probe)), ..passing() })
        });
        let with_ttl = (TTL_INSTANCE.to_owned(), Check { ttl_ms: TTL.as_millis() as u64, ..passing() });
        probed.chain([with_ttl]).map(|(id, check)| Registration {
            service: service(SERVICE, &id, 1),
            checks: vec![check],
            replaces_checks: false,
        })
    }
}

fn check_key(id: &str) -> CheckKey {
    CheckKey { node: HOST.to_owned(), service_id: id.to_owned(), id: format!("service:{id}") }
}

fn status(view: &View, id: &str) -> Option<Status> {
    view.check(&check_key(id)).map(|entry| entry.check.status())
}

/// The network between one member and the targets.
struct SimProber {
    host: Host,
    registry: Arc<Registry>,
    targets: Arc<Targets>,
}

impl Prober for SimProber {
    fn probe<'a>(&'a self, probe: &'a Probe) -> BoxFuture<'a, Outcome> {
        Box::pin(async move {
            let port = probe.target.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
            let target: usize = port.expect("a target's port is its number");
            let is_up = self.targets.is_up(target, self.host.time());
            let is_blind = self.targets.blind == Some(self.host.node);
            if is_up && !is_blind {
                self.host.pause(PROBE_TIMEOUT_MS / 10).await;
                return Outcome { status: Status::Passing, output: "connected".to_owned() };
            }
            self.host.sleep(probe.timeout()).await;
            self.host.cover(FALSE_ALARM, is_up);
            let is_alone = self.registry.view().members().len() == 1;
            lock(&self.targets.state).is_unconfirmed[target] |= is_blind && is_alone;
            Outcome { status: Status::Critical, output: format!("timed out on {}", self.host.node) }
        })
    }
}

impl Client {
    pub(super) async fn keep(self) {
        let (host, registry, targets) = (self.host.clone(), self.registry.clone(), self.checkers.targets.clone());
        let rng = Rng::new(host.below(u64::MAX));
        let on_error = |error: &Error| _ = self.answered::<()>(Err(error.clone()));
        self.registry.keep(self.host.node.0, &SimProber { host, registry, targets }, rng, on_error).await;
    }

    /// Every member does this until one of them has succeeded.
    pub(super) async fn register_targets(self) {
        let targets = &self.checkers.targets;
        for registration in targets.registrations() {
            while !lock(&targets.state).is_registered
                && self.answered(self.registry.register(CALLER, &origin(HOST), registration.clone()).await).is_none()
            {
                self.host.pause(THINK_MS_MAX).await;
            }
        }
        lock(&targets.state).is_registered = true;
    }

    pub(super) async fn watch_targets(&self) {
        let (targets, now) = (&self.checkers.targets, self.host.time());
        let (view, state) = (self.registry.view(), &mut *lock(&targets.state));
        for target in 0..TARGETS {
            let Some(status) = status(&view, &target.to_string()) else { continue };
            let (is_down, has_failed) = (status != Status::Passing, now >= targets.outages[target].from);
            self.host.require(!is_down || has_failed || state.is_unconfirmed[target], || {
                format!("healthy target {target} is {}, although only one member cannot reach it", status.name())
            });
            self.host.cover(MARKED_DOWN, is_down && has_failed && !state.was_down[target]);
            self.host.cover(RECOVERED, !is_down && state.was_down[target] && now >= targets.outages[target].until);
            state.was_down[target] = is_down || (state.was_down[target] && now < targets.outages[target].until);
        }
    }

    pub(super) async fn use_ttl_check(&self) {
        let (host, state, began) = (&self.host, &self.checkers.targets.state, self.host.time());
        let State { is_registered, heartbeat, .. } = *lock(state);
        if !is_registered
            || self.answered(self.registry.sync(Consistency::Linearizable).await.map_err(Error::from)).is_none()
        {
            return;
        }
        let is_passing = status(&self.registry.view(), TTL_INSTANCE) == Some(Status::Passing);
        let must_pass = heartbeat.is_some_and(|heartbeat| host.time() < heartbeat + TTL_CERTAIN);
        host.require(is_passing || !must_pass, || "a TTL check expired within its TTL of a heartbeat".to_owned());
        host.cover(TTL_HELD, must_pass);
        host.cover(TTL_EXPIRED, heartbeat.is_some() && !is_passing);
        if host.one_in(HEARTBEAT_ONE_IN) {
            let answer =
                self.registry.heartbeat(CALLER, &check_key(TTL_INSTANCE), Health::new(Status::Passing, "")).await;
            host.note(format!("heartbeat: {answer:?}"));
            if self.answered(answer).is_some() {
                let latest = &mut lock(state).heartbeat;
                *latest = Some(began).max(*latest);
            }
        }
    }

    pub(super) async fn require_true_statuses(&self) -> Result<(), String> {
        self.registry.sync(Consistency::Linearizable).await.map_err(|error| error.to_string())?;
        let truths =
            (0..TARGETS).map(|target| (target.to_string(), self.checkers.targets.is_up(target, self.host.time())));
        for (id, is_up) in truths.chain([(TTL_INSTANCE.to_owned(), false)]) {
            let (shown, expected) =
                (status(&self.registry.view(), &id), if is_up { Status::Passing } else { Status::Critical });
            if shown != Some(expected) {
                return Err(format!("in the end instance {id} is {shown:?}, and not {expected:?}"));
            }
        }
        Ok(())
    }
}
