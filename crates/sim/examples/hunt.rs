//! Runs seeds until one breaks a promise, for `cargo xtask mutants`: a program of its own, so that a mutated core builds
//! without the server.
//!
//! `hunt FIRST SEEDS` prints one line: `caught SEED RUN MILLISECONDS WHAT`, or `survived RUN`. The time is that of the processor, so
//! nothing in the line depends on what else the machine does.

use rustix::time::{ClockId, clock_gettime};

fn main() -> Result<(), String> {
    let numbers: Vec<u64> =
        std::env::args().skip(1).map(|w| w.parse().map_err(|e| format!("{w}: {e}"))).collect::<Result<_, _>>()?;
    let [first, seeds] = numbers[..] else { return Err("usage: hunt FIRST SEEDS".to_owned()) };
    // The core's assertions are checkers, too; their words are in the line that is printed.
    std::panic::set_hook(Box::new(|_| {}));
    for (run, seed) in (1..=seeds).zip(first..) {
        let in_cluster = || sim::run_seed(seed).failure.map(|failure| failure.to_string());
        if let Some(what) = sim::alerting::run(seed).err().or_else(in_cluster) {
            let used = clock_gettime(ClockId::ProcessCPUTime);
            let milliseconds = used.tv_sec * 1000 + used.tv_nsec / 1_000_000;
            println!("caught {seed} {run} {milliseconds} {}", what.lines().next().unwrap_or_default());
            return Ok(());
        }
    }
    println!("survived {seeds}");
    Ok(())
}
