//! The filler writes until the disks are full, and then has to get writes back by deleting. Healing frees none of that space.
//!
//! It checks that growth is refused at some point, that reads and deletions never are, and that writes return.

use super::actions::{Actions, Scene};
use super::actors::Timer;
use crate::fault::Kind;
use crate::node::{BALLAST_KEYS, BALLAST_SHARD, SimNode, Waiter, ballast_key};
use crate::plan::Plan;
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
    pub fn start(dice: u64, plan: &Plan, out: &mut Actions) -> Filler {
        // Slot 0 never leaves the ballast's shard.
        let tag = if plan.has_transactions() { "{06S}" } else { "" };
        out.set_timer(PAUSE, Timer::Fill(0));
        Filler { rng: Rng::new(dice), step: Step::Fill, number: 0, tag }
    }

    /// Sends the request that follows `last`, through any node.
    pub fn step(&mut self, last: u64, scene: &Scene<'_>, out: &mut Actions) {
        let running = scene.nodes.unpaused();
        if self.number != last {
            return;
        }
        self.number += 1;
        let (number, work) = (self.number, Work::Single(self.command()));
        let by = choose(&mut self.rng, &running);
        out.set_timer(TIMEOUT, Timer::Fill(number));
        if let Some(by) = by {
            out.call(by, None, move |node, now, _, out| {
                node.submit(BALLAST_SHARD, work, Waiter::Filler(number), now, out)
            });
        }
    }

    /// Takes the answer to a request. Returns whether writes have returned, which ends the filler.
    pub fn answered(
        &mut self,
        number: u64,
        answer: &Result<Reply, Fault>,
        scene: &Scene<'_>,
        out: &mut Actions,
    ) -> bool {
        // That fault takes the reserve too.
        let has_reserve = !scene.plan.has(Kind::FullDisk);
        let is_any_full = scene.nodes.processes().any(SimNode::is_at_reserve);
        if self.number != number {
            return false;
        }
        let mut has_ended = false;
        match (self.step, answer) {
            (Step::Fill, Err(Fault::DiskFull)) if is_any_full => self.step = Step::Read,
            // A storage quota keeps the disks from filling.
            (Step::Fill, Ok(Reply::Error(_))) if scene.is_healed => self.step = Step::Read,
            (step @ (Step::Read | Step::Delete), Err(Fault::DiskFull)) if has_reserve => {
                out.break_rule(format!("a full cluster has refused the filler's step {step:?}"));
            }
            (Step::Read, Ok(_)) => self.step = Step::Delete,
            (Step::Delete, Ok(Reply::Integer(_))) => self.step = Step::Write,
            (Step::Write, Ok(reply)) if !is_any_full => {
                out.count(Kind::FullCluster, u64::from(!reply.is_error()));
                has_ended = true;
            }
            _ => {}
        }
        out.set_timer(PAUSE, Timer::Fill(number));
        has_ended
    }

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
