//! Points in time as people write them, for every flag that takes one.

use super::calendar;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{Span, Timestamp, ZonedDateTime};
use server::config::{QuantityError, parse_duration};
use std::time::Duration;

const HINT: &str = "write a time such as \"10m ago\", 14:05, \"2026-03-01 14:05\", \"2026-03-01 14:05 Europe/Berlin\", \
                    2026-03-01T14:05:00Z, or seconds since 1970";
/// Shorter numbers are more likely a date, or a duration without its unit.
const UNIX_SECONDS_DIGITS: std::ops::RangeInclusive<usize> = 9..=10;
const UNIX_MILLISECONDS_DIGITS: usize = 13;

/// What to do with a local time that the clocks skip or repeat.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ambiguity {
    Guess,
    Refuse,
}

/// A time in milliseconds since 1970, for filters. Of a local time that occurs twice it takes the first.
pub fn time(text: &str) -> Result<u64, String> {
    parse(text, &ZonedDateTime::now(), Ambiguity::Guess).map(milliseconds)
}

/// The same, but a local time that occurs twice or never is an error.
pub fn exact_time(text: &str) -> Result<u64, String> {
    parse(text, &ZonedDateTime::now(), Ambiguity::Refuse).map(milliseconds)
}

/// How long ago a time was.
pub fn lookback(text: &str) -> Result<Duration, String> {
    parse_duration(text).or_else(|_| {
        let now = ZonedDateTime::now();
        let elapsed = now.timestamp().duration_since(parse(text, &now, Ambiguity::Guess)?);
        elapsed.try_into().map_err(|_| "it is in the future".to_owned())
    })
}

/// Refuses a range of `--since` and `--until` that is empty, and warns of one that has not begun.
pub fn check_time_range(since_ms: Option<u64>, until_ms: Option<u64>) -> Result<(), String> {
    if since_ms.zip(until_ms).is_some_and(|(since, until)| since >= until) {
        return Err("--since must be earlier than --until".to_owned());
    }
    let since = since_ms.and_then(|ms| Timestamp::from_millisecond(ms.try_into().ok()?).ok());
    // Only a warning, because this machine's clock may be behind the cluster's.
    if let Some(since) = since.filter(|since| *since > Timestamp::now()) {
        eprintln!("polder: warning: --since is in the future: {since}");
    }
    Ok(())
}

fn milliseconds(time: Timestamp) -> u64 {
    u64::try_from(time.as_millisecond()).unwrap_or(0)
}

/// A time without a zone is in that of `now`, and a duration counts back from it.
fn parse(text: &str, now: &ZonedDateTime, ambiguity: Ambiguity) -> Result<Timestamp, String> {
    let text = text.trim_start_matches('\u{feff}').split_whitespace().collect::<Vec<_>>().join(" ");
    if let Some(time) = unix_time(&text).or_else(|| text.parse().ok()).or(relative(&text, now)?) {
        return Ok(time);
    }
    let text = calendar::normalize(&text, now.year())?;
    let (local, zone) = split_zone(&text);
    let named = zone.map(|name| (name, zone_named(name)));
    let now = match &named {
        Some((_, Some(zone))) => now.with_time_zone(zone.clone()),
        _ => now.clone(),
    };
    if let Some(time) = relative(local, &now)?.filter(|_| matches!(named, Some((_, Some(_))))) {
        return Ok(time);
    }
    let local = local_time(local, now.date()).ok_or_else(|| why_invalid(local))?;
    let ambiguous = now.time_zone().to_ambiguous_zoned_datetime(local);
    if let Some((name, None)) = named {
        // An abbreviation means different things in different places, so only the local zone's own are accepted.
        let readings = [ambiguous.clone().earlier(), ambiguous.later()].into_iter().flatten();
        let mut meant = readings
            .filter(|time| time.datetime() == local && time.strftime("%Z").to_string().eq_ignore_ascii_case(name));
        let unknown = || {
            format!(
                "the time zone {name:?} is not known here; write UTC, an offset such as +01:00, or a name such as Europe/Berlin"
            )
        };
        return meant.next().map(|time| time.timestamp()).ok_or_else(unknown);
    }
    match (ambiguous.offset(), ambiguity) {
        (AmbiguousOffset::Fold { before, after }, Ambiguity::Refuse) => Err(format!(
            "{local} occurs twice in that zone, because the clocks go back; add {before} for the first or {after} for the second"
        )),
        (AmbiguousOffset::Gap { .. }, Ambiguity::Refuse) => {
            Err(format!("{local} does not exist in that zone, because the clocks go forward; write the time in UTC"))
        }
        _ => ambiguous.compatible().map(|time| time.timestamp()).map_err(|_| HINT.to_owned()),
    }
}

/// Seconds since 1970 with an optional fraction, or milliseconds.
fn unix_time(text: &str) -> Option<Timestamp> {
    let number = text.strip_prefix('@').unwrap_or(text);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()).then_some(())?;
    let digits = match whole.len() {
        UNIX_MILLISECONDS_DIGITS => whole.to_owned(),
        digits if UNIX_SECONDS_DIGITS.contains(&digits) => format!("{whole}{fraction:0<3.3}"),
        _ => return None,
    };
    Timestamp::from_millisecond(digits.parse().ok()?).ok()
}

/// `now`, or a duration before it: `1h`, `-1h`, `1h ago` or `now-1h`. Whole days, months and years follow the calendar.
fn relative(text: &str, now: &ZonedDateTime) -> Result<Option<Timestamp>, String> {
    let text = match text.split_at_checked(3).filter(|(word, _)| word.eq_ignore_ascii_case("now")) {
        Some((_, "")) => return Ok(Some(now.timestamp())),
        Some((_, rest)) if rest.trim_start().starts_with('-') => rest,
        // A span can be written like a time of day.
        _ if is_time_of_day(text) => return Ok(None),
        _ => text,
    };
    let text = text.trim_start_matches(['-', '+', ' ']);
    let time = match (parse_duration(text.trim_end_matches(" ago")), text.to_lowercase().parse::<Span>()) {
        (Err(why @ QuantityError::MinutesOrMonths), _) => return Err(format!("it {why}")),
        (_, Ok(span)) => now.checked_sub(span.abs()),
        (Ok(duration), _) => now.checked_sub(duration),
        _ => return Ok(None),
    };
    Ok(time.ok().map(|time| time.timestamp()))
}

fn is_time_of_day(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit() || byte == b':' || byte == b'.')
}

/// Separates a zone at the end: in brackets, as the last word, as an offset behind the time, or as a suffix `Z` or `UTC`.
fn split_zone(text: &str) -> (&str, Option<&str>) {
    if let Some((local, zone)) = text.strip_suffix(']').and_then(|text| text.rsplit_once('[')) {
        return (local.trim_end(), Some(zone));
    }
    let last_word = text.rsplit_once(' ').filter(|(_, word)| !word.starts_with(|c: char| c.is_ascii_digit()));
    if let Some((local, zone)) = last_word {
        return (local, Some(zone));
    }
    let is_zone = |c: char| matches!(c, '+' | '-' | 'Z' | 'z' | 'U' | 'u');
    let attached = text.find(':').and_then(|colon| text[colon..].find(is_zone).map(|at| colon + at));
    let suffix = || text.to_ascii_lowercase().strip_suffix("utc").map(str::len);
    attached.or_else(suffix).map_or((text, None), |at| (&text[..at], Some(&text[at..])))
}

fn zone_named(name: &str) -> Option<TimeZone> {
    let upper = name.to_ascii_uppercase();
    match upper.strip_prefix("UTC").or(upper.strip_prefix("GMT")).unwrap_or(&upper) {
        "" | "Z" => Some(TimeZone::UTC),
        offset if offset.starts_with(['+', '-']) => fixed_offset(offset).map(TimeZone::fixed),
        _ => TimeZone::get(name).ok().filter(|_| name.contains('/')),
    }
}

/// `+1`, `+01`, `+0530` or `+05:30`.
fn fixed_offset(text: &str) -> Option<Offset> {
    let (sign, digits) = text.split_at(1);
    let joined = || digits.split_at_checked(2).filter(|_| digits.len() == 4).unwrap_or((digits, "0"));
    let (hours, minutes) = digits.split_once(':').unwrap_or_else(joined);
    let (hours, minutes) = (hours.parse::<u8>().ok()?, minutes.parse::<u8>().ok().filter(|minutes| *minutes < 60)?);
    let seconds = i32::from(hours) * 3_600 + i32::from(minutes) * 60;
    Offset::from_seconds(if sign == "-" { -seconds } else { seconds }).ok()
}

/// A day, a time of day, or both. A day alone means its beginning.
fn local_time(text: &str, today: Date) -> Option<DateTime> {
    let day = |text: &str| match text.to_lowercase().as_str() {
        "today" => Some(today),
        "yesterday" => today.yesterday().ok(),
        _ => text.parse().ok(),
    };
    let both = || text.split_once(' ').and_then(|(first, second)| Some(day(first)?.to_datetime(time_of_day(second)?)));
    (text.parse().ok())
        .or_else(both)
        .or_else(|| time_of_day(text).map(|time| today.to_datetime(time)))
        .or_else(|| day(text).map(DateTime::from))
}

fn time_of_day(text: &str) -> Option<Time> {
    ["%H:%M", "%H:%M:%S%.f"].into_iter().find_map(|format| Time::strptime(format, text).ok())
}

fn why_invalid(local: &str) -> String {
    match local.split([' ', 'T']).find(|word| word.contains(':') && is_time_of_day(word) && time_of_day(word).is_none())
    {
        Some(word) => format!("{word} is not a time of day; write a time from 00:00 to 23:59:59"),
        None => HINT.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_write_them() {
        let now: ZonedDateTime = "2026-03-10T12:00:00+02:00[+02:00]".parse().unwrap();
        for (text, meant) in [
            ("2h", "2026-03-10T08:00:00Z"),
            ("-90m", "2026-03-10T08:30:00Z"),
            (" 10m  ago\r\n", "2026-03-10T09:50:00Z"),
            ("3 days ago", "2026-03-07T10:00:00Z"),
            ("now-1h", "2026-03-10T09:00:00Z"),
            ("Now - 1.5d", "2026-03-08T22:00:00Z"),
            ("6 months", "2025-09-10T10:00:00Z"),
            ("PT1M", "2026-03-10T09:59:00Z"),
            ("2:05 PM", "2026-03-10T12:05:00Z"),
            ("12:05\u{202f}a.m. UTC", "2026-03-10T00:05:00Z"),
            ("yesterday 12pm", "2026-03-09T10:00:00Z"),
            ("2026/12/28 14:05", "2026-12-28T12:05:00Z"),
            ("Mon Dec 28 14:05:09 UTC 2026", "2026-12-28T14:05:09Z"),
            ("Tue Dec  1 02:05:09 PM -03 2026", "2026-12-01T17:05:09Z"),
            ("Mon, 28 Dec 2026 14:05:09 +0100", "2026-12-28T13:05:09Z"),
            ("December 1, 2026 at 2 PM", "2026-12-01T12:00:00Z"),
            ("28.12.2026", "2026-12-27T22:00:00Z"),
            ("12/30/2026, 2:05:09 PM", "2026-12-30T12:05:09Z"),
            ("3/3/2026", "2026-03-02T22:00:00Z"),
            ("Mar 9, 14:05:09", "2026-03-09T12:05:09Z"),
            ("Dec 1 2026", "2026-11-30T22:00:00Z"),
            ("Yesterday", "2026-03-08T22:00:00Z"),
            ("yesterday 14:05", "2026-03-09T12:05:00Z"),
            ("today UTC", "2026-03-10T00:00:00Z"),
            ("9:30", "2026-03-10T07:30:00Z"),
            ("09:30:15", "2026-03-10T07:30:15Z"),
            ("09:30Z", "2026-03-10T09:30:00Z"),
            ("2026-01-31", "2026-01-30T22:00:00Z"),
            ("2026-01-31 14:30", "2026-01-31T12:30:00Z"),
            ("2026-01-31 4:30:01.5", "2026-01-31T02:30:01.5Z"),
            ("2026-01-31 14:30 UTC", "2026-01-31T14:30:00Z"),
            ("2026-01-31 14:30utc", "2026-01-31T14:30:00Z"),
            ("2026-01-31 14:30 +0530", "2026-01-31T09:00:00Z"),
            ("2026-01-31 14:30 UTC-5", "2026-01-31T19:30:00Z"),
            ("2026-01-31T14:30:00.000Z", "2026-01-31T14:30:00Z"),
            ("2026-01-31T14:30-05:00", "2026-01-31T19:30:00Z"),
            ("2026-01-31T14:30[+01:00]", "2026-01-31T13:30:00Z"),
            ("1772373900", "2026-03-01T14:05:00Z"),
            ("@1772373900.25", "2026-03-01T14:05:00.25Z"),
            ("1772373900250", "2026-03-01T14:05:00.25Z"),
        ] {
            assert_eq!(parse(text, &now, Ambiguity::Refuse), Ok(meant.parse().unwrap()), "{text}");
        }
        for text in
            ["", "5", "31.13.2026", "2026-02-30", "14:05 PST", "14:05 Mars/Olympus", "14:05 +é1", "5 ago", "25:00"]
        {
            assert!(parse(text, &now, Ambiguity::Guess).is_err(), "{text}");
        }
    }

    #[test]
    fn ambiguous_and_contradictory_times_name_their_cause() {
        for (text, cause) in [
            ("1M", "ambiguous unit"),
            ("now-1M", "ambiguous unit"),
            ("1M ago UTC", "ambiguous unit"),
            ("01/02/2026 14:05", "order of day and month"),
            ("Tue Dec 28 2026", "is a Monday"),
            ("01.02.2026", "2026-02-01 or 2026-01-02"),
            ("Dec 28 23", "day and year"),
            ("28.12.26", "four digits"),
            ("13:05 PM", "from 1 to 12"),
            ("0am", "from 1 to 12"),
            ("25:00", "not a time of day"),
            ("2026-02-30", "February 2026 has no day 30"),
            ("2026-02-30T10:00:00Z", "no day 30"),
            ("2026-13-01", "no month 13"),
            ("Feb 30 2026", "no day 30"),
            ("now+1h", "write a time"),
        ] {
            assert!(time(text).is_err_and(|why| why.contains(cause)), "{text}: {:?}", time(text));
        }
    }

    #[test]
    fn a_time_that_the_clocks_repeat_or_skip_needs_its_offset() {
        let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let now = Timestamp::UNIX_EPOCH.to_zoned_datetime(berlin);
        let exact = |text| parse(text, &now, Ambiguity::Refuse).map(|time| time.to_string());
        assert!(exact("2026-10-25 02:30").unwrap_err().contains("add +02 for the first or +01 for the second"));
        assert!(exact("2026-03-29 02:30").unwrap_err().contains("does not exist"));
        assert_eq!(exact("2026-10-25 02:30 +01").unwrap(), "2026-10-25T01:30:00Z");
        assert_eq!(exact("2026-10-25 02:30 CEST").unwrap(), "2026-10-25T00:30:00Z");
        assert_eq!(parse("2026-10-25 02:30", &now, Ambiguity::Guess).unwrap().to_string(), "2026-10-25T00:30:00Z");
    }
}
