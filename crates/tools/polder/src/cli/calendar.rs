//! Dates with names or slashes, and 12-hour times. They are rewritten to the ISO order that `time` reads.

use api::Month;
use jiff::civil::Date;

const MONTHS: &str = "january february march april may june july august september october november december";
const WEEKDAYS: &str = "monday tuesday wednesday thursday friday saturday sunday";

/// A month and its year, in either order: `2026-12`, `12/2026`, `Dec 2026`.
pub fn month(text: &str) -> Result<Month, String> {
    let parts = text.split(|c: char| c.is_whitespace() || "-/.,".contains(c)).filter(|part| !part.is_empty());
    let (years, months): (Vec<_>, Vec<_>) = parts.partition(|part| is_year(part));
    let month = match (years.as_slice(), months.as_slice()) {
        ([year], [month]) => {
            let number = number_in(MONTHS, month).or_else(|| month.parse().ok());
            number.and_then(|number| format!("{year}-{number}").parse().ok())
        }
        _ => None,
    };
    month.ok_or_else(|| format!("{text:?} is not a month such as 2026-03 or \"Mar 2026\""))
}

/// Rewrites `Mon Dec 28 2:05 PM UTC 2026` as `2026-12-28 14:05 UTC`. Words that it does not know pass through.
pub fn normalize(text: &str, this_year: i16) -> Result<String, String> {
    let mut words: Vec<String> = Vec::new();
    for word in text.split(' ').map(|word| word.trim_end_matches(',')).filter(|word| *word != "at") {
        if let Some(last) = words.last_mut()
            && word.starts_with(char::is_alphabetic)
            && let Some(time) = from_12_hours(&format!("{last}{word}"))
        {
            *last = time?;
        } else {
            words.push(from_12_hours(word).unwrap_or_else(|| numeric_date(word))?);
        }
    }
    if let Some(month) = take(&mut words, |word| number_in(MONTHS, word)) {
        let date = named_date(&mut words, month, this_year)?;
        words.insert(0, date.to_string());
    }
    Ok(words.join(" "))
}

/// Takes the year, the day and the weekday out of `words`.
fn named_date(words: &mut Vec<String>, month: i8, this_year: i16) -> Result<Date, String> {
    let year = take(words, |word| word.parse().ok().filter(|_| is_year(word)));
    let day = take(words, |word| word.parse().ok().filter(|_| is_number(word)));
    // A further number could be a short year or an hour.
    let year = year.or((!words.iter().any(|word| is_number(word))).then_some(this_year));
    let (year, day) = year.zip(day).ok_or("a date needs its day and year, as in \"Dec 28 2026\"")?;
    let date = checked_date(year, month.into(), day)?;
    match take(words, |word| number_in(WEEKDAYS, word)) {
        Some(weekday) if weekday != date.weekday().to_monday_one_offset() => {
            Err(format!("{date} is a {}; correct the date or the weekday", date.strftime("%A")))
        }
        _ => Ok(date),
    }
}

fn checked_date(year: i16, month: i16, day: i16) -> Result<Date, String> {
    let date = |day: i16| Date::new(year, month.try_into().ok()?, day.try_into().ok()?).ok();
    let first = date(1).ok_or_else(|| format!("there is no month {month}"))?;
    date(day).ok_or_else(|| format!("{} has no day {day}", first.strftime("%B %Y")))
}

/// `2026/12/28` as `2026-12-28`. With the year last, the order of day and month depends on the country, so only one may fit.
fn numeric_date(word: &str) -> Result<String, String> {
    let (date, time) = word.split_at(word.find('T').unwrap_or(word.len()));
    let parts: Vec<_> = date.split(['/', '.', '-']).collect();
    let numbers: Option<Vec<i16>> = parts.iter().map(|part| part.parse().ok().filter(|_| is_number(part))).collect();
    let date = match numbers.unwrap_or_default()[..] {
        [year, month, day] if is_year(parts[0]) => checked_date(year, month, day)?,
        [_, _, _] if !is_year(parts[2]) => return Err("write the year with four digits, as in 2026-03-01".to_owned()),
        [a, b, year] if a == b || a.max(b) > 12 => checked_date(year, a.min(b), a.max(b))?,
        [a, b, year] => {
            let (day_first, month_first) = (checked_date(year, b, a)?, checked_date(year, a, b)?);
            return Err(format!(
                "the order of day and month in {date} is ambiguous; write {day_first} or {month_first}"
            ));
        }
        _ => return Ok(word.to_owned()),
    };
    Ok(format!("{date}{time}"))
}

/// `2:05pm` as `14:05`; `None` for a word of another form.
fn from_12_hours(word: &str) -> Option<Result<String, String>> {
    let word = word.to_ascii_lowercase().replace(".m.", "m");
    let (time, offset) = word.strip_suffix("am").zip(Some(0)).or(word.strip_suffix("pm").zip(Some(12)))?;
    let (hour, rest) = time.split_once(':').unwrap_or((time, "00"));
    Some(match hour.parse::<u8>().ok()? {
        hour @ 1..=12 => Ok(format!("{:02}:{rest}", hour % 12 + offset)),
        _ => Err("with AM or PM, the hour is from 1 to 12; write 1:05 PM or 13:05".to_owned()),
    })
}

/// The position, from 1, of the name that `word` spells or abbreviates.
fn number_in(names: &str, word: &str) -> Option<i8> {
    let word = word.to_ascii_lowercase();
    names.split(' ').zip(1..).find_map(|(name, number)| (word.len() >= 3 && name.starts_with(&word)).then_some(number))
}

/// Removes the first word that `read` accepts.
fn take<T>(words: &mut Vec<String>, read: impl Fn(&str) -> Option<T>) -> Option<T> {
    let (at, value) = words.iter().enumerate().find_map(|(at, word)| Some((at, read(word)?)))?;
    words.remove(at);
    Some(value)
}

fn is_number(word: &str) -> bool {
    !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_year(word: &str) -> bool {
    word.len() == 4 && is_number(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_month_needs_its_whole_year() {
        for text in ["2026-12", "Dec 2026", " december, 2026", "2026/12", "12/2026", "2026-Dec"] {
            assert_eq!(month(text).unwrap().to_string(), "2026-12", "{text}");
        }
        for text in ["", "Dec", "Dec 26", "12/11", "2026-13", "2026-12-01", "Ju 2026"] {
            assert!(month(text).is_err(), "{text}");
        }
    }
}
