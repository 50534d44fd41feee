//! The commands that the workloads send, against the reference model that judges the answers of real clusters: where the two
//! disagree here, a checker would call a good cluster broken.

use crate::support::{Pace, START_MS, Shard, command};
use bytes::Bytes;
use state::Layout;
use stdx::{Mono, Rng};
use workload::model::Model;
use workload::{ClientId, Commands, FAR_MS, Options, Resolution, Step, Workload, resolution};

const ROUNDS: u64 = 60;
const REQUESTS: usize = 300;

fn agree(kind: &str) {
    agree_over(kind, ROUNDS, START_MS, 0);
}

/// Puts 70,000 bytes in front of each member (`e1`), end of a range of members (`[e1`) and field (`f1`).
fn lengthened(word: &Bytes) -> Bytes {
    match &word[..] {
        [open @ .., b'e' | b'f', b'0'..=b'9'] if matches!(open, [] | [b'[' | b'(']) => {
            [open, &[b'p'; 70_000], &word[open.len()..]].concat().into()
        }
        _ => word.clone(),
    }
}

/// So many histories, times what `REFERENCE_SCALE` says, with a clock that begins at `start_ms` and goes on by `step_ms` with each request.
fn agree_over(kind: &str, rounds: u64, start_ms: u64, step_ms: u64) {
    agree_with(kind, rounds, (start_ms, step_ms), Bytes::clone);
}

/// The same with each word replaced by what `change` makes of it.
fn agree_with(kind: &str, rounds: u64, (start_ms, step_ms): (u64, u64), change: fn(&Bytes) -> Bytes) {
    let rounds = rounds * std::env::var("REFERENCE_SCALE").map_or(1, |scale| scale.parse().unwrap());
    let mut answered = 0;
    for seed in 0..rounds {
        let mut rng = Rng::new(seed);
        let mut workload = Commands::named(kind, &Options::default(), seed).unwrap();
        let pace = Pace { group: rng.range(1, 6) as usize, lag: rng.below(4) as usize };
        let mut shard = Shard::new(Layout::Colocated, pace, seed);
        let mut model = Model::default();
        for now_ms in (0..REQUESTS as u64).map(|n| start_ms + n * step_ms) {
            (shard.env.now_ms, model.now) = (now_ms, now_ms as i64);
            let Step::Send(request) = workload.next(ClientId(1), Mono(0), &mut rng) else { continue };
            for words in &request.commands {
                let words = &words.iter().map(change).collect::<Vec<_>>();
                let expected = model.clone().run(words);
                let answer = shard.run(&command(words).unwrap());
                if resolution(&answer) == Resolution::Refused {
                    continue;
                }
                assert!(model.accepts(words, &answer), "seed {seed}: {words:?}: {answer:?} instead of {expected:?}");
                answered += 1;
            }
            if rng.one_in(40) {
                shard.failover();
            }
            if rng.one_in(20) {
                shard.expire(2);
            }
        }
    }
    assert!(answered > REQUESTS * rounds as usize / 2, "{answered} commands ran");
}

#[test]
fn commands_on_strings_and_keys() {
    agree("strings");
}

#[test]
fn commands_on_hashes_and_keys() {
    agree("hashes");
}

#[test]
fn commands_on_lists_and_keys() {
    agree("lists");
}

#[test]
fn commands_on_sets_and_keys() {
    agree("sets");
}

#[test]
fn commands_on_sorted_sets_and_keys() {
    agree("sorted-sets");
}

#[test]
fn commands_on_streams_and_keys() {
    agree("streams");
}

#[test]
fn commands_on_bits_and_keys() {
    agree("bits");
}

#[test]
fn commands_on_hyperloglogs_and_keys() {
    // Every command walks all registers.
    agree_over("hyperloglogs", ROUNDS / 10, START_MS, 0);
}

#[test]
fn commands_on_positions_and_keys() {
    agree("geo");
}

#[test]
fn commands_on_ranges_of_members_and_keys() {
    agree("lex-ranges");
}

#[test]
fn commands_on_deadlines_of_fields_and_keys() {
    agree("field-deadlines");
}

#[test]
fn deadlines_of_fields_that_come() {
    agree_over("field-deadlines", ROUNDS, FAR_MS, 25);
}

#[test]
fn commands_on_long_members_that_share_a_prefix() {
    for kind in ["sets", "sorted-sets", "lex-ranges", "hashes", "field-deadlines"] {
        agree_with(kind, 2, (FAR_MS, 25), lengthened);
    }
}
