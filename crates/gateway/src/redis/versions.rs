//! Commands that need a cluster version.

use cluster::{ClusterVersion, Feature};
use command::{Command, Reply, SHORT_NAME_BYTES, Spec};

/// Refuses a command while a node may run a release without it. Such a node closes the peer link on which it receives
/// a command that it cannot parse.
pub(crate) fn check(spec: &Spec, version: ClusterVersion) -> Result<(), Reply> {
    if version.0 >= spec.cluster_version { Ok(()) } else { Err(refusal(&spec.display_name(), spec.cluster_version)) }
}

/// Refuses `name` unless the cluster version allows the feature that it needs.
pub(crate) fn require(name: &str, needed: Feature, version: ClusterVersion) -> Result<(), Reply> {
    if version.allows(needed) { Ok(()) } else { Err(refusal(name, needed as u32)) }
}

fn refusal(name: &str, needed: u32) -> Reply {
    let text = format!("ERR {name} needs cluster version {needed}; `polder cluster upgrade` says how to get there");
    Reply::Error(text.into())
}

/// Refuses long keys while a node may run a release that cannot parse a command with one.
pub(crate) fn check_keys(command: &Command, version: ClusterVersion) -> Result<(), Reply> {
    if version.allows(Feature::LargeValues) { Ok(()) } else { command.check_keys(SHORT_NAME_BYTES) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cluster version of each release, and its commands, one a line.
    const RELEASES: [(ClusterVersion, &str); 3] = [
        (ClusterVersion(9), include_str!("../../../../tests/release/c818b2e/interface/redis-commands.txt")),
        (ClusterVersion(24), include_str!("../../../../tests/release/291a39f8/interface/redis-commands.txt")),
        (ClusterVersion(25), include_str!("../../../../tests/release/e420d3f3/interface/redis-commands.txt")),
    ];

    #[test]
    fn a_command_on_keys_waits_for_the_upgrade_exactly_if_a_release_lacks_it() {
        for spec in command::specs().iter().filter(|spec| spec.served && spec.has_keys()) {
            for (version, commands) in RELEASES {
                let is_released = commands.lines().any(|line| line.split(' ').next() == Some(spec.name));
                assert_eq!(check(spec, version).is_ok(), is_released, "{} at {version:?}", spec.name);
            }
            assert_eq!(check(spec, ClusterVersion::LATEST), Ok(()));
        }
    }

    #[test]
    fn a_command_is_served_from_the_version_that_its_row_names() {
        let spec = command::specs().iter().find(|spec| spec.name == "delex").expect("DELEX is in the table");
        let needed = Feature::ConditionalCommands as u32;
        assert_eq!(check(spec, ClusterVersion(needed - 1)), Err(refusal(&spec.display_name(), needed)));
        assert_eq!(check(spec, ClusterVersion(needed)), Ok(()));
    }
}
