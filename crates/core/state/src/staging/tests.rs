//! Checks savepoints against a model: a stack of map copies.

use super::{Draft, Staging, cost};
use crate::awaited::Awaited;
use crate::overlay::Overlay;
use crate::watches::Watches;
use bytes::Bytes;
use proptest::prelude::*;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use storage::{MemEngine, Op};

#[derive(Clone, Debug)]
enum Step {
    Put(u8),
    Delete(u8),
    DeleteRange(u8, u8),
    Save,
    Keep,
    Undo,
}

fn step() -> impl Strategy<Value = Step> {
    let key = || 0..8u8;
    prop_oneof![
        8 => key().prop_map(Step::Put),
        3 => key().prop_map(Step::Delete),
        1 => (key(), key()).prop_map(|(a, b)| Step::DeleteRange(a, b)),
        4 => Just(Step::Save),
        3 => Just(Step::Keep),
        1 => Just(Step::Undo),
    ]
}

fn key(n: u8) -> Bytes {
    Bytes::copy_from_slice(&[n])
}

proptest! {
    #[test]
    fn a_batch_makes_what_was_kept_and_changes_no_key_twice(steps in prop::collection::vec(step(), 0..60)) {
        let (mut overlay, mut watches, mut awaited) = (Overlay::new(), Watches::new(), Awaited::default());
        let mut staging = Staging {
            base: &MemEngine::new(),
            overlay: &mut overlay,
            watches: &mut watches,
            awaited: &mut awaited,
            draft: &mut Draft::new(1),
            observed: Cell::new(None),
        };
        let (mut expected, mut saved) = (BTreeMap::new(), Vec::new());
        for (n, step) in steps.into_iter().enumerate() {
            match step {
                Step::Put(k) => {
                    let value = Bytes::from("v".repeat(n));
                    staging.put(key(k), value.clone());
                    expected.insert(key(k), value);
                }
                Step::Delete(k) => {
                    staging.delete(key(k));
                    expected.remove(&key(k));
                }
                Step::DeleteRange(a, b) => {
                    staging.delete_range(key(a), key(b));
                    expected.retain(|k, _| k[0] < a || k[0] >= b);
                }
                Step::Save => {
                    staging.save();
                    saved.push(expected.clone());
                }
                Step::Keep if saved.pop().is_some() => staging.keep(),
                Step::Undo if !saved.is_empty() => {
                    staging.undo();
                    expected = saved.pop().unwrap();
                }
                Step::Keep | Step::Undo => {}
            }
            for k in 0..8 {
                prop_assert_eq!(staging.get(&key(k)).unwrap(), expected.get(&key(k)).cloned());
            }
        }
        saved.iter().for_each(|_| staging.keep());
        let size = staging.draft.size();
        let batch = staging.take_batch();
        prop_assert_eq!(size, batch.ops.iter().map(cost).sum::<usize>());
        let (mut made, mut changed, mut twice) = (BTreeMap::new(), BTreeSet::new(), false);
        for op in batch.ops {
            match op {
                Op::Put(k, v) => {
                    twice |= !changed.insert(k.clone());
                    made.insert(k, v);
                }
                Op::Delete(k) => {
                    made.remove(&k);
                    twice |= !changed.insert(k);
                }
                Op::DeleteRange(a, b) => {
                    // Changes before a range delete are not coalesced.
                    (changed, twice) = (BTreeSet::new(), false);
                    made.retain(|k, _| *k < a || *k >= b);
                }
            }
        }
        prop_assert_eq!(made, expected);
        prop_assert!(!twice);
    }
}
