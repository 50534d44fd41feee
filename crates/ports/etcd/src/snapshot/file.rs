//! Writes a namespace into an etcd database file, whose keys are in revision order.
//!
//! Versions from before the last compaction are not stored in revision order, and are sorted. Later ones are read as events.

use super::super::kv::after;
use super::super::status::of;
use super::source::Source;
use super::spool::{Spool, SpoolDir, refusal};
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

/// The output file.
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

/// Writes the namespace into a new file, and returns that with its size. It stops early once `is_wanted` is false.
///
/// # Errors
/// The call was cancelled, the disk lacks free space, or the namespace cannot be read.
pub fn build(source: &Source, dir: &SpoolDir, is_wanted: &dyn Fn() -> bool) -> Result<(SealedFile<File>, u64), Status> {
    let io = |error| refusal(&error);
    let status: StatusResponse = source.ask(Coordinate::Status)?;
    dir.check(u64::try_from(status.db_size).unwrap_or(0)).map_err(io)?;
    let history: WatchResponse =
        source.ask(Coordinate::Events { after: 0, max_bytes: 1, wait_ms: 0, inline_bytes: None })?;
    let extent = Extent {
        compacted: if history.canceled { history.compact_revision } else { 0 },
        revision: status.header.map_or(0, |header| header.revision),
    };
    let out = BufWriter::with_capacity(WRITE_BYTES, dir.spool().map_err(io)?);
    let mut writer = Writer::new(out).map_err(io)?;
    let mut keys = writer.bucket(schema::KEY);
    if extent.compacted > 0 {
        survivors(source, extent, dir, &mut keys, is_wanted)?;
    }
    changes(source, extent, &mut keys, is_wanted)?;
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
    dir: &SpoolDir,
    keys: &mut Keys<'_>,
    is_wanted: &dyn Fn() -> bool,
) -> Result<(), Status> {
    let io = |error| refusal(&error);
    let mut sorter = Sorter::new(dir.spool().map_err(io)?, SORTED_BYTES);
    let all = RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() };
    let mut next = Some(RangeRequest { revision: extent.compacted, ..all });
    while let Some(request) = next {
        if !is_wanted() {
            return Err(of(Error::RequestCanceled));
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
fn changes(source: &Source, extent: Extent, keys: &mut Keys<'_>, is_wanted: &dyn Fn() -> bool) -> Result<(), Status> {
    let mut reached = extent.compacted;
    let mut places = Places::default();
    while reached < extent.revision {
        if !is_wanted() {
            return Err(of(Error::RequestCanceled));
        }
        let request = Coordinate::Events { after: reached, max_bytes: PART_BYTES, wait_ms: 0, inline_bytes: None };
        let batch: WatchResponse = source.ask(request)?;
        if batch.canceled {
            return Err(of(Error::Compacted));
        }
        reached = batch.header.map_or(0, |header| header.revision).max(reached + 1);
        for event in batch.events {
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
