//! Commands on sorted sets, as maps that are sorted when asked.

use super::{Answer, Model, NOT_A_FLOAT, SYNTAX, Value, Words, after, count, integer, is};
use bytes::Bytes;
use command::Reply;
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Members with their scores.
pub(super) type Sorted = BTreeMap<Bytes, Score>;

type Found = Vec<(Bytes, Score)>;

/// A score, which is a number.
#[derive(Clone, Copy, Debug)]
pub(super) struct Score(pub(super) f64);

impl Ord for Score {
    fn cmp(&self, other: &Score) -> Ordering {
        self.0.total_cmp(&other.0)
    }
}

impl PartialOrd for Score {
    fn partial_cmp(&self, other: &Score) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Score {
    fn eq(&self, other: &Score) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Score {}

impl From<Score> for Reply {
    fn from(score: Score) -> Reply {
        Reply::Double(score.0)
    }
}

pub(super) fn score(word: &[u8]) -> Result<Score, Option<Reply>> {
    let parsed = std::str::from_utf8(word).ok().and_then(|text| text.parse::<f64>().ok());
    parsed.filter(|score| !score.is_nan()).map(Score).ok_or(Some(NOT_A_FLOAT))
}

/// By score, then by member.
fn in_order(set: &Sorted, reverse: bool) -> Found {
    let mut all: Found = set.iter().map(|(m, s)| (m.clone(), *s)).collect();
    all.sort_by(|a, b| a.1.cmp(&b.1).then_with(|| a.0.cmp(&b.0)));
    if reverse {
        all.reverse();
    }
    all
}

fn listed(entries: &[(Bytes, Score)], with_scores: bool) -> Reply {
    let words = |(member, score): &(Bytes, Score)| {
        let member = Reply::Bulk(member.clone());
        if with_scores { vec![member, (*score).into()] } else { vec![member] }
    };
    Reply::Array(entries.iter().flat_map(words).collect())
}

/// One end of a range of scores, which is outside of it behind a parenthesis.
fn end(word: &[u8]) -> Result<(Score, bool), Option<Reply>> {
    word.strip_prefix(b"(").map_or_else(|| Ok((score(word)?, true)), |open| Ok((score(open)?, false)))
}

/// Whether a member is on the side of an end of a range of members that is `inward` of it.
fn is_within(member: &[u8], end: &[u8], inward: Ordering) -> bool {
    match end {
        [b'[', name @ ..] => member.cmp(name) != inward.reverse(),
        [b'(', name @ ..] => member.cmp(name) == inward,
        _ => (end == b"-") == inward.is_gt(),
    }
}

/// What lies between two ends: ranks, or what the options say. Ranges of members have a meaning only where all scores are equal.
fn range(set: &Sorted, from: &[u8], to: &[u8], options: Words<'_>) -> Result<Found, Option<Reply>> {
    let has = |option: &str| options.iter().any(|w| is(w, option));
    let mut all = in_order(set, has("rev"));
    if has("byscore") {
        let ends = if has("rev") { (end(to)?, end(from)?) } else { (end(from)?, end(to)?) };
        let ((min, with_min), (max, with_max)) = ends;
        all.retain(|(_, s)| (*s > min || (with_min && *s == min)) && (*s < max || (with_max && *s == max)));
    } else if has("bylex") {
        let (min, max) = if has("rev") { (to, from) } else { (from, to) };
        all.retain(|(member, _)| is_within(member, min, Ordering::Greater) && is_within(member, max, Ordering::Less));
    } else {
        let place = |word: &[u8]| integer(word).map(|n| if n < 0 { n + set.len() as i64 } else { n });
        let inside = place(from)?..=place(to)?;
        all = (0..).zip(all).filter(|(at, _)| inside.contains(at)).map(|(_, entry)| entry).collect();
    }
    if let Some(at) = options.iter().position(|w| is(w, "limit")) {
        let number = |i: usize| options.get(at + i).map_or(Err(Some(SYNTAX)), |w| integer(w));
        let (skipped, most) = (usize::try_from(number(1)?), usize::try_from(number(2)?));
        all = all.into_iter().skip(skipped.unwrap_or(usize::MAX)).take(most.unwrap_or(usize::MAX)).collect();
    }
    Ok(all)
}

/// The options of ZRANGE that the name of another command stands for.
fn implied(name: &str) -> Vec<Bytes> {
    let options = [
        ("REV", name.starts_with("zrev")),
        ("BYSCORE", name.ends_with("byscore") || name == "zcount"),
        ("BYLEX", name.contains("lex")),
    ];
    options.into_iter().filter(|(_, meant)| *meant).map(|(option, _)| option.into()).collect()
}

impl Model {
    pub(super) fn on_sorted_sets(&mut self, name: &str, a: Words<'_>) -> Answer {
        match (name, a) {
            ("zcard", [key]) => Ok(count(self.sorted(key)?.len())),
            ("zscore", [key, member]) => Ok(self.sorted(key)?.get(member).map_or(Reply::Null, |s| (*s).into())),
            ("zmscore", [key, members @ ..]) => {
                let set = self.sorted(key)?;
                Ok(Reply::Array(members.iter().map(|m| set.get(m).map_or(Reply::Null, |s| (*s).into())).collect()))
            }
            ("zrank" | "zrevrank", [key, member]) => {
                let all = in_order(&self.sorted(key)?, name == "zrevrank");
                Ok(all.iter().position(|(m, _)| m == member).map_or(Reply::Null, count))
            }
            ("zcount" | "zlexcount", [key, min, max]) => {
                Ok(count(range(&self.sorted(key)?, min, max, &implied(name))?.len()))
            }
            (
                "zrange" | "zrevrange" | "zrangebyscore" | "zrevrangebyscore" | "zrangebylex" | "zrevrangebylex",
                [key, from, to, options @ ..],
            ) => {
                let options = [&implied(name), options].concat();
                Ok(listed(&range(&self.sorted(key)?, from, to, &options)?, after(&options, "withscores").is_some()))
            }
            ("zunion" | "zinter" | "zdiff", [.., last]) => {
                Ok(listed(&in_order(&self.combine_sorted(name, a)?, false), is(last, "withscores")))
            }
            ("zintercard", _) => Ok(count(self.combine_sorted("zinter", a)?.len())),
            _ => self.change_sorted_sets(name, a),
        }
    }

    fn change_sorted_sets(&mut self, name: &str, a: Words<'_>) -> Answer {
        match (name, a) {
            ("zadd", [key, rest @ ..]) => self.zadd(key, rest),
            ("zincrby", [key, by, member]) => {
                self.zadd(key, &[Bytes::from_static(b"INCR"), by.clone(), member.clone()])
            }
            ("zrem", [key, members @ ..]) => self.drop_members(key, |set| {
                Ok(in_order(set, false).into_iter().filter(|(m, _)| members.contains(m)).collect())
            }),
            ("zremrangebyrank" | "zremrangebyscore" | "zremrangebylex", [key, from, to]) => {
                self.drop_members(key, |set| range(set, from, to, &implied(name)))
            }
            ("zpopmin" | "zpopmax", [key, most @ ..]) => {
                Ok(listed(&self.take_members(key, name == "zpopmax", most)?, true))
            }
            ("zmpop", [number, rest @ ..]) => {
                let (keys, options) = rest.split_at_checked(integer(number)? as usize).ok_or(Some(SYNTAX))?;
                let (highest, most) = (after(options, "max").is_some(), after(options, "count").unwrap_or_default());
                for key in keys {
                    let taken = self.take_members(key, highest, most)?;
                    if !taken.is_empty() {
                        let pairs = taken.chunks(1).map(|one| listed(one, true)).collect();
                        return Ok(Reply::Array(vec![Reply::Bulk(key.clone()), Reply::Array(pairs)]));
                    }
                }
                Ok(Reply::NullArray)
            }
            ("zrangestore", [to, from, min, max, options @ ..]) => {
                let found = range(&self.sorted(from)?, min, max, options)?;
                Ok(self.store(to, found.into_iter().collect()))
            }
            ("zunionstore" | "zinterstore" | "zdiffstore", [to, rest @ ..]) => {
                let result = self.combine_sorted(name.trim_end_matches("store"), rest)?;
                Ok(self.store(to, result))
            }
            _ => Err(None),
        }
    }

    pub(super) fn zadd(&mut self, key: &Bytes, rest: Words<'_>) -> Answer {
        let mut set = self.sorted(key)?;
        let known = ["nx", "xx", "gt", "lt", "ch", "incr"];
        let options = rest.iter().take_while(|w| known.iter().any(|k| is(w, k))).count();
        let (options, pairs) = rest.split_at(options);
        let has = |option: &str| options.iter().any(|w| is(w, option));
        let (mut added, mut changed, mut result) = (0, 0, Reply::Null);
        for pair in pairs.chunks(2) {
            let [given, member] = pair else { return Err(Some(SYNTAX)) };
            let old = set.get(member).copied();
            let new = Score(score(given)?.0 + if has("incr") { old.map_or(0.0, |s| s.0) } else { 0.0 });
            if new.0.is_nan() {
                return Err(Some(Reply::error("ERR resulting score is not a number (NaN)")));
            }
            let wanted = match old {
                None => !has("xx"),
                Some(old) => !has("nx") && (!has("gt") || new > old) && (!has("lt") || new < old),
            };
            if wanted {
                set.insert(member.clone(), new);
                added += usize::from(old.is_none());
                changed += usize::from(old != Some(new));
                result = new.into();
            }
        }
        self.change(key, Value::Sorted(set));
        Ok(match () {
            () if has("incr") => result,
            () if has("ch") => count(changed),
            () => count(added),
        })
    }

    /// Removes members from an end: one, or as many as the first of the words says.
    fn take_members(&mut self, key: &Bytes, highest: bool, most: Words<'_>) -> Result<Found, Option<Reply>> {
        let most = most.first().map_or(Ok(1), |n| integer(n))? as usize;
        let mut taken = in_order(&self.sorted(key)?, highest);
        taken.truncate(most);
        self.drop_members(key, |_| Ok(taken.clone()))?;
        Ok(taken)
    }

    /// Removes what `chosen` names and says how many those were.
    fn drop_members(&mut self, key: &Bytes, chosen: impl FnOnce(&Sorted) -> Result<Found, Option<Reply>>) -> Answer {
        let mut set = self.sorted(key)?;
        let gone = chosen(&set)?;
        set.retain(|m, _| !gone.iter().any(|(chosen, _)| chosen == m));
        self.change(key, Value::Sorted(set));
        Ok(count(gone.len()))
    }

    pub(super) fn store(&mut self, to: &Bytes, set: Sorted) -> Reply {
        let len = set.len();
        self.delete(to);
        self.change(to, Value::Sorted(set));
        count(len)
    }

    /// Union, intersection or difference of the sets that `a` counts and names, with what it says about their scores.
    fn combine_sorted(&mut self, how: &str, a: Words<'_>) -> Result<Sorted, Option<Reply>> {
        let (number, rest) = a.split_first().ok_or(Some(SYNTAX))?;
        let (keys, options) = rest.split_at_checked(integer(number)? as usize).ok_or(Some(SYNTAX))?;
        let after = |option: &str| after(options, option).unwrap_or_default();
        let weights = after("weights").iter().take(keys.len()).map(|w| score(w)).collect::<Result<Vec<_>, _>>()?;
        let aggregate = after("aggregate").first();
        let add = |x: f64, y: f64| match aggregate {
            Some(word) if is(word, "min") => x.min(y),
            Some(word) if is(word, "max") => x.max(y),
            // Opposite infinities.
            _ if (x + y).is_nan() => 0.0,
            _ => x + y,
        };
        let sets: Vec<Sorted> = keys.iter().map(|k| self.operand(k)).collect::<Result<_, _>>()?;
        let mut out = Sorted::new();
        for member in sets.iter().flat_map(BTreeMap::keys) {
            let weighed = |(i, set): (usize, &Sorted)| Some(set.get(member)?.0 * weights.get(i).map_or(1.0, |w| w.0));
            let scores: Vec<f64> = sets.iter().enumerate().filter_map(weighed).collect();
            let kept = match how {
                "zinter" => scores.len() == sets.len(),
                "zdiff" => scores.len() == 1 && sets[0].contains_key(member),
                _ => true,
            };
            if let Some(sum) = scores.into_iter().reduce(add).filter(|_| kept) {
                out.insert(member.clone(), Score(sum));
            }
        }
        Ok(out)
    }

    /// A sorted set, or a set whose members have the score 1.
    fn operand(&mut self, key: &Bytes) -> Result<Sorted, Option<Reply>> {
        match self.entry(key).map(|e| &e.value) {
            Some(Value::Set(set)) => Ok(set.iter().map(|m| (m.clone(), Score(1.0))).collect()),
            _ => self.sorted(key),
        }
    }
}
