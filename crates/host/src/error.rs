//! Why a node does not start, or had to stop. Each says what the operator can do.

use cluster::ClusterVersion;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use storage::EngineError;
use storage::log::LogError;

/// Why a node does not start, or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// An address cannot be listened on.
    #[error(
        "cannot listen on {address} for {purpose}: {error}\n    stop what uses the address, or choose another in the configuration"
    )]
    Listen {
        /// The address.
        address: SocketAddr,
        /// What for.
        purpose: &'static str,
        /// The system's reason.
        error: io::Error,
    },
    /// Certificates or keys cannot be used.
    #[error("cannot use the TLS files:{}", .0.iter().map(|error| format!("\n    {error}")).collect::<String>())]
    Tls(Vec<tls::Error>),
    /// Another process has the data directory open.
    #[error("{} is in use by another process\n    stop that process, or choose another data_dir", .0.display())]
    InUse(PathBuf),
    /// The data directory cannot be used.
    #[error("cannot use the data directory {}: {error}", .path.display())]
    Directory {
        /// The path.
        path: PathBuf,
        /// The system's reason.
        error: io::Error,
    },
    /// `set_aside` was interrupted.
    #[error("the data in {} was set aside only in part\n    run `polder data set-aside` again to finish", .0.display())]
    SetAsideUnfinished(PathBuf),
    /// The data directory belongs to another cluster.
    #[error("{} holds data of cluster {found:?}, this node belongs to {expected:?}\n    choose another data_dir, or correct `cluster`", .path.display())]
    OtherCluster {
        /// The path.
        path: PathBuf,
        /// The cluster that wrote it.
        found: String,
        /// The configured one.
        expected: String,
    },
    /// The data directory belongs to another node.
    #[error("{} holds data of node {found}, this is node {expected}\n    every node needs a data_dir of its own", .path.display())]
    OtherNode {
        /// The path.
        path: PathBuf,
        /// The node that wrote it.
        found: u64,
        /// The configured one.
        expected: u64,
    },
    /// A later version wrote the data directory, or may have.
    #[error("{} has format {found}, this version reads up to {known}\n    its cluster was upgraded: start the version that ran here before, or a later one", .path.display())]
    NewerFormat {
        /// The path.
        path: PathBuf,
        /// Its format, which is its cluster version.
        found: u64,
        /// The latest one known here.
        known: u64,
    },
    /// The cluster version is higher than this release supports.
    #[error(
        "the cluster is at version {level}, and this release supports cluster versions up to {cluster_version_max}\n    start the release that its other nodes run"
    )]
    Outdated {
        /// The cluster version.
        level: ClusterVersion,
        /// The highest one known here.
        cluster_version_max: ClusterVersion,
    },
    /// The identity file is not what was written.
    #[error("{} is damaged: {why}\n    put the file back; or run `polder data set-aside`, and the node is rebuilt from its peers if it has any", .path.display())]
    Identity {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// A file is missing or damaged, and no other node has what it held.
    #[error(
        "{0}\n    no other node has a replica of this data: restore the file or the whole data directory from a backup, or run `polder data set-aside` to start without its data"
    )]
    DataLost(String),
    /// The keys for encryption at rest cannot be had. This never counts as damage.
    #[error("{what}\n    no data was changed; {remedy}")]
    Encryption {
        /// What is wrong.
        what: String,
        /// What to do.
        remedy: &'static str,
    },
    /// The node was removed from the cluster.
    #[error(
        "this node was removed from the cluster\n    to let it join again as a new node, run `polder data set-aside` first"
    )]
    Removed,
    /// The cluster refuses the node. The text gives the reason and the remedy.
    #[error("the cluster refuses this node: {0}")]
    Refused(String),
    /// The log cannot be opened.
    #[error("cannot open the log of worker {worker}: {error}")]
    Log {
        /// The worker.
        worker: usize,
        /// Why.
        error: LogError,
    },
    /// The engine cannot be opened or read.
    #[error("cannot open the engine: {0}")]
    Engine(#[from] EngineError),
    /// Encryption is on, and the engine has a format that cannot be encrypted.
    #[error(
        "encryption is on, but the engine must first be migrated to the format that supports it: {why}\n    {remedy}"
    )]
    EngineNotMigrated {
        /// What prevents that.
        why: String,
        /// What the operator can do about it.
        remedy: &'static str,
    },
    /// A signal ended the process before it took part.
    #[error("stopped before the node joined the cluster")]
    Stopped,
    /// The configuration of consensus contradicts itself.
    #[error("{0}")]
    Consensus(String),
    /// The system refused threads or the like.
    #[error("{0}")]
    System(#[from] io::Error),
    /// The node was running and cannot go on.
    #[error("{0}")]
    Failed(String),
}

impl StartError {
    /// Why a worker's log does not open.
    pub fn of_log(worker: usize, error: LogError) -> StartError {
        match error {
            LogError::Key(error) => StartError::Encryption {
                what: format!("the key ring is older than the log of worker {worker}: {error}"),
                remedy: "put the current keyring.json back; or run `polder data set-aside`, and the node is rebuilt from its peers if it has any",
            },
            error => StartError::Log { worker, error },
        }
    }
}
