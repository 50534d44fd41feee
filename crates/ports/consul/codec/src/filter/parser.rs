//! A recursive-descent parser.
//!
//! ```text
//!   any        = all { "or" all }
//!   all        = factor { "and" factor }
//!   factor     = "not" factor | "(" any ")" | comparison
//!   comparison = selector ( "==" | "!=" | ["not"] "contains" | ["not"] "matches" ) value
//!              | selector "is" ["not"] "empty"
//!              | value ["not"] "in" selector
//! ```

use super::lexer::{Token, tokens};
use super::shape::Shape;
use super::{Comparison, Expression, Test};
use crate::error::quoted;
use crate::query::parse_bool;
use regex::RegexBuilder;
use serde_json::Value;

/// The length of an expression.
const TEXT_BYTES_MAX: usize = 8 << 10;
/// Nested parentheses and negations.
const DEPTH_MAX: usize = 32;
/// Comparisons in one expression. Each is evaluated for every entry.
const COMPARISONS_MAX: usize = 128;
/// Regular expressions in one expression.
const PATTERNS_MAX: usize = 8;
/// The memory of one compiled regular expression, and of its cache.
const PATTERN_BYTES_MAX: usize = 128 << 10;

struct Parser<'t> {
    rest: &'t [Token<'t>],
    shape: &'static Shape,
    comparisons: usize,
    patterns: usize,
}

pub fn parse(text: &str, shape: &'static Shape) -> Result<Expression, String> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(format!("the filter is longer than {TEXT_BYTES_MAX} bytes"));
    }
    let tokens = tokens(text)?;
    let mut parser = Parser { rest: &tokens, shape, comparisons: 0, patterns: 0 };
    let expression = parser.any(0)?;
    if parser.rest.is_empty() { Ok(expression) } else { Err(parser.expected("`and`, `or` or the end")) }
}

impl Parser<'_> {
    /// Consumes a keyword or symbol, if it comes next.
    fn eat(&mut self, wanted: &str) -> bool {
        let is_next = matches!(self.rest, [Token::Word(next) | Token::Symbol(next), ..] if *next == wanted);
        self.rest = &self.rest[usize::from(is_next)..];
        is_next
    }

    fn require(&mut self, wanted: &str) -> Result<(), String> {
        if self.eat(wanted) { Ok(()) } else { Err(self.expected(&format!("`{wanted}`"))) }
    }

    fn expected(&self, what: &str) -> String {
        match self.rest.first() {
            Some(Token::Word(next) | Token::Symbol(next)) => format!("expected {what}, found {}", quoted(next)),
            Some(Token::Text(next)) => format!("expected {what}, found the string {}", quoted(next)),
            None => format!("expected {what} at the end"),
        }
    }

    fn any(&mut self, depth: usize) -> Result<Expression, String> {
        let mut parts = vec![self.all(depth)?];
        while self.eat("or") {
            parts.push(self.all(depth)?);
        }
        Ok(Expression::Any(parts))
    }

    fn all(&mut self, depth: usize) -> Result<Expression, String> {
        let mut parts = vec![self.factor(depth)?];
        while self.eat("and") {
            parts.push(self.factor(depth)?);
        }
        Ok(Expression::All(parts))
    }

    fn factor(&mut self, depth: usize) -> Result<Expression, String> {
        if depth > DEPTH_MAX {
            return Err(format!("the filter is nested more than {DEPTH_MAX} deep"));
        }
        if self.eat("not") {
            return Ok(Expression::Not(Box::new(self.factor(depth + 1)?)));
        }
        if self.eat("(") {
            let inner = self.any(depth + 1)?;
            return self.require(")").map(|()| inner);
        }
        self.comparisons += 1;
        if self.comparisons > COMPARISONS_MAX {
            return Err(format!("the filter has more than {COMPARISONS_MAX} comparisons"));
        }
        self.comparison().map(Expression::Comparison)
    }

    fn comparison(&mut self) -> Result<Comparison, String> {
        if matches!(self.rest, [_, Token::Word("in"), ..] | [_, Token::Word("not"), Token::Word("in"), ..]) {
            let (value, is_negated) = (self.value()?, self.eat("not"));
            self.require("in")?;
            let (selector, shape) = self.selector()?;
            return checked(Comparison { selector, test: Test::Contains(value), is_negated }, shape);
        }
        let (selector, shape) = self.selector()?;
        let (test, is_negated) = self.test(shape)?;
        checked(Comparison { selector, test, is_negated }, shape)
    }

    /// The operator and value after a selector, and whether the test is negated.
    fn test(&mut self, shape: &Shape) -> Result<(Test, bool), String> {
        for (operator, is_negated) in [("==", false), ("!=", true)] {
            if self.eat(operator) {
                return Ok((Test::Equals(typed(self.value()?, shape)?), is_negated));
            }
        }
        if self.eat("is") {
            let is_negated = self.eat("not");
            return self.require("empty").map(|()| (Test::IsEmpty, is_negated));
        }
        let is_negated = self.eat("not");
        if self.eat("contains") {
            Ok((Test::Contains(self.value()?), is_negated))
        } else if self.eat("matches") {
            Ok((self.pattern()?, is_negated))
        } else {
            Err(self.expected("`==`, `!=`, `is`, `in`, `contains` or `matches`"))
        }
    }

    fn pattern(&mut self) -> Result<Test, String> {
        self.patterns += 1;
        if self.patterns > PATTERNS_MAX {
            return Err(format!("the filter has more than {PATTERNS_MAX} regular expressions"));
        }
        let text = self.value()?;
        let built = RegexBuilder::new(&text).size_limit(PATTERN_BYTES_MAX).dfa_size_limit(PATTERN_BYTES_MAX).build();
        built.map(Test::Matches).map_err(|error| {
            let error = error.to_string();
            format!("the regular expression {} is refused: {}", quoted(&text), error.lines().last().unwrap_or_default())
        })
    }

    fn value(&mut self) -> Result<String, String> {
        let value = match self.rest.first() {
            Some(Token::Word(word)) => (*word).to_owned(),
            Some(Token::Text(text)) => text.clone(),
            _ => return Err(self.expected("a value")),
        };
        self.rest = &self.rest[1..];
        Ok(value)
    }

    /// A path such as `Service.Meta["a.b"]`, and the shape that it leads to.
    fn selector(&mut self) -> Result<(Vec<String>, &'static Shape), String> {
        let [Token::Word(first), rest @ ..] = self.rest else { return Err(self.expected("a selector")) };
        let mut path: Vec<String> = first.split('.').map(str::to_owned).collect();
        self.rest = rest;
        loop {
            self.rest = match self.rest {
                [Token::Symbol("["), Token::Text(name), Token::Symbol("]"), rest @ ..] => {
                    path.push(name.clone());
                    rest
                }
                [Token::Word(more), rest @ ..] if more.starts_with('.') => {
                    path.extend(more.split('.').skip(1).map(str::to_owned));
                    rest
                }
                _ => break,
            };
        }
        match path.iter().try_fold(self.shape, |shape, name| shape.field(name)) {
            Some(shape) => Ok((path, shape)),
            None => Err(format!("Selector {} is not valid", quoted(&path.join(".")))),
        }
    }
}

/// The value of an equality, in the type of its selector.
fn typed(text: String, shape: &Shape) -> Result<Value, String> {
    let invalid = |what: &str| format!("{} is not {what}", quoted(&text));
    match shape {
        Shape::Number => text.parse::<i64>().map(Value::from).map_err(|_| invalid("an integer")),
        Shape::Bool => parse_bool(&text).map(Value::from).ok_or_else(|| invalid("true or false")),
        _ => Ok(Value::String(text)),
    }
}

fn checked(comparison: Comparison, shape: &Shape) -> Result<Comparison, String> {
    let applies = match comparison.test {
        Test::Equals(_) => matches!(shape, Shape::Text | Shape::Number | Shape::Bool),
        Test::Contains(_) => matches!(shape, Shape::Text | Shape::List(Shape::Text) | Shape::Map(_)),
        Test::IsEmpty => matches!(shape, Shape::Text | Shape::List(_) | Shape::Map(_)),
        Test::Matches(_) => matches!(shape, Shape::Text),
    };
    if applies {
        return Ok(comparison);
    }
    Err(format!("Invalid match operator for selector {}", quoted(&comparison.selector.join("."))))
}
