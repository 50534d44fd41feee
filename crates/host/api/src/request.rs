//! Parsing of request bodies.

use crate::{Error, ErrorCode};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The largest request body. The longest useful one, a list of all shards, takes about 50 KiB.
pub const BODY_BYTES_MAX: usize = 1 << 20;

/// Parses a request body.
///
/// # Errors
/// `InvalidJson` if it is no JSON object, and `InvalidArgument` if its fields do not fit `T`.
pub fn parse_body<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    check_object(body)?;
    serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_slice(body))
        .map_err(|error| Error::new(ErrorCode::InvalidArgument, error.to_string()))
}

/// Without this check serde would read an array as the fields of a struct, in order.
fn check_object(body: &[u8]) -> Result<(), Error> {
    match serde_json::from_slice(body) {
        Ok(Value::Object(_)) => Ok(()),
        Ok(_) => Err(Error::new(ErrorCode::InvalidJson, "the body must be a JSON object")),
        Err(error) => Err(Error::new(ErrorCode::InvalidJson, format!("the body is not JSON: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::UpdateNamespace;

    #[test]
    fn errors_tell_syntax_from_content_and_name_the_field() {
        let parse = |body: &str| parse_body::<UpdateNamespace>(body.as_bytes());
        for body in ["", "{", "[]", "null", "{} {}", &"[".repeat(100_000)] {
            assert_eq!(parse(body).unwrap_err().code, ErrorCode::InvalidJson);
        }
        for body in [r#"{"port": 65536}"#, r#"{"port": "1"}"#, r#"{"ports": 1}"#, r#"{"port": 1, "port": 2}"#] {
            let error = parse(body).unwrap_err();
            assert!(error.code == ErrorCode::InvalidArgument && error.message.contains("port"), "{body}: {error}");
        }
        assert_eq!(["{}", r#"{"port": null}"#].map(|body| parse(body).unwrap().port), [None, Some(0)]);
    }
}
