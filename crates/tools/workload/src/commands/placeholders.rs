//! What the capital letters in the lines of [`super::tables`] stand for.

use super::{KEYS, key_of};
use bytes::Bytes;
use stdx::Rng;

/// Milliseconds since the epoch that no clock shows yet. Entries of streams have them in their IDs, but for those that a clock gives, and
/// so can follow one. The deadlines of fields lie in the seconds behind them, and so never come.
pub const FAR_MS: u64 = 9_999_999_999_999;

/// A string with a bit beyond this offset is stored in chunks.
const CHUNKED_BITS: u64 = 8 * 4096;

/// Elements of approximate counts. No two of them share a register, and they are so few that every estimate is exact.
const COUNTED: u64 = 40;

/// Longitudes and latitudes: neighbours, and some on either side of the equator, of the date line, and far north. Nothing is measured
/// but between these, so no distance is by chance so close to another one, or to a radius, that rounding decides.
const PLACES: [[&str; 2]; 16] = [
    ["4.9041", "52.3676"],
    ["4.6462", "52.3874"],
    ["5.2647", "52.3508"],
    ["5.4714", "52.5185"],
    ["5.7484", "52.7121"],
    ["4.4777", "51.9244"],
    ["5.1214", "52.0907"],
    ["4.9139", "52.5547"],
    ["6.5665", "53.2194"],
    ["-0.1276", "51.5072"],
    ["0.1218", "52.2053"],
    ["15.6267", "78.2232"],
    ["-78.4678", "-0.1807"],
    ["-78.1223", "0.3517"],
    ["178.4419", "-18.1416"],
    ["-171.7514", "-13.8507"],
];

/// Members that have positions. Each has places of its own, so that no two are ever equally far from anything.
const LOCATED: usize = 8;

/// The words that a word of a line stands for: `P` a longitude and a latitude, `PM` those and a member that may be there; else [`one`].
pub(super) fn fill(word: &str, group: &Bytes, rng: &mut Rng) -> Vec<Bytes> {
    if !matches!(word, "P" | "PM") {
        return vec![one(word, group, rng)];
    }
    let place = rng.below(PLACES.len() as u64) as usize;
    PLACES[place].map(Bytes::from).into_iter().chain((word == "PM").then(|| located(place % LOCATED))).collect()
}

fn one(word: &str, group: &Bytes, rng: &mut Rng) -> Bytes {
    let small = rng.below(25) as i64 - 12;
    match word {
        // A key, a field, an element or member, a value, and one that no number comes out of when it is put beside another.
        "K" => key_of(group, KEYS[rng.below(KEYS.len() as u64) as usize]),
        "F" => Bytes::from(format!("f{}", rng.below(6))),
        "E" => element(rng),
        "V" => value(rng),
        "T" => Bytes::from(format!("t{}", rng.below(1_000))),
        // A small integer, one that is not negative, a decimal.
        "I" => Bytes::from(small.to_string()),
        "N" => Bytes::from(small.unsigned_abs().to_string()),
        "D" => any(&["0.5", "-1.25", "3", "10.1", "x"], rng),
        // The ID of an entry, one whose number the stream chooses, a group, a consumer.
        "J" => Bytes::from(format!("{FAR_MS}-{}", skewed(24, rng))),
        "A" => Bytes::from(format!("{FAR_MS}-*")),
        "G" => Bytes::from_static(if rng.one_in(6) { b"h" } else { b"g" }),
        "C" => Bytes::from(format!("c{}", rng.below(3))),
        // A bit, its offset, the type and offset of an integer among bits, an integer of any size, one that is not negative.
        "B" => any(&["0", "1"], rng),
        "O" if rng.one_in(100) => Bytes::from((CHUNKED_BITS + rng.below(4_000)).to_string()),
        "O" => Bytes::from(skewed(200, rng).to_string()),
        "W" => any(&["u1", "i1", "u4", "i5", "u8", "i8", "u13", "i16", "i32", "u63", "i64"], rng),
        "#N" => Bytes::from(format!("#{}", small.unsigned_abs())),
        "Z" => Bytes::from((small.signum() * wide(rng)).to_string()),
        "U" => Bytes::from(wide(rng).to_string()),
        // The deadline of a field, in milliseconds and in seconds.
        "MS" => Bytes::from((FAR_MS + 750 * small.unsigned_abs()).to_string()),
        "S" => Bytes::from((FAR_MS / 1000 + small.unsigned_abs()).to_string()),
        // An end of a range of members, an element that is counted, a member with a position, a distance.
        "L" => end_of_members(rng),
        "H" => Bytes::from(format!("h{}", rng.below(COUNTED))),
        "M" => located(rng.below(LOCATED as u64) as usize),
        "R" => any(&["20", "45", "120", "700", "3000"], rng),
        word => Bytes::copy_from_slice(word.as_bytes()),
    }
}

fn any(words: &[&'static str], rng: &mut Rng) -> Bytes {
    Bytes::from(words[rng.below(words.len() as u64) as usize])
}

/// A number of up to 62 bits, more often of few.
fn wide(rng: &mut Rng) -> i64 {
    let bits = if rng.one_in(8) { 62 } else { 1 + skewed(62, rng) };
    rng.below(1 << bits) as i64
}

fn end_of_members(rng: &mut Rng) -> Bytes {
    match rng.below(3) {
        0 => any(&["-", "+"], rng),
        _ => [any(&["[", "("], rng), element(rng)].concat().into(),
    }
}

/// One of them does not fit beside the others.
fn located(n: usize) -> Bytes {
    if n == 0 { Bytes::from(vec![b'm'; 1_100]) } else { Bytes::from(format!("m{n}")) }
}

/// A number below `end`, more often a small one.
fn skewed(end: u64, rng: &mut Rng) -> u64 {
    let end = 1 + rng.below(end);
    rng.below(end)
}

/// One of a few, so that they meet; now and then one that does not fit beside many others.
fn element(rng: &mut Rng) -> Bytes {
    match rng.below(40) {
        0 => Bytes::from(vec![b'y'; rng.range(60, 400) as usize]),
        n => Bytes::from(format!("e{}", n % 8)),
    }
}

fn value(rng: &mut Rng) -> Bytes {
    match rng.below(8) {
        0..4 => Bytes::from((rng.below(41) as i64 - 20).to_string()),
        4 => Bytes::from((i64::MAX - 3).to_string()),
        5 => Bytes::from(format!("text{}", rng.below(1_000))),
        6 => Bytes::new(),
        _ => Bytes::from(vec![b'x'; rng.range(100, 700) as usize]),
    }
}
