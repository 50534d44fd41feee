//! A small backup, written through the writer and then read whole, damaged, and with wrong keys.

mod bench;
mod clock_steps;
mod schedule;
mod stores;

use crate::catalog::{Cut, CutShard, Round};
use crate::task::{Done, Place, Work};
use crate::*;
use bytes::Bytes;
use cluster::{NodeRecord, bootstrap};
use encryption::{KeyError, MasterKey, Salt};
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::{ShardId, WallMs};
use storage::{Batch, Op};

const MARKER: &str = "a-secret-name";

/// Wraps by prefixing its byte.
#[derive(Debug)]
struct Master(u8);

impl MasterKey for Master {
    fn name(&self) -> String {
        format!("test:{}", self.0)
    }

    fn wrap(&self, secret: &[u8; 32]) -> Result<Vec<u8>, KeyError> {
        Ok([&[self.0][..], secret].concat())
    }

    fn unwrap(&self, wrapped: &[u8]) -> Result<[u8; 32], KeyError> {
        wrapped.strip_prefix(&[self.0]).and_then(|secret| secret.try_into().ok()).ok_or(KeyError::Wrong("no".into()))
    }
}

/// Every shard has one record at index 5. Entries 6 and 7 overwrite it at the times 1,200 and 1,700.
struct Replicas;

impl Source for Replicas {
    fn records(
        &self,
        _: ShardId,
        _: &[u8],
        _: u64,
        _: usize,
        visit: &mut dyn FnMut(&[u8], &[u8]),
    ) -> Result<Scanned, Lack> {
        visit(MARKER.as_bytes(), b"5");
        Ok(Scanned { index: 5, term: 1, next_key: None, left_bytes: 0 })
    }

    fn entries(
        &self,
        _: ShardId,
        _: Position,
        last: Position,
        _: usize,
        visit: &mut dyn FnMut(u64, u64, &Batch),
    ) -> Result<Position, Lack> {
        for (index, stamp_ms) in [(6, 1_200), (7, 1_700)] {
            visit(index, stamp_ms, &Batch { ops: vec![Op::Put(MARKER.into(), index.to_string().into())] });
        }
        Ok(last)
    }

    fn span(&self, _: ShardId) -> Result<(Position, Position), Lack> {
        Ok((Position { index: 5, term: 1 }, Position { index: 7, term: 1 }))
    }

    fn term(&self, _: ShardId, index: u64) -> Result<Option<u64>, Lack> {
        Ok((5..=7).contains(&index).then_some(1))
    }

    fn time_ms(&self, _: ShardId, _: u64) -> Option<u64> {
        None
    }
}

/// The system shard, `default` and `coordination`, with cuts at 1,000 and 2,000. The shards in `changing` have entries in between.
fn backup(master: Option<&Master>, compress: bool, changing: &[u32]) -> Arc<MemStore> {
    let store = Arc::new(MemStore::default());
    let archive = Archive::new(store.clone(), Vec::new());
    archive.claim(9).unwrap();
    let writer = Writer::new(archive, (9, 1), compress, master.map(|key| (key as &dyn MasterKey, [3; 32]))).unwrap();
    let mut salts = 0..;
    let mut run = |work| writer.execute(Task(work), &Replicas, Salt([salts.next().unwrap(); 16])).unwrap().result;
    let map = bootstrap([(1, NodeRecord::at("n1", [1, 2, 3, 4, 5]))].into(), 1);
    let (place, at) = (Place { timeline: 1, round: 0, history: HistoryId::FIRST }, |index| Position { index, term: 1 });
    let mut round = Round::default();
    for shard in map.shards.keys().copied() {
        let Done::Copied { chunk, .. } =
            run(Work::Copy { place, shard, key: String::new(), min_index: 1, max_bytes: 9 })
        else {
            panic!()
        };
        round.chunks.push(chunk);
    }
    let shards = changing.iter().map(|shard| (*shard, at(5), at(7))).collect();
    let Done::Archived { log, .. } = run(Work::Archive { place, shards }) else { panic!() };
    round.logs.extend(log);
    for (time_ms, index) in [(1_000, 5), (2_000, 7)] {
        let position = |shard: &u32| CutShard(*shard, if changing.contains(shard) { index } else { 5 }, 0, 16_383);
        let namespaces = map.shards.iter().map(|(id, record)| (record.namespace, vec![position(id)])).collect();
        round.cuts.push(Cut {
            time_ms,
            namespaces,
            complete: true,
            map: String::from_utf8(map.to_json().into()).ok(),
            regional: None,
        });
    }
    let keys = master.iter().map(|key| key.name()).collect();
    let full = Full {
        first_round: 0,
        oldest_object: 0,
        started_ms: 900,
        from_ms: Some(1_000),
        raw_bytes: 0,
        stored_bytes: 0,
        keys,
    };
    let summary =
        Summary { scheduled: true, fulls: vec![full], until_ms: 2_000, latest_ms: 2_000, ..Summary::default() };
    run(Work::Commit { place, summary, round });
    store
}

/// The time that is restored, and the value in shard 1.
fn restore(archive: &Archive, at: u64) -> Result<(u64, Bytes), Error> {
    let (plan, mut values) = (archive.plan(Some(WallMs(at)), &[])?, BTreeMap::new());
    archive.replay(&plan, &mut |shard, batch, _| {
        values.extend(
            batch.ops.into_iter().filter_map(|op| if let Op::Put(_, value) = op { Some((shard, value)) } else { None }),
        );
        Ok::<(), Error>(())
    })?;
    Ok((plan.time.0, values[&ShardId(1)].clone()))
}

#[test]
fn a_time_between_cuts_is_exact_only_if_one_shard_changed() {
    let restored = |changing: &[u32], at| restore(&Archive::new(backup(None, true, changing), Vec::new()), at);
    assert_eq!(restored(&[1], 1_199), Ok((1_199, "5".into())));
    assert_eq!(restored(&[1], 1_200), Ok((1_200, "6".into())));
    assert_eq!(restored(&[1, 2], 1_999), Ok((1_000, "5".into())));
    assert_eq!(restored(&[1, 2], 2_000), Ok((2_000, "7".into())));
    let refusal = |at| restored(&[1], at).unwrap_err().to_string();
    assert!(refusal(999).ends_with("the oldest restorable time is 1970-01-01T00:00:01.000Z"), "{}", refusal(999));
    assert!(refusal(2_001).ends_with("the newest restorable time is 1970-01-01T00:00:02.000Z"));
}

#[test]
fn an_encrypted_backup_hides_names_and_needs_its_key() {
    let has_marker =
        |store: &MemStore| store.objects.lock().values().any(|bytes| String::from_utf8_lossy(bytes).contains(MARKER));
    let store = backup(Some(&Master(1)), false, &[1]);
    assert!(has_marker(&backup(None, false, &[1])) && !has_marker(&store));
    let with =
        |bytes: &[u8]| Archive::new(store.clone(), bytes.iter().map(|byte| Arc::new(Master(*byte)) as _).collect());
    assert_eq!(restore(&with(&[2, 1]), 2_000), Ok((2_000, "7".into())));
    let wrong = "the backup is encrypted with the master key test:1, not with test:2";
    assert_eq!(restore(&with(&[2]), 2_000), Err(KeyError::Wrong(wrong.into()).into()));
    assert_eq!(with(&[]).timelines().unwrap()[0].as_ref().unwrap().summary.window(), Some((1_000, 2_000)));
    let unencrypted = Archive::new(backup(None, false, &[1]), vec![Arc::new(Master(1))]);
    assert!(restore(&unencrypted, 2_000).unwrap_err().to_string().contains("leave out --master-key"));
    // An object cannot be replaced by one without encryption.
    let plain = backup(None, false, &[1]);
    let data = plain.objects.lock().clone().into_iter().filter(|(name, _)| name.contains("/data/"));
    store.objects.lock().extend(data);
    assert!(restore(&with(&[1]), 2_000).unwrap_err().to_string().contains("not encrypted"));
}

#[test]
fn no_missing_cut_altered_or_swapped_object_goes_unnoticed() {
    let store = backup(Some(&Master(1)), true, &[1]);
    let (archive, objects) = (Archive::new(store.clone(), vec![Arc::new(Master(1))]), store.objects.lock().clone());
    let timeline = archive.timelines().unwrap().remove(0).unwrap();
    assert_eq!(archive.verify(&timeline, &mut |_| {}).map(|found| (found.problems, found.entries)), Ok((vec![], 2)));
    for (name, bytes) in objects.iter().filter(|(name, _)| name.contains('/')) {
        let flipped = |at: usize| Bytes::from_iter(bytes.iter().enumerate().map(|(i, byte)| byte ^ u8::from(i == at)));
        let other = objects.iter().find(|(other, _)| other.contains("/data/") && *other != name).unwrap().1.clone();
        let damaged = (0..bytes.len()).step_by(37).flat_map(|at| [flipped(at), bytes.slice(..at)]).chain([other]);
        for replacement in damaged.map(Some).chain([None]) {
            store.delete(std::slice::from_ref(name)).unwrap();
            store.objects.lock().extend(replacement.map(|bytes| (name.clone(), bytes)));
            assert!(restore(&archive, 2_000).is_err(), "{name}");
            let problems = archive.verify(&timeline, &mut |_| {}).unwrap().problems;
            assert!(problems[0].to_string().contains(name), "{name}: {problems:?}");
        }
        store.put(name, bytes.clone()).unwrap();
    }
}

#[test]
fn a_destination_belongs_to_one_cluster_and_one_format() {
    let store = backup(None, true, &[]);
    let archive = Archive::new(store.clone(), Vec::new());
    assert_eq!((archive.claim(9), archive.claim(10)), (Ok(()), Err(Error::Foreign)));
    store.put("polder-backup.json", r#"{"format":4}"#.into()).unwrap();
    assert_eq!(archive.timelines(), Err(Error::NewerFormat(4)));
}

#[test]
fn retention_does_not_follow_a_clock_that_jumps_ahead() {
    let full = |from: u64| Full {
        first_round: from,
        oldest_object: from,
        started_ms: from,
        from_ms: Some(from),
        raw_bytes: 0,
        stored_bytes: 0,
        keys: Default::default(),
    };
    let kept = |until_ms: u64, elapsed_ms| {
        let fulls = [1_000, 5_000, 9_000].map(full).into();
        let mut summary = Summary { fulls, until_ms, latest_ms: until_ms, retention_ms: 10_000, ..Summary::default() };
        summary.expire(8_000, std::time::Duration::from_millis(elapsed_ms));
        summary.window().unwrap().0
    };
    assert_eq!([kept(12_999, 3_000), kept(13_000, 3_000), kept(1 << 40, 1_000)], [1_000, 5_000, 1_000]);
}

/// Stored backups must stay readable: a change of these bytes needs a new format.
#[test]
fn golden_bytes() {
    let store = backup(Some(&Master(1)), false, &[1]);
    let objects = store.objects.lock();
    let data: Vec<u8> =
        objects.iter().filter(|(name, _)| name.contains("/data/")).flat_map(|(_, bytes)| bytes.to_vec()).collect();
    assert_eq!(xxhash_rust::xxh3::xxh3_64(&data), 4_980_452_017_212_037_082);
    let round = r#"{"chunks":[{"shard":1,"index":5,"last":true,"object":{"round":0,"token":1,"stored_bytes":2,"raw_bytes":3}}],
        "logs":[{"spans":{"1":[5,7]},"object":{"round":0,"token":4,"stored_bytes":5,"raw_bytes":6}}],
        "cuts":[{"time_ms":8,"namespaces":{"1":[[1,7,0,16383]]},"complete":true}],
        "tracks":{"1":{"archived":{"index":7,"term":2},"next_key":null,"top":5,"estimate":[9,0],"recovered":null}}}"#;
    let read: Round = serde_json::from_str(round).unwrap();
    assert_eq!(serde_json::to_string(&read).unwrap(), round.replace(['\n', ' '], ""));
    let summary = r#"{"scheduled":true,"namespaces":[],"fulls":[{"first_round":0,"oldest_object":0,"started_ms":900,"from_ms":1000,"#;
    assert!(String::from_utf8_lossy(&objects["job-000001-001/rounds/000000/000000000"]).contains(summary));
}
