//! Namespace isolation: clients log in to different namespaces and write unique values under the same keys, while an operator creates and
//! deletes those namespaces. A value may be read only in the namespace in which it was written.
//!
//! A name can be used again after a deletion, so namespaces are told apart by number. Clients cannot see that number: the shell runs
//! [`Isolation::login`] as `AUTH NAME/default`, and replies with the number that the name has on that node.

use crate::calls::{Answer, Call, broken, calls_of};
use crate::key_pool::key_prefix;
use crate::options::{Pace, words};
use crate::{ClientId, Coverage, Namespace, Operation, Options, Request, Step, Violation, Workload};
use bytes::Bytes;
use command::Reply;
use std::collections::{BTreeMap, BTreeSet};
use stdx::{Mono, Rng};

const NAME: &str = "namespaces";
/// The first word of a login. No command has this name.
pub(crate) const LOGIN: &[u8] = b"LOGIN";
/// The namespaces behind the two ports, which always exist.
const BUILT_IN: [&str; 2] = ["default", "cluster"];
/// Most keys. Few keys make it likely that another namespace has a value under the one that is read.
const KEYS_MAX: u64 = 3;
/// One request in this many goes to another namespace than the client's last one.
const SWITCH_ONE_IN: u64 = 20;
/// One client in this many keeps its connection and its login, so that they outlive the namespace.
const STAYS_ONE_IN: u64 = 3;
/// Such a client reconnects this many times less often than the others, unless it is refused.
const STAYS_LONGER: u64 = 6;

/// See the module.
#[derive(Debug)]
pub struct Isolation {
    prefix: String,
    port: Namespace,
    keys: u64,
    pace: Pace,
    values: u64,
    /// The namespace that each client wants to use.
    wanted: BTreeMap<ClientId, &'static str>,
    /// The connection on which each client last logged in, while it still uses that one.
    logged_in: BTreeMap<ClientId, u64>,
    /// Clients that stay and were refused. They try another node.
    refused: BTreeSet<ClientId>,
}

impl Isolation {
    /// The names of the namespaces that the operator is to create and delete.
    pub const TENANTS: [&str; 2] = ["tenant-a", "tenant-b"];

    /// A workload on the port of the options' last namespace.
    #[must_use]
    pub fn new(options: &Options) -> Isolation {
        Isolation {
            prefix: key_prefix(options, NAME),
            port: options.namespaces.last().copied().unwrap_or(Namespace::Plain),
            keys: options.key_count().min(KEYS_MAX),
            pace: Pace::new(options),
            values: 0,
            wanted: BTreeMap::new(),
            logged_in: BTreeMap::new(),
            refused: BTreeSet::new(),
        }
    }

    /// The namespace that these words log in to; `None` for any other command.
    #[must_use]
    pub fn login(words: &[Bytes]) -> Option<&str> {
        let [first, name] = words else { return None };
        std::str::from_utf8(name).ok().filter(|_| first == LOGIN)
    }

    /// The namespace to log in to before the client's next command, if any.
    fn next_login(&mut self, client: ClientId, rng: &mut Rng) -> Option<&'static str> {
        let pick = |names: [&'static str; 2], rng: &mut Rng| names[rng.below(2) as usize];
        if stays(client) {
            return (!self.logged_in.contains_key(&client)).then(|| pick(Isolation::TENANTS, rng));
        }
        if rng.one_in(SWITCH_ONE_IN) {
            self.wanted.remove(&client);
        }
        let draw = || pick(if rng.one_in(5) { BUILT_IN } else { Isolation::TENANTS }, rng);
        Some(*self.wanted.entry(client).or_insert_with(draw))
    }
}

fn stays(client: ClientId) -> bool {
    client.0 % STAYS_ONE_IN == STAYS_ONE_IN - 1
}

impl Workload for Isolation {
    fn name(&self) -> &'static str {
        NAME
    }

    fn next(&mut self, client: ClientId, _now: Mono, rng: &mut Rng) -> Step {
        if self.refused.remove(&client) {
            self.logged_in.remove(&client);
            return Step::Reconnect;
        }
        match self.pace.idle(client, rng) {
            Some(Step::Reconnect) if stays(client) && !rng.one_in(STAYS_LONGER) => {}
            Some(step) => return step,
            None => {}
        }
        let login = self.next_login(client, rng).map(|name| words(&[LOGIN, name.as_bytes()]));
        let key = format!("{}{}", self.prefix, rng.below(self.keys));
        let command = if rng.one_in(4) {
            self.values += 1;
            words(&[b"SET", key.as_bytes(), format!("v{}", self.values).as_bytes()])
        } else {
            words(&[b"GET", key.as_bytes()])
        };
        // On the cluster port a client changes connections with each redirection.
        let port = if stays(client) { Namespace::Plain } else { self.port };
        Step::Send(Request { namespace: port, commands: login.into_iter().chain([command]).collect() })
    }

    fn ended(&mut self, operation: &Operation) {
        let Operation { client, connection, .. } = *operation;
        if stays(client) && calls_of(0, operation).any(|call| call.answer == Answer::Refused) {
            self.refused.insert(client);
        }
        if calls_of(0, operation).any(|call| matches!(call.reply(), Some(Reply::Integer(_)))) {
            self.logged_in.insert(client, connection);
        } else if self.logged_in.get(&client) != Some(&connection) {
            self.logged_in.remove(&client);
        }
    }

    fn conclusion(&mut self) -> Vec<Request> {
        Vec::new()
    }

    fn check(&self, history: &[Operation]) -> Result<(), Violation> {
        check(history, &self.prefix).map(drop)
    }

    fn coverage(&self, history: &[Operation]) -> Vec<Coverage> {
        check(history, &self.prefix).unwrap_or_default()
    }
}

/// The namespace of a connection.
#[derive(Clone, Copy, Debug)]
struct Place<'a> {
    name: &'a str,
    /// `None` before the first login, and after one whose reply was lost.
    number: Option<i64>,
}

impl Place<'_> {
    fn may_be(self, other: Place<'_>) -> bool {
        self.name == other.name && self.number.zip(other.number).is_none_or(|(ours, theirs)| ours == theirs)
    }

    fn show(self) -> String {
        self.number.map_or_else(|| self.name.to_owned(), |number| format!("{} (number {number})", self.name))
    }
}

/// Each command on a key with the namespaces in which it may have run: two after a login of unknown outcome, otherwise one.
fn locate<'a>(history: &'a [Operation], prefix: &str) -> Vec<(Call<'a>, Vec<Place<'a>>)> {
    let mut connections: BTreeMap<u64, Vec<Place<'a>>> = BTreeMap::new();
    let mut located = Vec::new();
    for (position, operation) in history.iter().enumerate() {
        let of_port = Place { name: BUILT_IN[operation.request.namespace as usize], number: None };
        let places = connections.entry(operation.connection).or_insert_with(|| vec![of_port]);
        for call in calls_of(position, operation) {
            match (Isolation::login(call.words), call.answer) {
                (Some(name), Answer::Done(Reply::Integer(number))) => {
                    *places = vec![Place { name, number: Some(*number) }];
                }
                (Some(name), Answer::Unknown) => places.push(Place { name, number: None }),
                (None, _) if call.key().starts_with(prefix.as_bytes()) => located.push((call, places.clone())),
                _ => {}
            }
        }
    }
    located
}

/// Checks the operations on keys that start with `prefix`. Returns the cases that the history covers.
fn check(history: &[Operation], prefix: &str) -> Result<Vec<Coverage>, Violation> {
    let located = locate(history, prefix);
    let is_write = |call: &Call<'_>| {
        call.name() == b"SET" && call.answer != Answer::Refused && !call.reply().is_some_and(Reply::is_error)
    };
    let writes: BTreeMap<_, _> = located
        .iter()
        .filter(|(call, _)| is_write(call))
        .filter_map(|write| Some(((write.0.key(), write.0.words.get(2)?), write)))
        .collect();
    // The number of the first namespace of each name in which a value was read.
    let mut first_numbers = BTreeMap::new();
    let mut coverage = Vec::new();
    for (read, places) in &located {
        let (Some(Reply::Bulk(value)), [here]) = (read.reply(), &places[..]) else { continue };
        let what = |why: &str| format!("{} in {}, {why}", read.show(), here.show());
        let Some((write, origins)) = writes.get(&(read.key(), value)) else {
            return Err(broken(NAME, what("which nobody wrote"), read.key(), &[read.position]));
        };
        if !origins.iter().any(|origin| origin.may_be(*here)) {
            let origins: Vec<String> = origins.iter().map(|origin| origin.show()).collect();
            let why = format!("which was written in {}", origins.join(" or "));
            return Err(broken(NAME, what(&why), read.key(), &[read.position, write.position]));
        }
        if here.number.is_some_and(|number| *first_numbers.entry(here.name).or_insert(number) != number) {
            coverage.push(Coverage::ReusedNameRead);
        }
    }
    Ok(coverage)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::pipeline;

    /// Each request has its connection, its commands on the key `k`, and their replies.
    fn run(given: &[(u64, &str, &str)]) -> Result<Vec<Coverage>, String> {
        let operation = |(ms, (connection, commands, replies)): (u64, &(u64, &str, &str))| {
            pipeline(*connection, 10 * ms, &commands.replace(" k", " w:k"), replies)
        };
        check(&(0..).zip(given).map(operation).collect::<Vec<_>>(), "w:").map_err(|violation| violation.what)
    }

    #[track_caller]
    fn rejected(given: &[(u64, &str, &str)], why: &str) {
        let what = run(given).unwrap_err();
        assert!(what.contains(why), "{what}");
    }

    const WRITE: (u64, &str, &str) = (1, "LOGIN a; SET k v", "7; OK");

    #[test]
    fn a_value_is_read_only_in_its_namespace() {
        assert_eq!(run(&[WRITE, (2, "LOGIN a; GET k", "7; v"), (2, "LOGIN b; GET k", "8; nil")]), Ok(Vec::new()));
        rejected(&[WRITE, (1, "LOGIN b; GET k", "8; v")], "in b (number 8), which was written in a (number 7)");
        rejected(&[WRITE, (2, "GET k", "v")], "in default, which was written in a");
    }

    #[test]
    fn a_namespace_has_nothing_of_an_earlier_one_of_its_name() {
        rejected(&[WRITE, (2, "LOGIN a; GET k", "9; v")], "in a (number 9), which was written in a (number 7)");
        let own = [WRITE, (1, "GET k", "v"), (2, "LOGIN a; SET k w; GET k", "9; OK; w")];
        assert_eq!(run(&own), Ok(vec![Coverage::ReusedNameRead]));
        rejected(&[own[0], own[2], (1, "GET k", "w")], "in a (number 7), which was written in a (number 9)");
    }

    #[test]
    fn a_refused_login_leaves_the_connection_where_it_was() {
        assert_eq!(run(&[WRITE, (1, "LOGIN b; GET k", "ERR no such namespace; v")]), Ok(Vec::new()));
    }

    #[test]
    fn a_write_after_a_lost_login_may_be_in_either_namespace() {
        let read_in = |login, reply| run(&[WRITE, (1, "LOGIN b; SET k w", "?"), (2, login, reply)]);
        assert!(read_in("LOGIN a; GET k", "7; w").is_ok() && read_in("LOGIN b; GET k", "8; w").is_ok());
        assert!(read_in("LOGIN c; GET k", "9; w").is_err());
    }

    #[test]
    fn a_refused_write_is_never_read() {
        rejected(&[(1, "SET k v", "-"), (1, "GET k", "v")], "nobody wrote");
    }
}
