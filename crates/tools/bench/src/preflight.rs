//! The checks before any load: addresses, protocol, login, permissions and eviction.

use crate::bulk::Batch;
use crate::client::{Client, Cluster};
use crate::control::Control;
use crate::error::{ConnectError, Error};
use crate::keys::Keys;
use crate::link::Dialer;
use crate::plan::Plan;
use crate::request::{Operation, RequestError};
use crate::routes::Routes;
use crate::target::{Endpoint, Protocol};
use command::Reply;
use std::sync::Arc;

/// The key that the checks write.
const PROBE_KEY: u64 = 0;

/// Logs in at one endpoint, and reads its slot map and its eviction policy. It writes nothing.
pub(crate) async fn discover(
    endpoint: &Endpoint,
    dialer: &Arc<Dialer>,
    keys: &Arc<Keys>,
    plan: &Plan,
) -> Result<Arc<Cluster>, Error> {
    let failed = |error| Error::Connect(endpoint.clone(), error);
    let routes = Routes::new(endpoint.clone());
    if dialer.protocol() == Protocol::Redis {
        let mut link = dialer.open_resp(endpoint).await.map_err(failed)?;
        routes.apply_slot_map(endpoint, &dialer.in_time(link.call(&["CLUSTER", "SLOTS"])).await.map_err(failed)?);
        let memory = dialer.in_time(link.call(&["INFO", "memory"])).await.map_err(failed)?;
        if let Some(policy) = eviction_policy(&memory).filter(|_| !plan.allow_eviction) {
            return Err(Error::Eviction(policy));
        }
    }
    let cluster = Arc::new(Cluster { dialer: dialer.clone(), keys: keys.clone(), routes });
    let mut client = Client::new(cluster.clone(), 0, plan.setup_timeout());
    for node in cluster.routes.serving() {
        client.connect(node).await?;
    }
    Ok(cluster)
}

/// The policy in a reply to `INFO memory`, if it can evict keys.
fn eviction_policy(info: &Reply) -> Option<String> {
    let Reply::Bulk(text) = info else { return None };
    let field = |name| str::from_utf8(text).ok()?.lines().find_map(|line| line.strip_prefix(name));
    let (limit, policy) = (field("maxmemory:")?, field("maxmemory_policy:")?);
    (limit != "0" && policy != "noeviction").then(|| policy.to_owned())
}

/// Checks that the user may do what the run needs, and that all endpoints serve the same keys. Otherwise the run could not
/// delete what it writes.
pub(crate) async fn probe(
    first: &Arc<Cluster>,
    others: &[Arc<Cluster>],
    plan: &Plan,
    control: &Control,
) -> Result<(), Error> {
    let mut prober = Prober::new(first, plan, control);
    prober.call(Operation::Delete).await?;
    prober.call(Operation::Write).await?;
    if plan.read_percent > 0 {
        prober.call(Operation::Read).await?;
    }
    for other in others {
        prober.call(Operation::Write).await?;
        let mut second = Prober::new(other, plan, control);
        second.call(Operation::Delete).await?;
        if prober.call(Operation::Delete).await? {
            return Err(Error::DifferentData(prober.endpoint, second.endpoint));
        }
    }
    Ok(())
}

/// Sends single requests through one endpoint.
struct Prober<'a> {
    client: Client,
    endpoint: Endpoint,
    protocol: Protocol,
    plan: &'a Plan,
    control: &'a Control,
}

impl<'a> Prober<'a> {
    fn new(cluster: &Arc<Cluster>, plan: &'a Plan, control: &'a Control) -> Prober<'a> {
        let client = Client::new(cluster.clone(), 0, plan.setup_timeout());
        Prober { client, endpoint: cluster.routes.endpoint(0), protocol: cluster.dialer.protocol(), plan, control }
    }

    /// Whether the key was found.
    async fn call(&mut self, operation: Operation) -> Result<bool, Error> {
        let batch = Batch { operation, pipeline: 1, plan: self.plan, control: self.control };
        let mut found = false;
        let request = batch.run(&mut self.client, std::iter::once(PROBE_KEY), |_, is_found| found = is_found);
        // Only a write has to end before the key is deleted.
        let result = match operation {
            Operation::Write => Some(request.await),
            Operation::Read | Operation::Delete => self.control.unless_interrupted(request).await,
        };
        match result.filter(|_| !self.control.is_interrupted()).ok_or(Error::Interrupted)? {
            Ok(()) => Ok(found),
            Err(error) if error.kind == RequestError::BAD_REPLY || error.kind == "Unimplemented" => {
                Err(Error::Connect(self.endpoint.clone(), ConnectError::WrongProtocol(self.protocol)))
            }
            Err(error) => Err(Error::Request(operation, error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eviction_needs_a_limit_and_a_policy() {
        let policy = |limit, policy| {
            let info = format!("# Memory\r\nmaxmemory:{limit}\r\nmaxmemory_policy:{policy}\r\n");
            eviction_policy(&Reply::Bulk(info.into()))
        };
        assert_eq!(policy(100, "allkeys-lru").as_deref(), Some("allkeys-lru"));
        assert_eq!([policy(0, "allkeys-lru"), policy(100, "noeviction")], [None, None]);
    }
}
