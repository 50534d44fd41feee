//! Structured logs on standard error, and what the process uses.

mod escaping;

use crate::config::{LogFormat, Logging};
use gateway::Usage;
use std::io::IsTerminal as _;
use std::sync::OnceLock;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Registry, reload};

/// Our own crates; others are heard only when they warn.
const OWN: [&str; 3] = ["server", "node", "polder"];

/// Replaces the filter of the running subscriber.
static FILTER: OnceLock<reload::Handle<Targets, Registry>> = OnceLock::new();

fn filter(level: LevelFilter) -> Targets {
    Targets::new().with_default(level.min(LevelFilter::WARN)).with_targets(OWN.map(|name| (name, level)))
}

/// The value of Redis's `loglevel` that is closest to a level.
#[must_use]
pub fn redis_level(level: tracing::Level) -> &'static str {
    match level {
        tracing::Level::ERROR | tracing::Level::WARN => "warning",
        tracing::Level::INFO => "notice",
        _ => "debug",
    }
}

/// Follows `CONFIG SET loglevel`.
pub fn set_redis_level(name: &str) {
    let level = match name {
        "nothing" => LevelFilter::OFF,
        "warning" => LevelFilter::WARN,
        "notice" => LevelFilter::INFO,
        _ => LevelFilter::DEBUG,
    };
    // It fails only if another subscriber was installed first.
    let _ = FILTER.get().map(|handle| handle.reload(filter(level)));
}

/// Starts logging. A second call changes nothing.
pub fn init(config: &Logging) {
    let human = match config.format {
        LogFormat::Auto => std::io::stderr().is_terminal(),
        LogFormat::Human => true,
        LogFormat::Json => false,
    };
    let (filter, handle) = reload::Layer::new(filter(LevelFilter::from_level(config.level)));
    FILTER.get_or_init(|| handle);
    let registry = tracing_subscriber::registry().with(filter);
    let result = if human {
        registry.with(escaping::human_layer(std::io::stderr, std::io::stderr().is_terminal())).try_init()
    } else {
        registry.with(escaping::json_layer(std::io::stderr)).try_init()
    };
    // Somebody (a test) has installed a subscriber before: theirs stays.
    drop(result);
}

/// Memory and processor time of this process; what cannot be read is 0.
#[must_use]
pub fn usage() -> Usage {
    let usage = platform::process_usage();
    Usage {
        resident: usage.resident_bytes,
        resident_peak: usage.resident_peak_bytes,
        cpu_user_us: usage.cpu_user.as_micros() as u64,
        cpu_system_us: usage.cpu_system.as_micros() as u64,
    }
}
