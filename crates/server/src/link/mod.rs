//! The transport between two nodes: the handshake, the queue of outgoing messages, and the detection of dead links.
//!
//! Not here: who is dialled or admitted, and what a message means (`peer`).

pub mod health;
mod outbox;
mod retry_log;
mod wire;

pub use outbox::{Outbox, Peers};
pub use retry_log::RetryLog;
pub use wire::{WRITE_TIMEOUT, Wire};

use crate::clock;
use bytes::BytesMut;
use cluster::{Level, Skew};

use protocol::peer::{FrameError, Hello};
use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// How long the other end may take to introduce itself.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a link ended before or after it stood.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// The connection.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// What the other end sent.
    #[error("{0}")]
    Frame(#[from] FrameError),
    /// The other end is not who it should be.
    #[error("the node that answered is {0}")]
    OtherNode(stdx::NodeId),
    /// The other end belongs to another cluster that has the same name.
    #[error(
        "the other end belongs to another cluster of the same name: correct the addresses, or give one of the two clusters a name of its own"
    )]
    OtherCluster,
    /// A node is not believed, or not let in.
    #[error("refused: {0}")]
    Refused(String),
    /// It did not introduce itself in time.
    #[error(
        "connected, but the handshake timed out: the other end is paused or overloaded, or is not a Polder peer port"
    )]
    HandshakeTimeout,
    /// It sent something other than an introduction.
    #[error("the other end does not speak Polder's peer protocol")]
    NotPolder,
    /// It closed the connection instead of introducing itself.
    #[error("closed without a handshake: the other end is stopping, or is not a Polder peer port")]
    NoHello,
    /// The other end closed the connection.
    #[error("closed by the other end")]
    Closed,
    /// The other end waits for others before it takes part.
    #[error("the node does not take part yet")]
    NotReady,
    /// The cluster has no such node any more.
    #[error("the node belongs to the cluster no more")]
    Removed,
    /// It would meet what it cannot read.
    #[error(
        "{node} runs a version that knows levels up to {knows}, and the cluster is at level {level}: start a later one there"
    )]
    Outdated {
        /// The node.
        node: stdx::NodeId,
        /// The highest level that it knows.
        knows: Level,
        /// The cluster's.
        level: Level,
    },
    /// Nothing could be written for a long time.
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
        matches!(self, LinkError::Io(_) | LinkError::HandshakeTimeout | LinkError::NoHello)
    }
}

/// Exchanges introductions on a new connection, and checks that the other end belongs to this cluster and is the `expected` node, if
/// any. Returns its introduction and the protocol version to use. What follows the introduction stays in `buffer`.
pub async fn handshake(
    stream: &mut TcpStream,
    buffer: &mut BytesMut,
    ours: &Hello,
    expected: Option<stdx::NodeId>,
) -> Result<(Hello, u8), LinkError> {
    let mut out = Vec::new();
    ours.encode_into(&mut out)?;
    stream.write_all(&out).await?;
    let theirs = read_hello(stream, buffer).await?;
    let version = ours.agree(&theirs)?;
    if ours.standing.is_foreign_to(&theirs.standing) {
        return Err(LinkError::OtherCluster);
    }
    if expected.is_some_and(|node| node != theirs.node) {
        return Err(LinkError::OtherNode(theirs.node));
    }
    Ok((theirs, version))
}

/// Reads the other end's introduction. What follows it stays in `buffer`.
pub async fn read_hello(stream: &mut (impl AsyncRead + Unpin), buffer: &mut BytesMut) -> Result<Hello, LinkError> {
    let read = async {
        loop {
            match Hello::decode(buffer) {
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

/// Says so when the other end's wall clock or this one's is set wrong. The other end does the same, with the link in the other direction.
pub fn warn_on_clock_skew(theirs: &Hello) {
    if let Some(skew) = Skew::between(clock::wall(), theirs.wall) {
        tracing::warn!(
            "the wall clock of {} is {skew} this node's: synchronise both machines; keys expire by the clock of whoever leads",
            theirs.node
        );
    }
}
