//! The marker file `.polder-dev`: it claims a directory for `polder dev`, and records how the cluster in it was created.

use crate::admin::Failure;
use crate::cli::DevArgs;
use serde::{Deserialize, Serialize};
use std::collections::hash_map::RandomState;
use std::fs;
use std::hash::{BuildHasher, Hasher};
use std::path::Path;

pub const MARKER: &str = ".polder-dev";
/// Version of the marker's format.
const MARKER_FORMAT: u32 = 1;
/// The format of a secure cluster. A release without TLS refuses it, instead of starting the cluster unprotected.
const MARKER_FORMAT_SECURE: u32 = 2;
const NODES_DEFAULT: u8 = 3;
const BASE_PORT_DEFAULT: u16 = 6379;

/// How the cluster in a directory was created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    format: u32,
    pub cluster: String,
    pub nodes: u8,
    pub base_port: u16,
    #[serde(default = "shards_default")]
    pub shards: u16,
}

/// The number of shards if the marker has none.
fn shards_default() -> u16 {
    server::config::SHARDS_DEFAULT
}

impl Marker {
    /// The marker of a new cluster.
    pub fn create(args: &DevArgs) -> Marker {
        // Not a secret, only different from other clusters on this machine.
        let number = RandomState::new().build_hasher().finish() as u32;
        Marker {
            format: if args.secure { MARKER_FORMAT_SECURE } else { MARKER_FORMAT },
            cluster: format!("dev-{number:08x}"),
            nodes: args.nodes.unwrap_or(NODES_DEFAULT),
            base_port: args.base_port.unwrap_or(BASE_PORT_DEFAULT),
            shards: args.shards.unwrap_or_else(shards_default),
        }
    }

    /// Whether the cluster was started with `--secure`.
    pub fn is_secure(&self) -> bool {
        self.format == MARKER_FORMAT_SECURE
    }

    /// Checks the flags against the existing cluster. They may add nodes, but not change its ports or shards.
    pub fn agree(self, args: &DevArgs, shown: &str) -> Result<Marker, Failure> {
        let start_over = format!(
            "start over with --fresh (deletes the data in {shown}), or choose another directory with --data-dir"
        );
        if let Some(nodes) = args.nodes.filter(|n| *n < self.nodes) {
            let created = self.nodes;
            let what = format!("{shown} holds a cluster of {created} nodes, not {nodes}");
            let leave = "remove nodes from the running cluster with `polder node drain N` and `polder node remove N`";
            return Err(Failure::usage(format!("{what}\n    {leave}, or {start_over}")));
        }
        if let Some(base_port) = args.base_port.filter(|p| *p != self.base_port) {
            let created = self.base_port;
            let what = format!(
                "{shown} holds a cluster whose first port is {created}, not {base_port}; its nodes know each other by it"
            );
            return Err(Failure::usage(format!("{what}\n    leave --base-port out, or {start_over}")));
        }
        if let Some(shards) = args.shards.filter(|n| *n != self.shards) {
            let created = self.shards;
            let what = format!(
                "{shown} holds a cluster of {created} shards, not {shards}; `polder cluster split` adds shards"
            );
            return Err(Failure::usage(format!("{what}\n    leave --shards out, or {start_over}")));
        }
        // New nodes join the others by themselves.
        let format = if args.secure { MARKER_FORMAT_SECURE } else { self.format };
        Ok(Marker { format, nodes: args.nodes.unwrap_or(self.nodes), ..self })
    }
}

/// The marker in a directory, if it has one.
pub fn read_marker(dir: &Path, shown: &str) -> Result<Option<Marker>, Failure> {
    let text = match fs::read_to_string(dir.join(MARKER)) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Failure::failed(format!("{shown}: {MARKER} cannot be read: {error}"))),
    };
    match serde_json::from_str::<Marker>(&text) {
        Ok(marker) if matches!(marker.format, MARKER_FORMAT | MARKER_FORMAT_SECURE) => Ok(Some(marker)),
        _ => {
            let what = format!("{shown}: {MARKER} is damaged, or of another version of Polder");
            Err(Failure::usage(format!(
                "{what}\n    use --fresh to delete the data, or choose another directory with --data-dir"
            )))
        }
    }
}
