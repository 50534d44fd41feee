//! Positions on earth: members of a sorted set whose scores are geohashes. A search measures the way to every member.

use super::sorted::{Score, Sorted, score};
use super::{Answer, Model, SYNTAX, Words, after, integer, is};
use bytes::Bytes;
use command::Reply;

/// The radius of the sphere that Redis takes the earth for.
const EARTH_METERS: f64 = 6_372_797.560_856;

/// The latitude at which the map of scores ends, north and south.
const EDGE_DEGREES: f64 = 85.051_128_78;

/// Bits of a score.
const BITS: u32 = 52;

/// In degrees.
#[derive(Clone, Copy)]
struct Position {
    longitude: f64,
    latitude: f64,
}

impl Position {
    fn parse(longitude: &[u8], latitude: &[u8]) -> Result<Position, Option<Reply>> {
        Ok(Position { longitude: score(longitude)?.0, latitude: score(latitude)?.0 })
    }

    /// Halves a map that ends at the latitude `edge` again and again, in longitude and latitude by turns, and goes on in the upper half
    /// where `upper` says so: it is asked with the number of the step and the middle. Returns the choices as bits, and the last middle.
    fn descend(edge: f64, upper: impl Fn(u32, Position) -> bool) -> (u64, Position) {
        let (mut bits, mut middle) = (0, Position { longitude: 0.0, latitude: 0.0 });
        for step in 0..BITS {
            let up = upper(step, middle);
            let share = if up { 0.5 } else { -0.5 } / f64::from(1 << (step / 2));
            match step % 2 {
                0 => middle.longitude += 180.0 * share,
                _ => middle.latitude += edge * share,
            }
            bits = 2 * bits + u64::from(up);
        }
        (bits, middle)
    }

    fn geohash(self, edge: f64) -> u64 {
        let upper = |step: u32, middle: Position| match step % 2 {
            0 => self.longitude >= middle.longitude,
            _ => self.latitude >= middle.latitude,
        };
        Position::descend(edge, upper).0
    }

    /// The middle of what a score stands for.
    fn of(score: Score) -> Position {
        Position::descend(EDGE_DEGREES, |step, _| (score.0 as u64) >> (BITS - 1 - step) & 1 == 1).1
    }

    /// Meters along a great circle, from the straight line through the earth.
    fn distance(self, other: Position) -> f64 {
        let in_space = |position: Position| {
            let (around, up) = (position.longitude.to_radians(), position.latitude.to_radians());
            [up.cos() * around.cos(), up.cos() * around.sin(), up.sin()]
        };
        let squares: f64 = in_space(self).iter().zip(in_space(other)).map(|(a, b)| (a - b).powi(2)).sum();
        2.0 * EARTH_METERS * (squares.sqrt() / 2.0).asin()
    }

    /// With fewer places than Redis shows: the others depend on the order of its arithmetic.
    fn show(self) -> Reply {
        let show = |degrees: f64| Reply::Bulk(format!("{degrees:.9}").into());
        Reply::Array(vec![show(self.longitude), show(self.latitude)])
    }

    /// The geohash over all latitudes, five bits a letter. No score has bits for the eleventh.
    fn spell(self) -> Reply {
        let bits = self.geohash(90.0);
        let letter = |n: u32| b"0123456789bcdefghjkmnpqrstuvwxyz"[(bits >> (BITS - 5 * n) & 31) as usize];
        Reply::Bulk((1..=10).map(letter).chain(*b"0").collect())
    }
}

/// The meters of a unit.
fn unit(word: &[u8]) -> Result<f64, Option<Reply>> {
    let units = [("m", 1.0), ("km", 1000.0), ("mi", 1609.34), ("ft", 0.3048)];
    units.into_iter().find(|(name, _)| is(word, name)).map(|(_, meters)| meters).ok_or(Some(SYNTAX))
}

fn show_distance(units: f64) -> Reply {
    Reply::Bulk(format!("{units:.4}").into())
}

/// A member that a search found, with its distance in the unit of the search.
type Hit = (Bytes, Score, f64);

/// What the words of GEOSEARCH find: the nearest first, unless they say DESC.
fn search(set: &Sorted, words: Words<'_>) -> Result<Vec<Hit>, Option<Reply>> {
    let center = match (after(words, "frommember"), after(words, "fromlonlat")) {
        _ if set.is_empty() => return Ok(Vec::new()),
        (Some([member, ..]), _) => {
            Position::of(*set.get(member).ok_or(Some(Reply::error("ERR could not decode requested zset member")))?)
        }
        (_, Some([longitude, latitude, ..])) => Position::parse(longitude, latitude)?,
        _ => return Err(Some(SYNTAX)),
    };
    let (radius, width, height, meters) = match (after(words, "byradius"), after(words, "bybox")) {
        (Some([radius, name, ..]), _) => (score(radius)?.0, f64::INFINITY, f64::INFINITY, unit(name)?),
        (_, Some([width, height, name, ..])) => (f64::INFINITY, score(width)?.0, score(height)?.0, unit(name)?),
        _ => return Err(Some(SYNTAX)),
    };
    let hit = |(member, score): (&Bytes, &Score)| {
        let there = Position::of(*score);
        // From the center north or south, then east or west.
        let corner = Position { longitude: center.longitude, latitude: there.latitude };
        let [way, up, across] =
            [(center, there), (center, corner), (corner, there)].map(|(a, b)| a.distance(b) / meters);
        (way <= radius && up <= height / 2.0 && across <= width / 2.0).then(|| (member.clone(), *score, way))
    };
    let mut hits: Vec<Hit> = set.iter().filter_map(hit).collect();
    hits.sort_by(|a, b| a.2.total_cmp(&b.2));
    if after(words, "desc").is_some() {
        hits.reverse();
    }
    if let Some([most, ..]) = after(words, "count") {
        hits.truncate(integer(most)? as usize);
    }
    Ok(hits)
}

/// Members, each with what the words ask to be told of it.
fn show_hits(hits: Vec<Hit>, words: Words<'_>) -> Reply {
    let show = |(member, score, distance): Hit| {
        let told = [
            ("withdist", show_distance(distance)),
            ("withhash", Reply::Integer(score.0 as i64)),
            ("withcoord", Position::of(score).show()),
        ];
        let mut parts = vec![Reply::Bulk(member)];
        parts.extend(told.into_iter().filter(|(option, _)| after(words, option).is_some()).map(|(_, part)| part));
        if parts.len() == 1 { parts.remove(0) } else { Reply::Array(parts) }
    };
    Reply::Array(hits.into_iter().map(show).collect())
}

impl Model {
    pub(super) fn on_positions(&mut self, name: &str, a: Words<'_>) -> Answer {
        match (name.trim_end_matches("_ro"), a) {
            ("geoadd", [key, rest @ ..]) => self.geoadd(key, rest),
            ("geopos", [key, members @ ..]) => self.tell(key, members, Position::show),
            ("geohash", [key, members @ ..]) => self.tell(key, members, Position::spell),
            ("geodist", [key, one, other, name @ ..]) => {
                let (set, meters) = (self.sorted(key)?, name.first().map_or(Ok(1.0), |name| unit(name))?);
                let Some((one, other)) = set.get(one).zip(set.get(other)) else { return Ok(Reply::Null) };
                Ok(show_distance(Position::of(*one).distance(Position::of(*other)) / meters))
            }
            ("geosearch", [key, words @ ..]) => Ok(show_hits(search(&self.sorted(key)?, words)?, words)),
            ("geosearchstore", [to, key, words @ ..]) => {
                let hits = search(&self.sorted(key)?, words)?;
                Ok(self.store(to, hits.into_iter().map(|(member, score, _)| (member, score)).collect()))
            }
            ("georadius", [_, _, _, ..]) => self.around(&a[0], "FROMLONLAT", &a[1..3], &a[3..]),
            ("georadiusbymember", [_, _, ..]) => self.around(&a[0], "FROMMEMBER", &a[1..2], &a[2..]),
            _ => Err(None),
        }
    }

    fn geoadd(&mut self, key: &Bytes, rest: Words<'_>) -> Answer {
        let options = rest.iter().take_while(|w| ["nx", "xx", "ch"].iter().any(|option| is(w, option))).count();
        let mut words = rest[..options].to_vec();
        for place in rest[options..].chunks(3) {
            let [longitude, latitude, member] = place else { return Err(Some(SYNTAX)) };
            let score = Position::parse(longitude, latitude)?.geohash(EDGE_DEGREES);
            words.extend([score.to_string().into(), member.clone()]);
        }
        self.zadd(key, &words)
    }

    /// Something about the position of each member.
    fn tell(&mut self, key: &[u8], members: Words<'_>, about: fn(Position) -> Reply) -> Answer {
        let set = self.sorted(key)?;
        Ok(Reply::Array(members.iter().map(|m| set.get(m).map_or(Reply::Null, |s| about(Position::of(*s)))).collect()))
    }

    /// The older commands, in the words of GEOSEARCH.
    fn around(&mut self, key: &Bytes, from: &'static str, center: Words<'_>, rest: Words<'_>) -> Answer {
        self.on_positions("geosearch", &[&[key.clone(), from.into()], center, &["BYRADIUS".into()], rest].concat())
    }
}
