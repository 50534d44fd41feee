//! The `polder` binary: flags, configuration, the development cluster, and questions to a running node.
//!
//! ```text
//!   polder            = polder dev: a cluster on this machine, one child process per node
//!   polder init       ─▶ configurations and certificates for a new secure cluster
//!   polder cert       ─▶ tls::issue: a CA, and certificates of nodes and clients
//!   polder profile    addresses and credentials of clusters, for the commands that ask a node
//!   polder start      ─▶ server::config ─▶ server::run: one node
//!   polder join       ─▶ the same, for a node that comes into a cluster with a token
//!   polder container  ─▶ the same, with a CA, a certificate and a password that it keeps in a volume
//!   polder health     ─▶ the liveness or readiness of the node on this machine
//!   polder status     ─▶ the cluster as one node sees it
//!   polder doctor     ─▶ what every node finds unsafe or unwise
//!   polder top        ─▶ the busiest shards and keys
//!   polder slow       ─▶ the slow requests of all nodes, with their stages
//!   polder alerts, polder events, polder log-level, polder debug bundle     what is wrong, and what happened
//!   polder import     ─▶ import: from a Redis or an RDB file into a cluster
//!   polder restore    ─▶ restore: from a backup into a cluster
//!   polder export     ─▶ import::export: a namespace as an RDB file
//!   polder cluster    ─▶ where replicas are to be: plan, drain, pause; who may join; rolling upgrades; recovery
//!   polder namespace  ─▶ tenants: create, list, show, set, delete
//!   polder keyspace   ─▶ coordination keyspaces, and how much each keeps
//!   polder service    ─▶ the service registry: list, show, register, deregister, maintenance
//!   polder session    ─▶ the sessions of an application's users: list, show, create, revoke
//!   polder cost       ─▶ metering: reports, prices, bills, budgets, advice
//!   polder backup     ─▶ backup jobs of the cluster; list and verify read the store itself
//!   polder user, polder role     who may log in, and what they may do
//!   polder audit      ─▶ the audit log: rules, queries, exports, and their verification
//!   polder encryption ─▶ every node's keys for encryption at rest: status, rotation
//!   polder scale     ─▶ how many nodes there are to be: a controller outside of them, and a day to try a policy on
//!   polder bench      ─▶ bench: the throughput and latency of a running cluster
//!   polder chaos      ─▶ chaos: faults in a real cluster under load, and a verdict
//!   polder kubernetes ─▶ controller: the pods of the Helm chart
//!   polder sim       histories of simulated clusters, by seed
//!   polder config     check a file · print the annotated defaults
//!   polder completions, polder man     shell completions and man pages
//! ```
//!
//! Invariants: no logic of the cluster lives here; everything asked of a node goes through `api`; what `dev` does
//! to a directory it first recognises as its own.
//!
//! Not here: signals of a single node and its drain (`server::run`).

/// Replaces the standard macro in the whole crate: error messages quote files, servers and arguments, and a terminal must not act on them.
macro_rules! eprintln {
    ($($argument:tt)+) => {
        ::std::eprintln!("{}", stdx::escape_lines(&format!($($argument)+)))
    };
}

mod admin;
mod alerts;
mod audit;
mod backup;
mod bench;
mod bundle;
mod cert;
mod chaos;
mod cli;
mod cluster;
mod connection;
mod container;
mod cost;
mod dev;
mod discovery_ports;
mod doctor;
mod encryption;
mod enrol;
mod events;
mod export;
mod health;
mod import;
mod init;
mod join;
mod keyspace;
mod kubernetes;
mod manual;
mod namespace;
mod ports;
mod privacy;
mod profile;
mod progress;
mod quota;
mod recover;
mod restore;
mod scale;
mod service;
mod session;
mod shell;
mod sim;
mod slow;
mod start;
mod status;
mod table;
mod top;
mod upgrade;
mod user;
mod written;

use clap::Parser;
use cli::{Cli, Command, ConfigCommand};
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let cli = Cli::parse_from(cli::join_consistency_bound(std::env::args_os()));
    match cli.command.unwrap_or_default() {
        Command::Dev(args) => dev::run(&args),
        Command::Init(args) => admin::conclude(args.json, init::run(&args)),
        Command::Doctor(args) => admin::conclude(args.json, doctor::run(&args)),
        Command::Top(args) => admin::conclude(args.json, top::run(&args)),
        Command::Privacy(args) => admin::conclude(args.json, privacy::run(args)),
        Command::Quota(args) => admin::conclude(args.json, quota::run(args)),
        Command::Alerts(args) => admin::conclude(args.json, alerts::run(args)),
        Command::Events(args) => admin::conclude(args.json, events::run(args)),
        Command::LogLevel(args) => admin::conclude(args.json, events::log_level(&args)),
        Command::Debug(args) => admin::conclude(args.json, bundle::run(&args)),
        Command::Cert(args) => admin::conclude(args.json, cert::run(&args)),
        Command::Profile(args) => admin::conclude(args.json, profile::run(&args)),
        Command::Start(args) => start::run(&args),
        Command::Join(args) => join::run(&args),
        Command::Container(args) => admin::conclude(false, container::run(&args)),
        Command::Health(args) => admin::conclude(false, health::run(&args)),
        Command::Status(args) => admin::conclude(args.json, status::run(&args)),
        Command::Slow(args) => admin::conclude(args.json, slow::run(&args)),
        Command::Import(args) => import::run(&args),
        Command::Restore(args) => admin::conclude(args.json, restore::run(&args)),
        Command::Export(args) => admin::conclude(args.json, export::run(&args)),
        Command::Cluster(args) => admin::conclude(args.json, cluster::run(args)),
        Command::Namespace(args) => admin::conclude(args.json, namespace::run(args)),
        Command::Service(args) => admin::conclude(args.json, service::run(args)),
        Command::Session(args) => admin::conclude(args.json, session::run(args)),
        Command::Cost(args) => admin::conclude(args.wants_json(), cost::run(args)),
        Command::Audit(args) => admin::conclude(args.json, audit::run(args)),
        Command::Backup(args) => admin::conclude(args.json, backup::run(args)),
        Command::Encryption(args) => admin::conclude(args.json, encryption::run(&args)),
        Command::Keyspace(args) => admin::conclude(args.json, keyspace::run(args)),
        Command::User(args) => admin::conclude(args.json, user::run(args)),
        Command::Role(args) => admin::conclude(args.json, user::role::run(args)),
        Command::Scale(args) => scale::run(&args),
        Command::Bench(args) => admin::conclude(args.json, bench::run(&args)),
        Command::Chaos(args) => admin::conclude(args.json, chaos::run(&args)),
        Command::Kubernetes(command) => kubernetes::run(&command),
        Command::Sim(args) => sim::run_sim(&args),
        Command::Completions { shell } => manual::print_completions(shell),
        Command::Man { dir } => manual::write_man_pages(&dir),
        Command::Config(ConfigCommand::Check { config, json }) => start::check(&config, json),
        Command::Config(ConfigCommand::PrintDefault { json }) => start::print_default(json),
    }
}
