//! Nodes of two versions in one cluster: the earlier one is this program, acting as one that knows only the first level.

use crate::harness::{Cluster, eventually, http, order, post_with};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use server::{AdminCommand, ClusterMap, ClusterVersion, StartError};

fn map(cluster: &Cluster, node: usize) -> ClusterMap {
    ClusterMap::from_json(http(cluster.ports[node].http, "/cluster/map").1.as_bytes()).unwrap_or_default()
}

fn promised(cluster: &Cluster, node: usize) -> Vec<u64> {
    map(cluster, node).rise.iter().flat_map(|rise| rise.promised.iter().copied()).collect()
}

impl Cluster {
    fn restart_knowing(&mut self, node: usize, cluster_version_max: ClusterVersion) -> Result<(), String> {
        self.stop_node(node);
        self.cluster_version_max = cluster_version_max;
        self.start_node(node).map_err(|error| error.to_string())
    }
}

#[test]
fn a_level_is_used_when_no_node_can_go_back_behind_it() {
    let (first, latest) = (ClusterVersion::FIRST, ClusterVersion::LATEST);
    let mut cluster = Cluster::start_knowing(first, 3, &[]);
    assert_eq!(map(&cluster, 0).cluster_version, first, "what all founders know");

    // Before anybody asked for more, a node goes on with the later version, and back.
    for cluster_version_max in [latest, first, latest] {
        cluster.restart_knowing(0, cluster_version_max).unwrap();
        cluster.wait_ready();
        assert_eq!(cluster.client(0).insist("SET a 1"), "+OK");
    }

    // Those that know the level promise, the others go on as they are: nobody uses it yet.
    cluster.restart_knowing(1, latest).unwrap();
    cluster.wait_ready();
    assert_eq!(order(cluster.ports[2].http, &AdminCommand::Raise { level: latest }), (200, "done\n".to_owned()));
    eventually("two nodes have promised", || promised(&cluster, 2) == [1, 2]);
    assert_eq!(cluster.client(2).insist("INCR n"), ":1");
    let refused = cluster.restart_knowing(1, first).unwrap_err();
    assert!(refused.contains("its cluster was upgraded"), "{refused}");
    cluster.cluster_version_max = latest;
    cluster.start_node(1).unwrap_or_else(|e| panic!("{e}"));
    cluster.wait_ready();
    assert!((0..3).all(|node| map(&cluster, node).cluster_version == first));

    cluster.restart_knowing(2, latest).unwrap();
    eventually("the level is raised on all nodes", || (0..3).all(|node| map(&cluster, node).cluster_version == latest));
    cluster.wait_ready();
    assert_eq!(cluster.client(2).insist("GET n"), "1");

    // Neither with its data nor without can the earlier version take part from here on.
    let refused = cluster.restart_knowing(2, first).unwrap_err();
    assert!(refused.contains("its cluster was upgraded"), "{refused}");
    std::fs::remove_dir_all(cluster.dir.path().join("n3")).unwrap();
    let refused = cluster.start_node(2).unwrap_err().to_string();
    assert!(refused.starts_with(&format!("the cluster is at version {latest}")), "{refused}");
    cluster.cluster_version_max = latest;
    cluster.start_node(2).unwrap_or_else(|e| panic!("{e}"));
    cluster.wait_ready();
    assert_eq!(cluster.client(2).insist("GET n"), "1");
}

#[test]
fn map_and_users_become_keys_when_the_level_rises() {
    let mut cluster = Cluster::start_knowing(ClusterVersion::FIRST, 3, &[]);
    assert_eq!(cluster.client(0).insist("ACL SETUSER early on >secret +@all"), "+OK");
    for node in 0..3 {
        cluster.restart_knowing(node, ClusterVersion::LATEST).unwrap();
        cluster.wait_ready();
    }
    // No key of the engine is so long.
    assert_eq!(cluster.client(0).insist(&format!("ACL SETUSER {}", "n".repeat(65_520))), "+OK");
    let question = format!(r#"{{"key":"{}"}}"#, BASE64_STANDARD.encode("/level"));
    let level = |port| post_with(port, "/v3/kv/range", "polder-keyspace: polder.system\r\n", &question).1;
    let port = cluster.ports[1].etcd;
    assert!(level(port).contains("no etcd namespace"), "{}", level(port));

    assert_eq!(order(cluster.ports[2].http, &AdminCommand::Raise { level: ClusterVersion::LATEST }).0, 200);
    let risen = format!(r#""value":"{}""#, BASE64_STANDARD.encode(ClusterVersion::LATEST.to_string()));
    eventually("the level is a key", || level(port).contains(&risen));
    // Both are changed from what the keys hold.
    assert_eq!(cluster.client(0).insist("ACL SETUSER late"), "+OK");
    assert_eq!(cluster.client(0).say("AUTH early secret"), "+OK");
    assert_eq!(order(cluster.ports[2].http, &AdminCommand::Pause).0, 200);
    eventually("the order is in force", || map(&cluster, 0).placement_paused);
}

#[test]
fn the_node_that_held_the_level_up_hears_that_it_is_forgotten() {
    let mut cluster = Cluster::start_knowing(ClusterVersion::FIRST, 4, &[]);
    cluster.stop_node(3);
    let config = cluster.config(3);
    let earlier = std::thread::spawn(|| server::run(config));
    for node in 0..3 {
        cluster.restart_knowing(node, ClusterVersion::LATEST).unwrap();
    }
    let is_done = |what: &AdminCommand| order(cluster.ports[0].http, what).0 == 200;
    eventually("the level is to rise", || is_done(&AdminCommand::Raise { level: ClusterVersion::LATEST }));
    eventually("the others have promised", || promised(&cluster, 0) == [1, 2, 3]);
    eventually("it is drained", || is_done(&AdminCommand::Drain { node: 4 }));
    eventually("it is forgotten", || is_done(&AdminCommand::RemoveNode { node: 4 }));
    eventually("it ends", || earlier.is_finished());
    let ended = earlier.join().unwrap();
    assert!(matches!(ended, Err(StartError::Removed)), "{ended:?}");
    assert_eq!(map(&cluster, 0).cluster_version, ClusterVersion::LATEST);
}
