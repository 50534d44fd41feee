//! The check of a node with data: whether this process may act as the node, and whether its directory is the current one.

use super::{Responses, Round, WaitReason, identity_grace, query_all, run_rounds_with};
use crate::datadir::{DataDir, FoundLedger};
use crate::error::StartError;
use crate::net::Listener;
use cluster::Refused;
use cluster::directories::{Return, Testimony, Verdict};
use config::Config;
use protocol::peer::Hello;
use std::ops::ControlFlow;
use std::time::Instant;

/// Waits until no peer disputes that this process is the node named in `hello`. Returns how the directory becomes the node's current one
/// again, if another has run since. The ledger notes the peers that are on another side of a fork.
///
/// The data directory may be an old copy that lacks the votes and acknowledgements of later processes. Only the nodes
/// that received those are sure to know of them: the candidate that got a vote, or the leader that counted an
/// acknowledgement. That may be a single node. So no quorum of answers is sufficient: all peers are asked, and one
/// objection is enough.
///
/// Peers that do not answer are ignored, or no node could start while a machine is gone for good; each link repeats the check.
/// They delay the start by `QUERY_TIMEOUT`, or not at all if their machine refuses the connection.
///
/// # Errors
/// `Refused` if the directory is outdated, or another objection outlasts `identity_grace`.
pub async fn confirm_identity(
    config: &Config,
    hello: &Hello,
    (data, found): (&DataDir, &mut FoundLedger),
    listener: &Listener,
    reason: &WaitReason,
) -> Result<Option<Return>, StartError> {
    let (keeps_ledger, wants_map) = (!found.was_lost, config.accepts_rollback);
    let hello = Hello { asks_only: true, keeps_ledger, wants_map, ..hello.clone() };
    let (begun, map) = (Instant::now(), data.map_copy());
    let round = async || -> Round<(Option<Return>, Vec<Testimony>)> {
        let responses = query_all(config, listener.transport(), &config.peers, &hello).await;
        match responses.refused() {
            Some(Refused { why, .. }) if begun.elapsed() >= identity_grace(config) => Err(StartError::Refused(why)),
            Some(Refused { why, .. }) => responses.keep_waiting(why),
            None => {
                let rollback = config.accepts_rollback.then_some(&responses.maps);
                let verdict = found.ledger.judge(&responses.testimonies(), map.as_ref(), rollback);
                data.mark_redundant(matches!(&verdict, Verdict::Refuse(outdated) if outdated.is_redundant()));
                Ok(follow(verdict, &responses)?.map_break(|returning| (returning, responses.testimonies())))
            }
        }
    };
    let (returning, answers) =
        run_rounds_with(config, &hello.directory_status, Some(&found.ledger), listener, reason, round).await?;
    answers.iter().for_each(|answer| found.ledger.note_side(&answer.ledger, found.ledger.is_fork_of(&answer.ledger)));
    Ok(returning)
}

fn follow(verdict: Verdict, responses: &Responses) -> Round<Option<Return>> {
    let returning = match verdict {
        Verdict::Start => None,
        Verdict::Return(decided) => Some(decided),
        Verdict::Refuse(outdated) => return Err(StartError::Refused(outdated.to_string())),
        Verdict::Wait(nodes) => {
            let has_removed = |theirs: &Hello| !theirs.member && theirs.map_version > 0;
            if nodes.iter().all(|node| responses.hellos.get(node).is_some_and(has_removed)) {
                return Err(StartError::Removed);
            }
            let nodes = nodes.iter().map(|node| format!("n{node}")).collect::<Vec<_>>().join(", ");
            return responses.keep_waiting(format!(
                "this data_dir is an old copy, or of another side of a fork; waiting for {nodes}, to learn which replicas it may keep"
            ));
        }
    };
    // Nodes that stay down are reported by their links.
    let mistakes = responses.failures.iter().filter(|failure| !failure.is_node_down());
    mistakes.for_each(|failure| tracing::warn!("{failure}"));
    Ok(ControlFlow::Break(returning))
}
