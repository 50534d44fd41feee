//! Parameters that were set for all nodes. The last writer wins for each parameter. Every node repeats all updates that
//! it knows whenever a link comes up, so they last until all nodes are down at once.

use super::kind::Kind;
use super::table::PARAMETERS;
use super::{Parameter, SHARED, Settings};
use cluster::SettingUpdate;
use std::collections::BTreeMap;
use stdx::{NodeId, WallMs};

/// The parameter of this name, if nodes share it this way. A fixed value, such as `port`, may differ between nodes.
fn shareable(name: &str) -> Option<&'static Parameter> {
    let is_shareable = |p: &&Parameter| !matches!(p.kind, Kind::Fixed | Kind::Immutable) && !SHARED.contains(&p.name);
    PARAMETERS.iter().find(|p| p.name == name).filter(is_shareable)
}

impl Settings {
    /// Makes values that were set on this node the latest ones. Returns the updates for the other nodes.
    pub(crate) fn share(&self, values: Vec<(&'static str, String)>, node: NodeId, wall: WallMs) -> Vec<SettingUpdate> {
        let mut known = self.updates.lock();
        let update = |(name, value): (&str, String)| {
            let stamp = known.get(name).map_or(0, |old| old.stamp.saturating_add(1)).max(wall.0);
            SettingUpdate { name: name.to_owned(), value, stamp, node }
        };
        let updates: Vec<_> = values.into_iter().filter(|(name, _)| shareable(name).is_some()).map(update).collect();
        self.apply_newer(&mut known, updates.clone());
        updates
    }

    /// Applies another node's updates, where they are newer.
    pub(crate) fn adopt(&self, updates: Vec<SettingUpdate>) {
        self.apply_newer(&mut self.updates.lock(), updates);
    }

    /// The latest update of each parameter.
    pub(crate) fn updates(&self) -> Vec<SettingUpdate> {
        self.updates.lock().values().cloned().collect()
    }

    /// Parameters and values that only a later release knows are ignored.
    fn apply_newer(&self, known: &mut BTreeMap<&'static str, SettingUpdate>, updates: Vec<SettingUpdate>) {
        let mut chosen = BTreeMap::new();
        for update in updates {
            let Some(parameter) = shareable(&update.name) else { continue };
            if known.get(parameter.name).is_none_or(|old| (old.stamp, old.node) < (update.stamp, update.node))
                && let Ok(value) = parameter.kind.check(&update.value, &self.value(parameter.name))
            {
                chosen.insert(parameter.name, value);
                known.insert(parameter.name, update);
            }
        }
        self.apply(chosen);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> Settings {
        Settings::new(10, 1 << 20, "127.0.0.1", 6379)
    }

    fn set(settings: &Settings, node: u64, wall: u64, value: &str) -> Vec<SettingUpdate> {
        settings.share(vec![("timeout", value.to_owned())], NodeId(node), WallMs(wall))
    }

    #[test]
    fn concurrent_updates_converge_in_any_order() {
        let [a, b, late] = [(); 3].map(|()| settings());
        let (of_a, of_b) = (set(&a, 1, 50, "1"), set(&b, 2, 50, "2"));
        a.adopt(of_b);
        b.adopt(of_a.clone());
        late.adopt(a.updates());
        late.adopt(of_a);
        assert_eq!([&a, &b, &late].map(|s| s.value("timeout")), ["2", "2", "2"]);
    }

    #[test]
    fn a_later_update_wins_despite_a_slower_clock() {
        let [a, b] = [(); 2].map(|()| settings());
        b.adopt(set(&a, 2, 5_000, "1"));
        a.adopt(set(&b, 1, 10, "7"));
        assert_eq!(a.idle_timeout(), Some(std::time::Duration::from_secs(7)));
    }

    #[test]
    fn fixed_unknown_and_invalid_values_are_not_adopted() {
        let settings = settings();
        let update = |name: &str, value: &str| SettingUpdate {
            name: name.into(),
            value: value.into(),
            stamp: 1,
            node: NodeId(2),
        };
        settings.adopt(vec![update("port", "6379"), update("future", "1"), update("timeout", "-1")]);
        assert_eq!((settings.updates(), settings.value("timeout")), (Vec::new(), "0".to_owned()));
    }
}
