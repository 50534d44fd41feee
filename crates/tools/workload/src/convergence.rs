//! Writes to the same keys at all sites of an available namespace. The shell waits until the sites are equal, and has
//! [`Convergence::judge`] compare their data with the history:
//!
//! - Every acknowledged increment counts once. Counters have a TTL that only a wrong clock can reach.
//! - A member that was added and not removed is present, and one that was removed stays absent. No member is added twice.
//!
//! A write at a site that may be removed by force counts as one of unknown outcome.

use crate::calls::{Answer, Call, calls_of};
use crate::isolation::LOGIN;
use crate::options::words;
use crate::{ClientId, Namespace, Operation, Request, Step, Violation, Workload};
use bytes::Bytes;
use command::Reply;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{Mono, Rng};

/// The keys of each kind.
const KEYS: u64 = 3;
/// More members than a page of the feed holds.
const BULK_MEMBERS: u64 = 270;
/// A removal aims at one of so many latest members.
const RECENT: u64 = 20;
/// Longer than a history, and shorter than a leap of a clock.
const COUNTER_TTL_S: u64 = 1_800;
const THINK_MS_MAX: u64 = 100;

/// The value or the members of each present key.
pub type SiteData = BTreeMap<Bytes, BTreeSet<Bytes>>;

/// See the module.
#[derive(Debug)]
pub struct Convergence {
    port: Namespace,
    /// One for each site, and one that leaves the choice to the node.
    logins: Vec<String>,
    members: u64,
    refused: BTreeSet<ClientId>,
}

impl Convergence {
    /// The name of the namespace.
    pub const NAMESPACE: &str = "carts";
    /// What begins the keys that always have a short TTL.
    pub const EXPIRING: &str = "expiring";

    /// A workload for sites with these names.
    #[must_use]
    pub fn new(port: Namespace, sites: &[String]) -> Convergence {
        let named = sites.iter().map(|site| format!("{}@{site}", Self::NAMESPACE));
        Convergence {
            port,
            logins: named.chain([Self::NAMESPACE.to_owned()]).collect(),
            members: 0,
            refused: BTreeSet::new(),
        }
    }

    /// All keys, each with the command that reads it.
    pub fn reads() -> impl Iterator<Item = [Bytes; 2]> {
        let kinds =
            [("GET", "counter"), ("GET", "string"), ("GET", Self::EXPIRING), ("SMEMBERS", "set"), ("SMEMBERS", "bulk")];
        kinds
            .into_iter()
            .flat_map(|(read, kind)| (0..KEYS).map(move |key| [read.into(), format!("{kind}{key}").into()]))
    }

    fn draw(&mut self, rng: &mut Rng) -> String {
        let key = rng.below(KEYS);
        match rng.below(400) {
            0 => (0..BULK_MEMBERS).fold("SADD bulk0".to_owned(), |line, member| format!("{line} {member}")),
            1..5 => "DEL bulk0".to_owned(),
            5..30 => format!("SET {}{key} value PX {}", Self::EXPIRING, rng.range(1, 2_000)),
            30..70 => format!("SET string{key} {}", rng.next_u64()),
            70..100 => format!("DEL string{key}"),
            100..110 => format!("EXPIRE counter{key} {COUNTER_TTL_S}"),
            110..200 => format!("INCR counter{key}"),
            200..280 => {
                self.members += 1;
                format!("SADD set{} {}", self.members % KEYS, self.members)
            }
            _ => {
                let member = self.members.saturating_sub(rng.below(RECENT));
                format!("SREM set{} {member}", member % KEYS)
            }
        }
    }

    /// Compares the data on which the sites have agreed with the history. `expendable` names a site that is removed by force.
    ///
    /// # Errors
    /// What was lost, doubled or brought back.
    pub fn judge(history: &[Operation], data: &SiteData, expendable: Option<&str>) -> Result<(), String> {
        let mut by_target = BTreeMap::<&[Bytes], Vec<Call<'_>>>::new();
        for call in history.iter().filter_map(|operation| write_of(operation, expendable)) {
            by_target.entry(&call.words[1..]).or_default().push(call);
        }
        for (target, calls) in by_target {
            // How many of these commands have had an effect, at least and at most.
            let effects = |name: &[u8]| {
                let named = || calls.iter().filter(|call| call.name() == name);
                let least = named().filter(|call| matches!(call.reply(), Some(Reply::Integer(1..)))).count();
                (least, least + named().filter(|call| call.answer == Answer::Unknown).count())
            };
            match target {
                [key] if key.starts_with(b"counter") => {
                    let value = data.get(key).and_then(|value| command::integer(value.first()?)).unwrap_or(0);
                    let (least, most) = effects(b"INCR");
                    if !(least..=most).contains(&(value as usize)) {
                        return Err(format!("{} is {value} after {least} to {most} increments", key.escape_ascii()));
                    }
                }
                [key, member] if key.starts_with(b"set") => {
                    let is_present = data.get(key).is_some_and(|members| members.contains(member));
                    let what = match (is_present, effects(b"SADD"), effects(b"SREM")) {
                        (true, (_, 0), _) => "was never added",
                        (true, _, (1.., _)) => "is back after its removal",
                        (false, (1.., _), (_, 0)) => "is lost",
                        _ => continue,
                    };
                    return Err(format!("member {} of {} {what}", member.escape_ascii(), key.escape_ascii()));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// The write behind an operation's login. If that has failed, the write has gone wherever the connection was.
fn write_of<'a>(operation: &'a Operation, expendable: Option<&str>) -> Option<Call<'a>> {
    let mut calls = calls_of(0, operation);
    let (login, write) = (calls.next()?, calls.next()?);
    let site = login.words[1].split(|byte| *byte == b'@').nth(1);
    let is_safe = login.reply().is_some_and(|reply| !reply.is_error())
        && expendable.is_none_or(|name| site.is_some_and(|site| site != name.as_bytes()));
    let is_doubtful = !is_safe && write.reply().is_some_and(|reply| !reply.is_error());
    Some(if is_doubtful { Call { answer: Answer::Unknown, ..write } } else { write })
}

impl Workload for Convergence {
    fn name(&self) -> &'static str {
        "convergence"
    }

    fn next(&mut self, client: ClientId, _now: Mono, rng: &mut Rng) -> Step {
        if rng.one_in(2) {
            return Step::Wait(Duration::from_millis(rng.below(THINK_MS_MAX)));
        }
        if rng.one_in(50) {
            return Step::Reconnect;
        }
        let mut commands = vec![words(&[LOGIN, self.logins[client.0 as usize % self.logins.len()].as_bytes()])];
        if !self.refused.contains(&client) {
            commands.push(self.draw(rng).split(' ').map(|word| word.to_owned().into()).collect());
        }
        Step::Send(Request { namespace: self.port, commands })
    }

    fn ended(&mut self, operation: &Operation) {
        match calls_of(0, operation).next().and_then(|login| login.reply()) {
            Some(reply) if !reply.is_error() => self.refused.remove(&operation.client),
            _ => self.refused.insert(operation.client),
        };
    }

    fn conclusion(&mut self) -> Vec<Request> {
        Vec::new()
    }

    /// A site may lag by any time, so replies alone contradict nothing.
    fn check(&self, _history: &[Operation]) -> Result<(), Violation> {
        Ok(())
    }
}
