//! Whole runs against scripted servers. No assertion depends on how fast the machine is.

mod server;

use crate::*;
use command::{Reply, slot_of};
use server::{Action, Store, start};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// A run of an hour, which the tests interrupt.
pub fn plan() -> Plan {
    Plan {
        read_percent: 50,
        clients: 2,
        pipeline: 4,
        rate: None,
        keys: 100,
        value_bytes: 16,
        prefix: "bench:".to_owned(),
        warmup: Duration::ZERO,
        duration: Duration::from_hours(1),
        timeout: Duration::from_secs(60),
        threads: 1,
        allow_eviction: false,
    }
}

fn target(endpoints: &[Endpoint]) -> Target {
    let endpoints = endpoints.to_vec();
    Target {
        protocol: Protocol::Redis,
        endpoints,
        tls: None,
        login: None,
        allow_cleartext_login: false,
        namespace: None,
    }
}

/// Runs until the progress meets a condition, or the run ends by itself.
fn run_until(target: &Target, plan: &Plan, is_enough: impl Fn(Progress) -> bool) -> Outcome {
    let control = Arc::new(Control::default());
    std::thread::scope(|scope| {
        let running = scope.spawn(|| run(target, plan, &control));
        while !running.is_finished() && !is_enough(control.progress()) {
            std::thread::sleep(Duration::from_millis(5));
        }
        control.interrupt();
        running.join().unwrap()
    })
}

fn failure(target: &Target) -> Error {
    run_until(target, &plan(), |progress| progress.requests > 0).report.unwrap_err()
}

fn kinds(report: &Report) -> Vec<(&str, u64)> {
    report.errors.iter().map(|error| (error.kind.as_str(), error.count)).collect()
}

fn refuse(text: &'static str) -> Action {
    Action::Reply(Reply::error(text))
}

/// A server that does something else for its `nth` GET. The first GET is the preflight's.
fn on_get(store: &Store, nth: u64, action: impl Fn() -> Action + Send + Sync + 'static) -> Endpoint {
    let gets = AtomicU64::new(1);
    start(
        store,
        move |name, _| if name == "GET" && gets.fetch_add(1, Relaxed) == nth { action() } else { Action::Serve },
    )
}

#[test]
fn an_interrupted_run_reports_and_leaves_only_the_users_keys() {
    let store = Store::default();
    store.lock().extend(["bench:00".to_owned(), "user".to_owned()]);
    let before = store.lock().clone();
    let servers = [(); 2].map(|()| start(&store, |_, _| Action::Serve));
    let outcome = run_until(&target(&servers), &plan(), |progress| progress.requests >= 200);
    let report = outcome.report.unwrap();
    assert_eq!((report.interrupted, report.addresses.len(), kinds(&report)), (true, 2, vec![]));
    assert_eq!(report.get.unwrap().requests + report.set.unwrap().requests, report.total.requests);
    assert_eq!((outcome.cleanup.keys_left, &*store.lock()), (0, &before));
}

#[test]
fn refused_requests_are_counted_by_kind_and_not_as_throughput() {
    let server = start(&Store::default(), {
        let gets = AtomicU64::new(0);
        move |name, _| if name == "GET" && gets.fetch_add(1, Relaxed) > 0 { refuse("BUSY no") } else { Action::Serve }
    });
    let plan = Plan { read_percent: 100, ..plan() };
    let report = run_until(&target(&[server]), &plan, |progress| progress.errors >= 50).report.unwrap();
    assert_eq!((report.total.requests, report.total.latency_ms), (0, None));
    assert_eq!(kinds(&report), [("BUSY", report.error_count())]);
}

#[test]
fn a_stall_in_an_open_loop_delays_every_request_that_was_due() {
    let stall = || {
        std::thread::sleep(Duration::from_millis(500));
        Action::Serve
    };
    let server = on_get(&Store::default(), 2, stall);
    let plan = Plan { read_percent: 100, clients: 1, pipeline: 1, rate: Some(200), ..plan() };
    let report = run_until(&target(&[server]), &plan, |progress| progress.requests >= 100).report.unwrap();
    // The first 50 requests were due at least 250 ms before the stall ended.
    let latency = report.total.latency_ms.unwrap();
    let tail = if report.total.requests < 400 { latency.p90 } else { latency.max };
    assert!(tail >= 250.0, "{latency:?}");
    assert!(report.rate.unwrap().send_delay_ms.unwrap().max >= 490.0);
}

#[test]
fn a_rate_beyond_the_server_is_not_sustained() {
    let server = start(&Store::default(), |_, _| Action::Serve);
    let plan = Plan { rate: Some(10_000_000), duration: Duration::from_millis(100), ..plan() };
    let report = run_until(&target(&[server]), &plan, |_| false).report.unwrap();
    let rate = report.rate.unwrap();
    assert!(!rate.sustained && rate.unsent > 0 && !report.interrupted, "{rate:?}");
}

#[test]
fn redirections_are_followed_and_are_no_errors() {
    let store = Store::default();
    let leader = start(&store, |_, _| Action::Serve);
    let port = leader.port;
    let follower = start(&Store::default(), move |name, key| match name {
        "GET" | "SET" | "DEL" => {
            Action::Reply(Reply::Error(format!("MOVED {} :{port}", slot_of(key.as_bytes()).0).into()))
        }
        _ => Action::Serve,
    });
    let report = run_until(&target(&[follower]), &plan(), |progress| progress.requests >= 200).report.unwrap();
    assert_eq!((report.sharded, kinds(&report), &report.addresses), (true, vec![], &vec![leader.to_string()]));
    assert!(store.lock().is_empty());
}

#[test]
fn a_client_reconnects_after_a_lost_connection() {
    let server = on_get(&Store::default(), 2, || Action::Close);
    let plan = Plan { read_percent: 100, clients: 1, pipeline: 1, ..plan() };
    let report = run_until(&target(&[server]), &plan, |progress| progress.requests >= 10).report.unwrap();
    assert_eq!(kinds(&report), [("connection lost", 1)]);
}

#[test]
fn a_request_without_a_reply_times_out() {
    let server = on_get(&Store::default(), 2, || Action::Hang);
    let plan = Plan { read_percent: 100, clients: 1, timeout: Duration::from_millis(100), ..plan() };
    let report = run_until(&target(&[server]), &plan, |progress| progress.errors > 0).report.unwrap();
    assert_eq!(kinds(&report), [("timeout", report.error_count())]);
}

#[test]
fn a_write_that_times_out_is_reported_with_the_cleanup() {
    // The first SET is the preflight's.
    let sets = AtomicU64::new(0);
    let hangs = move |name: &str| name == "SET" && sets.fetch_add(1, Relaxed) == 1;
    let server = start(&Store::default(), move |name, _| if hangs(name) { Action::Hang } else { Action::Serve });
    let plan = Plan { read_percent: 0, clients: 1, timeout: Duration::from_millis(100), ..plan() };
    let cleanup = run_until(&target(&[server]), &plan, |progress| progress.errors > 0).cleanup;
    assert!(cleanup.timed_out_writes > 0, "{cleanup:?}");
}

#[test]
fn loading_and_deleting_retry_transient_errors() {
    let (store, commands) = (Store::default(), AtomicU64::new(0));
    let server = start(&store, move |name, _| match name {
        "SET" | "DEL" if commands.fetch_add(1, Relaxed) % 7 == 0 => refuse("TRYAGAIN later"),
        _ => Action::Serve,
    });
    let outcome = run_until(&target(&[server]), &Plan { read_percent: 100, ..plan() }, |now| now.requests >= 500);
    assert_eq!(kinds(&outcome.report.unwrap()), []);
    assert_eq!((outcome.cleanup.keys_left, store.lock().len()), (0, 0));
}

#[test]
fn keys_that_cannot_be_deleted_are_reported() {
    let (store, deletes) = (Store::default(), AtomicU64::new(0));
    let server = start(&store, move |name, _| match name {
        "DEL" if deletes.fetch_add(1, Relaxed) > 0 => refuse("NOPERM revoked"),
        _ => Action::Serve,
    });
    let cleanup = run_until(&target(&[server]), &plan(), |progress| progress.requests > 0).cleanup;
    assert_eq!((cleanup.keys_left, cleanup.error.as_deref()), (100, Some("NOPERM revoked")));
    assert_eq!(store.lock().iter().filter(|key| key.starts_with(&cleanup.prefix)).count(), 100);
}

#[test]
fn nothing_is_written_without_the_right_to_delete() {
    let store = Store::default();
    let server = start(&store, |name, _| if name == "DEL" { refuse("NOPERM no del") } else { Action::Serve });
    assert!(matches!(failure(&target(&[server])), Error::Request(Operation::Delete, _)));
    assert!(store.lock().is_empty());
}

#[test]
fn addresses_with_different_keys_are_refused() {
    let stores = [Store::default(), Store::default()];
    let servers = stores.each_ref().map(|store| start(store, |_, _| Action::Serve));
    assert!(matches!(failure(&target(&servers)), Error::DifferentData(..)));
    assert!(stores.iter().all(|store| store.lock().is_empty()));
}

#[test]
fn a_failed_login_and_another_protocol_are_told_apart() {
    let strict = start(&Store::default(), |_, _| refuse("WRONGPASS no"));
    let with_login = Target { login: Some(Login::Token("secret".to_owned())), ..target(&[strict]) };
    assert!(matches!(failure(&with_login), Error::Connect(_, ConnectError::Refused(text)) if text == "WRONGPASS no"));
    let mute = start(&Store::default(), |_, _| Action::Close);
    assert!(matches!(failure(&target(&[mute])), Error::Connect(_, ConnectError::WrongProtocol(Protocol::Redis))));
}
