//! The two log formats. Both escape every field, so an event is one line that a terminal only displays.

use std::fmt::{self, Debug};
use std::io::{self, Write};
use stdx::{escape, escape_json};
use tracing::Subscriber;
use tracing::field::Field;
use tracing_subscriber::Layer;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{FormatFields, Writer};
use tracing_subscriber::registry::LookupSpan;

/// Lines for people: time, level, message, then `name=value` for the other fields.
pub fn human_layer<S, W>(writer: impl Fn() -> W + 'static, colour: bool) -> impl Layer<S>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    W: Write,
{
    tracing_subscriber::fmt::layer().with_writer(writer).with_target(false).with_ansi(colour).fmt_fields(EscapedFields)
}

/// One JSON object per line.
pub fn json_layer<S, W>(writer: impl Fn() -> W + 'static) -> impl Layer<S>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    W: Write,
{
    tracing_subscriber::fmt::layer().with_writer(move || EscapedJson(writer())).json().flatten_event(true)
}

struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut parts = Vec::new();
        fields.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "message" => parts.push(format!("{value:?}")),
            // The source location of an event that came through the `log` crate.
            name if name.starts_with("log.") => {}
            name => parts.push(format!("{name}={value:?}")),
        });
        write!(writer, "{}", escape(&parts.join(" ")))
    }
}

/// Escapes what the JSON encoder leaves raw, such as C1 controls. The layer writes each event in one call.
struct EscapedJson<W>(W);

impl<W: Write> Write for EscapedJson<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        self.0.write_all(escape_json(&String::from_utf8_lossy(event)).as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::PipeWriter;
    use stdx::escape::is_unprintable;
    use tracing_subscriber::Registry;
    use tracing_subscriber::layer::SubscriberExt as _;

    const NAME: &str = "é\x1b[2J\n\u{9b}\u{202e}";

    /// The line for an event with `NAME` in its message and in both kinds of field.
    fn logged<L: Layer<Registry> + Send + Sync>(
        layer: impl FnOnce(Box<dyn Fn() -> PipeWriter + Send + Sync>) -> L,
    ) -> String {
        let (reader, writer) = io::pipe().unwrap();
        let subscriber = Registry::default().with(layer(Box::new(move || writer.try_clone().unwrap())));
        tracing::subscriber::with_default(subscriber, || tracing::warn!(shown = %NAME, quoted = NAME, "in {NAME}"));
        let line = io::BufRead::lines(io::BufReader::new(reader)).next().unwrap().unwrap();
        assert!(!line.contains(is_unprintable), "{line:?}");
        line
    }

    #[test]
    fn human_lines_escape_every_field() {
        let line = logged(|writer| human_layer(writer, false));
        let name = r"é\x1b[2J\x0a\xc2\x9b\xe2\x80\xae";
        assert!(line.ends_with(&format!("WARN in {name} shown={name} quoted={NAME:?}")), "{line}");
    }

    #[test]
    fn json_lines_keep_the_values() {
        let event: serde_json::Value = serde_json::from_str(&logged(json_layer)).unwrap();
        assert_eq!([&event["shown"], &event["quoted"]], [NAME; 2]);
    }
}
