//! The load generator of the benchmarks where redis-benchmark does not do: the same closed loop for the Redis protocol,
//! etcd's, HTTP and DNS, and filling a server with exact numbers of keys.
//!
//! Each client sends its next request when the last one is answered, over a connection of its own unless told otherwise. Everything runs on one
//! thread, so that the generator takes the same share of a small machine whatever it measures. Results are one line of JSON.

mod blocking;
mod check_target;
mod dns;
mod etcd;
mod histogram;
mod http1;
mod keys;
mod leases;
mod requests;
mod resp;
mod stream;
mod template;
mod watch;
mod wire;

use clap::{Args, Parser, Subcommand};
use etcd::Operation;
use histogram::Histogram;
use keys::Keys;
use std::cell::RefCell;
use std::io;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// The less the generator takes of the cores that it shares with the servers, the more a run says of them.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Why a client gave up: the words for the person who reads the result.
pub type Failure = Box<dyn std::error::Error>;

#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    job: Job,
}

#[derive(Subcommand)]
enum Job {
    /// SET over the Redis protocol
    RedisSet(Run),
    /// SETBIT on the key `bitmap`, at random offsets below `--keys`
    RedisSetbit(Run),
    /// Put over etcd's gRPC API
    EtcdPut(EtcdRun),
    /// Transactions of a comparison and a put
    EtcdTxn(EtcdRun),
    /// Range of one key, linearizable
    EtcdGet(EtcdRun),
    /// Range of one key, from the node that is asked
    EtcdGetSerializable(EtcdRun),
    /// The time from a put to each of those who watch its key
    EtcdWatch(Watch),
    /// Watchers of keys that nobody writes: a line says when all are there, and they go when the input ends
    EtcdIdle(Watch),
    /// Leases that are granted, of which a line tells, and then renewed at a steady pace
    EtcdLeases(Leases),
    /// Write every key of the key space once, over the Redis protocol
    RedisFill(Fill),
    /// Write every key of the key space once, in etcd transactions
    EtcdFill(Fill),
    /// HTTP requests from templates, with keep-alive
    Http(requests::Requests),
    /// One such request for every key of the key space
    HttpFill(requests::Requests),
    /// DNS questions over UDP
    Dns(dns::Questions),
    /// The time from a registration to each of the blocking queries for its service
    ConsulBlocking(Run),
    /// Answer HTTP health checks, and print their count for each line of input
    CheckTarget,
}

#[derive(Args)]
struct Target {
    /// Ports on 127.0.0.1; clients take them in turn
    #[arg(long, value_delimiter = ',', required = true)]
    ports: Vec<u16>,
    /// Keys in the key space
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Bytes of a value; they do not compress
    #[arg(long, default_value_t = 128)]
    value: usize,
}

#[derive(Args)]
struct Run {
    #[command(flatten)]
    target: Target,
    /// Clients; for watching, watchers
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// Seconds that are measured
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Seconds before, that are not
    #[arg(long, default_value_t = 1)]
    warmup: u64,
}

#[derive(Args)]
struct EtcdRun {
    #[command(flatten)]
    run: Run,
    /// Connections that the clients share; 0: one for each
    #[arg(long, default_value_t = 0)]
    connections: usize,
}

#[derive(Args)]
struct Watch {
    #[command(flatten)]
    run: EtcdRun,
    /// Streams that the watchers share; 0: one for each connection
    #[arg(long, default_value_t = 0)]
    streams: usize,
    /// Puts in a second
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    puts: u32,
}

#[derive(Args)]
struct Leases {
    /// `--clients` says how many leases there are
    #[command(flatten)]
    run: EtcdRun,
    /// Seconds that a lease lasts without being renewed
    #[arg(long, default_value_t = 60)]
    ttl: i64,
    /// Seconds from one renewal of a lease to the next
    #[arg(long, default_value_t = 20)]
    every: u64,
}

#[derive(Args)]
struct Fill {
    #[command(flatten)]
    target: Target,
    /// Keys in one write: a pipeline, or an etcd transaction (which takes at most 128)
    #[arg(long, default_value_t = 100)]
    batch: u64,
    /// Clients, each with a connection of its own
    #[arg(long, default_value_t = 8)]
    clients: usize,
}

/// What the clients share while they run.
struct Measured {
    histogram: RefCell<Histogram>,
    from: Instant,
    until: Instant,
}

impl Measured {
    /// Counts an answer if it came in the measured time; whether to go on.
    fn count(&self, began: Instant) -> bool {
        let now = Instant::now();
        if now >= self.from && now < self.until {
            self.histogram.borrow_mut().record(now - began);
        }
        now < self.until
    }

    fn result(&self) -> serde_json::Value {
        let histogram = self.histogram.borrow();
        serde_json::json!({
            "requests": histogram.count(),
            "rate": histogram.count() as f64 / (self.until - self.from).as_secs_f64(),
            "p50_ms": histogram.quantile(0.50).as_secs_f64() * 1e3,
            "p99_ms": histogram.quantile(0.99).as_secs_f64() * 1e3,
            "max_ms": histogram.quantile(1.0).as_secs_f64() * 1e3,
        })
    }
}

impl Run {
    /// The port of a client or a connection.
    fn port(&self, number: usize) -> u16 {
        self.target.ports[number % self.target.ports.len()]
    }

    fn keys(&self, client: usize) -> Keys {
        Keys::new(self.target.keys, self.target.value, client as u64)
    }

    /// Measures from the end of the warm-up, which begins at once.
    fn measured(&self) -> Rc<Measured> {
        let from = Instant::now() + Duration::from_secs(self.warmup);
        let until = from + Duration::from_secs(self.seconds);
        Rc::new(Measured { histogram: RefCell::new(Histogram::new()), from, until })
    }
}

fn main() -> ExitCode {
    let job = Cli::parse().job;
    let done = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(Failure::from)
        .and_then(|runtime| tokio::task::LocalSet::new().block_on(&runtime, perform(job)));
    match done {
        Ok(line) => {
            println!("{line}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("load: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn perform(job: Job) -> Result<serde_json::Value, Failure> {
    match job {
        Job::RedisSet(run) => redis_set(run, false).await,
        Job::RedisSetbit(run) => redis_set(run, true).await,
        Job::EtcdPut(run) => repeat(run, Operation::Put).await,
        Job::EtcdTxn(run) => repeat(run, Operation::Txn).await,
        Job::EtcdGet(run) => repeat(run, Operation::Get { serializable: false }).await,
        Job::EtcdGetSerializable(run) => repeat(run, Operation::Get { serializable: true }).await,
        Job::EtcdWatch(watch) => watch_puts(watch).await,
        Job::EtcdIdle(watch) => watch_nothing(watch).await,
        Job::EtcdLeases(leases) => keep_leases(leases).await,
        Job::RedisFill(fill) => fill_all(fill, false).await,
        Job::EtcdFill(fill) => fill_all(fill, true).await,
        Job::Http(requests) => requests::repeat(requests).await,
        Job::HttpFill(requests) => requests::fill(requests).await,
        Job::Dns(questions) => dns::repeat(questions).await,
        Job::ConsulBlocking(run) => blocking::run(&run).await,
        Job::CheckTarget => check_target::serve().await,
    }
}

async fn redis_set(run: Run, bits: bool) -> Result<serde_json::Value, Failure> {
    let measured = run.measured();
    let clients = (0..run.clients).map(|client| {
        let (port, keys, measured) = (run.port(client), run.keys(client), measured.clone());
        spawn(async move {
            if bits {
                resp::set_bits_until(port, keys, &measured).await
            } else {
                resp::set_until(port, keys, &measured).await
            }
        })
    });
    finish(clients.collect()).await?;
    Ok(measured.result())
}

async fn repeat(EtcdRun { run, connections }: EtcdRun, operation: Operation) -> Result<serde_json::Value, Failure> {
    let mut open = Vec::new();
    for connection in 0..if connections == 0 { run.clients } else { connections } {
        open.push(etcd::connect(run.port(connection)).await?);
    }
    let measured = run.measured();
    let clients = (0..run.clients).map(|client| {
        let (connection, keys, measured) = (open[client % open.len()].clone(), run.keys(client), measured.clone());
        spawn(async move { etcd::repeat(connection, operation, keys, &measured).await })
    });
    finish(clients.collect()).await?;
    Ok(measured.result())
}

impl Watch {
    fn plan(&self) -> watch::Plan {
        let watchers = self.run.run.clients;
        let connections = if self.run.connections == 0 { watchers } else { self.run.connections };
        watch::Plan { watchers, connections, streams: if self.streams == 0 { connections } else { self.streams } }
    }
}

async fn watch_puts(watch: Watch) -> Result<serde_json::Value, Failure> {
    let (plan, run, pause) = (watch.plan(), watch.run.run, Duration::from_secs(1) / watch.puts);
    let measured = watch::run(run.port(0), plan, pause, run.keys(0), || run.measured()).await?;
    Ok(measured.result())
}

async fn watch_nothing(watch: Watch) -> Result<serde_json::Value, Failure> {
    let plan = watch.plan();
    let result = serde_json::json!({ "watchers": plan.watchers });
    let (end, ended) = tokio::sync::oneshot::channel();
    // A thread that the process need not wait for.
    std::thread::spawn(move || end.send(io::copy(&mut io::stdin(), &mut io::sink())));
    watch::idle(watch.run.run.port(0), plan, || println!("{result}"), ended).await?;
    Ok(result)
}

async fn keep_leases(
    Leases { run: EtcdRun { run, connections }, ttl, every }: Leases,
) -> Result<serde_json::Value, Failure> {
    let plan = leases::Plan {
        leases: run.clients,
        connections: if connections == 0 { run.clients } else { connections },
        ttl_s: ttl,
        every: Duration::from_secs(every),
    };
    let open = leases::grant(plan, |connection| run.port(connection)).await?;
    println!("{}", serde_json::json!({ "granted": plan.leases }));
    let measured = run.measured();
    leases::keep(plan, open, measured.clone()).await?;
    Ok(measured.result())
}

/// A client, whose error is the words for the person who reads the result.
fn spawn(client: impl Future<Output = Result<(), Failure>> + 'static) -> JoinHandle<Result<(), String>> {
    tokio::task::spawn_local(async move { client.await.map_err(|e| e.to_string()) })
}

async fn finish(clients: Vec<JoinHandle<Result<(), String>>>) -> Result<(), Failure> {
    for client in clients {
        client.await??;
    }
    Ok(())
}

async fn fill_all(fill: Fill, is_etcd: bool) -> Result<serde_json::Value, Failure> {
    let began = Instant::now();
    let mut clients = Vec::new();
    for client in 0..fill.clients as u64 {
        let port = fill.target.ports[client as usize % fill.target.ports.len()];
        let share = |n: u64| fill.target.keys * n / fill.clients as u64;
        let range = share(client)..share(client + 1);
        let keys = Keys::new(fill.target.keys, fill.target.value, client);
        let batch = fill.batch.clamp(1, 128);
        clients.push(spawn(async move {
            match is_etcd {
                true => etcd::fill(port, keys, range, batch).await,
                false => resp::fill(port, keys, range, batch).await,
            }
        }));
    }
    finish(clients).await?;
    let seconds = began.elapsed().as_secs_f64();
    Ok(serde_json::json!({ "requests": fill.target.keys, "rate": fill.target.keys as f64 / seconds }))
}
