//! Query parameters.

use crate::{Error, duration};
use percent_encoding::percent_decode_str;
use registry::Consistency;
use std::time::Duration;

/// Parameters of one request. Each `tag` is compared with every instance.
const PARAMETERS_MAX: usize = 128;
/// How long a blocking query waits without `wait`.
const WAIT_DEFAULT: Duration = Duration::from_mins(5);
/// Longer waits are cut to this.
const WAIT_MAX: Duration = Duration::from_mins(10);
/// The parameters that say when and for whom a result is read, and not what it contains.
const NOT_IN_RESULT: [&str; 8] = ["index", "wait", "stale", "consistent", "cached", "token", "dc", "ns"];

/// The decoded parameters, in their order. It has no `Debug`, since one may be a token.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub struct Query(Vec<(String, String)>);

/// When a read is answered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Blocking {
    /// It waits until the result's index exceeds this; 0 answers at once.
    pub index: u64,
    /// The longest wait, without jitter.
    pub wait: Duration,
    /// How recent the result must be: linearizable by default, or whatever this node has, also without a leader.
    pub consistency: Consistency,
}

impl Query {
    /// Decodes the part of a URL after `?`.
    ///
    /// # Errors
    /// There are too many parameters, or one is not UTF-8.
    pub fn parse(text: &str) -> Result<Query, Error> {
        let decode = |text: &str| match percent_decode_str(&text.replace('+', " ")).decode_utf8() {
            Ok(text) => Ok(text.into_owned()),
            Err(_) => Err(Error::bad_request("A query parameter is not valid UTF-8")),
        };
        let mut pairs = Vec::new();
        for part in text.split('&').filter(|part| !part.is_empty()) {
            if pairs.len() == PARAMETERS_MAX {
                return Err(Error::bad_request(format!("More than {PARAMETERS_MAX} query parameters")));
            }
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            pairs.push((decode(name)?, decode(value)?));
        }
        Ok(Query(pairs))
    }

    /// Every value of a parameter.
    pub fn all<'q>(&'q self, name: &'q str) -> impl Iterator<Item = &'q str> {
        self.0.iter().filter(move |(found, _)| found == name).map(|(_, value)| value.as_str())
    }

    /// The first value of a parameter.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(found, _)| found == name).map(|(_, value)| value.as_str())
    }

    /// The first value of a parameter, unless that is empty.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|value| !value.is_empty())
    }

    /// Whether a flag is present. Its value does not count.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// A Boolean as Go spells it. An empty value is true.
    ///
    /// # Errors
    /// It has another value.
    pub fn boolean(&self, name: &str) -> Result<Option<bool>, Error> {
        let parse = |value: &str| {
            let parsed = if value.is_empty() { Some(true) } else { parse_bool(value) };
            parsed.ok_or_else(|| Error::bad_request(format!("Invalid value for ?{name}")))
        };
        self.get(name).map(parse).transpose()
    }

    /// An unsigned number.
    ///
    /// # Errors
    /// It is none.
    pub fn number(&self, name: &str) -> Result<Option<u64>, Error> {
        let invalid = |_| Error::bad_request(format!("Invalid {name}: expected an unsigned 64-bit integer"));
        self.get(name).map(|value| value.parse().map_err(invalid)).transpose()
    }

    /// Refuses a request for the data of another partition or cluster.
    ///
    /// # Errors
    /// It is one.
    pub fn require_local(&self) -> Result<(), Error> {
        if self.text("peer").or_else(|| self.text("sameness-group")).is_some() {
            return Err(Error::unsupported("cluster peering"));
        }
        Error::unless_default_partition(self.get("partition").unwrap_or_default())
    }

    /// The parameters of a blocking query.
    ///
    /// # Errors
    /// One is malformed, or they contradict each other.
    pub fn blocking(&self) -> Result<Blocking, Error> {
        let consistency = match (self.has("stale"), self.has("consistent")) {
            (true, true) => {
                return Err(Error::bad_request("Cannot specify ?stale with ?consistent, conflicting semantics."));
            }
            // A linearizable read is within every bound.
            (true, false) if !self.has("max_stale") => Consistency::Eventual,
            _ => Consistency::Linearizable,
        };
        let wait = self.text("wait").map_or(Some(Duration::ZERO), duration::parse);
        let wait = wait.ok_or_else(|| Error::bad_request("Invalid wait time"))?;
        let index = self.text("index").map_or(Ok(0), str::parse).map_err(|_| Error::bad_request("Invalid index"))?;
        Ok(Blocking { index, wait: if wait.is_zero() { WAIT_DEFAULT } else { wait.min(WAIT_MAX) }, consistency })
    }

    /// The parameters that shape the result. Requests that agree in them, their route and their index get the same body.
    #[must_use]
    pub fn shaping(&self) -> Query {
        Query(self.0.iter().filter(|(name, _)| !NOT_IN_RESULT.contains(&name.as_str())).cloned().collect())
    }

    /// The bytes that it holds.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.iter().map(|pair| size_of_val(pair) + pair.0.len() + pair.1.len()).sum()
    }
}

pub(crate) fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters() {
        let query = Query::parse("tag=a+b&recurse=&tag=%C3%A4&index=7&wait=1h&stale&token=secret").unwrap();
        assert_eq!(query.all("tag").collect::<Vec<_>>(), ["a b", "ä"]);
        assert_eq!(query.blocking(), Ok(Blocking { index: 7, wait: WAIT_MAX, consistency: Consistency::Eventual }));
        assert!(query.shaping() == Query::parse("tag=a%20b&recurse&tag=ä").unwrap());
        for text in ["wait=5", "index=-1", "stale&consistent"] {
            assert_eq!(Query::parse(text).unwrap().blocking().unwrap_err().status, 400, "{text}");
        }
    }
}
