//! Histories judged against the reference model: any client, any commands that the model knows.

use crate::Violation;
use crate::calls::{Call, broken};
use crate::linearizability::{Event, Failure, Specification, check};
use crate::model::Model;
use bytes::Bytes;
use command::{Reply, named};
use std::borrow::Cow;
use std::marker::PhantomData;

/// The model as a sequential machine for the search.
struct Reference<'a>(PhantomData<Asked<'a>>);

/// A command and its answer, if that is known.
struct Asked<'a> {
    words: &'a [Bytes],
    reply: Option<Cow<'a, Reply>>,
}

impl<'a> Specification for Reference<'a> {
    type State = Model;
    type Call = Asked<'a>;

    fn initial(&self) -> Model {
        Model::default()
    }

    fn step(&self, state: &Model, call: &Asked<'a>) -> Option<Model> {
        let mut next = state.clone();
        match &call.reply {
            Some(reply) => {
                next.now = time_told(call.words, reply);
                let fits = next.accepts(call.words, reply);
                next.now = 0;
                fits.then_some(next)
            }
            None => {
                next.run(call.words);
                Some(next)
            }
        }
    }

    fn only_reads(&self, call: &Asked<'a>) -> bool {
        !is_write(call.words)
    }

    fn interchangeable(&self, one: &Asked<'a>, other: &Asked<'a>) -> bool {
        one.words == other.words
    }
}

/// The time that an answer tells of the clock that gave it, in milliseconds: that of a new entry's ID. The model has no clock of its
/// own here, and nothing else that it is asked depends on one.
fn time_told(words: &[Bytes], reply: &Reply) -> i64 {
    match reply {
        Reply::Bulk(id) if words[0] == "XADD" => {
            let ms = id.split(|b| *b == b'-').next().and_then(|ms| std::str::from_utf8(ms).ok());
            ms.and_then(|ms| ms.parse().ok()).unwrap_or(0)
        }
        _ => 0,
    }
}

/// The answer as if no time had passed since pending entries of a stream were delivered.
fn without_idle_times<'a>(words: &[Bytes], reply: &'a Reply) -> Cow<'a, Reply> {
    let at_once = |entry: &Reply| match entry {
        Reply::Array(parts) => match parts.as_slice() {
            [id, consumer, Reply::Integer(0..), times] => {
                Reply::Array(vec![id.clone(), consumer.clone(), Reply::Integer(0), times.clone()])
            }
            _ => entry.clone(),
        },
        _ => entry.clone(),
    };
    match reply {
        Reply::Array(entries) if words[0] == "XPENDING" && words.len() > 3 => {
            Cow::Owned(Reply::Array(entries.iter().map(at_once).collect()))
        }
        _ => Cow::Borrowed(reply),
    }
}

/// Judges the calls on one key, or on keys that are used together, in the order in which they were sent: up to one that hides the ID
/// of an entry, which no order of the others tells.
pub(crate) fn judge(workload: &'static str, key: &[u8], calls: &[Call<'_>]) -> Result<(), Violation> {
    let mut events: Vec<Event<Asked<'_>>> = Vec::with_capacity(calls.len());
    // The last event with an end, and the operation it belongs to.
    let mut answered: Option<(usize, usize)> = None;
    for call in calls.iter().take_while(|call| !call.hides_an_id()) {
        let reply = call.reply().map(|reply| without_idle_times(call.words, reply));
        if reply.is_none() && !is_write(call.words) {
            continue;
        }
        let after = answered.filter(|(position, _)| *position == call.position).map(|(_, event)| event);
        let ended = call.done_at();
        if ended.is_some() {
            answered = Some((call.position, events.len()));
        }
        let asked = Asked { words: call.words, reply };
        events.push(Event { call: asked, position: call.position, invoked: call.invoked, ended, after });
    }
    check(&Reference(PhantomData), &events).map_err(|failure| explain(workload, key, calls, failure))
}

fn is_write(words: &[Bytes]) -> bool {
    named(words).is_some_and(command::Spec::is_write)
}

fn explain(workload: &'static str, key: &[u8], calls: &[Call<'_>], failure: Failure) -> Violation {
    let (named, why, undecided) = match failure {
        Failure::NotLinearizable(named) => (named, "which no order of the operations explains", false),
        Failure::GaveUp(at) => {
            (vec![at], "where the search for an order was given up: nothing is known to be wrong", true)
        }
    };
    let shown =
        calls.iter().filter(|c| named.first() == Some(&c.position)).map(Call::show).collect::<Vec<_>>().join("; ");
    Violation { undecided, ..broken(workload, format!("{shown}, {why}"), key, &named) }
}

#[cfg(test)]
mod tests {
    use super::judge;
    use crate::calls::by_key;
    use crate::testing::{Given, history};

    /// Whether the model explains the answers to commands sent one after the other.
    fn explains(commands: &[(&'static str, &'static str)]) -> bool {
        let given = |(at, (line, answer)): (usize, &(&'static str, &'static str))| {
            let from = 2 * at as u64;
            Given { client: 1, from, to: from + 1, command: line.split(' ').collect(), answer }
        };
        let history = history(&commands.iter().enumerate().map(given).collect::<Vec<_>>());
        by_key(&history, "s").into_iter().all(|(key, calls)| judge("streams", key, &calls).is_ok())
    }

    #[test]
    fn automatic_ids_follow_the_clock_and_the_last_entry() {
        let first = ("XADD s * f v", "70-0");
        for next in ["70-1", "71-0"] {
            assert!(explains(&[first, ("XADD s * f v", next), ("XLEN s", "2")]), "{next}");
        }
        for next in ["69-0", "70-0", "70-2", "71-1"] {
            assert!(!explains(&[first, ("XADD s * f v", next)]), "{next}");
        }
    }

    #[test]
    fn an_entry_whose_id_nobody_was_told_ends_the_judgement() {
        assert!(explains(&[("XADD s * f v", "?"), ("XLEN s", "5")]));
        assert!(!explains(&[("XLEN s", "5"), ("XADD s * f v", "?")]));
        assert!(!explains(&[("XADD s 7-1 f v", "?"), ("XLEN s", "5")]));
    }
}
