//! One node and the calls of one HTTP/2 connection, as clients of etcd make them.

use crate::harness::eventually;
use crate::harness::grpc::{Stream, call, metric, play};
use bytes::Bytes;
use etcd::etcdserverpb::watch_request::RequestUnion;
use etcd::etcdserverpb::*;
use etcd::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use tokio::task::JoinSet;

#[test]
fn calls_of_a_connection_do_not_wait_for_each_other() {
    const PUTS: usize = 300;
    let lock = LockRequest { name: "door".into(), ..Default::default() };
    play(|client, _| async move {
        let held: LockResponse = call(&client, "v3lockpb.Lock/Lock", &lock).await;
        let waiting = client.clone();
        let waiting = tokio::spawn(async move { call::<LockResponse>(&waiting, "v3lockpb.Lock/Lock", &lock).await });
        let mut puts = JoinSet::new();
        for n in 0..PUTS {
            let client = client.clone();
            let put = PutRequest { key: format!("k{n}").into(), ..Default::default() };
            puts.spawn(async move { call::<PutResponse>(&client, "etcdserverpb.KV/Put", &put).await });
        }
        let mut revisions: Vec<_> = puts.join_all().await.into_iter().map(|put| put.header.unwrap().revision).collect();
        revisions.sort_unstable();
        revisions.dedup();
        assert_eq!(revisions.len(), PUTS);
        assert!(!waiting.is_finished(), "two have the lock");
        let unlock = UnlockRequest { key: held.key.clone() };
        let given: UnlockResponse = call(&client, "v3lockpb.Lock/Unlock", &unlock).await;
        let taken = waiting.await.unwrap();
        assert_ne!(taken.key, held.key);
        assert!(taken.header.unwrap().revision >= given.header.unwrap().revision, "it is answered as of its turn");
    });
}

/// h2 takes many small messages that nobody has read yet for an attack.
#[test]
fn thousands_of_calls_may_begin_at_once() {
    const CALLS: usize = 5_000;
    play(|client, _| async move {
        let mut reads = JoinSet::new();
        for n in 0..CALLS {
            let client = client.clone();
            let read = RangeRequest { key: format!("k{n}").into(), ..Default::default() };
            reads.spawn(async move { call::<RangeResponse>(&client, "etcdserverpb.KV/Range", &read).await });
        }
        assert!(reads.join_all().await.iter().all(|found| found.kvs.is_empty()));
    });
}

#[test]
fn large_messages_go_both_ways() {
    play(|client, _| async move {
        let value = Bytes::from(vec![7; 1 << 20]);
        for key in ["large/1", "large/2"] {
            let put = PutRequest { key: key.into(), value: value.clone(), ..Default::default() };
            let _: PutResponse = call(&client, "etcdserverpb.KV/Put", &put).await;
        }
        let all = RangeRequest { key: "large/".into(), range_end: "large0".into(), ..Default::default() };
        let found: RangeResponse = call(&client, "etcdserverpb.KV/Range", &all).await;
        assert_eq!(found.kvs.len(), 2);
        assert!(found.kvs.iter().all(|kv| kv.value == value));
    });
}

#[test]
fn streams_are_counted_by_how_they_end() {
    let watch = |key: Vec<u8>| {
        let create = WatchCreateRequest { key: key.into(), ..Default::default() };
        [WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }]
    };
    play(|client, port| async move {
        let ended =
            |code| metric(port, &format!("grpc_server_handled_total{{grpc_code=\"{code}\",grpc_method=\"Watch\""));
        let mut given_up = Stream::open(&client, "etcdserverpb.Watch/Watch", &watch(vec![7])).await;
        assert!(given_up.hear::<WatchResponse>().await.unwrap().created);
        drop(given_up);
        eventually("a stream is counted as given up", || ended("Canceled") == Some(1.0));
        let [code, text] =
            Stream::open(&client, "etcdserverpb.Watch/Watch", &watch(vec![7; 3 << 20])).await.end().await;
        let text = text.replace("%20", " ");
        assert_eq!([code, text], ["8", "grpc: received message larger than max (3145738 vs. 2097152)"]);
        assert_eq!((ended("ResourceExhausted"), ended("OK")), (Some(1.0), Some(0.0)));
    });
}
