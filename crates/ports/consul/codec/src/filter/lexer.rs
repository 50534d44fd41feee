//! Splits an expression into tokens.

use crate::error::quoted;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Token<'t> {
    /// A keyword, a number, or names joined by dots.
    Word(&'t str),
    /// A string in double quotes or backticks, without them.
    Text(String),
    Symbol(&'static str),
}

const SYMBOLS: [&str; 6] = ["==", "!=", "(", ")", "[", "]"];

pub fn tokens(text: &str) -> Result<Vec<Token<'_>>, String> {
    let (mut rest, mut tokens) = (text.trim_start(), Vec::new());
    while !rest.is_empty() {
        let (token, length) = first(rest)?;
        tokens.push(token);
        rest = rest[length..].trim_start();
    }
    Ok(tokens)
}

/// The token that a text begins with, and its length in bytes.
fn first(text: &str) -> Result<(Token<'_>, usize), String> {
    let unclosed = || format!("the string {} has no end, or an invalid escape", quoted(text));
    if let Some(symbol) = SYMBOLS.iter().find(|symbol| text.starts_with(**symbol)) {
        return Ok((Token::Symbol(symbol), symbol.len()));
    }
    if let Some(rest) = text.strip_prefix('`') {
        let (raw, _) = rest.split_once('`').ok_or_else(unclosed)?;
        return Ok((Token::Text(raw.to_owned()), raw.len() + 2));
    }
    if text.starts_with('"') {
        let mut strings = serde_json::Deserializer::from_str(text).into_iter::<String>();
        let string = strings.next().and_then(Result::ok).ok_or_else(unclosed)?;
        return Ok((Token::Text(string), strings.byte_offset()));
    }
    let is_in_word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-' | '/');
    match text.find(|c| !is_in_word(c)).unwrap_or(text.len()) {
        0 => Err(format!("unexpected character at {}", quoted(text))),
        length => Ok((Token::Word(&text[..length]), length)),
    }
}
