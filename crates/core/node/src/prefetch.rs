//! Prefetching the keys of commands that are about to run one after another. It only saves time: no result depends on it.

use crate::io::StateInput;
use crate::routes::RouteTable;
use crate::shared::ShardHandle;
use cluster::Work;
use command::Command;
use stdx::ShardId;
use storage::{PREFETCH_KEYS, PREFETCH_KEYS_MIN};

/// The records of more tasks would leave the CPU cache before they are used.
const TASKS_MAX: usize = 1024;

/// Prefetches the first keys of commands, each with its database, from the local replica of a shard.
pub fn prefetch_commands(handle: &ShardHandle, commands: &[(u16, &Command)]) {
    let Some(local) = &handle.local else { return };
    for group in commands.chunks(PREFETCH_KEYS).filter(|group| group.len() >= PREFETCH_KEYS_MIN) {
        state::prefetch(group, &local.replica.read(), &local.directory);
    }
}

/// Prefetches the first key of each command among the inputs of a worker's round.
#[inline]
pub fn prefetch_tasks<R>(table: &RouteTable, inputs: &[StateInput<R>]) {
    let batches = || inputs.iter().map(|input| if let StateInput::Tasks(tasks) = input { &tasks[..] } else { &[] });
    let count = batches().map(<[_]>::len).sum::<usize>().min(TASKS_MAX);
    if count < PREFETCH_KEYS_MIN {
        return;
    }
    let (mut shard, mut run) = (ShardId(0), Vec::with_capacity(count));
    let end_run = |shard, run: &mut Vec<_>| {
        if run.len() >= PREFETCH_KEYS_MIN
            && let Some(handle) = table.shards.get(&shard)
        {
            prefetch_commands(handle, run);
        }
        run.clear();
    };
    batches().flatten().take(count).for_each(|task| {
        let Work::Single(command) = &task.request.work else { return };
        if task.request.shard != shard {
            end_run(std::mem::replace(&mut shard, task.request.shard), &mut run);
        }
        run.push((task.request.db, command));
    });
    end_run(shard, &mut run);
}
