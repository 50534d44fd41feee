//! Keys with a time to live must not go early. Time is this process' monotonic clock.
//!
//! Each key is written together with a witness that does not expire, which tells an early expiry from a lost write.

use command::Reply;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{Mono, Rng};
use workload::{ClientId, Namespace, Operation, Options, Outcome, Request, Step, Violation, Workload};

pub(crate) const NAME: &str = "expiry";
/// In seconds. The short one finds small steps of a clock, and the long one outlasts every run.
const TTLS: [u64; 2] = [15, 3_600];
/// Clocks that are synchronised differ by less.
const TOLERANCE: Duration = Duration::from_secs(2);
/// Reads choose among this many of the latest keys.
const RECENT_KEYS: usize = 200;

/// See the module.
#[derive(Debug)]
pub(crate) struct Expiry {
    options: Options,
    keys: Vec<(Namespace, String)>,
    rested: BTreeSet<ClientId>,
}

impl Expiry {
    pub(crate) fn new(options: &Options) -> Expiry {
        Expiry { options: options.clone(), keys: Vec::new(), rested: BTreeSet::new() }
    }
}

fn witness(key: &str) -> String {
    format!("{key}:witness")
}

fn read((namespace, key): &(Namespace, String)) -> Request {
    Request::one(*namespace, ["MGET", key, &witness(key)])
}

impl Workload for Expiry {
    fn name(&self) -> &'static str {
        NAME
    }

    fn next(&mut self, client: ClientId, _now: Mono, rng: &mut Rng) -> Step {
        if self.rested.insert(client) {
            return Step::Wait(self.options.think.mul_f64(2.0 * rng.unit()));
        }
        self.rested.remove(&client);
        let count = self.keys.len();
        if count > 0 && rng.one_in(2) {
            return Step::Send(read(&self.keys[count - 1 - rng.below(count.min(RECENT_KEYS) as u64) as usize]));
        }
        let namespace = self.options.namespaces[count % self.options.namespaces.len()];
        let key = format!("{}{NAME}:{{{count}}}", self.options.prefix);
        let ttl = TTLS[rng.below(TTLS.len() as u64) as usize].to_string();
        let mut request = Request::one(namespace, ["SET", &key, "v", "EX", &ttl]);
        request.commands.extend(Request::one(namespace, ["SET", &witness(&key), "v"]).commands);
        self.keys.push((namespace, key));
        Step::Send(request)
    }

    fn ended(&mut self, _operation: &Operation) {}

    /// The oldest keys have lived through every fault.
    fn conclusion(&mut self) -> Vec<Request> {
        self.keys.iter().take(RECENT_KEYS).map(read).collect()
    }

    fn check(&self, history: &[Operation]) -> Result<(), Violation> {
        let mut writes = BTreeMap::new();
        for (position, operation) in history.iter().enumerate() {
            let (Some(words), Outcome::Answered(replies)) = (operation.request.commands.first(), &operation.outcome)
            else {
                continue;
            };
            match (words.as_slice(), replies.as_slice()) {
                ([_, key, _, _, ttl], [Reply::Simple(_), Reply::Simple(_)]) => {
                    let ttl = Duration::from_secs(String::from_utf8_lossy(ttl).parse().unwrap_or(0));
                    writes.insert(key, (position, operation.ended, operation.invoked + ttl));
                }
                ([_, key, _], [Reply::Array(values)]) => {
                    let (Some(&(write, acknowledged, deadline)), [Reply::Null, witness]) =
                        (writes.get(key), &values[..])
                    else {
                        continue;
                    };
                    let early = deadline.since(operation.ended);
                    if acknowledged <= operation.invoked && early > TOLERANCE {
                        let name = String::from_utf8_lossy(key);
                        let what = match witness {
                            Reply::Null => format!("the acknowledged write of {name} is missing"),
                            _ => format!("{name} expired at least {} s early", early.as_secs()),
                        };
                        return Err(Violation {
                            workload: NAME,
                            what,
                            key: Some(key.clone()),
                            operations: vec![write, position],
                            undecided: false,
                        });
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}
