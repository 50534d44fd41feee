//! The marker file `.polder-dev`: it claims a directory for `polder dev`, and records how the cluster in it was created.

use crate::admin::Failure;
use crate::cli::{DEV_NODES_MAX, DevArgs};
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
    /// The nodes get them in turn.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<String>,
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
            nodes: args.nodes.unwrap_or(NODES_DEFAULT.max(args.regions.len() as u8)),
            regions: args.regions.clone(),
            base_port: args.base_port.unwrap_or(BASE_PORT_DEFAULT),
            shards: args.shards.unwrap_or_else(shards_default),
        }
    }

    /// Whether the cluster was started with `--secure`.
    pub fn is_secure(&self) -> bool {
        self.format == MARKER_FORMAT_SECURE
    }

    /// Whether peer traffic goes through proxies.
    pub fn has_proxies(&self) -> bool {
        self.regions.len() > 1
    }

    /// Checks the flags against the existing cluster. They may add nodes, but not change its ports, shards or regions.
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
        if !args.regions.is_empty() && args.regions != self.regions {
            let created = if self.regions.is_empty() {
                "no regions".to_owned()
            } else {
                format!("the regions {}", self.regions.join(","))
            };
            let what = format!("{shown} holds a cluster with {created}, not {}", args.regions.join(","));
            return Err(Failure::usage(format!("{what}\n    leave --regions out, or {start_over}")));
        }
        // New nodes join the others by themselves.
        let format = if args.secure { MARKER_FORMAT_SECURE } else { self.format };
        Ok(Marker { format, nodes: args.nodes.unwrap_or(self.nodes), ..self })
    }
}

/// Checks that the regions differ, and that each gets a node.
pub fn check_regions(args: &DevArgs) -> Result<(), Failure> {
    let (regions, count) = (&args.regions, args.regions.len());
    if let Some(index) = (0..count).find(|i| regions[..*i].contains(&regions[*i])) {
        return Err(Failure::usage(format!(
            "--regions names {} twice; for more nodes in each, use --nodes",
            regions[index]
        )));
    }
    let limit = match args.nodes {
        _ if count > DEV_NODES_MAX.into() => format!("a development cluster has {DEV_NODES_MAX} at most"),
        Some(nodes) if count > nodes.into() => format!("--nodes is {nodes}"),
        _ => return Ok(()),
    };
    Err(Failure::usage(format!("{count} regions need {count} nodes, but {limit}")))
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
