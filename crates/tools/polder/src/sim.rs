//! `polder sim`: histories of a simulated cluster, one per seed.

mod costs;

use crate::cli::{EXIT_FAILED, EXIT_USAGE, SimArgs, print_json};
use platform::thread_cpu_time;
use serde_json::{Value, json};
use sim::{FIRST_TABLE_SEED, Outcome, Plan, RUNS_MAX, Story, Summary, regressions, run, shrink};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Virtual time that `--speed` runs.
const SPEED_LASTS: Duration = Duration::from_secs(300);
/// Workloads of four clients each that `--speed` runs: as many clients as an ordinary seed has, and more than any.
const SPEED_WORKLOADS: [u64; 2] = [2, 4];
/// The goal, in simulated hours per minute of one core: for so many nodes, under the load of an ordinary seed.
const SPEED_GOAL: f64 = 1.0;
const SPEED_GOAL_NODES: u64 = 5;
/// A larger cluster would run for many minutes without any output.
const SPEED_NODES_MAX: u8 = 9;

/// Prints a line for people. With `--json` standard output is kept for the result.
macro_rules! say {
    ($args:expr, $($line:tt)+) => {
        if $args.json { eprintln!($($line)+) } else { println!($($line)+) }
    };
}

/// Runs what was asked for.
pub fn run_sim(args: &SimArgs) -> ExitCode {
    if args.costs {
        return costs::run(args);
    }
    // An assertion of the core that fails is a finding like any other: it comes with its seed.
    std::panic::set_hook(Box::new(|_| {}));
    if args.speed {
        return speed(args);
    }
    if let Some(seed) = args.seed {
        return replay(seed, args);
    }
    if args.regressions {
        let seeds: Vec<u64> = regressions().iter().map(|r| r.seed).collect();
        return batch(seeds.len() as u64, |at| seeds[at as usize], args);
    }
    let first = args.first.unwrap_or_else(fresh_seed);
    say!(args, "first seed {first}");
    batch(args.seeds.unwrap_or(u64::MAX - first), |at| first + at, args)
}

fn plan(seed: u64, args: &SimArgs) -> Plan {
    args.layer.map_or_else(|| Plan::draw(seed), |layer| layer.plan(seed))
}

/// Runs seeds on as many threads as asked for, until they or the time are used up, or one fails.
fn batch(count: u64, seed: impl Fn(u64) -> u64 + Sync, args: &SimArgs) -> ExitCode {
    let budget = args.seconds.unwrap_or(Duration::MAX);
    let began = Instant::now();
    let (next, stop, differ) = (AtomicU64::new(0), AtomicBool::new(false), AtomicBool::new(false));
    let work = || {
        let mut sum = Summary::default();
        while !stop.load(Relaxed) && began.elapsed() < budget {
            let at = next.fetch_add(1, Relaxed);
            if at >= count {
                break;
            }
            let outcome = run(&plan(seed(at), args));
            if args.twice {
                let again = run(&plan(seed(at), args));
                if (again.trace, again.answered) != (outcome.trace, outcome.answered) {
                    say!(args, "seed {}: two runs differ: {:016x} and {:016x}", seed(at), outcome.trace, again.trace);
                    differ.store(true, Relaxed);
                }
            }
            if let Some(failure) = &outcome.failure {
                say!(args, "seed {}: {failure}", seed(at));
                stop.store(!args.keep_going, Relaxed);
            }
            if outcome.undecided > 0 {
                say!(args, "seed {}: {} histories are undecided", seed(at), outcome.undecided);
            }
            sum.add(seed(at), &outcome);
        }
        sum
    };
    let mut sum = Summary::default();
    let mut panicked = false;
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..args.threads).map(|_| scope.spawn(work)).collect();
        for thread in threads {
            match thread.join() {
                Ok(part) => sum.merge(part),
                Err(_) => {
                    say!(args, "a thread of the simulator panicked: its seeds are not in the sums");
                    panicked = true;
                }
            }
        }
    });
    print_summary(&sum, began.elapsed(), args);
    if let Some((seed, _)) = sum.failures.first() {
        explain_failure(*seed, run(&plan(*seed, args)), args);
        return ExitCode::from(EXIT_FAILED);
    }
    let too_many_undecided = if args.strict { sum.undecided > 0 } else { sum.leaves_too_much_undecided() };
    if too_many_undecided {
        say!(args, "{} of {} seeds are undecided, which is too many", sum.undecided, sum.seeds);
    }
    if panicked || differ.load(Relaxed) || too_many_undecided {
        return ExitCode::from(EXIT_FAILED);
    }
    let missing = sum.missing();
    if missing.is_empty() {
        return ExitCode::SUCCESS;
    }
    say!(args, "these never happened in the whole batch: {}", missing.join(", "));
    ExitCode::from(EXIT_FAILED)
}

fn print_summary(sum: &Summary, wall: Duration, args: &SimArgs) {
    if args.json {
        let failures =
            sum.failures.iter().map(|(seed, failure)| json!({ "seed": seed, "failure": failure.to_string() }));
        print_json(&json!({
            "seeds": sum.seeds,
            "answered": sum.answered,
            "unknown": sum.unknown,
            "undecided": sum.undecided,
            "simulated_seconds": sum.simulated.as_secs_f64(),
            "failures": failures.collect::<Value>(),
        }));
    }
    say!(args, "{}", sum.to_string().trim_end());
    let wall = wall.as_secs_f64();
    say!(args, "in {wall:.1} s: {:.0} simulated seconds per second", sum.simulated.as_secs_f64() / wall);
}

/// One history again.
fn replay(seed: u64, args: &SimArgs) -> ExitCode {
    let outcome = run(&plan(seed, args));
    if args.json {
        print_json(&json!({
            "seed": seed,
            "trace": format!("{:016x}", outcome.trace),
            "answered": outcome.answered,
            "unknown": outcome.unknown,
            "undecided": outcome.undecided,
            "simulated_seconds": outcome.simulated.as_secs_f64(),
            "failure": outcome.failure.as_ref().map(ToString::to_string),
        }));
    }
    say!(
        args,
        "seed {seed} · trace {:016x} · {:.1} simulated seconds · {} answered, {} unknown",
        outcome.trace,
        outcome.simulated.as_secs_f64(),
        outcome.answered,
        outcome.unknown
    );
    if outcome.failure.is_none() {
        match outcome.undecided {
            0 => say!(args, "no violation"),
            n => say!(args, "no violation found; {n} histories are UNDECIDED: a search was given up"),
        }
        return ExitCode::SUCCESS;
    }
    explain_failure(seed, outcome, args);
    ExitCode::from(EXIT_FAILED)
}

/// Prints the history of a failure, from the smallest plan that fails in the same way.
fn explain_failure(seed: u64, outcome: Outcome, args: &SimArgs) {
    let Some(failure) = &outcome.failure else { return };
    let layer = args.layer.map(|layer| format!(" --layer {}", layer.name())).unwrap_or_default();
    say!(
        args,
        "\nseed {seed}: {failure}\nreplay: polder sim{layer} --seed {seed}\nlooking for the smallest plan, up to {RUNS_MAX} runs"
    );
    if let Some(shrunk) = shrink(plan(seed, args), outcome) {
        say!(args, "after {} runs:\n{}", shrunk.runs, Story { plan: &shrunk.plan, outcome: &shrunk.outcome });
    }
    // The history may be longer than a screen, or than the end of a log.
    say!(args, "failed: polder sim{layer} --seed {seed}");
}

/// How fast a cluster without faults is simulated, under a steady load. To miss the goal is no failure: the machine decides that, too.
fn speed(args: &SimArgs) -> ExitCode {
    if args.nodes > SPEED_NODES_MAX {
        eprintln!("error: --speed takes at most {SPEED_NODES_MAX} nodes; --costs measures larger clusters");
        return EXIT_USAGE.into();
    }
    let mut runs = Vec::new();
    for workloads in SPEED_WORKLOADS {
        let plan = Plan::steady(args.first.unwrap_or(1), u64::from(args.nodes), workloads, SPEED_LASTS);
        let began = thread_cpu_time();
        let outcome = run(&plan);
        let used = (thread_cpu_time() - began).as_secs_f64();
        let simulated = outcome.simulated.as_secs_f64();
        let hours_per_minute = simulated / used / 60.0;
        say!(
            args,
            "{} nodes, {} clients: {simulated:.0} simulated seconds in {used:.1} s of one core, {hours_per_minute:.2} simulated hours per minute, \
             {:.0} requests answered per simulated second",
            args.nodes,
            plan.workloads.iter().map(|l| l.clients).sum::<u64>(),
            outcome.answered as f64 / simulated
        );
        runs.push(
            json!({ "nodes": args.nodes, "workloads": workloads, "simulated_hours_per_minute": hours_per_minute }),
        );
        if let Some(failure) = outcome.failure {
            say!(args, "{failure}");
            return ExitCode::from(EXIT_FAILED);
        }
        if (plan.shape.nodes, workloads) == (SPEED_GOAL_NODES, SPEED_WORKLOADS[0]) {
            let verdict = if hours_per_minute >= SPEED_GOAL { "reached" } else { "NOT reached" };
            say!(args, "the goal of {SPEED_GOAL} simulated hour per minute under this load is {verdict}");
        }
    }
    if args.json {
        print_json(&json!({ "runs": runs }));
    }
    ExitCode::SUCCESS
}

/// It lies in the range in which most seeds run the table engine.
fn fresh_seed() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    FIRST_TABLE_SEED + ((u64::from(since.subsec_nanos()) ^ since.as_secs().rotate_left(20)) >> 1)
}
