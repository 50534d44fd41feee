//! Faults of a `StatefulSet`'s pods, through the user's `kubectl`.
//!
//! Kubernetes can neither pause a pod nor kill it without SIGTERM. A forced deletion is not offered: it lets a second pod
//! start on a volume that the first still writes to.

mod forward;
mod kubectl;
mod partition;

use super::{Driver, FaultKind};
use crate::Node;
use crate::client::{join_address, split_address};
use forward::Forward;
use kubectl::{Kubectl, Pod, json_file, retry};
use partition::Partition;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const DELETE: &str = "delete";
const DELETE_NOW: &str = "delete-now";
const EVICT: &str = "evict";
const PARTITION: &str = "partition";

/// A disruption budget may refuse evictions for a while after the previous fault.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(30);
/// Above the chart's termination grace period.
const TERMINATION_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a list of pods is reused: every listing starts a process.
const LISTING_AGE_MAX: Duration = Duration::from_millis(500);
/// A pod is replaced as soon as it is gone, so its removal cannot be made to last.
const REMOVAL_DURATION: Duration = Duration::from_secs(1);
/// Long enough for the other nodes to report the node as unreachable, which is the evidence of the fault.
const PARTITION_DURATION: Duration = Duration::from_secs(8);

/// Which pods to use, and how.
#[derive(Clone, Debug)]
pub struct Pods {
    /// A kubeconfig context; by default the current one.
    pub context: Option<String>,
    /// By default the context's.
    pub namespace: Option<String>,
    /// A label selector.
    pub selector: String,
    /// Whether clients dial the pods' addresses, instead of going through `kubectl port-forward`.
    pub direct: bool,
    /// An image with `sh` and `ip`. Without one there are no partitions.
    pub debug_image: Option<String>,
    /// The duration that the user chose for all faults.
    pub fault_duration: Option<Duration>,
}

/// Injects faults into one pod for each node.
#[derive(Debug)]
pub struct Kubernetes {
    options: Pods,
    kubectl: Kubectl,
    /// The name of each node's pod, by node ID.
    names: BTreeMap<u64, String>,
    /// The selected pods, and when they were listed.
    listed: (Vec<Pod>, Instant),
    /// By pod name.
    forwards: BTreeMap<String, Forward>,
    /// For the admin API before the nodes are known.
    entry: Option<Forward>,
    partition: Option<Partition>,
}

impl Kubernetes {
    /// Finds the pods. It changes nothing.
    ///
    /// # Errors
    /// kubectl fails, or the selector matches no pod.
    pub fn find(options: Pods) -> Result<Kubernetes, String> {
        let mut kubectl = Kubectl { context: options.context.clone(), namespace: options.namespace.clone() };
        if kubectl.context.is_none() {
            kubectl.context = kubectl.run(&["config", "current-context"]).ok().map(|name| name.trim().to_owned());
        }
        let pods = kubectl.pods(&options.selector)?;
        let Some(first) = pods.first() else {
            return Err(format!("no pod matches {} in {}", options.selector, place(&kubectl)));
        };
        kubectl.namespace = Some(first.metadata.namespace.clone());
        let (names, forwards) = (BTreeMap::new(), BTreeMap::new());
        Ok(Kubernetes {
            options,
            kubectl,
            names,
            listed: (pods, Instant::now()),
            forwards,
            entry: None,
            partition: None,
        })
    }

    /// Forwards a local port to this port of a ready pod, for as long as the driver lives. Returns the local address.
    ///
    /// # Errors
    /// No pod is ready, or kubectl fails.
    pub fn forward(&mut self, port: u16) -> Result<String, String> {
        let pod = self.listed.0.iter().find(|pod| pod.is_ready());
        let pod = pod.ok_or_else(|| format!("no pod that matches {} is ready", self.options.selector))?;
        let port = port.to_string();
        self.entry.insert(Forward::open(&self.kubectl, pod, &[port.as_str()].into())?).address(&port)
    }

    /// Gives every node its pod.
    ///
    /// # Errors
    /// A node is in none of the pods, or in one that would not come back.
    pub fn assign(&mut self, nodes: &[Node]) -> Result<(), String> {
        for node in nodes {
            self.names.insert(node.id, pod_of(node, &self.listed.0)?.metadata.name.clone());
        }
        Ok(())
    }

    /// The node's pod, which must be ready. One listing serves all the calls of a health check.
    fn ready_pod(&mut self, node: &Node) -> Result<Pod, String> {
        if self.listed.0.is_empty() || self.listed.1.elapsed() > LISTING_AGE_MAX {
            self.listed = (self.kubectl.pods(&self.options.selector)?, Instant::now());
        }
        let name = self.names.get(&node.id).ok_or("it has no pod")?;
        let pod = self.listed.0.iter().find(|pod| pod.metadata.name == *name && pod.is_ready());
        pod.cloned().ok_or_else(|| format!("the pod {name} is not ready"))
    }

    /// Returns once the pod is gone: a terminating node still looks healthy, and would pass for recovered.
    fn remove(&mut self, fault: &str, pod: &Pod) -> Result<(), String> {
        let (name, uid) = (&pod.metadata.name, &pod.metadata.uid);
        match fault {
            EVICT => self.evict(pod)?,
            DELETE_NOW => self.kubectl.run(&["delete", "pod", name, "--wait=false", "--now"]).map(drop)?,
            _ => self.kubectl.run(&["delete", "pod", name, "--wait=false"]).map(drop)?,
        }
        retry(TERMINATION_TIMEOUT, || match self.kubectl.pod(name)? {
            Some(now) if now.metadata.uid == *uid => Err(format!("the pod {name} is still terminating")),
            _ => Ok(()),
        })?;
        self.listed.0.clear();
        self.forwards.remove(name);
        Ok(())
    }

    fn evict(&self, pod: &Pod) -> Result<(), String> {
        let kubectl::Metadata { name, namespace, uid, .. } = &pod.metadata;
        let eviction = json_file(&json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": name},
            "deleteOptions": {"preconditions": {"uid": uid}},
        }))?;
        let path = format!("--raw=/api/v1/namespaces/{namespace}/pods/{name}/eviction");
        let words = ["create", &path, &format!("--filename={}", eviction.path().display())];
        // Only the budget's refusal is worth repeating.
        retry(EVICTION_TIMEOUT, || match self.kubectl.run(&words) {
            Err(why) if why.contains("TooManyRequests") => Err(why),
            settled => Ok(settled.map(drop)),
        })?
    }

    fn partition_duration(&self) -> Duration {
        self.options.fault_duration.unwrap_or(PARTITION_DURATION)
    }
}

impl Driver for Kubernetes {
    fn describe(&self) -> String {
        let targets: Vec<String> = self.names.iter().map(|(id, pod)| format!("{pod} (n{id})")).collect();
        let caveat = if self.options.direct { "" } else { "; port forwarding can lengthen pauses, unlike --direct" };
        format!("kubectl in {}, pods {}{caveat}", place(&self.kubectl), targets.join(", "))
    }

    fn faults(&self) -> Vec<FaultKind> {
        let kind = |name, description: &str, duration| FaultKind {
            duration: Some(duration),
            ..FaultKind::new(name, description)
        };
        let mut faults = vec![
            kind(DELETE, "delete the pod; its StatefulSet replaces it", REMOVAL_DURATION),
            kind(
                DELETE_NOW,
                "delete the pod with a grace period of 1 s; its StatefulSet replaces it",
                REMOVAL_DURATION,
            ),
            kind(EVICT, "evict the pod, as a drain does; its StatefulSet replaces it", REMOVAL_DURATION),
        ];
        if let Some(image) = &self.options.debug_image {
            let description = format!("drop the pod's packets to other nodes, from an ephemeral container of {image}");
            faults.push(kind(PARTITION, &description, self.partition_duration()));
        }
        faults
    }

    fn route(&mut self, node: &Node, announced: &str) -> Result<String, String> {
        let (pod, port) = (self.ready_pod(node)?, split_address(announced).1);
        if self.options.direct {
            return Ok(join_address(&pod.status.address, port));
        }
        let name = &pod.metadata.name;
        if !self.forwards.get_mut(name).is_some_and(|forward| forward.leads_to(&pod)) {
            let ports = node.addresses().map(|address| split_address(address).1).collect();
            self.forwards.insert(name.clone(), Forward::open(&self.kubectl, &pod, &ports)?);
        }
        self.forwards[name].address(port)
    }

    fn inject(&mut self, fault: &str, node: &Node) -> Result<(), String> {
        let pod = self.ready_pod(node)?;
        match (fault, &self.options.debug_image) {
            (DELETE | DELETE_NOW | EVICT, _) => self.remove(fault, &pod),
            (PARTITION, Some(image)) => {
                let is_peer = |other: &&Pod| {
                    other.metadata.uid != pod.metadata.uid
                        && self.names.values().any(|name| *name == other.metadata.name)
                };
                let peers = self.listed.0.iter().filter(is_peer).map(|other| other.status.address.clone()).collect();
                let partition = Partition::prepare(&self.kubectl, image, &pod, peers, self.partition_duration())?;
                self.partition.insert(partition).cut(&self.kubectl)
            }
            _ => Err(format!("there is no fault {fault}")),
        }
    }

    /// `inject` has seen a removed pod go. Routes prove nothing, since a network plugin or a sidecar may bypass them.
    fn is_in_effect(&mut self, fault: &str, _node: &Node) -> bool {
        fault != PARTITION
    }

    fn undo(&mut self, _fault: &str, _node: &Node) -> Result<(), String> {
        self.partition.take().map_or(Ok(()), |partition| partition.heal(&self.kubectl))
    }
}

fn place(kubectl: &Kubectl) -> String {
    let context = kubectl.context.as_ref().map_or("this pod's cluster".to_owned(), |name| format!("context {name}"));
    let namespace =
        kubectl.namespace.as_ref().map_or("its default namespace".to_owned(), |name| format!("namespace {name}"));
    format!("{context}, {namespace}")
}

/// The pod that a node's peer address names: `POD.SERVICE`, perhaps followed by `.NAMESPACE` and more.
fn pod_of<'a>(node: &Node, pods: &'a [Pod]) -> Result<&'a Pod, String> {
    let labels: Vec<&str> = split_address(&node.peer).0.split('.').collect();
    let is_named = |pod: &&Pod| {
        labels[0] == pod.metadata.name && labels.get(2).is_none_or(|namespace| *namespace == pod.metadata.namespace)
    };
    let Some(pod) = pods.iter().find(is_named) else {
        let names: Vec<String> =
            pods.iter().map(|pod| format!("{}/{}", pod.metadata.namespace, pod.metadata.name)).collect();
        return Err(format!("{} at {} is in none of the pods {}", node.name, node.peer, names.join(", ")));
    };
    if !pod.metadata.owner_references.iter().any(|owner| owner.kind == "StatefulSet") {
        return Err(format!("the pod {} belongs to no StatefulSet, so it would not come back", pod.metadata.name));
    }
    Ok(pod)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(peer: &str) -> Result<String, String> {
        let pod =
            |name, kind| json!({"metadata": {"name": name, "namespace": "shop", "ownerReferences": [{"kind": kind}]}});
        let pods: Vec<Pod> = serde_json::from_value(json!([pod("db-1", "StatefulSet"), pod("db-10", "Job")])).unwrap();
        let node = Node { name: "n2".to_owned(), peer: peer.to_owned(), ..Node::default() };
        pod_of(&node, &pods).map(|pod| pod.metadata.name.clone())
    }

    #[test]
    fn a_node_is_in_the_pod_that_its_peer_address_names() {
        assert_eq!(found("db-1.db-nodes.shop.svc.cluster.local:8379").unwrap(), "db-1");
        assert_eq!(found("db-1.db-nodes:8379").unwrap(), "db-1");
    }

    #[test]
    fn a_namesake_in_another_namespace_and_a_pod_that_would_not_return_are_refused() {
        assert!(
            found("db-1.db-nodes.staging.svc:8379").unwrap_err().ends_with("none of the pods shop/db-1, shop/db-10")
        );
        assert!(found("db-10.db-nodes:8379").unwrap_err().contains("belongs to no StatefulSet"));
    }
}
