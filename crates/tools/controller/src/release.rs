//! The names of a Helm release's objects and pods, as the chart's templates form them.

/// The port of the admin API in every pod.
const HTTP_PORT: u16 = 9379;
/// The port on which the nodes reach each other.
const PEER_PORT: u16 = 8379;

/// One installation of the chart.
#[derive(Clone, Debug)]
pub struct Release {
    /// The name of the StatefulSet, and the prefix of all other names.
    pub name: String,
    /// Its Kubernetes namespace.
    pub namespace: String,
    /// The DNS domain of the Kubernetes cluster.
    pub domain: String,
}

impl Release {
    /// The node ID of the pod with this ordinal. IDs begin at 1.
    #[must_use]
    pub fn node_id(ordinal: u32) -> u64 {
        u64::from(ordinal) + 1
    }

    /// The ordinal of one of the StatefulSet's pods.
    #[must_use]
    pub fn ordinal(&self, pod: &str) -> Option<u32> {
        pod.strip_prefix(&self.name)?.strip_prefix('-')?.parse().ok()
    }

    /// The DNS name of the pod with this ordinal.
    #[must_use]
    pub fn host(&self, ordinal: u32) -> String {
        format!("{0}-{ordinal}.{0}-nodes.{1}.svc.{2}", self.name, self.namespace, self.domain)
    }

    /// The ordinal of a member with this ID and peer address, unless it runs outside the StatefulSet.
    #[must_use]
    pub fn ordinal_of_member(&self, id: u64, peer: &str) -> Option<u32> {
        let ordinal = u32::try_from(id.checked_sub(1)?).ok()?;
        (peer == format!("{}:{PEER_PORT}", self.host(ordinal))).then_some(ordinal)
    }

    /// The DNS name that Kubernetes derives from a pod's IP address. Unlike the address, a wildcard certificate can cover it.
    #[must_use]
    pub fn host_of_address(&self, ip: std::net::IpAddr) -> String {
        let label = match ip {
            std::net::IpAddr::V4(ip) => ip.to_string().replace('.', "-"),
            // Written in full, because a label cannot begin or end with a hyphen.
            std::net::IpAddr::V6(ip) => ip.segments().map(|segment| format!("{segment:x}")).join("-"),
        };
        format!("{label}.{}.pod.{}", self.namespace, self.domain)
    }

    /// The peer address that resolves to every ready node.
    #[must_use]
    pub fn join_address(&self) -> String {
        format!("{}-join.{}.svc.{}:{PEER_PORT}", self.name, self.namespace, self.domain)
    }

    pub(crate) fn http_address(&self, ordinal: u32) -> String {
        format!("{}:{HTTP_PORT}", self.host(ordinal))
    }

    /// The name of one of the release's other objects.
    pub(crate) fn object(&self, suffix: &str) -> String {
        format!("{}-{suffix}", self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names() {
        let release = Release { name: "db".into(), namespace: "shop".into(), domain: "cluster.local".into() };
        assert_eq!(["db-12", "db-gateway-1", "db2-1"].map(|pod| release.ordinal(pod)), [Some(12), None, None]);
        assert_eq!(release.ordinal_of_member(3, "db-2.db-nodes.shop.svc.cluster.local:8379"), Some(2));
        assert_eq!(release.ordinal_of_member(100, "10.0.0.1:8379"), None);
        assert_eq!(release.host_of_address("10.1.2.3".parse().unwrap()), "10-1-2-3.shop.pod.cluster.local");
        assert_eq!(release.host_of_address("fd00::".parse().unwrap()), "fd00-0-0-0-0-0-0-0.shop.pod.cluster.local");
    }
}
