//! The next step, as a pure function of the desired and the observed state.
//!
//! Each rule is safe by itself, and says what it would do or what it waits for. The first action wins, so a rule that is blocked does not
//! keep another from repairing the cause. An action that was refused comes after the others.

mod bootstrap;
mod rollout;
mod scaling;
mod settings;
mod sizes;
#[cfg(test)]
mod tests;
mod volumes;

use crate::desired::{Backup, Desired};
use crate::observed::{Observed, Strategy};
use crate::size::Size;

/// One change. Numbers are ordinals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    SetReplicas(u32),
    SetStrategy(Strategy),
    DeletePod(u32),
    DeleteClaim(u32),
    MarkLeaving(u32, bool),
    MarkBootstrapped(u32),
    /// Notes the size that a claim is to get once it is bound.
    MarkGrowth(u32, Size),
    GrowClaim(u32, Size),
    /// Holds the StatefulSet, and records that Kubernetes creates no pod from its latest revision.
    RejectRevision,
    ClearRejection,
    RecordBootstrap,
    RecordHealthy,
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
    /// The cluster is converging to the values.
    Progressing,
    /// The cluster probably needs an operator.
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
    /// What blocks another rule. An action that keeps failing must not hide it.
    pub warning: Option<Report>,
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
        Decision { action: Some(action), report: Report::new(State::Progressing, reason, message), warning: None }
    }

    fn wait(reason: &'static str, message: impl Into<String>) -> Decision {
        Decision { action: None, report: Report::new(State::Progressing, reason, message), warning: None }
    }

    fn blocked(reason: &'static str, message: impl Into<String>) -> Decision {
        Decision { action: None, report: Report::new(State::Blocked, reason, message), warning: None }
    }

    fn because(mut self, detail: impl Into<String>) -> Decision {
        self.report.detail = detail.into();
        self
    }
}

type Rule = fn(&Desired, &Observed) -> Option<Decision>;

const RULES: [Rule; 15] = [
    bootstrap::record,
    // Before the mark that ends a claim's being new.
    sizes::note,
    bootstrap::mark_claims,
    scaling::resize,
    volumes::replace,
    sizes::grow,
    scaling::remove,
    rollout::check_creation,
    rollout::restart,
    health,
    settings::await_helm,
    settings::replicate,
    settings::create_token,
    settings::finalize,
    settings::schedule_backups,
];

/// Decides. `None` while Kubernetes has not caught up with the StatefulSet, whose revisions may then be stale.
///
/// `refused` holds the actions whose last attempt failed, the most recent last. They are retried round-robin when there is no other
/// action.
pub fn decide(desired: &Desired, observed: &Observed, refused: &[Action]) -> Option<Decision> {
    let hold = Action::SetStrategy(Strategy::Hold);
    if observed.set.strategy == Strategy::Unmanaged {
        return Some(Decision::act(hold, "Managing", "The controller takes over the StatefulSet's rollouts"));
    }
    if !observed.set.is_observed {
        return None;
    }
    let awaits_pod = observed.set.strategy == Strategy::Advance && observed.expects_pod(desired.ready_timeout_seconds);
    let retry_rank = |it: &Decision| refused.iter().position(|action| it.action.as_ref() == Some(action));
    let mut decisions: Vec<_> = RULES.iter().filter_map(|rule| rule(desired, observed)).collect();
    // Another action ends the restart under way, so one that always fails would undo every restart.
    decisions.retain(|decision| !awaits_pod || retry_rank(decision).is_none());
    let is_blocked = |decision: &Decision| decision.report.state == State::Blocked;
    let warning = decisions.iter().find(|decision| is_blocked(decision)).map(|decision| decision.report.clone());
    let rank = |decision: &Decision| (decision.action.is_none(), retry_rank(decision), !is_blocked(decision));
    let mut decision =
        Decision { warning, ..decisions.into_iter().min_by_key(rank).unwrap_or_else(|| ready(observed)) };
    let is_restarting = match decision.action {
        Some(Action::DeletePod(_)) => decision.report.reason == rollout::RESTARTING,
        Some(Action::SetStrategy(Strategy::Advance) | Action::RejectRevision) => true,
        Some(_) => false,
        None => awaits_pod,
    };
    // Only the pod that is being restarted may get a template that has not proved itself.
    if observed.set.strategy == Strategy::Advance && !is_restarting {
        decision.action = Some(hold);
    }
    Some(decision)
}

/// Whether the disruption budget allows an eviction. Readiness alone does not say that a node has caught up.
pub fn allows_eviction(observed: &Observed) -> bool {
    let holds_volume = observed.pods.keys().any(|ordinal| observed.is_claim_terminating(*ordinal));
    observed.obstacle(0).is_none() && observed.outdated().next().is_none() && !holds_volume
}

/// Waits until every pod is a ready member, and the replicas are in place.
fn health(desired: &Desired, observed: &Observed) -> Option<Decision> {
    let not_ready = |message: String, why: &str| Some(Decision::blocked("NodeNotReady", message).because(why));
    for pod in observed.pods.values().filter(|pod| pod.seconds_in_state >= desired.ready_timeout_seconds) {
        if pod.is_terminating {
            let remedy = "if its machine is lost, delete the Node or mark it out of service";
            return not_ready(format!("{} does not stop", pod.name), remedy);
        }
        if !pod.is_ready {
            return not_ready(format!("{} does not become ready", pod.name), pod.why_not_ready());
        }
    }
    if let Some(ordinal) = observed.uncreated() {
        let message = format!("Kubernetes does not create {}", observed.pod_name(ordinal));
        return not_ready(message, "see the StatefulSet's FailedCreate events");
    }
    if let Some(why) = observed.obstacle(0) {
        let fault =
            observed.pods.values().find_map(|pod| Some(format!("{}: {}", pod.name, pod.fault.as_ref()?.message())));
        let message = "Waiting until every node is ready and has caught up";
        return Some(Decision::wait("Waiting", message).because(fault.unwrap_or(why)));
    }
    if !observed.bootstrap.was_healthy {
        return Some(Decision::act(Action::RecordHealthy, "Running", "The cluster is running"));
    }
    observed.cluster.as_ref().ok()?.is_rebalancing.then(|| {
        Decision::wait("Waiting", "Waiting until every node is ready and has caught up").because("replicas are moving")
    })
}

fn ready(observed: &Observed) -> Decision {
    let nodes = observed.set.replicas;
    let mut message = format!("{nodes} {} ready", if nodes == 1 { "node is" } else { "nodes are" });
    if observed.cluster.as_ref().is_ok_and(|cluster| matches!(cluster.next_version, Some(Ok(_)))) {
        message += "; the upgrade can be rolled back until upgrade.finalize names the image's tag, or its digest if it has one";
    }
    Decision { action: None, report: Report::new(State::Ready, "Ready", message), warning: None }
}
