//! Collects the round trips of a request that is a future, as those of the etcd and admin ports are.

use super::hop::Hop;
use super::request::{Leg, shown_key};
use crate::clock;
use smallvec::SmallVec;
use std::cell::RefCell;

/// Further round trips of one request get no spans.
const LEGS_MAX: usize = 8;

tokio::task_local! {
    static CURRENT: RefCell<Scope>;
}

/// What a request has done so far.
#[derive(Debug, Default)]
pub struct Scope {
    /// The round trips to shards so far.
    pub legs: SmallVec<[Leg; 1]>,
    /// The first key, if `telemetry.record_keys` is set.
    pub key: Option<String>,
}

impl Scope {
    /// Runs `work` in a scope of its own.
    pub fn run<F: Future>(work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(RefCell::default(), work)
    }

    /// Takes what the enclosing scope has collected.
    pub fn take() -> Scope {
        CURRENT.try_with(RefCell::take).unwrap_or_default()
    }
}

/// Adds a round trip that has just ended to the enclosing scope, if there is one.
pub fn note_leg(hop: Hop) {
    let _ = CURRENT.try_with(|scope| {
        let legs = &mut scope.borrow_mut().legs;
        if legs.len() < LEGS_MAX {
            legs.push(Leg { hop, end: clock::now() });
        }
    });
}

/// Sets the key of the enclosing scope, unless it has one.
pub fn note_key(key: &[u8]) {
    let _ = CURRENT.try_with(|scope| {
        scope.borrow_mut().key.get_or_insert_with(|| shown_key(key));
    });
}
