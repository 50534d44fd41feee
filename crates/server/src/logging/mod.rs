//! Structured logs on standard error, and what the process uses.

mod escaping;

use crate::config::{LogFormat, Logging};
use gateway::Usage;
use std::io::IsTerminal as _;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// Our own crates; others are heard only when they warn.
const OWN: [&str; 3] = ["server", "node", "polder"];

/// Starts logging. A second call changes nothing.
pub fn init(config: &Logging) {
    let human = match config.format {
        LogFormat::Auto => std::io::stderr().is_terminal(),
        LogFormat::Human => true,
        LogFormat::Json => false,
    };
    let level = LevelFilter::from_level(config.level);
    let filter = Targets::new().with_default(level.min(LevelFilter::WARN)).with_targets(OWN.map(|name| (name, level)));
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
