//! The progress of a long command on standard error: a bar on a terminal, and an occasional line elsewhere.

use indicatif::{ProgressBar, ProgressStyle};
use std::io::IsTerminal;
use std::time::{Duration, Instant};

/// How often the progress is drawn on a terminal.
pub const DRAW_INTERVAL: Duration = Duration::from_millis(200);
/// How often a line reports the progress where there is no terminal.
pub const LINE_INTERVAL: Duration = Duration::from_secs(10);
const STEPS: f64 = 1_000.0;

/// Dropping it clears the bar.
pub struct Progress {
    activity: &'static str,
    bar: Option<ProgressBar>,
    printed_at: Instant,
    warning: Option<String>,
}

impl Progress {
    /// `activity` says what is going on, such as "verifying".
    pub fn new(activity: &'static str) -> Progress {
        let style = ProgressStyle::with_template("{prefix} {bar:30} {percent:>3} %  {msg}  {eta} left").ok();
        let style = style.filter(|_| std::io::stderr().is_terminal());
        let bar = style.map(|style| ProgressBar::new(STEPS as u64).with_style(style).with_prefix(activity));
        Progress { activity, bar, printed_at: Instant::now(), warning: None }
    }

    /// Shows the share that is done, from 0 to 1.
    pub fn show(&mut self, share: f64, detail: String) {
        let share = share.clamp(0.0, 1.0);
        if let Some(bar) = &self.bar {
            bar.set_position((share * STEPS) as u64);
            bar.set_message(detail);
        } else if self.printed_at.elapsed() >= LINE_INTERVAL {
            self.printed_at = Instant::now();
            eprintln!("{}: {:.0} %, {detail}", self.activity, share * 100.0);
        }
    }

    /// Prints a warning, unless it is the same as in the previous call.
    pub fn warn(&mut self, warning: Option<String>) {
        if let Some(text) = warning.as_ref().filter(|_| warning != self.warning) {
            let print = || eprintln!("polder: {text}");
            self.bar.as_ref().map_or_else(print, |bar| bar.suspend(print));
        }
        self.warning = warning;
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.iter().for_each(ProgressBar::finish_and_clear);
    }
}
