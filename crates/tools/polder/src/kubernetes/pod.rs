//! The entry points of pods: the settings that differ from pod to pod.

use crate::admin::Failure;
use crate::cli::{PodGatewayArgs, PodNodeArgs, StartArgs};
use crate::start;
use controller::{Release, Topology, TopologyLabels};
use server::config::Sources;
use std::process::ExitCode;

/// Within the volume, whose root may hold `lost+found` and belongs to another user.
const DATA_DIRECTORY: &str = "data";
/// The last zone and region that the API server reported, beside the data.
const TOPOLOGY_FILE: &str = "topology.json";

type Settings = Vec<(String, String)>;

/// Runs the node of a StatefulSet's pod.
pub fn node(args: &PodNodeArgs) -> Result<ExitCode, Failure> {
    let release = args.release.release();
    let not_a_member =
        || Failure::usage(format!("--pod: {} is not a pod of the StatefulSet {}", args.pod, release.name));
    let ordinal = release.ordinal(&args.pod).ok_or_else(not_a_member)?;
    let read = |key: &str| {
        let path = args.bootstrap.join(key);
        std::fs::read_to_string(&path).map_err(|error| Failure::usage(format!("{}: {error}", path.display())))
    };
    let initial =
        read("members")?.trim().parse().map_err(|_| Failure::usage("--bootstrap: `members` is not a number"))?;
    let mut settings = membership(&release, ordinal, initial, read("done")?.trim() == "true");
    settings.push(("data_dir".to_owned(), args.volume.join(DATA_DIRECTORY).display().to_string()));
    if let Some(machine) = &args.machine {
        let labels = TopologyLabels { zone: args.zone_label.clone(), region: args.region_label.clone() };
        let (Topology { zone, region }, error) = Topology::of(machine, &labels, &args.volume.join(TOPOLOGY_FILE))
            .map_err(|error| Failure::failed(format!("the zone of {machine} is unknown: {error}")))?;
        if let Some(error) = error {
            eprintln!("warning: using the zone and region of the last start: {error}");
        }
        settings.extend([("zone".to_owned(), zone), ("region".to_owned(), region)]);
    }
    Ok(serve(&args.start, settings))
}

/// Runs the gateway of a Deployment's pod.
pub fn gateway(args: &PodGatewayArgs) -> ExitCode {
    let release = args.release.release();
    let settings = [
        ("role", "gateway".to_owned()),
        ("advertise_host", release.host_of_address(args.ip)),
        ("join.address", release.join_address()),
    ];
    serve(&args.start, settings.map(|(key, value)| (key.to_owned(), value)).into())
}

/// The node's ID and peers. With a join address, a node never bootstraps a cluster.
fn membership(release: &Release, ordinal: u32, initial: u32, is_bootstrapped: bool) -> Settings {
    let peers = (0..initial).chain((ordinal >= initial).then_some(ordinal));
    let mut settings: Settings =
        peers.map(|peer| (format!("peers.{}.host", Release::node_id(peer)), release.host(peer))).collect();
    settings.push(("node".to_owned(), Release::node_id(ordinal).to_string()));
    if is_bootstrapped || ordinal >= initial {
        settings.push(("join.address".to_owned(), release.join_address()));
    }
    settings
}

fn serve(args: &StartArgs, mut overrides: Settings) -> ExitCode {
    overrides.extend(args.config.overrides.iter().cloned());
    // The chart's values and Secrets are the desired state, also while pods with earlier ones still run.
    let assumed = ["join.inherit", "tls.renew"].map(|key| (key, "false".to_owned())).into();
    start::run_from(Sources { file: args.config.config.clone(), overrides, assumed, ..Sources::default() }, args)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(ordinal: u32, is_bootstrapped: bool) -> server::config::Config {
        let release = Release { name: "db".into(), namespace: "shop".into(), domain: "cluster.local".into() };
        let mut overrides = membership(&release, ordinal, 3, is_bootstrapped);
        overrides
            .extend([("listen.peer", "0.0.0.0:8379"), ("protected_mode", "false")].map(|(k, v)| (k.into(), v.into())));
        let config = server::config::load(&Sources { overrides, ..Sources::default() }).unwrap();
        assert_eq!(release.ordinal_of_member(config.node.0, &config.advertise.peer), Some(ordinal));
        config
    }

    #[test]
    fn only_initial_members_bootstrap_and_only_once() {
        assert_eq!(config(2, false).join.address, None);
        assert!(config(2, true).join.address.is_some());
        let later = config(4, false);
        assert!(later.join.address.is_some());
        assert_eq!(Vec::from_iter(later.peers.into_keys()), [1, 2, 3, 5]);
    }
}
