//! Polls the nodes' health over HTTP, each from its own thread, so that a hung node delays no other probe.

use api::{Client, Status};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// A node on this machine that does not answer within this is stopped or overloaded.
const ANSWER_LIMIT: Duration = Duration::from_secs(1);
/// The polling interval while a node is not ready. It usually becomes ready in under a second.
const PAUSE_STARTING: Duration = Duration::from_millis(100);
/// The polling interval for a ready node.
const PAUSE_READY: Duration = Duration::from_secs(1);

/// The result of the latest probe.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Health {
    /// It has not answered since it was started.
    #[default]
    Starting,
    /// It says that it is ready.
    Ready,
    /// It answers that it is not ready.
    NotReady,
    /// It answered earlier, and does not now.
    Unreachable,
}

/// The latest results of a node's probes.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// Its health.
    pub health: Health,
    /// Why it is not ready, in its own words; empty if it does not say.
    pub reason: String,
    /// Its latest view of the cluster.
    pub status: Option<Status>,
}

/// The latest answers of one node.
#[derive(Clone, Debug, Default)]
pub struct Probe(Arc<Mutex<Seen>>);

impl Probe {
    /// Starts polling. The thread ends with the process.
    pub fn begin(id: u64, client: Client) -> std::io::Result<Probe> {
        let probe = Probe::default();
        let (mine, client) = (probe.clone(), client.with_read_timeout(ANSWER_LIMIT));
        std::thread::Builder::new().name(format!("probe-n{id}")).spawn(move || mine.run(&client))?;
        Ok(probe)
    }

    /// The latest answers.
    pub fn seen(&self) -> Seen {
        self.lock().clone()
    }

    /// The node's health.
    pub fn health(&self) -> Health {
        self.lock().health
    }

    /// Discards the answers of the previous process after a restart.
    pub fn reset(&self) {
        *self.lock() = Seen::default();
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Seen> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(&self, client: &Client) {
        loop {
            let answer = client.transport().get(client.address(), "/readyz", ANSWER_LIMIT).ok();
            let health = next(self.health(), answer.as_ref().map(|r| r.code));
            let reason = answer.filter(|r| r.code != 200).and_then(|r| r.body.lines().next().map(str::to_owned));
            let status = match health {
                Health::Ready | Health::NotReady => client.status().ok(),
                Health::Starting | Health::Unreachable => None,
            };

            {
                let mut seen = self.lock();
                seen.health = health;
                seen.reason = reason.unwrap_or_default();
                // Keep the last status while the node is unreachable; readers check the health first.
                seen.status = status.or(seen.status.take());
            }
            std::thread::sleep(if health == Health::Ready { PAUSE_READY } else { PAUSE_STARTING });
        }
    }
}

/// The next state by the code of the answer, if there was one.
fn next(before: Health, code: Option<u16>) -> Health {
    match (code, before) {
        (Some(200), _) => Health::Ready,
        (_, Health::Starting) => Health::Starting,
        (Some(_), _) => Health::NotReady,
        (None, _) => Health::Unreachable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_follows_the_answers() {
        let answers = [None, Some(503), Some(200), Some(503), None, None, Some(200)];
        let mut health = Health::default();
        let seen: Vec<_> = answers
            .iter()
            .map(|a| {
                health = next(health, *a);
                health
            })
            .collect();
        use Health::{NotReady, Ready, Starting, Unreachable};
        assert_eq!(seen, [Starting, Starting, Ready, NotReady, Unreachable, Unreachable, Ready]);
    }
}
