//! The file of `--commands`.

use crate::admin::Failure;
use crate::cli::chaos_duration;
use chaos::drivers::CommandFault;
use serde::{Deserialize, Deserializer, de};
use server::config::{lookalike_remedy, read_text};
use std::path::Path;
use std::time::Duration;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
const NAME_CHARS_MAX: usize = 40;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default, alias = "faults")]
    fault: Vec<toml::Spanned<Fault>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fault {
    name: String,
    inject: String,
    undo: String,
    verify: Option<String>,
    #[serde(default)]
    all_nodes: bool,
    #[serde(default, deserialize_with = "duration")]
    duration: Option<Duration>,
    #[serde(default, deserialize_with = "duration")]
    timeout: Option<Duration>,
}

/// Text with a unit, or a number of seconds.
fn duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    let text = match toml::Value::deserialize(deserializer)? {
        toml::Value::String(text) => text,
        number => number.to_string(),
    };
    chaos_duration(&text).map(Some).map_err(|why| de::Error::custom(format!("{text:?} is not a valid duration: {why}")))
}

/// Reads and checks the file.
pub fn load(path: &Path) -> Result<Vec<CommandFault>, Failure> {
    let text = read_text(path).map_err(|why| Failure::usage(format!("{} {why}", path.display())))?;
    parse(&text).map_err(|why| Failure::usage(format!("{}: {why}", path.display())))
}

fn parse(text: &str) -> Result<Vec<CommandFault>, String> {
    let line_of = |offset: usize| text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
    let file: File = toml::from_str(text).map_err(|error| {
        let number = line_of(error.span().map_or(0, |span| span.start));
        let line = text.lines().nth(number).unwrap_or_default();
        let cause = line.chars().find_map(lookalike_remedy).or_else(|| match line.trim() {
            "[fault]" | "[faults]" => Some("begin each fault with [[fault]]".to_owned()),
            line => line.starts_with("```").then(|| "remove the Markdown code fence".to_owned()),
        });
        format!("line {}: {}", number + 1, cause.as_deref().unwrap_or(error.message().trim()))
    })?;
    let mut faults: Vec<CommandFault> = Vec::new();
    for fault in file.fault {
        let number = line_of(fault.span().start) + 1;
        let Fault { name, inject, undo, verify, all_nodes, duration, timeout } = fault.into_inner();
        let name = name.trim().to_owned();
        let commands = [("inject", Some(&inject)), ("undo", Some(&undo)), ("verify", verify.as_ref())];
        if let Some((key, _)) = commands.iter().find(|(_, line)| line.is_some_and(|line| line.trim().is_empty())) {
            return Err(format!(
                "line {number}: `{key}` is empty; write a command, or \"true\" if there is nothing to do"
            ));
        }
        if name.is_empty()
            || name.chars().count() > NAME_CHARS_MAX
            || name.contains(|c: char| c == ',' || c.is_control())
        {
            return Err(format!("line {number}: a name has 1 to {NAME_CHARS_MAX} characters, and no comma"));
        }
        if faults.iter().any(|other| other.name == name) {
            return Err(format!("line {number}: there is already a fault {name:?}"));
        }
        let timeout = timeout.unwrap_or(COMMAND_TIMEOUT);
        faults.push(CommandFault { name, inject, undo, verify, all_nodes, duration, timeout });
    }
    if faults.is_empty() {
        return Err("it has no fault; write a table [[fault]] with `name`, `inject` and `undo`".to_owned());
    }
    Ok(faults)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE: &str = "[[fault]]\nname = 'pause'\ninject = 'a'\nundo = 'b'\n";

    #[test]
    fn durations_have_a_unit_or_are_seconds() {
        let fault = parse(&format!("{PAUSE}duration = 1.5\ntimeout = '2m'\n")).unwrap().remove(0);
        assert_eq!((fault.duration, fault.timeout), (Some(Duration::from_millis(1500)), Duration::from_secs(120)));
    }

    #[test]
    fn mistakes_name_their_line() {
        for (text, expected) in [
            (String::new(), "it has no fault"),
            (PAUSE.replace("undo = 'b'\n", ""), "line 1: missing field `undo`"),
            (PAUSE.replace("'b'", "' '"), "line 1: `undo` is empty"),
            (PAUSE.replace("[[fault]]", "[fault]"), "line 1: begin each fault with [[fault]]"),
            (PAUSE.repeat(2), "line 5: there is already a fault \"pause\""),
            (format!("{PAUSE}lasts = 3\n"), "line 5: unknown field `lasts`"),
            (format!("{PAUSE}duration = '2h'\n"), "line 5: \"2h\" is not a valid duration"),
        ] {
            let error = parse(&text).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
