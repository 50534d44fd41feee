//! What the clients write. Each round has keys of its own, so that later writes repair nothing.

use super::history::{Change, Element, Type};
use super::site::Site;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;
use stdx::Rng;

const TYPES: [Type; 4] = [Type::String, Type::Hash, Type::Set, Type::SortedSet];
const WITH_VALUES: [Type; 3] = [Type::String, Type::Hash, Type::SortedSet];
const COLLECTIONS: [Type; 3] = [Type::Hash, Type::Set, Type::SortedSet];
/// Keys for each purpose and type, and contended elements in each key.
const SPREAD: u64 = 3;
/// Large enough to tell writes apart, and small enough for exact sums in a score.
const VALUE_MAX: u64 = 1_000_000_000;
/// The longest pause between a client's writes.
const THINK_MS_MAX: u64 = 60;

/// Writes until the channel is closed. The channel announces each round after the first.
pub(super) fn run(site: &Site, number: usize, mut rng: Rng, rounds: &Receiver<usize>) {
    let (mut client, mut added, mut round) = (site.client(number), Vec::new(), 0);
    for sequence in 0_u64.. {
        match rounds.recv_timeout(Duration::from_millis(rng.below(THINK_MS_MAX))) {
            Ok(next) => round = next,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        let (is_sharded, kind, key) = (rng.one_in(2), rng.below(3) as usize, rng.below(SPREAD));
        let element = |purpose: &str, kinds: [Type; 3], name: &str| {
            Element::new(is_sharded, kinds[kind], &format!("{purpose}:{round}:{key}"), name)
        };
        let (shared, value) = (format!("e{}", rng.below(SPREAD)), rng.range(1, VALUE_MAX) as i64);
        match rng.below(6) {
            0 | 1 => {
                let by = if rng.one_in(4) { -value } else { value };
                client.write(&element("counter", WITH_VALUES, &shared), Change::Increment(by));
            }
            2 => {
                client.write(&element("register", WITH_VALUES, &shared), Change::Put(value));
            }
            3 if !added.is_empty() => {
                let index = rng.below(added.len() as u64) as usize;
                client.write(&added.swap_remove(index), Change::Delete);
            }
            _ => {
                let unique = element("collection", COLLECTIONS, &format!("{}-{number}-{sequence}", site.name));
                added.extend(client.write(&unique, Change::Put(value)).then_some(unique));
            }
        }
    }
}

/// What a site deletes during a round's partition, while the other sites hold it: whole keys, and elements of keys in use.
pub(super) fn deletions(round: usize, site: &Site) -> Vec<(Element, Change)> {
    let (name, in_use) = (format!("deleted:{round}:{}", site.name), format!("collection:{round}:0"));
    let mut all = Vec::new();
    for is_sharded in [false, true] {
        all.extend(TYPES.map(|kind| (Element::new(is_sharded, kind, &name, "e"), Change::DeleteKey)));
        all.extend(COLLECTIONS.map(|kind| (Element::new(is_sharded, kind, &in_use, &name), Change::Delete)));
    }
    all
}
