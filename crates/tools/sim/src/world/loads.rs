//! Makes the workloads that a plan names.

use crate::layers::available::Setup;
use crate::layers::transactions::COPY;
use crate::plan::{Load, LoadKind, Plan};
use std::time::Duration;
use stdx::Rng;
use workload::{Namespace, Options, Workload};

/// One group in so many uses an etcd namespace.
const COORDINATION_ONE_IN: u64 = 8;
/// The client with long keys pauses for so long on average, because each request moves 64 KiB for each command.
const LONG_KEYS_THINK: Duration = Duration::from_secs(1);
/// The same for clients that rename lists, each of which has a kilobyte.
const RENAMES_THINK: Duration = Duration::from_millis(20);
/// The same for clients that must act while a message is late.
const RACE_THINK: Duration = Duration::from_millis(15);
/// The same for clients that publish, most of whose requests are several transactions.
const MESSAGES_THINK: Duration = Duration::from_millis(40);
/// Runs of reads have so many keys, which lie in several shards and are each written often.
const RUN_KEYS: u32 = 6;

/// The workload of a load.
pub fn draw(Load { kind, seed, clients }: Load, group: usize, plan: &Plan) -> Box<dyn Workload> {
    let mut rng = Rng::new(seed);
    let (name, drawn) = workload::draw(&mut rng);
    let mut options = Options { prefix: format!("{group}:"), clock_error: plan.clock_error(), ..drawn };
    if plan.has_transactions() {
        (options.prefix, options.namespaces) = (format!("{group}{{}}:"), vec![Namespace::Plain]);
    }
    let paced = |options| Options { clients: clients as u32, think: RACE_THINK, ..options };
    let tagged = |options| Options { prefix: format!("{group}:"), think: RENAMES_THINK, ..options };
    match kind {
        LoadKind::Transactions => Box::new(workload::Transactions::new(&options, rng.next_u64())),
        LoadKind::WeakReads(protocol) => {
            Box::new(workload::WeakReads::new(&options, protocol, plan.shape.drift_ppm_max))
        }
        LoadKind::ReadRuns => {
            Box::new(workload::Register::with_runs(&Options { keys: RUN_KEYS, ..paced(options) }, rng.next_u64()))
        }
        LoadKind::Expiry => Box::new(workload::Expiry::new(&options, rng.next_u64())),
        LoadKind::RacingTransactions => Box::new(workload::Transactions::racing(&paced(options))),
        LoadKind::Sweeps => Box::new(workload::Transactions::sweeping(&paced(options))),
        LoadKind::RacingExpiry => Box::new(workload::Expiry::racing(&paced(options))),
        LoadKind::Relocations => Box::new(workload::Relocations::new(&tagged(options))),
        LoadKind::Messages => Box::new(workload::Messages::new(&Options { think: MESSAGES_THINK, ..options })),
        LoadKind::Renames if plan.shape.renames_strings => {
            Box::new(workload::Renames::of_strings(&tagged(options), plan.restores_cuts().then_some(COPY)))
        }
        LoadKind::Renames => Box::new(workload::Renames::new(&tagged(options), plan.restores_cuts().then_some(COPY))),
        LoadKind::Convergence => Box::new(Setup::of(plan).workload()),
        LoadKind::Namespaces => Box::new(workload::Isolation::new(&options)),
        LoadKind::LongKeys => {
            let prefix = format!("{group}:{}", "k".repeat(storage::MAX_ENGINE_KEY_BYTES));
            let options = Options { prefix, keys: 1, clients: 1, think: LONG_KEYS_THINK, ..options };
            workload::by_name("register", &options, rng.next_u64()).expect("there is a workload of registers")
        }
        LoadKind::Linearizable if seed.is_multiple_of(COORDINATION_ONE_IN) => {
            Box::new(workload::Coordination::new(&options, rng.next_u64()))
        }
        LoadKind::Linearizable => workload::by_name(name, &options, rng.next_u64())
            .unwrap_or_else(|| panic!("the workload {name} was drawn and is not known by its name")),
    }
}
