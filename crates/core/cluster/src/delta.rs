//! Deltas between versions of the cluster map. The format is in docs/internals/cluster.md.
//!
//! A delta edits the map's JSON form, so it also carries the fields that this release does not know. It holds the latest value of
//! every record that changed, and so usually applies to the versions in between as well, including those that its sender skipped.
//! The checksum of the resulting map decides.
//!
//! Invariants of a history: its changes ascend by version, and each has a path, with at most `HISTORY_PATHS_MAX` in all.

use crate::map::ClusterMap;
use crate::unknown::Unknown;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use stdx::crc::crc32c;

/// The most paths in a history, at about 100 bytes each. The oldest changes are dropped first. Creating a namespace of
/// `SHARDS_MAX` shards fits.
const HISTORY_PATHS_MAX: usize = 8192;

/// The JSON name of `ClusterMap::shards`.
const SHARDS: &str = "shards";

/// A top-level field of the map, or one member of it.
type Path = (String, Option<String>);
type Object = Map<String, Value>;

/// The edits that turn an earlier cluster map into a later one.
#[derive(Debug, Serialize, Deserialize)]
pub struct MapDelta {
    /// The version of the resulting map.
    pub version: u64,
    checksum: u32,
    set: Vec<(Path, Value)>,
    remove: Vec<Path>,
}

impl MapDelta {
    /// Decodes the result of [`MapHistory::delta_since`]. `None` if it is malformed.
    #[must_use]
    pub fn from_json(json: &[u8]) -> Option<MapDelta> {
        serde_json::from_slice(json).ok()
    }

    /// The sender's map, or `None` if editing `base` does not reproduce it.
    #[must_use]
    pub fn apply(self, base: &ClusterMap) -> Option<ClusterMap> {
        let mut fields = to_object(base);
        for (path, value) in self.set {
            let (parent, name) = parent_of(&mut fields, path)?;
            parent.insert(name, value);
        }
        for path in self.remove {
            if let Some((parent, name)) = parent_of(&mut fields, path) {
                parent.remove(&name);
            }
        }
        if checksum(&fields) != self.checksum {
            return None;
        }
        let (map, unknown) = Unknown::from_value::<ClusterMap>(Value::Object(fields)).ok()?;
        (map.version == self.version).then_some(ClusterMap { unknown, ..map })
    }
}

/// The paths that differ between two maps that a node had in succession.
#[derive(Debug)]
struct Change {
    from_version: u64,
    paths: Vec<Path>,
}

/// A node's latest cluster map, and the paths that changed in recent versions.
#[derive(Debug)]
pub struct MapHistory {
    latest: Arc<ClusterMap>,
    /// The checksum of `latest`, once a delta has needed it.
    checksum: Option<u32>,
    changes: VecDeque<Change>,
    /// The last delta and its base version. Most nodes ask for the same one.
    cached: Option<(u64, Bytes)>,
}

impl MapHistory {
    /// A history that starts at `map`.
    #[must_use]
    pub fn new(map: Arc<ClusterMap>) -> MapHistory {
        MapHistory { latest: map, checksum: None, changes: VecDeque::new(), cached: None }
    }

    /// Records `map` if it is newer than the latest one.
    pub fn record(&mut self, map: &Arc<ClusterMap>) {
        if map.version <= self.latest.version {
            return;
        }
        let paths = changed_paths(&self.latest, map);
        assert!(!paths.is_empty(), "the version is a path, so the limit on paths also bounds the changes");
        self.changes.push_back(Change { from_version: self.latest.version, paths });
        (self.latest, self.checksum, self.cached) = (map.clone(), None, None);
        let mut total: usize = self.changes.iter().map(|change| change.paths.len()).sum();
        while total > HISTORY_PATHS_MAX
            && let Some(oldest) = self.changes.pop_front()
        {
            total -= oldest.paths.len();
        }
    }

    /// The encoded [`MapDelta`] from `version` to the latest map. `None` if the history starts after `version`.
    pub fn delta_since(&mut self, version: u64) -> Option<Bytes> {
        if let Some((_, json)) = self.cached.as_ref().filter(|(base, _)| *base == version) {
            return Some(json.clone());
        }
        let first = self.changes.iter().rposition(|change| change.from_version <= version)?;
        // In this order, a field is set before its members.
        let paths: BTreeSet<&Path> = self.changes.range(first..).flat_map(|change| &change.paths).collect();
        let shard_of = |(field, member): &&Path| member.as_ref().filter(|_| field == SHARDS)?.parse().ok();
        let fields = with_shards(&self.latest, &paths.iter().filter_map(shard_of).collect());
        let checksum = *self.checksum.get_or_insert_with(|| checksum(&to_object(&self.latest)));
        let mut delta = MapDelta { version: self.latest.version, checksum, set: Vec::new(), remove: Vec::new() };
        for path in paths {
            match value_at(&fields, path) {
                Some(value) => delta.set.push((path.clone(), value.clone())),
                None => delta.remove.push(path.clone()),
            }
        }
        let json = Bytes::from(serde_json::to_vec(&delta).expect("JSON values always encode"));
        self.cached = Some((version, json.clone()));
        Some(json)
    }
}

fn changed_paths(old: &ClusterMap, new: &ClusterMap) -> Vec<Path> {
    // Shards are most of a large map, and comparing their records is far cheaper than converting them.
    let unknown_changed = old.unknown != new.unknown;
    let ids = old.shards.keys().chain(new.shards.keys()).copied();
    let shards = ids.filter(|id| unknown_changed || old.shards.get(id) != new.shards.get(id)).collect();
    let (old, new) = (with_shards(old, &shards), with_shards(new, &shards));
    let mut paths = Vec::new();
    for field in changed_names(&old, &new) {
        match (old.get(field), new.get(field)) {
            (Some(Value::Object(old)), Some(Value::Object(new))) => {
                paths.extend(changed_names(old, new).map(|member| (field.clone(), Some(member.clone()))));
            }
            _ => paths.push((field.clone(), None)),
        }
    }
    paths
}

fn changed_names<'a>(old: &'a Object, new: &'a Object) -> impl Iterator<Item = &'a String> {
    let removed = old.keys().filter(|name| !new.contains_key(*name));
    new.iter().filter(|(name, value)| old.get(*name) != Some(value)).map(|(name, _)| name).chain(removed)
}

fn value_at<'a>(fields: &'a Object, (field, member): &Path) -> Option<&'a Value> {
    let value = fields.get(field)?;
    member.as_ref().map_or(Some(value), |member| value.get(member))
}

/// The object that holds a path's value, and the value's name in it.
fn parent_of(fields: &mut Object, (field, member): Path) -> Option<(&mut Object, String)> {
    match member {
        Some(member) => Some((fields.get_mut(&field)?.as_object_mut()?, member)),
        None => Some((fields, field)),
    }
}

/// The JSON form of a map without its other shards.
fn with_shards(map: &ClusterMap, shards: &BTreeSet<u32>) -> Object {
    let mut map = map.clone();
    map.shards.retain(|id, _| shards.contains(id));
    to_object(&map)
}

fn to_object(map: &ClusterMap) -> Object {
    match map.unknown.value_with(map) {
        Ok(Value::Object(fields)) => fields,
        other => unreachable!("a cluster map is a JSON object, not {other:?}"),
    }
}

/// An `Object` sorts its names, so the checksum does not depend on which fields a release knows.
fn checksum(fields: &Object) -> u32 {
    crc32c(&serde_json::to_vec(fields).expect("JSON values always encode"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{map, node};
    use serde_json::json;

    fn next(map: &ClusterMap, change: impl FnOnce(&mut ClusterMap)) -> Arc<ClusterMap> {
        let mut next = ClusterMap { version: map.version + 1, ..map.clone() };
        change(&mut next);
        Arc::new(next)
    }

    fn history(maps: &[&Arc<ClusterMap>]) -> MapHistory {
        let mut history = MapHistory::new(maps[0].clone());
        maps.iter().for_each(|map| history.record(map));
        history
    }

    fn update(history: &mut MapHistory, base: &ClusterMap) -> Option<Arc<ClusterMap>> {
        MapDelta::from_json(&history.delta_since(base.version).unwrap()).unwrap().apply(base).map(Arc::new)
    }

    #[test]
    fn golden_bytes() {
        let first = next(&ClusterMap::default(), |map| map.port_offsets = [(1, 1), (2, 2)].into());
        let second = next(&first, |map| map.port_offsets = [(2, 2), (10, 3)].into());
        let sum = crc32c(br#"{"namespaces":{},"nodes":{},"port_offsets":{"10":3,"2":2},"shards":{},"version":2}"#);
        let edits = r#""set":[[["port_offsets","10"],3],[["version",null],2]],"remove":[["port_offsets","1"]]"#;
        let delta = history(&[&first, &second]).delta_since(1).unwrap();
        assert_eq!(delta, format!(r#"{{"version":2,"checksum":{sum},{edits}}}"#));
    }

    #[test]
    fn every_recorded_version_reaches_the_latest() {
        let changes: [fn(&mut ClusterMap); 7] = [
            |map| map.port_offsets = [(1, 1)].into(),
            |map| map.shards.get_mut(&3).unwrap().moving = true,
            |map| map.port_offsets = [(2, 2)].into(),
            |map| map.retire(4),
            |map| map.port_offsets.clear(),
            |map| map.nodes.extend([(9, node(9, "z"))]),
            |map| map.port_offsets = [(1, 3)].into(),
        ];
        let mut maps = vec![Arc::new(map(&["a", "b", "c"]))];
        let mut history = MapHistory::new(maps[0].clone());
        for change in changes {
            let latest = next(maps.last().unwrap(), change);
            history.record(&latest);
            maps.iter().rev().for_each(|base| assert_eq!(update(&mut history, base), Some(latest.clone())));
            maps.push(latest);
        }
    }

    #[test]
    fn a_skipped_version_is_updated_unless_its_change_was_undone() {
        let first = Arc::new(map(&["a"]));
        let skipped = next(&first, |map| map.placement_paused = true);
        let (kept, undone) = (next(&skipped, |map| map.retire(4)), next(&skipped, |map| map.placement_paused = false));
        assert_eq!(update(&mut history(&[&first, &kept]), &skipped), Some(kept));
        assert_eq!(update(&mut history(&[&first, &undone]), &skipped), None, "the checksum differs");
    }

    #[test]
    fn unknown_fields_are_kept_changed_and_removed() {
        let decode = |value: &Value| Arc::new(ClusterMap::from_json(value.to_string().as_bytes()).unwrap());
        let mut value = serde_json::to_value(map(&["a"])).unwrap();
        ["1", "2", "3"].into_iter().for_each(|shard| value["shards"][shard]["later"] = json!(1));
        let first = decode(&value);
        (value["version"], value["later"], value["shards"]["2"]["later"]) = (json!(2), json!(null), json!([2]));
        value["shards"]["3"].as_object_mut().unwrap().remove("later");
        let updated = update(&mut history(&[&first, &decode(&value)]), &first).unwrap();
        assert_eq!(serde_json::from_slice::<Value>(&updated.to_json()).unwrap(), value);
    }

    #[test]
    fn the_history_is_bounded() {
        let offsets = |offset| (0..HISTORY_PATHS_MAX as u64 / 2).map(|node| (node, offset)).collect();
        let mut history = MapHistory::new(Arc::default());
        for offset in 1..=3 {
            history.record(&next(&history.latest, |map| map.port_offsets = offsets(offset)));
        }
        assert_eq!([0, 1, 2].map(|version| history.delta_since(version).is_some()), [false, false, true]);
    }
}
