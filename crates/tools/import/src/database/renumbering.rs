//! Writes a database file with ordinary requests, for a target that cannot keep revisions: an earlier release, or another etcd.
//!
//! Each lane buffers the latest version of its keys, and writes them when the buffer is full. So most of the history is never sent,
//! and later versions overwrite the rest.

use super::client::{Client, Refusal};
use crate::lanes::Lanes;
use crate::report::Reason;
use crate::temporary::Input;
use crate::{Control, Error, Options};
use bolt::Reader;
use bolt::schema::{self, Lease, Version};
use bytes::Bytes;
use etcd::etcdserverpb::request_op::Request;
use etcd::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantRequest, LeaseGrantResponse, PutRequest, RequestOp, TxnRequest, TxnResponse,
};
use etcd::mvccpb::KeyValue;
use prost::Message as _;
use std::collections::{BTreeMap, HashSet};
use std::io::BufReader;

/// Operations and bytes of one transaction. An etcd namespace accepts at most 128 and 1.5 MiB.
const TXN_OPS: usize = 100;
const TXN_BYTES: usize = 1 << 20;
/// Bytes of keys and values that a lane holds back before it writes them.
const HELD_BYTES: usize = 16 << 20;
/// Leases that are given to a lane at once.
const LEASES: usize = 500;

/// A job of a lane.
enum Job {
    Grant(Vec<Lease>),
    Write(Held),
}

/// The latest version of each buffered key; `None` for a deleted one.
#[derive(Default)]
struct Held {
    keys: BTreeMap<Bytes, Option<KeyValue>>,
    bytes: usize,
}

/// Copies the leases and the keys. A dry run only counts them.
pub fn copy(reader: &mut Reader<BufReader<Input>>, options: &Options, control: &Control) -> Result<(), Error> {
    let work = |lane: usize, lanes: &Lanes<Job>| {
        let mut target = Client::new(&options.target, lane, control);
        while lanes.next(lane, |job| execute(&mut target, job, options, control))? {}
        Ok(())
    };
    Lanes::run(options.connections, work, |lanes| {
        let leases = give_leases(reader, lanes, options)?;
        lanes.settle()?;
        give_keys(reader, &leases, lanes, options, control)
    })
}

/// Queues the leases on the lanes, and returns their IDs.
fn give_leases(
    reader: &mut Reader<BufReader<Input>>,
    lanes: &Lanes<Job>,
    options: &Options,
) -> Result<HashSet<i64>, Error> {
    let (mut leases, mut known) = (Vec::new(), HashSet::new());
    reader.pairs::<Error>(schema::LEASE, |_, record| {
        let lease = Lease::decode(record).map_err(|_| Error::Record)?;
        known.insert(lease.id);
        leases.push(lease);
        if leases.len() < LEASES {
            return Ok(());
        }
        let lane = known.len() / LEASES % options.connections;
        lanes.give(lane, Job::Grant(std::mem::take(&mut leases)), LEASES * size_of::<Lease>())
    })?;
    lanes.give(0, Job::Grant(leases), LEASES * size_of::<Lease>())?;
    Ok(known)
}

/// Queues the latest version of each key on its lane.
fn give_keys(
    reader: &mut Reader<BufReader<Input>>,
    leases: &HashSet<i64>,
    lanes: &Lanes<Job>,
    options: &Options,
    control: &Control,
) -> Result<(), Error> {
    control.begin(if options.dry_run { "reading" } else { "copying" }, reader.database_bytes());
    let mut held: Vec<Held> = (0..options.connections).map(|_| Held::default()).collect();
    reader.pairs::<Error>(schema::KEY, |place, record| {
        control.check_stopped()?;
        control.advance((place.len() + record.len()) as u64);
        let (key, kv) = match Version::decode(place, record).ok_or(Error::Record)? {
            Version::Deleted(key) => (key, None),
            // etcd keeps keys whose lease is gone, too.
            Version::Put(kv) if !leases.contains(&kv.lease) => (kv.key.clone(), Some(KeyValue { lease: 0, ..kv })),
            Version::Put(kv) => (kv.key.clone(), Some(kv)),
        };
        let lane = lanes.of(0, &key);
        held[lane].take(key, kv);
        if held[lane].bytes < HELD_BYTES { Ok(()) } else { held[lane].give(lane, lanes) }
    })?;
    held.iter_mut().enumerate().try_for_each(|(lane, held)| held.give(lane, lanes))
}

impl Held {
    fn take(&mut self, key: Bytes, kv: Option<KeyValue>) {
        let bytes = |key: &Bytes, kv: &Option<KeyValue>| key.len() + kv.as_ref().map_or(0, |kv| kv.value.len()) + 100;
        self.bytes += bytes(&key, &kv);
        if let Some(before) = self.keys.get(&key) {
            self.bytes -= bytes(&key, before);
        }
        self.keys.insert(key, kv);
    }

    fn give(&mut self, lane: usize, lanes: &Lanes<Job>) -> Result<(), Error> {
        let held = std::mem::take(self);
        let bytes = held.bytes;
        lanes.give(lane, Job::Write(held), bytes)
    }
}

fn execute(target: &mut Client<'_>, job: Job, options: &Options, control: &Control) -> Result<(), Error> {
    match job {
        Job::Grant(_) if options.dry_run => Ok(()),
        Job::Grant(leases) => leases.into_iter().try_for_each(|lease| {
            let request = LeaseGrantRequest { id: lease.id, ttl: lease.ttl };
            match target.call::<LeaseGrantResponse>("lease/grant", &request)? {
                Err(refusal) if refusal.0 != etcd::Error::LeaseExists.text() => Err(target.failed(refusal)),
                _ => Ok(()),
            }
        }),
        Job::Write(held) => {
            let (mut ops, mut bytes) = (Vec::new(), 0);
            for (key, kv) in held.keys {
                let more = key.len() + kv.as_ref().map_or(0, |kv| kv.value.len());
                if ops.len() == TXN_OPS || bytes + more > TXN_BYTES {
                    write(target, std::mem::take(&mut ops), std::mem::take(&mut bytes), options, control)?;
                }
                bytes += more;
                ops.push(op(key, kv));
            }
            write(target, ops, bytes, options, control)
        }
    }
}

fn op(key: Bytes, kv: Option<KeyValue>) -> RequestOp {
    let request = match kv {
        Some(KeyValue { value, lease, .. }) => {
            Request::RequestPut(PutRequest { key, value, lease, ..PutRequest::default() })
        }
        None => Request::RequestDeleteRange(DeleteRangeRequest { key, ..DeleteRangeRequest::default() }),
    };
    RequestOp { request: Some(request) }
}

/// Writes keys in one transaction, or one by one if the transaction is refused.
fn write(
    target: &mut Client<'_>,
    ops: Vec<RequestOp>,
    bytes: usize,
    options: &Options,
    control: &Control,
) -> Result<(), Error> {
    let is_put = |op: &RequestOp| matches!(op.request, Some(Request::RequestPut(_)));
    let puts = ops.iter().filter(|op| is_put(op)).count() as u64;
    if !options.dry_run && !ops.is_empty() {
        control.pace(bytes)?;
        let request = TxnRequest { success: ops, ..TxnRequest::default() };
        match target.call::<TxnResponse>("kv/txn", &request)? {
            Ok(_) => {}
            Err(refusal) if refusal.is_final() => return Err(target.failed(refusal)),
            Err(Refusal(text)) if request.success.len() == 1 => {
                let key = request.success.into_iter().find_map(|op| match op.request {
                    Some(Request::RequestPut(put)) => Some(put.key),
                    Some(Request::RequestDeleteRange(delete)) => Some(delete.key),
                    _ => None,
                });
                control.refuse(vec![(0, key.unwrap_or_default(), Reason::Refused(text))]);
                return Ok(());
            }
            Err(_) => {
                let alone = |op: RequestOp| {
                    let bytes = if let Some(Request::RequestPut(put)) = &op.request {
                        put.key.len() + put.value.len()
                    } else {
                        0
                    };
                    write(target, vec![op], bytes, options, control)
                };
                return request.success.into_iter().try_for_each(alone);
            }
        }
    }
    control.note(|report| {
        report.keys += puts;
        report.bytes += bytes as u64;
    });
    Ok(())
}
