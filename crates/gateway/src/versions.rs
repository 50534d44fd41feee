//! Commands that need a cluster version.

use cluster::{Feature, Level};
use command::{Command, Reply, SHORT_NAME_BYTES, Spec};

/// Refuses a command while a node may run a release without it. Such a node closes the peer link on which it receives
/// a command that it cannot parse.
pub(crate) fn check(spec: &Spec, version: Level) -> Result<(), Reply> {
    let needed = Feature::ConditionalCommands;
    if !spec.needs_upgrade || version.allows(needed) { Ok(()) } else { require(&spec.display_name(), needed, version) }
}

/// Refuses `name` unless the cluster version allows the feature that it needs.
pub(crate) fn require(name: &str, needed: Feature, version: Level) -> Result<(), Reply> {
    if version.allows(needed) {
        return Ok(());
    }
    let needed = needed as u32;
    Err(Reply::Error(
        format!("ERR {name} needs cluster version {needed}; `polder cluster upgrade` says how to get there").into(),
    ))
}

/// Refuses long keys while a node may run a release that cannot parse a command with one.
pub(crate) fn check_keys(command: &Command, version: Level) -> Result<(), Reply> {
    if version.allows(Feature::LargeValues) { Ok(()) } else { command.check_keys(SHORT_NAME_BYTES) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The commands of the release c818b2e, one a line.
    const RELEASED: &str = include_str!("../../../tests/release/c818b2e/interface/redis-commands.txt");

    #[test]
    fn a_command_on_keys_waits_for_the_upgrade_exactly_if_the_last_release_lacks_it() {
        for spec in command::specs().iter().filter(|spec| spec.served && spec.has_keys()) {
            let is_released = RELEASED.lines().any(|line| line.split(' ').next() == Some(spec.name));
            assert_eq!(check(spec, Level(9)).is_ok(), is_released, "{}", spec.name);
            assert_eq!(check(spec, Level::LATEST), Ok(()));
        }
    }
}
