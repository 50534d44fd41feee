//! Importing a database file of etcd, as `etcdctl snapshot save` writes it: users, leases, keys and values.
//!
//! The file holds every key's history in revision order. Each lane buffers the latest version of its keys, and writes them when the
//! buffer is full. So most of the history is never sent, and later versions overwrite the rest.
//!
//! The target assigns its own revisions and versions, and leases restart with their full TTL.

mod client;
#[cfg(test)]
mod tests;
mod users;

use crate::checkpoint::{Checkpoints, Place};
use crate::file::Position;
use crate::lanes::Lanes;
use crate::report::Reason;
use crate::temporary::Input;
use crate::{Control, Error, Options, Report};
use bolt::Reader;
use bolt::schema::{self, Lease, Version};
use bytes::Bytes;
use client::{Client, Refusal};
use etcd::etcdserverpb::request_op::Request;
use etcd::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantRequest, LeaseGrantResponse, PutRequest, RangeRequest, RangeResponse, RequestOp,
    TxnRequest, TxnResponse,
};
use etcd::mvccpb::KeyValue;
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, HashSet};
use std::io::{BufReader, Read as _, Seek as _, SeekFrom};
use std::path::Path;
use users::Users;

/// Operations and bytes of one transaction. An etcd namespace accepts at most 128 and 1.5 MiB.
const TXN_OPS: usize = 100;
const TXN_BYTES: usize = 1 << 20;
/// Bytes of keys and values that a lane holds back before it writes them.
const HELD_BYTES: usize = 16 << 20;
/// Bytes of the file read at once.
const READ_BYTES: usize = 1 << 20;
/// Bytes of a digest at the end of a file.
const DIGEST_BYTES: u64 = 32;
/// The pages of a file take a multiple of so many bytes.
const SECTOR_BYTES: u64 = 512;
/// What a report says about a file without a digest.
const NO_DIGEST: &str = "the file has no digest, so it was not verified; if it was copied from a running etcd, it lacks the \
                         writes that were only in the log: use `etcdctl snapshot save`";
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

/// Opens a file if it is a database of etcd.
pub fn open(path: &Path) -> Option<Reader<BufReader<Input>>> {
    Reader::open(BufReader::with_capacity(READ_BYTES, Input::open(path).ok()?)).ok()
}

/// Imports a file that [`open`] has opened.
///
/// # Errors
/// The file is damaged, the target is unavailable, or the import was interrupted. Repeating it starts from the beginning, and
/// overwrites what it wrote.
pub fn load(
    path: &Path,
    mut reader: Reader<BufReader<Input>>,
    checkpoints: &Checkpoints,
    options: &Options,
    control: &Control,
) -> Result<(), Error> {
    check(path, control)?;
    check_buckets(&mut reader)?;
    let mut client = Client::new(&options.target, 0, control);
    let kept = checkpoints.find()?;
    if kept.is_none() && !options.dry_run {
        if !options.replace {
            check_empty(&mut client)?;
        }
        checkpoints.save(Place::File(Position::default()), Report::default())?;
    }
    let mut users = Users::new(&mut client, control, options.dry_run);
    let existing = users.import(&mut reader)?;
    match kept {
        // An earlier run has added the users, and knew which of them the target had before.
        Some(kept) if kept.report.users > 0 => control.note(|report| report.omitted = kept.report.omitted),
        _ => existing.iter().for_each(|name| {
            control.omit(format!("the password of user {name}: the target has a user of that name, who keeps theirs"));
        }),
    }
    checkpoints.save(Place::File(Position::default()), control.report())?;
    let work = |lane: usize, lanes: &Lanes<Job>| {
        let mut target = Client::new(&options.target, lane, control);
        while lanes.next(lane, |job| execute(&mut target, job, options, control))? {}
        Ok(())
    };
    Lanes::run(options.connections, work, |lanes| {
        let leases = give_leases(&mut reader, lanes, options)?;
        lanes.settle()?;
        give_keys(&mut reader, &leases, lanes, options, control)
    })?;
    if !options.dry_run && !options.replace {
        // The file is a history: a key may have been written more than once, or deleted again.
        let keys = count_keys(&mut Client::new(&options.target, 0, control))?;
        control.note(|report| report.keys = keys);
    }
    users.enable_auth(&mut reader)
}

/// Refuses a bbolt file of another program, of which nothing would be imported.
fn check_buckets(reader: &mut Reader<BufReader<Input>>) -> Result<(), Error> {
    for bucket in [schema::META, schema::AUTH, schema::KEY, schema::LEASE].into_iter().chain(schema::OTHERS) {
        // The first pair ends the search.
        match reader.pairs(bucket, |_, _| Err(Error::Stopped)) {
            Err(Error::Stopped) => return Ok(()),
            other => other?,
        }
    }
    Err(bolt::Error::Foreign.into())
}

/// Compares the digest at the end of the file, if it has one: a copy of etcd's own database file has none.
fn check(path: &Path, control: &Control) -> Result<(), Error> {
    let failed = |error| Error::Database(bolt::Error::Io(error));
    let mut file = Input::open(path).map_err(failed)?;
    let len = file.length().map_err(failed)?;
    let bytes = match len % SECTOR_BYTES {
        DIGEST_BYTES => len - DIGEST_BYTES,
        0 => {
            control.remark(NO_DIGEST.to_owned());
            return Ok(());
        }
        _ => return Err(Error::Size),
    };
    control.begin("checking", bytes);
    let (mut digest, mut buffer) = (Sha256::new(), vec![0; READ_BYTES]);
    let mut left = (&mut file).take(bytes);
    loop {
        match left.read(&mut buffer).map_err(failed)? {
            0 => break,
            n => digest.update(&buffer[..n]),
        }
        control.reach(bytes - left.limit());
        control.check_stopped()?;
    }
    let mut stored = Vec::new();
    file.seek(SeekFrom::Start(bytes)).and_then(|_| file.read_to_end(&mut stored)).map_err(failed)?;
    if stored == digest.finalize()[..] { Ok(()) } else { Err(Error::Digest) }
}

/// Checks that the target holds no keys.
fn check_empty(target: &mut Client<'_>) -> Result<(), Error> {
    let every = RangeRequest { key: "\0".into(), range_end: "\0".into(), limit: 1, ..RangeRequest::default() };
    let found: RangeResponse = target.ask("kv/range", &RangeRequest { keys_only: true, ..every })?;
    if found.kvs.is_empty() { Ok(()) } else { Err(Error::KeysThere) }
}

fn count_keys(target: &mut Client<'_>) -> Result<u64, Error> {
    let every = RangeRequest { key: "\0".into(), range_end: "\0".into(), count_only: true, ..RangeRequest::default() };
    target.ask::<RangeResponse>("kv/range", &every).map(|found| found.count.unsigned_abs())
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
