//! `filter` expressions, in the language of go-bexpr as Consul 1.7 has it.
//!
//! ```text
//!   text ─▶ lexer ─▶ parser, checked against a Shape ─▶ Filter ─▶ accepts(entry)
//! ```
//!
//! A filter is applied to an entry's JSON, so it selects exactly what the client would see. Its length, depth, comparisons and
//! regular expressions are bounded, and matching takes linear time.

mod lexer;
mod parser;
pub mod shape;
#[cfg(test)]
mod tests;

use crate::Error;
use regex::Regex;
use serde::Serialize;
use serde_json::Value;
use shape::Shape;

/// A parsed expression.
pub struct Filter(Expression);

enum Expression {
    Any(Vec<Expression>),
    All(Vec<Expression>),
    Not(Box<Expression>),
    Comparison(Comparison),
}

struct Comparison {
    selector: Vec<String>,
    test: Test,
    is_negated: bool,
}

enum Test {
    Equals(Value),
    /// A substring of a text, an item of a list, or a key of a map.
    Contains(String),
    IsEmpty,
    Matches(Regex),
}

impl Filter {
    /// Parses an expression about entries of a shape.
    pub fn parse(text: &str, shape: &'static Shape) -> Result<Filter, Error> {
        let failed = |why| Error::rejected(format!("Failed to create boolean expression evaluator: {why}"));
        parser::parse(text, shape).map(Filter).map_err(failed)
    }

    /// Whether the expression is true of an entry. Once `is_late`, the work ends and the result means nothing.
    pub fn accepts(&self, entry: &impl Serialize, is_late: &dyn Fn() -> bool) -> bool {
        !is_late() && serde_json::to_value(entry).is_ok_and(|entry| self.0.holds(&entry, is_late))
    }
}

impl Expression {
    fn holds(&self, entry: &Value, is_late: &dyn Fn() -> bool) -> bool {
        match self {
            Expression::Any(parts) => parts.iter().any(|part| part.holds(entry, is_late)),
            Expression::All(parts) => parts.iter().all(|part| part.holds(entry, is_late)),
            Expression::Not(inner) => !inner.holds(entry, is_late),
            Expression::Comparison(comparison) => comparison.holds(entry, &comparison.selector, is_late),
        }
    }
}

impl Comparison {
    /// A selector that leads through a list holds if it holds for any item, also when it is negated.
    fn holds(&self, value: &Value, selector: &[String], is_late: &dyn Fn() -> bool) -> bool {
        match (selector.split_first(), value) {
            (None, _) if matches!(self.test, Test::Matches(_)) && is_late() => false,
            (None, _) => self.test.passes(value) != self.is_negated,
            (Some(_), Value::Array(items)) => items.iter().any(|item| self.holds(item, selector, is_late)),
            // The JSON omits the kind of an ordinary service, which is empty.
            (Some((name, [])), _) if name == "Kind" && value.get("Service").is_some() => {
                self.holds(&"".into(), &[], is_late)
            }
            (Some((name, rest)), _) => self.holds(&value[name], rest, is_late),
        }
    }
}

impl Test {
    fn passes(&self, value: &Value) -> bool {
        match (self, value) {
            (Test::Equals(wanted), _) => wanted == value,
            (Test::Contains(part), Value::String(text)) => text.contains(part),
            (Test::Contains(item), Value::Array(items)) => items.iter().any(|found| found == item),
            (Test::Contains(key), Value::Object(map)) => map.contains_key(key),
            (Test::IsEmpty, Value::Null) => true,
            (Test::IsEmpty, Value::String(text)) => text.is_empty(),
            (Test::IsEmpty, Value::Array(items)) => items.is_empty(),
            (Test::IsEmpty, Value::Object(map)) => map.is_empty(),
            (Test::Matches(pattern), Value::String(text)) => pattern.is_match(text),
            _ => false,
        }
    }
}
