//! The command line of `polder kubernetes`. The chart's templates write it.

use super::values::{duration, path};
use super::{ConnectionArgs, StartArgs};
use clap::{Args, Subcommand};
use controller::Release;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Subcommand, Debug)]
pub enum KubernetesCommand {
    /// Run the node of a StatefulSet's pod; its ID and peers follow from the pod's name
    Node(PodNodeArgs),
    /// Run the gateway of a Deployment's pod
    Gateway(PodGatewayArgs),
    /// Scale, repair and upgrade the cluster of a Helm release
    Controller(ControllerArgs),
    /// Check that every node has caught up, and reads a key that was written through another one
    Test(SmokeTestArgs),
}

#[derive(Args, Debug)]
pub struct ReleaseArgs {
    /// The name of the release's StatefulSet
    #[arg(long, value_name = "NAME")]
    name: String,
    /// Its Kubernetes namespace
    #[arg(long, value_name = "NAME")]
    namespace: String,
    /// The DNS domain of the Kubernetes cluster
    #[arg(long, value_name = "DOMAIN", default_value = "cluster.local")]
    domain: String,
}

impl ReleaseArgs {
    pub fn release(&self) -> Release {
        Release { name: self.name.clone(), namespace: self.namespace.clone(), domain: self.domain.clone() }
    }
}

#[derive(Args, Debug)]
pub struct PodNodeArgs {
    #[command(flatten)]
    pub release: ReleaseArgs,
    /// The name of this pod
    #[arg(long, value_name = "NAME")]
    pub pod: String,
    /// Where its volume is mounted
    #[arg(long, value_name = "DIR", value_parser = path())]
    pub volume: PathBuf,
    /// Where the controller's ConfigMap NAME-bootstrap is mounted
    #[arg(long, value_name = "DIR", value_parser = path())]
    pub bootstrap: PathBuf,
    /// The Kubernetes node whose labels say the zone and the region [default: they are not set]
    #[arg(long, value_name = "NAME")]
    pub machine: Option<String>,
    /// The label with the zone
    #[arg(long, value_name = "LABEL", default_value = "topology.kubernetes.io/zone")]
    pub zone_label: String,
    /// The label with the region
    #[arg(long, value_name = "LABEL", default_value = "topology.kubernetes.io/region")]
    pub region_label: String,
    #[command(flatten)]
    pub start: StartArgs,
}

#[derive(Args, Debug)]
pub struct PodGatewayArgs {
    #[command(flatten)]
    pub release: ReleaseArgs,
    /// The IP address of this pod
    #[arg(long, value_name = "IP")]
    pub ip: IpAddr,
    #[command(flatten)]
    pub start: StartArgs,
}

#[derive(Args, Debug)]
pub struct ControllerArgs {
    #[command(flatten)]
    pub release: ReleaseArgs,
    /// The name of this pod
    #[arg(long, value_name = "NAME")]
    pub pod: String,
    /// The checksum of the values that this pod was rendered from
    #[arg(long, value_name = "TEXT")]
    pub checksum: String,
    /// The port that opens once the cluster has reached those values
    #[arg(long, value_name = "PORT", default_value_t = 8080)]
    pub ready_port: u16,
    /// A private folder for root's client certificate
    #[arg(long, value_name = "DIR", value_parser = path())]
    pub scratch: PathBuf,
}

#[derive(Args, Debug)]
pub struct SmokeTestArgs {
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// How long to wait for a healthy cluster
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "2m")]
    pub timeout: Duration,
}
