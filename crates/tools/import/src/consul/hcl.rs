//! Reads HCL in version 1, the syntax of Consul's configuration, into JSON. A block that is repeated becomes a list.
//!
//! Parsers of version 2 refuse its quoted keys and its commas between fields.

use serde_json::{Map, Value};

/// Nested blocks and lists.
const DEPTH_MAX: usize = 16;

/// The error names the line, and repeats nothing of the text, which may hold tokens.
pub fn parse(text: &str) -> Result<Map<String, Value>, String> {
    let mut parser = Parser { rest: text };
    let parsed = parser.fields(0).and_then(|fields| if parser.rest.is_empty() { Ok(fields) } else { Err("a name") });
    parsed.map_err(|expected| {
        let line = text[..text.len() - parser.rest.len()].matches('\n').count() + 1;
        format!("line {line}: expected {expected}")
    })
}

/// An error is what was expected.
type Parsed<T> = Result<T, &'static str>;

struct Parser<'t> {
    rest: &'t str,
}

impl<'t> Parser<'t> {
    fn skip_blanks(&mut self) {
        loop {
            self.rest = self.rest.trim_start();
            if self.rest.starts_with('#') || self.rest.starts_with("//") {
                self.rest = self.rest.split_once('\n').map_or("", |(_, rest)| rest);
            } else if let Some((_, rest)) = self.rest.strip_prefix("/*").and_then(|rest| rest.split_once("*/")) {
                self.rest = rest;
            } else {
                return;
            }
        }
    }

    fn eat(&mut self, symbol: char) -> bool {
        self.skip_blanks();
        self.rest.strip_prefix(symbol).map(|rest| self.rest = rest).is_some()
    }

    fn word(&mut self) -> &'t str {
        let is_in_word = |c: char| c.is_alphanumeric() || matches!(c, '_' | '-' | '.');
        let (word, rest) = self.rest.split_at(self.rest.find(|c| !is_in_word(c)).unwrap_or(self.rest.len()));
        self.rest = rest;
        word
    }

    /// Escapes are those of JSON. `${…}` is taken as it stands, with any quotes in it.
    fn string(&mut self) -> Parsed<String> {
        const EXPECTED: &str = "a string that ends on its line";
        let (mut json, mut braces) = (String::from('"'), 0_usize);
        let mut chars = self.rest[1..].chars();
        loop {
            match chars.next().ok_or(EXPECTED)? {
                '"' if braces == 0 => break,
                '\n' if braces == 0 => return Err(EXPECTED),
                '\\' if braces == 0 => json.extend(['\\', chars.next().ok_or(EXPECTED)?]),
                c @ ('"' | '\\' | '\t' | '\r' | '\n') => json.extend(c.escape_default()),
                c => {
                    braces += usize::from(c == '{' && (braces > 0 || json.ends_with('$')));
                    braces -= usize::from(c == '}' && braces > 0);
                    json.push(c);
                }
            }
        }
        let string = serde_json::from_str(&(json + "\"")).map_err(|_| "an escape such as \\\\ or \\n")?;
        self.rest = chars.as_str();
        Ok(string)
    }

    /// The lines between `<<END` and `END`. With `<<-END` they lose the indentation of `END`, if all have it.
    fn heredoc(&mut self) -> Parsed<String> {
        let (head, body) = self.rest.strip_prefix("<<").and_then(|rest| rest.split_once('\n')).ok_or("a heredoc")?;
        let marker = head.trim_start_matches('-').trim_end();
        let before = body.split_inclusive('\n').take_while(|line| line.trim() != marker);
        let (text, rest) = body.split_at(before.map(str::len).sum());
        let (indent, rest) = rest.split_once(marker).filter(|_| !marker.is_empty()).ok_or("a heredoc with an end")?;
        let is_indented = head.starts_with('-') && text.lines().all(|line| line.starts_with(indent));
        self.rest = rest;
        Ok(text.lines().flat_map(|line| [if is_indented { &line[indent.len()..] } else { line }, "\n"]).collect())
    }

    fn name(&mut self) -> Parsed<String> {
        if self.rest.starts_with('"') {
            return self.string();
        }
        Some(self.word().to_owned()).filter(|word| !word.is_empty()).ok_or("a name")
    }

    /// Up to a closing brace, or the end.
    fn fields(&mut self, depth: usize) -> Parsed<Map<String, Value>> {
        let mut fields = Map::new();
        loop {
            self.skip_blanks();
            if self.rest.is_empty() || self.rest.starts_with('}') {
                return Ok(fields);
            }
            let name = self.name()?;
            let value = if self.eat('=') { self.value(depth)? } else { self.block(depth)? };
            let items = |value| if let Value::Array(items) = value { items } else { vec![value] };
            let value = match fields.remove(&name) {
                Some(earlier) if value.is_object() || value.is_array() => {
                    items(earlier).into_iter().chain(items(value)).collect()
                }
                _ => value,
            };
            fields.insert(name, value);
            self.eat(',');
        }
    }

    /// `"label" { … }` is short for `{ label { … } }`.
    fn block(&mut self, depth: usize) -> Parsed<Value> {
        if depth > DEPTH_MAX {
            return Err("less nesting");
        }
        if !self.eat('{') {
            let label = self.name().map_err(|_| "`=` or `{`")?;
            return Ok(Value::Object(Map::from_iter([(label, self.block(depth + 1)?)])));
        }
        let fields = self.fields(depth + 1)?;
        if self.eat('}') { Ok(Value::Object(fields)) } else { Err("`}`") }
    }

    fn value(&mut self, depth: usize) -> Parsed<Value> {
        if depth > DEPTH_MAX {
            return Err("less nesting");
        }
        if self.eat('[') {
            let mut items = Vec::new();
            while !self.eat(']') {
                items.push(self.value(depth + 1)?);
                self.eat(',');
            }
            return Ok(Value::Array(items));
        }
        match self.rest.chars().next() {
            Some('<') => self.heredoc().map(Value::String),
            Some('{') => self.block(depth),
            Some('"') => self.string().map(Value::String),
            _ => serde_json::from_str(self.word())
                .map_err(|_| "a string in quotes, a number, true, false, a list or a block"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn blocks_lists_and_comments_become_json() {
        let text = "# a\nservice { name = \"a\\\"b\", port = 80 // b\n tags = [\"x\",] /* c */\n\
                    check { ttl = \"1s\" } check = { \"a b\" = true } tagged_addresses \"lan\" { port = 1 } }";
        let service = json!({
            "name": "a\"b", "port": 80, "tags": ["x"],
            "check": [{ "ttl": "1s" }, { "a b": true }], "tagged_addresses": { "lan": { "port": 1 } },
        });
        assert_eq!(parse(text).map(Value::Object), Ok(json!({ "service": service })));
    }

    #[test]
    fn heredocs_and_interpolations_are_text() {
        let text = "a = <<END\n one\nEND\nb = <<-END\n   two \"2\"\n  END\nc = \"${f(\"x\")}\\t\"\n".to_owned();
        let expected = json!({ "a": " one\n", "b": " two \"2\"\n", "c": "${f(\"x\")}\t" });
        for text in [text.replace('\n', "\r\n"), text] {
            assert_eq!(parse(&text).map(Value::Object), Ok(expected.clone()));
        }
        for text in ["a = <", "a = <<\n", "a = <<END\nb", "a = \"${\""] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_error_names_its_line() {
        assert_eq!(parse("a {\n b = 1\n"), Err("line 3: expected `}`".to_owned()));
        for text in
            ["}", "a = [", "a = b", "a = \"", "a", "/*", &format!("a = {}", "[".repeat(9999)), &"a ".repeat(9999)]
        {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
