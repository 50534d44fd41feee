//! Offline verification of an export, line by line and in constant memory.

use crate::chain::{Hash, Position, Record};
use crate::checkpoint::{Checkpoint, PublicKey};
use crate::export::RecordLine;
use crate::text::Time;
use serde::Deserialize;
use std::collections::BTreeMap;
use stdx::escape;

const BOM: &[u8] = b"\xef\xbb\xbf";

/// Why an export does not verify.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Violation {
    /// A line is neither a record nor a checkpoint.
    #[error("not a record or checkpoint in JSON: {0}")]
    Malformed(String),
    /// The export does not begin with a checkpoint.
    #[error("the export does not begin with a checkpoint: its start was cut, or it is the output of a query")]
    NoCheckpoint,
    /// A checkpoint of this origin was not signed with the pinned key.
    #[error("the checkpoint of {0} was not signed with this key: it was changed, or belongs to another cluster")]
    Signature(String),
    /// The first record is not the one after the checkpoint's base.
    #[error("the log begins with record {expected}, but the export with {found}: its start was cut or reordered")]
    CutStart {
        /// The first record according to the checkpoint.
        expected: u64,
        /// The first record of the export.
        found: u64,
    },
    /// A record does not follow its predecessor.
    #[error("expected record {expected} but found {found}: records were removed, added or reordered")]
    Sequence {
        /// The next sequence number.
        expected: u64,
        /// The record's.
        found: u64,
    },
    /// A record's hash is not that of its contents.
    #[error("record {0} was changed: its hash does not match")]
    Changed(u64),
    /// The chain is consistent, but not the one that was signed.
    #[error("the chain differs from a checkpoint at record {0}: it was rewritten there or earlier")]
    Rewritten(u64),
    /// No checkpoint covers this record.
    #[error("no checkpoint covers record {0}: it was added")]
    Unsigned(u64),
    /// Signed records are missing at the end.
    #[error("the export ends with record {last}, but a checkpoint covers record {signed}: its end was cut")]
    CutEnd {
        /// The last record of the export.
        last: u64,
        /// The last record that a checkpoint covers.
        signed: u64,
    },
    /// No kept checkpoint could be compared with the export.
    #[error("all kept checkpoints end before the export begins, with record {first}; add the earlier exports")]
    Unanchored {
        /// The first record of the export.
        first: u64,
    },
}

/// What a verified export holds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Report {
    /// The log that it is of.
    pub origin: String,
    /// The last record that retention had removed before it, or 0.
    pub base_seq: u64,
    /// The number of its records.
    pub records: u64,
    /// The time of the latest checkpoint. Nothing is known of what happened later.
    pub signed_at: Time,
    /// The kept checkpoints that it matches.
    pub kept_matched: usize,
    /// The kept checkpoints that end before it begins.
    pub kept_too_old: usize,
}

/// Checks an export against a pinned key and checkpoints that were kept elsewhere.
#[derive(Debug)]
pub struct Verifier {
    key: PublicKey,
    kept: Vec<Checkpoint>,
    /// The signed hashes that the chain has not reached yet.
    ahead: BTreeMap<u64, Hash>,
    /// `None` before the first checkpoint.
    progress: Option<(Position, Report)>,
}

#[derive(Deserialize)]
struct Tagged {
    #[serde(rename = "type")]
    tag: String,
}

impl Verifier {
    /// A verifier that has read nothing.
    ///
    /// # Errors
    /// A kept checkpoint was not signed with `key`.
    pub fn new(key: PublicKey, kept: &[Checkpoint]) -> Result<Verifier, Violation> {
        kept.iter().try_for_each(|checkpoint| check_signature(checkpoint, &key))?;
        Ok(Verifier { key, kept: kept.to_vec(), ahead: BTreeMap::new(), progress: None })
    }

    /// Checks the next line of JSON. Blank lines and a byte order mark are skipped.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn line(&mut self, line: &[u8]) -> Result<(), Violation> {
        let line = without_bom(line)?.trim_ascii();
        if line.is_empty() {
            return Ok(());
        }
        if serde_json::from_slice::<Tagged>(line).map_err(malformed)?.tag == "checkpoint" {
            self.checkpoint(&serde_json::from_slice(line).map_err(malformed)?)
        } else {
            self.record(&Record::from(&serde_json::from_slice::<RecordLine>(line).map_err(malformed)?))
        }
    }

    /// Checks the next checkpoint. The first one says where the chain begins.
    ///
    /// # Errors
    /// It is not signed with the key, or contradicts the chain.
    pub fn checkpoint(&mut self, checkpoint: &Checkpoint) -> Result<(), Violation> {
        check_signature(checkpoint, &self.key)?;
        if self.progress.is_none() {
            let Checkpoint { base_seq, time, .. } = *checkpoint;
            let kept_too_old = self.kept.iter().filter(|kept| kept.head_seq < base_seq).count();
            let (origin, kept_matched) = (checkpoint.origin.clone(), self.kept.len() - kept_too_old);
            let report = Report { origin, base_seq, records: 0, signed_at: time, kept_matched, kept_too_old };
            self.progress = Some((checkpoint.base(), report));
            std::mem::take(&mut self.kept).iter().try_for_each(|kept| self.expect(kept))?;
        }
        if let Some((last, _)) = self.progress.as_ref().filter(|(last, _)| checkpoint.head_seq < last.seq) {
            return Err(Violation::Sequence { expected: last.seq, found: checkpoint.head_seq });
        }
        self.expect(checkpoint)
    }

    /// Notes the hashes that the chain must pass through.
    fn expect(&mut self, checkpoint: &Checkpoint) -> Result<(), Violation> {
        let Some((last, report)) = &mut self.progress else { return Err(Violation::NoCheckpoint) };
        report.signed_at = report.signed_at.max(checkpoint.time);
        for signed in [checkpoint.base(), checkpoint.head()].into_iter().filter(|signed| signed.seq >= last.seq) {
            let known =
                if signed.seq == last.seq { last.hash } else { *self.ahead.entry(signed.seq).or_insert(signed.hash) };
            if known != signed.hash {
                return Err(Violation::Rewritten(signed.seq));
            }
        }
        Ok(())
    }

    /// Checks the next record.
    ///
    /// # Errors
    /// It does not continue the signed chain.
    pub fn record(&mut self, record: &Record) -> Result<(), Violation> {
        let Some((last, report)) = &mut self.progress else { return Err(Violation::NoCheckpoint) };
        let next = last.next(&record.event.encode_whole());
        let (expected, found) = (next.seq, record.position.seq);
        if found != expected && report.records == 0 {
            return Err(Violation::CutStart { expected, found });
        }
        if found != expected {
            return Err(Violation::Sequence { expected, found });
        }
        if record.position.hash != next.hash {
            return Err(Violation::Changed(found));
        }
        if self.ahead.is_empty() {
            return Err(Violation::Unsigned(found));
        }
        if self.ahead.remove(&found).is_some_and(|signed| signed != next.hash) {
            return Err(Violation::Rewritten(found));
        }
        *last = next;
        report.records += 1;
        Ok(())
    }

    /// Checks that the export is complete.
    ///
    /// # Errors
    /// It is empty, its end is missing, or it cannot be compared with any kept checkpoint.
    pub fn finish(self) -> Result<Report, Violation> {
        let (last, report) = self.progress.ok_or(Violation::NoCheckpoint)?;
        if let Some((signed, _)) = self.ahead.last_key_value() {
            return Err(Violation::CutEnd { last: last.seq, signed: *signed });
        }
        if report.kept_too_old > 0 && report.kept_matched == 0 {
            return Err(Violation::Unanchored { first: report.base_seq + 1 });
        }
        Ok(report)
    }
}

/// Parses a file of checkpoints: JSON objects, with any white space between them.
///
/// # Errors
/// It holds something else.
pub fn parse_checkpoints(text: &[u8]) -> Result<Vec<Checkpoint>, Violation> {
    serde_json::Deserializer::from_slice(without_bom(text)?).into_iter().collect::<Result<_, _>>().map_err(malformed)
}

fn without_bom(text: &[u8]) -> Result<&[u8], Violation> {
    if text.starts_with(b"\xff\xfe") || text.starts_with(b"\xfe\xff") {
        return Err(Violation::Malformed("the file is UTF-16; save it as UTF-8".to_owned()));
    }
    Ok(text.strip_prefix(BOM).unwrap_or(text))
}

fn check_signature(checkpoint: &Checkpoint, key: &PublicKey) -> Result<(), Violation> {
    if checkpoint.is_signed_by(key) {
        Ok(())
    } else {
        Err(Violation::Signature(escape(&checkpoint.origin).to_string()))
    }
}

fn malformed(error: serde_json::Error) -> Violation {
    Violation::Malformed(escape(stdx::escape::prefix(error.to_string().as_bytes(), 200)).to_string())
}
