//! Geospatial indexes, stored as sorted sets. A member's score is the 52-bit geohash of its position, so nearby members
//! mostly have close scores, and a search reads a few score ranges.
//!
//! GEOADD writes only integer scores in `0..2^52`. ZADD can store any score, so every score must decode to some position.

mod add;
mod area;
mod distance;
mod hash;
mod point;
mod query;
mod search;

use crate::dispatch::{Row, reads, writes};

pub(crate) const ROWS: &[Row] = &[
    writes("geoadd", add::geoadd),
    reads("geopos", point::geopos),
    reads("geodist", point::geodist),
    reads("geohash", point::geohash),
    reads("geosearch", search::geosearch),
    writes("geosearchstore", search::geosearchstore),
    writes("georadius", search::georadius),
    reads("georadius_ro", search::georadius_ro),
    writes("georadiusbymember", search::georadiusbymember),
    reads("georadiusbymember_ro", search::georadiusbymember_ro),
];

/// A position, degrees.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Position {
    longitude: f64,
    latitude: f64,
}
