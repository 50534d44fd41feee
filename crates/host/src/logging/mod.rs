//! Structured logs on standard error, the recent events, and what the process uses.
//!
//! ```text
//!   tracing::info!(event = "name", …) ─▶ rate limit ─▶ journal: recent events and lines, at any log level
//!                                                  └─▶ a queue for standard error, if the log level allows
//! ```
//!
//! A line with the field `event` is an event. Its name and fields are stable, and listed in docs/operate/troubleshooting.md. No line holds a key, a value
//! or a secret: lines end up in debug bundles.

mod escaping;
pub mod journal;
pub mod level;
pub mod output;
mod rate_limit;
mod redating;

pub use level::{redis_level, set_redis_level};
pub use rate_limit::report_suppressed;

use config::{LogFormat, Logging};
use gateway::Usage;
use std::io::IsTerminal as _;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// Starts logging. A second call changes nothing.
pub fn init(config: &Logging) {
    let is_terminal = std::io::stderr().is_terminal();
    let human = match config.format {
        LogFormat::Auto => is_terminal,
        LogFormat::Human => true,
        LogFormat::Json => false,
    };
    let registry = tracing_subscriber::registry().with(level::filter(config.level));
    let registry = registry.with(rate_limit::RateLimit).with(journal::Recorder);
    let result = if human {
        registry.with(level::AtLevel(escaping::human_layer(|| output::Writer, is_terminal))).try_init()
    } else {
        registry.with(level::AtLevel(escaping::json_layer(|| output::Writer))).try_init()
    };
    // It fails if a test has installed a subscriber before, and that one stays.
    if result.is_ok() {
        output::capture_panics();
    }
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
