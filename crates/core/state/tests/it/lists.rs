//! Changes in the middle of long lists.

use crate::support::{Pace, Shard, command, integrity};
use bytes::Bytes;
use command::Reply;
use state::Layout;
use state::records::{Home, Name, Record};
use stdx::Rng;

fn run(shard: &mut Shard, line: &str) -> Reply {
    shard.run(&command(&Vec::from_iter(line.split(' '))).unwrap())
}

fn filled(pace: Pace, elements: &[String]) -> Shard {
    let mut shard = Shard::new(Layout::Colocated, pace, 1);
    for some in elements.chunks(1_000) {
        run(&mut shard, &format!("RPUSH l {}", some.join(" ")));
    }
    shard
}

fn bulks(elements: &[String]) -> Reply {
    Reply::Array(elements.iter().map(|element| Reply::bulk(element.as_bytes())).collect())
}

/// The bytes of the list's META body after its home and its ends: its size, and then its runs.
fn run_bytes(shard: &Shard) -> usize {
    let value = &shard.base.0[Name::new(0, 0, b"l").record()];
    Record::decode(value).unwrap().body.len() - Home::LEN - 16
}

#[test]
fn the_middle_of_15_000_elements_of_10_kb_is_changed_with_a_few_records() {
    let mut shard = Shard::new(Layout::Colocated, Pace { group: 1, lag: 1 }, 1);
    let large = Bytes::from(vec![b'x'; 10_000]);
    let mut words = vec![Bytes::from("RPUSH"), Bytes::from("l")];
    words.extend(std::iter::repeat_n(large, 2_500));
    for part in 0..6 {
        shard.run(&command::Command::parse(words.clone().into()).unwrap());
        if part == 2 {
            run(&mut shard, "RPUSH l middle");
        }
    }
    // The Meta record and the element. An insertion also logs its neighbour, for Redis replicas.
    for (line, reply, records) in [("LINSERT l AFTER middle new", 15_002, 3), ("LREM l 1 middle", 1, 2)] {
        assert_eq!(run(&mut shard, line), Reply::Integer(reply));
        assert_eq!(shard.last_batch().unwrap().ops.len(), records, "{line}");
    }
    assert_eq!(run(&mut shard, "LINDEX l 7500"), Reply::bulk(b"new"));
}

#[test]
fn changes_all_over_a_list_rewrite_a_small_part_of_it() {
    const LEN: u64 = 3_000;
    let mut shard = filled(Pace { group: 1, lag: 1 }, &Vec::from_iter((0..LEN).map(|n| n.to_string())));
    for n in 0..300 {
        let element = n * 1_009 % LEN;
        let line = if n % 2 == 0 { format!("LREM l 1 {element}") } else { format!("LINSERT l BEFORE {element} x") };
        run(&mut shard, &line);
        let written = shard.last_batch().unwrap().ops.len() as u64;
        assert!(written <= LEN / 20, "{line} wrote {written} changes");
    }
    shard.settle();
    assert!(run_bytes(&shard) < 600, "{} bytes of runs", run_bytes(&shard));
}

/// Runs one random command on the list and on `model`.
fn step(shard: &mut Shard, model: &mut Vec<String>, rng: &mut Rng, fresh: String) {
    let at = rng.below(model.len() as u64) as usize;
    let element = model[at].clone();
    let first = model.iter().position(|other| *other == element).unwrap();
    let line = match rng.below(16) {
        0..=5 => {
            let is_after = rng.one_in(2);
            model.insert(first + usize::from(is_after), fresh.clone());
            format!("LINSERT l {} {element} {fresh}", if is_after { "AFTER" } else { "BEFORE" })
        }
        6..=8 => format!("LREM l 1 {}", model.remove(first)),
        9 => format!("LREM l -1 {}", model.remove(model.iter().rposition(|other| *other == element).unwrap())),
        10 => {
            model.insert(0, fresh.clone());
            format!("LPUSH l {fresh}")
        }
        11 => {
            model.push(fresh.clone());
            format!("RPUSH l {fresh}")
        }
        12 => {
            model[at].clone_from(&fresh);
            format!("LSET l {at} {fresh}")
        }
        13 => {
            model.rotate_left(1);
            "LMOVE l l LEFT RIGHT".to_owned()
        }
        14 => {
            *model = model[1..model.len() - 1].to_vec();
            "LTRIM l 1 -2".to_owned()
        }
        _ => {
            let end = model.len().min(at + 40);
            return assert_eq!(run(shard, &format!("LRANGE l {at} {}", end - 1)), bulks(&model[at..end]));
        }
    };
    assert!(!run(shard, &line).is_error(), "{line}");
}

#[test]
fn a_list_of_many_runs_equals_a_vector() {
    for (seed, extended_formats) in [(1, true), (2, true), (3, false)] {
        let name = |n: usize| if n % 4 < 2 { format!("often{}", n % 4) } else { n.to_string() };
        let mut model = Vec::from_iter((0..800).map(name));
        let (mut shard, mut rng) = (filled(Pace { group: 3, lag: 2 }, &model), Rng::new(seed));
        shard.env.formats = if extended_formats { state::Formats::Extended } else { state::Formats::LargeValues };
        for round in 0..4 {
            // Many matches at once, in a dense list and in one of many runs.
            if round % 2 == 0 {
                let often = format!("often{}", round / 2);
                run(&mut shard, &format!("LREM l 0 {often}"));
                model.retain(|element| *element != often);
            }
            for n in 0..if extended_formats { 200 } else { 40 } {
                step(&mut shard, &mut model, &mut rng, format!("{round}.{n}"));
            }
            shard.failover();
            integrity::check(&shard.base, Layout::Colocated);
            assert_eq!(run(&mut shard, "LRANGE l 0 -1"), bulks(&model));
            assert_eq!(run_bytes(&shard) > 2, extended_formats, "earlier releases read only dense lists");
        }
        run(&mut shard, "COPY l copy");
        model.reverse();
        assert_eq!(run(&mut shard, "RPOP copy 10000"), bulks(&model));
    }
}
