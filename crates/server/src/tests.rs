//! What a panic does to a running node.

use super::*;
use config::{Sources, load};
use host::tasks;
use std::net::TcpListener;

const DEADLINE: Duration = Duration::from_secs(60);

fn start(directory: &Path) -> Server {
    let ports = ["redis", "redis_cluster", "peer", "http", "etcd"]
        .map(|name| (name, TcpListener::bind("127.0.0.1:0").unwrap()));
    let listen = ports.iter().map(|(name, port)| (format!("listen.{name}"), port.local_addr().unwrap().to_string()));
    let others = [("data_dir", directory.join("data").display().to_string()), ("alerts.interval", "100ms".to_owned())];
    let overrides = listen.chain(others.map(|(key, value)| (key.to_owned(), value))).collect();
    drop(ports);
    Server::start(load(&Sources { overrides, ..Sources::default() }).unwrap_or_else(|errors| panic!("{errors}")))
        .unwrap()
}

#[test]
fn a_panic_of_a_job_raises_an_alert_and_that_of_an_essential_task_stops_the_node() {
    let directory = tempfile::tempdir().unwrap();
    let server = start(directory.path());
    let client = api::Client::new(&server.node.config.listen.http.to_string());
    let fires = || {
        let names_job = |alert: &api::Alert| alert.rule == "task-failed" && alert.summary.contains("planted-job");
        client.alerts().is_ok_and(|list| list.alerts.iter().any(names_job))
    };
    let context = server.runtime.enter();
    let _job = tasks::spawn_job("planted-job", &(), |()| async { panic!("planted") }).owned();
    wait(Instant::now() + DEADLINE, fires);
    assert!(fires());
    assert!(
        futures_util::FutureExt::now_or_never(server.node.lifecycle.ended()).is_none(),
        "a job does not stop the node"
    );

    server.node.lifecycle.spawn_essential("planted-task", async { panic!("planted") });
    let ended = server.runtime.block_on(tokio::time::timeout(DEADLINE, server.node.lifecycle.ended()));
    assert_eq!(ended, Ok(End::Failed("the task 'planted-task' has panicked".to_owned())));
    drop(context);
    server.stop();
}
