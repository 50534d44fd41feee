//! etcd's Cluster service, whose members are the nodes.

use super::call::Call;
use super::status::{self, not_here};
use audit::{Category, Outcome};
use cluster::{AdminCommand, ClusterMap, Consistency, DEFAULT_KEYSPACE, NodeRecord};
use command::{Coordinate, Right};
use config::TlsMode;
use etcd::Error;
use etcd::etcdserverpb::*;
use host::AdminOutcome;
use stdx::NodeId;
use tonic::Status;

/// What to do instead of adding members here.
const JOIN: &str = "a node joins when it is started with the addresses of others in its configuration";

fn urls(mode: TlsMode, address: &str) -> Vec<String> {
    if address.is_empty() { Vec::new() } else { vec![format!("{}://{address}", mode.scheme())] }
}

/// Clients that discover their endpoints must stay in their namespace, so a namespace's own port lists only its own ports.
fn client_urls(call: &Call, map: &ClusterMap, id: u64, record: &NodeRecord) -> Vec<String> {
    let mode = call.api.node.config.tls.clients;
    if !call.is_on_own_port() {
        return urls(mode, &record.etcd);
    }
    let own = map.namespace_of(call.api.shard).and_then(|namespace| map.namespace_port(namespace, id));
    own.map_or_else(Vec::new, |(host, port)| urls(mode, &format!("{host}:{port}")))
}

fn member(call: &Call, map: &ClusterMap, id: u64, record: &NodeRecord) -> Member {
    Member {
        id,
        name: format!("n{id}"),
        peer_ur_ls: urls(call.api.node.config.tls.peers, &record.peer),
        client_ur_ls: client_urls(call, map, id, record),
        is_learner: !call.api.votes(NodeId(id)),
    }
}

fn members(call: &Call) -> Vec<Member> {
    let map = call.api.node.shared.table().map.clone();
    map.nodes.iter().map(|(id, record)| member(call, &map, *id, record)).collect()
}

/// Lists the nodes. A member's ID is the node's. A node without a replica of the namespace has no vote, so it is shown as a
/// learner. A linearizable request is answered only by a node that reaches the namespace's leader.
pub async fn member_list(call: Call, request: MemberListRequest) -> Result<MemberListResponse, Status> {
    if request.linearizable {
        call.api.ask::<StatusResponse>(Coordinate::Status, Consistency::Linearizable).await?;
    }
    Ok(MemberListResponse { header: None, members: members(&call) })
}

pub async fn member_add(_: Call, _: MemberAddRequest) -> Result<MemberAddResponse, Status> {
    Err(not_here(JOIN))
}

/// Removes a node, which must be drained or dead so that no data is lost.
pub async fn member_remove(call: Call, request: MemberRemoveRequest) -> Result<MemberRemoveResponse, Status> {
    call.check(Right::Root).await?;
    let node = &call.api.node;
    // The root of any namespace but the default one is a tenant, and all tenants share the nodes. With `auth.required`, that
    // holds for every namespace.
    let is_tenant = call.api.name != DEFAULT_KEYSPACE || node.config.auth.required;
    if is_tenant && call.permit.caller().cluster_user().is_none() {
        return Err(status::of(Error::PermissionDenied));
    }
    if !node.shared.table().map.nodes.contains_key(&request.id) {
        return Err(status::of(Error::MemberNotFound));
    }
    let event = call.permit.event(Category::Admin, vec![request.id.to_string().into()]);
    let outcome =
        |result: &AdminOutcome| if matches!(result, Ok(Ok(()))) { Outcome::Success } else { Outcome::Failure };
    let command = AdminCommand::RemoveNode { node: request.id };
    match node.audit.record_change(event, node.run_admin_command(&command), outcome).await {
        Ok(Ok(())) => Ok(MemberRemoveResponse { header: None, members: members(&call) }),
        Ok(Err(refused)) => Err(Status::failed_precondition(format!("Polder: {}", refused.why))),
        Err(fault) => Err(status::of_fault(&fault)),
    }
}

pub async fn member_update(_: Call, _: MemberUpdateRequest) -> Result<MemberUpdateResponse, Status> {
    Err(not_here(JOIN))
}

pub async fn member_promote(_: Call, _: MemberPromoteRequest) -> Result<MemberPromoteResponse, Status> {
    Err(not_here(JOIN))
}
