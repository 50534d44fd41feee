//! The bytes of a segment: its header, its records, the commit that ends a round. Drawn in `docs/internals/log-format.md`.
//!
//! Every number is little-endian. Every checksum is CRC-32C and starts from a seed made of the format version, the log's
//! identity and the segment's sequence number, so that bytes left over in a recycled file never pass.

use super::seal::{Context, Sealer};
use super::{HardState, Position};
use encryption::KeyId;
use stdx::ShardId;
use stdx::codec::Put;
use stdx::crc::{crc32c, crc32c_append, crc32c_append_in_place};

/// The version of a segment without encryption. The seeds of all segments use it.
const FORMAT_VERSION: u32 = 1;
/// The version of a segment whose header names a key. A larger one is refused.
pub(crate) const FORMAT_ENCRYPTED: u32 = 2;
/// The first bytes of a segment.
pub(crate) const MAGIC: [u8; 8] = *b"POLDRLOG";
/// Bytes before the first record: a page of its own, so that appending never rewrites the header's sectors.
pub(crate) const SEGMENT_HEADER_BYTES: u32 = 4096;
/// Used bytes of the header; the rest of its page is zero.
pub(crate) const SEGMENT_HEADER_USED: usize = 64;
/// Bytes before a record's payload.
pub(crate) const RECORD_HEADER_BYTES: usize = 36;
/// Records begin at multiples of this, so that a search for the next intact record has few places to look.
pub(crate) const RECORD_ALIGN: u32 = 8;
/// The offset of the digest in a commit's payload.
pub(crate) const COMMIT_DIGEST_AT: usize = 16;
/// Fixed part of a commit's payload; a pair of numbers for each shard of the round follows.
const COMMIT_FIXED: usize = 24;
/// Bytes for each shard in a commit.
const COMMIT_PAIR: usize = 8;
/// Payload of a hard state: the vote.
const HARD_STATE_PAYLOAD: usize = 8;
/// Payload of a moved group state: term, vote, commit, flags.
const GROUP_PAYLOAD: usize = 25;
/// Indexes at or above this are refused, so that arithmetic on them cannot overflow.
pub(crate) const INDEX_LIMIT: u64 = 1 << 62;

const _: () = assert!(SEGMENT_HEADER_BYTES.is_multiple_of(RECORD_ALIGN));
const _: () = assert!(SEGMENT_HEADER_USED <= SEGMENT_HEADER_BYTES as usize);

/// The type of a record. Values are persisted: never reuse one. Zero is never a tag, so zeroed space holds no record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum Tag {
    /// Ends a round: all records since `round_start` take effect, or none.
    Commit = 1,
    /// An entry; it replaces everything of its shard at or above its index.
    Entry = 2,
    /// An entry copied forward from a segment about to be freed; it replaces nothing.
    Moved = 3,
    /// Term, vote and commit index.
    HardState = 4,
    /// The log begins after this position; later entries stay.
    Start = 5,
    /// The log begins after this position; all entries are gone.
    Reset = 6,
    /// Voids all earlier records of this shard.
    Remove = 7,
    /// Start and hard state copied forward from a segment about to be freed.
    Group = 8,
}

impl Tag {
    fn from_u8(v: u8) -> Option<Tag> {
        Some(match v {
            1 => Tag::Commit,
            2 => Tag::Entry,
            3 => Tag::Moved,
            4 => Tag::HardState,
            5 => Tag::Start,
            6 => Tag::Reset,
            7 => Tag::Remove,
            8 => Tag::Group,
            _ => return None,
        })
    }
}

/// The fixed fields before a record's payload.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RecordHeader {
    pub checksum: u32,
    pub payload_crc: u32,
    pub length: u32,
    pub shard: ShardId,
    pub term: u64,
    pub index: u64,
    pub tag: Tag,
    pub kind: u8,
    /// Whether the payload is encrypted.
    pub sealed: bool,
}

impl RecordHeader {
    /// Parses a header; `None` unless it verifies under this segment's seed.
    pub(crate) fn parse(b: &[u8], seed: u32) -> Option<RecordHeader> {
        if b.len() < RECORD_HEADER_BYTES {
            return None;
        }
        // Cheap checks first: a search tries every eighth byte of a segment.
        let tag = Tag::from_u8(b[32])?;
        if b[34] > 1 || b[35] != 0 {
            return None;
        }
        let checksum = u32_at(b, 0);
        if checksum != crc32c_append(seed, &b[4..RECORD_HEADER_BYTES]) {
            return None;
        }
        Some(RecordHeader {
            checksum,
            payload_crc: u32_at(b, 4),
            length: u32_at(b, 8),
            shard: ShardId(u32_at(b, 12)),
            term: u64_at(b, 16),
            index: u64_at(b, 24),
            tag,
            kind: b[33],
            sealed: b[34] == 1,
        })
    }

    /// Bytes from this record's beginning to the next one's.
    pub(crate) fn size(&self) -> u64 {
        record_size(self.length as usize)
    }
}

/// Bytes that a record with this much payload takes.
#[inline]
pub(crate) fn record_size(payload: usize) -> u64 {
    (RECORD_HEADER_BYTES as u64 + payload as u64).next_multiple_of(u64::from(RECORD_ALIGN))
}

/// Bytes that the commit of a round over this many shards takes.
#[inline]
pub(crate) fn commit_size(shards: usize) -> u64 {
    record_size(COMMIT_FIXED + COMMIT_PAIR * shards)
}

/// Bytes of a hard state record.
#[inline]
pub(crate) fn hard_state_size() -> u64 {
    record_size(HARD_STATE_PAYLOAD)
}

/// Bytes of a group record.
pub(crate) fn group_size() -> u64 {
    record_size(GROUP_PAYLOAD)
}

/// The initial value of every checksum in a segment.
pub(crate) fn seed(identity: u64, sequence: u32) -> u32 {
    let mut b = Vec::with_capacity(16);
    b.put_u32(FORMAT_VERSION);
    b.put_u64(identity);
    b.put_u32(sequence);
    crc32c(&b)
}

/// The payload of a commit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Commit {
    /// Offset of the round's first record.
    pub round_start: u32,
    /// Everything of this segment before this offset was synced when the round was written.
    pub synced: u32,
    /// Rises each time the log is opened, so that the remains of a torn tail are never taken for a continuation.
    pub epoch: u32,
    /// Segments below this one are free.
    pub base: u32,
    /// Checksum over the checksums of the round's records.
    pub digest: u32,
    /// Records in the round.
    pub records: u32,
    /// Shards of the round in ascending order, and how many records each has in it.
    pub shards: Vec<(ShardId, u32)>,
}

impl Commit {
    fn encode(&self, out: &mut Vec<u8>) {
        let fixed = [self.round_start, self.synced, self.epoch, self.base, self.digest, self.records];
        out.extend_from_slice(fixed.map(u32::to_le_bytes).as_flattened());
        for (shard, records) in &self.shards {
            out.extend_from_slice([shard.0, *records].map(u32::to_le_bytes).as_flattened());
        }
    }

    /// Reads a commit's payload.
    pub(crate) fn decode(b: &[u8]) -> Option<Commit> {
        if b.len() < COMMIT_FIXED || !(b.len() - COMMIT_FIXED).is_multiple_of(COMMIT_PAIR) {
            return None;
        }
        let pairs = b[COMMIT_FIXED..].as_chunks::<COMMIT_PAIR>().0.iter();
        let possible = u32_at(b, 4) <= u32_at(b, 0);
        possible.then(|| Commit {
            round_start: u32_at(b, 0),
            synced: u32_at(b, 4),
            epoch: u32_at(b, 8),
            base: u32_at(b, 12),
            digest: u32_at(b, COMMIT_DIGEST_AT),
            records: u32_at(b, 20),
            shards: pairs.map(|p| (ShardId(u32_at(p, 0)), u32_at(p, 4))).collect(),
        })
    }
}

/// The decoded payload of a record other than an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Body {
    /// Nothing, or an entry's data, which recovery does not keep.
    None,
    /// The vote.
    HardState(u64),
    /// A moved hard state, and whether the group is quarantined.
    Group(HardState, bool),
}

impl Body {
    /// Whether records with this tag have a body that `decode` must see.
    pub(crate) fn expected(tag: Tag) -> bool {
        matches!(tag, Tag::HardState | Tag::Group)
    }

    /// Reads the body of a hard state or a group.
    pub(crate) fn decode(tag: Tag, b: &[u8]) -> Option<Body> {
        match tag {
            Tag::HardState if b.len() == HARD_STATE_PAYLOAD => Some(Body::HardState(u64_at(b, 0))),
            Tag::Group if b.len() == GROUP_PAYLOAD && b[24] <= 1 => {
                let state = HardState { term: u64_at(b, 0), vote: u64_at(b, 8), commit: u64_at(b, 16) };
                Some(Body::Group(state, b[24] == 1))
            }
            _ => None,
        }
    }
}

/// Builds one round in a reusable buffer.
#[derive(Default)]
pub(crate) struct Encoder {
    /// Encrypts entries, if they are to be encrypted.
    pub sealer: Option<Sealer>,
    buffer: Vec<u8>,
    seed: u32,
    /// The checksums of the round's records, of which the commit holds a digest.
    checksums: Vec<[u8; 4]>,
    shards: Vec<(ShardId, u32)>,
    /// The seed, vote and payload checksum of the last hard state. Nearly every round repeats them.
    vote_crc: Option<(u32, u64, u32)>,
}

/// The capacity that the buffer keeps after an unusually large round. An ordinary round fits without allocating.
const BUFFER_KEEP_BYTES: usize = 4 << 20;

impl Encoder {
    /// Starts a round in the segment with this seed.
    #[inline]
    pub(crate) fn begin(&mut self, seed: u32) {
        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_KEEP_BYTES);
        self.shards.clear();
        self.checksums.clear();
        self.seed = seed;
    }

    /// The bytes of the round so far.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.buffer
    }

    /// An entry's record, and its offset within the round. Data is below 4 GiB: the writer has checked it.
    #[inline]
    pub(crate) fn entry(&mut self, tag: Tag, shard: ShardId, term: u64, index: u64, kind: u8, data: &[u8]) -> u32 {
        self.put(tag, shard, term, index, kind, data)
    }

    /// A hard state.
    pub(crate) fn hard_state(&mut self, shard: ShardId, state: &HardState) {
        let at = self.begin_record();
        self.buffer.put_u64(state.vote);
        let known = self.vote_crc.filter(|(seed, vote, _)| (*seed, *vote) == (self.seed, state.vote));
        let payload_crc = known.map_or_else(|| self.payload_crc(at), |(.., crc)| crc);
        self.vote_crc = Some((self.seed, state.vote, payload_crc));
        let fields =
            Fields { tag: Tag::HardState, shard, term: state.term, index: state.commit, kind: 0, sealed: false };
        self.end_counted_record(at, fields, payload_crc);
    }

    /// A start, a reset or a removal.
    pub(crate) fn position(&mut self, tag: Tag, shard: ShardId, at: Position) {
        self.put(tag, shard, at.term, at.index, 0, &[]);
    }

    /// A group's start, hard state and quarantine flag.
    pub(crate) fn group(&mut self, shard: ShardId, start: Position, state: &HardState, quarantined: bool) {
        let mut payload = Vec::with_capacity(GROUP_PAYLOAD);
        for v in [state.term, state.vote, state.commit] {
            payload.put_u64(v);
        }
        payload.put_u8(u8::from(quarantined));
        self.put(Tag::Group, shard, start.term, start.index, 0, &payload);
    }

    /// Ends the round.
    pub(crate) fn commit(&mut self, round_start: u32, synced: u32, epoch: u32, base: u32) {
        let mut shards = std::mem::take(&mut self.shards);
        if !shards.is_sorted_by(|a, b| a.0 < b.0) {
            shards.sort_unstable_by_key(|(shard, _)| *shard);
            shards.dedup_by(|next, kept| {
                let same = next.0 == kept.0;
                if same {
                    kept.1 += next.1;
                }
                same
            });
        }
        let digest = crc32c_append_in_place(self.seed, self.checksums.as_flattened_mut());
        let records = self.checksums.len() as u32;
        let at = self.begin_record();
        let commit = Commit { round_start, synced, epoch, base, digest, records, shards };
        commit.encode(&mut self.buffer);
        self.shards = commit.shards;
        let fields = Fields { tag: Tag::Commit, shard: ShardId(0), term: 0, index: 0, kind: 0, sealed: false };
        let payload_crc = self.payload_crc(at);
        self.end_record(at, fields, payload_crc);
    }

    fn put(&mut self, tag: Tag, shard: ShardId, term: u64, index: u64, kind: u8, payload: &[u8]) -> u32 {
        let at = self.begin_record();
        let sealer = self.sealer.as_mut().filter(|_| matches!(tag, Tag::Entry | Tag::Moved));
        let fields = Fields { tag, shard, term, index, kind, sealed: sealer.is_some() };
        match sealer {
            Some(sealer) => sealer.seal(Context { shard, term, index, kind }, payload, &mut self.buffer),
            None => self.buffer.extend_from_slice(payload),
        }
        let payload_crc = self.payload_crc(at);
        self.end_counted_record(at, fields, payload_crc);
        at as u32
    }

    /// Leaves space for a header, behind which the payload is appended. Returns the record's offset.
    #[inline(always)]
    fn begin_record(&mut self) -> usize {
        self.buffer.extend_from_slice(&[0; RECORD_HEADER_BYTES]);
        self.buffer.len() - RECORD_HEADER_BYTES
    }

    #[inline(always)]
    fn payload_crc(&mut self, at: usize) -> u32 {
        crc32c_append_in_place(self.seed, &mut self.buffer[at + RECORD_HEADER_BYTES..])
    }

    /// Ends a record that the round's commit covers.
    #[inline(always)]
    fn end_counted_record(&mut self, at: usize, fields: Fields, payload_crc: u32) {
        match self.shards.last_mut() {
            Some((last, records)) if *last == fields.shard => *records += 1,
            _ => self.shards.push((fields.shard, 1)),
        }
        let checksum = self.end_record(at, fields, payload_crc);
        self.checksums.push(checksum.to_le_bytes());
    }

    /// Fills in the header, pads the record, and returns its checksum.
    #[inline(always)]
    fn end_record(&mut self, at: usize, fields: Fields, payload_crc: u32) -> u32 {
        let end = self.buffer.len();
        let h = &mut self.buffer[at..at + RECORD_HEADER_BYTES];
        h[4..8].copy_from_slice(&payload_crc.to_le_bytes());
        h[8..12].copy_from_slice(&((end - at - RECORD_HEADER_BYTES) as u32).to_le_bytes());
        h[12..16].copy_from_slice(&fields.shard.0.to_le_bytes());
        h[16..24].copy_from_slice(&fields.term.to_le_bytes());
        h[24..32].copy_from_slice(&fields.index.to_le_bytes());
        h[32..35].copy_from_slice(&[fields.tag as u8, fields.kind, u8::from(fields.sealed)]);
        let checksum = crc32c_append_in_place(self.seed, &mut h[4..]);
        h[..4].copy_from_slice(&checksum.to_le_bytes());
        self.buffer.extend_from_slice(&[0; RECORD_ALIGN as usize]);
        self.buffer.truncate(end.next_multiple_of(RECORD_ALIGN as usize));
        checksum
    }
}

/// The fields of a record's header that its payload does not determine.
#[derive(Clone, Copy)]
struct Fields {
    tag: Tag,
    shard: ShardId,
    term: u64,
    index: u64,
    kind: u8,
    sealed: bool,
}

/// The header of a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SegmentHeader {
    /// Its sequence number.
    pub sequence: u32,
    /// See `LogOptions::identity`.
    pub identity: u64,
    /// Bytes of the file.
    pub length: u32,
    /// Where the segment before it ends; 0 for the first.
    pub previous_end: u32,
    /// The key that was active when the segment was started.
    pub key: KeyId,
}

/// The result of decoding a segment header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum HeaderRead {
    /// A header of this format.
    Valid(SegmentHeader),
    /// An intact header of a later format.
    Newer(u32),
    /// Anything else.
    Damaged,
}

impl SegmentHeader {
    /// The header and the rest of its page.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(SEGMENT_HEADER_BYTES as usize);
        out.extend_from_slice(&MAGIC);
        out.put_u32(if self.key == KeyId::PLAINTEXT { FORMAT_VERSION } else { FORMAT_ENCRYPTED });
        out.put_u32(self.sequence);
        out.put_u64(self.identity);
        out.put_u32(self.length);
        out.put_u32(self.previous_end);
        out.put_u32(self.key.0);
        out.resize(SEGMENT_HEADER_USED - 4, 0);
        out.put_u32(crc32c(&out));
        out.resize(SEGMENT_HEADER_BYTES as usize, 0);
        out
    }

    /// Reads the first `SEGMENT_HEADER_USED` bytes of a file. Every later format keeps magic, version and checksum where they are.
    pub(crate) fn decode(b: &[u8]) -> HeaderRead {
        let used = SEGMENT_HEADER_USED;
        if b.len() < used || b[..8] != MAGIC || u32_at(b, used - 4) != crc32c(&b[..used - 4]) {
            return HeaderRead::Damaged;
        }
        match u32_at(b, 8) {
            FORMAT_VERSION | FORMAT_ENCRYPTED => HeaderRead::Valid(SegmentHeader {
                sequence: u32_at(b, 12),
                identity: u64_at(b, 16),
                length: u32_at(b, 24),
                previous_end: u32_at(b, 28),
                key: KeyId(u32_at(b, 32)),
            }),
            version if version > FORMAT_ENCRYPTED => HeaderRead::Newer(version),
            _ => HeaderRead::Damaged,
        }
    }
}

fn u32_at(b: &[u8], at: usize) -> u32 {
    let mut v = [0; 4];
    v.copy_from_slice(&b[at..at + 4]);
    u32::from_le_bytes(v)
}

fn u64_at(b: &[u8], at: usize) -> u64 {
    let mut v = [0; 8];
    v.copy_from_slice(&b[at..at + 8]);
    u64::from_le_bytes(v)
}
