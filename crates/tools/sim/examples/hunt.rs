//! Runs seeds until one breaks a promise, for `cargo xtask mutants`: a program of its own, so that a mutated core builds
//! without the server.
//!
//! `hunt FIRST SEEDS [LAYER [TEXT]...]` prints one line: `caught SEED MILLISECONDS WHAT`, or `survived SEEDS`. The time is that of the
//! processor, so nothing in the line depends on what else the machine does. An empty `LAYER` selects the ordinary seeds. A seed is skipped
//! unless the `Debug` form of its plan contains every `TEXT`.

use rustix::time::{ClockId, clock_gettime};
use sim::{Layer, Plan};

const USAGE: &str = "usage: hunt FIRST SEEDS [LAYER [TEXT]...]";

fn main() -> Result<(), String> {
    let mut args = std::env::args().skip(1);
    let mut number = || args.next().and_then(|word| word.parse::<u64>().ok()).ok_or(USAGE);
    let (first, seeds) = (number()?, number()?);
    let layer = args.next().filter(|name| !name.is_empty()).map(|name| name.parse::<Layer>()).transpose()?;
    let needs: Vec<String> = args.collect();
    // The core's assertions are checkers, too; their words are in the line that is printed.
    std::panic::set_hook(Box::new(|_| {}));
    for seed in first..first + seeds {
        let plan = layer.map_or_else(|| Plan::draw(seed), |layer| layer.plan(seed));
        let described = format!("{plan:?}");
        if !needs.iter().all(|text| described.contains(text)) {
            continue;
        }
        let failure = || sim::run(&plan).failure.map(|failure| failure.to_string());
        let found = match layer {
            Some(_) => failure(),
            None => sim::alerting::run(seed).err().or_else(|| sim::pubsub::run(seed).err()).or_else(failure),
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
