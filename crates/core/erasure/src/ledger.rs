//! The stored erasures. They lie beside the audit log in the system shard, so they are in no backup and no client can read them.
//!
//! ```text
//!   16                       the last number | how many are open
//!   17 | id                  an erasure, and what its steps have covered
//!   18 | stage | id          an open erasure, with the subject's name until it is purged
//!   19 | pseudonym | 0 | id  empty: the index by subject
//!   20 | stage               what the stage waits for
//!   21                       the pass in progress
//!   22                       the key of pseudonyms
//!   23 | pseudonym           when the subject was last erased; without a pseudonym, when any was. Kept for ever, for restores.
//!   23 | pseudonym / name    the same for erasures that were limited to the namespace of this name
//! ```
//!
//! Numbers in keys are big-endian, and values are JSON.

#[cfg(test)]
mod tests;

use crate::certificate::NEVER_COVERED;
use crate::message::encode;
use crate::{Certificate, Command, Coverage, Erasure, Pass, Queued, Stage, Statement, Subject, scoped_pseudonym};
use audit::log::Store;
use audit::{Seed, Signer, Time};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use stdx::WallMs;
use stdx::codec::DecodeError;

const HEAD: u8 = 16;
const RECORD: u8 = 17;
const QUEUE: u8 = 18;
const BY_SUBJECT: u8 = 19;
const WAITING: u8 = 20;
const PASS: u8 = 21;
const PSEUDONYM_KEY: u8 = 22;
const ERASED: u8 = 23;

/// Erasures that may be open at once. Further requests are refused. A stage reads its whole queue in one message.
pub const OPEN_MAX: u64 = 10_000;
/// A certified erasure is removed once this many later ones were requested. Each takes about 2 KiB.
pub const KEPT: u64 = 50_000;
/// Erasures that one command certifies or removes, which bounds its log entry and its time.
const STEP_MAX: usize = 100;

#[derive(Default, Serialize, Deserialize)]
struct Head {
    last_id: u64,
    open: u64,
}

#[derive(Serialize, Deserialize)]
struct Record {
    erasure: Erasure,
    coverage: Coverage,
    last_restored: Option<u32>,
}

fn numbered(prefix: &[u8], id: u64) -> Vec<u8> {
    [prefix, &id.to_be_bytes()].concat()
}

fn queue_key(stage: Stage, id: u64) -> Vec<u8> {
    numbered(&[QUEUE, stage as u8], id)
}

fn erased_key(pseudonym: &str) -> Vec<u8> {
    [&[ERASED], pseudonym.as_bytes()].concat()
}

fn subject_prefix(pseudonym: &str) -> Vec<u8> {
    [&[BY_SUBJECT], pseudonym.as_bytes(), &[0]].concat()
}

/// The range of keys that holds a stage's queue.
#[must_use]
pub fn queue_range(stage: Stage) -> ([u8; 2], [u8; 2]) {
    ([QUEUE, stage as u8], [QUEUE, stage as u8 + 1])
}

/// Carries out a command. Returns its answer in JSON, or why it was refused; then nothing has changed.
///
/// # Errors
/// The store cannot be read.
pub fn handle<S: Store>(store: &mut S, command: Command, now: WallMs) -> Result<Result<Bytes, String>, S::Error> {
    let mut ledger = Ledger { store, now: Time(now) };
    Ok(Ok(match command {
        Command::PseudonymKey(offered) => encode(&ledger.load(&[PSEUDONYM_KEY])?.unwrap_or_else(|| {
            ledger.save(&[PSEUDONYM_KEY], &offered);
            offered
        })),
        Command::Request(subjects) => return ledger.request(subjects),
        Command::List { pseudonym, after, limit } => {
            let prefix = pseudonym.map_or_else(|| vec![RECORD], |pseudonym| subject_prefix(&pseudonym));
            encode(&ledger.describe(ledger.ids(&prefix, after, limit)?)?)
        }
        Command::ErasedAt(pseudonyms) => {
            let times = pseudonyms.iter().map(|pseudonym| ledger.load::<u64>(&erased_key(pseudonym)));
            encode(&times.collect::<Result<Vec<_>, _>>()?)
        }
        Command::Queue(stage) => encode(&ledger.queue(stage)?),
        Command::Waiting(stage, reasons) => {
            ledger.store.set(&[WAITING, stage as u8], (!reasons.is_empty()).then(|| encode(&reasons)));
            encode(&())
        }
        Command::Deleted { id, count, found_in, coverage, last_restored } => {
            encode(&ledger.deleted(id, (count, found_in), coverage, last_restored)?)
        }
        Command::Shredded { ids, coverage, last_restored } => {
            encode(&ids.into_iter().try_for_each(|id| ledger.shredded(id, &coverage, last_restored))?)
        }
        Command::Pass(offered) => encode(&ledger.pass(offered)?),
        Command::Certify { pass, nodes, signer: (seed, cluster) } => {
            let (seed, cluster) = audit::log::signer(ledger.store, &(Seed(seed), cluster))?;
            encode(&ledger.certify(pass, &nodes, &Signer::new(&seed, &cluster))?)
        }
    }))
}

struct Ledger<'a, S> {
    store: &'a mut S,
    now: Time,
}

impl<S: Store> Ledger<'_, S> {
    fn load<T: DeserializeOwned>(&self, key: &[u8]) -> Result<Option<T>, S::Error> {
        let decode = |value: Bytes| serde_json::from_slice(&value).map_err(|_| DecodeError::Malformed("erasure"));
        Ok(self.store.get(key)?.map(decode).transpose()?)
    }

    fn save(&mut self, key: &[u8], value: &impl Serialize) {
        self.store.set(key, Some(encode(value)));
    }

    /// The numbers that end the keys with a prefix.
    fn ids(&self, prefix: &[u8], after: u64, limit: usize) -> Result<Vec<u64>, S::Error> {
        let mut ids = Vec::new();
        self.store.scan(&numbered(prefix, after.saturating_add(1)), &numbered(prefix, u64::MAX), &mut |key, _| {
            ids.extend(key.last_chunk().map(|id| u64::from_be_bytes(*id)));
            if ids.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        ids.truncate(limit);
        Ok(ids)
    }

    fn record_in(&self, stage: Stage, id: u64) -> Result<Option<Record>, S::Error> {
        Ok(self.load::<Record>(&numbered(&[RECORD], id))?.filter(|record| record.erasure.stage == stage))
    }

    fn describe(&self, ids: Vec<u64>) -> Result<Vec<Erasure>, S::Error> {
        let mut erasures = Vec::new();
        for id in ids {
            let Some(Record { erasure, .. }) = self.load(&numbered(&[RECORD], id))? else { continue };
            let waiting_for = self.load(&[WAITING, erasure.stage as u8])?.unwrap_or_default();
            erasures.push(Erasure { waiting_for, ..erasure });
        }
        Ok(erasures)
    }

    fn queue(&self, stage: Stage) -> Result<Vec<Queued>, S::Error> {
        let ids = self.ids(&queue_range(stage).0, 0, usize::MAX)?;
        ids.into_iter().filter_map(|id| self.load(&queue_key(stage, id)).transpose()).collect()
    }

    fn request(&mut self, subjects: Vec<Subject>) -> Result<Result<Bytes, String>, S::Error> {
        let mut head: Head = self.load(&[HEAD])?.unwrap_or_default();
        if head.open + subjects.len() as u64 > OPEN_MAX {
            return Ok(Err(format!("{} erasures are open, and at most {OPEN_MAX} may be", head.open)));
        }
        let mut erasures = Vec::new();
        for subject in subjects {
            (head.last_id, head.open) = (head.last_id + 1, head.open + 1);
            let (id, stage, pseudonym) = (head.last_id, Stage::Deleting, subject.pseudonym.clone());
            self.store.set(&numbered(&subject_prefix(&pseudonym), id), Some(Bytes::new()));
            let erasure = Erasure {
                id,
                pseudonym,
                namespace: subject.namespace.clone(),
                requested: self.now,
                stage,
                deleted: 0,
                found_in: BTreeSet::new(),
                waiting_for: Vec::new(),
                certificate: None,
            };
            self.save(&queue_key(stage, id), &Queued { id, subject: Some(subject) });
            erasures.push(erasure.clone());
            let record = Record { erasure, coverage: Coverage::default(), last_restored: None };
            self.save(&numbered(&[RECORD], id), &record);
        }
        self.save(&[HEAD], &head);
        Ok(Ok(encode(&erasures)))
    }

    /// Saves a record in another stage. Its name goes along only as far as it is needed.
    fn advance(&mut self, record: &mut Record, to: Stage) -> Result<(), S::Error> {
        let (id, from) = (record.erasure.id, std::mem::replace(&mut record.erasure.stage, to));
        let subject = self.load::<Queued>(&queue_key(from, id))?.and_then(|queued| queued.subject);
        self.store.set(&queue_key(from, id), None);
        if matches!(to, Stage::Shredding | Stage::Purging) {
            let Time(WallMs(now_ms)) = self.now;
            self.save(&erased_key(""), &now_ms);
            let Erasure { pseudonym, namespace, .. } = &record.erasure;
            let scoped = namespace.as_ref().map(|namespace| scoped_pseudonym(pseudonym, namespace));
            self.save(&erased_key(scoped.as_ref().unwrap_or(pseudonym)), &now_ms);
        }
        if to != Stage::Certified {
            self.save(&queue_key(to, id), &Queued { id, subject: subject.filter(|_| to < Stage::Purging) });
        }
        self.save(&numbered(&[RECORD], id), record);
        Ok(())
    }

    fn deleted(
        &mut self,
        id: u64,
        (count, found_in): (u64, BTreeSet<String>),
        coverage: Coverage,
        last_restored: Option<u32>,
    ) -> Result<(), S::Error> {
        let Some(mut record) = self.record_in(Stage::Deleting, id)? else { return Ok(()) };
        record.erasure.deleted += count;
        record.erasure.found_in.extend(found_in);
        (record.coverage, record.last_restored) = (coverage, last_restored);
        self.advance(&mut record, Stage::Shredding)
    }

    fn shredded(&mut self, id: u64, coverage: &Coverage, last_restored: Option<u32>) -> Result<(), S::Error> {
        let Some(mut record) = self.record_in(Stage::Shredding, id)? else { return Ok(()) };
        if last_restored > record.last_restored {
            return self.advance(&mut record, Stage::Deleting);
        }
        record.coverage.extend(coverage);
        self.advance(&mut record, Stage::Purging)
    }

    fn pass(&mut self, offered: Option<Pass>) -> Result<Option<Pass>, S::Error> {
        if let Some(stored) = self.load(&[PASS])? {
            return Ok(Some(stored));
        }
        offered.iter().for_each(|pass| self.save(&[PASS], pass));
        Ok(offered)
    }

    fn certify(&mut self, number: u64, nodes: &[u64], signer: &Signer) -> Result<Vec<Erasure>, S::Error> {
        let Some(mut pass) = self.load::<Pass>(&[PASS])?.filter(|pass| pass.number == number) else {
            return Ok(Vec::new());
        };
        let (mut head, mut certified) = (self.load::<Head>(&[HEAD])?.unwrap_or_default(), Vec::new());
        while certified.len() < STEP_MAX
            && let Some(id) = pass.ids.pop()
        {
            let Some(mut record) = self.record_in(Stage::Purging, id)? else { continue };
            let statement = self.statement(&record.erasure, std::mem::take(&mut record.coverage), nodes, signer);
            record.erasure.certificate = Some(Certificate::sign(statement, signer));
            self.advance(&mut record, Stage::Certified)?;
            head.open = head.open.saturating_sub(1);
            certified.push(record.erasure);
        }
        self.store.set(&[PASS], (!pass.ids.is_empty()).then(|| encode(&pass)));
        self.save(&[HEAD], &head);
        self.remove_up_to(head.last_id.saturating_sub(KEPT))?;
        Ok(certified)
    }

    fn statement(&self, erasure: &Erasure, coverage: Coverage, nodes: &[u64], signer: &Signer) -> Statement {
        let Coverage { mut covered, mut not_covered } = coverage;
        covered.push("The logs, tables and etcd history in the data directories of the listed nodes.".to_owned());
        not_covered.extend(NEVER_COVERED.map(str::to_owned));
        Statement {
            completed: self.now,
            covered,
            deleted: erasure.deleted,
            erasure: erasure.id,
            namespace: erasure.namespace.clone(),
            nodes: nodes.to_vec(),
            not_covered,
            origin: signer.origin.clone(),
            pseudonym: erasure.pseudonym.clone(),
            requested: erasure.requested,
        }
    }

    /// Removes some of the certified erasures up to a number.
    fn remove_up_to(&mut self, last: u64) -> Result<(), S::Error> {
        if last == 0 {
            return Ok(());
        }
        let (oldest, mut removed) = (self.ids(&[RECORD], 0, OPEN_MAX as usize + STEP_MAX)?, 0);
        for id in oldest.into_iter().take_while(|id| *id <= last) {
            let Some(Record { erasure, .. }) = self.record_in(Stage::Certified, id)? else { continue };
            self.store.set(&numbered(&[RECORD], id), None);
            self.store.set(&numbered(&subject_prefix(&erasure.pseudonym), id), None);
            removed += 1;
            if removed == STEP_MAX {
                break;
            }
        }
        Ok(())
    }
}
