//! Importing a database file of etcd, as `etcdctl snapshot save` writes it: users, leases, and the keys with their history.

mod client;
mod history;
mod listing;
pub mod live;
mod renumbering;
#[cfg(test)]
mod tests;
mod users;

use crate::checkpoint::{Checkpoints, Place};
use crate::file::Position;
use crate::temporary::Input;
use crate::{Control, Error, Options, Report};
use bolt::Reader;
use bolt::schema::{self, Lease, Version};
use client::Client;
use etcd::etcdserverpb::{LeaseGrantRequest, RangeRequest, RangeResponse};
use etcd::mvccpb::event::EventType;
use etcd::mvccpb::{Event, KeyValue};
use history::History;
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use std::io::{BufReader, Read as _, Seek as _, SeekFrom};
use std::path::Path;
use users::Users;

const RENUMBERED: &str = "the keys have new revisions, so locks can change hands and watchers must be restarted: the target \
                          cannot keep revisions";
/// Bytes of the file read at once.
const READ_BYTES: usize = 1 << 20;
/// Bytes of a digest at the end of a file.
const DIGEST_BYTES: u64 = 32;
/// The pages of a file take a multiple of so many bytes.
const SECTOR_BYTES: u64 = 512;
/// What a report says about a file without a digest.
const NO_DIGEST: &str = "the file has no digest, so it was not verified; if it was copied from a running etcd, it lacks the \
                         writes that were only in the log: use `etcdctl snapshot save`";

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
    let existing = Users::new(&mut client, control, options.dry_run).import(&mut reader)?;
    match kept {
        // An earlier run has added the users, and knew which of them the target had before.
        Some(kept) if kept.report.users > 0 => control.note(|report| report.omitted = kept.report.omitted),
        _ => existing.iter().for_each(|name| {
            control.omit(format!("the password of user {name}: the target has a user of that name, who keeps theirs"));
        }),
    }
    checkpoints.save(Place::File(Position::default()), control.report())?;
    let refusal = if options.dry_run { None } else { history::is_served(&mut client)?.err() };
    if let Some(why) = &refusal {
        control.remark(format!("{RENUMBERED} ({why})"));
    }
    if options.dry_run || refusal.is_some() {
        renumbering::copy(&mut reader, options, control)?;
    } else {
        copy_history(&mut reader, &mut client, control)?;
    }
    if !options.dry_run && !options.replace {
        // The file is a history: a key may have been written more than once, or deleted again.
        let keys = count_keys(&mut Client::new(&options.target, 0, control))?;
        control.note(|report| report.keys = keys);
    }
    Users::new(&mut client, control, options.dry_run).enable_auth(&mut reader)
}

/// Copies the keys with their history, and the leases.
fn copy_history<'a>(
    reader: &mut Reader<BufReader<Input>>,
    target: &mut Client<'a>,
    control: &'a Control,
) -> Result<(), Error> {
    let mut compacted = 0;
    reader.pairs::<Error>(schema::META, |name, place| {
        if schema::COMPACTED.iter().any(|known| known.as_bytes() == name) {
            compacted = compacted.max(schema::Place::revision_of(place).ok_or(Error::Record)?);
        }
        Ok(())
    })?;
    control.begin("copying", reader.database_bytes());
    let (mut history, mut last) = (History::begin(target, compacted, control)?, compacted);
    reader.pairs::<Error>(schema::KEY, |place, record| {
        control.advance((place.len() + record.len()) as u64);
        let mod_revision = schema::Place::revision_of(place).ok_or(Error::Record)?;
        let (kind, kv) = match Version::decode(place, record).ok_or(Error::Record)? {
            Version::Put(kv) => (EventType::Put, kv),
            Version::Deleted(key) => (EventType::Delete, KeyValue { key, mod_revision, ..KeyValue::default() }),
        };
        control.note(|report| match kind {
            EventType::Put => report.keys += u64::from(kv.version == 1 || mod_revision <= compacted),
            EventType::Delete => report.keys = report.keys.saturating_sub((mod_revision > compacted).into()),
        });
        last = last.max(mod_revision);
        history.push(Event { r#type: kind as i32, kv: Some(kv), prev_kv: None })
    })?;
    let mut leases = Vec::new();
    reader.pairs::<Error>(schema::LEASE, |_, record| {
        let Lease { id, ttl, .. } = Lease::decode(record).map_err(|_| Error::Record)?;
        leases.push(LeaseGrantRequest { id, ttl });
        Ok(())
    })?;
    history.finish(last, &leases)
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
