//! Escaping of user-supplied text for metrics labels, logs, terminals and line-based replies.
//!
//! | function | for | result |
//! |---|---|---|
//! | [`escape`] | one name, as bytes | one line of text; different names give different texts |
//! | [`escape_lines`] | finished output, whose names may be escaped already | the same lines, safe for a terminal |
//! | [`escape_json`] | a JSON document | the same value, safe for a terminal |
//!
//! All three escape the same characters ([`is_unprintable`]). The first two write each of their bytes as `\xNN`, which `redis-cli`
//! accepts within double quotes.

use std::fmt::{self, Display, Write as _};

/// Whether a terminal or a parser would act on `c` instead of showing it, or would show nothing.
///
/// The zero-width joiner and non-joiner are not included: Persian, Indic scripts and emoji need them.
#[must_use]
pub fn is_unprintable(c: char) -> bool {
    let is_bidi_control =
        matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{206f}');
    let is_line_separator = matches!(c, '\u{2028}' | '\u{2029}');
    let is_invisible = matches!(
        c,
        '\u{ad}' | '\u{200b}' | '\u{2060}'..='\u{2064}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}'
    );
    c.is_control() || is_bidi_control || is_line_separator || is_invisible
}

/// Displays `name` with unprintable characters and invalid UTF-8 written as `\xNN`.
///
/// The mapping is injective: replacing each `\xNN` by its byte restores the name. A backslash is therefore escaped where it would
/// read as the start of an escape, and only there, so `App\Jobs` stays as it is.
///
/// ```
/// assert_eq!(stdx::escape(b"caf\xc3\xa9\x1b\xff").to_string(), r"café\x1b\xff");
/// ```
pub fn escape(name: &(impl AsRef<[u8]> + ?Sized)) -> Escaped<'_> {
    Escaped { name: name.as_ref(), separators: &[] }
}

/// A name that is escaped when it is displayed; see [`escape`].
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Escaped<'a> {
    name: &'a [u8],
    separators: &'a [char],
}

impl<'a> Escaped<'a> {
    /// Also escapes the characters that end a field in the surrounding format.
    pub fn with_separators(self, separators: &'a [char]) -> Escaped<'a> {
        Escaped { separators, ..self }
    }
}

impl Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for chunk in self.name.utf8_chunks() {
            let text = chunk.valid();
            for (at, c) in text.char_indices() {
                if is_unprintable(c) || self.separators.contains(&c) || starts_with_escape(&text[at..]) {
                    Hex(c.encode_utf8(&mut [0; 4]).as_bytes()).fmt(f)?;
                } else {
                    f.write_char(c)?;
                }
            }
            Hex(chunk.invalid()).fmt(f)?;
        }
        Ok(())
    }
}

fn starts_with_escape(text: &str) -> bool {
    matches!(text.as_bytes(), [b'\\', b'x', high, low, ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit())
}

struct Hex<'a>(&'a [u8]);

impl Display for Hex<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "\\x{byte:02x}"))
    }
}

/// The first `chars` characters of a name, for callers that bound what they show; each invalid byte counts as one.
#[must_use]
pub fn prefix(name: &[u8], chars: usize) -> &[u8] {
    let widths = name
        .utf8_chunks()
        .flat_map(|chunk| chunk.valid().chars().map(char::len_utf8).chain(chunk.invalid().iter().map(|_| 1)));
    &name[..widths.take(chars).sum()]
}

/// Escapes the unprintable characters of finished output, except for line feeds and tabs. Existing escapes stay as they are.
#[must_use]
pub fn escape_lines(text: &str) -> String {
    replace_unprintable(text, &['\n', '\t'], |c| Hex(c.encode_utf8(&mut [0; 4]).as_bytes()).to_string())
}

/// Writes the unprintable characters that JSON allows within strings as `\uNNNN`.
#[must_use]
pub fn escape_json(json: &str) -> String {
    // Valid JSON has these three only between its tokens.
    replace_unprintable(json, &['\n', '\r', '\t'], |c| {
        c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")).collect()
    })
}

fn replace_unprintable(text: &str, kept: &[char], replacement: impl Fn(char) -> String) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if is_unprintable(c) && !kept.contains(&c) {
            out.push_str(&replacement(c));
        } else {
            out.push(c);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    fn check(name: impl AsRef<[u8]>, expected: &str) {
        assert_eq!(escape(&name).to_string(), expected);
    }

    fn unescape(mut text: &str) -> Vec<u8> {
        let mut name = Vec::new();
        while let Some((before, after)) = text.split_once("\\x") {
            name.extend_from_slice(before.as_bytes());
            let digits = after.get(..2).filter(|digits| digits.bytes().all(|b| b.is_ascii_hexdigit()));
            match digits {
                Some(digits) => name.push(u8::from_str_radix(digits, 16).unwrap()),
                None => name.extend_from_slice(b"\\x"),
            }
            text = &after[digits.map_or(0, str::len)..];
        }
        name.extend_from_slice(text.as_bytes());
        name
    }

    #[test]
    fn ordinary_names_stay_as_they_are() {
        for name in
            ["", "jobs:{eu} 1", "Zürich", "東京", "می\u{200c}خواهم", "👩\u{200d}💻", r"App\Jobs\xml", "\u{fffd}"]
        {
            check(name, name);
        }
    }

    #[test]
    fn controls_and_invalid_bytes_are_escaped() {
        check("\x1b[2J\r\n\0\x7f", r"\x1b[2J\x0d\x0a\x00\x7f");
        check("a\u{9b}b\u{202e}c\u{2028}", r"a\xc2\x9bb\xe2\x80\xaec\xe2\x80\xa8");
        check(b"\xff\xfe\xe2\x80", r"\xff\xfe\xe2\x80");
        check(r"\xff", r"\x5cxff");
        assert_eq!(escape("a:b c").with_separators(&[':']).to_string(), r"a\x3ab c");
    }

    #[test]
    fn every_name_can_be_restored_from_its_printable_form() {
        // Bytes that combine into escapes, C1 controls, a bidi override and broken sequences.
        const BYTES: &[u8] = b"\\\\xx1b5cF\x1b\n\xc2\x9b\xe2\x80\xae\xff";
        let mut rng = Rng::new(1);
        for _ in 0..50_000 {
            let name: Vec<u8> = (0..rng.next_u64() % 9).map(|_| BYTES[rng.next_u64() as usize % BYTES.len()]).collect();
            let text = escape(&name).to_string();
            assert!(!text.contains(is_unprintable), "{text:?}");
            assert_eq!(unescape(&text), name, "{text}");
            assert_eq!(escape_lines(&text), text);
        }
    }

    #[test]
    fn finished_output_keeps_its_layout() {
        assert_eq!(escape_lines("a\tb\x1b\r\nc\u{202e}\n"), "a\tb\\x1b\\x0d\nc\\xe2\\x80\\xae\n");
        assert_eq!(escape_json("[\"é\u{9b}\u{e0041}\"]\r\n"), "[\"é\\u009b\\udb40\\udc41\"]\r\n");
    }
}
