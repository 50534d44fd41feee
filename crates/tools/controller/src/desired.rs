//! What the chart's values ask for. Unknown fields are ignored, because the previous release's controller may read a later chart.

use api::ScalingPolicy;
use serde::{Deserialize, Serialize};

/// The key `desired.json` of the ConfigMap `NAME-controller`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Desired {
    /// Of these values and the nodes' pod template. The StatefulSet, the controller's pod and the status carry it too.
    pub checksum: String,
    /// The number of nodes; with autoscaling, the fewest.
    pub replicas: u32,
    /// The least replication factor of the built-in namespaces.
    pub replication_factor: u8,
    pub autoscaling: Option<ScalingPolicy>,
    /// Whether the cluster version may rise, which ends the chance to roll back.
    pub finalize: bool,
    pub backup: Option<Backup>,
    /// Whether Prometheus needs a token.
    pub metrics_token: bool,
    /// How long every pod must have been ready before the next one is restarted.
    pub min_ready_seconds: u64,
    /// How long a pod may be unready before the controller calls itself blocked.
    pub ready_timeout_seconds: u64,
    /// How long no machine may be able to mount a volume before it counts as lost; 0 for never.
    pub replace_volume_after_seconds: u64,
    /// The names in the nodes' certificate, if the controller issues the certificates.
    pub certificate_hosts: Option<Vec<String>>,
    /// The Secret with root's client certificate.
    pub client_secret: String,
    /// Whether the controller generates root's password.
    pub generate_password: bool,
}

/// A backup schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    pub destination: String,
    pub full_every_seconds: u64,
    pub keep_seconds: u64,
    pub namespaces: Vec<String>,
    /// Where the subject keys are kept. By default, the place that was named last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject_keys: Option<String>,
}
