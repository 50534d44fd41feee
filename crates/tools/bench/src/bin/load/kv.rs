//! Puts, transactions and reads over etcd's gRPC API.

use crate::grpc::connect;
use crate::keys::Keys;
use crate::measure::{Measured, run_all};
use crate::{EtcdRun, Fill, Outcome};
use bench::frame;
use bytes::Bytes;
use etcd::etcdserverpb::compare::{CompareResult, TargetUnion};
use etcd::etcdserverpb::{Compare, PutRequest, RangeRequest, RequestOp, TxnRequest, request_op};
use std::time::Instant;

pub const PUT: &str = "/etcdserverpb.KV/Put";
const TXN: &str = "/etcdserverpb.KV/Txn";
const RANGE: &str = "/etcdserverpb.KV/Range";

/// What a client repeats.
#[derive(Clone, Copy)]
pub enum Operation {
    Put,
    /// A put behind a comparison that always holds.
    Txn,
    Get {
        serializable: bool,
    },
}

impl Operation {
    /// The method, and a request for a random key.
    fn draw(self, keys: &mut Keys) -> (&'static str, Bytes) {
        let key = Keys::name(keys.number());
        match self {
            Operation::Put => (PUT, frame(&put(&key, keys.value()))),
            Operation::Txn => {
                let compare = vec![Compare {
                    result: CompareResult::Greater.into(),
                    key: Bytes::copy_from_slice(&key),
                    target_union: Some(TargetUnion::Version(-1)),
                    ..Compare::default()
                }];
                (
                    TXN,
                    frame(&TxnRequest { compare, success: vec![put_in_txn(&key, keys.value())], failure: Vec::new() }),
                )
            }
            Operation::Get { serializable } => {
                (RANGE, frame(&RangeRequest { key: Bytes::copy_from_slice(&key), serializable, ..Default::default() }))
            }
        }
    }
}

/// Repeats an operation until the measured time is over.
pub async fn repeat(etcd: &EtcdRun, operation: Operation) -> Outcome<serde_json::Value> {
    let channels = etcd.connect().await?;
    let measured = Measured::start(&etcd.run);
    let clients = (0..etcd.run.clients).map(|client| {
        let (channel, mut keys) = (channels[client % channels.len()].clone(), etcd.run.target.keys(client));
        async move {
            loop {
                let (method, request) = operation.draw(&mut keys);
                let began = Instant::now();
                channel.call(method, request).await?;
                if !measured.count(began) {
                    return Ok(());
                }
            }
        }
    });
    run_all(clients).await?;
    Ok(measured.result())
}

/// Puts each of a client's keys once, a transaction at a time.
pub async fn fill(fill: &Fill, client: usize) -> Outcome {
    let (channel, mut keys) = (connect(&fill.target, client).await?, fill.target.keys(client));
    for batch in fill.batches(client) {
        let success = batch.map(|number| put_in_txn(&Keys::name(number as u64), keys.value())).collect();
        channel.call(TXN, frame(&TxnRequest { success, ..TxnRequest::default() })).await?;
    }
    Ok(())
}

pub fn put(key: &[u8], value: &[u8]) -> PutRequest {
    PutRequest { key: Bytes::copy_from_slice(key), value: Bytes::copy_from_slice(value), ..PutRequest::default() }
}

fn put_in_txn(key: &[u8], value: &[u8]) -> RequestOp {
    RequestOp { request: Some(request_op::Request::RequestPut(put(key, value))) }
}
