//! Locks as Redis clients build them: `SET NX` with a unique token, and a script that deletes the key if it still holds the token. No two
//! clients may hold a lock at once.
//!
//! The locks have no expiry, so the checker needs no assumption about clocks. A token that nobody holds, because its acquisition or release
//! had an unknown outcome, is released by the next client that finds it.

use bytes::Bytes;
use command::Reply;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{Mono, Rng};
use workload::{ClientId, Namespace, Operation, Options, Outcome, Request, Step, Violation, Workload};

const NAME: &str = "lock";
const RELEASE: &[u8] = b"if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";
/// Few, so that clients contend.
const LOCKS: usize = 2;
/// Fewer acquisitions prove nothing. Locks that cannot be released give at most `LOCKS`.
const HOLDS_MIN: usize = 10;

/// See the module.
#[derive(Debug)]
pub(crate) struct Lock {
    keys: Vec<(Namespace, String)>,
    think: Duration,
    tokens: u64,
    /// The tokens that are being acquired or are held.
    live: BTreeSet<Bytes>,
    /// The release that a client sends next.
    releases: BTreeMap<ClientId, Request>,
    rested: BTreeSet<ClientId>,
}

impl Lock {
    pub(crate) fn new(options: &Options) -> Lock {
        let key = |(index, namespace): (usize, &Namespace)| (*namespace, format!("{}{NAME}:{index}", options.prefix));
        Lock {
            keys: options.namespaces.iter().cycle().take(LOCKS).enumerate().map(key).collect(),
            think: options.think,
            tokens: 0,
            live: BTreeSet::new(),
            releases: BTreeMap::new(),
            rested: BTreeSet::new(),
        }
    }
}

/// The key and token of an acquisition, and its replies.
fn acquisition(operation: &Operation) -> Option<(&Bytes, &Bytes, &[Reply])> {
    let [_, key, token, _] = operation.request.commands.first()?.as_slice() else { return None };
    Some((key, token, if let Outcome::Answered(replies) = &operation.outcome { replies } else { &[] }))
}

/// The token of a release.
fn release(request: &Request) -> Option<&Bytes> {
    request.commands.first()?.get(4)
}

impl Workload for Lock {
    fn name(&self) -> &'static str {
        NAME
    }

    fn next(&mut self, client: ClientId, _now: Mono, rng: &mut Rng) -> Step {
        if self.rested.insert(client) {
            return Step::Wait(self.think.mul_f64(2.0 * rng.unit()));
        }
        self.rested.remove(&client);
        if let Some(request) = self.releases.remove(&client) {
            self.live.retain(|token| Some(token) != release(&request));
            return Step::Send(request);
        }
        let (namespace, key) = &self.keys[rng.below(self.keys.len() as u64) as usize];
        self.tokens += 1;
        let token = format!("t{}", self.tokens);
        let mut request = Request::one(*namespace, ["SET", key, &token, "NX"]);
        request.commands.extend(Request::one(*namespace, ["GET", key]).commands);
        self.live.insert(token.into());
        Step::Send(request)
    }

    fn ended(&mut self, operation: &Operation) {
        let Some((key, own, replies)) = acquisition(operation) else { return };
        let token = match replies {
            [Reply::Simple(_), ..] => own,
            [_, Reply::Bulk(found)] if !self.live.contains(found) => {
                self.live.remove(own);
                found
            }
            _ => {
                self.live.remove(own);
                return;
            }
        };
        let words: [&[u8]; 5] = [b"EVAL", RELEASE, b"1", key, token];
        self.releases.insert(operation.client, Request::one(operation.request.namespace, words));
    }

    fn conclusion(&mut self) -> Vec<Request> {
        Vec::new()
    }

    /// A client certainly holds a lock from the reply to its acquisition until the first release of its token is sent.
    fn check(&self, history: &[Operation]) -> Result<(), Violation> {
        let mut released: BTreeMap<&Bytes, Mono> = BTreeMap::new();
        for operation in history {
            if let Some(token) = release(&operation.request) {
                released.entry(token).or_insert(operation.invoked);
            }
        }
        let mut holds = Vec::new();
        for (position, operation) in history.iter().enumerate() {
            if let Some((key, token, [Reply::Simple(_), ..])) = acquisition(operation) {
                holds.push((key, operation.ended, released.get(token).copied().unwrap_or(Mono(u64::MAX)), position));
            }
        }
        holds.sort_unstable();
        for pair in holds.windows(2) {
            if let [(key, _, until, first), (next_key, from, _, second)] = *pair
                && key == next_key
                && from < until
            {
                let (holder, intruder) = (history[first].client.0, history[second].client.0);
                let what = format!("client {intruder} acquired a lock that client {holder} held");
                let (key, operations) = (Some(key.clone()), vec![first, second]);
                return Err(Violation { workload: NAME, what, key, operations, undecided: false });
            }
        }
        if holds.len() < HOLDS_MIN {
            let what = format!("locks were acquired {} times, and {HOLDS_MIN} are needed", holds.len());
            return Err(Violation { workload: NAME, what, key: None, operations: Vec::new(), undecided: true });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::tests::operation;

    fn acquire(token: &str, at: u64) -> Operation {
        operation(&format!("SET k {token} NX"), at, Some(Reply::OK))
    }

    #[test]
    fn a_lock_is_free_only_once_its_release_was_sent() {
        let lock = Lock::new(&Options::default());
        let unknown_release = operation("EVAL script 1 k t1", 20, None);
        let hold = |n: u64| {
            [acquire(&format!("t{n}"), 20 * n), operation(&format!("EVAL script 1 k t{n}"), 20 * n + 10, None)]
        };
        assert_eq!(lock.check(&(0..10).flat_map(hold).collect::<Vec<_>>()), Ok(()));
        let violation = lock.check(&[acquire("t1", 10), acquire("t2", 15), unknown_release]).unwrap_err();
        assert_eq!((violation.operations, violation.undecided), (vec![0, 1], false));
    }

    #[test]
    fn a_lock_that_is_never_released_decides_nothing() {
        let contended = (2..50).map(|n| operation(&format!("SET k t{n} NX"), 10 * n, Some(Reply::Null)));
        let history: Vec<_> = [acquire("t1", 10)].into_iter().chain(contended).collect();
        assert!(Lock::new(&Options::default()).check(&history).unwrap_err().undecided);
    }

    #[test]
    fn only_an_abandoned_token_is_released_by_others() {
        let mut lock = Lock::new(&Options::default());
        let outcome = Outcome::Answered(vec![Reply::Null, Reply::Bulk("t1".into())]);
        let contended = Operation { outcome, ..acquire("t2", 20) };
        lock.live.insert("t1".into());
        lock.ended(&contended);
        assert!(lock.releases.is_empty());
        lock.ended(&operation("SET k t1 NX", 10, None));
        lock.ended(&contended);
        assert_eq!(release(&lock.releases[&contended.client]).unwrap(), "t1");
    }
}
