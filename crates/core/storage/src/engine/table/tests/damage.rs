//! Flipped bits and lost files give errors that name the file, never wrong values.

use super::*;
use xxhash_rust::xxh3::xxh3_64;

fn small(is_encrypted: bool) -> Fixture {
    let mut fixture = Fixture::new(options());
    if is_encrypted {
        fixture.keys.rotate();
    }
    fixture.write(Purpose::Copy, &(0..30).map(|n| (key(n), Some(vec![n as u8; 200]))).collect());
    fixture.write(Purpose::Copy, &[(key(3), None), (key(40), Some(vec![1; 20_000]))].into());
    fixture
}

/// Opens a copy of the tree, and reads all of its blocks.
fn verify(fixture: &Fixture) -> Result<(), EngineError> {
    let tree = open(&fixture.disk, fixture.keys.clone(), &fixture.options)?;
    let read = read_all(tree.current().as_ref()).and_then(|found| {
        assert!(found == fixture.expected);
        fixture.expected.keys().try_for_each(|key| tree.current().get(key).map(|value| assert!(value.is_some())))
    });
    assert_eq!(tree.files.damage().is_some(), read.is_err(), "damage is remembered");
    read
}

#[track_caller]
fn assert_names(result: Result<(), EngineError>, name: &str) {
    assert!(
        matches!(&result, Err(EngineError::Damaged(why)) if why.contains(&format!("engine/{name} "))),
        "{result:?}"
    );
}

#[test]
fn every_flipped_byte_is_damage_and_never_a_key_error() {
    for is_encrypted in [false, true] {
        let fixture = small(is_encrypted);
        for name in Disk::list(&fixture.disk).unwrap() {
            for at in 0..fixture.disk.contents(&name).unwrap().len() as u64 {
                fixture.disk.rot(&name, at, 1 << (at % 8));
                assert_names(verify(&fixture), &name);
                fixture.disk.rot(&name, at, 1 << (at % 8));
            }
        }
        verify(&fixture).unwrap();
    }
}

#[test]
fn a_file_that_is_lost_cut_or_exchanged_is_named_and_nothing_is_deleted() {
    let fixture = small(true);
    let names = Disk::list(&fixture.disk).unwrap();
    for (name, other) in names.iter().zip(names.iter().cycle().skip(1)) {
        let good = fixture.disk.contents(name).unwrap();
        Disk::remove(&fixture.disk, name).unwrap();
        assert_names(verify(&fixture), name);
        let cuts = [0, 10, good.len() / 2, good.len() - 3].map(|len| good[..len].to_vec());
        for bad in cuts.into_iter().chain([[&good[..], &[0]].concat(), fixture.disk.contents(other).unwrap()]) {
            fixture.disk.set_contents(name, bad);
            assert_names(verify(&fixture), name);
        }
        fixture.disk.set_contents(name, good);
        verify(&fixture).unwrap();
    }
}

#[test]
fn another_table_of_the_same_size_is_noticed() {
    let mut fixture = Fixture::new(options());
    (0..2).for_each(|_| fixture.put(0..10, 100));
    let [old, new] = &fixture.table_names()[..] else { panic!("two tables") };
    fixture.disk.set_contents(new, fixture.disk.contents(old).unwrap());
    assert_names(verify(&fixture), new);
}

#[test]
fn compaction_stops_at_damage_and_keeps_its_inputs() {
    let mut fixture = Fixture::new(options());
    (0..4).for_each(|round| fixture.put((round..100).step_by(4), 100));
    let names = fixture.table_names();
    fixture.disk.rot(&names[0], 100, 1);
    assert_names(fixture.compaction.round(Pace::Calm).map(drop), &names[0]);
    assert!(fixture.tree.files.damage().is_some() && fixture.table_names() == names);
}

#[test]
fn only_a_read_that_the_medium_fails_is_remembered_as_damage() {
    for (errno, is_remembered) in [(rustix::io::Errno::IO, true), (rustix::io::Errno::MFILE, false)] {
        let files = Fixture::new(options()).tree.files.clone();
        assert!(matches!(files.write_error("1.table", &errno.into()), EngineError::Io(_)) && files.damage().is_none());
        assert!(matches!(files.read_error("1.table", &errno.into()), EngineError::Io(_)));
        assert_eq!(files.damage().is_some(), is_remembered);
        files.set_repairable(true);
        assert_eq!(matches!(files.read_error("1.table", &errno.into()), EngineError::Damaged(_)), is_remembered);
    }
}

#[test]
fn a_later_format_is_refused_and_is_not_damage() {
    let fixture = small(false);
    let mut manifest = fixture.disk.contents(MANIFEST).unwrap();
    manifest[8] = 3;
    let checksum = xxh3_64(&manifest[..32]);
    manifest[32..40].copy_from_slice(&checksum.to_le_bytes());
    fixture.disk.set_contents(MANIFEST, manifest);
    let refusal = EngineError::Io("engine/MANIFEST has format 3, which only a later release reads".into());
    assert_eq!(verify(&fixture), Err(refusal));
}

/// A change of these bytes needs a new format version.
#[test]
fn the_format_is_stable() {
    let hashes = [false, true].map(|is_encrypted| {
        let mut fixture = Fixture::new(TableOptions { compression: false, ..options() });
        if is_encrypted {
            fixture.keys.rotate();
        }
        fixture.put(0..50, 100);
        fixture.write(Purpose::State, &[(key(3), None), (key(60), Some(vec![1; 20_000]))].into());
        let names = Disk::list(&fixture.disk).unwrap();
        xxh3_64(&Vec::from_iter(names.iter().flat_map(|name| fixture.disk.contents(name).unwrap())))
    });
    assert_eq!(hashes, [4_534_525_694_633_151_298, 1_412_610_814_519_534_727]);
}

#[test]
fn salvaging_keeps_all_but_the_lost_ranges_and_uncovers_nothing() {
    let mut losses = 0;
    for at in (50..40_000).step_by(61) {
        let mut fixture = Fixture::new(TableOptions { table_bytes: 1 << 20, ..options() });
        fixture.put(0..200, 10);
        let value = |n: u64| (n % 8 != 2).then(|| vec![n as u8; if n == 100 { 17_000 } else { 200 }]);
        fixture.write(Purpose::State, &(0..200).step_by(2).map(|n| (key(n), value(n))).collect());
        let name = files::table_name(fixture.tree.current().ingested[0][0].number());
        let newer = Vec::from_iter((0..200).step_by(7));
        fixture.put(newer.clone(), 10);
        if !fixture.disk.rot(&name, at, 1) || read_all(fixture.tree.current().as_ref()).is_ok() {
            continue;
        }
        let [table] = &fixture.tree.damaged_tables().unwrap()[..] else { panic!("one table is damaged") };
        let [lost] = &table.lost[..] else { panic!("one bit costs one range") };
        fixture.expected.retain(|name, _| !lost.contains(name) || newer.iter().any(|n| key(*n) == *name));
        assert_eq!(fixture.tree.next_readable_key(&key(51)), Ok(Some(key(51))));
        fixture.tree.salvage(table).unwrap();
        fixture.settle(Pace::Calm);
        assert!(fixture.tree.files.damage().is_none() && !fixture.table_names().contains(&name));
        fixture.reopen();
        fixture.check();
        losses += 1;
    }
    assert!(losses > 400, "{losses}");
}

#[test]
fn a_replica_that_shares_lost_keys_with_a_repaired_one_stays_unreadable() {
    use crate::{Applied, Batch, Op, Store, StoreOptions};
    let disk = MemDisk::new();
    let open = || {
        let engine = TableEngine::open_on(disk.clone(), Path::new("engine"), options(), Arc::new(MemKeys::new(1)));
        Store::open(Arc::new(engine.unwrap()), StoreOptions::default()).unwrap()
    };
    let (store, applied) = (open(), Applied { index: 1, ..Applied::default() });
    store.create_replicas(&[1, 2, 3].map(|id| (stdx::ShardId(id), Applied::default()))).unwrap();
    store.confine_damage().unwrap();
    let (before, replicas) = (Disk::list(&disk).unwrap(), store.replicas());
    for replica in &replicas[..2] {
        replica.apply(&[Batch { ops: vec![Op::Put("key".into(), "old".into())] }], applied.clone()).unwrap();
    }
    store.flush().unwrap();
    let name = Disk::list(&disk).unwrap().into_iter().find(|name| !before.contains(name)).unwrap();
    disk.rot(&name, 50, 1);
    assert!(replicas[0].read().get(b"key").is_err());

    let early = replicas[2].begin_install(applied.clone()).unwrap();
    assert_eq!(store.confine_damage().unwrap().len(), 1);
    assert!(early.finish().is_err(), "the table may have held a part of it");
    assert_eq!(Vec::from_iter(replicas.iter().map(|replica| replica.damage().is_some())), [true, true, false]);
    let repair = || {
        let mut install = replicas[0].begin_install(applied.clone())?;
        install.write_chunk(vec![("key".into(), "new".into())])?;
        install.finish()
    };
    replicas[0].quarantine("a test");
    assert!(repair().is_err(), "the second replica still serves");
    replicas[1].quarantine("a test");
    repair().unwrap();
    drop((replicas, store));

    let values = Vec::from_iter(open().replicas().iter().map(|replica| replica.read().get(b"key").ok()));
    assert_eq!(values, [Some(Some(Bytes::from("new"))), None, Some(None)]);
}
