//! Admission on the peer port: checks the identity of members, and submits the applications of joining nodes.

use crate::bootstrap::QUERY_TIMEOUT;
use crate::{AdminOutcome, Node, clock};
use audit::Outcome;
use cluster::{AdminCommand, Applicant, Feature, IdentityError, Incarnation, NodeRecord, Refused, Role, Skew, believe};
use command::Fault;
use protocol::peer::Hello;
use stdx::NodeId;

/// A node's response to a handshake.
#[derive(Default)]
pub struct Verdict {
    /// Whether the cluster has such a node.
    pub member: bool,
    /// Why the process is rejected as that node.
    pub refused: Option<Refused>,
}

impl Verdict {
    const MEMBER: Verdict = Verdict { member: true, refused: None };

    /// A rejection that may be withdrawn: the node's previous process may have died without being suspected yet.
    pub fn retryable(member: bool, why: impl ToString) -> Verdict {
        Verdict { member, refused: Some(Refused::retryable(why)) }
    }
}

/// Judges a handshake. `last` is the node's latest known incarnation, and whether its connection is open.
pub async fn judge(node: &Node, theirs: &Hello, last: Option<(Incarnation, bool)>) -> Verdict {
    if theirs.node == node.id {
        return Verdict::retryable(false, IdentityError::Runs(node.id.0));
    }
    let known = node.shared.table().map.nodes.get(&theirs.node.0).cloned();
    if let Some(record) = theirs.applies.clone() {
        return apply(node, theirs, record, known).await;
    }
    let joined = known.as_ref().map_or(0, |known| known.joined);
    let runs = last.is_some_and(|(_, is_connected)| is_connected) && node.membership.alive(theirs.node);
    let last = last.map(|(incarnation, _)| incarnation);
    match believe(theirs.node.0, joined, last.as_ref(), runs, &theirs.incarnation_number()) {
        Ok(()) => Verdict { member: known.is_some(), refused: None },
        Err(error) => Verdict::retryable(known.is_some(), error),
    }
}

/// The time in which a change of the cluster map normally reaches every node.
const MAP_LAG: std::time::Duration = std::time::Duration::from_millis(300);

/// Submits the command that admits a node, and records it in the audit log.
async fn admit(node: &Node, theirs: &Hello, command: &AdminCommand) -> AdminOutcome {
    let address = theirs.applies.as_ref().map_or("", |record| &record.peer);
    let method = if theirs.token.is_some() { audit::Method::Token } else { audit::Method::None };
    let actor = audit::Actor { method, ..audit::Actor::anonymous(&address, audit::Port::Peer) };
    let event = audit::Event::new(actor, audit::Category::Admin, "join").with_key(theirs.node.0.to_string());
    let expect = || node.shared.table().map.after_at(command, clock::wall()).map(|after| after.is_some());
    let mut expected = expect();
    if expected.is_err() && theirs.token.is_some() && node.gateway.audit.is_enabled() {
        // The token may have been created a moment ago on another node.
        tokio::time::sleep(MAP_LAG).await;
        expected = expect();
    }
    if expected == Ok(true) {
        let outcome =
            |result: &AdminOutcome| if matches!(result, Ok(Ok(()))) { Outcome::Success } else { Outcome::Failure };
        return node.audit.record_change(event, node.run_admin_command(command), outcome).await;
    }
    // An applicant can repeat this at will, so its refusal takes the rate-limited path.
    let result = node.run_admin_command(command).await;
    match &result {
        // It was admitted before.
        Ok(Ok(())) if expected.is_ok() => {}
        Ok(Ok(())) => node.audit.record(event),
        Ok(Err(refused)) => node.audit.record(event.with_detail(&refused.why).with_outcome(Outcome::Denied)),
        Err(_) => {}
    }
    result
}

/// Handles the application of a node with an empty data directory: a new one, or a member that lost its disk.
async fn apply(node: &Node, theirs: &Hello, record: NodeRecord, known: Option<NodeRecord>) -> Verdict {
    let map = node.shared.table().map.clone();
    if let Err(refusal) = map.check_number(theirs.node.0, record.role) {
        return Verdict { member: false, refused: Some(refusal.into()) };
    }
    // A dead gateway need not keep its addresses until the planner removes it. The applicant asks again.
    for dead in map.gateways_at(theirs.node.0, &record).filter(|id| !node.membership.alive(NodeId(*id))) {
        node.with_wakes(|wakes| node.send_admin_command(&AdminCommand::RemoveNode { node: dead }, wakes));
    }
    // A gateway joins anew at every start, and its clock has no part in the cluster time.
    let ignores_own_clock = record.role == Role::Gateway && map.cluster_version.allows(Feature::ClusterTime);
    let (directory, token) = (theirs.directory_status.directory, theirs.token.clone());
    let applicant = Applicant { node: theirs.node.0, record, directory, token };
    let runs = node.membership.alive(theirs.node);
    let command = match applicant.without_needless_token(&map, runs, clock::wall()).order(known.as_ref(), runs) {
        Ok(Some(command)) => command,
        Ok(None) => return Verdict::MEMBER,
        Err(error) => return Verdict::retryable(false, error),
    };
    if known.is_none()
        && !ignores_own_clock
        && let Some(skew) = Skew::between(clock::wall(), theirs.wall)
    {
        let why = format!("the wall clock of its machine is {skew} that of {}; set it, and the node joins", node.id);
        return Verdict::retryable(false, why);
    }
    // The applicant needs an answer before its timeout: the leader that this waits for may need its vote.
    match tokio::time::timeout(QUERY_TIMEOUT / 2, admit(node, theirs, &command)).await.unwrap_or(Err(Fault::Deadline)) {
        Ok(Ok(())) => Verdict::MEMBER,
        Ok(Err(refused)) => Verdict { member: false, refused: Some(refused) },
        // There is no leader. The node updates its addresses once there is one.
        Err(_) => Verdict { member: known.is_some() && theirs.token.is_none(), refused: None },
    }
}
