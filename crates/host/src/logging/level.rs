//! The log level, which changes at run time. It applies to standard error; the journal always gets info and above.

use crate::clock;
use api::LogLevel;
use parking_lot::Mutex;
use std::sync::OnceLock;
use std::time::Duration;
use stdx::Mono;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::Context;
use tracing_subscriber::{Layer, Registry, reload};

/// How the names of Polder's own crates begin. Libraries are logged only from the level `warn`.
const OWN: [&str; 6] = ["node", "host", "port_", "feature_", "server", "polder"];

/// Replaces the filter of the running subscriber.
static FILTER: OnceLock<reload::Handle<Targets, Registry>> = OnceLock::new();
static SETTING: Mutex<Setting> = Mutex::new(Setting { lasting: LogLevel::Info, temporary: None });

#[derive(Clone, Copy)]
struct Setting {
    lasting: LogLevel,
    /// A level that applies until a time.
    temporary: Option<(LogLevel, Mono)>,
}

fn to_filter(level: LogLevel) -> LevelFilter {
    level.name().parse().expect("tracing has the same names")
}

fn targets(level: LogLevel) -> Targets {
    Targets::new()
        .with_default(LevelFilter::WARN)
        .with_targets(OWN.map(|name| (name, to_filter(level.max(LogLevel::Info)))))
}

/// The filter in front of all layers.
pub(super) fn filter(level: Level) -> reload::Layer<Targets, Registry> {
    let level = match level {
        Level::ERROR => LogLevel::Error,
        Level::WARN => LogLevel::Warn,
        Level::INFO => LogLevel::Info,
        Level::DEBUG => LogLevel::Debug,
        _ => LogLevel::Trace,
    };
    let (filter, handle) = reload::Layer::new(targets(level));
    if FILTER.set(handle).is_ok() {
        SETTING.lock().lasting = level;
    }
    filter
}

/// The level in force, and the time left if it is temporary.
pub fn current() -> (LogLevel, Option<Duration>) {
    let Setting { lasting, temporary } = *SETTING.lock();
    temporary.map_or((lasting, None), |(level, until)| (level, Some(until.since(clock::now()))))
}

/// Changes the level for a while, or until the next change.
pub fn set(level: LogLevel, duration: Option<Duration>) {
    change(|setting| match duration {
        Some(duration) => setting.temporary = Some((level, clock::now() + duration)),
        None => *setting = Setting { lasting: level, temporary: None },
    });
}

/// Ends a temporary level whose time is over.
pub fn expire() {
    if current().1.is_some_and(|left| left.is_zero()) {
        change(|setting| setting.temporary = None);
    }
}

fn change(edit: impl FnOnce(&mut Setting)) {
    // `SETTING` is locked for each line, so it must not be held while the filter is reloaded.
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _guard = ONE_AT_A_TIME.lock();
    edit(&mut SETTING.lock());
    let (level, _) = current();
    // It fails only if another subscriber was installed first.
    let _ = FILTER.get().map(|handle| handle.reload(targets(level)));
    tracing::info!(event = "log-level-changed", to = level.name(), "the log level has changed");
}

/// The value of Redis's `loglevel` that is closest to a level.
#[must_use]
pub fn redis_level(level: Level) -> &'static str {
    match level {
        Level::ERROR | Level::WARN => "warning",
        Level::INFO => "notice",
        _ => "debug",
    }
}

/// Follows `CONFIG SET loglevel`.
pub fn set_redis_level(name: &str) {
    let level = match name {
        "nothing" => LogLevel::Off,
        "warning" => LogLevel::Warn,
        "notice" => LogLevel::Info,
        _ => LogLevel::Debug,
    };
    set(level, None);
}

/// Gives a layer only the lines that the current level allows.
pub(super) struct AtLevel<L>(pub L);

impl<S: Subscriber, L: Layer<S>> Layer<S> for AtLevel<L> {
    fn on_event(&self, event: &Event<'_>, cx: Context<'_, S>) {
        if *event.metadata().level() <= to_filter(current().0) {
            self.0.on_event(event, cx);
        }
    }

    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, cx: Context<'_, S>) {
        self.0.on_new_span(attributes, id, cx);
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, cx: Context<'_, S>) {
        self.0.on_record(id, values, cx);
    }
}
