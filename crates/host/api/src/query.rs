//! Query strings, as flat objects of strings.

use crate::{Error, ErrorCode, parse_body};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

/// Parses the part of a URL after `?`.
///
/// # Errors
/// `InvalidArgument` if a parameter is unknown, repeated or invalid.
pub fn parse_query<T: DeserializeOwned>(query: Option<&str>) -> Result<T, Error> {
    let decode = |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned();
    let mut fields = Map::new();
    for pair in query.unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if fields.insert(decode(name), decode(value).into()).is_some() {
            return Err(Error::new(ErrorCode::InvalidArgument, format!("the parameter {name:?} is repeated")));
        }
    }
    parse_body(Value::Object(fields).to_string().as_bytes())
}

/// The query string of the fields that are set, with its `?`.
pub(crate) fn encode_query(query: &impl Serialize) -> String {
    let fields = json!(query);
    let pairs =
        fields.as_object().into_iter().flatten().filter_map(|(name, value)| {
            Some(format!("{name}={}", utf8_percent_encode(value.as_str()?, NON_ALPHANUMERIC)))
        });
    format!("?{}", pairs.collect::<Vec<_>>().join("&"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServiceQuery;

    #[test]
    fn any_text_survives_and_mistakes_are_named() {
        let after = Some("a&b=c+d %é".to_owned());
        let encoded = encode_query(&ServiceQuery { after: after.clone(), ..ServiceQuery::default() });
        assert_eq!(parse_query::<ServiceQuery>(encoded.strip_prefix('?')).unwrap().after, after);
        for (query, named) in [("ns=a", "ns"), ("after=a&after=b", "after"), ("consistency", "consistency")] {
            assert!(parse_query::<ServiceQuery>(Some(query)).unwrap_err().message.contains(named), "{query}");
        }
    }
}
