//! Submits admin commands to the leader of the system shard, and gives its refusals an error code.

use crate::process::admin_outcome;
use crate::{AdminOutcome, Node, clock};
use api::{Error, ErrorCode};
use config::{check_name, check_record};

use cluster::{AdminCommand, Feature, Refusal};
use command::{Fault, Reply};
use std::time::Duration;
use stdx::{NodeId, ShardId};
use tokio::time::{Instant, sleep};

/// How far this node's cluster map is expected to lag behind the leader's: several heartbeats.
pub const MAP_LAG_MAX: Duration = Duration::from_secs(1);
/// How long the nodes of a new cluster may take to register. Each tries once a second.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Validates and commits a command.
pub async fn run(node: &Node, command: &AdminCommand) -> Result<(), Error> {
    check_names(command).map_err(|why| Error::new(ErrorCode::InvalidArgument, why))?;
    if let Some(refusal) = local_refusal(node, command).filter(is_independent_of_map) {
        return Err((&refusal).into());
    }
    await_registration(node, command).await;
    let mut command = command.clone();
    let outcome = match complete(node, &mut command).await.map_err(unavailable)? {
        Ok(()) => node.run_admin_command(&command).await.map_err(system_unavailable)?,
        refused => refused,
    };
    match outcome {
        Ok(()) => Ok(()),
        Err(refused) => Err(classify(node, &command, refused.why).await),
    }
}

/// A shard can be added only once every node has registered its engine in the cluster map. A new cluster is ready a moment earlier.
pub async fn await_registration(node: &Node, command: &AdminCommand) {
    use AdminCommand::{CreateKeyspace, CreateNamespace, Resize, Restore, Split};
    if matches!(command, CreateNamespace { .. } | CreateKeyspace { .. } | Split { .. } | Resize { .. } | Restore { .. })
    {
        let are_registered = || {
            let map = node.shared.table().map.clone();
            map.stateful_nodes()
                .all(|id| map.nodes[&id].engine != 0 || !node.membership.alive(NodeId(id)))
                .then_some(())
        };
        poll(REGISTRATION_TIMEOUT, are_registered).await;
    }
}

/// Completes a command, and sends it to the leader.
pub async fn submit(node: &Node, command: &mut AdminCommand) -> AdminOutcome {
    match complete(node, command).await? {
        Ok(()) => node.run_admin_command(command).await,
        refused => Ok(refused),
    }
}

/// Fills in what a command leaves open: a split without a slot gets the one that halves the shard.
pub async fn complete(node: &Node, command: &mut AdminCommand) -> AdminOutcome {
    if let AdminCommand::Split { shard, at: at @ None } = command {
        let map = node.shared.table().map.clone();
        // Otherwise the leader refuses the split, and says why.
        if map.cluster_version.allows(Feature::Splits) && map.shards.contains_key(shard) {
            match node.ask_leader(ShardId(*shard), cluster::Handoff::Middle.into()).await {
                Ok(Reply::Integer(middle)) => *at = u16::try_from(middle).ok(),
                answer => return admin_outcome(answer),
            }
        }
    }
    Ok(Ok(()))
}

/// Checks the names that a command would put into the cluster map. The leader does not: it must go on admitting members whose
/// records an earlier release accepted.
pub fn check_names(command: &AdminCommand) -> Result<(), String> {
    let regions = match command {
        AdminCommand::Admit { record, .. } | AdminCommand::Join { record, .. } => return check_record(record),
        AdminCommand::ConstrainRegions { regions, .. } => Some(regions),
        AdminCommand::CreateNamespace { settings, .. } | AdminCommand::SetNamespace { settings, .. } => {
            settings.regions.as_ref()
        }
        _ => None,
    };
    regions.into_iter().flatten().try_for_each(|region| check_name("regions", region))
}

/// Why this node's cluster map would refuse a command.
pub fn local_refusal(node: &Node, command: &AdminCommand) -> Option<Refusal> {
    node.shared.table().map.after_at(command, clock::wall()).err()
}

/// Whether the leader would refuse the command too, whatever its map holds. Such a refusal needs no leader.
fn is_independent_of_map(refusal: &Refusal) -> bool {
    use Refusal::{
        BuiltIn, DefaultKeyspace, KeyspaceName, NamespaceName, NotDistinct, Replicas, ShardCount, SystemLayout,
    };
    matches!(
        refusal,
        NamespaceName(_)
            | KeyspaceName(_)
            | SystemLayout
            | ShardCount(_)
            | Replicas(_)
            | NotDistinct
            | BuiltIn(_)
            | DefaultKeyspace
    )
}

/// A leader's refusal arrives as text. Its code is that of the refusal with the same text from this node's map, which may first
/// have to catch up.
pub async fn classify(node: &Node, command: &AdminCommand, why: String) -> Error {
    let mut evaluated = None;
    let same_refusal = || {
        let version = Some(node.shared.table().map.version);
        let is_new = std::mem::replace(&mut evaluated, version) != version;
        is_new.then(|| local_refusal(node, command)).flatten().filter(|refusal| refusal.to_string() == why)
    };
    match poll(MAP_LAG_MAX, same_refusal).await {
        Some(refusal) => (&refusal).into(),
        None => {
            // A leader of an earlier release may word the same refusal differently.
            let is_mixed = node.shared.table().map.cluster_version < node.config.cluster_version_max;
            let local = local_refusal(node, command).filter(|_| is_mixed);
            Error::new(local.map_or(ErrorCode::Conflict, |refusal| Error::from(&refusal).code), why)
        }
    }
}

/// The error for a request that no leader answered.
pub fn unavailable(fault: Fault) -> Error {
    let code = match fault {
        Fault::OutcomeUnknown => ErrorCode::OutcomeUnknown,
        Fault::DiskFull => ErrorCode::DiskFull,
        _ => ErrorCode::Unavailable,
    };
    Error::new(code, fault.to_string())
}

/// The same for the system shard, which may be out of reach while a namespace serves.
fn system_unavailable(fault: Fault) -> Error {
    let what = match fault {
        Fault::NoLeader => "CLUSTERDOWN the system shard has no leader; nothing was written, retry".to_owned(),
        Fault::OutcomeUnknown => fault.to_string(),
        _ => return unavailable(fault),
    };
    Error::new(
        unavailable(fault).code,
        format!("{what}; this change needs a node that reaches a majority of the system shard"),
    )
}

/// Polls until `probe` finds something, or `timeout` has passed.
pub async fn poll<T>(timeout: Duration, mut probe: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + timeout;
    loop {
        let found = probe();
        if found.is_some() || Instant::now() >= deadline {
            return found;
        }
        sleep(POLL_INTERVAL).await;
    }
}
