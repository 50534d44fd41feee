//! Checks that run beside other parts.

use super::summary::Row;
use crate::shell::Outcome;
use std::thread::{self, JoinHandle};

const NICEST: i32 = 19;

/// The checks that have been started and not yet reported.
#[derive(Default)]
pub struct Background {
    running: Vec<(&'static str, JoinHandle<Row>)>,
}

impl Background {
    /// Starts the checks of a part on a thread of the lowest priority, which the programs that it starts inherit.
    pub fn start(&mut self, part: &'static str, checks: &'static [fn() -> Outcome]) {
        let thread = thread::spawn(move || {
            // At the usual priority the checks are just as valid.
            let _ = rustix::process::nice(NICEST);
            Row::of(part, checks)
        });
        self.running.push((part, thread));
    }

    /// The rows of the parts that have ended.
    pub fn finished(&mut self) -> Vec<Row> {
        self.running.extract_if(.., |(_, thread)| thread.is_finished()).map(join).collect()
    }

    /// The rows of all parts, once they have ended.
    pub fn wait(&mut self) -> Vec<Row> {
        self.running.drain(..).map(join).collect()
    }
}

fn join((part, thread): (&str, JoinHandle<Row>)) -> Row {
    thread.join().unwrap_or_else(|_| Row::failed(part, "it panicked".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_is_reported_once_with_its_failure() {
        let mut background = Background::default();
        background.start("passes", &[|| Ok(())]);
        background.start("fails", &[|| Err("wrong".to_owned())]);
        background.start("panics", &[|| panic!("on purpose")]);
        let mut rows = background.finished();
        rows.extend(background.wait());
        let mut verdicts: Vec<_> = rows.iter().map(|row| (row.part.as_str(), row.has_passed())).collect();
        verdicts.sort_unstable();
        assert_eq!(verdicts, [("fails", false), ("panics", false), ("passes", true)]);
    }
}
