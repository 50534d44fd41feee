//! The `polder` binary: flags, configuration, the development cluster, and questions to a running node.
//!
//! `cli` defines the commands, and `cli::help` lists them by group. Each command runs in the module of its name.
//!
//! Invariants: no cluster logic lives here; every request to a node goes through `api`; `dev` changes only directories that it has
//! created.
//!
//! Not here: a node's signal handling and its drain (crate `host`).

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
mod check;
mod cli;
mod clock;
mod cluster;
mod confirm;
mod connection;
mod container;
mod cost;
mod data;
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
mod node;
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
mod vault_tokens;
mod version;
mod what_if;
mod written;

use cli::{Command, ConfigCommand};
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // By default, freed memory stays resident for four seconds instead of one, and counts against a node's budget meanwhile.
    mimalloc::option_set(mimalloc::sys::mi_option_arena_purge_mult, 1);
    match cli::parse() {
        Command::Dev(args) => dev::run(&args),
        Command::Init(args) => admin::show(args.json, init::run(&args)),
        Command::Doctor(args) => admin::conclude(args.json, doctor::run(&args)),
        Command::Top(args) => admin::show(args.json, top::run(&args)),
        Command::Privacy(args) => admin::conclude(args.json, privacy::run(args)),
        Command::Quota(args) => admin::show(args.json, quota::run(args)),
        Command::Alerts(args) => admin::conclude(args.json, alerts::run(args)),
        Command::Events(args) => admin::conclude(args.json, events::run(args)),
        Command::LogLevel(args) => admin::show(args.json, events::log_level(&args)),
        Command::Debug(args) => admin::show(args.json, bundle::run(&args)),
        Command::Cert(args) => admin::show(args.json, cert::run(&args)),
        Command::Profile(args) => admin::show(args.json, profile::run(&args)),
        Command::Start(args) => start::run(&args),
        Command::Join(args) => join::run(&args),
        Command::Data(args) => admin::show(args.json, data::run(&args)),
        Command::Container(args) => admin::conclude(false, container::run(&args)),
        Command::Health(args) => admin::conclude(false, health::run(&args)),
        Command::Status(args) => admin::conclude(args.json, status::run(&args)),
        Command::Slow(args) => admin::show(args.json, slow::run(&args)),
        Command::Import(args) => admin::conclude(args.json, import::run(&args)),
        Command::Restore(args) => admin::conclude(args.json, restore::run(&args)),
        Command::Export(args) => admin::conclude(args.json, export::run(&args)),
        Command::Cluster(args) => admin::conclude(args.json, cluster::run(args)),
        Command::Node(args) => admin::show(args.json, node::run(args)),
        Command::Namespace(args) => admin::show(args.json, namespace::run(args)),
        Command::Service(args) => admin::show(args.json, service::run(args)),
        Command::Session(args) => admin::show(args.json, session::run(args)),
        Command::Cost(args) => admin::show(args.wants_json(), cost::run(args)),
        Command::Audit(args) => admin::conclude(args.json, audit::run(args)),
        Command::Backup(args) => admin::conclude(args.json, backup::run(args)),
        Command::Encryption(args) => admin::conclude(args.json, encryption::run(&args)),
        Command::Keyspace(args) => admin::show(args.json, keyspace::run(args)),
        Command::User(args) => admin::show(args.json, user::run(args)),
        Command::Role(args) => admin::show(args.json, user::role::run(args)),
        Command::Scale(args) => scale::run(&args),
        Command::Bench(args) => admin::conclude(args.json, bench::run(&args)),
        Command::Chaos(args) => admin::conclude(args.json, chaos::run(&args)),
        Command::Kubernetes(command) => kubernetes::run(&command),
        Command::Sim(args) => sim::run_sim(&args),
        Command::Version { json } => version::run(json),
        Command::Completions { shell } => manual::print_completions(shell),
        Command::Man { dir } => manual::write_man_pages(&dir),
        Command::Config(ConfigCommand::Check { config, json }) => start::check(&config, json),
        Command::Config(ConfigCommand::PrintDefault { json }) => start::print_default(json),
    }
}
