//! `cargo xtask bench`: builds and installs what the benchmarks in tests/bench need, and runs them.

use crate::setup::{self, Need, Setup};
use crate::shell::{Outcome, command, execute};
use clap::{Args, ValueEnum};

#[derive(Args)]
pub struct Options {
    /// Rows to measure, such as `set` or `queue`, or `all`; without any, the speed table of docs/reference/benchmarks.md
    #[arg(value_name = "ROW")]
    rows: Vec<String>,
    /// Runs of each side, alternating; the median counts
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=99))]
    runs: u8,
    /// Length of each timed run of the speed table
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=600))]
    seconds: u16,
    /// Size of the row `queue`, which takes longest
    #[arg(long, value_name = "N", default_value_t = 10_000_000, value_parser = clap::value_parser!(u32).range(1_000..=100_000_000))]
    queue_elements: u32,
    /// The build to measure
    #[arg(long, value_enum, default_value_t = Profile::Release)]
    profile: Profile,
    /// Run the speed table with TLS, encryption at rest and the audit log
    #[arg(long)]
    secure: bool,
    /// Print only; leave the documentation as it is
    #[arg(long)]
    print: bool,
    /// A tenth of the requests and keys, for a look; writes nothing
    #[arg(long)]
    quick: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Profile {
    /// The binary of `cargo run --release`
    Release,
    /// The binary of `cargo xtask package`, with full link-time optimisation
    Dist,
    /// The binary that `cargo xtask pgo` last built, as in releases
    Pgo,
}

/// The peers and the load generator of most rows.
const NEEDS: &[Need] = &[Need::PythonClients, Need::Redis, Need::Valkey91, Need::Etcd, Need::Curl, Need::Load];
/// What only some rows need, with the beginnings of their names.
const ROW_NEEDS: &[(Need, &[&str])] = &[
    (Need::Consul, &["all", "registry-", "scaling"]),
    (Need::EtcdClients, &["all", "scaling"]),
    (Need::ZooKeeper, &["all", "zookeeper"]),
    (Need::BullMq, &["all", "grown"]),
    (Need::Valgrind, &["all", "telemetry", "tenant-cost", "privacy"]),
];

/// `cargo xtask bench`.
pub fn run(options: &Options) -> Outcome {
    let (build, binary) = match options.profile {
        Profile::Release => (Need::Binary, "release/polder"),
        Profile::Dist => (Need::Shipped, "dist/polder"),
        Profile::Pgo => (Need::PgoBinary, crate::pgo::BINARY),
    };
    let is_chosen = |prefix: &&str| options.rows.iter().any(|row| row.starts_with(prefix));
    let row_needs = ROW_NEEDS.iter().filter(|(_, prefixes)| prefixes.iter().any(is_chosen)).map(|(need, _)| *need);
    let mut setup = Setup::default();
    row_needs.chain(NEEDS.iter().copied()).chain([build]).try_for_each(|need| setup.provide(need))?;

    let mut bench = command(&setup::python(NEEDS).to_string_lossy(), ["-u", "-m", "bench"]);
    bench.arg(format!("--runs={}", options.runs)).arg(format!("--seconds={}", options.seconds));
    bench.arg(format!("--queue-elements={}", options.queue_elements));
    let flags = [("--secure", options.secure), ("--print", options.print), ("--quick", options.quick)];
    bench.args(flags.iter().filter(|(_, given)| *given).map(|(flag, _)| flag)).args(&options.rows);
    execute(bench.envs(setup.variables()).env("E2E_BIN", setup::target().join(binary)))
}
