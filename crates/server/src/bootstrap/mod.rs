//! What a node has to know of the others before it takes part: whether the cluster exists, and whether they are whole.
//!
//! A node whose data directory is empty is either one of the founders of a new cluster, or one that lost its disk. The second must
//! not vote as if it had promised nothing. So it asks: every introduction between nodes (`Hello`) says how the sender's data
//! directory stands, under a number that was drawn when the directory was created.
//!
//! | the others say | this node |
//! |---|---|
//! | one belongs to a cluster founded with this very directory | founds it, too |
//! | one belongs to a cluster founded with another directory of this node | joins: what it had is rebuilt |
//! | one belongs to a cluster founded without this node | applies to it, and joins when it is admitted |
//! | all are empty, twice in a row, with the same directories | founds the cluster with these directories |
//! | anything else | waits, and says for whom |
//!
//! One that is told how to join (`Join`) founds nothing. A node that has data asks, too, before it takes part with it: whether another
//! process does so already, or has gone on from another copy (`cluster::believe`).
//!
//! Why twice: between the two rounds nobody's directory was replaced unnoticed, so whoever founded with an earlier one says so.

mod roles;
#[cfg(test)]
mod tests;

pub use roles::join_as_gateway;

use crate::clock;
use crate::config::{Config, Join};
use crate::datadir::{Decision, Directories, Joined};
use crate::error::StartError;
use crate::link::{LinkError, RetryLog, handshake, read_hello};
use crate::net::Listener;
use crate::net::{ConnectError, connect};
use bytes::BytesMut;
use cluster::{ClusterMap, Level, NodeRecord, PeerMessage, Refused};
use parking_lot::Mutex;
use protocol::peer::{Hello, Standing, decode};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};
use stdx::NodeId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// How long each step of a question may take: resolving the name, connecting, and the answer.
pub const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause between two rounds of questions, which doubles up to the longest: nodes that start together find each other within a few.
const ROUND_PAUSE: Duration = Duration::from_millis(20);
const ROUND_PAUSE_MAX: Duration = Duration::from_millis(200);

/// Why a node that was told to join is still waiting.
const NO_MEMBER: &str = "no member of the cluster that this node is to join has answered yet";

/// Others may doubt for a moment who a node is: the process before it has died, and they have not noticed. After so many election
/// timeouts they are right.
const IDENTITY_GRACE_ELECTIONS: u32 = 5;

/// For how long a node bears that another one does not believe it. One is enough, whoever else believes it: that one has spoken with another
/// process of this node, and what was promised there is not known here (`confirm_identity`).
pub fn identity_grace(config: &Config) -> Duration {
    config.raft.election_timeout * IDENTITY_GRACE_ELECTIONS
}

/// What a waiting node reports over HTTP: what it waits for, then one line for each address that failed.
pub type WaitReason = Arc<Mutex<Vec<String>>>;

/// Decides for an empty data directory of this number, and for which level of the cluster it is. Answers peers on `listener`
/// meanwhile.
///
/// # Errors
/// `Refused` when the cluster will not let this node in as it was started, `Outdated` when this version does not know its level.
pub async fn decide(
    config: &Config,
    directory: u64,
    listener: &Listener,
    reason: &WaitReason,
) -> Result<(Decision, Joined, Level), StartError> {
    let standing = Standing { directory, ..Standing::default() };
    // Whoever does not know this node admits it.
    let (applies, token) = (Some(config.advertise.clone()), config.join.token.clone());
    let hello = Hello { applies, token, ..query_hello(config, standing.clone()) };
    run_rounds(config, &standing, listener, reason, || empty_directory_round(config, &hello)).await
}

/// What a round of questions came to: an end of the wait, or for what the node waits.
type Round<T, E = StartError> = Result<ControlFlow<T, Vec<String>>, E>;

/// Goes from round to round until one ends the wait. Answers peers on `listener` meanwhile.
async fn run_rounds<T, E>(
    config: &Config,
    standing: &Standing,
    listener: &Listener,
    reason: &WaitReason,
    mut round: impl AsyncFnMut() -> Round<T, E>,
) -> Result<T, E> {
    let asking = async {
        let (mut log, mut pause) = (RetryLog::default(), ROUND_PAUSE);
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
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(ROUND_PAUSE_MAX);
        }
    };
    tokio::select! {
        settled = asking => settled,
        never = answer_handshakes(config, standing.clone(), listener) => match never {},
    }
}

/// A round for an empty data directory. Where all are empty, it is over when they were so twice.
async fn empty_directory_round(config: &Config, hello: &Hello) -> Round<(Decision, Joined, Level)> {
    let directory = hello.standing.directory;
    if !config.advertise.role.is_all() {
        let members = roles::query_versions(config, &hello.standing).await;
        if let Some(why) = roles::obstacle(config, directory, &members) {
            return members.keep_waiting(why);
        }
    }
    let mut before = None;
    loop {
        let responses = query_all(config, &config.peers, &Hello { wall: clock::wall(), ..hello.clone() }).await;
        let level = cluster_version(config.knows, &responses.hellos)?;
        let (decision, joined) = match evaluate(config.node.0, config.peers.keys(), directory, &responses.statuses()) {
            Verdict::Decided(Decision::Join(founders)) => match responses.admission(config, &founders) {
                Ok(joined) => (Decision::Join(founders), joined),
                Err(Refused { is_final: true, why }) => return Err(StartError::Refused(why)),
                Err(Refused { why, .. }) => {
                    return responses.keep_waiting(format!("the cluster has not let this node in yet: {why}"));
                }
            },
            Verdict::Decided(decision) => (decision, Joined::default()),
            Verdict::AllEmpty(_) | Verdict::Waits(_) if config.join != Join::default() => {
                return responses.keep_waiting(NO_MEMBER);
            }
            Verdict::AllEmpty(directories) if before.as_ref() == Some(&directories) => {
                (Decision::Found(directories), Joined::default())
            }
            Verdict::AllEmpty(directories) => {
                before = Some(directories);
                continue;
            }
            Verdict::Waits(missing) => {
                let missing: Vec<_> = missing.into_iter().map(|id| NodeId(id).to_string()).collect();
                let missing = missing.join(", ");
                return responses.keep_waiting(format!(
                    "waiting for {missing} to bootstrap the cluster, or to learn that it exists"
                ));
            }
        };
        return Ok(ControlFlow::Break((decision, joined, level)));
    }
}

/// Waits until nobody doubts that this process, which `hello` introduces, is the node that it says it is.
///
/// Its data directory may be an old copy, which lacks what later processes of the node promised. Only those who took a promise are sure to
/// have spoken with them: the candidate that got a vote, the leader that counted an entry as confirmed. That may be a single node, because
/// others were away, or have started again since and remember nobody. So no answer stands for another's: not that of one node, though it
/// is a majority with this one, nor those of a majority of the others. All are asked, and one that knows better is enough.
///
/// Nodes that do not answer have no say, or none could start while a machine is gone for good. That costs a start `QUERY_TIMEOUT`, and nothing
/// where a machine says at once that no node runs there.
///
/// # Errors
/// `Refused` when the doubt lasts.
pub async fn confirm_identity(
    config: &Config,
    hello: &Hello,
    listener: &Listener,
    reason: &WaitReason,
) -> Result<(), StartError> {
    let (hello, begun) = (Hello { asks_only: true, ..hello.clone() }, Instant::now());
    let round = async || {
        let responses = query_all(config, &config.peers, &hello).await;
        match responses.refused() {
            Some(Refused { why, .. }) if begun.elapsed() >= identity_grace(config) => Err(StartError::Refused(why)),
            Some(Refused { why, .. }) => responses.keep_waiting(why),
            None => {
                // Nodes that stay down are reported by their links.
                let mistakes = responses.failures.iter().filter(|failure| !failure.is_node_down());
                mistakes.for_each(|failure| tracing::warn!("{failure}"));
                Ok(ControlFlow::Break(()))
            }
        }
    };
    run_rounds(config, &hello.standing, listener, reason, round).await
}

/// Waits until enough others are whole that this node may lose its state. A damaged engine is set aside only then, so that a fault that befalls all nodes alike leaves their data where it is.
pub async fn wait_for_intact_peers(config: &Config, standing: Standing, listener: &Listener, reason: &WaitReason) {
    let round = async || -> Round<(), Infallible> {
        // Which nodes hold what is lost with the engine: all of the others are as good as those that matter.
        let responses = query_all(config, &config.peers, &query_hello(config, standing.clone())).await;
        if responses.intact_nodes().len() + 1 < config.peers.len() {
            return responses.keep_waiting("the engine is damaged; it is rebuilt when enough other nodes are whole");
        }
        Ok(ControlFlow::Break(()))
    };
    let Ok(()) = run_rounds(config, &standing, listener, reason, round).await;
}

/// Whether enough others are whole at this moment; never in a cluster of one.
pub async fn enough_peers_intact(config: &Config, map: &ClusterMap, standing: &Standing) -> bool {
    let responses = query_all(config, &map.nodes, &query_hello(config, standing.clone())).await;
    can_rebuild(config.node.0, map, &responses.intact_nodes())
}

/// Whether each replica of node `me` can be rebuilt from nodes that are whole: a majority without it, or all others.
fn can_rebuild(me: u64, map: &ClusterMap, whole: &BTreeSet<u64>) -> bool {
    map.shards.values().filter(|s| s.replicas.contains(&me)).all(|shard| {
        let others = || shard.replicas.iter().filter(move |id| **id != me);
        let enough = (shard.replicas.len() / 2 + 1).min(others().count());
        enough > 0 && others().filter(|id| whole.contains(*id)).count() >= enough
    })
}

enum Verdict {
    Decided(Decision),
    /// Nobody has taken part in anything yet; the directories of all.
    AllEmpty(Directories),
    /// Nodes that did not answer.
    Waits(Vec<u64>),
}

fn evaluate<'a>(me: u64, members: impl Iterator<Item = &'a u64>, directory: u64, answers: &Statuses) -> Verdict {
    let founded: Vec<&Standing> = answers.values().filter(|s| s.founded).collect();
    if let Some(other) = founded.iter().find(|s| s.founders.get(&me) != Some(&directory)) {
        return Verdict::Decided(Decision::Join(other.founders.clone()));
    }
    if let Some(peer) = founded.first() {
        return Verdict::Decided(Decision::Found(peer.founders.clone()));
    }
    let missing: Vec<u64> = members.filter(|id| **id != me && !answers.contains_key(id)).copied().collect();
    if !missing.is_empty() {
        return Verdict::Waits(missing);
    }
    let mut directories: Directories = answers.iter().map(|(id, s)| (*id, s.directory)).collect();
    directories.insert(me, directory);
    Verdict::AllEmpty(directories)
}

/// How the others stand, by node.
type Statuses = BTreeMap<u64, Standing>;

/// Nodes as they are reached.
type Nodes = BTreeMap<u64, NodeRecord>;

/// What others answered.
#[derive(Default)]
struct Responses {
    hellos: BTreeMap<u64, Hello>,
    /// The cluster maps of those that count this node as a member.
    maps: Vec<ClusterMap>,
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
        self.hellos.iter().map(|(id, hello)| (*id, hello.standing.clone())).collect()
    }

    /// The nodes that are whole.
    fn intact_nodes(&self) -> BTreeSet<u64> {
        self.hellos.iter().filter(|(_, theirs)| theirs.standing.whole).map(|(id, _)| *id).collect()
    }

    /// The first refusal; one that is final comes before others.
    fn refused(&self) -> Option<Refused> {
        let refused = || self.hellos.values().filter_map(|hello| hello.refused.clone());
        refused().find(|refused| refused.is_final).or_else(|| refused().next())
    }

    /// What this node begins with in the cluster of these founders, or why it is not let in.
    fn admission(&self, config: &Config, founders: &Directories) -> Result<Joined, Refused> {
        let me = config.node.0;
        if let Some(map) =
            self.maps.iter().filter(|map| map.lists(me, config.advertise.role)).max_by_key(|map| map.version)
        {
            return Ok(Joined { version: map.version, map: Some(map.clone()) });
        }
        if let Some(refused) = self.refused() {
            return Err(refused);
        }
        // An older version gives no map. This node then begins with that of the founders, as far as it can make it.
        let is_member = self.maps.is_empty() && self.hellos.values().any(|theirs| theirs.member);
        if (is_member || founders.contains_key(&me)) && config.peers.keys().any(|id| founders.contains_key(id)) {
            let version = self.hellos.values().map(|theirs| theirs.map_version).max().unwrap_or(0);
            return Ok(Joined { version, map: None });
        }
        Err(Refused::for_now("its nodes elect a leader, or their logs say why not"))
    }

    /// The outcome of a round after which the node goes on waiting.
    fn keep_waiting<T, E>(&self, why: impl Into<String>) -> Round<T, E> {
        let failures = self.failures.iter().map(Failure::to_string);
        Ok(ControlFlow::Continue([why.into()].into_iter().chain(failures).collect()))
    }
}

/// Asks these nodes, and where a node that applies was told to, until all have answered or had their time.
async fn query_all(config: &Config, nodes: &Nodes, hello: &Hello) -> Responses {
    query_each(config, nodes, config.join.address.as_ref().filter(|_| hello.applies.is_some()), hello).await
}

/// Asks these nodes, except gateways, and whichever node listens at `join_address`.
async fn query_each(config: &Config, nodes: &Nodes, join_address: Option<&String>, hello: &Hello) -> Responses {
    let mut asking = JoinSet::new();
    let others = nodes.iter().filter(|(id, record)| **id != config.node.0 && !record.role.is_gateway());
    let known = others.map(|(id, record)| (Some(NodeId(*id)), record.peer.clone()));
    let told = join_address.map(|address| (None, address.clone()));
    for (node, address) in known.chain(told) {
        let hello = hello.clone();
        asking.spawn(async move {
            let asked = connect(&address, QUERY_TIMEOUT, |stream| query(stream, &hello, node)).await;
            asked.map_err(|error| Failure { node, address, error })
        });
    }
    let mut responses = Responses::default();
    while let Some(done) = asking.join_next().await {
        match done {
            Ok(Ok((hello, map))) => {
                responses.maps.extend(map);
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

fn query_hello(config: &Config, standing: Standing) -> Hello {
    // No life of a process begins with this: it only asks.
    Hello { standing, asks_only: true, knows: config.knows, ..Hello::new(config.cluster.clone(), config.node, 0) }
}

/// Another node's introduction, and its cluster map if it counts this node, which applies, as a member.
async fn query(
    mut stream: TcpStream,
    hello: &Hello,
    expected: Option<NodeId>,
) -> Result<(Hello, Option<ClusterMap>), LinkError> {
    let answer = async {
        let mut buffer = BytesMut::new();
        let (theirs, _) = handshake(&mut stream, &mut buffer, hello, expected).await?;
        let gives_map = hello.applies.is_some() && theirs.member;
        let map = if gives_map { read_map(&mut stream, &mut buffer).await } else { None };
        Ok((theirs, map))
    };
    tokio::time::timeout(QUERY_TIMEOUT, answer).await.unwrap_or(Err(LinkError::HandshakeTimeout))
}

/// The message behind an introduction; an older version ends the connection instead.
async fn read_map(stream: &mut TcpStream, buffer: &mut BytesMut) -> Option<ClusterMap> {
    loop {
        match decode(buffer).ok()? {
            Some(PeerMessage::Map { json }) => return ClusterMap::from_json(&json).ok(),
            Some(_) => return None,
            None if stream.read_buf(buffer).await.ok()? == 0 => return None,
            None => {}
        }
    }
}

/// Answers handshakes on the peer port while the node waits.
async fn answer_handshakes(config: &Config, standing: Standing, listener: &Listener) -> Infallible {
    let hello = query_hello(config, standing);
    let connection = |mut stream| {
        let hello = hello.clone();
        async move {
            let mut out = Vec::new();
            let responses = read_hello(&mut stream, &mut BytesMut::new()).await;
            if responses.is_ok() && hello.encode_into(&mut out).is_ok() {
                // The other node asks again if this is lost.
                let _ = crate::net::Stream::write_all(&mut stream, &out).await;
            }
        }
    };
    listener.serve(Listener::UNLIMITED, connection).await;
    std::future::pending().await
}

/// The level for an empty data directory: that of the cluster, if one of those who answered belongs to it, or else what
/// all of its founders know.
///
/// # Errors
/// When this node, which knows levels up to `knows`, cannot take part in that cluster.
fn cluster_version(knows: Level, hellos: &BTreeMap<u64, Hello>) -> Result<Level, StartError> {
    let founded = hellos.values().filter(|theirs| theirs.standing.founded);
    match founded.map(|theirs| theirs.standing.level).max() {
        Some(level) if level > knows => Err(StartError::Outdated { level, knows }),
        Some(level) => Ok(level),
        None => Ok(hellos.values().map(|theirs| theirs.knows).fold(knows, Level::min)),
    }
}
