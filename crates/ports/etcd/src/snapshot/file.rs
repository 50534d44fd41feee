//! Writing a keyspace into a database file of etcd's, whose keys lie in the order of their history.
//!
//! What is older than the last compaction has no order of history here, and is sorted; what is younger is read as watchers read it.

use super::super::kv::after;
use super::source::{Source, given_up};
use super::spool::{Room, Spool, refusal};
use super::users;
use bolt::schema::{self, Lease, Place, Version};
use bolt::{Bucket, Sorter, Writer};
use command::Coordinate;
use encryption::SealedFile;
use etcd::Error;
use etcd::etcdserverpb::{RangeRequest, RangeResponse, StatusResponse, WatchResponse};
use etcd::mvccpb::KeyValue;
use etcd::mvccpb::event::EventType;
use prost::Message;
use std::fs::File;
use std::io::BufWriter;
use tonic::Status;

/// Bytes of keys and values that are read at once.
const PART_BYTES: u32 = 1 << 20;
/// Bytes that are sorted in memory; merging takes as much again.
const SORTED_BYTES: usize = 16 << 20;
/// Bytes that are written at once.
const WRITE_BYTES: usize = 1 << 20;

/// Where it is written to.
pub type Out = BufWriter<Spool>;
type Keys<'w> = Bucket<'w, Out>;

/// What goes into a snapshot.
#[derive(Clone, Copy)]
struct Extent {
    /// Nothing before this revision can be read; 0 when everything can.
    compacted: i64,
    /// The last revision.
    revision: i64,
}

/// Writes everything into a new file, and says how many bytes that has. It ends early when `goes_on` says no.
///
/// # Errors
/// Nobody waits for it, there is no room, or the keyspace cannot be read.
pub fn build(source: &Source, room: &Room, goes_on: &dyn Fn() -> bool) -> Result<(SealedFile<File>, u64), Status> {
    let io = |error| refusal(&error);
    let status: StatusResponse = source.ask(Coordinate::Status)?;
    room.check(u64::try_from(status.db_size).unwrap_or(0)).map_err(io)?;
    let history: WatchResponse =
        source.ask(Coordinate::Events { after: 0, max_bytes: 1, wait_ms: 0, inline_bytes: None })?;
    let extent = Extent {
        compacted: if history.canceled { history.compact_revision } else { 0 },
        revision: status.header.map_or(0, |header| header.revision),
    };
    let out = BufWriter::with_capacity(WRITE_BYTES, room.spool().map_err(io)?);
    let mut writer = Writer::new(out).map_err(io)?;
    let mut keys = writer.bucket(schema::KEY);
    if extent.compacted > 0 {
        survivors(source, extent, room, &mut keys, goes_on)?;
    }
    changes(source, extent, &mut keys, goes_on)?;
    keys.end().map_err(io)?;
    let mut leases = writer.bucket(schema::LEASE);
    for (id, ttl) in source.leases()? {
        leases.put(&id.to_be_bytes(), &Lease { id, ttl, remaining: 0 }.encode_to_vec()).map_err(io)?;
    }
    leases.end().map_err(io)?;
    let mut meta = writer.bucket(schema::META);
    for name in schema::COMPACTED.iter().filter(|_| extent.compacted > 0) {
        let place = Place { revision: extent.compacted, part: 0 };
        meta.put(name.as_bytes(), &place.encode(false)).map_err(io)?;
    }
    meta.end().map_err(io)?;
    users::write(source, &mut writer)?;
    schema::OTHERS.iter().try_for_each(|name| writer.bucket(name).end()).map_err(io)?;
    let (out, bytes) = writer.finish().map_err(io)?;
    let file = out.into_inner().map_err(|error| error.into_error()).and_then(Spool::into_file).map_err(io)?;
    Ok((file, bytes))
}

/// What the last compaction left: one version of each key.
fn survivors(
    source: &Source,
    extent: Extent,
    room: &Room,
    keys: &mut Keys<'_>,
    goes_on: &dyn Fn() -> bool,
) -> Result<(), Status> {
    let io = |error| refusal(&error);
    let mut sorter = Sorter::new(room.spool().map_err(io)?, SORTED_BYTES);
    let mut next = Some(RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        revision: extent.compacted,
        ..RangeRequest::default()
    });
    while let Some(request) = next {
        if !goes_on() {
            return Err(given_up());
        }
        let part: RangeResponse = source.ask(Coordinate::Range { request: request.clone(), page_bytes: PART_BYTES })?;
        next = after(&request, &part);
        for kv in part.kvs {
            sorter.push(kv.mod_revision, kv.encode_to_vec()).map_err(io)?;
        }
    }
    let mut sorted = sorter.sort().map_err(io)?;
    let mut places = Places::default();
    while let Some((revision, record)) = sorted.pop().map_err(io)? {
        keys.put(&places.next(revision).encode(false), &record).map_err(io)?;
    }
    Ok(())
}

/// Everything since the last compaction.
fn changes(source: &Source, extent: Extent, keys: &mut Keys<'_>, goes_on: &dyn Fn() -> bool) -> Result<(), Status> {
    let mut reached = extent.compacted;
    let mut places = Places::default();
    while reached < extent.revision {
        if !goes_on() {
            return Err(given_up());
        }
        let request = Coordinate::Events { after: reached, max_bytes: PART_BYTES, wait_ms: 0, inline_bytes: None };
        let told: WatchResponse = source.ask(request)?;
        if told.canceled {
            return Err(super::super::status::of(Error::Compacted));
        }
        reached = told.header.map_or(0, |header| header.revision).max(reached + 1);
        for event in told.events {
            let is_deleted = event.r#type == EventType::Delete as i32;
            let kv: KeyValue = event.kv.unwrap_or_default();
            if kv.mod_revision > extent.revision {
                return Ok(());
            }
            let place = places.next(kv.mod_revision).encode(is_deleted);
            let record = if is_deleted { Version::deleted(kv.key) } else { kv.encode_to_vec() };
            keys.put(&place, &record).map_err(|error| refusal(&error))?;
        }
    }
    Ok(())
}

/// Numbers the changes of each revision.
#[derive(Default)]
struct Places(Option<Place>);

impl Places {
    fn next(&mut self, revision: i64) -> Place {
        let part = self.0.filter(|last| last.revision == revision).map_or(0, |last| last.part + 1);
        *self.0.insert(Place { revision, part })
    }
}
