//! The etcd v3 API: gRPC and its JSON form, on one port.
//!
//! ```text
//!   HTTP/2: gRPC ─┐                                    ┌─ read here, under a lease
//!   HTTP/1: JSON ─┴─ rpc ─▶ kv, lease, lock, … ─▶ Call ┴─ worker or Dispatcher ─▶ the shard's leader
//!                      └──▶ watch ─▶ node::watch::Hub ◀── tail: events as the local replica applies them
//! ```
//!
//! A service's method is one function from a request to an answer; `rpc` serves it in both forms, and completes the headers of its
//! answers. JSON also travels over a `websocket`. An answer too `large` for memory is read in pages while it is sent.
//! Any node serves any request, for any etcd namespace (`port`). A connection and its calls are one task (`streams`).
//!
//! Invariants: `cluster_id` and `member_id` never change, `raft_term` never falls; errors have etcd's texts and codes.
//!
//! Not here: what a request to the shard means (`state::coordination`), which watcher gets an event (`node::watch`).

mod audit;
mod auth;
mod authority;
mod call;
mod caller;
mod cluster;
mod codec;
mod connections;
mod consistency;
mod cost;
mod election;
mod header;
mod health;
mod http;
mod http_caller;
mod intake;
mod json;
mod key_count;
mod kv;
mod large;
mod lease;
mod lenient;
mod lock;
mod login;
mod maintenance;
mod meter;
mod metrics;
mod paging;
mod port;
mod queue;
mod rpc;
mod snapshot;
mod splice;
mod status;
mod streams;
mod traffic;
mod unary;
mod watch;
mod websocket;

use host::layers::Layers;
pub use http_caller::HttpCaller;

use auth::{root, user};
use axum::Router;
use axum::routing::get;
use host::Node;
use host::admission::Need::{Data, Login, Root, Write};
use host::net::Listener;
use port::Port;
use rpc::{Methods, Routes};
use std::sync::Arc;
use tokio::sync::watch::Receiver;

/// The etcd API of a node, which all its ports with that protocol share.
#[derive(Clone)]
pub struct Etcd {
    port: Arc<Port>,
    routes: Routes,
}

impl Etcd {
    /// Builds the API.
    pub fn new(node: Arc<Node>) -> Etcd {
        let port = Arc::new(Port::new(node));
        port.node.meters.collectors.lock().push(Arc::<Port>::downgrade(&port));
        Etcd { routes: routes(&port), port }
    }

    /// The layers' access to the etcd namespaces.
    pub fn layers(&self) -> Layers {
        let port = self.port.clone();
        Layers::new(port.node.clone(), move |name| Some(port.keyspace(name).ok()?))
    }

    /// Serves a port until `stop` is set, and then what is under way. A namespace's own port serves only its `keyspace`.
    pub async fn serve(self, listener: Listener, keyspace: Option<String>, stop: Receiver<bool>) {
        connections::serve(listener, self.routes, keyspace, self.port.node.clone(), stop).await;
    }
}

fn routes(port: &Arc<Port>) -> Routes {
    let plain = Router::new()
        .route("/version", get(http::version))
        .route("/health", get(http::health))
        .route("/livez", get(http::live))
        .route("/livez/{check}", get(http::live))
        .route("/readyz", get(http::ready))
        .route("/readyz/{check}", get(http::ready))
        .route("/metrics", get(metrics::metrics))
        .with_state(port.clone());
    methods(Methods::new(port.clone())).into_routes(plain)
}

/// Every method with its name in gRPC, its paths in JSON, and what a caller needs unless admission exempts the method.
fn methods(methods: Methods) -> Methods {
    methods
        .unary("etcdserverpb.KV/Range", &["kv/range"], Data, kv::range)
        .stream("etcdserverpb.KV/RangeStream", &["kv/range/stream"], Data, kv::range_stream)
        .unary("etcdserverpb.KV/Put", &["kv/put"], Write, kv::put)
        .unary("etcdserverpb.KV/DeleteRange", &["kv/deleterange"], Write, kv::delete_range)
        .unary("etcdserverpb.KV/Txn", &["kv/txn"], Data, kv::txn)
        .unary("etcdserverpb.KV/Compact", &["kv/compaction"], Write, kv::compact)
        .unary("polder.Import/Write", &["polder/import"], Write, kv::import)
        .stream("etcdserverpb.Watch/Watch", &["watch"], Data, watch::watch)
        .unary("etcdserverpb.Lease/LeaseGrant", &["lease/grant"], Write, lease::grant)
        .unary("etcdserverpb.Lease/LeaseRevoke", &["lease/revoke", "kv/lease/revoke"], Write, lease::revoke)
        .stream("etcdserverpb.Lease/LeaseKeepAlive", &["lease/keepalive"], Write, lease::keep_alive)
        .unary(
            "etcdserverpb.Lease/LeaseTimeToLive",
            &["lease/timetolive", "kv/lease/timetolive"],
            Data,
            lease::time_to_live,
        )
        .unary("etcdserverpb.Lease/LeaseLeases", &["lease/leases", "kv/lease/leases"], Data, lease::leases)
        .unary("etcdserverpb.Cluster/MemberList", &["cluster/member/list"], Login, cluster::member_list)
        .unary("etcdserverpb.Cluster/MemberAdd", &["cluster/member/add"], Root, root(cluster::member_add))
        .unary("etcdserverpb.Cluster/MemberRemove", &["cluster/member/remove"], Root, cluster::member_remove)
        .unary("etcdserverpb.Cluster/MemberUpdate", &["cluster/member/update"], Root, root(cluster::member_update))
        .unary("etcdserverpb.Cluster/MemberPromote", &["cluster/member/promote"], Root, root(cluster::member_promote))
        .unary("etcdserverpb.Maintenance/Alarm", &["maintenance/alarm"], Login, maintenance::alarm)
        .unary("etcdserverpb.Maintenance/Status", &["maintenance/status"], Login, user(maintenance::status))
        .unary("etcdserverpb.Maintenance/Defragment", &["maintenance/defragment"], Root, root(maintenance::defragment))
        .unary("etcdserverpb.Maintenance/Hash", &["maintenance/hash"], Root, root(maintenance::hash))
        .unary("etcdserverpb.Maintenance/HashKV", &["maintenance/hashkv"], Root, root(maintenance::hash_kv))
        .stream("etcdserverpb.Maintenance/Snapshot", &["maintenance/snapshot"], Root, root(snapshot::snapshot))
        .unary(
            "etcdserverpb.Maintenance/MoveLeader",
            &["maintenance/transfer-leadership"],
            Root,
            maintenance::move_leader,
        )
        .unary("etcdserverpb.Maintenance/Downgrade", &["maintenance/downgrade"], Root, root(maintenance::downgrade))
        .unary("v3lockpb.Lock/Lock", &["lock/lock"], Write, lock::lock)
        .unary("v3lockpb.Lock/Unlock", &["lock/unlock"], Write, lock::unlock)
        .unary("v3electionpb.Election/Campaign", &["election/campaign"], Write, election::campaign)
        .unary("v3electionpb.Election/Proclaim", &["election/proclaim"], Write, election::proclaim)
        .unary("v3electionpb.Election/Leader", &["election/leader"], Data, election::leader)
        .stream("v3electionpb.Election/Observe", &["election/observe"], Data, election::observe)
        .unary("v3electionpb.Election/Resign", &["election/resign"], Write, election::resign)
        .unary("etcdserverpb.Auth/AuthEnable", &["auth/enable"], Root, auth::enable)
        .unary("etcdserverpb.Auth/AuthDisable", &["auth/disable"], Root, auth::disable)
        .unary("etcdserverpb.Auth/AuthStatus", &["auth/status"], Login, auth::status)
        .unary("etcdserverpb.Auth/Authenticate", &["auth/authenticate"], Login, login::authenticate)
        .unary("etcdserverpb.Auth/UserAdd", &["auth/user/add"], Root, auth::user_add)
        .unary("etcdserverpb.Auth/UserGet", &["auth/user/get"], Login, auth::user_get)
        .unary("etcdserverpb.Auth/UserList", &["auth/user/list"], Root, auth::user_list)
        .unary("etcdserverpb.Auth/UserDelete", &["auth/user/delete"], Root, auth::user_delete)
        .unary("etcdserverpb.Auth/UserChangePassword", &["auth/user/changepw"], Root, auth::user_change_password)
        .unary("etcdserverpb.Auth/UserGrantRole", &["auth/user/grant"], Root, auth::user_grant_role)
        .unary("etcdserverpb.Auth/UserRevokeRole", &["auth/user/revoke"], Root, auth::user_revoke_role)
        .unary("etcdserverpb.Auth/RoleAdd", &["auth/role/add"], Root, auth::role_add)
        .unary("etcdserverpb.Auth/RoleGet", &["auth/role/get"], Login, auth::role_get)
        .unary("etcdserverpb.Auth/RoleList", &["auth/role/list"], Root, auth::role_list)
        .unary("etcdserverpb.Auth/RoleDelete", &["auth/role/delete"], Root, auth::role_delete)
        .unary("etcdserverpb.Auth/RoleGrantPermission", &["auth/role/grant"], Root, auth::role_grant_permission)
        .unary("etcdserverpb.Auth/RoleRevokePermission", &["auth/role/revoke"], Root, auth::role_revoke_permission)
        .unary("grpc.health.v1.Health/Check", &[], Login, health::check)
        .unary("grpc.health.v1.Health/List", &[], Login, health::list)
        .stream("grpc.health.v1.Health/Watch", &[], Login, health::watch)
}
