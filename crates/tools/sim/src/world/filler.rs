//! The filler writes until the disks are full, and then has to get writes back by deleting. Healing frees none of that space.
//!
//! It checks that growth is refused at some point, that reads and deletions never are, and that writes return.

use super::{Event, World};
use crate::fault::Kind;
use crate::node::{BALLAST_KEYS, BALLAST_SHARD, SimNode, Waiter, ballast_key};
use crate::random::choose;
use bytes::Bytes;
use cluster::Work;
use command::{Command, Fault, Reply};
use std::fmt;
use std::time::Duration;
use stdx::Rng;

/// The pause between an answer and the next request.
const PAUSE: Duration = Duration::from_millis(40);
/// A request without an answer for this long has died with its node.
const TIMEOUT: Duration = Duration::from_secs(6);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Fill,
    Read,
    Delete,
    Write,
}

/// The filler's state.
pub struct Filler {
    rng: Rng,
    step: Step,
    /// The number of the latest request.
    number: u64,
    /// What its keys begin with.
    tag: &'static str,
}

impl fmt::Display for Filler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the disks were not filled and emptied: the filler is at the step {:?}", self.step)
    }
}

impl Filler {
    fn command(&self) -> Command {
        let key = |number| format!("{}{}", self.tag, ballast_key(number));
        let line = match self.step {
            Step::Fill => format!("SET {} value", key(self.number)),
            Step::Read => format!("GET {}", key(0)),
            Step::Delete => format!("DEL {}", Vec::from_iter((0..BALLAST_KEYS).map(key)).join(" ")),
            Step::Write => "SET filler done PX 1".to_owned(),
        };
        let words = line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes()));
        Command::parse(words.collect()).expect("the filler's commands are well-formed")
    }
}

impl World {
    pub(super) fn employ_filler(&mut self, dice: u64) {
        // Slot 0 never leaves the ballast's shard.
        let tag = if self.plan.has_transactions() { "{06S}" } else { "" };
        self.filler = Some(Filler { rng: Rng::new(dice), step: Step::Fill, number: 0, tag });
        self.after(PAUSE, Event::Fill(0));
    }

    /// Sends the request that follows `last`, through any node.
    pub(super) fn fill(&mut self, last: u64) {
        let running = self.unpaused();
        let Some(filler) = self.filler.as_mut().filter(|filler| filler.number == last) else { return };
        filler.number += 1;
        let (number, work) = (filler.number, Work::Single(filler.command()));
        let by = choose(&mut filler.rng, &running);
        self.after(TIMEOUT, Event::Fill(number));
        if let Some(by) = by {
            self.with(by, None, |node, now, _, out| node.submit(BALLAST_SHARD, work, Waiter::Filler(number), now, out));
        }
    }

    pub(super) fn fill_answered(&mut self, number: u64, answer: &Result<Reply, Fault>) {
        // That fault takes the reserve too.
        let has_reserve = !self.plan.has(Kind::FullDisk);
        let is_any_full = self.processes().any(SimNode::is_at_reserve);
        let Some(filler) = self.filler.as_mut().filter(|filler| filler.number == number) else { return };
        match (filler.step, answer) {
            (Step::Fill, Err(Fault::DiskFull)) if is_any_full => filler.step = Step::Read,
            // A storage quota keeps the disks from filling.
            (Step::Fill, Ok(Reply::Error(_))) if self.healed => filler.step = Step::Read,
            (step @ (Step::Read | Step::Delete), Err(Fault::DiskFull)) if has_reserve => {
                self.break_rule(format!("a full cluster has refused the filler's step {step:?}"));
            }
            (Step::Read, Ok(_)) => filler.step = Step::Delete,
            (Step::Delete, Ok(Reply::Integer(_))) => filler.step = Step::Write,
            (Step::Write, Ok(reply)) if !is_any_full => {
                self.counts.add(Kind::FullCluster, u64::from(!reply.is_error()));
                self.filler = None;
            }
            _ => {}
        }
        self.after(PAUSE, Event::Fill(number));
    }
}
