//! Shared fixtures.

use cluster::NodeRecord;
use std::collections::BTreeMap;
use stdx::{Mono, WallMs};

pub const WALL: WallMs = WallMs(1_700_000_000_000);
pub const BEGIN: Mono = Mono(1_000_000_000);

pub fn records() -> BTreeMap<u64, NodeRecord> {
    let record = |i: u64| NodeRecord { engine: i, ..NodeRecord::at(&format!("n{i}"), [1, 2, 3, 4, 5]) };
    (1..=3).map(|i| (i, record(i))).collect()
}
