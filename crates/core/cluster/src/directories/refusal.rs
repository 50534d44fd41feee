//! Why a data directory is refused: which copy is newer, how that is known, and a remedy that destroys nothing.

use std::collections::BTreeSet;
use std::fmt;
use stdx::{WallMs, escape, show_time};

/// Why a data directory must not take part. `ours` and `theirs` say when it and the other copy last voted; 0 is unknown.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outdated {
    /// It is an old copy.
    Copy {
        /// Its node.
        node: u64,
        /// The peer that has seen the original.
        witness: u64,
        /// See the type.
        ours: WallMs,
        /// See the type.
        theirs: WallMs,
        /// The namespaces with shards that no up-to-date node has.
        only_here: Vec<String>,
    },
    /// An earlier copy of it was accepted as a rollback, and has gone on.
    RolledBack {
        /// Its node.
        node: u64,
        /// The peer that has seen that copy.
        witness: u64,
        /// The namespaces with shards that no up-to-date node has.
        only_here: Vec<String>,
    },
    /// A rollback would take the system shard behind the cluster map that other nodes have.
    LaterMap {
        /// Its node.
        node: u64,
        /// The peer with a later map.
        witness: u64,
    },
    /// Another directory was rebuilt in its place.
    Replaced {
        /// Its node.
        node: u64,
        /// The peer that knows the replacement.
        witness: u64,
        /// See the type.
        ours: WallMs,
        /// See the type.
        theirs: WallMs,
    },
    /// It and some peers have each gone on without the other.
    Fork {
        /// Its node.
        node: u64,
        /// The peers of the other history.
        others: BTreeSet<u64>,
        /// See the type.
        ours: WallMs,
        /// See the type.
        theirs: WallMs,
    },
}

impl Outdated {
    /// Whether the cluster's history has every acknowledged write of this directory.
    #[must_use]
    pub fn is_redundant(&self) -> bool {
        match self {
            Outdated::Copy { only_here, .. } => only_here.is_empty(),
            Outdated::Replaced { .. } => true,
            Outdated::RolledBack { .. } | Outdated::LaterMap { .. } | Outdated::Fork { .. } => false,
        }
    }
}

const SET_ASIDE: &str = "run `polder data set-aside` and start it again: it is rebuilt from its peers, \
                         which need a majority without it";

fn time(at: WallMs) -> String {
    if at.0 == 0 { "an unknown time".to_owned() } else { show_time(at) }
}

fn listed(names: &[String]) -> String {
    names.iter().map(|name| escape(name).to_string()).collect::<Vec<_>>().join(", ")
}

impl fmt::Display for Outdated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outdated::Copy { node, witness, ours, theirs, only_here } => {
                let (ours, theirs) = (time(*ours), time(*theirs));
                writeln!(
                    f,
                    "node {node} has run since this copy of its data_dir was made, and the copy may lack acknowledged writes"
                )?;
                writeln!(
                    f,
                    "    the original is newer: n{witness} saw it vote until {theirs}, and this copy ends at {ours}"
                )?;
                write!(f, "    start the node with the original; if that is lost, ")?;
                if only_here.is_empty() {
                    return write!(f, "{SET_ASIDE}");
                }
                let names = listed(only_here);
                write!(
                    f,
                    "start it once with `--set join.accept_rollback=true`. No up-to-date node has its shards of {names}: they \
                     go back to this copy, and their later writes are lost"
                )
            }
            Outdated::RolledBack { node, witness, only_here } => write!(
                f,
                "node {node} was rolled back to an earlier copy of this data_dir, as n{witness} has seen\n    \
                 neither is newer: each may have writes to {} that the other lacks\n    \
                 start the node with that copy; or start this one once with `--set join.accept_rollback=true`, and the \
                 copy's writes are lost instead",
                listed(only_here)
            ),
            Outdated::LaterMap { node, witness } => write!(
                f,
                "node {node} cannot be rolled back to this copy: no up-to-date node has the system shard, and n{witness} has a \
                 later cluster map\n    \
                 start the node with the original; if that is lost, make a new cluster with `polder data clone`, or from a backup"
            ),
            Outdated::Replaced { node, witness, ours, theirs } => {
                let (ours, theirs) = (time(*ours), time(*theirs));
                writeln!(f, "node {node} has since run with another data_dir, which was rebuilt from its peers")?;
                writeln!(
                    f,
                    "    that one is newer: n{witness} knows that it voted until {theirs}, and this one ends at {ours}"
                )?;
                write!(f, "    start the node with that one; or, to go on with this disk, {SET_ASIDE}")
            }
            Outdated::Fork { node, others, ours, theirs } => {
                let (ours, theirs) = (time(*ours), time(*theirs));
                let others = others.iter().map(|node| format!("n{node}")).collect::<Vec<_>>().join(", ");
                writeln!(
                    f,
                    "the cluster's history has forked, because an old copy of a data_dir has been part of a majority"
                )?;
                writeln!(
                    f,
                    "    neither side is newer: node {node} voted until {ours} and {others} until {theirs}, each in a history \
                     that the other lacks"
                )?;
                writeln!(
                    f,
                    "    choose a side; the writes that only the other side has acknowledged are lost, but stay in what you set aside"
                )?;
                writeln!(
                    f,
                    "    to keep this side: stop {others}, and give each its data_dir of this side, or run `polder data set-aside` there"
                )?;
                writeln!(
                    f,
                    "    to keep the side of {others}: do the same for this node, and for the others of its side"
                )?;
                write!(
                    f,
                    "    first read `Forked history` in the manual if a node has the only replica of a shard, or \
                     the side that you keep has no majority"
                )
            }
        }
    }
}
