//! Finds claims by their names in settings.

use serde_json::Value;

/// The claim at a dotted path. Names may have dots of their own, as `kubernetes.io` and URLs do; the longest name that fits wins.
pub(crate) fn find<'a>(claims: &'a Value, path: &str) -> Option<&'a Value> {
    let nested = || path.rmatch_indices('.').find_map(|(dot, _)| find(claims.get(&path[..dot])?, &path[dot + 1..]));
    claims.get(path).or_else(nested)
}

/// The texts of a claim: its value, or the entries of a list.
pub(crate) fn values(claims: &Value, path: &str) -> Vec<String> {
    let text = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        _ => None,
    };
    match find(claims, path) {
        Some(Value::Array(entries)) => entries.iter().filter_map(text).collect(),
        // OAuth defines `scope` as a list with spaces. Other strings are one value, which may have spaces.
        Some(Value::String(scopes)) if matches!(path, "scope" | "scp") => scopes.split(' ').map(Into::into).collect(),
        single => single.and_then(text).into_iter().collect(),
    }
}
