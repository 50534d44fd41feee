//! Recovery: finds a log's segments, replays them, and cleans up after a crash.

use super::format::{self, HeaderRead, SEGMENT_HEADER_BYTES, SEGMENT_HEADER_USED, SegmentHeader};
use super::head::Head;
use super::index::{Group, Index, Location, Segment};
use super::pool::{Files, Freed, Name};
use super::replay::{Extent, Replay};
use super::scan::{Scanner, SegmentScan};
use super::writer::Current;
use super::{LogError, LogOptions, LogReader, LogWriter, Note, Recovered, RecoveredGroup, WriteSet};
use crate::disk::{Disk, DiskFile};
use encryption::{KeyId, Keys};
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::ShardId;

/// Stands for the end of a segment whose last rounds were lost. The next segment's header records it. No file is that long, so every
/// later recovery finds the damage again.
const END_LOST: u32 = u32::MAX;

/// A segment file as found.
struct Found<F> {
    file: Arc<F>,
    length: u64,
    header: Option<SegmentHeader>,
    seed: u32,
}

impl<F: DiskFile> Found<F> {
    fn scanner(&self) -> Scanner<'_, F> {
        Scanner::new(&*self.file, self.seed, self.length)
    }

    /// The key in its header. Without a header it may hold anything.
    fn key(&self) -> KeyId {
        self.header.map_or(KeyId::PLAINTEXT, |header| header.key)
    }

    /// Whether the file is shorter than it was created.
    fn is_cut(&self) -> bool {
        self.length < u64::from(self.header.map_or(SEGMENT_HEADER_BYTES, |header| header.length))
    }
}

type Segments<F> = BTreeMap<u32, Found<F>>;

pub(crate) type Opened<D> = (LogWriter<D>, LogReader<D>, Recovered);

/// See `Log::open`.
pub(crate) fn open<D: Disk>(disk: D, options: LogOptions, keys: Arc<dyn Keys>) -> Result<Opened<D>, LogError> {
    let active = keys.active().map_or(KeyId::PLAINTEXT, |key| key.id);
    let files = Files::new(Arc::new(disk), options)?;
    let listed = files.disk.list().map_err(LogError::io("list the log's directory"))?;
    let mut names = listed.iter().filter_map(|n| Name::parse(n)).collect::<Vec<_>>();
    names.sort_unstable_by_key(|n| n.text());
    let mut segments = load(&files, &names)?;
    // Without segments the numbering restarts, and a spare file might hold an earlier log's records under the same number.
    files.adopt(&names, !segments.is_empty(), active)?;
    let head = Head::find(&*files.disk, &names);
    if segments.is_empty() && head.sequence().is_none() {
        return begin(files, head, keys, active);
    }
    let mut replay = Replay::default();
    let (mut last, mut scan) = last_written(&segments)?;
    let lost = head.sequence().filter(|head| scan.commits == 0 || *head > last);
    if let Some(sequence) = lost {
        // An empty file takes the place of a missing one, so that its number is not used again.
        segments.insert(sequence, load_segment(&files, sequence, true)?);
        (last, scan) = (sequence, SegmentScan::default());
    }
    let base = find_base(&segments, last, &scan)?;
    for key in segments.range(base..=last).map(|(_, found)| found.key()).filter(|key| *key != KeyId::PLAINTEXT) {
        keys.get(key)?;
    }
    let tail = replay_all(&segments, base, last, &scan, &mut replay)?;
    let is_cut = segments[&last].is_cut();
    let is_end_lost = lost.is_some() || (is_cut && !segments[&last].scanner().is_unused(tail)?);
    if is_end_lost {
        replay.damaged(last, tail);
    } else if is_cut {
        replay.notes.push(Note::UnusedPartCut { segment: last });
    }

    // The previous process may have crashed, or failed to sync, after it wrote the rounds that were just read as valid.
    let newest = &segments[&last];
    rewrite_range(&*newest.file, scan.synced.max(SEGMENT_HEADER_BYTES), tail)?;
    newest.file.sync().map_err(LogError::poisoned)?;
    tidy(&files, &mut segments, base, last, active, &mut replay)?;

    let newest = &segments[&last];
    let tail = if is_end_lost { END_LOST } else { tail };
    let current = Current {
        sequence: last,
        file: newest.file.clone(),
        seed: newest.seed,
        length: u32::try_from(newest.length).unwrap_or(u32::MAX),
        tail,
        synced: tail,
        closed: is_end_lost || is_cut || replay.last_damaged == Some(last),
        key: newest.key(),
    };
    let epoch = scan.epoch.max(replay.epoch).saturating_add(1);
    let mut opened = assemble(files, segments, current, head, (epoch, base), replay, keys);
    persist_epoch(&mut opened.0)?;
    Ok(opened)
}

/// Makes the new epoch durable before anything relies on it. Remains of a torn round may lie where the next round is written. If that
/// round tears too, and its surviving sectors happen to fill the gaps, the first round would become valid again.
fn persist_epoch<D: Disk>(writer: &mut LogWriter<D>) -> Result<(), LogError> {
    // After a closed segment the next round goes to a new one.
    let appended = if writer.current.closed { Ok(()) } else { writer.append(&WriteSet::default()) };
    match appended {
        // Also without a round: the head marker may lag behind the recovered segments.
        Ok(()) | Err(LogError::Full) => writer.sync(),
        Err(error) => Err(error),
    }
}

/// Rewrites bytes in place. After a failed write-back the kernel may keep the page cached as clean, and a sync alone would then not
/// make it durable.
fn rewrite_range<F: DiskFile>(file: &F, from: u32, to: u32) -> Result<(), LogError> {
    /// Bytes at a time.
    const STEP: u32 = 1 << 20;
    let mut at = from;
    while at < to {
        let mut bytes = vec![0; (to - at).min(STEP) as usize];
        file.read_at(u64::from(at), &mut bytes).map_err(LogError::io("read a segment"))?;
        file.write_at(u64::from(at), &bytes).map_err(LogError::io("write a segment"))?;
        at += bytes.len() as u32;
    }
    Ok(())
}

/// Opens every segment, and refuses those of a later format or another log.
fn load<D: Disk>(files: &Files<D>, names: &[Name]) -> Result<Segments<D::File>, LogError> {
    let sequences = names.iter().filter_map(|name| if let Name::Segment(n) = name { Some(*n) } else { None });
    sequences.map(|sequence| Ok((sequence, load_segment(files, sequence, false)?))).collect()
}

fn load_segment<D: Disk>(files: &Files<D>, sequence: u32, create: bool) -> Result<Found<D::File>, LogError> {
    let identity = files.options.identity;
    let file = files.disk.open(&Name::Segment(sequence).text(), create).map_err(LogError::io("open a segment"))?;
    let length = file.len().map_err(LogError::io("open a segment"))?;
    let mut bytes = [0; SEGMENT_HEADER_USED];
    let mut read = HeaderRead::Damaged;
    if length >= u64::from(SEGMENT_HEADER_BYTES) {
        file.read_at(0, &mut bytes).map_err(LogError::io("read a segment's header"))?;
        read = SegmentHeader::decode(&bytes);
    }
    let header = match read {
        HeaderRead::Newer(version) => return Err(LogError::Newer { segment: sequence, version }),
        HeaderRead::Valid(h) if h.identity != identity => {
            return Err(LogError::Foreign { segment: sequence, found: h.identity, expected: identity });
        }
        HeaderRead::Valid(h) if h.sequence == sequence => Some(h),
        HeaderRead::Valid(_) | HeaderRead::Damaged => None,
    };
    let seed = format::seed(identity, sequence);
    Ok(Found { file: Arc::new(file), length, header, seed })
}

/// The newest segment with a commit, or the oldest segment if none has one. Later segments were prepared but never written.
fn last_written<F: DiskFile>(segments: &Segments<F>) -> Result<(u32, SegmentScan), LogError> {
    let mut oldest = (0, SegmentScan::default());
    for (sequence, found) in segments.iter().rev() {
        let scan = found.scanner().scan_commits()?;
        oldest = (*sequence, scan);
        if scan.commits > 0 {
            break;
        }
    }
    Ok(oldest)
}

/// The oldest segment in use. The base never decreases, so the newest rounds record it.
fn find_base<F: DiskFile>(segments: &Segments<F>, last: u32, scan: &SegmentScan) -> Result<u32, LogError> {
    for (sequence, found) in segments.range(..=last).rev() {
        let synced = if *sequence == last { scan.synced } else { found.scanner().scan_commits()?.synced };
        let mut trial = Replay::default();
        trial.segment(&mut found.scanner(), found.seed, *sequence, Extent::Synced(synced))?;
        if trial.base > 0 {
            return Ok(trial.base.min(last));
        }
    }
    Ok(segments.keys().next().copied().unwrap_or(last))
}

/// Replays from the base on, and returns the end of the last segment.
fn replay_all<F: DiskFile>(
    segments: &Segments<F>,
    base: u32,
    last: u32,
    scan: &SegmentScan,
    replay: &mut Replay,
) -> Result<u32, LogError> {
    let mut tail = SEGMENT_HEADER_BYTES;
    let mut expected = base;
    for (sequence, found) in segments.range(base..=last) {
        if *sequence != expected {
            replay.damaged(expected, 0);
        }
        expected = sequence.saturating_add(1);
        if found.header.is_none() {
            replay.notes.push(Note::HeaderDamaged { segment: *sequence });
        }
        let next = segments.get(&expected).and_then(|f| f.header).map(|h| h.previous_end);
        let extent = match next {
            _ if *sequence == last => Extent::Synced(scan.synced),
            Some(end) => Extent::End(end),
            None => Extent::Synced(found.scanner().scan_commits()?.synced),
        };
        tail = replay.segment(&mut found.scanner(), found.seed, *sequence, extent)?;
    }
    Ok(tail)
}

/// Removes segments after the last written one and frees those below the base.
fn tidy<D: Disk>(
    files: &Files<D>,
    segments: &mut Segments<D::File>,
    base: u32,
    last: u32,
    active: KeyId,
    replay: &mut Replay,
) -> Result<(), LogError> {
    let unused = segments.keys().copied().filter(|sequence| *sequence > last).collect::<Vec<_>>();
    for sequence in unused {
        // Removed, not recycled: its number will be used again, and with it the seed of any torn records in the file.
        files.disk.remove(&Name::Segment(sequence).text()).map_err(LogError::io("remove a segment"))?;
        segments.remove(&sequence);
        replay.notes.push(Note::EmptyRemoved { segment: sequence });
    }
    let kept = segments.split_off(&base);
    let freed = std::mem::replace(segments, kept);
    replay.notes.extend(freed.keys().map(|segment| Note::Freed { segment: *segment }));
    let freed = freed.into_iter().map(|(sequence, found)| Freed { sequence, length: found.length, key: found.key() });
    files.free(&freed.collect::<Vec<_>>(), active, 0)
}

/// Creates an empty log.
fn begin<D: Disk>(files: Files<D>, head: Head, keys: Arc<dyn Keys>, key: KeyId) -> Result<Opened<D>, LogError> {
    const FIRST: u32 = 1;
    let made = files.create(FIRST, 0, 0, true, key)?;
    let file = Arc::new(made.file);
    let seed = format::seed(files.options.identity, FIRST);
    let tail = SEGMENT_HEADER_BYTES;
    let current = Current {
        sequence: FIRST,
        file: file.clone(),
        seed,
        length: made.length,
        tail,
        synced: tail,
        closed: false,
        key,
    };
    let header =
        SegmentHeader { sequence: FIRST, identity: files.options.identity, length: made.length, previous_end: 0, key };
    let found = Found { file, length: u64::from(made.length), header: Some(header), seed };
    Ok(assemble(files, BTreeMap::from([(FIRST, found)]), current, head, (1, FIRST), Replay::default(), keys))
}

fn assemble<D: Disk>(
    files: Files<D>,
    segments: Segments<D::File>,
    current: Current<D::File>,
    head: Head,
    (epoch, base): (u32, u32),
    mut replay: Replay,
    keys: Arc<dyn Keys>,
) -> Opened<D> {
    let notes = std::mem::take(&mut replay.notes);
    let (groups, damaged) = replay.finish();
    let segments = segments.into_iter().map(|(sequence, found)| {
        (sequence, Segment { key: found.key(), file: found.file, seed: found.seed, length: found.length, live: 0 })
    });
    let mut index = Index { groups: groups.into(), segments: segments.collect(), keys };
    for location in index.groups.values().flat_map(|g| g.entries.iter()) {
        if let Some(segment) = index.segments.get_mut(&location.segment) {
            segment.live += Location::size(location);
        }
    }
    let healthy = |(shard, group): (&ShardId, &Group)| {
        let found = RecoveredGroup { start: group.start, hard_state: group.hard_state, last: group.last() };
        group.fence.is_none().then_some((*shard, found))
    };
    let recovered = Recovered { groups: index.groups.iter().filter_map(healthy).collect(), damaged, notes };
    let shared = Arc::new(RwLock::new(index));
    let reader = LogReader(shared.clone());
    (LogWriter::new(files, shared, current, head, epoch, base), reader, recovered)
}
