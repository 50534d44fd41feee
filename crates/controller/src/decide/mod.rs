//! The next step, as a pure function of the desired and the observed state.
//!
//! Each rule is safe by itself, and says what it would do or what it waits for. The first action wins, so a rule that is blocked does not
//! keep another from repairing the cause.

mod rollout;
mod scaling;
mod settings;
#[cfg(test)]
mod tests;
mod volumes;

use crate::desired::{Backup, Desired};
use crate::observed::{Observed, Strategy};

/// One change. Numbers are ordinals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    SetReplicas(u32),
    SetStrategy(Strategy),
    DeletePod(u32),
    DeleteClaim(u32),
    MarkLeaving(u32, bool),
    RecordBootstrap,
    Drain(u32),
    Undrain(u32),
    RemoveNode(u32),
    SetReplicationFactor(&'static str, u8),
    RaiseVersion(u32),
    SetBackup(Option<Backup>),
    CreateMetricsToken,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The cluster is as the values ask.
    Ready,
    /// It is getting there.
    Progressing,
    /// It will probably not get there without a person.
    Blocked,
}

/// What the status and the events say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub state: State,
    /// One word in CamelCase, as Kubernetes has it.
    pub reason: &'static str,
    /// A change of it makes an event.
    pub message: String,
    /// Added to the message. It may change in every round.
    pub detail: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    pub action: Option<Action>,
    pub report: Report,
}

impl Report {
    pub fn new(state: State, reason: &'static str, message: impl Into<String>) -> Report {
        Report { state, reason, message: message.into(), detail: String::new() }
    }

    /// The message with its detail.
    pub fn text(&self) -> String {
        if self.detail.is_empty() { self.message.clone() } else { format!("{}: {}", self.message, self.detail) }
    }
}

impl Decision {
    fn act(action: Action, reason: &'static str, message: impl Into<String>) -> Decision {
        Decision { action: Some(action), report: Report::new(State::Progressing, reason, message) }
    }

    fn wait(reason: &'static str, message: impl Into<String>) -> Decision {
        Decision { action: None, report: Report::new(State::Progressing, reason, message) }
    }

    fn blocked(reason: &'static str, message: impl Into<String>) -> Decision {
        Decision { action: None, report: Report::new(State::Blocked, reason, message) }
    }

    fn because(mut self, detail: impl Into<String>) -> Decision {
        self.report.detail = detail.into();
        self
    }
}

/// Decides. `None` while Kubernetes has not caught up with the StatefulSet, whose revisions may then be stale.
pub fn decide(desired: &Desired, observed: &Observed) -> Option<Decision> {
    let hold = Action::SetStrategy(Strategy::Hold);
    if observed.set.strategy == Strategy::Unmanaged {
        return Some(Decision::act(hold, "Managing", "The controller takes over the StatefulSet's rollouts"));
    }
    if !observed.set.is_observed {
        return None;
    }
    let rules = [scaling::resize, volumes::replace, scaling::remove, rollout::restart, health, settings::apply];
    let decisions = rules.iter().filter_map(|rule| rule(desired, observed));
    let first = decisions.min_by_key(|decision| (decision.action.is_none(), decision.report.state != State::Blocked));
    let mut decision = first.unwrap_or_else(|| ready(observed));
    let is_restarting = match decision.action {
        Some(Action::DeletePod(_)) => decision.report.reason == rollout::RESTARTING,
        Some(Action::SetStrategy(Strategy::Advance)) => true,
        Some(_) => false,
        None => observed.has_pod_in_transit(),
    };
    // Only the pod that is being restarted may get a template that has not proved itself.
    if observed.set.strategy == Strategy::Advance && !is_restarting {
        decision.action = Some(hold);
    }
    Some(decision)
}

/// Whether the disruption budget allows an eviction. Readiness alone does not say that a node has caught up.
pub fn allows_eviction(observed: &Observed) -> bool {
    observed.obstacle(0).is_none() && observed.outdated().next().is_none()
}

/// Waits until every pod is a ready member, and the replicas are in place.
fn health(desired: &Desired, observed: &Observed) -> Option<Decision> {
    for pod in observed.pods.values().filter(|pod| !pod.is_ready && !pod.is_terminating) {
        if pod.seconds_in_state >= desired.ready_timeout_seconds {
            let why = pod.why_not_ready();
            return Some(Decision::blocked("NodeNotReady", format!("{} does not become ready", pod.name)).because(why));
        }
    }
    if let Some(why) = observed.obstacle(0) {
        let fault =
            observed.pods.values().find_map(|pod| Some(format!("{}: {}", pod.name, pod.fault.as_ref()?.message())));
        let message = "Waiting until every node is ready and has caught up";
        return Some(Decision::wait("Waiting", message).because(fault.unwrap_or(why)));
    }
    if !observed.bootstrap.is_done {
        return Some(Decision::act(Action::RecordBootstrap, "Bootstrapped", "The cluster is running"));
    }
    observed.cluster.as_ref().ok()?.is_rebalancing.then(|| {
        Decision::wait("Waiting", "Waiting until every node is ready and has caught up").because("replicas are moving")
    })
}

fn ready(observed: &Observed) -> Decision {
    let nodes = observed.set.replicas;
    let mut message = format!("{nodes} {} ready", if nodes == 1 { "node is" } else { "nodes are" });
    if observed.cluster.as_ref().is_ok_and(|cluster| matches!(cluster.next_version, Some(Ok(_)))) {
        message += "; the upgrade can be rolled back until upgrade.finalize names the image's tag";
    }
    Decision { action: None, report: Report::new(State::Ready, "Ready", message) }
}
