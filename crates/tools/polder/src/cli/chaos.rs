//! The arguments of `polder chaos`.

use super::connection::ConnectionArgs;
use super::values::{HttpAddress, path, seconds};
use clap::{ArgGroup, Args};
use server::config::Address;
use std::path::PathBuf;
use std::time::Duration;

/// Histories are kept in memory until they are checked.
const RUN_MAX: Duration = Duration::from_mins(30);
/// Shorter faults cannot be observed.
const DURATION_MIN: Duration = Duration::from_millis(100);
const ETCD_PORT: u16 = 2379;

const FAULTS: &str = "Faults";
const KUBERNETES: &str = "With --kubernetes";
const COMPARISON: &str = "Other systems";

const EXAMPLES: &str = "Examples:
  polder chaos --local --duration 1m --html report.html
  polder chaos --local --available
  polder chaos --profile dev --compose polder
  polder chaos --profile staging --kubernetes polder --kube-namespace shop
  polder chaos --profile staging --commands faults.toml
  polder chaos --redis redis1.example:6379 --commands faults.toml

Exit codes: 0 passed · 10 failed · 11 undecided · 130 interrupted · 1 nothing was tested, or something was left behind · 2 mistake in the command line";

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("driver").required(true)), after_help = EXAMPLES)]
pub struct ChaosArgs {
    /// How long the clients run, up to 30m; longer only to finish a fault, or to run each planned kind once
    #[arg(long = "duration", alias = "seconds", value_name = "DURATION", default_value = "1m", value_parser = chaos_duration)]
    pub seconds: Duration,
    /// Only these workloads: register, counter, set, append, queue, bank, lock, expiry, transactions, coordination (etcd's API and watches),
    /// zookeeper (a lock, if the cluster has that port)
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = workload)]
    pub workloads: Vec<String>,
    /// Clients of each workload
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=16))]
    pub clients: u32,
    /// Determines the plan and the clients' requests [default: random]
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,
    /// Do not ask before injecting faults
    #[arg(long, short = 'y')]
    pub yes: bool,
    /// Check the cluster's health, print the plan, and stop
    #[arg(long)]
    pub dry_run: bool,
    /// Print the report as JSON
    #[arg(long)]
    pub json: bool,
    /// Also write the report, with a timeline, as one HTML file
    #[arg(long, value_name = "FILE", value_parser = path())]
    pub html: Option<PathBuf>,

    /// Start a temporary cluster on this machine, and kill, pause and partition its nodes
    #[arg(long, group = "driver", help_heading = FAULTS)]
    #[arg(conflicts_with_all = ["redis", "etcd", "addresses", "http", "profile"])]
    pub local: bool,
    /// With --local: test available namespaces in three regions, which are cut apart and restarted; takes 3 or 9 nodes
    #[arg(long, help_heading = FAULTS, conflicts_with_all = ["workloads", "faults"])]
    pub available: bool,
    /// With --local: how many nodes [default: 3]
    #[arg(long, value_name = "N", help_heading = FAULTS, value_parser = clap::value_parser!(u8).range(3..=9))]
    pub nodes: Option<u8>,
    /// With --local: the polder binary that the nodes run [default: this one]
    #[arg(long, value_name = "FILE", help_heading = FAULTS, value_parser = path())]
    pub binary: Option<PathBuf>,
    /// Kill, restart, pause and disconnect the nodes' containers in this Docker Compose project
    #[arg(long, value_name = "PROJECT", group = "driver", help_heading = FAULTS, value_parser = nonempty)]
    #[arg(conflicts_with_all = ["redis", "etcd"])]
    pub compose: Option<String>,
    /// The same for these Docker containers, separated by commas
    #[arg(long, value_name = "CONTAINER", group = "driver", help_heading = FAULTS, value_parser = nonempty)]
    #[arg(value_delimiter = ',', conflicts_with_all = ["redis", "etcd"])]
    pub docker: Vec<String>,
    /// Delete and evict the nodes' pods of this Helm release, or those that match this label selector
    #[arg(long, value_name = "RELEASE", group = "driver", help_heading = FAULTS, value_parser = nonempty)]
    #[arg(conflicts_with_all = ["redis", "etcd"])]
    pub kubernetes: Option<String>,
    /// Inject and undo faults with the shell commands in this TOML file
    #[arg(long, value_name = "FILE", group = "driver", help_heading = FAULTS, value_parser = path())]
    pub commands: Option<PathBuf>,
    /// Only these faults [default: all]
    #[arg(long, value_name = "NAME", value_delimiter = ',', help_heading = FAULTS, value_parser = name)]
    pub faults: Vec<String>,
    /// How long each fault lasts [default: 3s to 5s]
    #[arg(long = "fault-duration", alias = "fault-seconds", value_name = "DURATION", help_heading = FAULTS, value_parser = chaos_duration)]
    pub fault_seconds: Option<Duration>,
    /// Stop if the cluster is not healthy this long after a fault was undone
    #[arg(long, value_name = "DURATION", default_value = "2m", help_heading = FAULTS, value_parser = chaos_duration)]
    pub recovery_timeout: Duration,

    /// The kubeconfig context [default: the current one]
    #[arg(long, value_name = "NAME", help_heading = KUBERNETES, value_parser = nonempty)]
    pub kube_context: Option<String>,
    /// The Kubernetes namespace [default: the context's]
    #[arg(long, value_name = "NAME", help_heading = KUBERNETES, value_parser = nonempty)]
    pub kube_namespace: Option<String>,
    /// Dial the pods' own addresses, instead of going through kubectl port-forward
    #[arg(long, help_heading = KUBERNETES)]
    pub direct: bool,
    /// Also partition pods, from ephemeral containers of this image; it needs sh and ip, as busybox has
    #[arg(long, value_name = "IMAGE", help_heading = KUBERNETES, value_parser = nonempty)]
    pub debug_image: Option<String>,

    /// Test this Redis, Valkey or Redis Cluster: host:port, or redis[s]://[user:password@]host[:port]
    #[allow(rustdoc::broken_intra_doc_links)] // The brackets are help text.
    #[arg(long, value_name = "ADDR", conflicts_with_all = ["etcd", "http", "profile"], help_heading = COMPARISON)]
    pub redis: Option<String>,
    /// Test this etcd: the client addresses of all members, separated by commas, with https:// for TLS
    #[arg(long, value_name = "ADDR", value_delimiter = ',', value_parser = etcd_address, help_heading = COMPARISON)]
    #[arg(conflicts_with_all = ["http", "profile"])]
    pub etcd: Vec<HttpAddress>,

    /// Dial TO where a node announces FROM; both are HOST, or both HOST:PORT (may be repeated)
    #[arg(long = "address", value_name = "FROM=TO", value_delimiter = ',', value_parser = replacement)]
    #[arg(help_heading = "Connection")]
    pub addresses: Vec<(String, String)>,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// The duration of a run, a fault or a timeout. A bare number is seconds.
pub fn chaos_duration(text: &str) -> Result<Duration, String> {
    let duration = seconds(text)?;
    if (DURATION_MIN..=RUN_MAX).contains(&duration) { Ok(duration) } else { Err("write 100ms to 30m".to_owned()) }
}

fn name(text: &str) -> Result<String, String> {
    Ok(text.trim().to_owned())
}

/// An unset shell variable must not fall back to a default context or namespace.
fn nonempty(text: &str) -> Result<String, String> {
    if text.trim().is_empty() { Err("it is empty".to_owned()) } else { name(text) }
}

fn workload(text: &str) -> Result<String, String> {
    let text = text.trim().to_lowercase();
    let name = match text.as_str() {
        "transactions" => "bank",
        "locks" => "lock",
        "watches" => "coordination",
        other => other,
    };
    let known = chaos::WORKLOADS.contains(&name).then(|| name.to_owned());
    known.ok_or_else(|| format!("choose from {}", chaos::WORKLOADS.join(", ")))
}

fn etcd_address(text: &str) -> Result<HttpAddress, String> {
    let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
    let address =
        Address::parse(rest).map_err(|why| format!("it {why}; write host:port, such as 127.0.0.1:{ETCD_PORT}"))?;
    Ok(HttpAddress { address: address.with_default_port(ETCD_PORT), ..HttpAddress::parse(text)? })
}

fn replacement(text: &str) -> Result<(String, String), String> {
    let hint = "write HOST=HOST or HOST:PORT=HOST:PORT, such as db1:6379=127.0.0.1:16379";
    let (from, to) = text.split_once('=').map(|(from, to)| (from.trim(), to.trim())).ok_or(hint)?;
    let parse = |text| Address::parse(text).map_err(|why| format!("{text:?} {why}; {hint}"));
    let (announced, dialled) = (parse(from)?, parse(to)?);
    match (announced.port, dialled.port) {
        (Some(from), Some(to)) => Ok((announced.with_default_port(from), dialled.with_default_port(to))),
        (None, None) => Ok((from.to_owned(), to.to_owned())),
        _ => Err(hint.to_owned()),
    }
}
