//! Backs up what the real evaluator writes, and compares restores with what it leaves when it deletes the subject itself.

mod follow;
mod formats;
mod shard;
mod workload;

use crate::names::{self, is};
use crate::replay::Point;
use crate::{Erasures, KeyStore, LeftOut, Secret, SubjectSealer, shred};
use backup::{Error, Lack, MemStore, Sealer};
use bytes::Bytes;
use cluster::{AdminCommand, ClusterMap, Layout, NodeRecord, PrivacyChange, bootstrap};
use command::Reply;
use encryption::Salt;
use privacy::Action;
use shard::{PATTERN, Records, Shard};
use state::records::Kind;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use stdx::{Rng, ShardId, WallMs};
use storage::{Batch, MemEngine, Op, Store, StoreOptions};
use workload::{SUFFIXES, below};

/// One name is a prefix of the other.
const ERASED: &str = "person1";
const KEPT: &str = "person12";
/// Random histories for each layout and kind of backup.
const SEEDS: u64 = 3;

fn random(seed: u64) -> impl FnMut() -> Result<Secret, Error> {
    let mut rng = Rng::new(seed);
    move || Ok(std::array::from_fn(|_| rng.next_u64() as u8))
}

fn new_map() -> ClusterMap {
    bootstrap([(1, NodeRecord::at("n1", [1, 2, 3, 4, 5]))].into(), 1)
}

fn names_erased(batches: &[Batch]) -> bool {
    let mut bytes = Vec::new();
    batches.iter().for_each(|batch| batch.encode(&mut bytes));
    String::from_utf8_lossy(&bytes).replace(KEPT, "").contains(ERASED)
}

/// A shard and its backup. A time is an index of the shard's log.
struct Fixture {
    shard: Shard,
    id: ShardId,
    map: ClusterMap,
    keys: Option<KeyStore>,
    is_sealed: bool,
    chunks: Vec<Batch>,
    /// The index of the oldest chunk, and the entries from there on.
    base: usize,
    entries: Vec<Batch>,
    erased_at: Option<usize>,
}

impl Fixture {
    fn new(layout: Layout) -> Fixture {
        let map = new_map();
        let (id, _) = map.shards.iter().find(|(_, shard)| map.namespaces[&shard.namespace].layout == layout).unwrap();
        let keys = KeyStore::create(Arc::new(MemStore::default()), 9, &mut random(1)).ok();
        let (shard, id, (chunks, base, entries)) =
            (Shard::new(layout, Records::default()), ShardId(*id), Default::default());
        Fixture { shard, id, map, keys, is_sealed: true, chunks, base, entries, erased_at: None }
    }

    fn add_rule(&mut self) {
        let namespace = self.map.namespaces[&self.map.shards[&self.id.0].namespace].name.clone();
        let change = PrivacyChange::AddRule { namespace, pattern: PATTERN.into() };
        self.map = self.map.after(&AdminCommand::Privacy { change }).unwrap().unwrap();
    }

    fn sealer(&self, issued: usize) -> Option<SubjectSealer<'_>> {
        let (keys, salt) = (self.keys.as_ref().filter(|_| self.is_sealed)?, Salt((issued as u128).to_be_bytes()));
        Some(
            SubjectSealer::new(
                keys,
                &self.map,
                WallMs(issued as u64),
                || WallMs(u64::MAX),
                salt,
                issued.is_multiple_of(2),
            )
            .unwrap(),
        )
    }

    fn copy(&mut self, start: &[u8], end: &[u8]) {
        let (state, index) = (self.shard.state(), self.shard.index());
        let mut chunk = Batch { ops: state.range(start, end).map(|(k, v)| Op::Put(k.clone(), v.clone())).collect() };
        self.sealer(index).iter().for_each(|sealer| sealer.seal_records(self.id, state, &mut chunk).unwrap());
        self.base = if self.chunks.is_empty() { index } else { self.base };
        self.chunks.push(chunk);
    }

    /// Archives all but the newest `lag` entries, from a replica that has applied those too.
    fn archive(&mut self, lag: usize) {
        let (from, index) = (self.base + self.entries.len(), self.shard.index());
        let mut entries = self.shard.log[from..index.saturating_sub(lag).max(from)].to_vec();
        self.sealer(index)
            .iter()
            .for_each(|sealer| sealer.seal_entries(self.id, self.shard.state(), &mut entries).unwrap());
        self.entries.extend(entries);
    }

    fn erase(&mut self) {
        self.shard.serve(ERASED, Action::Delete);
        self.archive(0);
        self.shard.serve(ERASED, Action::DropTags);
        let now = *self.erased_at.insert(self.shard.index()) as u64;
        self.keys
            .iter()
            .for_each(|keys| shred(keys, &self.map, (&[ERASED.into()], None), WallMs(now), &mut random(now)).unwrap());
    }

    /// Restores with a map that has no rule. Without subject keys, the target is the cluster that has erased.
    fn restore(&self, index: usize) -> (Vec<Batch>, LeftOut) {
        let (namespace, is_own) = (self.map.shards[&self.id.0].namespace, self.keys.is_none());
        let point = Point {
            map: &new_map(),
            shards: [(self.id, namespace)].into(),
            is_sealed: self.is_sealed,
            started: WallMs(self.base as u64),
            time: WallMs(index as u64),
        };
        let erased = BTreeSet::from_iter((is_own && self.erased_at >= Some(index)).then(|| Bytes::from(ERASED)));
        let erasures = Erasures::<Box<dyn std::error::Error>> {
            keys: self.keys.as_ref(),
            in_target: &|_, subjects| Ok(subjects & &erased),
            target_patterns: BTreeMap::from_iter(
                is_own.then(|| (namespace, crate::subjects::patterns(&self.map, namespace))),
            ),
        };
        let mut stored = self.chunks.iter().chain(&self.entries[..index - self.base]);
        let (scratch, mut batches) =
            (Store::open(Arc::new(MemEngine::new()), StoreOptions::default()).unwrap(), Vec::new());
        let left_out = point.replay(
            |apply| stored.try_for_each(|batch| apply(self.id, batch.clone(), 0)),
            &erasures,
            &scratch,
            &mut |_, batch, _| {
                batches.push(batch);
                Ok(())
            },
        );
        (batches, left_out.unwrap())
    }

    fn load(&self, batches: &[Batch]) -> Shard {
        let mut records = Records::default();
        batches.iter().for_each(|batch| records.apply(batch));
        Shard::new(self.shard.layout, records)
    }

    fn check_restore(&self, index: usize, case: &str) {
        let (batches, left_out) = self.restore(index);
        let mut expected = Shard::new(self.shard.layout, self.shard.states[index].clone());
        if self.erased_at >= Some(index) {
            expected.serve(ERASED, Action::Delete);
            expected.serve(ERASED, Action::DropTags);
            assert!(!names_erased(&batches), "{case}: the restore to {index} names the subject");
        }
        let (expected, found) = (settled(expected), settled(self.load(&batches)));
        let differing =
            expected.symmetric_difference(&found).next().map(|record| (expected.contains(record), &record.0));
        assert_eq!(
            (differing, left_out.incomplete_keys),
            (None, 0),
            "{case}: at {index}, erased at {:?}",
            self.erased_at
        );
    }
}

/// A shard's records once its garbage is collected, without etcd's history.
fn settled(mut shard: Shard) -> BTreeSet<(Bytes, Bytes)> {
    while shard.collect(10_000) {}
    let (state, history) = (shard.state(), [Kind::Head, Kind::Former, Kind::Revision, Kind::Deleted]);
    let mut records = BTreeSet::new();
    for (key, value) in state.0.iter().filter(|(key, _)| !history.iter().any(|kind| is(key, *kind))) {
        if is(key, Kind::Current) {
            records.insert((key.clone(), names::read_etcd_value(state, &key[1..]).unwrap().unwrap()));
        }
        if !is(key, Kind::Count) || *value != [0; 8][..] {
            records.insert((key.clone(), value.clone()));
        }
    }
    records
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Backup {
    Sealed,
    /// Without tags, which a flush would remove.
    SealedWithFlushes,
    OlderThanRuleAndTags,
    UnsealedWithKeys,
    UnsealedWithoutKeys,
}

fn check_history(layout: Layout, backup: Backup, seed: u64) {
    let (mut f, rng, case) = (Fixture::new(layout), &mut Rng::new(seed), format!("{layout:?} {backup:?} {seed}"));
    f.is_sealed = !matches!(backup, Backup::UnsealedWithKeys | Backup::UnsealedWithoutKeys);
    f.keys.take_if(|_| backup == Backup::UnsealedWithoutKeys);
    // Keys of a sharded namespace are renamed only within a slot.
    let (slot, flushes) = (if layout == Layout::Sharded { "{s}" } else { "" }, backup == Backup::SealedWithFlushes);
    let mut owners = Vec::from([ERASED, KEPT].map(|name| (format!("user:{name}:{slot}"), name)));
    owners.push((format!("shared:{slot}"), "nobody"));
    owners.extend([ERASED, KEPT].into_iter().filter(|_| !flushes).map(|name| (format!("tagged:{name}:{slot}"), name)));
    let assign = |f: &mut Fixture| {
        f.add_rule();
        for (prefix, subject) in &owners[3..] {
            SUFFIXES.iter().for_each(|suffix| f.shard.tag(&format!("{prefix}{suffix}"), subject));
        }
    };
    let mut write = |f: &mut Fixture, entries: usize| {
        for _ in 0..entries {
            let (prefix, subject) = &owners[below(rng, owners.len())];
            workload::write(&mut f.shard, rng, prefix, subject);
            if flushes && !f.shard.is_etcd() && below(rng, 50) == 0 {
                f.shard.run("FLUSHDB");
            }
            if !f.chunks.is_empty() && below(rng, 4) == 0 {
                f.archive(below(rng, 20));
            }
        }
    };
    let is_late = backup == Backup::OlderThanRuleAndTags;
    if !is_late {
        assign(&mut f);
    }
    write(&mut f, 40);
    for bounds in [0, Kind::Meta as u8, Kind::Sub as u8, Kind::Former as u8, u8::MAX].windows(2) {
        write(&mut f, 8);
        f.copy(&bounds[..1], &bounds[1..]);
    }
    if is_late {
        assign(&mut f);
    }
    let first = f.shard.index();
    write(&mut f, 60);
    f.archive(0);
    f.check_restore(f.shard.index(), &case);
    f.erase();
    assert_eq!(names_erased(&f.chunks) || names_erased(&f.entries), is_late || !f.is_sealed, "{case}: in the backup");
    write(&mut f, 20);
    f.archive(0);
    (first..=f.shard.index()).step_by(9).for_each(|index| f.check_restore(index, &case));
}

fn check_histories(backup: Backup) {
    for layout in [Layout::Colocated, Layout::Sharded, Layout::Coordination] {
        (0..SEEDS).for_each(|seed| check_history(layout, backup, seed));
    }
}

#[test]
fn a_sealed_backup_restores_all_but_the_erased_subject() {
    check_histories(Backup::Sealed);
    check_histories(Backup::SealedWithFlushes);
}

#[test]
fn values_from_before_a_rule_or_tag_do_not_come_back() {
    check_histories(Backup::OlderThanRuleAndTags);
}

#[test]
fn an_unsealed_backup_is_filtered_by_the_keys_or_by_the_target() {
    check_histories(Backup::UnsealedWithKeys);
    check_histories(Backup::UnsealedWithoutKeys);
}

/// A backup that has a hash with Sub records.
fn with_large_hash(key: &str) -> Fixture {
    let mut f = Fixture::new(Layout::Colocated);
    f.add_rule();
    f.shard.run(&format!("HSET {key} large {:02000} field old", 0));
    f.copy(&[], &[u8::MAX]);
    f
}

#[test]
fn another_subjects_edit_just_before_a_deletion_survives_an_erasure() {
    let mut f = with_large_hash("user:person12:h");
    f.shard.run("HSET user:person12:h field new");
    let edited = f.shard.index();
    f.shard.run("DEL user:person12:h");
    f.erase();
    assert_eq!(f.load(&f.restore(edited).0).run("HGET user:person12:h field"), Reply::Bulk("new".into()));
}

#[test]
fn a_collection_that_was_renamed_away_from_the_subject_is_left_out_and_counted() {
    let mut f = with_large_hash("user:person1:h");
    f.shard.run("RENAME user:person1:h shared");
    let renamed = f.shard.index();
    f.erase();
    let (batches, left_out) = f.restore(renamed);
    assert_eq!(left_out, LeftOut { erased: true, incomplete_keys: 1 });
    assert_eq!(f.load(&batches).run("DBSIZE"), Reply::Integer(0));
}

#[test]
fn a_detached_string_that_was_renamed_away_from_the_subject_is_restored() {
    let mut f = with_large_hash("other");
    f.shard.run(&format!("SET user:person1:s {:09000}", 7));
    f.shard.run("RENAME user:person1:s shared");
    let renamed = f.shard.index();
    f.erase();
    let (batches, left_out) = f.restore(renamed);
    assert_eq!(left_out.incomplete_keys, 0);
    assert_eq!(f.load(&batches).run("GET shared"), Reply::Bulk(format!("{:09000}", 7).into()));
}

/// A full backup that has the staged copy of a subject's hash. Also returns the entry that adopts the copy.
fn with_staged_copy(subject: &str, is_sealed: bool) -> (Fixture, Batch) {
    let mut source = Shard::new(Layout::Colocated, Records::default());
    source.run(&format!("HSET user:{subject}:h large {:02000} name {subject}", 0));
    let records = |kind: Kind| source.state().range(&[kind as u8], &[kind as u8 + 1]).collect::<Vec<_>>();
    let put = |(key, value): (&Bytes, &Bytes)| Op::Put(key.clone(), value.clone());
    let (meta, parts) = (records(Kind::Meta)[0], records(Kind::Sub));
    let garbage = state::records::garbage_collection(&parts[0].0[..=names::COLLECTION_BYTES]);
    let mut f = Fixture { is_sealed, ..Fixture::new(Layout::Colocated) };
    f.add_rule();
    f.shard.append(Batch { ops: [(&garbage, meta.0)].into_iter().chain(parts).map(put).collect() });
    f.copy(&[], &[u8::MAX]);
    (f, Batch { ops: vec![Op::Delete(garbage), put(meta)] })
}

#[test]
fn a_staged_copy_survives_another_subjects_erasure_and_reaches_a_standby() {
    let (mut f, adoption) = with_staged_copy(KEPT, true);
    let staged = f.shard.index();
    f.shard.append(adoption.clone());
    f.erase();
    let mut standby = f.load(&f.restore(staged).0);
    standby.append(adoption);
    for mut shard in [standby, f.load(&f.restore(staged + 1).0)] {
        assert_eq!(shard.run("HGET user:person12:h name"), Reply::Bulk(KEPT.into()));
    }
}

#[test]
fn a_staged_copy_of_an_erased_subject_is_not_restored() {
    for is_sealed in [true, false] {
        let (mut f, _) = with_staged_copy(ERASED, is_sealed);
        let staged = f.shard.index();
        assert_eq!(names_erased(&f.chunks), !is_sealed);
        f.erase();
        assert!(!names_erased(&f.restore(staged).0));
    }
}

#[test]
fn a_task_that_an_erasure_has_overtaken_seals_nothing() {
    let mut f = with_large_hash("user:person1:h");
    let issued = f.shard.index();
    f.erase();
    let seal = |issued| f.sealer(issued).unwrap().seal_entries(f.id, f.shard.state(), &mut f.shard.log.clone());
    assert_eq!([issued, f.shard.index() + 1].map(seal), [Err(Lack::Behind), Ok(())]);
}
