//! A deposed leader retries the requests of its own clients: one whose entry was overwritten does not fail, and no later request of
//! its session is given back before it. The workloads check that each takes effect once.

use super::Broken;
use command::{Fault, Scope, SessionId};
use node::{StateInput, StateOutput};
use stdx::{NodeId, ShardId};

/// The requests of a node's own clients at one state side, in order of arrival. `R` identifies the waiter.
pub struct Retries<R>(Vec<Open<R>>);

struct Open<R> {
    to: R,
    shard: ShardId,
    /// Requests for different slots may part in a split.
    stream: (SessionId, Scope),
    is_write: bool,
    was_overtaken: bool,
}

impl<R> Default for Retries<R> {
    fn default() -> Retries<R> {
        Retries(Vec::new())
    }
}

impl<R: Clone + PartialEq> Retries<R> {
    /// Notes an input of the state side on `node`. `is_client` selects the waiters that are connections.
    pub fn input(&mut self, node: NodeId, input: &StateInput<R>, is_client: impl Fn(&R) -> bool) {
        let StateInput::Tasks(tasks) = input else { return };
        self.0.extend(tasks.iter().filter(|task| is_client(&task.to) && task.is_retried_by(node)).map(|task| Open {
            to: task.to.clone(),
            shard: task.request.shard,
            stream: (task.request.session, task.request.work.scope()),
            is_write: !task.request.work.is_read(),
            was_overtaken: false,
        }));
    }

    /// Checks one of its outputs.
    pub fn output(&mut self, output: &StateOutput<R>) -> Result<(), Broken> {
        let to = match output {
            StateOutput::Reply(to, _) | StateOutput::Read(to, _) => to,
            StateOutput::Bounce(task, _) => &task.to,
            StateOutput::Quarantined(shard, _) => {
                self.0.retain(|open| open.shard != *shard);
                return Ok(());
            }
            _ => return Ok(()),
        };
        let Some(place) = self.0.iter().position(|open| open.to == *to) else { return Ok(()) };
        let Open { shard, stream, is_write, was_overtaken, .. } = self.0.remove(place);
        match output {
            StateOutput::Reply(_, Err(Fault::Overwritten)) => {
                Err(format!("{shard} failed a request of its own client whose entry was overwritten"))
            }
            StateOutput::Bounce(..) if was_overtaken && is_write => {
                Err(format!("{shard} gave back a write after a later request of its session"))
            }
            StateOutput::Bounce(..) => {
                let earlier = self.0[..place].iter_mut().filter(|open| open.shard == shard && open.stream == stream);
                earlier.for_each(|open| open.was_overtaken = true);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
