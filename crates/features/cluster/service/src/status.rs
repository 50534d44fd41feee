//! The cluster as this node sees it.

use api::{CertificateStatus, NodeStatus, ShardStatus, Status, TlsStatus};
use host::admin::unready_reasons;
use host::{Evidence, Node, NodeState, VERSION, clock, redundancy};
use std::collections::BTreeMap;
use stdx::NodeId;

const STANDBY: &str = "the cluster is a standby, and serves no clients; `polder backup restore --list` shows its lag";

pub fn status(node: &Node) -> Status {
    let table = node.shared.table();
    let map = &table.map;
    let now = clock::now();
    let standby = map.standby().map(|_| STANDBY.to_owned());
    let nodes = map.nodes.iter().map(|(id, n)| {
        let evidence = node.membership.evidence(NodeId(*id), now);
        NodeStatus {
            id: *id,
            role: n.role.name().to_owned(),
            redis: n.redis.clone(),
            redis_cluster: n.redis_cluster.clone(),
            http: n.http.clone(),
            etcd: n.etcd.clone(),
            peer: n.peer.clone(),
            zone: n.zone.clone(),
            region: n.region.clone(),
            alive: Some(node.membership.alive(NodeId(*id))),
            state: NodeState::of(&evidence).name().to_owned(),
            evidence: evidence.into_iter().map(describe).collect(),
            link_error: node.peers.link_error(NodeId(*id)),
        }
    });
    let shards = table.shards.values().filter_map(|s| {
        let record = map.shards.get(&s.id.0).filter(|record| record.forming.is_none() && !record.is_hidden())?;
        Some(ShardStatus {
            id: s.id.0,
            namespace: map.namespaces.get(&s.namespace).map_or_else(String::new, |n| n.name.clone()),
            slots: [record.slots.start, record.slots.end],
            replicas: record.replicas.clone(),
            leader: s.leader().map(|n| n.0),
            term: s.term(),
            applied: s.applied(),
            commit: s.committed(),
            hosted: Some(s.local.is_some()),
            site: map.site(s.namespace).map(|site| site.name.clone()),
            waits_for: s.wait_reason().map(|reason| reason.to_string()),
        })
    });
    let (unready, port_errors) = (unready_reasons(node), node.meters.port_errors.lock().clone());
    let too_few_replicas = redundancy::warning(map).filter(|_| redundancy::has_majority(node));
    Status {
        waiting: false,
        node: node.id.0,
        cluster: node.config.cluster.clone(),
        version: VERSION.to_owned(),
        level: map.cluster_version.0,
        knows: node.config.cluster_version_max.0,
        ready: unready.is_empty(),
        unready,
        differences: node.replicas.differences().into_iter().map(|(shard, how)| format!("{shard}: {how}")).collect(),
        warnings: too_few_replicas.into_iter().chain(standby).chain(port_errors).collect(),
        nodes: nodes.collect(),
        shards: shards.collect(),
        sites: BTreeMap::new(),
        site_outages: host::control::outages::of_sites(node),
        tls: Some(tls_status(node)),
    }
}

fn tls_status(node: &Node) -> TlsStatus {
    let (clients, peers) = (node.config.tls.clients.name().to_owned(), node.config.tls.peers.name().to_owned());
    let Some(report) = node.transport.report() else { return TlsStatus { clients, peers, ..TlsStatus::default() } };
    let describe = |tls::Certificate { common_name, serial, hosts, expires, .. }| CertificateStatus {
        common_name,
        serial,
        hosts,
        expires: expires.0 / 1000,
    };
    TlsStatus {
        clients,
        peers,
        certificate: Some(describe(report.credentials.certificate().clone())),
        authorities: report.credentials.authorities().into_iter().map(describe).collect(),
        revoked: report.credentials.revoked_count() as u64,
        reload_errors: report.reload_errors,
        warnings: report.warnings,
    }
}

fn describe(evidence: Evidence) -> api::Evidence {
    let Evidence { state, why, value, bound, unit, by, seconds } = evidence;
    api::Evidence { state: state.name().to_owned(), why, value, bound, unit: unit.to_owned(), by, seconds }
}
