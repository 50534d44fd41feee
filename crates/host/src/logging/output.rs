//! Standard error behind a queue, so that no thread but the queue's own waits for a reader.
//!
//! Invariant: the queue holds at most `QUEUE_BYTES_MAX`. Further lines are dropped and counted.

use crate::{clock, tasks};
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::OnceLock;
use std::time::Duration;
use stdx::Mono;

/// Some thousand lines.
const QUEUE_BYTES_MAX: usize = 1 << 20;
/// How long an exit or a panic waits for its lines to be written.
const FLUSH_LIMIT: Duration = Duration::from_secs(1);

static OUTPUT: Output = Output::new();

struct Output {
    queue: Mutex<Queue>,
    has_lines: Condvar,
    is_empty: Condvar,
}

struct Queue {
    lines: VecDeque<Vec<u8>>,
    /// Includes the line that is being written.
    bytes: usize,
    writing_since: Option<Mono>,
    dropped: u64,
}

impl Output {
    const fn new() -> Output {
        let queue = Queue { lines: VecDeque::new(), bytes: 0, writing_since: None, dropped: 0 };
        Output { queue: Mutex::new(queue), has_lines: Condvar::new(), is_empty: Condvar::new() }
    }

    fn push(&self, line: &[u8]) {
        let mut queue = self.queue.lock();
        if queue.bytes + line.len() > QUEUE_BYTES_MAX {
            queue.dropped += 1;
        } else {
            queue.bytes += line.len();
            queue.lines.push_back(line.to_vec());
            self.has_lines.notify_one();
        }
    }

    /// Waits for a line, and writes it. Returns the number of dropped lines once the queue is empty and `sink` works.
    fn write_next(&self, sink: &mut impl Write) -> Option<u64> {
        let mut queue = self.queue.lock();
        self.has_lines.wait_while(&mut queue, |queue| queue.lines.is_empty());
        let line = queue.lines.pop_front()?;
        queue.writing_since = Some(clock::now());
        drop(queue);
        let is_written = sink.write_all(&line).is_ok();
        let mut queue = self.queue.lock();
        (queue.bytes, queue.writing_since) = (queue.bytes - line.len(), None);
        queue.dropped += u64::from(!is_written);
        if queue.bytes == 0 {
            self.is_empty.notify_all();
        }
        (is_written && queue.bytes == 0).then_some(queue.dropped)
    }
}

fn keep_writing() {
    let mut reported = 0;
    loop {
        if let Some(dropped) = OUTPUT.write_next(&mut io::stderr()).filter(|dropped| *dropped > reported) {
            let count = dropped - std::mem::replace(&mut reported, dropped);
            tracing::warn!(event = "log-lines-dropped", count, "standard error did not take some log lines");
        }
    }
}

/// Takes one line with each write.
pub(super) struct Writer;

impl Write for Writer {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        static HAS_THREAD: OnceLock<bool> = OnceLock::new();
        if *HAS_THREAD.get_or_init(|| tasks::spawn_thread("stderr", keep_writing).is_ok()) {
            OUTPUT.push(line);
            Ok(line.len())
        } else {
            io::stderr().write(line)
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Sends panic messages through the queue too. The process may abort right after one.
pub(super) fn capture_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let (thread, backtrace) = (std::thread::current(), std::backtrace::Backtrace::capture());
        let has_backtrace = backtrace.status() == std::backtrace::BacktraceStatus::Captured;
        let backtrace = if has_backtrace { format!("\n{backtrace}") } else { String::new() };
        finish_with(&format!("thread '{}' {panic}{backtrace}", thread.name().unwrap_or("<unnamed>")));
    }));
}

/// Writes a message that may be the process's last, and waits briefly for it.
pub fn finish_with(message: &str) {
    // Nowhere is left to report an error.
    let _ = Writer.write_all(format!("{}\n", stdx::escape_lines(message)).as_bytes());
    flush();
}

/// Waits briefly until the queued lines are written.
pub fn flush() {
    let limit = FLUSH_LIMIT.saturating_sub(blocked_for());
    OUTPUT.is_empty.wait_while_for(&mut OUTPUT.queue.lock(), |queue| queue.bytes > 0, limit);
}

/// For how long the current write has been waiting.
#[must_use]
pub fn blocked_for() -> Duration {
    OUTPUT.queue.lock().writing_since.map_or(Duration::ZERO, |since| clock::now().since(since))
}

/// The lines that were dropped since the process started.
#[must_use]
pub fn dropped_lines() -> u64 {
    OUTPUT.queue.lock().dropped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_drops_the_newest_lines_and_counts_them() {
        let (output, mut sink) = (Output::new(), Vec::new());
        (0..6).for_each(|number| output.push(&vec![number; QUEUE_BYTES_MAX / 4]));
        assert_eq!([(); 4].map(|()| output.write_next(&mut sink)), [None, None, None, Some(2)]);
        sink.dedup();
        assert_eq!(sink, [0, 1, 2, 3]);

        output.push(b"line");
        assert_eq!(output.write_next(&mut [0; 0].as_mut_slice()), None, "a broken sink gets no report");
        assert_eq!(output.queue.lock().dropped, 3);
    }
}
