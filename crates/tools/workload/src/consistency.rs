//! Reads at every consistency level, through the Redis protocol or etcd's.
//!
//! Every write is told a version of its key: the result of `INCR`, or the revision of a put. Every read shows one. So the checker only
//! compares numbers. Sessions continue on other connections, and in other clients, through tokens.

mod checker;
mod etcd_call;
mod events;
#[cfg(test)]
mod tests;

pub use etcd_call::EtcdCall;

use crate::key_pool::key_prefix;
use crate::options::{Pace, words};
use crate::{ClientId, Coverage, Namespace, Operation, Options, Request, Step, Violation, Workload};
use bytes::Bytes;
use command::Consistency;
use events::Event;
use std::collections::BTreeMap;
use stdx::{Mono, Rng};

const NAME: &str = "consistency";

/// Staleness bounds, from less than a heartbeat interval to more than an election timeout.
const BOUNDS_MS: [u32; 5] = [20, 150, 300, 1_000, 3_000];
/// Most keys in each namespace. Few keys change often, so a stale replica shows.
const KEYS_MAX: u64 = 4;
/// Most reads and writes in one pipeline.
const PIPELINE_MAX: u64 = 5;
/// One step in this many is a reconnect, to any node.
const RECONNECT_ONE_IN: u64 = 40;
/// One client in this many only reads, so it keeps working on a node that is cut off.
const READER_ONE_IN: u64 = 3;

/// The protocol that a workload's clients speak.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// `INCR`, `GET` and the `POLDER` commands.
    Redis,
    /// [`EtcdCall`]s.
    Etcd,
}

/// See the module.
#[derive(Debug)]
pub struct WeakReads {
    protocol: Protocol,
    drift_ppm: u64,
    prefix: String,
    namespaces: Vec<Namespace>,
    keys: u64,
    pace: Pace,
    puts: u64,
    /// The last token that each client was given.
    own_tokens: BTreeMap<(ClientId, Namespace), Bytes>,
    /// The last token that any client was given.
    last_tokens: BTreeMap<Namespace, Bytes>,
}

impl WeakReads {
    /// A workload for nodes whose monotonic clocks run up to `drift_ppm` parts per million slow.
    #[must_use]
    pub fn new(options: &Options, protocol: Protocol, drift_ppm: u64) -> WeakReads {
        let is_plain = protocol == Protocol::Etcd || options.namespaces.is_empty();
        WeakReads {
            protocol,
            drift_ppm,
            prefix: key_prefix(options, NAME),
            namespaces: if is_plain { vec![Namespace::Plain] } else { options.namespaces.clone() },
            keys: options.key_count().min(KEYS_MAX),
            pace: Pace::new(options),
            puts: 0,
            own_tokens: BTreeMap::new(),
            last_tokens: BTreeMap::new(),
        }
    }

    fn key(&self, namespace: Namespace, number: u64) -> Bytes {
        format!("{}{}.{number}", self.prefix, namespace as u8).into()
    }

    /// The token to send with a request, if any: the client's own, or one that another client passed on.
    fn token(&self, client: ClientId, namespace: Namespace, rng: &mut Rng) -> Option<Bytes> {
        match rng.below(3) {
            0 => self.own_tokens.get(&(client, namespace)).cloned(),
            1 => self.last_tokens.get(&namespace).cloned(),
            _ => None,
        }
    }

    fn pipeline(&self, client: ClientId, namespace: Namespace, rng: &mut Rng) -> Vec<Vec<Bytes>> {
        let mut commands = Vec::new();
        if let Some(token) = self.token(client, namespace, rng) {
            commands.push(words(&[b"POLDER", b"TOKEN", &token]));
        }
        if rng.one_in(3) {
            commands.push(words(&[b"POLDER", b"CONSISTENCY", draw_level(rng).to_string().as_bytes()]));
        }
        let mut key = self.key(namespace, rng.below(self.keys));
        let count = if rng.one_in(3) { rng.range(2, PIPELINE_MAX + 1) } else { 1 };
        for _ in 0..count {
            if writes(client, rng) {
                commands.push(words(&[b"INCR", &key[..]]));
            } else {
                if rng.one_in(2) {
                    commands.push(words(&[b"POLDER", b"CONSISTENCY", draw_level(rng).to_string().as_bytes(), b"ONCE"]));
                }
                commands.push(words(&[b"GET", &key[..]]));
            }
            if rng.one_in(3) {
                key = self.key(namespace, rng.below(self.keys));
            }
        }
        if rng.one_in(2) {
            commands.push(words(&[b"POLDER", b"TOKEN"]));
        }
        commands
    }

    fn etcd_call(&mut self, client: ClientId, rng: &mut Rng) -> EtcdCall {
        let key = self.key(Namespace::Plain, rng.below(self.keys));
        let token = self.token(client, Namespace::Plain, rng);
        if writes(client, rng) {
            self.puts += 1;
            let value = Some(format!("v{}", self.puts).into());
            EtcdCall { key, value, level: Consistency::Linearizable, token }
        } else {
            EtcdCall { key, value: None, level: draw_level(rng), token }
        }
    }
}

fn writes(client: ClientId, rng: &mut Rng) -> bool {
    client.0 % READER_ONE_IN != READER_ONE_IN - 1 && rng.one_in(2)
}

fn draw_level(rng: &mut Rng) -> Consistency {
    match rng.below(10) {
        0 => Consistency::Linearizable,
        1 => Consistency::Eventual,
        2..=5 => Consistency::Bounded(BOUNDS_MS[rng.below(BOUNDS_MS.len() as u64) as usize]),
        _ => Consistency::Session,
    }
}

impl Workload for WeakReads {
    fn name(&self) -> &'static str {
        NAME
    }

    fn next(&mut self, client: ClientId, _now: Mono, rng: &mut Rng) -> Step {
        if let Some(step) = self.pace.idle(client, rng) {
            return step;
        }
        if rng.one_in(RECONNECT_ONE_IN) {
            return Step::Reconnect;
        }
        let namespace = self.namespaces[rng.below(self.namespaces.len() as u64) as usize];
        let commands = match self.protocol {
            Protocol::Redis => self.pipeline(client, namespace, rng),
            Protocol::Etcd => vec![self.etcd_call(client, rng).words()],
        };
        Step::Send(Request { namespace, commands })
    }

    fn ended(&mut self, operation: &Operation) {
        let namespace = operation.request.namespace;
        // The checker reports a reply that makes no sense.
        for event in events::of(0, operation).unwrap_or_default() {
            if let Event::TokenIssued(token) = event {
                self.own_tokens.insert((operation.client, namespace), token.clone());
                self.last_tokens.insert(namespace, token);
            }
        }
    }

    fn conclusion(&mut self) -> Vec<Request> {
        let read = |namespace, number| {
            let key = self.key(namespace, number);
            let command = match self.protocol {
                Protocol::Redis => words(&[b"GET", &key[..]]),
                Protocol::Etcd => EtcdCall { key, value: None, level: Consistency::Linearizable, token: None }.words(),
            };
            Request { namespace, commands: vec![command] }
        };
        self.namespaces.iter().flat_map(|namespace| (0..self.keys).map(|number| read(*namespace, number))).collect()
    }

    fn check(&self, history: &[Operation]) -> Result<(), Violation> {
        checker::check(history, &self.prefix, self.drift_ppm).map(drop)
    }

    fn coverage(&self, history: &[Operation]) -> Vec<Coverage> {
        checker::check(history, &self.prefix, self.drift_ppm).unwrap_or_default()
    }
}
