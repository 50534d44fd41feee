//! What the controller writes down: the ConfigMaps `NAME-bootstrap` and `NAME-status`, and events. The StatefulSet owns them.

use crate::decide::{Report, State};
use crate::desired::Desired;
use crate::kubernetes::{FIELD_MANAGER, Kind, Kubernetes, text};
use crate::observed::{Bootstrap, Claim, StatefulSet};
use crate::{Error, Release, Result};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// More initial members would only make the first start wait for more pods.
const INITIAL_MEMBERS_MAX: u8 = 3;

/// The `ownerReferences` of an object that is deleted with the release.
pub fn owner(set: &StatefulSet) -> Value {
    json!([{ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": set.name, "uid": set.uid }])
}

pub struct Records<'a> {
    pub kubernetes: &'a Kubernetes,
    pub release: &'a Release,
    pub set: &'a StatefulSet,
}

impl Records<'_> {
    /// The initial members, which are fixed when this is first called. The claims of an earlier installation rule out a second bootstrap.
    pub fn bootstrap(&self, desired: &Desired, claims: &BTreeMap<u32, Claim>) -> Result<Bootstrap> {
        let members = desired.replication_factor.min(INITIAL_MEMBERS_MAX).to_string();
        let done = claims.values().any(Claim::forbids_bootstrap).to_string();
        let data = self.read_or_create("bootstrap", json!({ "members": members, "done": done }))?;
        let invalid =
            |_| Error::Failed(format!("`members` in ConfigMap {} is not a number", self.release.object("bootstrap")));
        Ok(Bootstrap {
            members: text(&data, "/members").parse().map_err(invalid)?,
            is_done: data["done"] == "true",
            was_healthy: data["wasHealthy"] == "true",
        })
    }

    /// The data of the status.
    pub fn status(&self) -> Result<Value> {
        self.read_or_create("status", json!({ "state": "Progressing" }))
    }

    /// Changes some keys of one of the ConfigMaps.
    pub fn write(&self, suffix: &str, data: &Value) -> Result<()> {
        self.kubernetes.patch(Kind::ConfigMap, &self.release.object(suffix), &json!({ "data": data })).map(drop)
    }

    /// Logs a report, and attaches it to the StatefulSet as an event.
    pub fn announce(&self, report: &Report) -> Result<()> {
        let (is_warning, reason, message) = (report.state == State::Blocked, report.reason, report.text());
        if is_warning {
            tracing::warn!(reason, "{message}");
        } else {
            tracing::info!(reason, "{message}");
        }
        let (set, now) = (self.set, format!("{:.0}", jiff::Timestamp::now()));
        let event = json!({
            "metadata": { "generateName": format!("{}-controller-", set.name) },
            "involvedObject": {
                "apiVersion": "apps/v1", "kind": "StatefulSet", "namespace": self.release.namespace, "name": set.name, "uid": set.uid,
            },
            "type": if is_warning { "Warning" } else { "Normal" },
            "reason": reason,
            "message": message,
            "source": { "component": FIELD_MANAGER },
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": 1,
        });
        self.kubernetes.create(Kind::Event, event).map(drop)
    }

    fn read_or_create(&self, suffix: &str, data: Value) -> Result<Value> {
        let name = self.release.object(suffix);
        if let Some(mut object) = self.kubernetes.get(Kind::ConfigMap, &name)? {
            return Ok(object["data"].take());
        }
        let metadata = json!({ "name": name, "ownerReferences": owner(self.set) });
        self.kubernetes.create(Kind::ConfigMap, json!({ "metadata": metadata, "data": data }))?;
        Ok(data)
    }
}
