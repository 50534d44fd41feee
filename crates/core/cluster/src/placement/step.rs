//! A step of a plan. Its reason is stored in the cluster map with the change, so every node can report it after a leader change.

use crate::admin_command::{AdminCommand, latest};
use crate::map::ClusterMap;
use crate::refused::Refused;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stdx::WallMs;

/// Limit on the steps in the map. Each adds a line to every copy of the map; the leaders' logs have all of them.
const DECIDED_MAX: usize = 16;

/// A change and its reason.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Step {
    /// The change.
    pub order: AdminCommand,
    /// The reason, for operators.
    pub reason: String,
}

/// A step that was taken.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Decided {
    /// When, by the wall clock of the node that took it.
    pub at_ms: u64,
    /// Why.
    pub reason: String,
}

impl Step {
    /// As `crate::carry_out`, and records the reason in the new map.
    ///
    /// # Errors
    /// As `crate::carry_out`.
    pub fn carry_out(
        &self,
        stored: Option<&[u8]>,
        known: Option<&ClusterMap>,
        now: WallMs,
    ) -> Result<Option<Bytes>, String> {
        let after = latest(stored, known).and_then(|map| map.after_at(&self.order, now).map_err(Refused::from));
        let Some(mut map) = after.map_err(|refused| refused.line())? else { return Ok(None) };
        map.decided.insert(map.version, Decided { at_ms: now.0, reason: self.reason.clone() });
        while map.decided.len() > DECIDED_MAX {
            map.decided.pop_first();
        }
        Ok(Some(map.to_json()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{after, map};

    #[test]
    fn the_map_remembers_why_it_changed_lately() {
        let step = |epoch: u64| Step {
            order: AdminCommand::Place { shard: 2, replicas: vec![1, 2, 3], epoch },
            reason: format!("step {epoch}"),
        };
        let mut stored = map(&["", "", ""]).to_json();
        for epoch in 1..=20 {
            stored = step(epoch).carry_out(Some(&stored), None, WallMs(epoch)).unwrap().unwrap();
        }
        assert!(String::from_utf8_lossy(&stored).ends_with(r#""21":{"at_ms":20,"reason":"step 20"}}}"#));
        assert!(step(1).carry_out(Some(&stored), None, WallMs(21)).is_err(), "another one came first");
        let later = after(&ClusterMap::from_json(&stored).unwrap(), AdminCommand::Pause);
        assert!(later.decided.values().map(|decided| decided.at_ms).eq(5..=20), "{:?}", later.decided);
    }
}
