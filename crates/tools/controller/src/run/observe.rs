//! Reads the pods and claims, and then asks the nodes.

use super::Controller;
use crate::desired::Desired;
use crate::kubernetes::{Kind, text};
use crate::observed::{Observed, Pod};
use crate::records::Records;
use crate::{Release, Result, translate};
use api::Client;
use api::http::Transport;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Instant;

impl Controller<'_> {
    /// What there is, and a client of the node that was asked.
    pub(super) fn observe(
        &mut self,
        records: &Records<'_>,
        desired: &Desired,
        status: &Value,
        transport: Result<Transport>,
    ) -> Result<(Observed, Option<Client>)> {
        let Records { kubernetes, release, set } = *records;
        let now = jiff::Timestamp::now();
        let pods = kubernetes.list(Kind::Pod, &set.selector)?;
        let pods = pods.iter().map(|pod| translate::pod(pod, now));
        let pods = pods.filter_map(|pod| Some((release.ordinal(&pod.name)?, pod))).collect();
        let claims = kubernetes.list(Kind::PersistentVolumeClaim, &set.selector)?;
        let claims = claims.iter().map(translate::claim);
        let claims =
            claims.filter_map(|claim| Some((release.ordinal(claim.name.strip_prefix("data-")?)?, claim))).collect();
        let bootstrap = records.bootstrap(desired, &claims)?;
        let has_metrics_token =
            desired.metrics_token && kubernetes.get(Kind::Secret, &release.object("metrics"))?.is_some();
        let client = transport
            .map_err(|error| error.to_string())
            .and_then(|transport| best_informed(release, &pods, &transport));
        let cluster = client.clone().and_then(|client| self.advisor.assess(&client, desired.autoscaling.as_ref()));
        let applied_backup = serde_json::from_str(text(status, "/backup")).ok();
        let mut observed = Observed {
            set: set.clone(),
            pods,
            seconds_missing: 0,
            claims,
            cluster,
            bootstrap,
            applied_backup,
            has_metrics_token,
        };
        observed.seconds_missing = self.memory.seconds_missing(set, observed.missing().collect(), Instant::now());
        Ok((observed, client.ok()))
    }
}

/// The ready node with the latest cluster map. One that is not ready may be cut off, or belong to no cluster yet.
fn best_informed(
    release: &Release,
    pods: &BTreeMap<u32, Pod>,
    transport: &Transport,
) -> std::result::Result<Client, String> {
    let ready = pods.iter().filter(|(_, pod)| pod.is_ready && !pod.is_terminating);
    let clients =
        ready.map(|(ordinal, _)| Client::new(&release.http_address(*ordinal)).with_transport(transport.clone()));
    let ask = |client: Client| match client.map() {
        Ok(map) => Ok((map.version, client)),
        Err(error) => Err(format!("the request to {} failed: {error}", client.address())),
    };
    let answers: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> = clients.map(|client| scope.spawn(move || ask(client))).collect();
        threads.into_iter().filter_map(|thread| thread.join().ok()).collect()
    });
    // Of equals the lowest ordinal, which is the last to be removed.
    let best = answers.into_iter().rev().max_by_key(|answer| answer.as_ref().ok().map(|(version, _)| *version));
    best.unwrap_or_else(|| Err("no pod is ready".to_owned())).map(|(_, client)| client)
}
