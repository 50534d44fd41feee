//! The calls of etcd's clients that go on: watching, keeping leases alive, snapshots.

use crate::harness::grpc::{Stream, call, connect, play};
use crate::harness::{Cluster, WAIT_MAX, eventually, http};
use bolt::{Reader, schema};
use bytes::Bytes;
use etcd::authpb::{Permission, Role, User, UserAddOptions};
use etcd::etcdserverpb::watch_request::RequestUnion;
use etcd::etcdserverpb::*;
use h2::client::SendRequest;
use server::ClusterMap;
use std::io::Cursor;
use tokio::runtime::Runtime;
use tokio::time::timeout;

/// The hash of "brought".
const HASH: &str = "$2b$04$abcdefghijklmnopqrstuuFVtNzVBXD6WP27WW7IBAjW.WXWpu0Iu";

async fn put(client: &SendRequest<Bytes>, key: &str, value: &str) {
    let put = PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..Default::default() };
    let _: PutResponse = call(client, "etcdserverpb.KV/Put", &put).await;
}

fn create(key: &str, start_revision: i64) -> WatchRequest {
    let create = WatchCreateRequest { key: key.to_owned().into(), start_revision, ..Default::default() };
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

/// Watchers of the node, as it says itself.
fn watchers(port: u16) -> u64 {
    let metrics = http(port, "/metrics").1;
    let line = metrics.lines().find_map(|line| line.strip_prefix("etcd_debugging_mvcc_watcher_total "));
    line.unwrap().parse().unwrap()
}

#[test]
fn watchers_of_a_stream_are_told_together() {
    const WATCHERS: usize = 1_000;
    play(|client, _| async move {
        let requests = vec![create("k", 0); WATCHERS];
        let mut stream = Stream::open(&client, "etcdserverpb.Watch/Watch", &requests).await;
        for id in 0..WATCHERS as i64 {
            let created: WatchResponse = stream.hear().await.unwrap();
            assert_eq!((created.watch_id, created.created), (id, true));
        }
        stream.frames = 0;
        put(&client, "k", "v").await;
        for id in 0..WATCHERS as i64 {
            let told: WatchResponse = stream.hear().await.unwrap();
            assert_eq!((told.watch_id, told.events.len()), (id, 1));
        }
        assert!(stream.frames < WATCHERS / 20, "{} frames", stream.frames);
    });
}

#[test]
fn a_stream_ends_with_its_client_and_one_that_is_silent_goes_on() {
    play(|client, port| async move {
        for n in 0..10 {
            put(&client, "k", &n.to_string()).await;
        }
        // One from the past, one of the present, one that is asked for later.
        let mut stream = Stream::open(&client, "etcdserverpb.Watch/Watch", &[create("k", 2), create("other", 0)]).await;
        let (mut values, mut created) = (Vec::new(), 0);
        // The events of the first watcher may come before or after the creation of the second.
        while values.len() < 10 || created < 2 {
            let told: WatchResponse = stream.hear().await.unwrap();
            created += usize::from(told.created);
            values.extend(told.events.into_iter().map(|event| event.kv.unwrap().value));
        }
        assert_eq!(values, (0..10).map(|n| n.to_string()).collect::<Vec<_>>());
        stream.say(&create("third", 0));
        let created: WatchResponse = stream.hear().await.unwrap();
        assert_eq!((created.watch_id, created.created, watchers(port)), (2, true, 3));
        put(&client, "third", "late").await;
        assert_eq!(stream.hear::<WatchResponse>().await.unwrap().watch_id, 2);
        drop(stream);
        eventually("the watchers to end", || watchers(port) == 0);
    });
}

#[test]
fn leases_are_renewed_together_and_answered_in_order() {
    const LEASES: i64 = 300;
    play(|client, _| async move {
        for id in 1..=LEASES {
            let grant = LeaseGrantRequest { id, ttl: 60 + id };
            let _: LeaseGrantResponse = call(&client, "etcdserverpb.Lease/LeaseGrant", &grant).await;
        }
        let renewals: Vec<_> = (0..=LEASES).map(|id| LeaseKeepAliveRequest { id }).collect();
        let mut stream = Stream::open(&client, "etcdserverpb.Lease/LeaseKeepAlive", &renewals).await;
        for id in 0..=LEASES {
            let renewed: LeaseKeepAliveResponse = stream.hear().await.unwrap();
            // There is none with the first number.
            assert_eq!((renewed.id, renewed.ttl), (id, if id == 0 { 0 } else { 60 + id }));
        }
        stream.say(&LeaseKeepAliveRequest { id: 7 });
        assert_eq!(stream.hear::<LeaseKeepAliveResponse>().await.unwrap().ttl, 67);
    });
}

/// The pairs of a bucket, with their values as messages.
fn bucket<T: prost::Message + Default>(file: &[u8], name: &str) -> Vec<T> {
    let mut found = Vec::new();
    let mut reader = Reader::open(Cursor::new(file)).unwrap();
    reader
        .pairs::<bolt::Error>(name, |_, record| {
            found.push(T::decode(record).unwrap());
            Ok(())
        })
        .unwrap();
    found
}

/// Adds a user whose password is "brought", or who has none.
async fn add_user(client: &SendRequest<Bytes>, name: &str, no_password: bool) {
    let (name, options, hashed_password) = (name.to_owned(), Some(UserAddOptions { no_password }), base64(HASH));
    let add = AuthUserAddRequest { name, password: String::new(), options, hashed_password };
    let _: AuthUserAddResponse = call(client, "etcdserverpb.Auth/UserAdd", &add).await;
}

/// The file that a node sends; nothing when it fails.
async fn snapshot(client: &SendRequest<Bytes>) -> Vec<u8> {
    let mut stream = Stream::open(client, "etcdserverpb.Maintenance/Snapshot", &[SnapshotRequest {}]).await;
    let mut file = Vec::new();
    while let Some(SnapshotResponse { blob, .. }) = stream.hear().await {
        file.extend_from_slice(&blob);
    }
    file
}

#[test]
fn a_snapshot_holds_users_and_roles() {
    play(|client, _| async move {
        let _: AuthRoleAddResponse =
            call(&client, "etcdserverpb.Auth/RoleAdd", &AuthRoleAddRequest { name: "r".to_owned() }).await;
        let permission = Permission { perm_type: 2, key: "k".into(), range_end: "l".into() };
        let grant = AuthRoleGrantPermissionRequest { name: "r".to_owned(), perm: Some(permission.clone()) };
        let _: AuthRoleGrantPermissionResponse = call(&client, "etcdserverpb.Auth/RoleGrantPermission", &grant).await;
        add_user(&client, "ann", false).await;
        add_user(&client, "bob", true).await;
        let grant = AuthUserGrantRoleRequest { user: "ann".to_owned(), role: "r".to_owned() };
        let _: AuthUserGrantRoleResponse = call(&client, "etcdserverpb.Auth/UserGrantRole", &grant).await;

        let file = snapshot(&client).await;
        let user = |name: &'static str, password: &'static str, roles: &[&str]| User {
            name: name.into(),
            password: password.into(),
            roles: roles.iter().map(|role| (*role).to_owned()).collect(),
            options: Some(UserAddOptions { no_password: password.is_empty() }),
        };
        assert_eq!(bucket::<User>(&file, schema::USERS), [user("ann", HASH, &["r"]), user("bob", "", &[])]);
        assert_eq!(bucket::<Role>(&file, schema::ROLES), [Role { name: "r".into(), key_permission: vec![permission] }]);
        let mut pairs = Vec::new();
        let mut reader = Reader::open(Cursor::new(&file)).unwrap();
        let each = |name: &[u8], value: &[u8]| {
            pairs.push((String::from_utf8_lossy(name).into_owned(), value.to_vec()));
            Ok::<(), bolt::Error>(())
        };
        reader.pairs(schema::AUTH, each).unwrap();
        // It began with 1; since then there were five changes.
        let revision = vec![0, 0, 0, 0, 0, 0, 0, 6];
        assert_eq!(pairs, [("authEnabled".to_owned(), vec![0]), ("authRevision".to_owned(), revision)]);
    });
}

/// A node without a replica asks the leader for one after the other.
#[test]
fn users_and_roles_may_go_while_a_snapshot_is_made() {
    const STAY: usize = 30;
    const SNAPSHOTS: usize = 30;
    let cluster = Cluster::start(4, &[]);
    let map = ClusterMap::from_json(http(cluster.ports[0].http, "/cluster/map").1.as_bytes()).unwrap();
    let (_, shard) = map.shards_of(map.namespace("coordination").unwrap().0).next().unwrap();
    let port = |hosts: bool| {
        let mut nodes = (1..).zip(&cluster.ports);
        nodes.find(|(node, _)| shard.replicas.contains(node) == hosts).unwrap().1.etcd
    };
    let story = async {
        let (client, other) = (connect(port(false)).await, connect(port(true)).await);
        for n in 0..STAY {
            add_user(&client, &format!("stays {n:02}"), true).await;
        }
        let coming_and_going = tokio::spawn(async move {
            loop {
                add_user(&other, "z", false).await;
                let role = AuthRoleAddRequest { name: "z".to_owned() };
                let _: AuthRoleAddResponse = call(&other, "etcdserverpb.Auth/RoleAdd", &role).await;
                let user = AuthUserDeleteRequest { name: "z".to_owned() };
                let _: AuthUserDeleteResponse = call(&other, "etcdserverpb.Auth/UserDelete", &user).await;
                let role = AuthRoleDeleteRequest { role: "z".to_owned() };
                let _: AuthRoleDeleteResponse = call(&other, "etcdserverpb.Auth/RoleDelete", &role).await;
            }
        });
        for n in 0..SNAPSHOTS {
            let file = snapshot(&client).await;
            assert!(!file.is_empty(), "snapshot {n} failed");
            assert!(bucket::<User>(&file, schema::USERS).len() >= STAY);
        }
        assert!(!coming_and_going.is_finished());
        coming_and_going.abort();
    };
    Runtime::new().unwrap().block_on(async { timeout(WAIT_MAX, story).await.unwrap() });
}

fn base64(text: &str) -> String {
    use base64::Engine as _;
    base64::engine::general_purpose::STANDARD.encode(text)
}
