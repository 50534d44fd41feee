//! Request texts with placeholders, which differ from one request to the next.

use crate::keys::Keys;
use std::io::Write as _;
use std::str::FromStr;

/// Consecutive numbers that share a `{group}`: the instances of one service.
const GROUP_SIZE: u64 = 10;

/// A text in which `{n}`, `{group}`, `{serial}`, `{value}` and `{line}` are replaced. All other braces are literal.
#[derive(Clone)]
pub struct Template(Vec<Piece>);

#[derive(Clone)]
enum Piece {
    Text(String),
    Number,
    Group,
    Serial,
    Value,
    Line,
}

const PLACEHOLDERS: [(&str, Piece); 5] = [
    ("{n}", Piece::Number),
    ("{group}", Piece::Group),
    ("{serial}", Piece::Serial),
    ("{value}", Piece::Value),
    ("{line}", Piece::Line),
];

/// What the placeholders of one request stand for.
#[derive(Clone, Copy, Default)]
pub struct Values<'a> {
    /// The number of the key.
    pub number: u64,
    /// Differs in every request, so that a write always changes something.
    pub serial: u64,
    /// The key's line of an input file.
    pub line: &'a str,
}

impl FromStr for Template {
    type Err = std::convert::Infallible;

    fn from_str(mut text: &str) -> Result<Template, Self::Err> {
        let mut pieces = Vec::new();
        loop {
            let found = PLACEHOLDERS.iter().filter_map(|(name, piece)| Some((text.find(name)?, name.len(), piece)));
            let Some((at, length, piece)) = found.min_by_key(|(at, ..)| *at) else { break };
            pieces.extend([Piece::Text(text[..at].to_owned()), piece.clone()]);
            text = &text[at + length..];
        }
        pieces.push(Piece::Text(text.to_owned()));
        Ok(Template(pieces))
    }
}

impl Template {
    /// Replaces the contents of `out` with the text for one request.
    pub fn render(&self, values: Values<'_>, keys: &mut Keys, out: &mut Vec<u8>) {
        let decimal = |out: &mut Vec<u8>, number: u64| write!(out, "{number}").expect("a Vec accepts every write");
        out.clear();
        for piece in &self.0 {
            match piece {
                Piece::Text(text) => out.extend_from_slice(text.as_bytes()),
                Piece::Number => decimal(out, values.number),
                Piece::Group => decimal(out, values.number / GROUP_SIZE),
                Piece::Serial => decimal(out, values.serial),
                Piece::Value => out.extend_from_slice(keys.value()),
                Piece::Line => out.extend_from_slice(values.line.as_bytes()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_replaced_inside_json() {
        let template: Template = r#"{"a":{"id":"{n}-{group}"},"b":{serial},"c":"{line}{n}"}"#.parse().unwrap();
        let mut out = b"earlier".to_vec();
        template.render(Values { number: 42, serial: 7, line: "x" }, &mut Keys::new(1, 0, 0), &mut out);
        assert_eq!(out, br#"{"a":{"id":"42-4"},"b":7,"c":"x42"}"#);
    }
}
