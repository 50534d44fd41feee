//! The zone and region of a pod, from the labels of its Kubernetes node.

use crate::kubernetes::{Kind, Kubernetes, text};
use crate::{Error, Result};
use serde::{Deserialize, Serialize};
use std::path::Path;
use tls::issue::{Existing, write_file};

/// Which labels to read.
#[derive(Clone, Debug)]
pub struct TopologyLabels {
    /// The label with the zone.
    pub zone: String,
    /// The label with the region.
    pub region: String,
}

/// Where a machine is. A field is empty if the machine lacks the label.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topology {
    /// Its zone.
    pub zone: String,
    /// Its region.
    pub region: String,
}

impl Topology {
    /// Asks the API server, and keeps the answer in the file `cache`. While the API server is away, returns the last answer with the error.
    ///
    /// # Errors
    /// There is neither an answer nor an earlier one, or the file cannot be written.
    pub fn of(machine: &str, labels: &TopologyLabels, cache: &Path) -> Result<(Topology, Option<Error>)> {
        let cached = std::fs::read(cache).ok().and_then(|json| serde_json::from_slice::<Topology>(&json).ok());
        let node = match Kubernetes::connect("").and_then(|kubernetes| kubernetes.require(Kind::Node, machine)) {
            Ok(node) => node,
            Err(error) => return if let Some(cached) = cached { Ok((cached, Some(error))) } else { Err(error) },
        };
        let label = |name: &str| text(&node["metadata"]["labels"][name], "").to_ascii_lowercase();
        let topology = Topology { zone: label(&labels.zone), region: label(&labels.region) };
        if cached.as_ref() != Some(&topology) {
            let json = serde_json::to_string(&topology).expect("strings have a JSON form");
            let written = write_file(cache, &json, 0o644, Existing::Replace);
            written.map_err(|error| Error::Failed(format!("cannot write {error}")))?;
        }
        Ok((topology, None))
    }
}
