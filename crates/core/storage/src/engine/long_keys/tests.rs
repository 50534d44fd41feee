use super::*;
use crate::{FjallEngine, FjallOptions, MemEngine};
use std::collections::BTreeMap;
use stdx::Rng;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

/// Keys of the lengths that matter, which differ inside the head, just behind it, or at the very end.
fn any_key(rng: &mut Rng) -> Vec<u8> {
    const MAX: usize = MAX_ENGINE_KEY_BYTES;
    let lengths =
        [1, HEAD_BYTES - 1, HEAD_BYTES, HEAD_BYTES + 1, MAX, MAX + 1, MAX + 1, HEAD_BYTES + 2 * PIECE_BYTES, 2 * MAX];
    let mut key = vec![b'm'; lengths[rng.below(lengths.len() as u64) as usize]];
    let last = key.len() - 1;
    let at = [0, HEAD_BYTES - 1, HEAD_BYTES, last, last][rng.below(5) as usize].min(last);
    key[at] = [0, b'l', b'm', b'n', 0xfe][rng.below(5) as usize];
    key
}

fn compare(view: &dyn View, model: &Model, rng: &mut Rng) {
    for round in 0..8 {
        let (start, end) = if round < 2 { (Vec::new(), vec![0xff; 9]) } else { (any_key(rng), any_key(rng)) };
        let (reverse, limit) = (round % 2 == 1, if round < 6 { usize::MAX } else { 2 });
        let mut found = Vec::new();
        let mut visit = |key: &[u8], value: &Bytes| {
            found.push((key.to_vec(), value.to_vec()));
            if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        if reverse { view.scan_reverse(&start, &end, &mut visit) } else { view.scan(&start, &end, &mut visit) }
            .unwrap();
        let mut expected: Vec<_> = model.clone().into_iter().filter(|(key, _)| (&start..&end).contains(&key)).collect();
        if reverse {
            expected.reverse();
        }
        expected.truncate(limit);
        assert!(found == expected, "round {round}: {} pairs instead of {}", found.len(), expected.len());
        assert_eq!(view.get(&start).unwrap().as_deref(), model.get(&start).map(Vec::as_slice));
    }
}

fn behaves_as_a_map(inner: &Arc<dyn Engine>, seed: u64) {
    let (mut rng, mut model) = (Rng::new(seed), Model::new());
    let mut engine = LongKeys::open(inner.clone()).unwrap();
    for round in 0..8u8 {
        let before = (engine.snapshot().unwrap(), model.clone());
        let changes: BTreeMap<_, _> =
            (0..16).map(|n| (any_key(&mut rng), (n % 3 > 0).then(|| vec![round, n]))).collect();
        let mut split =
            changes.iter().map(|(key, value)| Change { prefix: &key[..1], key: &key[1..], value: value.as_deref() });
        engine.ingest(Purpose::State, &mut split).unwrap();
        for (key, value) in changes {
            match value {
                Some(value) => model.insert(key, value),
                None => model.remove(&key),
            };
        }
        if round % 3 == 2 {
            engine = LongKeys::open(inner.clone()).unwrap();
        }
        compare(&engine, &model, &mut rng);
        compare(before.0.as_ref(), &before.1, &mut rng);
    }
    engine.ingest(Purpose::Removal, &mut model.keys().map(|key| Change::removal(key))).unwrap();
    inner.scan(&[], &[0xff; 9], &mut |key, _| panic!("a record of {} bytes is left", key.len())).unwrap();
}

#[test]
fn long_and_short_keys_form_one_ordered_map() {
    for seed in 0..4 {
        behaves_as_a_map(&(Arc::new(MemEngine::new()) as Arc<dyn Engine>), seed);
    }
    let directory = tempfile::tempdir().unwrap();
    let fjall = FjallEngine::open(&directory.path().join("engine"), &FjallOptions::default()).unwrap();
    behaves_as_a_map(&(Arc::new(fjall) as Arc<dyn Engine>), 9);
}

#[test]
fn record_bytes_are_stable() {
    let inner = MemEngine::new();
    let engine = LongKeys::open(Arc::new(inner.clone())).unwrap();
    let key = vec![b'k'; 65_536];
    engine.ingest(Purpose::State, &mut std::iter::once(Change::put(&key, b"v"))).unwrap();
    let mut records = Vec::new();
    let mut visit = |key: &[u8], value: &Bytes| {
        records.push((key.to_vec(), value.len()));
        ControlFlow::Continue(())
    };
    inner.scan(&[], &[0xff; 9], &mut visit).unwrap();
    let at = |part: u8, piece: &[u8]| [&[0xff; 8], &[part][..], &key[..256], &Sha256::digest(&key), piece].concat();
    let expected = [(at(0, &[]), 1), (at(1, &[0, 0, 0, 0]), 32_768), (at(1, &[0, 0, 0, 1]), 32_512), (at(2, &[]), 0)];
    assert_eq!(records, expected);
    assert!(engine.approximate_bytes(b"k", b"l") > 65_536);
    assert_eq!(engine.approximate_bytes(b"a", b"k"), 0);
}
