//! The checks that a node makes with its peers before it starts: whether the cluster exists, whether this process is
//! the node that it claims to be, and whether the peers are intact.
//!
//! A node with an empty data directory is either an initial member of a new cluster or a member that lost its disk. The
//! latter must not vote as if it had never voted. So the node asks its peers. Every handshake (`Hello`) carries the
//! status of the sender's data directory, including a random ID that was drawn when the directory was created.
//!
//! | the peers report | this node |
//! |---|---|
//! | a cluster that was bootstrapped with this directory | bootstraps too |
//! | a cluster that was bootstrapped with another directory of this node | joins, and its replicas are rebuilt |
//! | a cluster that was bootstrapped without this node | applies, and joins once admitted |
//! | only empty directories, the same ones in two consecutive rounds | bootstraps with these directories |
//! | anything else | waits, and reports for which nodes |
//!
//! The second round shows that no directory was replaced unnoticed: a node that bootstrapped with an earlier one
//! reports that.
//!
//! A node that is configured to join (`Join`) never bootstraps. A node with data asks too: whether another process
//! already runs as this node, or has continued from another copy of its directory (`confirm`).

mod confirm;
mod inheritance;
mod offer;
mod roles;
#[cfg(test)]
mod tests;

pub use confirm::confirm_identity;
pub use inheritance::inherit;
pub use offer::{Offer, SHARED_SETTINGS, answer_request, cluster_offer, may_request};
pub use roles::join_as_gateway;

use crate::clock;
use crate::datadir::{Decision, Directories, Joined};
use crate::error::StartError;
use crate::link::{LinkError, RetryLog, handshake, read_hello};
use crate::net::{ConnectError, Listener, Stream, Transport, connect, connect_to, or_last_known};
use bytes::BytesMut;
use cluster::directories::{Ledger, PeerMaps, Testimony};
use cluster::{ClusterMap, ClusterVersion, NodeRecord, PeerMessage, Refused};
use config::{Config, Join};
use parking_lot::Mutex;
use protocol::peer::{DirectoryStatus, Hello, decode};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Backoff, NodeId};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;

/// The timeout of each step of a query: resolving the name, connecting, and the answer.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between rounds doubles up to the maximum, so that nodes that start together find each other quickly.
const ROUND_PAUSE: Duration = Duration::from_millis(20);
const ROUND_PAUSE_MAX: Duration = Duration::from_millis(200);

/// Why a node that is configured to join is still waiting.
const NO_MEMBER: &str = "no member of the cluster that this node is to join has answered yet";

/// Why an empty directory waits although its peers answer.
const TWO_CLUSTERS: &str = "the peers belong to different clusters of the same name: correct the addresses, or give each \
                            node its own data_dir";

/// Why it waits although they are of one cluster: it could start from the map of one side, and be rebuilt by the other.
const TWO_SIDES: &str =
    "the cluster's history has forked, and nodes of both sides run: stop those of the side that you discard";

/// Peers may briefly reject a restarted node, until they notice that its previous process has died. After this many
/// election timeouts the rejection is final.
const IDENTITY_GRACE_ELECTIONS: u32 = 5;

/// How long a node tolerates a peer that rejects its identity. One such peer is enough to stop it: that peer has talked
/// to another process of this node, whose votes and acknowledgements are unknown here (`confirm_identity`).
pub(crate) fn identity_grace(config: &Config) -> Duration {
    config.raft.election_timeout * IDENTITY_GRACE_ELECTIONS
}

/// What a waiting node reports over HTTP: what it waits for, then one line for each address that failed.
pub type WaitReason = Arc<Mutex<Vec<String>>>;

/// Decides whether the empty data directory with ID `directory` bootstraps or joins, and at which cluster version.
/// Answers handshakes on `listener` meanwhile.
///
/// # Errors
/// `Refused` if the cluster will not admit this node as configured, `Outdated` if this release does not know the
/// cluster version.
pub async fn decide(
    config: &Config,
    directory: u64,
    listener: &Listener,
    reason: &WaitReason,
) -> Result<(Decision, Joined, ClusterVersion), StartError> {
    let status = DirectoryStatus { directory, ..DirectoryStatus::default() };
    // A cluster that does not know this node treats the query as an application to join.
    let (applies, token) = (Some(config.advertise.clone()), config.join.token.clone());
    let hello = Hello { applies, token, keeps_ledger: true, ..query_hello(config, status.clone()) };
    run_rounds(config, &status, listener, reason, || empty_directory_round(config, listener.transport(), &hello)).await
}

/// The outcome of a round of queries: a result, or the reasons to keep waiting.
type Round<T, E = StartError> = Result<ControlFlow<T, Vec<String>>, E>;

/// Repeats `round` until it has a result. Answers handshakes on `listener` meanwhile.
async fn run_rounds<T, E>(
    config: &Config,
    status: &DirectoryStatus,
    listener: &Listener,
    reason: &WaitReason,
    round: impl AsyncFnMut() -> Round<T, E>,
) -> Result<T, E> {
    run_rounds_with(config, status, None, listener, reason, round).await
}

/// The same for a node whose answers include its ledger, so that nodes that start together check each other.
async fn run_rounds_with<T, E>(
    config: &Config,
    status: &DirectoryStatus,
    ledger: Option<&Ledger>,
    listener: &Listener,
    reason: &WaitReason,
    mut round: impl AsyncFnMut() -> Round<T, E>,
) -> Result<T, E> {
    let asking = async {
        let (mut log, mut backoff) = (RetryLog::default(), Backoff::new(ROUND_PAUSE, ROUND_PAUSE_MAX));
        loop {
            match round().await? {
                ControlFlow::Break(settled) => return Ok(settled),
                ControlFlow::Continue(lines) => {
                    let message = lines.join("; ");
                    if log.should_log(&message, clock::now()) {
                        tracing::warn!("{message}");
                    }
                    *reason.lock() = lines;
                }
            }
            tokio::time::sleep(backoff.next_pause()).await;
        }
    };
    tokio::select! {
        settled = asking => settled,
        never = answer_handshakes(config, status.clone(), ledger, listener) => match never {},
    }
}

/// One round for an empty data directory. If all directories are empty, it queries a second time to confirm them.
async fn empty_directory_round(
    config: &Config,
    transport: &Transport,
    hello: &Hello,
) -> Round<(Decision, Joined, ClusterVersion)> {
    let directory = hello.directory_status.directory;
    if !config.advertise.role.is_all() {
        let members = roles::query_versions(config, transport, &hello.directory_status).await;
        if let Some(why) = roles::obstacle(config, directory, &members) {
            return members.keep_waiting(why);
        }
    }
    let mut before = None;
    loop {
        let responses =
            query_all(config, transport, &config.peers, &Hello { wall: clock::wall(), ..hello.clone() }).await;
        if responses.are_of_two_clusters() {
            return responses.keep_waiting(TWO_CLUSTERS);
        }
        if Testimony::are_forked(responses.testimonies().iter()) {
            return responses.keep_waiting(TWO_SIDES);
        }
        let level = cluster_version(config.cluster_version_max, &responses.hellos)?;
        let (decision, joined) = match evaluate(config.node.0, config.peers.keys(), directory, &responses.statuses()) {
            Verdict::Decided(Decision::Join(initial_members)) => match responses.admission(config, &initial_members) {
                Ok(joined) => {
                    let version = Testimony::next_joined(&responses.testimonies(), config.node, joined.version);
                    (Decision::Join(initial_members), Joined { version, ..joined })
                }
                Err(Refused { is_final: true, why }) => return Err(StartError::Refused(why)),
                Err(Refused { why, .. }) => {
                    return responses.keep_waiting(format!("the cluster has not admitted this node yet: {why}"));
                }
            },
            Verdict::Decided(decision) => (decision, Joined::default()),
            Verdict::AllEmpty(_) | Verdict::Waits(_) if config.join != Join::default() => {
                return responses.keep_waiting(NO_MEMBER);
            }
            Verdict::AllEmpty(directories) if before.as_ref() == Some(&directories) => {
                (Decision::Bootstrap(directories), Joined::default())
            }
            Verdict::AllEmpty(directories) => {
                before = Some(directories);
                continue;
            }
            Verdict::Waits(missing) => return responses.keep_waiting(waiting_for(&missing)),
        };
        return Ok(ControlFlow::Break((decision, joined, level)));
    }
}

fn waiting_for(missing: &[u64]) -> String {
    let missing: Vec<_> = missing.iter().map(|id| NodeId(*id).to_string()).collect();
    format!("waiting for {} to bootstrap the cluster, or to learn that it exists", missing.join(", "))
}

/// Waits until all other configured nodes are intact. Only then is a damaged engine set aside, so that a fault that
/// hits all nodes leaves their data in place.
pub async fn wait_for_intact_peers(config: &Config, status: DirectoryStatus, listener: &Listener, reason: &WaitReason) {
    let round = async || -> Round<(), Infallible> {
        // The cluster map was lost with the engine, so it is unknown which peers matter. Require all of them.
        let responses =
            query_all(config, listener.transport(), &config.peers, &query_hello(config, status.clone())).await;
        if responses.intact_nodes().len() + 1 < config.peers.len() {
            return responses.keep_waiting("the engine is damaged; it is rebuilt when enough other nodes are intact (if a majority is damaged, stop those nodes and run `polder cluster recover` with their IDs)");
        }
        Ok(ControlFlow::Break(()))
    };
    let Ok(()) = run_rounds(config, &status, listener, reason, round).await;
}

/// Whether enough peers are intact to rebuild this node's replicas; never in a cluster of one.
pub async fn enough_peers_intact(
    config: &Config,
    transport: &Transport,
    map: &ClusterMap,
    status: &DirectoryStatus,
) -> bool {
    let responses = query_all(config, transport, &map.nodes, &query_hello(config, status.clone())).await;
    can_rebuild(config.node.0, map, &responses.intact_nodes())
}

/// Whether each replica of node `me` can be rebuilt: its shard's intact replicas are a majority without it, or all of
/// the others.
fn can_rebuild(me: u64, map: &ClusterMap, intact: &BTreeSet<u64>) -> bool {
    map.shards.values().filter(|s| s.replicas.contains(&me)).all(|shard| {
        let others = || shard.replicas.iter().filter(move |id| **id != me);
        let enough = (shard.replicas.len() / 2 + 1).min(others().count());
        enough > 0 && others().filter(|id| intact.contains(*id)).count() >= enough
    })
}

enum Verdict {
    Decided(Decision),
    /// Every directory is empty. Holds their IDs.
    AllEmpty(Directories),
    /// Nodes that did not answer.
    Waits(Vec<u64>),
}

fn evaluate<'a>(me: u64, members: impl Iterator<Item = &'a u64>, directory: u64, answers: &Statuses) -> Verdict {
    let bootstrapped: Vec<&DirectoryStatus> = answers.values().filter(|s| s.bootstrapped).collect();
    if let Some(other) = bootstrapped.iter().find(|s| s.initial_members.get(&me) != Some(&directory)) {
        return Verdict::Decided(Decision::Join(other.initial_members.clone()));
    }
    if let Some(peer) = bootstrapped.first() {
        return Verdict::Decided(Decision::Bootstrap(peer.initial_members.clone()));
    }
    let missing: Vec<u64> = members.filter(|id| **id != me && !answers.contains_key(id)).copied().collect();
    if !missing.is_empty() {
        return Verdict::Waits(missing);
    }
    let mut directories: Directories = answers.iter().map(|(id, s)| (*id, s.directory)).collect();
    directories.insert(me, directory);
    Verdict::AllEmpty(directories)
}

/// The data-directory status of each peer.
type Statuses = BTreeMap<u64, DirectoryStatus>;

/// Nodes and their addresses.
type Nodes = BTreeMap<u64, NodeRecord>;

/// The results of one round of queries.
#[derive(Default)]
struct Responses {
    hellos: BTreeMap<u64, Hello>,
    /// The cluster maps of the peers that count this node as a member.
    maps: PeerMaps,
    /// The addresses that gave no usable answer.
    failures: Vec<Failure>,
}

/// An address that gave no usable answer.
struct Failure {
    /// The node that is expected there; none at the join address.
    node: Option<NodeId>,
    address: String,
    error: ConnectError<LinkError>,
}

impl Failure {
    fn is_node_down(&self) -> bool {
        self.error.attempts().all(LinkError::is_node_down)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Failure { node, address, error } = self;
        match node {
            Some(node) => write!(f, "cannot reach {node} at {address}: {error}"),
            None => write!(f, "cannot reach the join address {address}: {error}"),
        }
    }
}

impl Responses {
    fn statuses(&self) -> Statuses {
        self.hellos.iter().map(|(id, hello)| (*id, hello.directory_status.clone())).collect()
    }

    fn testimonies(&self) -> Vec<Testimony> {
        self.hellos.values().filter_map(|hello| hello.testimony.as_deref().cloned()).collect()
    }

    fn are_of_two_clusters(&self) -> bool {
        let statuses = || self.hellos.values().map(|hello| &hello.directory_status);
        statuses().any(|one| statuses().any(|other| one.is_foreign_to(other)))
    }

    /// The peers that report no damaged or missing replica.
    fn intact_nodes(&self) -> BTreeSet<u64> {
        self.hellos.iter().filter(|(_, theirs)| theirs.directory_status.intact).map(|(id, _)| *id).collect()
    }

    /// The first refusal, preferring a final one.
    fn refused(&self) -> Option<Refused> {
        let refused = || self.hellos.values().filter_map(|hello| hello.refused.clone());
        refused().find(|refused| refused.is_final).or_else(|| refused().next())
    }

    /// The map with which this node joins the cluster of these initial members, or why it is not admitted.
    fn admission(&self, config: &Config, initial_members: &Directories) -> Result<Joined, Refused> {
        let me = config.node.0;
        if let Some(map) =
            self.maps.values().filter(|map| map.lists(me, config.advertise.role)).max_by_key(|map| map.version)
        {
            return Ok(Joined { version: map.version, map: Some(ClusterMap::clone(map)) });
        }
        if let Some(refused) = self.refused() {
            return Err(refused);
        }
        // An older release sends no map. This node then starts from the initial map, as far as it can reconstruct it.
        let is_member = self.maps.is_empty() && self.hellos.values().any(|theirs| theirs.member);
        if (is_member || initial_members.contains_key(&me))
            && config.peers.keys().any(|id| initial_members.contains_key(id))
        {
            let version = self.hellos.values().map(|theirs| theirs.map_version).max().unwrap_or(0);
            return Ok(Joined { version, map: None });
        }
        Err(Refused::retryable("its nodes may be electing a leader; otherwise see their logs"))
    }

    /// The outcome of a round after which the node goes on waiting.
    fn keep_waiting<T, E>(&self, why: impl Into<String>) -> Round<T, E> {
        let failures = self.failures.iter().map(Failure::to_string);
        Ok(ControlFlow::Continue([why.into()].into_iter().chain(failures).collect()))
    }
}

/// Queries `nodes`, and the join address if this node is applying, until each has answered or timed out.
async fn query_all(config: &Config, transport: &Transport, nodes: &Nodes, hello: &Hello) -> Responses {
    query_each(config, transport, nodes, config.join.address.as_ref().filter(|_| hello.applies.is_some()), hello).await
}

/// Queries `nodes`, except gateways, and whichever node listens at `join_address`.
async fn query_each(
    config: &Config,
    transport: &Transport,
    nodes: &Nodes,
    join_address: Option<&String>,
    hello: &Hello,
) -> Responses {
    let mut asking = JoinSet::new();
    let others = nodes.iter().filter(|(id, record)| **id != config.node.0 && !record.role.is_gateway());
    let known = others.map(|(id, record)| (Some(NodeId(*id)), record.peer.clone()));
    let unlisted = join_address.map(|address| (None, address.clone()));
    for (node, address) in known.chain(unlisted) {
        let (hello, transport) = (hello.clone(), transport.clone());
        asking.spawn(async move {
            let ask =
                |socket| async { query(transport.dial(socket, &address, QUERY_TIMEOUT).await?, &hello, node).await };
            let ask_at = |last_known| async move { ask(connect_to(last_known, QUERY_TIMEOUT).await?).await };
            let last_known = node.and_then(|node| transport.last_known.get(node, &address));
            let asked = or_last_known(connect(&address, QUERY_TIMEOUT, ask).await, last_known, ask_at).await;
            asked.map_err(|error| Failure { node, address, error })
        });
    }
    let mut responses = Responses::default();
    while let Some(done) = asking.join_next().await {
        match done {
            Ok(Ok((hello, map))) => {
                responses.maps.extend(map.map(|map| (hello.node.0, Arc::new(map))));
                responses.hellos.insert(hello.node.0, hello);
            }
            Ok(Err(failure)) => responses.failures.push(failure),
            Err(_) => {}
        }
    }
    // The same failures give the same message, in whatever order they happened.
    responses.failures.sort_by_key(|failure| failure.node);
    responses
}

fn query_hello(config: &Config, status: DirectoryStatus) -> Hello {
    // A query has no incarnation number: it starts no link.
    Hello {
        directory_status: status,
        asks_only: true,
        cluster_version_max: config.cluster_version_max,
        ..Hello::new(config.cluster.clone(), config.node, 0)
    }
}

/// Returns a peer's `Hello`, and its cluster map if this node applies or wants it, and the peer counts this node as a member.
async fn query(
    mut stream: Stream,
    hello: &Hello,
    expected: Option<NodeId>,
) -> Result<(Hello, Option<ClusterMap>), LinkError> {
    let answer = async {
        let mut buffer = BytesMut::new();
        let (theirs, _) = handshake(&mut stream, &mut buffer, hello, expected).await?;
        let gives_map = (hello.applies.is_some() || hello.wants_map) && theirs.member;
        let map = if gives_map { read_map(&mut stream, &mut buffer).await } else { None };
        Ok((theirs, map))
    };
    tokio::time::timeout(QUERY_TIMEOUT, answer).await.unwrap_or(Err(LinkError::HandshakeTimeout))
}

/// Reads the map that follows a `Hello`. An older release closes the connection instead.
async fn read_map(stream: &mut Stream, buffer: &mut BytesMut) -> Option<ClusterMap> {
    let PeerMessage::Map { json } = read_message(stream, buffer).await? else { return None };
    ClusterMap::from_json(&json).ok()
}

async fn read_message(stream: &mut (impl AsyncRead + Unpin), buffer: &mut BytesMut) -> Option<PeerMessage> {
    loop {
        match decode(buffer).ok()? {
            Some(message) => return Some(message),
            None if stream.read_buf(buffer).await.ok()? == 0 => return None,
            None => {}
        }
    }
}

/// Answers handshakes on the peer port while the node waits.
async fn answer_handshakes(
    config: &Config,
    status: DirectoryStatus,
    ledger: Option<&Ledger>,
    listener: &Listener,
) -> Infallible {
    let testimony = ledger.map(|ledger| Box::new(Testimony { ledger: ledger.clone(), joined: 0 }));
    let (hello, may_change_sides) = (query_hello(config, status), config.accepts_rollback);
    let connection = |mut stream: Stream| {
        let (mut hello, offer, testimony) = (hello.clone(), Offer::of(config), testimony.clone());
        async move {
            let (mut out, mut buffer) = (Vec::new(), BytesMut::new());
            let Ok(theirs) = read_hello(&mut stream, &mut buffer).await else { return };
            // The ledger would stop the running nodes of the side that this node is about to join. They dial again once it runs.
            let testifies = theirs.keeps_ledger && (theirs.asks_only || !may_change_sides);
            hello.testimony = testimony.filter(|_| testifies && hello.agree(&theirs).is_ok());
            if hello.encode_into(&mut out).is_ok() {
                // The other node asks again if this is lost.
                let _ = stream.write_all(&out).await;
            }
            if hello.agree(&theirs).is_ok() && may_request(&theirs) {
                answer_request(&mut stream, &mut buffer, std::future::ready(Some(offer))).await;
            }
        }
    };
    listener.serve(Listener::UNLIMITED, connection).await;
    std::future::pending().await
}

/// The cluster version for an empty data directory: that of the existing cluster, if a member answered, or else the
/// highest that all initial members know.
///
/// # Errors
/// The cluster's version is above `cluster_version_max`, the highest that this release supports.
fn cluster_version(
    cluster_version_max: ClusterVersion,
    hellos: &BTreeMap<u64, Hello>,
) -> Result<ClusterVersion, StartError> {
    let bootstrapped = hellos.values().filter(|theirs| theirs.directory_status.bootstrapped);
    match bootstrapped.map(|theirs| theirs.directory_status.cluster_version).max() {
        Some(level) if level > cluster_version_max => Err(StartError::Outdated { level, cluster_version_max }),
        Some(level) => Ok(level),
        None => {
            Ok(hellos.values().map(|theirs| theirs.cluster_version_max).fold(cluster_version_max, ClusterVersion::min))
        }
    }
}
