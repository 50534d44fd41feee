//! The cluster as this node sees it.

use api::{CertificateStatus, LinkStatus, NodeReport, NodeStatus, ShardStatus, Status, TlsStatus};
use diagnosis::{Cause, Link, Problem, Report};
use feature_health::Diagnosis;
use host::admin::unready_reasons;
use host::{Evidence, Node, NodeState, VERSION, clock, redundancy};
use std::collections::BTreeMap;
use stdx::NodeId;

/// The state of a node whose heartbeats show no fault, but whose trials do.
const DEGRADED: &str = "degraded";
const NO_INODES: &str = "its disk has no free inodes";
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
            report: None,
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
        problems: Vec::new(),
        differences: node.replicas.differences().into_iter().map(|(shard, how)| format!("{shard}: {how}")).collect(),
        warnings: too_few_replicas.into_iter().chain(standby).chain(port_errors).collect(),
        nodes: nodes.collect(),
        shards: shards.collect(),
        sites: BTreeMap::new(),
        site_outages: host::control::outages::of_sites(node),
        tls: Some(tls_status(node)),
    }
}

/// Adds what all nodes have found by their trials.
pub fn with_diagnosis(mut status: Status, Diagnosis { mut reports, problems }: Diagnosis) -> Status {
    let of_nodes = || problems.iter().filter(|problem| problem.peer.is_none());
    // The heartbeats of a node with faulty links make its peers look cut off too.
    let are_cuts_explained =
        of_nodes().any(|problem| problem.cause.is_of_links()) && of_nodes().count() == problems.len();
    for node in &mut status.nodes {
        node.report = reports.remove(&node.id).map(describe_report);
        let own =
            of_nodes().find(|it| it.node == node.id && !matches!(it.cause, Cause::Unreachable | Cause::LogStalled));
        if own.is_none() && are_cuts_explained && node.state == NodeState::CutOff.name() {
            node.evidence.retain(|evidence| evidence.state != node.state);
            node.state = node.evidence.first().map_or(NodeState::Alive.name().to_owned(), |other| other.state.clone());
        }
        if own.is_some_and(|problem| problem.cause == Cause::NoInodes) {
            node.evidence.iter_mut().filter(|it| it.state == NodeState::Full.name()).for_each(|full| {
                *full = api::Evidence { why: NO_INODES.to_owned(), value: None, bound: None, ..full.clone() };
            });
        }
        if own.is_some() && node.state == NodeState::Alive.name() {
            DEGRADED.clone_into(&mut node.state);
        }
    }
    let describe = |problem: &Problem| api::Problem {
        nodes: problem.nodes().collect(),
        cause: problem.cause.name().to_owned(),
        summary: problem.summary.clone(),
        remedy: problem.cause.remedy().to_owned(),
    };
    Status { problems: problems.iter().map(describe).collect(), ..status }
}

fn describe_report(Report { version, uptime_seconds, cpu_percent, disk, links, .. }: Report) -> NodeReport {
    let link = |(to, link): (u64, Link)| LinkStatus {
        to,
        state: link.state.name().to_owned(),
        round_trip_us: link.round_trip_us,
    };
    let (disk_used_bytes, disk_free_bytes) = disk.map(|disk| (disk.used_bytes, disk.free_bytes)).unzip();
    let links = links.into_iter().map(link).collect();
    NodeReport { version, uptime_seconds, cpu_percent, disk_used_bytes, disk_free_bytes, links }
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
