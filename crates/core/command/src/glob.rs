//! The patterns of KEYS, SCAN and others: `*`, `?`, `[abc]`, `[^a-z]` and `\` before a byte to take it literally. They work
//! on bytes, know no paths, and an unfinished class ends with the pattern, as in Redis.

/// Whether all of `text` matches `pattern`.
#[must_use]
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    run(pattern, text, |b| b)
}

/// Whether all of `text` matches `pattern` when ASCII letters of both are compared without case.
#[must_use]
pub fn matches_ignoring_case(pattern: &[u8], text: &[u8]) -> bool {
    run(pattern, text, |b| b.to_ascii_lowercase())
}

/// Bytes of the pattern that are looked at for each byte of both words, at most, before all ways to match are followed at once. Patterns
/// that people write need fewer.
const EFFORT_MAX: usize = 16;

/// Only the latest `*` is ever tried again. Where that takes too long, because much of the pattern fits at many places,
/// [`all_at_once`] decides.
fn run(pattern: &[u8], text: &[u8], fold: impl Fn(u8) -> u8) -> bool {
    let (mut p, mut t) = (0, 0);
    let mut retry: Option<(usize, usize)> = None;
    let mut effort = EFFORT_MAX * (pattern.len() + text.len());
    loop {
        if pattern.get(p) == Some(&b'*') {
            p += 1;
            retry = Some((p, t));
            continue;
        }
        let (matched, width) = match text.get(t) {
            Some(byte) => one(&pattern[p..], fold(*byte), &fold),
            None => return p == pattern.len(),
        };
        let Some(left) = effort.checked_sub(width) else { return all_at_once(pattern, text, &fold) };
        effort = left;
        if matched {
            p += width;
            t += 1;
        } else if let Some((star, from)) = retry {
            p = star;
            t = from + 1;
            retry = Some((star, t));
        } else {
            return false;
        }
    }
}

/// The same in one pass over the text, with a bit for each place in the pattern that may be reached (Baeza-Yates and Gonnet, "A new
/// approach to text searching"): the work is a 64th of the product of the two lengths.
fn all_at_once(pattern: &[u8], text: &[u8], fold: &impl Fn(u8) -> u8) -> bool {
    let set = |bits: &mut [u64], i: usize| bits[i / 64] |= 1 << (i % 64);
    // Where each element other than `*` begins, and before which of them there is a `*`.
    let (mut elements, mut starred) = (Vec::new(), Vec::new());
    let mut p = 0;
    while p < pattern.len() {
        if pattern[p] == b'*' {
            starred.push(elements.len());
            p += 1;
        } else {
            elements.push(p);
            p += one(&pattern[p..], 0, fold).1;
        }
    }
    let words = elements.len() / 64 + 1;
    let mut stars = vec![0; words];
    starred.into_iter().for_each(|i| set(&mut stars, i));
    // Bit i: the first i elements match the text so far. For each byte, which of them may be the last of these.
    let mut reached = vec![0; words];
    reached[0] = 1;
    let mut ends: Vec<Vec<u64>> = vec![Vec::new(); 256];
    for byte in text.iter().map(|byte| fold(*byte)) {
        let ends = &mut ends[usize::from(byte)];
        if ends.is_empty() {
            ends.resize(words, 0);
            let fits = |(_, at): &(usize, &usize)| one(&pattern[**at..], byte, fold).0;
            elements.iter().enumerate().filter(fits).for_each(|(i, _)| set(ends, i + 1));
        }
        let (mut carry, mut any) = (0, 0);
        for ((reached, ends), star) in reached.iter_mut().zip(ends).zip(&stars) {
            let before = *reached;
            *reached = (((before << 1) | carry) & *ends) | (before & star);
            carry = before >> 63;
            any |= *reached;
        }
        if any == 0 {
            return false;
        }
    }
    (reached[elements.len() / 64] >> (elements.len() % 64)) & 1 == 1
}

/// Whether the pattern's first element matches `byte`, and its length.
fn one(pattern: &[u8], byte: u8, fold: &impl Fn(u8) -> u8) -> (bool, usize) {
    match pattern {
        [] => (false, 0),
        [b'?', ..] => (true, 1),
        [b'[', class @ ..] => {
            let (matched, width) = class_match(class, byte, fold);
            (matched, width + 1)
        }
        [b'\\', literal, ..] => (fold(*literal) == byte, 2),
        [literal, ..] => (fold(*literal) == byte, 1),
    }
}

/// Whether `byte` is in the class that follows a `[`, and the length of the class with its `]`.
fn class_match(class: &[u8], byte: u8, fold: &impl Fn(u8) -> u8) -> (bool, usize) {
    let negated = class.first() == Some(&b'^');
    let mut at = usize::from(negated);
    let mut found = false;
    loop {
        match &class[at..] {
            [] => break,
            [b'\\', literal, ..] => {
                found |= fold(*literal) == byte;
                at += 2;
            }
            [b']', ..] => {
                at += 1;
                break;
            }
            [low, b'-', high, ..] => {
                let (low, high) = (fold(*low), fold(*high));
                found |= (low.min(high)..=low.max(high)).contains(&byte);
                at += 3;
            }
            [literal, ..] => {
                found |= fold(*literal) == byte;
                at += 1;
            }
        }
    }
    (found != negated, at)
}

#[cfg(test)]
mod tests {
    use super::{all_at_once, matches, matches_ignoring_case};
    use crate::{MAX_PATTERN_BYTES, SHORT_NAME_BYTES};
    use std::time::{Duration, Instant};

    #[test]
    fn patterns() {
        let check = |pattern: &str, yes: &[&str], no: &[&str]| {
            for text in yes {
                assert!(matches(pattern.as_bytes(), text.as_bytes()), "{pattern} should match {text}");
            }
            for text in no {
                assert!(!matches(pattern.as_bytes(), text.as_bytes()), "{pattern} should not match {text}");
            }
        };
        check("*", &["", "a", "anything"], &[]);
        check("h?llo", &["hello", "hallo"], &["hllo", "heello"]);
        check("h*llo", &["hllo", "heeeello"], &["hll"]);
        check("h[ae]llo", &["hello", "hallo"], &["hillo"]);
        check("h[^e]llo", &["hallo"], &["hello"]);
        check("h[c-a]llo", &["hbllo"], &["hdllo"]);
        check("a\\*b", &["a*b"], &["axb"]);
        check("[\\]]", &["]"], &["\\"]);
        check("a*b*c", &["abc", "aXXbYYc", "abbc"], &["ab", "acb"]);
        check("a[bc", &["ab", "ac"], &["a[bc", "a"]);
        check("a\\", &["a\\"], &["a"]);
        check("", &[""], &["a"]);
        check("*a*a*a*a*a*a*a*b", &[], &["aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"]);
        check("*[a-c]?\\\\x*", &["bb\\x", "zzabb\\xyz"], &["b\\x", "bbx"]);
        assert!(matches_ignoring_case(b"CLIENT|*", b"client|id"));
        assert!(matches_ignoring_case(b"[A-C]x", b"bX"));
    }

    /// Patterns and texts of few different bytes, so that many match, and match at many places.
    #[test]
    fn both_ways_to_match_agree() {
        let mut state = 1_u64;
        let mut word = |bytes: &[u8], length: u64| -> Vec<u8> {
            let mut below = |n: u64| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                (state >> 33) % n
            };
            (0..below(length)).map(|_| bytes[below(bytes.len() as u64) as usize]).collect()
        };
        let mut matched = 0;
        for round in 0..20_000 {
            let long = if round % 100 == 0 { 200 } else { 10 };
            let (pattern, text) = (word(b"aaab**?[]^-\\", long), word(b"aaab]", long));
            let expected = matches(&pattern, &text);
            matched += u32::from(expected);
            let shown = (String::from_utf8_lossy(&pattern), String::from_utf8_lossy(&text));
            assert_eq!(all_at_once(&pattern, &text, &|b| b), expected, "{shown:?}");
        }
        assert!(matched > 1_000, "{matched} matched");
    }

    /// Milliseconds when optimized. Comparing at every place takes a hundred times as long.
    #[test]
    fn the_longest_patterns_that_almost_match_are_compared_quickly() {
        let text = vec![b'a'; SHORT_NAME_BYTES];
        let patterns =
            [format!("*{}b", "a".repeat(MAX_PATTERN_BYTES - 2)), format!("*[{}]", "b".repeat(MAX_PATTERN_BYTES - 3))];
        for pattern in patterns {
            // The machine may stand still once.
            let is_quick = (0..3).any(|_| {
                let begun = Instant::now();
                assert!(!matches(pattern.as_bytes(), &text));
                begun.elapsed() < Duration::from_secs(5)
            });
            assert!(is_quick, "{}…", &pattern[..8]);
        }
    }
}
