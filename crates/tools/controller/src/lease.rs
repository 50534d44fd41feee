//! Elects the one controller that acts, with a Kubernetes Lease.
//!
//! A controller that was started for the latest values takes the lease from an earlier one at once. The earlier one stays until its
//! successor is ready, so it goes on if the new image does not start.

use crate::kubernetes::{Kind, Kubernetes, text};
use crate::observed::StatefulSet;
use crate::records::owner;
use crate::translate::CHECKSUM;
use crate::{Error, Result};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// A lease that has not changed for so long is free. It is measured by the observer's clock, and is longer than a round with dead nodes.
const LEASE_DURATION: Duration = Duration::from_secs(30);

pub struct Lease {
    name: String,
    /// This controller's pod.
    identity: String,
    /// Of the values that it was started for.
    checksum: String,
    /// The lease's `resourceVersion`, and since when it has been seen.
    seen: (String, Instant),
}

impl Lease {
    pub fn new(name: String, identity: String, checksum: String) -> Lease {
        Lease { name, identity, checksum, seen: (String::new(), Instant::now()) }
    }

    /// Whether this controller may act. One that has just taken the lease waits a round, in which its predecessor's last step lands.
    pub fn hold(&mut self, kubernetes: &Kubernetes, set: &StatefulSet, latest: &str) -> Result<bool> {
        let Some(lease) = kubernetes.get(Kind::Lease, &self.name)? else {
            let mut lease = self.content();
            (lease["metadata"]["name"], lease["metadata"]["ownerReferences"]) = (self.name.as_str().into(), owner(set));
            self.note(&kubernetes.create(Kind::Lease, lease)?);
            return Ok(true);
        };
        self.note(&lease);
        let holder = text(&lease, "/spec/holderIdentity");
        let is_own = holder == self.identity;
        let is_superseded = self.checksum == latest && lease["metadata"]["annotations"][CHECKSUM] != latest;
        if is_own || is_superseded || holder.is_empty() || self.seen.1.elapsed() > LEASE_DURATION {
            self.renew(kubernetes)?;
        }
        Ok(is_own)
    }

    /// Fails if another controller has written the lease since this one did.
    pub fn renew(&mut self, kubernetes: &Kubernetes) -> Result<()> {
        let mut patch = self.content();
        patch["metadata"]["resourceVersion"] = self.seen.0.as_str().into();
        self.note(&kubernetes.patch(Kind::Lease, &self.name, &patch)?);
        Ok(())
    }

    /// Frees the lease if this controller holds it.
    pub fn release(&self, kubernetes: &Kubernetes) -> Result<()> {
        let lease = kubernetes.get(Kind::Lease, &self.name)?.unwrap_or_default();
        if text(&lease, "/spec/holderIdentity") != self.identity {
            return Ok(());
        }
        let version = &lease["metadata"]["resourceVersion"];
        let patch = json!({ "metadata": { "resourceVersion": version }, "spec": { "holderIdentity": null } });
        match kubernetes.patch(Kind::Lease, &self.name, &patch) {
            Ok(_) | Err(Error::Conflict(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn content(&self) -> Value {
        json!({
            "metadata": { "annotations": { CHECKSUM: self.checksum } },
            "spec": {
                "holderIdentity": self.identity,
                "leaseDurationSeconds": LEASE_DURATION.as_secs(),
                "renewTime": format!("{:.6}", jiff::Timestamp::now()),
            },
        })
    }

    fn note(&mut self, lease: &Value) {
        let version = text(lease, "/metadata/resourceVersion");
        if version != self.seen.0 {
            self.seen = (version.to_owned(), Instant::now());
        }
    }
}
