//! The stored formats. The golden bytes were computed from docs/internals/backups.md with another library.

use super::{Fixture, new_map, random};
use crate::parcel::{Contents, Opened, Opener, Packer};
use crate::{KeyStore, shred};
use backup::{Error, MemStore, Store};
use bytes::Bytes;
use cluster::Layout;
use encryption::Salt;
use std::sync::Arc;
use stdx::WallMs;
use storage::{Batch, Op};

fn key_store() -> (Arc<MemStore>, KeyStore) {
    let store = Arc::new(MemStore::default());
    (store.clone(), KeyStore::create(store, 9, &mut || Ok([7; 32])).unwrap())
}

fn batch() -> Batch {
    Batch { ops: vec![Op::Put("k".into(), "v".into())] }
}

fn contents() -> Contents {
    Contents { collections: [[2; 14]].into(), tags: ["t".into()].into(), tagged_keys: ["u".into()].into() }
}

fn pack(keys: &KeyStore) -> Bytes {
    pack_in(keys, None)
}

fn pack_in(keys: &KeyStore, namespace: Option<&str>) -> Bytes {
    let seal = crate::subjects::Seals { store: keys, namespace }.of(b"ada");
    let packed = Packer::new(keys.read().unwrap(), Salt([1; 16]), false).pack(seal, &contents(), &batch());
    let Op::Put(key, parcel) = packed else { panic!("a parcel is a put") };
    assert_eq!(key, [0xff][..]);
    parcel
}

#[test]
fn golden_parcel() {
    let fields = [
        "393f4c9c3f092fcf",
        "00",
        "01010101010101010101010101010101",
        "01",
        "010202020202020202020202020202",
        "010174",
        "010175",
        "f752f19655f67b6ef86cd7c926d48dc5d55b19e2a3a0a0",
    ];
    assert_eq!(Vec::from_iter(pack(&key_store().1).iter().map(|byte| format!("{byte:02x}"))).concat(), fields.concat());
}

#[test]
fn a_parcel_opens_only_unaltered_and_with_the_key_of_its_generation() {
    let (_, keys) = key_store();
    let (parcel, mut before) = (pack(&keys), Opener::new(keys.read().unwrap()));
    assert!(matches!(before.open(parcel.clone()), Ok(Opened::Changes(found)) if found == batch()));
    for at in 0..parcel.len() {
        let mut altered = parcel.to_vec();
        altered[at] ^= 0x81;
        assert!(before.open(altered.into()).is_err() && before.open(parcel.slice(..at)).is_err(), "byte {at}");
    }
    keys.shred(&[keys.id(b"ada")], WallMs(1), &mut random(1)).unwrap();
    let opened = Opener::new(keys.read().unwrap()).open(parcel);
    assert!(matches!(opened, Ok(Opened::Shredded(found)) if found == contents()));
    assert!(matches!(before.open(pack(&keys)), Err(Error::SubjectKeys(_))), "an outdated copy");
}

#[test]
fn an_erasure_in_one_namespace_leaves_the_parcels_of_the_others() {
    let ((_, keys), map) = (key_store(), new_map());
    let parcels = [Some("acme"), Some("globex"), None].map(|namespace| pack_in(&keys, namespace));
    assert_eq!(parcels[0][..17], [&[0xff; 8], &parcels[2][..9]].concat());
    let readable = || {
        let mut opener = Opener::new(keys.read().unwrap());
        parcels.clone().map(|parcel| matches!(opener.open(parcel).unwrap(), Opened::Changes(found) if found == batch()))
    };
    assert_eq!(readable(), [true; 3]);
    shred(&keys, &map, (&["ada".into()], Some("acme")), WallMs(1), &mut random(1)).unwrap();
    assert_eq!(readable(), [false, true, true]);
    assert_eq!(keys.read().unwrap().last_shredded(), Some(WallMs(1)));
    shred(&keys, &map, (&["ada".into()], None), WallMs(2), &mut random(2)).unwrap();
    assert_eq!(readable(), [false; 3]);
}

#[test]
fn golden_key_store() {
    let ((store, keys), mut f) = (key_store(), Fixture::new(Layout::Colocated));
    let without_rule = f.map.clone();
    f.add_rule();
    for (map, now) in [(&f.map, 5), (&without_rule, 6)] {
        shred(&keys, map, (&["ada".into()], None), WallMs(now), &mut random(now)).unwrap();
    }
    let marker = format!(r#"{{"format":1,"cluster":"0000000000000009","id_key":[{}]}}"#, ["7"; 32].join(","));
    assert_eq!(store.get("polder-subject-keys.json").unwrap(), marker);
    assert_eq!(store.get("rules.json").unwrap(), r#"{"1":{"user:{subject}:*":5}}"#);
    assert_eq!(keys.fingerprint(), "9dac6a74401b46ed");
    // The buckets of the unknown owners and of the subject's spellings have new versions, and no old ones.
    let changed = [&b"ada"[..], b"{ada}", b"\0"].map(|name| keys.id(name).0 >> 59);
    assert_eq!(changed[0], 25);
    let name = |bucket| format!("{bucket:02}-{:010}", if bucket == 0 || changed.contains(&bucket) { 2 } else { 0 });
    assert_eq!(store.list("keys").unwrap(), (0..32).map(name).collect());
}

#[test]
fn foreign_or_incomplete_keys_are_refused() {
    let (store, keys) = key_store();
    assert!(matches!(KeyStore::create(store.clone(), 8, &mut random(1)), Err(Error::SubjectKeys(_))));
    store.delete(&["keys/31-0000000000".into()]).unwrap();
    assert!(matches!(keys.read(), Err(Error::SubjectKeys(_))));
}
