//! An event as a sentence, followed by its remaining fields in words.

use crate::clock::show_millis;
use api::Event;
use serde_json::{Map, Value};
use std::time::Duration;
use stdx::{Size, show_span};

type Fields = Map<String, Value>;

/// Such as `user ada ran create-namespace for shop (layout: single)`. The caller escapes it.
pub fn describe(event: &Event) -> String {
    let mut fields: Fields = event.fields.clone().into_iter().collect();
    let sentence = if event.kind == "admin-command" { admin_command(&mut fields) } else { event.message.clone() };
    if fields.is_empty() { sentence } else { format!("{sentence} {}", describe_fields(&fields)) }
}

/// Takes the fields that the sentence uses, and unpacks the command's parameters into the others.
fn admin_command(fields: &mut Fields) -> String {
    let take = |fields: &mut Fields, name: &str| fields.remove(name).map(|value| describe_value(name, &value));
    let user = take(fields, "user").map_or_else(|| "an anonymous client".to_owned(), |user| format!("user {user}"));
    let (action, outcome) = (take(fields, "action").unwrap_or_default(), take(fields, "outcome"));
    // Long parameters are cut off, and then stay text.
    if let Some(Ok(parameters)) = fields.get("parameters").and_then(Value::as_str).map(serde_json::from_str::<Fields>) {
        fields.remove("parameters");
        fields.extend(parameters);
    }
    if fields.get("name") == fields.get("namespace") {
        fields.remove("name");
    }
    let object = ["namespace", "name", "shard", "node"].into_iter().find_map(|name| take(fields, name));
    let object = object.map(|object| format!(" for {object}")).unwrap_or_default();
    match outcome.as_deref() {
        Some("success") => format!("{user} ran {action}{object}"),
        Some("failure") => format!("{user} ran {action}{object}, which failed"),
        Some("denied") => format!("{user} was not allowed to run {action}{object}"),
        _ => format!("{user} ran {action}{object}, with an unknown outcome"),
    }
}

fn describe_fields(fields: &Fields) -> String {
    let described = fields.iter().map(|(name, value)| {
        let label = ["_ms", "_seconds", "_bytes"].into_iter().find_map(|unit| name.strip_suffix(unit)).unwrap_or(name);
        format!("{}: {}", label.replace('_', " "), describe_value(name, value))
    });
    format!("({})", described.collect::<Vec<_>>().join(", "))
}

fn describe_value(name: &str, value: &Value) -> String {
    match value {
        Value::String(text) if name == "layout" && text == "coordination" => "etcd".to_owned(),
        Value::String(text) => text.clone(),
        Value::Bool(is_set) => if *is_set { "yes" } else { "no" }.to_owned(),
        Value::Number(number) => {
            number.as_u64().map_or_else(|| number.to_string(), |whole| describe_number(name, whole))
        }
        Value::Object(fields) => describe_fields(fields),
        Value::Array(items) if !items.is_empty() => {
            items.iter().map(|item| describe_value(name, item)).collect::<Vec<_>>().join(" ")
        }
        Value::Array(_) | Value::Null => "none".to_owned(),
    }
}

/// The last word of a field's name gives its unit.
fn describe_number(name: &str, number: u64) -> String {
    match name.rsplit_once('_').unwrap_or(("", name)) {
        ("at" | "time" | "since" | "until" | "logged", "ms") => audit::Time(stdx::WallMs(number)).to_string(),
        (_, "ms") if number < 60_000 => format!("{number}ms"),
        (_, "ms") => show_millis(number),
        (_, "seconds") => show_span(Duration::from_secs(number)),
        (_, "bytes" | "storage") => Size(number).to_string(),
        ("", "node") => format!("n{number}"),
        ("", "shard") => format!("s{number}"),
        _ => number.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_original_time_of_a_moved_event_is_a_date() {
        assert_eq!(describe_number("logged_ms", 1_833_229_145_000), "2028-02-03T22:19:05.000Z");
        assert_eq!(describe_number("took_ms", 140), "140ms");
    }
}
