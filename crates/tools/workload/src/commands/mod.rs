//! Commands on keys of every type, as [`tables`] lists them, by one client per group of keys. Each answer must be the one that the
//! reference model gives, up to commands of unknown outcome, which may take effect at any later time or never. What waits, walks with a
//! cursor, or depends on what a clock shows is not among them (docs/internals/workloads.md).
//!
//! One client at a time leaves nothing open, so these find what a command does wrong across leaders, overlays and
//! restarts; what clients do to each other is the business of the other workloads.

mod placeholders;
mod tables;

pub use placeholders::FAR_MS;

use crate::calls::{by_group, calls_of, gravest};
use crate::key_pool::{KeyPool, UseLimit};
use crate::options::{Pace, conclude};
use crate::reference::judge;
use crate::{ClientId, Namespace, Operation, Options, Request, Step, Violation, Workload};
use bytes::Bytes;
use std::collections::BTreeMap;
use stdx::{Mono, Rng};

/// Commands on a group before another takes its place; each one of unknown outcome multiplies the possible states.
const USE_LIMIT: UseLimit = UseLimit { uses: 400, unknown: 4 };

/// Keys of a group, a letter each behind its name.
const KEYS: [char; 4] = ['a', 'b', 'c', 'd'];

/// Most commands of one request.
const MAX_PIPELINE: u64 = 5;

/// Which commands.
#[derive(Debug)]
struct Kind {
    name: &'static str,
    /// Most of them.
    own: &'static [&'static str],
    /// Some, to meet keys of another type, and to make them.
    others: &'static [&'static str],
    /// Of how many commands two are on keys of any type, which remove most of them, and one is of the others.
    out_of: u64,
    /// What reads a key as a whole.
    read: &'static [&'static str],
}

/// Every kind.
static KINDS: [Kind; 11] = [
    Kind { name: "strings", own: tables::STRINGS, others: tables::HASHES, out_of: 10, read: &["GET K"] },
    Kind { name: "hashes", own: tables::HASHES, others: tables::STRINGS, out_of: 10, read: &["HGETALL K"] },
    Kind { name: "lists", own: tables::LISTS, others: tables::STRINGS, out_of: 10, read: &["LRANGE K 0 -1"] },
    Kind { name: "sets", own: tables::SETS, others: tables::SORTED_SETS, out_of: 10, read: &["SMEMBERS K"] },
    Kind {
        name: "sorted-sets",
        own: tables::SORTED_SETS,
        others: tables::SETS,
        out_of: 10,
        read: &["ZRANGE K 0 -1 WITHSCORES"],
    },
    Kind {
        name: "streams",
        own: tables::STREAMS,
        others: tables::FEW_STRINGS,
        // Entries are claimed and acknowledged only where a stream, a group and a delivery came before.
        out_of: 40,
        read: &["XRANGE K - +", "XPENDING K g - + 1000", "XPENDING K h - + 1000"],
    },
    Kind { name: "bits", own: tables::BITS, others: tables::FEW_HASHES, out_of: 20, read: &["GET K"] },
    // No commands on strings: what the bytes of a count are is not the model's affair.
    Kind { name: "hyperloglogs", own: tables::COUNTS, others: tables::FEW_HASHES, out_of: 20, read: &["PFCOUNT K"] },
    Kind {
        name: "geo",
        own: tables::POSITIONS,
        others: tables::FEW_STRINGS,
        out_of: 20,
        read: &["ZRANGE K 0 -1 WITHSCORES"],
    },
    Kind {
        name: "lex-ranges",
        own: tables::LEX_RANGES,
        others: tables::FEW_STRINGS,
        out_of: 20,
        read: &["ZRANGE K 0 -1"],
    },
    Kind {
        name: "field-deadlines",
        own: tables::FIELD_DEADLINES,
        others: tables::FEW_STRINGS,
        out_of: 20,
        read: &["HGETALL K", "HPEXPIRETIME K FIELDS 6 f0 f1 f2 f3 f4 f5"],
    },
];

/// See the module.
#[derive(Debug)]
pub struct Commands {
    kind: &'static Kind,
    options: Options,
    pace: Pace,
    pool: KeyPool,
    groups: BTreeMap<ClientId, usize>,
    /// One request in this many has several commands.
    pipelines: u64,
}

impl Commands {
    /// Mostly commands of the kind called `name`, and those on keys.
    #[must_use]
    pub fn named(name: &str, options: &Options, seed: u64) -> Option<Commands> {
        let kind = KINDS.iter().find(|kind| kind.name == name)?;
        Some(Commands {
            kind,
            pace: Pace::new(options),
            pool: KeyPool::tagged(options, kind.name, 0, USE_LIMIT),
            options: options.clone(),
            groups: BTreeMap::new(),
            pipelines: Rng::new(seed).range(2, 12),
        })
    }

    /// The groups that a client uses: as many as there are keys in the options, of no other client.
    fn group(&mut self, client: ClientId, rng: &mut Rng) -> usize {
        let count = self.options.key_count() as usize;
        let pool = &mut self.pool;
        let first = *self.groups.entry(client).or_insert_with(|| {
            let first = pool.add();
            for _ in 1..count {
                pool.add();
            }
            first
        });
        first + rng.below(count as u64) as usize
    }

    fn all_keys(&self) -> impl Iterator<Item = (Namespace, Bytes)> {
        self.pool.all().into_iter().flat_map(|(at, group)| KEYS.map(|k| (at, key_of(&group, k))))
    }
}

fn key_of(group: &[u8], key: char) -> Bytes {
    [group, key.to_string().as_bytes()].concat().into()
}

/// The group of a key.
fn group_of(key: &[u8]) -> &[u8] {
    key.split_last().map_or(key, |(_, group)| group)
}

impl Workload for Commands {
    fn name(&self) -> &'static str {
        self.kind.name
    }

    fn next(&mut self, client: ClientId, _now: Mono, rng: &mut Rng) -> Step {
        if let Some(step) = self.pace.idle(client, rng) {
            return step;
        }
        let n = self.group(client, rng);
        let times = if rng.one_in(self.pipelines) { rng.range(2, MAX_PIPELINE + 1) } else { 1 };
        let group = self.pool.name(n);
        let commands = (0..times).map(|_| command(self.kind, group, rng)).collect();
        Step::Send(Request { namespace: self.pool.namespace(n), commands })
    }

    fn ended(&mut self, operation: &Operation) {
        for call in calls_of(0, operation) {
            self.pool.used(group_of(call.key()), call.reply().is_some());
            if call.hides_an_id() {
                self.pool.leave(group_of(call.key()));
            }
        }
    }

    fn conclusion(&mut self) -> Vec<Request> {
        let read = self.kind.read;
        conclude(self.all_keys().flat_map(|(at, key)| {
            std::iter::once(&"TYPE K").chain(read).map(move |line| {
                let word = |w: &str| if w == "K" { key.clone() } else { Bytes::copy_from_slice(w.as_bytes()) };
                (at, line.split(' ').map(word).collect())
            })
        }))
    }

    fn check(&self, history: &[Operation]) -> Result<(), Violation> {
        let groups = by_group(history, self.pool.prefix(), group_of);
        gravest(groups.values().map(|calls| judge(self.kind.name, calls[0].key(), calls)))
    }
}

/// A random command on a group.
fn command(kind: &Kind, group: &Bytes, rng: &mut Rng) -> Vec<Bytes> {
    let table = match rng.below(kind.out_of) {
        0 | 1 => tables::KEYS,
        2 => kind.others,
        _ => kind.own,
    };
    let line = table[rng.below(table.len() as u64) as usize];
    line.split(' ').flat_map(|word| placeholders::fill(word, group, rng)).collect()
}

#[cfg(test)]
mod tests {
    use super::Commands;
    use crate::testing::{Flaw, Plan, prove};
    use crate::{Options, Workload};

    const FLAWS: [Flaw; 6] = [
        Flaw::LosesWrites,
        Flaw::ReadsThePast,
        Flaw::AppliesTwice,
        Flaw::RefusesWhatItDoes,
        Flaw::Reorders,
        Flaw::SplitsInTwo,
    ];

    fn proved(kind: &str) {
        proved_by(kind, &Plan::default(), &FLAWS);
    }

    fn proved_by(kind: &str, plan: &Plan, flaws: &[Flaw]) {
        let options = Options { keys: 2, ..Options::default() };
        let make = |seed| {
            let made = Commands::named(kind, &options, seed);
            Box::new(made.expect("it is one of the kinds")) as Box<dyn Workload>
        };
        prove(make, plan, flaws);
    }

    #[test]
    fn strings_find_what_they_are_there_for() {
        proved("strings");
    }

    #[test]
    fn hashes_find_what_they_are_there_for() {
        proved("hashes");
    }

    #[test]
    fn lists_find_what_they_are_there_for() {
        proved("lists");
    }

    #[test]
    fn sets_find_what_they_are_there_for() {
        proved("sets");
    }

    #[test]
    fn sorted_sets_find_what_they_are_there_for() {
        proved("sorted-sets");
    }

    #[test]
    fn streams_find_what_they_are_there_for() {
        proved("streams");
    }

    /// They have the checker of the others, so short histories will do. What most of their commands do twice is as if done once.
    #[test]
    fn the_further_kinds_find_lost_writes_and_stale_reads() {
        let plan = Plan { requests: 200, ..Plan::default() };
        for kind in ["bits", "hyperloglogs", "geo", "lex-ranges", "field-deadlines"] {
            proved_by(kind, &plan, &[Flaw::LosesWrites, Flaw::ReadsThePast]);
        }
    }
}
