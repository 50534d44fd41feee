//! The transport between two nodes: the handshake, the queue of outgoing messages, and the detection of dead links.
//!
//! Not here: which nodes are dialled or admitted, and what a message means (`peer`).

pub mod health;
mod outbox;
mod peers;
mod retry_log;
mod wire;

pub use outbox::Outbox;
pub use peers::Peers;
pub use retry_log::RetryLog;
pub use wire::{WRITE_TIMEOUT, Wire};

use crate::clock;
use crate::net::{Stream, is_tls_alert};
use bytes::BytesMut;
use cluster::{ClusterVersion, Skew};

use protocol::peer::{FrameError, Hello};
use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};

/// How long the other end may take to send its `Hello`.
pub const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a link failed, during or after its handshake.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// A socket error.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The other end sent an invalid frame.
    #[error("{0}")]
    Frame(#[from] FrameError),
    /// A different node answered than the expected one.
    #[error("the node that answered is {0}")]
    OtherNode(stdx::NodeId),
    /// The other end belongs to another cluster that has the same name.
    #[error(
        "the other end belongs to another cluster of the same name: mount the volumes of nodes that started without them, correct the addresses, or give one of the two clusters a name of its own"
    )]
    OtherCluster,
    /// One end rejects the other's identity, or does not admit it.
    #[error("refused: {0}")]
    Refused(String),
    /// The other end runs from an outdated data directory.
    #[error(
        "its data_dir is an old copy, or was replaced: this node has seen later votes of it. Its log has the remedy"
    )]
    PeerOutdated,
    /// This node does.
    #[error("it has seen votes of this node that this data_dir lacks")]
    OutdatedDirectory,
    /// The two ends belong to histories that have forked.
    #[error(
        "the cluster's history has forked, and the two nodes are on different sides: each has votes that the other lacks. \
         See `Forked history` on the manual's page on recovery"
    )]
    Forked,
    /// No `Hello` arrived in time.
    #[error(
        "connected, but the handshake timed out: the other end is paused or overloaded, or is not a Polder peer port"
    )]
    HandshakeTimeout,
    /// The other end sent something other than a `Hello`.
    #[error("the other end does not speak Polder's peer protocol")]
    NotPolder,
    /// The other end answered plain text with a TLS alert.
    #[error("the other end requires TLS: give this node a certificate, and set tls.peers to \"prefer\" or \"require\"")]
    NeedsTls,
    /// The other end closed the connection without sending a `Hello`.
    #[error("closed without a handshake: the other end is stopping, or is not a Polder peer port")]
    NoHello,
    /// The other end closed the connection.
    #[error("closed by the other end")]
    Closed,
    /// The other end is still waiting for its peers at startup.
    #[error("the node has not joined the cluster yet")]
    NotReady,
    /// The node was removed from the cluster.
    #[error("the node is no longer a member of the cluster")]
    Removed,
    /// The node's release does not support the cluster version.
    #[error(
        "{node} runs a release that supports cluster versions up to {cluster_version_max}, and the cluster is at version {level}: upgrade that node"
    )]
    Outdated {
        /// The node.
        node: stdx::NodeId,
        /// The highest cluster version that it supports.
        cluster_version_max: ClusterVersion,
        /// The cluster version.
        level: ClusterVersion,
    },
    /// A write made no progress for `WRITE_TIMEOUT`.
    #[error("the link is stuck")]
    WriteTimeout,
    /// The link leads to an earlier incarnation of the peer.
    #[error("the peer has restarted")]
    Restarted,
    /// The peer's host stopped answering.
    #[error("the peer's host is unreachable")]
    DeadHost,
}

impl LinkError {
    /// Whether this is how a node that is merely down appears, rather than a sign of a wrong address.
    pub fn is_node_down(&self) -> bool {
        match self {
            // TLS reports a refused certificate as invalid data.
            LinkError::Io(error) => error.kind() != io::ErrorKind::InvalidData,
            other => matches!(other, LinkError::HandshakeTimeout | LinkError::NoHello),
        }
    }
}

/// Exchanges `Hello`s on a new connection, and checks that the other end belongs to this cluster and is the `expected`
/// node, if any. Returns its `Hello` and the protocol version to use. Any bytes after the `Hello` stay in `buffer`.
pub async fn handshake(
    stream: &mut Stream,
    buffer: &mut BytesMut,
    ours: &Hello,
    expected: Option<stdx::NodeId>,
) -> Result<(Hello, u8), LinkError> {
    let mut out = Vec::new();
    ours.encode_into(&mut out)?;
    stream.write_all(&out).await?;
    stream.flush().await?;
    let theirs = read_with(stream, buffer, |buffer| ours.decode_answer(buffer)).await?;
    let version = ours.agree(&theirs)?;
    if ours.directory_status.is_foreign_to(&theirs.directory_status) {
        return Err(LinkError::OtherCluster);
    }
    if expected.is_some_and(|node| node != theirs.node) {
        return Err(LinkError::OtherNode(theirs.node));
    }
    Ok((theirs, version))
}

/// Reads the other end's `Hello`. Any bytes after it stay in `buffer`.
pub async fn read_hello(stream: &mut (impl AsyncRead + Unpin), buffer: &mut BytesMut) -> Result<Hello, LinkError> {
    read_with(stream, buffer, Hello::decode).await
}

async fn read_with(
    stream: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    decode: impl Fn(&mut BytesMut) -> Result<Option<Hello>, FrameError>,
) -> Result<Hello, LinkError> {
    let read = async {
        loop {
            if is_tls_alert(buffer) {
                return Err(LinkError::NeedsTls);
            }
            match decode(buffer) {
                Ok(Some(hello)) => return Ok(hello),
                Ok(None) => {}
                Err(FrameError::Garbage) => return Err(LinkError::NotPolder),
                Err(error) => return Err(error.into()),
            }
            if stream.read_buf(buffer).await? == 0 {
                return Err(LinkError::NoHello);
            }
        }
    };
    tokio::time::timeout(HELLO_TIMEOUT, read).await.unwrap_or(Err(LinkError::HandshakeTimeout))
}

/// Logs a warning if the two wall clocks are far apart. The peer does the same for the link in the other direction.
pub fn warn_on_clock_skew(theirs: &Hello) {
    if let Some(skew) = Skew::between(clock::wall(), theirs.wall) {
        tracing::warn!("the wall clock of {} is {skew} this node's: synchronise both machines", theirs.node);
    }
}
