//! Tells a node's process from its successor. A command may return before the restart that it asked for has begun.

use api::{Client, ClientError};

/// A node's process, as its metrics describe it.
#[derive(Clone, Copy, Debug)]
pub struct Process {
    /// In seconds since 1970. Releases before cluster version 22 do not report it.
    started: Option<f64>,
    cpu_microseconds: Option<f64>,
}

impl Process {
    /// Asks a node.
    pub fn of(node: &Client) -> Result<Process, ClientError> {
        node.metrics().map(|page| Process::parse(&page))
    }

    fn parse(page: &str) -> Process {
        let value = |name: &str| page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
        Process {
            started: value("process_start_time_seconds"),
            cpu_microseconds: value("polder_cpu_microseconds_total"),
        }
    }

    /// Whether this is certainly another process than `earlier`. The CPU time of one process never falls.
    pub fn replaced(&self, earlier: &Process) -> bool {
        self.started != earlier.started || self.cpu_microseconds < earlier.cpu_microseconds
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(started: Option<u64>, cpu: u64) -> Process {
        let started = started.map(|time| format!("process_start_time_seconds {time}\n")).unwrap_or_default();
        Process::parse(&format!(
            "# TYPE process_start_time_seconds gauge\n{started}polder_cpu_microseconds_total {cpu}\n"
        ))
    }

    #[test]
    fn a_restart_shows_in_the_start_time_or_the_cpu_time() {
        let earlier = process(Some(1_700_000_000), 500);
        assert!(!process(Some(1_700_000_000), 900).replaced(&earlier));
        assert!(process(Some(1_700_000_001), 900).replaced(&earlier));
        assert!(process(None, 900).replaced(&earlier));
        assert!(!process(None, 900).replaced(&process(None, 500)));
        assert!(process(None, 100).replaced(&process(None, 500)));
    }
}
