use super::*;
use config::{Sources, load};

fn directory_status(directory: u64, initial_members: &[(u64, u64)]) -> DirectoryStatus {
    let initial_members: Directories = initial_members.iter().copied().collect();
    DirectoryStatus {
        directory,
        bootstrapped: !initial_members.is_empty(),
        intact: true,
        initial_members,
        cluster_version: ClusterVersion::FIRST,
    }
}

fn check(answers: &[(u64, DirectoryStatus)], expected: &str) {
    let answers = answers.iter().cloned().collect();
    let said = match evaluate(3, [1, 2, 3].iter(), 33, &answers) {
        Verdict::Decided(decision) => format!("{decision:?}"),
        Verdict::AllEmpty(directories) => format!("all empty {directories:?}"),
        Verdict::Waits(missing) => format!("waits for {missing:?}"),
    };
    assert_eq!(said, expected, "{answers:?}");
}

#[test]
fn bootstraps_only_with_all_nodes_or_as_an_initial_member() {
    let initial_members = [(1, 11), (2, 22), (3, 33)];
    check(&[], "waits for [1, 2]");
    check(&[(1, directory_status(11, &[]))], "waits for [2]");
    check(&[(1, directory_status(11, &[])), (2, directory_status(22, &[]))], "all empty {1: 11, 2: 22, 3: 33}");
    check(&[(1, directory_status(11, &initial_members))], "Bootstrap({1: 11, 2: 22, 3: 33})");
    check(
        &[(1, directory_status(11, &initial_members)), (2, directory_status(22, &[]))],
        "Bootstrap({1: 11, 2: 22, 3: 33})",
    );
}

#[test]
fn state_is_discarded_only_if_it_can_be_rebuilt() {
    let record = NodeRecord::at("h", [1, 2, 3, 4, 5]);
    let can = |nodes: u64, whole: &[u64]| {
        let map = cluster::bootstrap((1..=nodes).map(|i| (i, record.clone())).collect(), cluster::SHARDS_DEFAULT);
        can_rebuild(1, &map, &whole.iter().copied().collect())
    };
    assert!(!can(1, &[]) && !can(2, &[]) && can(2, &[2]));
    assert!(!can(3, &[2]) && can(3, &[2, 3]));
    // With three replicas on five nodes, every other node shares a shard with node 1.
    assert!(!can(5, &[3, 4, 5]) && can(5, &[2, 3, 4, 5]));
}

/// Starts a peer that answers after a delay, and rejects the caller's identity if `doubt` is set.
async fn other(config: &mut Config, id: u64, after: Duration, doubt: Option<&'static str>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let peer = listener.local_addr().unwrap().to_string();
    config.peers.insert(id, NodeRecord { peer, ..NodeRecord::at("h", [1, 2, 3, 4, 5]) });
    let refused = doubt.map(Refused::retryable);
    let hello = Hello { refused, ..Hello::new(config.cluster.clone(), NodeId(id), id) };
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            read_hello(&mut stream, &mut BytesMut::new()).await.unwrap();
            tokio::time::sleep(after).await;
            let mut out = Vec::new();
            hello.encode_into(&mut out).unwrap();
            stream.write_all(&out).await.unwrap();
        }
    });
}

/// The peer that answers first may have been down when this node voted for the other one.
#[tokio::test]
async fn one_objection_rejects_a_copied_directory_despite_a_majority() {
    let folder = tempfile::tempdir().unwrap();
    let data_dir = ("data_dir".to_owned(), folder.path().display().to_string());
    let mut config = load(&Sources { overrides: vec![data_dir], ..Sources::default() }).unwrap();
    config.raft.election_timeout = Duration::from_millis(20);
    let data = crate::datadir::DataDir::open(&config, 1, 1).unwrap();
    let mut found = data.ledger();
    let hello = Hello::new(config.cluster.clone(), config.node, 1);
    let listener = crate::net::BoundPort::new(([127, 0, 0, 1], 0).into(), "a test")
        .unwrap()
        .listen(&crate::net::Transport::default(), tls::Service::Http)
        .unwrap();
    other(&mut config, 2, Duration::ZERO, None).await;
    let believed = confirm_identity(&config, &hello, (&data, &mut found), &listener, &WaitReason::default()).await;
    assert!(believed.is_ok(), "{believed:?}");
    other(&mut config, 3, Duration::from_millis(50), Some("a copy")).await;
    let refused = confirm_identity(&config, &hello, (&data, &mut found), &listener, &WaitReason::default()).await;
    assert!(matches!(&refused, Err(StartError::Refused(why)) if why == "a copy"), "{refused:?}");
}

#[test]
fn joins_a_cluster_that_was_bootstrapped_with_another_directory() {
    let initial_members = [(1, 11), (2, 22), (3, 32)];
    let join = "Join({1: 11, 2: 22, 3: 32})";
    check(&[(1, directory_status(11, &initial_members))], join);
    check(&[(2, directory_status(22, &[])), (1, directory_status(11, &initial_members))], join);
    check(
        &[(1, directory_status(11, &[(1, 11), (2, 22), (3, 33)])), (2, directory_status(22, &initial_members))],
        join,
    );
    check(&[(1, directory_status(11, &[(1, 11)]))], "Join({1: 11})");
}

#[test]
fn a_new_directory_gets_the_version_that_the_whole_cluster_supports() {
    let hello = |node: u64, cluster_version_max: u32, founded: Option<u32>| {
        let mut hello = Hello {
            cluster_version_max: ClusterVersion(cluster_version_max),
            ..Hello::new("c".into(), NodeId(node), 1)
        };
        (hello.directory_status.bootstrapped, hello.directory_status.cluster_version) =
            (founded.is_some(), ClusterVersion(founded.unwrap_or(1)));
        (node, hello)
    };
    let level = |hellos: &[(u64, Hello)]| match cluster_version(ClusterVersion(3), &hellos.iter().cloned().collect()) {
        Ok(level) => level.to_string(),
        Err(why) => why.to_string().lines().next().unwrap_or_default().to_owned(),
    };
    assert_eq!(level(&[]), "3", "alone");
    assert_eq!(level(&[hello(1, 4, None), hello(2, 2, None)]), "2", "founders");
    assert_eq!(level(&[hello(1, 4, Some(2)), hello(2, 1, None)]), "2", "a cluster that exists");
    let later = level(&[hello(1, 4, Some(2)), hello(2, 4, Some(4))]);
    assert_eq!(later, "the cluster is at version 4, and this release supports cluster versions up to 3");
}
