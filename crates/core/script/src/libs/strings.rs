//! `string.find`, `match`, `gmatch` and `gsub` over [`pattern`](super::pattern). What calls back into the script is in
//! `sandbox.lua`; here is a single search, and a replacement by a template.

use super::arguments;
use super::pattern::{Capture, Failure, Match, Matcher};
use crate::failure::{Raised, raise};
use crate::limits::Meter;
use memchr::{memchr, memmem};
use mlua::{Error, Lua, LuaString, MultiValue, Result, Table, Value};
use std::sync::Arc;

/// What makes a pattern more than a text to look for.
const SPECIAL: &[u8] = b"^$*+?.([%-";

/// Puts `find` and `match` into `string`, and what `sandbox.lua` makes the others of into `rust`.
pub(crate) fn install(lua: &Lua, meter: &Arc<Meter>, rust: &Table) -> Result<()> {
    let string: Table = lua.globals().raw_get("string")?;
    let m = meter.clone();
    string.raw_set(
        "find",
        lua.create_function(move |lua, args: MultiValue| Search::new(lua, &args, "find")?.find(&m))?,
    )?;
    let m = meter.clone();
    string.raw_set(
        "match",
        lua.create_function(move |lua, args: MultiValue| {
            let search = Search::new(lua, &args, "match")?;
            match search.first(search.start()?, &m)? {
                Some(found) => search.captures(&found, true),
                None => Ok(MultiValue::from_iter([Value::Nil])),
            }
        })?,
    )?;
    let m = meter.clone();
    rust.raw_set("seek", lua.create_function(move |lua, args: MultiValue| Search::new(lua, &args, "gsub")?.seek(&m))?)?;
    let m = meter.clone();
    rust.raw_set(
        "replace",
        lua.create_function(move |lua, args: MultiValue| Search::new(lua, &args, "gsub")?.replace(&m))?,
    )
}

/// What `gsub` makes: a short template may stand for much, so each piece is looked at before it is written.
struct Output<'a> {
    lua: &'a Lua,
    meter: &'a Meter,
    bytes: Vec<u8>,
}

impl Output<'_> {
    fn push(&mut self, piece: &[u8]) -> Result<()> {
        self.meter.work(1, piece.len())?;
        if self.bytes.len() + piece.len() > super::OUTPUT_BYTES_MAX {
            return Err(raise(self.lua, "resulting string too large"));
        }
        self.bytes.extend_from_slice(piece);
        Ok(())
    }
}

struct Search<'a> {
    lua: &'a Lua,
    text: LuaString,
    pattern: LuaString,
    args: &'a MultiValue,
    function: &'a str,
}

impl<'a> Search<'a> {
    fn new(lua: &'a Lua, args: &'a MultiValue, function: &'a str) -> Result<Search<'a>> {
        let string = |at| arguments::text(lua, args, at, function);
        Ok(Search { lua, text: string(0)?, pattern: string(1)?, args, function })
    }

    /// Where the third argument says that the search begins; `None`: behind the text.
    fn from(&self) -> Result<Option<usize>> {
        let length = self.text.as_bytes().len();
        let given = arguments::optional_number(self.lua, self.args, 2, self.function)?.unwrap_or(1.0) as i64;
        let from = match given {
            1.. => usize::try_from(given - 1).unwrap_or(usize::MAX),
            0 => 0,
            _ => length.saturating_sub(usize::try_from(given.unsigned_abs()).unwrap_or(usize::MAX)),
        };
        Ok((from <= length).then_some(from))
    }

    /// As `from`, for `find` and `match`: Lua 5.1 takes the end of the text for a position behind it.
    fn start(&self) -> Result<usize> {
        Ok(self.from()?.unwrap_or(self.text.as_bytes().len()))
    }

    fn refuse(&self, failure: Failure) -> Error {
        match failure {
            Failure::Malformed(what) => raise(self.lua, what),
            Failure::Over => Raised::Over.into(),
        }
    }

    fn first(&self, from: usize, meter: &Meter) -> Result<Option<Match>> {
        let (text, pattern) = (self.text.as_bytes(), self.pattern.as_bytes());
        Matcher::new(&text, &pattern, meter).search(from).map_err(|failure| self.refuse(failure))
    }

    fn value(&self, capture: Capture) -> Result<Value> {
        match capture {
            Capture::Text(start, end) => self.lua.create_string(&self.text.as_bytes()[start..end]).map(Value::String),
            Capture::Open(at) | Capture::Position(at) => Ok(Value::Number((at + 1) as f64)),
        }
    }

    /// The values of a match's captures; with `whole`, the match itself when it has none.
    fn captures(&self, found: &Match, whole: bool) -> Result<MultiValue> {
        if whole && found.captures.is_empty() {
            return Ok(MultiValue::from_iter([self.value(Capture::Text(found.start, found.end))?]));
        }
        found.captures.iter().map(|capture| self.value(*capture)).collect()
    }

    fn find(&self, meter: &Meter) -> Result<MultiValue> {
        let nothing = || Ok(MultiValue::from_iter([Value::Nil]));
        let from = self.start()?;
        let plain = self.args.get(3).is_some_and(|v| !matches!(v, Value::Nil | Value::Boolean(false)));
        let found = if plain || !self.pattern.as_bytes().iter().any(|b| SPECIAL.contains(b)) {
            let (text, pattern) = (self.text.as_bytes(), self.pattern.as_bytes());
            let at = memmem::find(&text[from..], &pattern);
            // What lies behind a match was not read.
            meter.work(1, at.unwrap_or(text.len() - from) + pattern.len())?;
            at.map(|at| Match { start: from + at, end: from + at + pattern.len(), captures: Vec::new() })
        } else {
            self.first(from, meter)?
        };
        let Some(found) = found else { return nothing() };
        let mut values = self.captures(&found, false)?;
        values.push_front(Value::Number(found.end as f64));
        values.push_front(Value::Number((found.start + 1) as f64));
        Ok(values)
    }

    /// The match at or behind the place of the third argument: where it begins and ends, then its captures.
    fn seek(&self, meter: &Meter) -> Result<MultiValue> {
        let found = match self.from()? {
            Some(from) => self.first(from, meter)?,
            None => None,
        };
        let Some(found) = found else { return Ok(MultiValue::new()) };
        let mut values = self.captures(&found, true)?;
        values.push_front(Value::Number(found.end as f64));
        values.push_front(Value::Number((found.start + 1) as f64));
        Ok(values)
    }

    /// `gsub` by the template in the third argument, at most as often as the fourth says.
    fn replace(&self, meter: &Meter) -> Result<(LuaString, usize)> {
        let template = self.args.get(2).cloned().map(|t| self.lua.coerce_string(t)).transpose()?.flatten();
        let Some(template) = template else {
            return Err(raise(self.lua, "bad argument #3 to 'gsub' (string/function/table expected)"));
        };
        let most = arguments::optional_number(self.lua, self.args, 3, "gsub")?.map_or(usize::MAX, |n| n as usize);
        let (text, pattern, template) = (self.text.as_bytes(), self.pattern.as_bytes(), template.as_bytes());
        let mut matcher = Matcher::new(&text, &pattern, meter);
        let mut out = Output { lua: self.lua, meter, bytes: Vec::new() };
        let (mut at, mut count) = (0, 0);
        while count < most {
            let found = matcher.search(at).map_err(|failure| self.refuse(failure))?;
            let Some(found) = found else { break };
            count += 1;
            out.push(&text[at..found.start])?;
            self.fill(&mut out, &template, &found, &text)?;
            at = found.end;
            if found.end == found.start {
                // After an empty match the search goes on one further.
                out.push(text.get(at..=at).unwrap_or_default())?;
                at += 1;
            }
            if at > text.len() || pattern.first() == Some(&b'^') {
                break;
            }
        }
        out.push(text.get(at..).unwrap_or_default())?;
        Ok((self.lua.create_string(out.bytes)?, count))
    }

    fn fill(&self, out: &mut Output<'_>, template: &[u8], found: &Match, text: &[u8]) -> Result<()> {
        let mut rest = template;
        while let Some(mark) = memchr(b'%', rest) {
            out.push(&rest[..mark])?;
            match rest.get(mark + 1) {
                Some(digit @ b'0'..=b'9') => {
                    let at = usize::from(digit - b'0');
                    let capture = match (at, found.captures.get(at.wrapping_sub(1))) {
                        (0, _) => Capture::Text(found.start, found.end),
                        (1, None) if found.captures.is_empty() => Capture::Text(found.start, found.end),
                        (_, Some(capture)) => *capture,
                        (_, None) => return Err(raise(self.lua, "invalid capture index")),
                    };
                    match capture {
                        Capture::Text(start, end) => out.push(&text[start..end])?,
                        Capture::Open(at) | Capture::Position(at) => out.push((at + 1).to_string().as_bytes())?,
                    }
                }
                Some(other) => out.push(&[*other])?,
                None => out.push(&[0])?,
            }
            rest = rest.get(mark + 2..).unwrap_or_default();
        }
        out.push(rest)
    }
}
