//! Importing files.

use crate::aof::{self, Part, open_at};
use crate::checkpoint::{Checkpoint, Checkpoints, Place};
use crate::client::Client;
use crate::destination::Destination;
use crate::file::{Found, Position, Reader};
use crate::item::{Content, Item};
use crate::lanes::Lanes;
use crate::source::Source;
use crate::target::Target;
use crate::{Control, Error, Options, Report, database, functions, now_ms};
use std::path::Path;
use std::time::{Duration, Instant};

/// The size of a batch: enough for one log entry and one fsync to serve many keys.
const BATCH_KEYS: usize = 500;
const BATCH_BYTES: usize = 512 * 1024;

/// How often a checkpoint is saved. Each waits for all earlier writes.
pub const CHECKPOINT_EVERY: Duration = Duration::from_secs(2);

/// The most databases that a target can have.
pub const DATABASES: u32 = state::DATABASES_MAX as u32;

/// Imports what is at `path`: an RDB file, an append-only file, an `appendonlydir` or a snapshot of an etcd, each also in gzip or tar.
/// The path `-` stands for standard input.
///
/// # Errors
/// A file is damaged, the target is unavailable, or the import was interrupted. What was written stays, and the same import resumes.
pub fn load(path: &Path, options: &Options, control: &Control) -> Result<Report, Error> {
    control.begin("opening", 0);
    control.note(|report| report.dry_run = options.dry_run);
    let source = Source::find(path, control)?;
    let identity = source.identity()?;
    let checkpoints = Checkpoints::new(identity.clone(), options);
    if let [file] = &source.files[..]
        && let Some(reader) = database::open(file)
    {
        database::load(file, reader, &checkpoints, options, control)?;
    } else {
        load_redis(&source, &checkpoints, options, control)?;
    }
    if source.identity().ok() != Some(identity) {
        control.omit("what was written to the source's files during the import; stop the server first".to_owned());
    }
    checkpoints.remove()?;
    Ok(control.report())
}

fn load_redis(source: &Source, checkpoints: &Checkpoints, options: &Options, control: &Control) -> Result<(), Error> {
    let mut parts = aof::open(source)?;
    let kept = checkpoints.find()?;
    let destination = Destination::discover(options, control)?;
    let from = match &kept {
        Some(Checkpoint { place: Place::File(position), .. }) => *position,
        _ => destination.check_empty(options, control).map(|()| Position::default())?,
    };
    aof::scan(source, &mut parts, control)?;
    // Only RDB data is continued; commands are replayed from their beginning.
    let rdb = aof::only_rdb(&parts);
    match kept {
        Some(kept) if rdb.is_some() => control.note(|report| {
            let (omitted, remarks) = (std::mem::take(&mut report.omitted), std::mem::take(&mut report.remarks));
            *report = kept.report;
            report.omitted.extend(omitted);
            report.remarks.extend(remarks);
        }),
        // From here on the target holds keys, and only this import may go on.
        None => checkpoints.save(Place::File(from), Report::default())?,
        _ => {}
    }
    let phase = if options.dry_run { "reading" } else { "copying" };
    let work = |lane: usize, lanes: &Lanes<Batch>| {
        let mut target = Target::new(Client::new(&options.target, lane, control));
        let mut execute = |batch: Batch| {
            write(&mut target, &batch.items, false, &destination, options, control)
                .map(|()| control.advance(batch.progress))
        };
        while lanes.next(lane, &mut execute)? {}
        Ok(())
    };
    Lanes::run(options.connections, work, |lanes| {
        let mut feed = Feed::new(lanes, &destination, options, control);
        match rdb {
            Some(part) => {
                control.begin(phase, part.bytes);
                control.reach(from.offset);
                feed.read(part, from, checkpoints).map_err(|error| aof::blame(source, part, error))?;
            }
            None => aof::read(source, &parts, phase, control, &mut |found| feed.take_counted(found))?,
        }
        feed.flush()
    })
}

/// Writes items, and counts them in the report. `is_update`: their keys were counted before.
pub fn write(
    target: &mut Target<'_>,
    items: &[Item],
    is_update: bool,
    destination: &Destination,
    options: &Options,
    control: &Control,
) -> Result<(), Error> {
    let bytes: usize = items.iter().map(Item::data_bytes).sum();
    let written_before = target.written;
    items.iter().for_each(|item| control.remark_on(item));
    control.refuse(if options.dry_run {
        items.iter().filter_map(|item| Some((item.db, item.key.clone(), destination.predict_refusal(item)?))).collect()
    } else {
        control.pace(bytes)?;
        target.put(items)?
    });
    let now = now_ms();
    control.note(|report| {
        report.bytes += if options.dry_run { bytes as u64 } else { target.written - written_before };
        for item in items {
            let (Content::Whole(_, expire_ms) | Content::End(expire_ms, _)) = &item.content else { continue };
            // A key that is about to be rewritten is counted then.
            if report.has_refused(item.db, &item.key) || target.to_rewrite.contains(&item.key) {
                continue;
            }
            match expire_ms {
                _ if is_update => report.updates += 1,
                Some(at) if *at <= now => report.expired += 1,
                _ => report.keys += 1,
            }
        }
    });
    Ok(())
}

/// Items that are written together.
#[derive(Default)]
struct Batch {
    items: Vec<Item>,
    /// Their size in memory.
    bytes: usize,
    /// Their share of the source, which counts as done once they are written: bytes of a file, or keys.
    progress: u64,
}

/// Batches items for the lanes.
struct Feed<'a> {
    lanes: &'a Lanes<Batch>,
    batches: Vec<Batch>,
    /// The lane of the last item.
    last_lane: usize,
    destination: &'a Destination,
    options: &'a Options,
    control: &'a Control,
}

impl<'a> Feed<'a> {
    fn new(
        lanes: &'a Lanes<Batch>,
        destination: &'a Destination,
        options: &'a Options,
        control: &'a Control,
    ) -> Feed<'a> {
        let batches = (0..options.connections).map(|_| Batch::default()).collect();
        Feed { lanes, batches, last_lane: 0, destination, options, control }
    }

    /// Reads RDB data from a position on.
    fn read(&mut self, part: &Part, from: Position, checkpoints: &Checkpoints) -> Result<(), Error> {
        let mut reader = Reader::open(open_at(&part.path, 0)?)?;
        if from != Position::default() {
            reader = reader.resume(open_at(&part.path, from.offset)?, from);
        }
        let (mut kept, mut offset) = (Instant::now(), from.offset);
        while reader.record(&mut |found| self.take(found))? {
            self.batches[self.last_lane].progress += reader.position().offset - offset;
            offset = reader.position().offset;
            if self.control.is_stopped() || kept.elapsed() > CHECKPOINT_EVERY {
                self.save_checkpoint(reader.position(), checkpoints)?;
                kept = Instant::now();
            }
            self.control.check_stopped()?;
        }
        self.batches[self.last_lane].progress += reader.position().offset - offset;
        Ok(())
    }

    /// As `take`, where progress is counted in keys.
    fn take_counted(&mut self, found: Found) -> Result<(), Error> {
        let ends_key = matches!(&found, Found::Item(Item { content: Content::Whole(..) | Content::End(..), .. }));
        self.take(found)?;
        self.batches[self.last_lane].progress += u64::from(ends_key);
        Ok(())
    }

    fn take(&mut self, found: Found) -> Result<(), Error> {
        match found {
            Found::Item(item) => {
                if let Some(reason) = self.destination.refusal(item.db) {
                    return self.take(Found::Refused(item.db, item.key, reason));
                }
                let lane = self.lanes.of(item.db, &item.key);
                self.last_lane = lane;
                let Batch { items, bytes, .. } = &mut self.batches[lane];
                *bytes += item.bytes();
                items.push(item);
                if items.len() >= BATCH_KEYS || *bytes >= BATCH_BYTES { self.give(lane) } else { Ok(()) }
            }
            Found::Functions(code) => functions::write(&[code], self.options, self.control),
            Found::Refused(db, key, reason) => {
                self.control.refuse(vec![(db, key, reason)]);
                Ok(())
            }
        }
    }

    fn give(&mut self, lane: usize) -> Result<(), Error> {
        let batch = std::mem::take(&mut self.batches[lane]);
        let bytes = batch.bytes;
        if batch.items.is_empty() && batch.progress == 0 { Ok(()) } else { self.lanes.give(lane, batch, bytes) }
    }

    fn flush(&mut self) -> Result<(), Error> {
        (0..self.batches.len()).try_for_each(|lane| self.give(lane))
    }

    /// Saves a checkpoint, after waiting for all earlier writes.
    fn save_checkpoint(&mut self, position: Position, checkpoints: &Checkpoints) -> Result<(), Error> {
        self.flush()?;
        self.lanes.settle()?;
        checkpoints.save(Place::File(position), self.control.report())
    }
}
