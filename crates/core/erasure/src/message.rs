//! What the job sends to the leaders of shards and to nodes. All of it is JSON, and so are the answers.

use crate::{Coverage, Stage};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A message to the leader of a shard. It has no `Debug`, because it may hold names and a private key.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Message {
    /// To the system shard.
    Ledger(Command),
    /// To any shard: advances its settling, and is answered with the next [`Settling`].
    Settle(Settling),
    /// To a shard with clients' data: answered with a [`privacy::Answer`].
    Subject(privacy::Request),
}

impl Message {
    /// The bytes between nodes.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode(self)
    }
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("numbers, strings and lists have a JSON form").into()
}

/// A read or a change of the ledger.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Answered with the key of pseudonyms. The offered one is stored if the cluster has none yet.
    PseudonymKey([u8; 32]),
    /// Begins an erasure of each subject. Answered with their [`crate::Erasure`]s.
    Request(Vec<Subject>),
    /// Answered with erasures, the oldest first.
    List {
        /// Only those of this subject.
        pseudonym: Option<String>,
        /// Only those with a higher number.
        after: u64,
        /// How many at most.
        limit: usize,
    },
    /// Answered with the time of each pseudonym's last erasure, if it had one. The empty pseudonym stands for all.
    ErasedAt(Vec<String>),
    /// Answered with all [`Queued`] erasures of a stage.
    Queue(Stage),
    /// Records what a stage waits for.
    Waiting(Stage, Vec<String>),
    /// The subject's keys are deleted.
    Deleted {
        /// The erasure.
        id: u64,
        /// How many they were.
        count: u64,
        /// The namespaces that had some.
        #[serde(default)]
        found_in: BTreeSet<String>,
        /// By which rules they were found.
        coverage: Coverage,
        /// The newest restored shard before the deletion began.
        last_restored: Option<u32>,
    },
    /// The subjects are unreadable in backups. An erasure begins again if a restore came after its deletion.
    Shredded {
        /// The erasures.
        ids: Vec<u64>,
        /// Which backups.
        coverage: Coverage,
        /// The newest restored shard after the shredding ended.
        last_restored: Option<u32>,
    },
    /// Stores the offered pass unless one is in progress. Answered with the pass in progress, if there is one.
    Pass(Option<Pass>),
    /// A pass is complete. Certifies some of its erasures and is answered with them; with none when all are certified.
    Certify {
        /// The number of the pass.
        pass: u64,
        /// The nodes that have purged.
        nodes: Vec<u64>,
        /// A private key and the cluster's name, which are used if the cluster has no key yet.
        signer: ([u8; 32], String),
    },
}

/// A data subject.
#[derive(Clone, Serialize, Deserialize)]
pub struct Subject {
    /// As it stands in keys.
    pub name: String,
    /// Its keyed pseudonym.
    pub pseudonym: String,
    /// The namespace to which the erasure is limited. Needs cluster version 25.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
}

impl Subject {
    /// Those of the targets that its erasure concerns.
    #[must_use]
    pub fn targets(&self, all: &[privacy::Target]) -> Vec<privacy::Target> {
        all.iter()
            .filter(|target| self.namespace.as_ref().is_none_or(|own| *own == target.namespace))
            .cloned()
            .collect()
    }
}

/// What [`Command::ErasedAt`] takes for the erasures of a pseudonym that were limited to a namespace.
#[must_use]
pub fn scoped_pseudonym(pseudonym: &str, namespace: &str) -> String {
    format!("{pseudonym}/{namespace}")
}

/// An erasure that is not certified yet.
#[derive(Serialize, Deserialize)]
pub struct Queued {
    /// Its number.
    pub id: u64,
    /// `None` in the stage `Purging`.
    pub subject: Option<Subject>,
}

/// A shard's progress in deleting what it keeps of deleted keys. The job passes each answer back, so leaders keep no state for it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Settling {
    /// The term of the leader that was asked, and its monotonic time when it was first asked.
    pub since: Option<(u64, u64)>,
    /// The revision up to which history was compacted at the first message.
    pub compacted: Option<i64>,
    /// No stored reply from before the first message holds data.
    pub replies_gone: bool,
    /// The records of deleted collections and of compacted history are gone.
    pub garbage_gone: bool,
    /// A log index at which both hold.
    pub index: Option<u64>,
    /// All running backups have archived the log up to that index.
    pub archived: bool,
}

/// One purge of all nodes, shared by many erasures.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Pass {
    /// Random, and not 0.
    pub number: u64,
    /// The erasures that it has yet to certify.
    pub ids: Vec<u64>,
    /// A version of the cluster map that has exactly the shards of `marks`.
    pub map_version: u64,
    /// For each shard, a log index from which on its state holds nothing of the subjects.
    pub marks: BTreeMap<u32, u64>,
}

/// The steps of a purge. All nodes complete one before any begins the next.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Apply every shard's log up to its mark. Then truncation forces no snapshot.
    CatchUp,
    /// Flush, and truncate the logs past the marks. Then no node can send erased data to one that has rewritten its files.
    Truncate,
    /// Replace the files that may still hold erased bytes.
    Rewrite,
}

/// Asks a node to work towards a step of a pass.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PurgeRequest {
    /// The pass, without its erasures.
    pub pass: Pass,
    /// The step.
    pub step: Step,
}

/// A node's answer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PurgeReport {
    /// It has completed the step.
    Done,
    /// What it has yet to do, as a phrase that follows "node 1 to".
    Pending(String),
}
