//! Importing an RDB file.

use crate::checkpoint::{Checkpoints, Import, Place};
use crate::client::Client;
use crate::connection::{word, words};
use crate::file::{FileError, Found, Position, Reader};
use crate::item::{Content, Item};
use crate::lanes::Lanes;
use crate::report::Reason;
use crate::target::Target;
use crate::{Control, Error, Options, Report, database, int};
use bytes::Bytes;
use command::Reply;
use state::rdb;
use std::fs::{File, Metadata};
use std::io::{BufReader, Seek, SeekFrom};
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// What is sent together: enough for one log entry and one fsync to serve many keys.
const BATCH_KEYS: usize = 500;
const BATCH_BYTES: usize = 512 * 1024;

/// How often the place is kept; everything before it has to be done then.
pub const CHECKPOINT_EVERY: Duration = Duration::from_secs(2);

/// Databases that the target is asked for.
pub const DATABASES: u32 = 16;

/// Bytes of the file read at once.
const READ_BYTES: usize = 1024 * 1024;

/// Imports the file at `path`: an RDB file, or a snapshot of an etcd.
///
/// # Errors
/// The file is damaged, the target does not serve, or the import was asked to end. What was done up to there stays, and the same
/// import goes on where it ended.
pub fn load(path: &Path, options: &Options, control: &Control) -> Result<Report, Error> {
    if let Some(file) = database::open(path) {
        return database::load(path, file, options, control);
    }
    let mut file = File::open(path).map_err(FileError::from)?;
    let metadata = file.metadata().map_err(FileError::from)?;
    let import = Import { source: source_name(path, &metadata), target: options.target_name() };
    let checkpoints = Checkpoints::new(&options.state, import);
    let mut reader = Reader::open(BufReader::with_capacity(READ_BYTES, file.try_clone().map_err(FileError::from)?))?;
    let kept = if options.dry_run { None } else { checkpoints.find()? };
    match kept {
        Some(kept) if let Place::File(position) = kept.place => {
            file.seek(SeekFrom::Start(position.offset)).map_err(FileError::from)?;
            reader = reader.resume(BufReader::with_capacity(READ_BYTES, file), position);
            control.note(|report| *report = kept.report);
        }
        _ => {
            prepare(options, control)?;
            if !options.dry_run {
                // From here on the target holds keys, and only this import may go on.
                checkpoints.save(Place::File(reader.position()), Report::default())?;
            }
        }
    }
    control.begin(if options.dry_run { "reading" } else { "copying" }, metadata.len());
    let work = |lane: usize, lanes: &Lanes<Vec<Item>>| {
        let mut target = Target::new(Client::new(&options.target, lane, control));
        while lanes.next(lane, |items| write(&mut target, &items, options, control))? {}
        Ok(())
    };
    Lanes::run(options.connections, work, |lanes| Feed::new(lanes, options, control).read(&mut reader, &checkpoints))?;
    if !options.dry_run {
        checkpoints.remove()?;
    }
    Ok(control.note(|report| report.clone()))
}

/// A file for people, and for telling imports apart: another one under the same path has another name.
pub fn source_name(path: &Path, metadata: &Metadata) -> String {
    let modified = metadata.modified().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
    format!("{} ({} bytes, written at {})", path.display(), metadata.len(), modified.as_secs())
}

/// Sees that the target may be written to.
pub fn prepare(options: &Options, control: &Control) -> Result<(), Error> {
    if options.replace || options.dry_run {
        return Ok(());
    }
    let mut client = Client::new(&options.target, 0, control);
    for db in 0..DATABASES {
        if int(&client.ask(db, words("DBSIZE"))?) > 0 {
            return Err(Error::NotEmpty(db));
        }
    }
    Ok(())
}

/// Writes items and notes what became of them.
pub fn write(target: &mut Target<'_>, items: &[Item], options: &Options, control: &Control) -> Result<(), Error> {
    let bytes: usize = items.iter().map(Item::bytes).sum();
    let written_before = target.written;
    if options.dry_run {
        let reasons = items.iter().filter_map(|item| match &item.content {
            Content::Whole(payload, _) => Some((item.db, item.key.clone(), rdb::decode(payload).err()?.into())),
            _ => None,
        });
        control.refuse(reasons.collect());
    } else {
        control.pace(bytes)?;
        control.refuse(target.put(items)?);
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    control.note(|report| {
        report.bytes += if options.dry_run { bytes as u64 } else { target.written - written_before };
        for item in items {
            if let Content::Whole(_, expire_ms) | Content::End(expire_ms, _) = &item.content {
                let is_expired = expire_ms.is_some_and(|at| u128::from(at) <= now);
                *(if is_expired { &mut report.expired } else { &mut report.keys }) += 1;
            }
        }
    });
    Ok(())
}

/// Writes libraries of functions: all together, or one by one when something about one of them is refused.
pub fn write_functions(codes: &[Bytes], options: &Options, control: &Control) -> Result<(), Error> {
    if codes.is_empty() {
        return Ok(());
    }
    if !options.dry_run {
        let mut command = words("FUNCTION RESTORE");
        command.extend([Bytes::from(rdb::encode_functions(codes)), word("REPLACE")]);
        let mut client = Client::new(&options.target, 0, control);
        let answer = client.exchange(0, &[command])?.and_then(|replies| replies.into_iter().next());
        if let Some(Reply::Error(text)) = answer {
            if codes.len() > 1 {
                return codes.chunks(1).try_for_each(|one| write_functions(one, options, control));
            }
            // Its first line names it.
            let name = codes[0].split(|byte| *byte == b'\n').next().map(Bytes::copy_from_slice);
            control.refuse(vec![(0, name.unwrap_or_default(), Reason::Refused(text.to_string()))]);
            return Ok(());
        }
    }
    control.note(|report| report.libraries += codes.len() as u64);
    Ok(())
}

/// What was read and not given to a lane yet.
struct Feed<'a> {
    lanes: &'a Lanes<Vec<Item>>,
    batches: Vec<(Vec<Item>, usize)>,
    options: &'a Options,
    control: &'a Control,
}

impl<'a> Feed<'a> {
    fn new(lanes: &'a Lanes<Vec<Item>>, options: &'a Options, control: &'a Control) -> Feed<'a> {
        let batches = (0..options.connections).map(|_| (Vec::new(), 0)).collect();
        Feed { lanes, batches, options, control }
    }

    fn read<R: std::io::Read>(&mut self, reader: &mut Reader<R>, checkpoints: &Checkpoints) -> Result<(), Error> {
        let mut kept = Instant::now();
        while reader.record(&mut |found| self.take(found))? {
            self.control.reach(reader.position().offset);
            if self.control.is_stopped() || kept.elapsed() > CHECKPOINT_EVERY {
                self.keep(reader.position(), checkpoints)?;
                kept = Instant::now();
            }
            if self.control.is_stopped() {
                return Err(Error::Interrupted);
            }
        }
        self.control.reach(reader.position().offset);
        self.flush()
    }

    fn take(&mut self, found: Found) -> Result<(), Error> {
        match found {
            Found::Item(Item { db, key, .. }) if db >= DATABASES => {
                self.control.refuse(vec![(db, key, Reason::Database)]);
                Ok(())
            }
            Found::Item(item) => {
                let lane = self.lanes.of(item.db, &item.key);
                let (items, bytes) = &mut self.batches[lane];
                *bytes += item.bytes();
                items.push(item);
                if items.len() >= BATCH_KEYS || *bytes >= BATCH_BYTES { self.give(lane) } else { Ok(()) }
            }
            Found::Functions(code) => write_functions(&[code], self.options, self.control),
            Found::Refused(db, key, reason) => {
                self.control.refuse(vec![(db, key, reason)]);
                Ok(())
            }
        }
    }

    fn give(&mut self, lane: usize) -> Result<(), Error> {
        let (items, bytes) = std::mem::take(&mut self.batches[lane]);
        if items.is_empty() { Ok(()) } else { self.lanes.give(lane, items, bytes) }
    }

    fn flush(&mut self) -> Result<(), Error> {
        (0..self.batches.len()).try_for_each(|lane| self.give(lane))
    }

    /// Keeps this place, once everything before it is done.
    fn keep(&mut self, position: Position, checkpoints: &Checkpoints) -> Result<(), Error> {
        self.flush()?;
        self.lanes.settle()?;
        if self.options.dry_run {
            return Ok(());
        }
        checkpoints.save(Place::File(position), self.control.note(|report| report.clone()))
    }
}
