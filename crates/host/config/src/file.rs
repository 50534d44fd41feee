//! The configuration file as text: its encodings, and help with its syntax errors.

use std::io::Read;
use std::path::Path;

/// A larger file is not a configuration.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Why a file has no text.
pub(super) struct Unreadable {
    /// Counted from 1.
    pub line: usize,
    pub what: String,
    pub remedy: &'static str,
}

/// The text of a small file that a person wrote, read as a configuration file is.
///
/// # Errors
/// The end of a sentence that begins with the path.
pub fn read_text(path: &Path) -> Result<String, String> {
    read(path).map_err(|unreadable| unreadable.what)
}

/// The text of a file in UTF-8 or UTF-16, without a byte-order mark and with `\n` for every kind of line end.
pub(super) fn read(path: &Path) -> Result<String, Unreadable> {
    let mut bytes = Vec::new();
    if let Err(error) = std::fs::File::open(path).and_then(|f| f.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)) {
        let remedy = "check the path, or write a file with `polder config print-default`";
        return Err(Unreadable { line: 1, what: format!("cannot be read: {error}"), remedy });
    }
    if bytes.len() as u64 > FILE_BYTES_MAX {
        let remedy = "give the path of a configuration file";
        return Err(Unreadable { line: 1, what: "is larger than 1 MiB".into(), remedy });
    }
    let text = decode(&bytes).map_err(|line| Unreadable {
        line,
        what: "is not text in UTF-8 or UTF-16".into(),
        remedy: "save the file as UTF-8",
    })?;
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
}

/// The error is the first line that cannot be decoded. Windows PowerShell writes UTF-16 for `>`. Without a byte-order
/// mark the first character gives UTF-16 away: it is ASCII in any TOML file, so one of its bytes is zero.
fn decode(bytes: &[u8]) -> Result<String, usize> {
    let mut text = String::new();
    let is_complete = match bytes {
        [0xFF, 0xFE, ..] | [1..=0xFF, 0, ..] => push_utf16(&mut text, bytes, u16::from_le_bytes),
        [0xFE, 0xFF, ..] | [0, 1..=0xFF, ..] => push_utf16(&mut text, bytes, u16::from_be_bytes),
        _ => {
            text.extend(bytes.utf8_chunks().next().map(|chunk| chunk.valid()));
            text.len() == bytes.len()
        }
    };
    let valid = text.split('\0').next().unwrap_or_default();
    if is_complete && valid.len() == text.len() { Ok(text) } else { Err(1 + valid.matches('\n').count()) }
}

/// Appends characters up to the first invalid one; returns whether all were valid.
fn push_utf16(text: &mut String, bytes: &[u8], unit: fn([u8; 2]) -> u16) -> bool {
    let (pairs, odd) = bytes.as_chunks();
    let mut characters = char::decode_utf16(pairs.iter().copied().map(unit));
    characters.try_for_each(|c| c.map(|c| text.push(c))).is_ok() && odd.is_empty()
}

/// What to do about a line that the TOML parser refused with `message`.
pub(super) fn syntax_remedy(message: &str, line: &str) -> String {
    let code = line.split('#').next().unwrap_or_default();
    if let Some(remedy) = code.chars().find_map(lookalike_remedy) {
        return remedy;
    }
    let code = code.trim();
    match code.split_once('=').map(|(key, value)| (key.trim(), value.trim().trim_matches('"'))) {
        _ if code.starts_with('[') => "write a table as [name], once".into(),
        _ if code.starts_with("```") => "remove this line: it is a Markdown code fence".into(),
        _ if code.starts_with(';') || code.starts_with("//") => "begin a comment with #".into(),
        Some((_, value)) if value.contains('\\') => "put text with backslashes in single quotes".into(),
        Some((key, value)) if message.contains("quoted") || !code.contains(['"', '\'', '[', '{']) => {
            let is_secret = key.ends_with("token") || key.ends_with("url") || value.contains('@');
            let value = if is_secret { "…" } else { value };
            format!("write text, durations, sizes and addresses in quotes: {key} = \"{value}\"")
        }
        _ => "write a line as key = value, and each key once".into(),
    }
}

/// Word processors, chats and web pages put in characters that look like TOML's and are not.
#[must_use]
pub fn lookalike_remedy(c: char) -> Option<String> {
    let code_point = format!("U+{:04X}", u32::from(c));
    match c {
        '“' | '”' | '„' | '‘' | '’' | '‚' | '«' | '»' => {
            Some(format!("replace typographic quotes such as {c} ({code_point}) with straight ones: \""))
        }
        '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' | '\u{ad}' | '\u{1a}' => {
            Some(format!("remove the invisible character {code_point}"))
        }
        c if c.is_whitespace() && !c.is_ascii() => {
            Some(format!("replace the special space {code_point} with an ordinary one"))
        }
        _ => None,
    }
}
