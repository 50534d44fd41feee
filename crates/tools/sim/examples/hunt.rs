//! Runs seeds until one breaks a promise, for `cargo xtask mutants`: a program of its own, so that a mutated core builds
//! without the server.
//!
//! `hunt FIRST SEEDS [LAYER]` prints one line: `caught SEED MILLISECONDS WHAT`, or `survived SEEDS`. The time is that of the processor, so
//! nothing in the line depends on what else the machine does.

use rustix::time::{ClockId, clock_gettime};
use sim::{Layer, Plan};

fn main() -> Result<(), String> {
    let mut args = std::env::args().skip(1);
    let mut number = || args.next().and_then(|word| word.parse::<u64>().ok()).ok_or("usage: hunt FIRST SEEDS [LAYER]");
    let (first, seeds) = (number()?, number()?);
    let layer = args.next().map(|name| name.parse::<Layer>()).transpose()?;
    // The core's assertions are checkers, too; their words are in the line that is printed.
    std::panic::set_hook(Box::new(|_| {}));
    for seed in first..first + seeds {
        let failure = |plan: Plan| sim::run(&plan).failure.map(|failure| failure.to_string());
        let found = match layer {
            Some(layer) => failure(layer.plan(seed)),
            None => sim::alerting::run(seed)
                .err()
                .or_else(|| sim::pubsub::run(seed).err())
                .or_else(|| failure(Plan::draw(seed))),
        };
        if let Some(what) = found {
            let used = clock_gettime(ClockId::ProcessCPUTime);
            let milliseconds = used.tv_sec * 1000 + used.tv_nsec / 1_000_000;
            println!("caught {seed} {milliseconds} {}", what.lines().next().unwrap_or_default());
            return Ok(());
        }
    }
    println!("survived {seeds}");
    Ok(())
}
