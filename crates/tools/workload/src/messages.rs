//! Transactions that append a token to a list and publish it on the channel of that name, in `MULTI` and in scripts. The messages of a
//! channel must arrive in the order of its list, each at most once, and only for tokens that were appended.
//!
//! A deposed leader may publish late, so a message is excused if a leader was elected while its request was under way. The shell reports
//! messages and elections, so the workload runs only in the simulator. It asks for its pipelines to be sent in two pieces.

use crate::calls::{Answer, broken, calls_of};
use crate::key_pool::{KeyPool, UseLimit};
use crate::options::{Pace, words};
use crate::{ClientId, Namespace, Observation, Operation, Options, Request, Step, Violation, Workload};
use bytes::Bytes;
use command::Reply;
use std::collections::{BTreeMap, BTreeSet};
use stdx::{Mono, Rng};

const NAME: &str = "messages";
const USE_LIMIT: UseLimit = UseLimit { uses: 200, unknown: u32::MAX };
const KEYS: u32 = 3;
/// The most transactions of a pipeline.
const LENGTH_MAX: u64 = 3;
/// Its first key chooses the coordinator.
const SCRIPT: &[u8] =
    b"redis.call('LLEN', KEYS[1]) redis.call('RPUSH', KEYS[2], ARGV[1]) return redis.call('PUBLISH', KEYS[2], ARGV[1])";

/// See the module.
#[derive(Debug)]
pub struct Messages {
    pace: Pace,
    pool: KeyPool,
    elections: u64,
    /// Each token, with the number of elections when it was sent.
    tokens: BTreeMap<Bytes, u64>,
    /// The messages of each channel in the order of arrival, and whether each is excused.
    published: BTreeMap<Bytes, Vec<(Bytes, bool)>>,
    /// The last words of the commands in requests of unknown outcome. Those may still run after the final reads.
    abandoned: BTreeSet<Bytes>,
    is_concluding: bool,
}

impl Messages {
    /// A workload on a few lists.
    #[must_use]
    pub fn new(options: &Options) -> Messages {
        let options = &Options { namespaces: vec![Namespace::Plain], keys: KEYS, ..options.clone() };
        let (tokens, published, abandoned) = Default::default();
        Messages {
            pace: Pace::new(options),
            pool: KeyPool::new(options, NAME, USE_LIMIT),
            elections: 0,
            tokens,
            published,
            abandoned,
            is_concluding: false,
        }
    }

    /// Whether a key is one of this workload's lists, to which every `RPUSH` that runs adds an element.
    #[must_use]
    pub fn owns(key: &[u8]) -> bool {
        key.splitn(3, |byte| *byte == b':').nth(1) == Some(NAME.as_bytes())
    }

    fn transaction(&mut self, rng: &mut Rng) -> Vec<Vec<Bytes>> {
        let [other, key] = [(); 2].map(|()| self.pool.name(self.pool.pick(rng)).clone());
        let token = Bytes::from(self.tokens.len().to_string());
        self.pool.used(&key, true);
        self.tokens.insert(token.clone(), self.elections);
        let append = words(&[b"RPUSH", &key, &token]);
        match rng.below(4) {
            0 => vec![append],
            1 => vec![words(&[b"EVAL", SCRIPT, b"2", &other, &key, &token])],
            _ => {
                let (read, publish) = (words(&[b"LLEN", &other]), words(&[b"PUBLISH", &key, &token]));
                vec![words(&[b"MULTI"]), read, append, publish, words(&[b"EXEC"])]
            }
        }
    }
}

/// Compares the messages of a channel with its final list.
fn compare(list: &[Reply], messages: &[(Bytes, bool)]) -> Result<(), String> {
    let place_of = |token: &Bytes| list.iter().position(|element| matches!(element, Reply::Bulk(it) if it == token));
    let (mut is_published, mut latest) = (vec![false; list.len()], 0);
    for (token, is_excused) in messages {
        let place = place_of(token).ok_or_else(|| format!("{token:?} was published, but never appended"))?;
        if std::mem::replace(&mut is_published[place], true) {
            return Err(format!("{token:?} was published twice"));
        }
        if place < latest && !is_excused {
            return Err(format!("element {place} of a list was published after element {latest}"));
        }
        latest = latest.max(place);
    }
    Ok(())
}

impl Workload for Messages {
    fn name(&self) -> &'static str {
        NAME
    }

    fn next(&mut self, client: ClientId, _now: Mono, rng: &mut Rng) -> Step {
        self.pace.idle(client, rng).unwrap_or_else(|| {
            let commands = (0..rng.range(1, LENGTH_MAX + 1)).flat_map(|_| self.transaction(rng)).collect();
            Step::Send(Request { namespace: Namespace::Plain, commands })
        })
    }

    fn ended(&mut self, operation: &Operation) {
        if calls_of(0, operation).any(|call| call.answer == Answer::Unknown) {
            self.abandoned.extend(operation.request.commands.iter().filter_map(|words| words.last().cloned()));
        }
    }

    fn sends_in_pieces(&self) -> bool {
        true
    }

    fn observe(&mut self, observation: Observation<'_>) {
        match observation {
            Observation::Election => self.elections += 1,
            Observation::Message { payload, .. } if self.is_concluding && self.abandoned.contains(payload) => {}
            Observation::Message { channel, payload } if channel.starts_with(self.pool.prefix().as_bytes()) => {
                let is_excused = self.tokens.get(payload).is_some_and(|elections| *elections < self.elections);
                self.published.entry(channel.clone()).or_default().push((payload.clone(), is_excused));
            }
            Observation::Message { .. } => {}
        }
    }

    fn conclusion(&mut self) -> Vec<Request> {
        self.is_concluding = true;
        self.pool.conclusion(|key| words(&[b"LRANGE", key, b"0", b"-1"]))
    }

    fn check(&self, history: &[Operation]) -> Result<(), Violation> {
        let mut lists = BTreeMap::new();
        for call in history.iter().enumerate().flat_map(|(position, operation)| calls_of(position, operation)) {
            if let (b"LRANGE", Some(Reply::Array(list))) = (call.name(), call.reply()) {
                lists.insert(call.key(), (call.position, list));
            }
        }
        lists.into_iter().try_for_each(|(key, (position, list))| {
            let messages = self.published.get(key).map_or(&[][..], Vec::as_slice);
            compare(list, messages).map_err(|what| broken(NAME, what, key, &[position]))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_may_be_missing_but_not_reordered_repeated_or_invented() {
        let list = [b"a", b"b", b"c"].map(|token| Reply::bulk(token));
        let is_valid = |messages: &[(&'static str, bool)]| {
            compare(
                &list,
                &Vec::from_iter(messages.iter().map(|(token, is_excused)| (Bytes::from(*token), *is_excused))),
            )
            .is_ok()
        };
        assert!(is_valid(&[("a", false), ("c", false)]) && is_valid(&[("c", false), ("a", true)]));
        assert!(!is_valid(&[("c", true), ("a", false)]));
        assert!(!is_valid(&[("a", true), ("a", true)]) && !is_valid(&[("d", true)]));
    }
}
